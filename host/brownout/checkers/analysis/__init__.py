"""What checks and metrics both need to know about a run. Gives no verdicts, and reads only the run's history.

Each package imports only from those before it: stats, timeline, holdings, service, run.
"""
