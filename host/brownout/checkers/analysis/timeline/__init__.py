"""Which board could work when: clocks, boots, planned faults and failures of the infrastructure, on one time axis.

A module belongs here if it dates something, or decides what the boards owe during an interval.
"""
