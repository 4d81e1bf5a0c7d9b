"""What the checks have to know about programs."""

from __future__ import annotations

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.run.verdict_part import VerdictPart
from ...checkers.evidence import Findings
from ...history.manifest import CrashEntry
from .side_channels import report_side_channel


class ProgramVerdict(VerdictPart):
    def describe_crash(self, crash: CrashEntry) -> str:
        return f"{crash['board']}: {crash['error']}"

    def report_void_faults(self, run: Run, findings: Findings) -> list[str]:
        return report_side_channel(run, findings)


SUBJECT = ProgramVerdict
