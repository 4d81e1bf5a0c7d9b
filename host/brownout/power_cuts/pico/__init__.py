"""The search of an image for the Raspberry Pi Pico, which runs on the emulated chip. runner.py is the way in."""

from .runner import PicoRunner

__all__ = ["PicoRunner"]
