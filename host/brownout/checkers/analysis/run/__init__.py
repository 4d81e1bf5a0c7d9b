"""`Run`, the index through which a check reads a history, and what helps a check to explain its finding.

A module belongs here if it needs a whole `Run`, and serves more than one check.
"""
