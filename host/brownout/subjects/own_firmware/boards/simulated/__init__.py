"""The virtual lab for users' MicroPython projects, in simulated time and inside the host's process.

Boards, stand-ins, radio, proxy and commands are those of the virtual lab. This package gives them another event loop,
connections in memory, and a model of the broker. rom/stepped is its counterpart inside each interpreter.
"""
