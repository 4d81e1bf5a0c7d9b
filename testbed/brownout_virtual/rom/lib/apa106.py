"""Another strip of LEDs."""

from neopixel import NeoPixel as APA106  # noqa: F401
