"""Firmware that panics, restarts or freezes is never valid, whatever happens to another board meanwhile."""

from random import Random

import pytest
from brownout.execution.session import RunSession
from brownout.history.consoles.replica_console import ReplicaConsole
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.verdicts import check_history
from brownout_node.core import schema
from generated_faults import SIM_KINDS, draw_fault, protocols_for, sites_for
from sim_runner import SIM_RIG
from simulated_mishaps import KINDS, SECOND, Mishap, UnluckyTestbed, make_plan
from thoroughness import IS_LONG_RUN

PANIC = "Guru Meditation Error: Core  1 panic'ed (LoadProhibited). Exception was unhandled."
BOARDS = ["b1", "b2", "b3"]
AILMENTS = ("panic", "restart", "freeze")
SICK_AT_S, FREEZE_S = 6.5, 14
METRICS_FIELD_COUNT = len(next(row for row in schema.EVENTS if row[0] == schema.METRICS)[2].split())
TROUBLES = (*SIM_KINDS, *KINDS)
CASES = [
    (ailment, trouble)
    for index, trouble in enumerate(TROUBLES)
    for ailment in (AILMENTS if IS_LONG_RUN else [AILMENTS[index % 3]] if index % 4 == 0 else [])
]


class SickTestbed(UnluckyTestbed):
    """Its boards send metrics, as real ones do. b2 falls ill."""

    def __init__(self, run_plan, mishaps, ailment, lines):
        super().__init__(run_plan, mishaps)
        board = self.world.boards["b2"]
        self._console = ReplicaConsole("b2", self.now_ns, board.crashes)
        self.engine.call_at(SECOND, self._send_metrics)
        for line in lines:
            self.engine.call_at(int(SICK_AT_S * SECOND), self._console.feed, line)
        if ailment == "freeze":
            self.engine.call_at(int(SICK_AT_S * SECOND), board.set_paused, True)
            self.engine.call_at(int((SICK_AT_S + FREEZE_S) * SECOND), board.set_paused, False)
        elif ailment:
            self.engine.call_at(int(SICK_AT_S * SECOND), board.reset)

    def _send_metrics(self):
        for board in self.world.boards.values():
            if board.node is not None and not (board.is_paused or board.halted or board.is_degraded):
                board.node.emit(schema.METRICS, (0,) * METRICS_FIELD_COUNT)
                board.work()
        self.engine.call_at(self.now_ns() + 2 * SECOND, self._send_metrics)

    def describe_surroundings(self):
        return {**super().describe_surroundings(), "console_resets": list(map(vars, self._console.resets))}


def judge(ailment, trouble="", lines=(), checks="", target="b3"):
    """The trouble hits the target at about the time at which b2 falls ill. Returns the verdict, and its checks."""
    random, kinds = Random(trouble), [trouble] if trouble in SIM_KINDS else []
    text = f'[campaign]\nname = "sick"\nduration_s = {22 if ailment == "freeze" else 9}\nvoters = 3\n'
    text += f"protocols = {protocols_for(kinds, ['membership', 'vote'])}\n[workload]\noperations_per_s = 1.5\n"
    text += sites_for(random, kinds, BOARDS)
    for kind in kinds:
        text += f"[[fault]]\nat_s = {SICK_AT_S - 0.5}\n{draw_fault(random, kind, [target], ['b1', 'b2'], 1.0)}\n"
    run_plan = make_plan(f'{text}[checks]\nunjudged_faults_percent = 50\nlost_boards_at_most = "minority"\n{checks}')
    mishaps = [Mishap(trouble, SICK_AT_S - 1, 2.5, target)] if trouble in KINDS else []
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, SickTestbed(run_plan, mishaps, ailment, lines)).run()
    document = check_history(record.history())
    return document, {check["name"]: check for check in document["checks"]}


@pytest.mark.repeats(keep=8)
@pytest.mark.rest
@pytest.mark.parametrize(("ailment", "trouble"), CASES)
def test_trouble_elsewhere_hides_no_ailment(ailment, trouble):
    document, checks = judge(ailment, trouble, [PANIC] * (ailment == "panic"))
    assert document["verdict"] != "valid"
    if ailment == "panic":
        assert checks["crashes"]["verdict"] == "invalid" and PANIC in checks["crashes"]["detail"]
    else:
        found = [(mishap["subject"], mishap["kind"]) for mishap in document["mishaps"]]
        assert ("b2", "silence" if ailment == "freeze" else "restart") in found


def test_own_link_fault_excuses_a_freeze_only_while_it_lasts():
    document, checks = judge("freeze", "isolate", target="b2")
    assert document["verdict"] != "valid" and "b2 was unresponsive from 6.0 s" in checks["faults"]["detail"]


@pytest.mark.rest
@pytest.mark.parametrize(
    ("lines", "checks", "verdict"),
    [
        ([], "", "unknown"),
        ([], "unexplained_at_most = 1", "valid"),
        (["Brownout detector was triggered"], "", "valid"),
        (["rst:0x8 (TG1WDT_SYS_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)"], "unexplained_at_most = 1", "invalid"),
    ],
    ids=["unexplained", "allowed", "brown-out", "watchdog"],
)
def test_console_says_who_is_to_blame_for_a_restart(lines, checks, verdict):
    document, _checks = judge("restart", lines=lines, checks=checks)
    assert document["verdict"] == verdict, document["checks"]
