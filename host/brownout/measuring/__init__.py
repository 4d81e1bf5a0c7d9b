"""Measures runs: how fast boards converge, what gets worse over time, and how two runs differ.

It reads a run through `checkers/analysis`, and never decides a verdict. The checks do not import it.
"""
