"""Finds what gets worse during one run, such as memory that leaks or recoveries that take ever longer.

A module belongs here if it follows a metric over the time of a single run.
"""
