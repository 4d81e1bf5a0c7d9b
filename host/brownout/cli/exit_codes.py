"""The exit codes of commands that give a verdict."""

EXIT_CODES = {"valid": 0, "invalid": 1, "unknown": 3}
EXIT_USAGE, EXIT_RIG_FAILURE, EXIT_INTERRUPTED = 2, 4, 130
