"""Boards that share a state, as a script of what each prints when, and the history that the host makes of it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from brownout.config.campaign.shared_state import StateSign
from brownout.history.types import FaultRecord, FaultStage
from brownout.verdicts import check_history
from outage_script import OutageScript

COLOUR = StateSign(line=r"^colour (?P<value>\S+)(?: in (?P<key>\S+))?")
ROLES = {"leads": StateSign(line="^leading"), "follows": StateSign(line="^following")}
LIMIT_S = 5.0


class ClusterScript:
    """Steps may be given in any order. Boards that have power show a sign of work each half second."""

    def __init__(self, duration_s=30.0, board_count=3, **under_test_options):
        self.script = OutageScript(board_count, alone=None, **under_test_options)
        self.duration_s, self._steps, self._faults, self._dark = duration_s, [], [], set()
        for board in self.script.board_names:
            self.repeat(board, lambda _at_s: "sent")

    def do(self, at_s: float, action: Callable[[], object]):
        self._steps.append((at_s, len(self._steps), action))
        return self

    def say(self, at_s, boards, *lines):
        """boards: their names, with spaces between them."""
        for board in boards.split():
            self.do(at_s, lambda board=board: board in self._dark or self.script.print_lines(board, *lines))
        return self

    def repeat(self, boards, line_at, period_s=0.5, from_s=0.0):
        """line_at: takes the time, and returns the line or None."""
        for index in range(int((self.duration_s - from_s) / period_s) + 1):
            if line := line_at(at_s := from_s + index * period_s):
                self.say(at_s, boards, line)
        return self

    def add_fault(self, kind, from_s, until_s, boards, **parameters):
        fault_id = f"f{len(self._faults) + 1:02}"
        self._faults.append(
            {"id": fault_id, "kind": kind, "at_s": from_s, "for_s": until_s - from_s, "boards": boards}
            | {"parameters": parameters}
        )
        for stage, at_s in ((FaultStage.APPLIED, from_s), (FaultStage.PROVEN, from_s), (FaultStage.HEALED, until_s)):
            at_ns = int(at_s * 1e9)
            record = FaultRecord(fault_id, kind, stage, at_ns, at_ns, tuple(boards), "physical")
            self.do(at_s, lambda record=record: self.script.faults.append(record))
        return self

    def split(self, from_s, until_s, *groups):
        sides = [group.split() for group in groups]
        return self.add_fault(
            "split", from_s, until_s, " ".join(groups).split(), groups=sides, cuts=[sides, sides[::-1]]
        )

    def cut(self, from_s, until_s, board, boot_s=0.0):
        observer = self.script.observer
        self.do(from_s, lambda: (self._dark.add(board), observer.record_power_change([board], available=False)))
        self.do(until_s, lambda: observer.record_power_change([board], available=True))
        self.do(until_s + boot_s, lambda: self._dark.discard(board))
        return self.add_fault("cut", from_s, until_s, [board])

    def history(self):
        for at_s, _, action in sorted(self._steps):
            self.script.at(at_s)
            action()
        self._steps = []
        history = self.script.history(self.duration_s)
        manifest = {**history.manifest, "checks": {"operations_at_least": 0, "converge_within_s": LIMIT_S}}
        return replace(history, manifest=manifest, plan={**history.plan, "faults": self._faults})

    def judge(self, name="agreement"):
        """Returns the check's status and detail."""
        check = next(check for check in check_history(self.history())["checks"] if check["name"] == name)
        return check["verdict"] if check["tested"] else "not tested", check["detail"]
