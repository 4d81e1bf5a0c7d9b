"""Boards that run a user's MicroPython project, with their radio and the commands of their lab.

The virtual lab runs them in real time, in a process of its own. `simulated/` runs them inside the host.
"""
