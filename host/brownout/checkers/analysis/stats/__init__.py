"""Statistics and small data structures: percentiles, confidence intervals, tests of significance, sums over pieces.

A module belongs here if it works on numbers, and knows nothing of boards or faults.
"""
