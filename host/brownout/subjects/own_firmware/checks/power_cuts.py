"""Reports the search of every state that a power cut can leave, for a campaign with `search_s`.

The search runs after the faults, and leaves its summary in the manifest; see subjects/own_firmware/power_cut_search.py.
"""

from __future__ import annotations

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....history.finding_kinds import FindingKind
from ....history.types import Check

WRONG = "a power cut inside a write leaves a flash from which the program does not recover what it acknowledged"
MANIFEST_KEY = "power_cuts"


def check(run: Run) -> Check:
    findings = Findings("power cuts")
    search = run.history.manifest.get(MANIFEST_KEY)
    if search is None:
        findings.open("the run ended before its search of the flash")
        return findings.check("")
    findings.metrics |= {name: search[name] for name in ("states", "states_tried", "report") if name in search}
    detail = search["detail"] + (f"; see {search['report']}" if "report" in search else "")
    if search["verdict"] == "invalid":
        findings.wrong(detail, *search["findings"], kind=FindingKind.LOST)
    elif search.get("ended") == "all" and search["verdict"] == "unknown" and not search["promises"]:
        return findings.not_tested(detail)
    elif search["verdict"] != "valid":
        findings.open(detail + ("; raise `search_s` in [under_test]" if search.get("ended") == "time" else ""))
    return findings.check(detail)
