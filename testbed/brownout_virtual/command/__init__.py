"""Boards that run an arbitrary command: an emulator or a program with a console, and a file as its flash."""
