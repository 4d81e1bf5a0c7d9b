"""Makes a failure happen again on a rig whose boots, switches and messages take their own time.

This is for failures that cannot be shrunk to steps (shrinking). One that the simulator shows keeps its faults, which
are fitted to a model of the rig (aim.py). Any other is shrunk on the rig itself (on_rig.py).
"""
