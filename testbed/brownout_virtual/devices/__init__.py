"""The network of boards that run their users' own firmware: a proxy that makes outages as the field does."""
