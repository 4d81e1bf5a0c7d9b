"""Entry point of `brownout` and `python -m brownout`. Must import very little, or an early Ctrl-C shows a traceback."""

from __future__ import annotations

import sys

INTERRUPTED = 130  # the same as in cli, which may not be imported yet


def main() -> int:
    """Runs the command given on the command line, and returns its exit code."""
    try:
        from .cli import main as carry_out

        return carry_out()
    except KeyboardInterrupt:
        print("\nbrownout: interrupted", file=sys.stderr)
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
