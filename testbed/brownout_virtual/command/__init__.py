"""Boards that are any command: an emulator or a program with a console, and a file as its flash."""
