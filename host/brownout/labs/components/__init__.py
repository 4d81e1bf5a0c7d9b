"""What a virtual board is made of: its process, flash, memory and cable, and the broker beside it.

The virtual lab, a process of its own, builds its boards from these. So does the simulator of MicroPython projects.
"""
