"""Emulated RP2040 chips that run the same image as a real board, in virtual time."""
