"""Keeps the order of a script (its requests, faults and waits) on rigs whose switches and boots take time."""
