"""The metrics of one run: propagation time, recovery, downtime, fail-over, traffic and energy, and their tables.

Each metric is computed here once. Reports, studies and comparisons only read the result.
"""
