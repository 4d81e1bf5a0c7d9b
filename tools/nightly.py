"""Runs make targets one after the other, also after one has failed, and ends with a summary: `make nightly`.

    python tools/nightly.py TARGET ..

Exits with 1 if any target failed. On GitHub Actions, the summary is also added to the job's page.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path


def format_summary_line(outcome: str, name: str, duration_s: float) -> str:
    return f"{outcome:<7} {timedelta(seconds=round(duration_s))}  {name}"


def main(targets: Sequence[str]) -> int:
    if not targets:
        print("usage: tools/nightly.py TARGET ..", file=sys.stderr)
        return 2
    lines, has_failed, start_s = [], False, time.monotonic()
    for target in targets:
        print(f"\n=== make {target}", flush=True)
        target_start_s = time.monotonic()
        exit_code = subprocess.run(["make", "--no-print-directory", target], check=False).returncode
        has_failed |= exit_code != 0
        outcome = "FAILED" if exit_code else "passed"
        lines.append(format_summary_line(outcome, f"make {target}", time.monotonic() - target_start_s))
    lines.append(format_summary_line("FAILED" if has_failed else "passed", "in all", time.monotonic() - start_s))
    summary = "\n".join(lines)
    print(f"\n=== summary\n{summary}")
    if job_page := os.environ.get("GITHUB_STEP_SUMMARY"):
        with Path(job_page).open("a", encoding="utf-8") as file:
            file.write(f"```text\n{summary}\n```\n")
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
