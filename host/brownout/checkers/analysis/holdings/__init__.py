"""What each board held at each moment, and so when boards disagreed and when an update had reached all of them.

There is one module for each source of that knowledge, such as a gossip store or the digests that boards report.
"""
