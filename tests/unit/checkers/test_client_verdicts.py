"""Verdicts on unchanged firmware that once were wrong, and the closing examination of a user's protocol."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import load_campaign, runner
from brownout.checkers.analysis.run.run import Run
from brownout.execution.load.requests import FINAL_READ_RETRY_S
from brownout.history.examination import whole_history
from brownout.history.folder import load_history
from brownout.history.types import CLOSING, WITNESS, FaultStage
from brownout.verdicts import check_history
from sim_runner import SIM_RIG, find_check, parse_campaign_text, parse_schedule, run_on_sim


def campaign_text(protocols: str, duration_s: float, rest: str = "", voters: int = 3) -> str:
    head = f"name = 'c'\nduration_s = {duration_s}\nvoters = {voters}\nprotocols = {protocols.split()}"
    return f"[campaign]\n{head}\n{rest.replace('; ', chr(10))}\n"


SLOW = "[workload]; operations_per_s = 5; "
# name -> (campaign, seed)
SOUND_RUNS = {
    "rare-digests": (
        campaign_text("gossip", 5, "[timing]; digest_period_ms = 15000; [[fault]]; kind = 'cut'; at_s = 2; for_s = 1"),
        1,
    ),
    "no-operations": (campaign_text("membership", 14, "[[fault]]; kind = 'cut'; at_s = 2; for_s = 8"), 1),
    "random-order": (
        campaign_text(
            "membership gossip",
            8,
            "[timing]; random_order = 1; [[fault]]; kind = 'cut'; select = ['b2', 'b3']; at_s = 1; for_s = 4.7",
        ),
        12,
    ),
    "divided-sampling": (
        campaign_text("sampling", 5, "[[fault]]; kind = 'split'; at_s = 0; for_s = 3; shape = 'halves'", 5),
        1,
    ),
    "read-of-a-stake": (
        campaign_text(
            "stake", 3, "[checks]; operations_at_least = 1; [[operation]]; at_s = 1; operation = 'get'; key = 'stake/1'"
        ),
        1,
    ),
    "listed-gossip-read": (
        campaign_text(
            "gossip", 1, "[checks]; operations_at_least = 1; [[operation]]; at_s = 0; operation = 'read'; key = 'a'"
        ),
        1,
    ),
    "stamps-used-again-after-a-total-wipe": (
        campaign_text(
            "gossip", 3, "[workload]; rumours_per_s = 200; [[fault]]; kind = 'wipe'; at_s = 2; select = 'all'"
        ),
        1,
    ),
    "work-with-defaults": (campaign_text("work", 10, voters=5), 1),
}


@pytest.mark.repeats(keep=6)
@pytest.mark.rest
@pytest.mark.parametrize("name", SOUND_RUNS)
def test_sound_run_is_valid(name: str) -> None:
    text, seed = SOUND_RUNS[name]
    run = run_on_sim(parse_campaign_text(text), seed)
    assert run.verdict == "valid", [check.detail for check in run.found if check.verdict != "valid"]


def test_total_wipe_is_stated_as_a_loss() -> None:
    run = run_on_sim(parse_schedule(campaign_text("gossip", 8, "[[fault]]; kind = 'wipe'; at_s = 4; select = 'all'")))
    wiped_ns = Run(run.history).outages[0].from_ns
    # A write that a later one had replaced is not lost, so each key loses one.
    lost_count = len({write.key for write in run.history.operations if (write.succeeded_ns or wiped_ns) < wiped_ns})
    assert run.verdict == "valid" and lost_count > 5
    assert f"{lost_count} were lost" in find_check(run, "durability")["detail"]


def test_breaker_without_membership_gets_a_warning() -> None:
    text = campaign_text("vote breaker", 9, SLOW + "[[fault]]; kind = 'isolate'; at_s = 1; for_s = 7")
    run = run_on_sim(parse_campaign_text(text))
    assert run.verdict == "valid" and "without the protocol `membership`" in find_check(run, "breaker")["detail"]


def test_breaker_has_to_open_when_the_others_lose_power() -> None:
    fault = "[[fault]]; kind = 'cut'; select = ['b2', 'b3']; at_s = 1; for_s = 8"
    run = run_on_sim(parse_campaign_text(campaign_text("membership vote breaker", 10, SLOW + fault)))
    # The further round may repeat the fault at its full length.
    began_ns = {record.id: record.at_ns for record in run.history.faults if record.stage is FaultStage.APPLIED}
    heals = (record for record in run.history.faults if record.stage is FaultStage.HEALED)
    long_count = len({record.id for record in heals if record.at_ns - began_ns[record.id] > 7e9})
    assert run.verdict == "valid" and find_check(run, "breaker")["metrics"]["outages_to_notice"] == long_count > 0


@pytest.mark.rest
@pytest.mark.parametrize(
    ("fault", "verdict"),
    [
        ("'delay'; ms = 1", "invalid"),
        ("'loss'; percent = 2", "invalid"),
        ("'delay'; ms = 100", "valid"),
        ("'loss'; percent = 30", "valid"),
    ],
)
def test_slightly_impaired_link_hides_no_stall(fault: str, verdict: str) -> None:
    rest = (
        "[timing]; propose_timeout_ms = 9000; notice_absence = 0; "
        # The further round would repeat the cut alone, and rightly find the stall.
        "[workload]; operations_per_s = 8; spare_clients = 0; further_round = false; "
        "[checks]; progress_within_s = 3; [[fault]]; kind = 'cut'; select = ['b3']; at_s = 1; for_s = 8; "
        f"[[fault]]; at_s = 0.5; for_s = 9; kind = {fault}"
    )
    run = run_on_sim(parse_campaign_text(campaign_text("vote", 11, rest)))
    assert find_check(run, "majority")["verdict"] == verdict


@pytest.mark.rest
@pytest.mark.parametrize(
    ("word", "verdict"), [("'failed'", "unknown"), ("False", "unknown"), ("'INVALID'", "invalid"), ("'valid'", "valid")]
)
def test_own_check_passes_only_with_the_word_valid(word: str, verdict: str, tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(f"from brownout import Check\ndef check(run): return Check('mine', {word}, '')")
    (tmp_path / "c.toml").write_text(campaign_text("vote", 1, "[checks]; file = 'mine.py'"))
    run = run_on_sim(tmp_path / "c.toml")
    assert run.document["verdict"] == verdict
    assert ("mine.py returned the verdict" in find_check(run, "mine")["detail"]) == (verdict != "valid")


@pytest.mark.rest
def test_examination_is_stored_but_in_no_figure(tmp_path: Path) -> None:
    campaign = parse_campaign_text(campaign_text("membership gossip vote", 2))
    history = load_history(runner.run(campaign, SIM_RIG, 1, tmp_path).folder)
    whole = whole_history(history)
    assert {operation.purpose for operation in whole.operations} == {"", WITNESS, CLOSING}
    assert whole.events == whole_history(run_on_sim(campaign).history).events != history.events
    closing = {(operation.board, operation.operation) for operation in whole.operations if operation.purpose == CLOSING}
    assert len(closing) == 3 * 6
    document = check_history(history)
    load_writes = [operation for operation in history.operations if operation.operation in ("write", "delete")]
    assert document["coverage"]["events"]["written"] == len(load_writes)
    assert not any(operation.key.startswith("exam-") for operation in history.operations)


OWN_PROTOCOL = """
from . import schema
OPERATIONS = ((220, "shout", {{"means": "echo"}}),)
class Shout:
    kinds, operations = (), (220,)
    def __init__(self, node, stored):
        self.node = node
    def on_tick(self):
        pass
    def digest(self):
        return bytes(8)
    def on_command(self, client, request, operation, key, value, expected):
        self.node.reply(client, request, schema.OK if self.node.board in {serving} else schema.REFUSED, value, 0)
PROTOCOL = Shout
"""


@pytest.mark.parametrize(
    ("serving", "verdict", "words"),
    [((1, 2, 3), "valid", "3 of 3 boards"), ((2,), "valid", "as a leader would"), ((1, 2), "invalid", "b3 did not")],
)
def test_own_protocol_is_examined(serving: tuple[int, ...], verdict: str, words: str, tmp_path: Path) -> None:
    (tmp_path / "shout.py").write_text(OWN_PROTOCOL.format(serving=serving))
    (tmp_path / "c.toml").write_text(campaign_text("shout.py", 2, "[workload]; model = 'echo'"))
    run = run_on_sim(load_campaign(str(tmp_path / "c.toml")))
    assert run.verdict == verdict and words in find_check(run, "examination")["detail"]


READ_ONLY_PROTOCOL = """
from . import schema
OPERATIONS = ((220, "store", {{}}), (221, "fetch", {{"value": None}}))
class Shelf:
    kinds, operations = (), (220, 221)
    def __init__(self, node, stored):
        self.node = node
    def on_tick(self):
        pass
    def digest(self):
        return bytes(8)
    def on_command(self, client, request, operation, key, value, expected):
        is_refused = operation == 220 and {from_ms} < self.node.now_ms < {until_ms}
        self.node.reply(client, request, schema.REFUSED if is_refused else schema.OK, None, 0)
PROTOCOL = Shelf
"""


@pytest.mark.parametrize(
    ("from_ms", "until_ms", "failed"), [(0, 0, []), (1000, 6000, ["majority"]), (6500, 99_000, ["liveness"])]
)
def test_reads_do_not_hide_that_no_write_succeeds(
    from_ms: int, until_ms: int, failed: list[str], tmp_path: Path
) -> None:
    (tmp_path / "shelf.py").write_text(READ_ONLY_PROTOCOL.format(from_ms=from_ms, until_ms=until_ms))
    (tmp_path / "c.toml").write_text(campaign_text("shelf.py", 7, "[checks]; progress_within_s = 3"))
    assert [check.name for check in run_on_sim(tmp_path / "c.toml").found if check.verdict == "invalid"] == failed


def test_refused_final_reads_do_not_multiply() -> None:
    rest = "[bounds]; pool = 8; [checks]; progress_within_s = 4; "
    rest += "[[fault]]; kind = 'wipe'; select = ['b2', 'b3']; at_s = 1"
    final_read = run_on_sim(parse_campaign_text(campaign_text("vote", 2, rest)), checked=False).history.operations[-1]
    assert final_read.operation == "get" and 20 < len(final_read.tried) <= 4 / FINAL_READ_RETRY_S + 1
