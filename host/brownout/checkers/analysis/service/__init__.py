"""The service as clients saw it: their requests, how long these waited, and when nobody was served.

A module belongs here if its evidence is the clients' history rather than the boards' own events.
"""
