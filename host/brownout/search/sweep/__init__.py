"""Studies: one campaign, run with every combination of some settings and with the same seeds.

grid.py makes the cells, runs.py carries out the runs that are missing, and summary.py turns the results into tables.
"""
