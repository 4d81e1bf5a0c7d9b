"""A campaign that runs in a process of its own, while a test watches or disturbs it."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from by_hand import BROWNOUT


def fault_records(runs: Path) -> list[dict[str, Any]]:
    """Returns the complete records that the runs in this folder have written about their faults so far."""
    lines = [line for path in runs.glob("*/faults.jsonl") for line in path.read_text().splitlines(keepends=True)]
    return [json.loads(line) for line in lines if line.endswith("\n")]


def count_faults(runs: Path, stage: str, kind: str | None = None) -> int:
    """Counts the faults that have reached a stage."""
    return sum(fault["stage"] == stage and kind in (None, fault["kind"]) for fault in fault_records(runs))


class Running:
    """`brownout run` of a campaign's text, with `home` as its working directory. Leaving the context ends it."""

    def __init__(self, home: Path, campaign: str, *words: str, environment: Mapping[str, str] | None = None) -> None:
        home.mkdir(exist_ok=True)
        self.file, self.runs = home / "campaign.toml", home / "runs"
        self.file.write_text(campaign, encoding="utf-8")
        command = [*BROWNOUT, "run", str(self.file), "--seed", "1", "--plain", "--out", str(self.runs), *words]
        self.process = subprocess.Popen(
            command, cwd=home, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, encoding="utf-8"
        )

    def __enter__(self) -> Running:
        return self

    def __exit__(self, *_error: object) -> None:
        self.process.terminate()
        self.process.communicate()

    @property
    def folder(self) -> Path:
        (found,) = self.runs.iterdir()
        return found

    def follow(self, phase: str, more_lines: int = 0) -> None:
        """Reads its progress until `phase` begins, and then that many lines more."""
        assert self.process.stderr is not None
        seen = []
        while not seen or not seen[-1].startswith(phase):
            seen.append(self.process.stderr.readline())
            assert seen[-1], f"it ended before {phase!r}: {seen}"
        for _ in range(more_lines):
            assert self.process.stderr.readline(), f"it ended during {phase!r}"

    def reached(self, stage: str, kind: str | None = None) -> int:
        """Counts the faults that have reached a stage. The run must not have ended."""
        assert self.process.poll() is None, self.process.communicate()
        return count_faults(self.runs, stage, kind)

    def end(self, within_s: float = 120.0) -> subprocess.CompletedProcess[str]:
        """Waits until it ends, which must be without a traceback."""
        out, errors = self.process.communicate(timeout=within_s)
        assert "Traceback" not in errors, errors
        return subprocess.CompletedProcess(self.process.args, self.process.returncode, out, errors)

    def verdict(self) -> Any:
        self.end()
        return json.loads((self.folder / "verdict.json").read_text(encoding="utf-8"))
