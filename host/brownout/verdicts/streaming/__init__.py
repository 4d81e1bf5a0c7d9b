"""Judges a run piece by piece, in memory that does not grow with its events, whether it is stored or still going."""
