"""Reports a leak that a run has watched: memory or journal that went on growing while the clients were silent.

execution/ending/growth.py watches, and notes only a growth that has not stopped.
"""

from __future__ import annotations

from ..history.types import DEGRADATION_CHECK, Check
from ..util.durations import format_duration
from .analysis.run.run import Run
from .evidence import Findings

WRONG = "memory or journal of your protocol [go on growing](../reference/rules.md#leaks) while the clients are silent"
REMEDY = "put a bound on it; or, if that growth is acceptable, set `allow_degradation = true` in [checks]"


def check(run: Run) -> Check:
    findings = Findings(DEGRADATION_CHECK, run.piece)
    if (leak := run.manifest.leak) is not None and run.piece.is_last:
        first_kib, silent_kib, last_kib = (size / 1024 for size in leak["bytes"])
        part = f"; `{leak['part']}` grew most" if leak["part"] else ""
        findings.wrong(
            f"the {leak['what']} of {leak['board']} grew from {first_kib:.0f} to {silent_kib:.0f} KiB during the run,"
            f" and on to {last_kib:.0f} KiB in {format_duration(leak['silent_s'])} without any request{part}",
            board=leak["board"],
            remedy=REMEDY,
        )
    return findings.check("nothing grew without requests")
