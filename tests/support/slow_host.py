"""Tells what a run says about a slow host from what it says about its boards."""

from __future__ import annotations

import re
from collections.abc import Iterable

SLOW_HOST = re.compile(r"the (host|machine) was too slow|the host (stalled|was at a standstill)")


def findings_by_check(checks: Iterable[dict]) -> dict[str, list[str]]:
    """What each check that is not valid holds against the boards. A question that a slow host left open is no blame.

    For tests that expect a violation: their run is INVALID, so a slow host earns them no second try.
    """
    findings = {}
    for check in checks:
        details = [finding["detail"] for finding in check.get("findings") or [check]]
        if check["verdict"] == "unknown":
            details = [detail for detail in details if not SLOW_HOST.search(detail)]
        if check["verdict"] != "valid" and details:
            findings[check["name"]] = details
    return findings
