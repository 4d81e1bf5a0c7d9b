"""Prints the share of statements that the tests ran, for each package: the end of `make coverage`.

    python tools/package_coverage.py coverage.json

Code that ran only in child processes or on MicroPython is not counted, so the figures are lower bounds.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from pathlib import Path, PurePosixPath
from typing import Any


def package_of(file: str) -> str:
    """host/brownout/labs/bench/lab.py -> brownout.labs. Only the host is divided into its folders."""
    top, *folders = PurePosixPath(file).parent.parts
    return ".".join(folders[: 2 if top == "host" else 1])


def format_coverage_table(report: dict[str, Any]) -> str:
    """report: what `coverage json` wrote."""
    statement_counts: Counter[str] = Counter()
    covered_counts: Counter[str] = Counter()
    for file, details in report["files"].items():
        statement_counts[package_of(file)] += details["summary"]["num_statements"]
        covered_counts[package_of(file)] += details["summary"]["covered_lines"]
    return "\n".join(
        f"{package:<24} {100 * covered_counts[package] // count:>3} % of {count:>6} statements"
        for package, count in sorted(statement_counts.items())
        if count
    )


if __name__ == "__main__":
    print(format_coverage_table(json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))))
