"""The waits at the end of a run of replicas. waits.py has all of them; answer_log.py is what they know of clients."""
