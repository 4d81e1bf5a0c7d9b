"""Compares two runs, or the groups of runs in a study, and says which differences are more than chance.

A module belongs here if it reads the metrics of more than one run, or summarises a run for that purpose.
"""
