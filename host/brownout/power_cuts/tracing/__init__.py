"""Traces a Linux command without root, for the power-cut search and for the virtual lab's command boards.

tracer.py stops threads at system calls, syscalls.py decodes those, and mapped_stores.py stops a thread at each store to
a mapped file. The modules qemu_*.py keep QEMU's writes in order, and spare it most stops.
A board's supervisor imports this package on every boot, so it must import little.
"""
