"""Keeps a bench's own outages from convicting firmware: a gateway that reboots, or a proxy or broker that dies.

Such an outage may take a board's connection, console lines and power at once, and none of that is seen when it happens.
Sound firmware can need its whole keep-alive and back-off to recover. So what it fails in that time proves nothing.
"""

from __future__ import annotations

from dataclasses import replace

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.mishaps import Mishap, MishapKind, is_gateway_outage, is_stall_of_host
from ....history.finding_kinds import Remedy
from ....history.types import Check, Verdict
from .uptime import under_test_config

USUAL_NOTICE_S = 120.0  # twice MQTT's customary keep-alive
UNEXCUSED_CHECKS = ("crashes", "power cuts")


def list_bench_outages(run: Run) -> list[Mishap]:
    mishaps = run.timeline.mishaps if run.manifest.rung == "bench" else ()
    return [
        mishap
        for mishap in mishaps
        if is_gateway_outage(mishap) or (mishap.kind is MishapKind.LINKS_DOWN and not is_stall_of_host(mishap))
    ]


def doubt_findings_after_outages(run: Run, check: Check) -> Check:
    """Makes an invalid check unknown if each of its findings came during an outage, or in the recovery from one."""
    if check.verdict is not Verdict.INVALID or check.name in UNEXCUSED_CHECKS or not check.findings:
        return check
    under_test, causes = under_test_config(run), []
    recovery_s = (under_test.notice_within_s or USUAL_NOTICE_S) + under_test.backoff_s + under_test.back_within_s
    for finding in check.findings:
        at_ns = int(1e9 * max((entry.get("at_s") or 0 for entry in finding["evidence"]), default=0))
        outages = (one for one in list_bench_outages(run) if one.overlaps(at_ns - int(recovery_s * 1e9), at_ns))
        if (outage := next(outages, None)) is None:
            return check
        causes.append(outage.detail)
    detail = f"{causes[0]}, which may explain this: {check.detail}"
    return replace(check, verdict=Verdict.UNKNOWN, detail=detail, remedy=Remedy.MEND_EQUIPMENT)
