"""The parts of a run's clients. execution/clients.py puts them together."""
