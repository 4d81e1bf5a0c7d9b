"""Marks the functions that only a boot calls. A board drops them afterwards, which frees 6 KB of heap; see startup.py.

On the host the mark has no effect.
"""

functions = []


def boot_only(function):
    functions.append(function)
    return function
