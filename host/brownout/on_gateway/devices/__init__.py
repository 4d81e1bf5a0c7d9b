"""The network of boards that run their users' own firmware: a proxy that makes outages as the field does.

It also runs on a bench's gateway, so it may import only Python 3.9's library, wsproto and on_gateway.
"""
