"""Faults that end by themselves: a hub that gives power back, a service manager that starts a broker anew."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from math import inf
from types import SimpleNamespace
from typing import Any

import pytest
from brownout.config.campaign.planner import plan
from brownout.config.faults.kinds import KINDS, OFF_WHEN_TRIGGERED
from brownout.config.rig.file import load_rig
from brownout.contracts import PowerState
from brownout.errors import PortClosedError, RigError
from brownout.execution.faults.monitor import EarlyRecovery, has_regained_power, hold_fault
from brownout.execution.session import RunSession
from brownout.history.types import SILENT_BOOT, FaultRecord, FaultStage
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.tasks import VirtualClock
from brownout.labs.simulated.testbed import SimTestbed
from brownout.verdicts import check_history
from sim_runner import parse_schedule

pytestmark = pytest.mark.rest

SIM_RIG = load_rig("sim")
FAULT_DURATION_S = 2.0
UNDO_DELAY_S = 0.7  # after its proof
POLL_INTERVAL_S = 0.5
CAMPAIGN_HEADER = "[campaign]\nname = 's'\nduration_s = 3.5\nvoters = {voters}\n"
# with it, a run ends soon after its time
LIGHT_WORKLOAD = "[workload]\nclients = 1\noperations_per_s = 5.0\nfull_s = 3.5\n"
RECOVERY_PROTOCOLS = "protocols = ['membership', 'gossip', 'vote', 'recovery']\n"
# rot meets only what lies behind the newest block
HEAVY_WORKLOAD = "[workload]\nclients = 4\noperations_per_s = 60.0\n"
SITES_TOML = "[sites]\nboards = { north = ['b1', 'b2', 'b3'], south = ['b4', 'b5'] }\nsecond = ['b2']\n"


@dataclass(frozen=True)
class EarlyEndCase:
    """One fault on b2, what ends it by itself, and what is then said to be back."""

    kind: str
    recovered_part: str
    undo: Callable[[SimTestbed], Any]
    extra_toml: str = "select = ['b2']"
    header_toml: str = ""


def power_on_b2(testbed: SimTestbed) -> None:
    testbed.world.boards["b2"].power_on()


def plug_in_b2(testbed: SimTestbed) -> None:
    testbed.world.boards["b2"].plugged = True


def reset_b2(testbed: SimTestbed) -> None:
    testbed.world.boards["b2"].reset()


POWER_OF_B2 = "power of b2"
HALT_B2 = "select = ['b2']\naction = 'halt'"
EARLY_END_CASES = [
    *(
        EarlyEndCase(kind, POWER_OF_B2, power_on_b2)
        for kind in ("cut", "cycle", "wipe", "cut_mid_write", "trap", "upgrade")
    ),
    EarlyEndCase("trap", "b2, which was halted,", reset_b2, HALT_B2),
    EarlyEndCase("bitrot", POWER_OF_B2, power_on_b2, header_toml=HEAVY_WORKLOAD),
    EarlyEndCase("blackout", POWER_OF_B2, power_on_b2, ""),
    EarlyEndCase("restore", POWER_OF_B2, power_on_b2, header_toml=RECOVERY_PROTOCOLS),
    EarlyEndCase("unplug", "the cable of b2", plug_in_b2),
    EarlyEndCase("broker_kill", "the broker", lambda testbed: testbed.world.network.start_broker(), ""),
    EarlyEndCase("broker_stall", "the broker", lambda testbed: testbed.world.network.start_broker(), ""),
    EarlyEndCase(
        "broker",
        "the broker of north",
        lambda testbed: testbed.world.network.start_broker("north"),
        "site = 'north'",
        SITES_TOML,
    ),
    EarlyEndCase(
        "bridge",
        "the bridge between north and south",
        lambda testbed: testbed.world.network.restore_bridge(("north", "south")),
        "between = ['north', 'south']",
        SITES_TOML,
    ),
    EarlyEndCase(
        "uplink",
        "the link of b2 to north",
        lambda testbed: testbed.world.restore_uplinks("north", ["b2"]),
        "select = ['b2']\nsite = 'north'",
        SITES_TOML,
    ),
]


class ProofHookRecorder(InMemoryRunRecorder):
    """Calls `on_proven` when a fault is proven."""

    def __init__(self, run_plan: Any, on_proven: Callable[[], None]) -> None:
        super().__init__(run_plan)
        self._on_proven = on_proven

    def append_fault(self, record: FaultRecord) -> None:
        super().append_fault(record)
        if record.stage is FaultStage.PROVEN:
            self._on_proven()


def simulate_faults(
    faults_toml: str,
    header_toml: str = "",
    undo: Callable[[SimTestbed], Any] | None = None,
    poll_interval_s: float = inf,
    testbed_class: type[SimTestbed] = SimTestbed,
) -> Any:
    """Returns (the fault records, the verdict as JSON)."""
    text = (
        CAMPAIGN_HEADER.format(voters=5 if header_toml == SITES_TOML else 3)
        + header_toml
        + (LIGHT_WORKLOAD if header_toml != HEAVY_WORKLOAD else "")
        + faults_toml
    )
    run_plan = plan(parse_schedule(text, "s.toml"), SIM_RIG, 1)
    testbed = testbed_class(run_plan, SIM_RIG)
    testbed.poll_interval_s = poll_interval_s

    def schedule_undo() -> None:
        if undo is not None:
            testbed.engine.call_at(testbed.now_ns() + int(UNDO_DELAY_S * 1e9), undo, testbed)

    record = ProofHookRecorder(run_plan, schedule_undo)
    RunSession(run_plan, SIM_RIG, record, testbed).run()
    history = record.history()
    return history.faults, check_history(history)


def fault_toml(kind: str, extra_toml: str, at_s: float = 1.0, for_s: float = FAULT_DURATION_S) -> str:
    return f"[[fault]]\nkind = '{kind}'\nat_s = {at_s}\nfor_s = {for_s}\n{extra_toml}\n"


def unproven_evidence(faults: list[FaultRecord]) -> list[Any]:
    return [record.evidence for record in faults if record.stage is FaultStage.UNPROVEN]


def faults_check_summary(verdict: Any) -> str:
    (check,) = [check for check in verdict["checks"] if check["name"] == "faults"]
    return f"{check['verdict']}: {check['detail']}"


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("case", EARLY_END_CASES, ids=lambda case: case.kind)
def test_fault_that_ends_early_is_unproven(case: EarlyEndCase) -> None:
    faults, verdict = simulate_faults(
        fault_toml(case.kind, case.extra_toml), case.header_toml, case.undo, poll_interval_s=POLL_INTERVAL_S
    )
    message = unproven_evidence(faults)[0]["ended_early"]
    recovered_part, _, times = message.partition(" came back after ")
    assert recovered_part == case.recovered_part
    after_s, _, planned_s = times.removesuffix(" s").partition(" s of ")
    at_s = {record.stage: record.at_ns / 1e9 for record in faults}
    is_armed = KINDS[case.kind].power_effect == OFF_WHEN_TRIGGERED  # its time counts from its proof
    undone_s = UNDO_DELAY_S + (0.0 if is_armed else at_s[FaultStage.PROVEN] - at_s[FaultStage.APPLIED])
    assert undone_s - 0.2 <= float(after_s) <= undone_s + POLL_INTERVAL_S
    assert float(planned_s) == FAULT_DURATION_S
    assert faults[-1].stage is FaultStage.HEALED
    assert verdict["verdict"] == "unknown"
    assert message in faults_check_summary(verdict)


def test_proof_does_not_lengthen_a_power_cut() -> None:
    faults, verdict = simulate_faults(fault_toml("cut", "select = ['b2']", for_s=1.0))
    at_s = {record.stage: record.at_ns / 1e9 for record in faults}
    boot_s = SIM_RIG.place.boot_ms / 1e3
    assert at_s[FaultStage.HEALED] - at_s[FaultStage.APPLIED] - boot_s == pytest.approx(1.0, abs=0.1)
    assert verdict["verdict"] == "valid"


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("case", EARLY_END_CASES, ids=lambda case: case.kind)
def test_undisturbed_fault_stays_proven(case: EarlyEndCase) -> None:
    faults, verdict = simulate_faults(fault_toml(case.kind, case.extra_toml), case.header_toml)
    assert unproven_evidence(faults) == []
    assert FaultStage.HEALED in {record.stage for record in faults}
    assert faults_check_summary(verdict).startswith("valid")


@pytest.mark.parametrize("extra_toml", ["kind = 'isolate'", "kind = 'loss'\npercent = 50", "kind = 'hold'"])
def test_externally_removed_link_rules_are_detected(extra_toml: str) -> None:
    extra_toml += "" if "hold" in extra_toml else "\nselect = ['b2']"
    faults, verdict = simulate_faults(
        f"[[fault]]\n{extra_toml}\nat_s = 1.0\nfor_s = {FAULT_DURATION_S}\n",
        undo=lambda testbed: testbed.world.network.clear_link_rules(None),
    )
    (evidence,) = unproven_evidence(faults)
    assert evidence["ended_early"].startswith("something else removed f01.1")
    assert evidence["ended_early"] in faults_check_summary(verdict)


def test_prolonged_fault_is_watched_until_it_ends() -> None:
    clock = VirtualClock(SimEngine())
    testbed: Any = SimpleNamespace(now_ns=clock.now_ns, poll_interval_s=POLL_INTERVAL_S)
    problems: list[Any] = []

    def poll() -> EarlyRecovery | None:
        return EarlyRecovery("the broker", 3 * 10**9) if 3e9 <= clock.now_ns() < 4e9 else None

    def should_prolong() -> bool:
        return clock.now_ns() < 5e9

    clock.run(lambda: hold_fault(testbed, clock.signal(), 1.0, poll, problems.append, should_prolong=should_prolong))
    assert problems == [{"ended_early": "the broker came back after 3.0 s of 1.0 s"}] and clock.now_ns() >= 5e9


class DeadResetPinTestbed(SimTestbed):
    """As with a user's own firmware, the host assumes a boot of a board that stays silent."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.power.reset = self._assume_boots  # type: ignore[method-assign]

    def _assume_boots(self, boards: Any) -> None:
        boots: Any = map(self.cluster_state.last_boot_event, boards)
        self.cluster_state.on_events(
            replace(boot, boot=boot.boot + 1, fields={**boot.fields, SILENT_BOOT: True}) for boot in boots
        )


def test_assumed_boot_does_not_prove_a_reset() -> None:
    faults, _verdict = simulate_faults("[[fault]]\nkind = 'reset'\nat_s = 1.0\n", testbed_class=DeadResetPinTestbed)
    assert [record.stage for record in faults[2:]] == [FaultStage.UNPROVEN, FaultStage.HEALED]


def test_polling_adds_no_events_in_virtual_time() -> None:
    def time_and_call_count(wait: Callable[[Any, Any], object]) -> tuple[int, int]:
        engine = SimEngine()
        clock = VirtualClock(engine)
        testbed = SimpleNamespace(now_ns=clock.now_ns, poll_interval_s=SimTestbed.poll_interval_s)
        clock.run(lambda: wait(testbed, clock.signal()))
        return engine.now_ns, engine.executed_call_count

    polls: list[int] = []

    def poll() -> None:
        polls.append(1)

    for for_s in (0.0, 0.3, FAULT_DURATION_S):
        without_polling = time_and_call_count(lambda _testbed, stop, for_s=for_s: stop.wait(for_s))  # type: ignore[misc]
        assert (
            time_and_call_count(lambda testbed, stop, for_s=for_s: hold_fault(testbed, stop, for_s, poll, print))
            == without_polling
        )  # type: ignore[misc]
    assert len(polls) == 3, "one right before each is healed"


@pytest.mark.repeats(keep=6)
@pytest.mark.parametrize(
    ("first", "second", "header_toml"),
    [
        (("cut", "select = ['b2']"), ("cut", "select = ['b2']"), ""),
        (("blackout", ""), ("power_flap", "select = ['b2']"), ""),
        (("cut", "select = ['b2']"), ("trap", "select = ['b1', 'b3']"), ""),
        (("trap", HALT_B2), ("reset", "select = ['b2']"), ""),
        (("trap", HALT_B2), ("cut", "select = ['b2']"), ""),
        (("unplug", "select = ['b2']"), ("unplug", "select = ['b1', 'b2']"), ""),
        (("unplug", "select = ['b2']"), ("cut", "select = ['b2']"), ""),
        (("broker_kill", ""), ("broker_stall", ""), ""),
        (("broker", "site = 'north'"), ("broker", "site = 'north'"), SITES_TOML),
    ],
)
def test_recovery_by_overlapping_fault_is_not_flagged(
    first: tuple[str, str], second: tuple[str, str], header_toml: str
) -> None:
    for_s = 0.8 if KINDS[second[0]].has_duration else 0.0
    second_toml = (
        fault_toml(*second, at_s=2.0, for_s=for_s)
        if for_s
        else f"[[fault]]\nkind = '{second[0]}'\nat_s = 2.0\n{second[1]}\n"
    )
    faults, _verdict = simulate_faults(fault_toml(*first) + second_toml, header_toml, poll_interval_s=POLL_INTERVAL_S)
    assert [evidence for evidence in unproven_evidence(faults) if "ended_early" in evidence] == []


def closed_port_testbed(from_s: float, until_s: float) -> type[SimTestbed]:
    """A testbed at which no command can be sent for a time, as on real boards whose serial ports are closed."""

    class ClosedPortTestbed(SimTestbed):
        def send_command(self, board: str, *message: Any) -> int:
            if from_s <= self.now_ns() / 1e9 < until_s:
                raise PortClosedError(f"board {board}: its serial port is not open")
            return super().send_command(board, *message)

    return ClosedPortTestbed


COMMAND_DRIVEN_FAULTS = [
    ("trap", "select = ['b2']", ""),
    ("trap", HALT_B2, ""),
    ("silent", "select = ['b2']", "protocols = ['adversary', 'membership', 'vote']\n"),
]


@pytest.mark.parametrize(("kind", "extra_toml", "header_toml"), COMMAND_DRIVEN_FAULTS)
@pytest.mark.parametrize(("opens_s", "is_proven"), [(2.0, True), (inf, False)], ids=["opens late", "stays closed"])
def test_closed_port_delays_fault_or_prevents_proof(
    kind: str, extra_toml: str, header_toml: str, opens_s: float, is_proven: bool
) -> None:
    faults, verdict = simulate_faults(
        fault_toml(kind, extra_toml), header_toml, testbed_class=closed_port_testbed(0, opens_s)
    )
    assert faults[-1].stage is FaultStage.HEALED
    assert faults_check_summary(verdict).startswith("valid" if is_proven else "unknown")


def test_unremovable_trap_costs_only_its_fault() -> None:
    faults, verdict = simulate_faults(
        fault_toml("trap", "select = ['b2']\ncount = 1000"), testbed_class=closed_port_testbed(2.0, inf)
    )
    assert any("the trap of b2 cannot be removed" in record.evidence.get("error", "") for record in faults)
    assert faults_check_summary(verdict).startswith("unknown")


def test_only_failure_of_final_poll_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A gateway that is away for a moment says nothing of a board."""
    from brownout.labs.simulated.testbed import SimPowerSwitch

    real_state, polls = SimPowerSwitch.state, []

    def flaky_state(self: SimPowerSwitch, boards: Any) -> Any:
        polls.append(boards)
        if len(polls) in failing_polls:
            raise RigError("gateway west: no answer")
        return real_state(self, boards)

    monkeypatch.setattr(SimPowerSwitch, "state", flaky_state)
    failing_polls = {2, 3}  # the first is its proof's
    faults, _verdict = simulate_faults(fault_toml("cut", "select = ['b2']"), poll_interval_s=POLL_INTERVAL_S)
    assert unproven_evidence(faults) == []
    failing_polls = {len(polls)}
    polls.clear()
    faults, _verdict = simulate_faults(fault_toml("cut", "select = ['b2']"), poll_interval_s=POLL_INTERVAL_S)
    assert "gateway west: no answer" in unproven_evidence(faults)[0]["error"]


@pytest.mark.parametrize(
    ("evidence_before", "evidence_now", "is_on", "expected"),
    [
        ({"switch": "off"}, {"switch": "off"}, False, False),
        ({"switch": "off"}, {"switch": "on"}, False, True),  # it feeds a board that has not started yet
        ({"switch": "on"}, {"switch": "on"}, False, False),  # the board let go of its power by itself
        ({"starts": 3}, {"starts": 4}, False, True),  # power came and went
        ({"starts": 3}, {"starts": 3}, True, True),
    ],
)
def test_regained_power_follows_switch_evidence(
    evidence_before: Any, evidence_now: Any, is_on: bool, expected: bool
) -> None:
    assert (
        has_regained_power(PowerState("b1", False, evidence_before), PowerState("b1", is_on, evidence_now)) is expected
    )
