"""Makes a failing campaign smaller, by taking away faults, boards and time while the same check still fails.

`reproduce/` then fits the result to real boards. Shrinking to single steps is in `brownout/shrinking`.
"""
