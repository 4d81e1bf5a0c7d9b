"""Outage tests for users' own firmware, which runs unmodified and is judged only by what it shows outside."""
