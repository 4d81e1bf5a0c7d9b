"""The fault `roaming`: whom an access point takes with it, what proves it, and what is told when it was none."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import pytest
from bench_files import FULL_BENCH_RIG as BENCH
from brownout.config.campaign.file import Campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import Rig, load_rig, read_rig
from brownout.contracts import LinkCount
from brownout.errors import UsageError
from brownout.execution.session import RunSession
from brownout.history.types import FaultRecord, FaultStage
from brownout.labs.simulated.runs import InMemoryRunRecorder, simulate
from brownout.labs.simulated.testbed import SimTestbed
from brownout.on_gateway.links.rule import LinkRule
from brownout.verdicts import check_history
from sim_runner import parse_campaign_text, without_further_round

pytestmark = pytest.mark.rest

SIM_RIG = load_rig("sim")
BOARDS = ["b1", "b2", "b3", "b4", "b5"]


def campaign_with_fault(fault: str, header: str = "", kind: str = "roaming") -> Campaign:
    text = f"[campaign]\nname = 'r'\nduration_s = 5.0\nvoters = 5\n{header}\n[[fault]]\nkind = '{kind}'\n{fault}\n"
    return parse_campaign_text(text, "r.toml")


def affected_boards(fault: str, rig: Rig = SIM_RIG, header: str = "", seed: int = 1) -> tuple[str, ...]:
    (planned,) = plan(campaign_with_fault(f"at_s = 1.0\nfor_s = 2.0\n{fault}", header), rig, seed).faults
    return planned.boards


def test_roaming_spares_serial_only_boards() -> None:
    assert affected_boards("") == tuple(BOARDS)
    assert affected_boards("", header="serial_only = 2") == ("b1", "b2", "b3")
    assert affected_boards("select = ['b3', 'b5']", header="serial_only = 2") == ("b3",)
    for seed in range(20):
        assert set(affected_boards("select = 'minority'", header="serial_only = 4", seed=seed)) == {"b1"}


@pytest.mark.parametrize(
    ("fault", "header", "message"),
    [
        ("select = ['b5']", "serial_only = 1", "no board with a radio; allowed: b1, b2, b3, b4$"),
        ("select = 'proposer'", "", "known only when the run is under way"),
        (
            "",
            "[sites]\nboards = { n = ['b1', 'b2'], s = ['b3', 'b4', 'b5'] }\nserial = ['b3']",
            "boards that fall back to serial",
        ),
    ],
)
def test_unplannable_roaming_is_rejected_with_reason(fault: str, header: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        affected_boards(fault, header=header)


def write_bench_rig(folder: Path, access_points: Sequence[str]) -> Rig:
    """Five boards, each on the access point that is named for it, or on none."""
    rig_text, board_template = BENCH.split("[[board]]")
    for name in sorted({*access_points} - {""}):
        rig_text += f'[access_point.{name}]\ngateway = "east"\ndevice = "wlan0"\n'
    for number, name in enumerate(access_points, 1):
        entry = (
            board_template.replace('"b1"', f'"b{number}"')
            .replace("/dev/x", f"/dev/x{number}")
            .replace("hub/1", f"hub/{number}")
        )
        if name:
            entry += f'access_point = "{name}"\nstation = "24:6F:28:00:00:{number:02}"\n'
        rig_text += "[[board]]" + entry
    (folder / "rig.toml").write_text(rig_text + '[faults]\nroaming = "physical"\n')
    return read_rig(folder / "rig.toml")


def test_roaming_affects_all_boards_of_access_point(tmp_path: Path) -> None:
    rig = write_bench_rig(tmp_path, ["attic", "hall", "attic", "", "hall"])
    assert rig.board("b1").station == "24:6f:28:00:00:01"
    assert affected_boards("select = ['b1']", rig) == ("b1", "b3")
    assert affected_boards("select = ['b2', 'b4']", rig) == ("b2", "b4", "b5")
    assert affected_boards("select = ['b4']", rig) == ("b4",)


def evidence_by_stage(records: Sequence[FaultRecord]) -> dict[FaultStage, Any]:
    return {record.stage: record.evidence for record in records}


def test_roaming_boards_disconnect_and_reconnect() -> None:
    campaign = campaign_with_fault("at_s = 1.0\nfor_s = 3.0\nselect = ['b1', 'b2']")
    run = simulate(plan(without_further_round(campaign), SIM_RIG, 1), SIM_RIG)
    assert run.verdict == "valid", run.document["checks"]
    evidence = evidence_by_stage(run.history.faults)
    assert evidence[FaultStage.PROVEN] == {"b1": {"link_gone": True}, "b2": {"link_gone": True}, "silent_s": 1.0}
    assert evidence[FaultStage.HEALED]["heard_again"] == {"b1": True, "b2": True}
    connected = [event for event in run.history.events if event.kind == "connected"]
    assert sorted(event.board for event in connected) == sorted([*BOARDS, "b1", "b2"]), "they connected anew"


class LyingLinks:
    """Says that every link is gone, and leaves all as it is; or, where it is told so, gives them back too early."""

    def __init__(self, real_links: Any, early_heal_testbed: SimTestbed | None = None) -> None:
        self._real_links = real_links
        self._early_heal_testbed = early_heal_testbed
        self._rules: list[LinkRule] = []

    def apply(self, rules: Sequence[LinkRule]) -> None:
        self._rules = list(rules)
        if self._early_heal_testbed is not None:
            self._real_links.apply(rules)
            self._early_heal_testbed.engine.call_at(
                self._early_heal_testbed.now_ns() + 1_500_000_000,
                self._early_heal_testbed.world.network.clear_link_rules,
            )

    def clear(self, ids: Sequence[str] | None = None) -> None:
        self._rules = []
        self._real_links.clear(ids)

    def silences(self, rules: Sequence[LinkRule]) -> bool:
        return True

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        return [LinkCount(rule.id, board, "host", 1, 0) for rule in self._rules for board in rule.sources]


def run_with_lying_links(heal_early: bool, kind: str = "roaming") -> tuple[dict[FaultStage, Any], str]:
    run_plan = plan(campaign_with_fault("at_s = 1.0\nfor_s = 3.0\nselect = ['b1', 'b2']", kind=kind), SIM_RIG, 1)
    testbed = SimTestbed(run_plan, SIM_RIG)
    testbed.link = LyingLinks(testbed.link, testbed if heal_early else None)  # type: ignore[assignment]
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, testbed).run()
    return evidence_by_stage(record.history().faults), str(check_history(record.history())["verdict"])


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("kind", ["roaming", "isolate"])
def test_gateway_counters_alone_do_not_prove_fault(kind: str) -> None:
    """As nftables does behind a bridged access point: it counts packets, and the board talks on beside it."""
    evidence, verdict = run_with_lying_links(heal_early=False, kind=kind)
    assert evidence[FaultStage.UNPROVEN]["b1"] == {"link_gone": True}
    assert evidence[FaultStage.UNPROVEN]["silent_s"] < 1.0
    assert evidence[FaultStage.UNPROVEN]["leaked"] == ["b1", "b2"]
    assert FaultStage.PROVEN not in evidence
    assert verdict == "unknown"


def test_leaking_link_flap_is_unproven() -> None:
    evidence, verdict = run_with_lying_links(heal_early=False, kind="link_flap")
    assert (evidence[FaultStage.UNPROVEN]["leaked"], verdict) == (["b1", "b2"], "unknown")


def test_early_reconnection_leaves_fault_unproven() -> None:
    evidence, verdict = run_with_lying_links(heal_early=True)
    assert evidence[FaultStage.UNPROVEN] == {"leaked": ["b1", "b2"]}
    assert verdict == "unknown"
