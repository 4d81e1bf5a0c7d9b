"""The request loop of a run's clients, and its sources of requests. execution/clients.py puts them together."""
