"""Checks of third-party firmware, based on what can be seen from outside. Each returns None if it does not apply."""
