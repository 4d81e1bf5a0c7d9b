"""The history of a run as plain data, and the folder that stores it. Must not judge it."""
