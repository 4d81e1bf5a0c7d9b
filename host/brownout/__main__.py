"""Entry point of `brownout` and `python -m brownout`. Must import very little, or an early Ctrl-C shows a traceback."""

from __future__ import annotations

import gc
import os
import sys

EXIT_INTERRUPTED = 130  # the same as in cli, which may not be imported yet
HASH_SEED = "0"
GC_THRESHOLD = 10_000  # new objects; with Python's 700, collections take a sixth of the time of our imports


def _restart_with_fixed_hashes() -> None:
    """Python gives a set of texts another order in each process. A protocol that iterates over one would not repeat.

    That order is chosen before any code runs, so it takes a new process. On Windows, exec does not replace this one.
    """
    if os.environ.get("PYTHONHASHSEED") != HASH_SEED and not sys.flags.ignore_environment and os.name == "posix":
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, "PYTHONHASHSEED": HASH_SEED})


def main() -> int:
    """Runs the command given on the command line, and returns its exit code."""
    try:
        _restart_with_fixed_hashes()
        gc.set_threshold(GC_THRESHOLD)
        from .cli import main as cli_main

        return cli_main()
    except KeyboardInterrupt:
        print("\nbrownout: interrupted", file=sys.stderr)
        return EXIT_INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
