"""A mishap voids only what it touches: simulated runs in which the host, broker, gateway or a board fails."""

from __future__ import annotations

import os
import subprocess
import sys
from random import Random

import pytest
import simulated_mishaps
from brownout.checkers.analysis.run.run import Run
from brownout.errors import RigError, UsageError
from brownout.execution.cluster_state import ClusterState
from brownout.execution.session import RunSession
from brownout.history.folder import RunFolder, load_history, read_manifest_and_plan
from brownout.history.reader import RecordReader
from brownout.history.types import BoardEvent
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.measuring.metrics.figures import RunFigures
from brownout.util.clock import WallClock
from brownout.verdicts import check_history
from brownout.verdicts.streaming.lookout import Lookout
from brownout.verdicts.streaming.stored import judge_in_pieces
from brownout_node.core import schema
from cli_runner import run_brownout
from patched_firmware import copy_and_patch_firmware, copy_firmware_with_bug
from sim_runner import SIM_RIG
from simulated_mishaps import (
    BOARD_AWAY,
    BOARD_DIES,
    BROKER_RESTART,
    BROKER_STALL,
    GATEWAY_AWAY,
    HOST_STALL,
    KINDS,
    SECOND,
    SLOW_BOOT,
    Mishap,
    UnluckyBoard,
    UnluckyTestbed,
    draw_mishap,
    generate_night_text,
    judge_mishaps,
    make_plan,
    simulate_mishaps,
)
from thoroughness import quick_or_long

NOTICE_NS = 4 * SECOND  # the longest that the run takes to notice a board's absence
# A board that is away for less than 3 s shows only as a loss of power, which nothing explains.
BRIEF_LOSSES = '[checks]\nlost_boards_at_most = "minority"\nunexplained_at_most = 1'
LENIENT = '[checks]\nunjudged_faults_percent = 50\nlost_boards_at_most = "minority"\n'


def write_campaign(*faults, duration_s=30, voters=5, checks="", further_round="true"):
    """faults: (kind, boards, at_s, for_s)."""
    text = f'[campaign]\nname = "unlucky"\nduration_s = {duration_s}\nvoters = {voters}\n'
    text += f"[workload]\noperations_per_s = 1\nrumours_per_s = 1\nfurther_round = {further_round}\n"
    for kind, boards, at_s, for_s in faults:
        selection = f"groups = {boards}" if kind == "split" else f"select = {boards}"
        text += f'[[fault]]\nkind = "{kind}"\n{selection}\nat_s = {at_s}\nfor_s = {for_s}\n'
    return text + checks


def find_check(document, name):
    return next(check for check in document["checks"] if check["name"] == name)


def may_touch_a_fault(mishap, history):
    """By the true times of the mishap, and generously."""
    from_ns, until_ns = mishap.span
    if mishap.kind == SLOW_BOOT:
        return any(record.at_ns >= from_ns and mishap.board in record.boards for record in history.faults)
    if mishap.kind in (BOARD_DIES, BOARD_AWAY):
        until_ns = from_ns + NOTICE_NS
    spans = [(records[0].at_ns, records[-1].at_ns + SECOND // 10) for records in history.fault_records().values()]
    # A board is taken to be absent from its last event on. No fault may begin while a stall or its aftermath lasts.
    from_ns -= SECOND if mishap.kind in (BOARD_DIES, BOARD_AWAY) else 0
    return any(start_ns <= until_ns and end_ns >= from_ns for start_ns, end_ns in spans)


@pytest.mark.repeats(keep=2)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(len(KINDS), 504)))
def test_sound_firmware_is_valid_unless_mishap_touches_fault(seed):
    run_plan = make_plan(generate_night_text(seed) + BRIEF_LOSSES, seed)
    mishap = draw_mishap(Random(seed), KINDS[seed % len(KINDS)], run_plan)
    history = simulate_mishaps(run_plan, mishap)
    document = check_history(history)
    assert document["verdict"] != "invalid", (mishap, document["first"])
    if document["verdict"] != "valid" and not may_touch_a_fault(mishap, history) and not history.gaps:
        # The faults of a random campaign may hide each other, or be none, so that it is unknown without a mishap.
        faults_check = find_check(document, "faults")
        assert "found nothing to act on" in faults_check["detail"] or not run_plan.faults, (mishap, document["checks"])
        assert not any(row["unjudged_faults"] for row in document["mishaps"])
        assert [check for check in document["checks"] if check["verdict"] != "valid"] == [faults_check]


DEAF_AFTER_REBOOT = (
    "core/gossip.py",
    "        if source not in (self.node.config.neighbours or self._peers):",
    "        if self.node.boot > 1 or source not in (self.node.config.neighbours or self._peers):",
)


@pytest.mark.long
@pytest.mark.parametrize("bug", ["deaf after a reboot", "dead-stay-dead", "quorum-off-by-one"])
def test_planted_bug_is_invalid_despite_mishap(bug, tmp_path):
    if bug == "deaf after a reboot":
        firmware = copy_and_patch_firmware(tmp_path / "firmware", *DEAF_AFTER_REBOOT)
    else:
        firmware = copy_firmware_with_bug(tmp_path / "firmware", bug)
    seeds = [str(seed) for seed in range(quick_or_long(len(KINDS), 56))]
    environment = {**os.environ, "PYTHONPATH": str(firmware)}
    process = subprocess.run(
        [sys.executable, simulated_mishaps.__file__, *seeds], env=environment, capture_output=True, text=True
    )
    lines = process.stdout.splitlines()
    assert len(lines) == len(seeds), process.stderr
    assert [line for line in lines if not line.startswith("invalid")] == []


def test_stall_between_faults_is_named_and_keeps_run_valid():
    document = judge_mishaps(
        write_campaign(("cut", ["b1"], 1, 1), duration_s=8, further_round="false"), Mishap(HOST_STALL, 4.2, 3)
    )
    assert document["verdict"] == "valid"
    ((mishap,), judged) = document["mishaps"], document["judged"]
    assert (mishap["text"], mishap["unjudged_faults"]) == ("this computer stalled for 3 s", [])
    assert judged["of_seconds"] - judged["seconds"] == pytest.approx(3, abs=0.01)
    assert judged["seconds"] > 8, "the campaign makes up for the stall"
    assert (judged["faults"], judged["of_faults"]) == (1, 1)


@pytest.mark.rest
@pytest.mark.parametrize(
    ("checks", "second_kind", "verdict"),
    [("", "cut", "unknown"), (LENIENT, "cut", "valid"), (LENIENT, "isolate", "unknown")],
    ids=["strict", "lenient", "only one of its kind"],
)
def test_touched_fault_needs_allowance_and_another_of_its_kind(checks, second_kind, verdict):
    text = write_campaign(
        ("cut", ["b1"], 1, 3), (second_kind, ["b2"], 6, 2), duration_s=10, checks=checks, further_round="false"
    )
    document = judge_mishaps(text, Mishap(BROKER_RESTART, 2, 1))
    assert (document["verdict"], document["judged"]["unjudged_faults"]) == (verdict, ["f01"])


def test_too_many_unjudged_faults_are_counted_once_and_explained():
    checks = "[checks]\nunjudged_faults_percent = 10\n"
    text = write_campaign(("cut", ["b1"], 1, 3), ("cut", ["b2"], 6, 2), duration_s=10, checks=checks)
    detail = find_check(judge_mishaps(text, Mishap(BROKER_RESTART, 2, 1)), "faults")["detail"]
    assert detail.startswith("the campaign allows 0 unjudged faults, and there is 1: fault f01")
    assert "more)" not in detail


@pytest.mark.rest
@pytest.mark.parametrize(("checks", "verdict"), [("", "unknown"), (LENIENT, "valid")], ids=["strict", "lenient"])
def test_lost_board_is_no_voter_and_survivors_are_examined(checks, verdict):
    """With b1 and b2 off as well, nothing can be decided for 15 s."""
    document = judge_mishaps(
        write_campaign(("cut", ["b1", "b2"], 6, 15), checks=checks), Mishap(BOARD_DIES, 1, 0, "b5")
    )
    assert (document["verdict"], document["judged"]["lost_boards"]) == (verdict, ["b5"])
    assert "4 of 5 boards served" in find_check(document, "examination")["detail"]


@pytest.mark.parametrize(("kind", "is_left_dark"), [(BOARD_DIES, True), (BOARD_AWAY, False)])
def test_lost_board_is_left_for_heal(kind, is_left_dark, monkeypatch):
    run_plan = make_plan(write_campaign(duration_s=8, voters=3))
    record = InMemoryRunRecorder(run_plan)
    monkeypatch.setattr(type(SIM_RIG.place), "is_persistent", True)  # as a bench is
    RunSession(run_plan, SIM_RIG, record, UnluckyTestbed(run_plan, [Mishap(kind, 1, 5, "b2")])).run()
    assert ("b2" in record.history().manifest.get("unhealed", "")) == is_left_dark


def test_loss_of_quorum_is_never_valid():
    text = write_campaign(duration_s=14, voters=3, checks="[checks]\nlost_boards_at_most = 2\noperations_at_least = 1")
    document = judge_mishaps(text, Mishap(BOARD_DIES, 5, 0, "b2"), Mishap(BOARD_DIES, 6, 0, "b3"))
    assert document["verdict"] == "unknown"
    assert "the others are no quorum" in find_check(document, "faults")["detail"]


@pytest.mark.rest
def test_faults_of_lost_board_go_to_others():
    faults = [("cut", ["b5"], 6, 1), ("isolate", ["b5"], 9, 2), ("split", [["b1", "b2", "b3", "b4"], ["b5"]], 13, 2)]
    history = simulate_mishaps(
        make_plan(write_campaign(*faults, duration_s=16, checks=LENIENT, further_round="false")),
        Mishap(BOARD_DIES, 1, 0, "b5"),
    )
    run, document = Run(history), check_history(history)
    assert (document["verdict"], document["judged"]["faults"]) == ("valid", 3)
    assert [outage.applied.boards for outage in run.outages[:2]] == [("b1",), ("b1",)]
    assert run.timeline.period_at(run.zero_ns + 14 * SECOND).contacts["b1"] == {"b1", "b2", "b3"}


def test_fault_is_undone_when_its_gateway_returns():
    text = write_campaign(("cut", ["b1"], 1, 3), ("cut", ["b2"], 6, 1), duration_s=9, checks=LENIENT)
    history = simulate_mishaps(make_plan(text), Mishap(GATEWAY_AWAY, 3, 6))
    document = check_history(history)
    assert (document["verdict"], document["judged"]["unjudged_faults"]) == ("valid", ["f01"])
    assert [str(record.stage) for record in history.fault_records()["f01"]][-2:] == ["unproven", "healed"]
    assert history.fault_records()["f02"][0].at_ns > 9 * SECOND, "it has waited for the gateway"


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(3))
def test_broker_that_answers_only_for_moments_ends_the_run(seed):
    random, stalls, at_s = Random(seed), [], 1.0
    while at_s < 300:
        stalls.append(Mishap(BROKER_STALL, at_s, random.uniform(3, 20)))
        at_s += stalls[-1].for_s + random.uniform(0.02, 1)
    with pytest.raises(RigError, match="the broker does not answer, and the run has waited for 2 min"):
        simulate_mishaps(make_plan(write_campaign(duration_s=5, voters=1)), *stalls)


def test_gateway_that_stays_away_ends_the_run():
    with pytest.raises(RigError, match="gateway east is out of reach, and the run has waited for 2 min"):
        simulate_mishaps(make_plan(write_campaign(duration_s=5, voters=1)), Mishap(GATEWAY_AWAY, 1, 1000))


@pytest.mark.repeats(keep=3)
@pytest.mark.rest
@pytest.mark.parametrize("boot_s", [20, 1000])
@pytest.mark.parametrize("has_port", [False, True])
def test_board_that_boots_too_slowly_is_never_blamed(boot_s, has_port):
    """With its port there, its firmware may be what hangs. Then no allowance makes the run valid."""

    class Testbed(UnluckyTestbed):
        def has_port(self, board):
            return self.world.boards[board].on if has_port else super().has_port(board)

    text = write_campaign(("cut", ["b3"], 1, 1), ("cut", ["b1"], 19, 1), duration_s=22, checks=LENIENT)
    run_plan = make_plan(text)
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, Testbed(run_plan, [Mishap(SLOW_BOOT, 0.5, boot_s, "b3")])).run()
    document = check_history(record.history())
    assert document["verdict"] == ("unknown" if has_port else "valid"), document["checks"]
    assert ("boots_within_s" in find_check(document, "faults")["detail"]) == has_port
    boot = document["metrics"]["faults"][0]["boot"]
    assert boot["more_than"] and 15_000 <= boot["ms"] < 15_200


def test_board_with_files_of_another_run_is_a_rig_failure():
    class ForgetfulBoard(UnluckyBoard):
        def power_on(self, cause="power"):
            if self.name == "b3" and self.power_on_count:
                self.config.cluster += 1
            super().power_on(cause)

    class Testbed(UnluckyTestbed):
        def _make_board(self, *arguments):
            return ForgetfulBoard(*arguments)

    run_plan = make_plan(write_campaign(("cut", ["b3"], 2, 1), duration_s=40, voters=3))
    record = InMemoryRunRecorder(run_plan)
    with pytest.raises(RigError, match="b3 woke up with the files of another run"):
        RunSession(run_plan, SIM_RIG, record, Testbed(run_plan, [])).run()
    assert check_history(record.history())["verdict"] == "unknown"


@pytest.mark.parametrize(("boot_s", "join_s"), [(9, 4), (0.2, 12)])
def test_deadlines_and_catch_up_begin_after_the_join(boot_s, join_s):
    text = write_campaign(("cut", ["b1", "b2", "b3"], 1, 2), duration_s=4, voters=3)
    text += f"[sim]\nboot_ms = {boot_s * 1000}\nconnect_ms = {join_s * 1000}\n"
    text += "[checks]\nprogress_within_s = 3\nconverge_within_s = 3\noperations_at_least = 1\n"
    history = simulate_mishaps(make_plan(text))
    document, run = check_history(history), Run(history)
    assert document["verdict"] == "valid", document["checks"]
    row = document["metrics"]["faults"][0]
    assert row["boot"]["ms"] == pytest.approx(boot_s * 1000 + 10, abs=15)
    assert row["join"]["ms"] == pytest.approx(join_s * 1000, abs=run.setting("tick_ms"))
    assert row["catch_up"]["log"]["ms"] < 1000
    reach_by_time = {0.5: {"b1", "b2", "b3"}, 2: None, 3.1: None, 3.5 + boot_s: {"b2"}}
    for at_s, boards in (reach_by_time | {3.5 + boot_s + join_s: {"b1", "b2", "b3"}}).items():
        assert run.timeline.period_at(run.zero_ns + int(at_s * SECOND)).contacts.get("b2") == boards


def test_timeline_knows_a_board_that_was_away():
    run = Run(simulate_mishaps(make_plan(write_campaign(duration_s=12, voters=3)), Mishap(BOARD_AWAY, 2, 7, "b2")))
    periods = [run.timeline.period_at(int(at_s * SECOND)) for at_s in (0.9, 3, 8, 10)]
    assert ["b2" in period.running for period in periods] == [True, False, False, True]


@pytest.mark.rest
def test_run_without_any_judged_update_has_a_report(tmp_path):
    write = '[[operation]]\nat_s = 1\noperation = "write"\nkey = "k"\nboards = ["b1"]\n'
    run_plan = make_plan(f'[campaign]\nname = "unlucky"\nduration_s = 4\nvoters = 3\n{write}')
    folder = RunFolder.create(tmp_path, "unlucky", 1)
    folder.write_plan(run_plan.to_document())
    RunSession(run_plan, SIM_RIG, folder, UnluckyTestbed(run_plan, [Mishap(BROKER_STALL, 0.5, 3)])).run()
    figures = RunFigures(Run(load_history(folder.path)))
    assert figures.spreads and not figures.judged_spreads
    run_brownout("report", str(folder.path), code=0)


def record_night(folder, checks, on_tick=lambda _session: None):
    faults = [("cut", [f"b{1 + index % 5}"], 5 + 15 * index, 3) for index in range(9)]
    run_plan = make_plan(write_campaign(*faults, duration_s=140, checks=checks))
    mishaps = [Mishap(HOST_STALL, 21, 3), Mishap(GATEWAY_AWAY, 45, 8), Mishap(BOARD_DIES, 102, 0, "b5")]
    run_folder = RunFolder.create(folder, "night", 1)
    run_folder.write_plan(run_plan.to_document())
    session = RunSession(run_plan, SIM_RIG, run_folder, UnluckyTestbed(run_plan, mishaps))
    session.on_tick = on_tick
    session.run()
    return run_folder.path


@pytest.mark.long
@pytest.mark.parametrize("checks", ["", LENIENT], ids=["strict", "lenient"])
def test_night_has_same_mishaps_whole_and_in_pieces(checks, tmp_path):
    folder = record_night(tmp_path, checks)
    whole = check_history(load_history(folder))
    pieces = judge_in_pieces(folder, should_cut=lambda _window, share: share > 0.2)
    assert pieces["pieces"] > 3
    assert (pieces["verdict"], len(whole["mishaps"])) == ("valid" if checks else "unknown", 3), pieces["checks"]
    assert "deletions" in [check["name"] for check in pieces["checks"] if not check["tested"]], "b5 is lost"
    for key in ("verdict", "judged", "mishaps"):
        assert pieces[key] == whole[key]


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("checks", ["", LENIENT], ids=["strict", "lenient"])
def test_news_name_each_mishap_at_once(checks, tmp_path):

    news, state = [], {}

    def look_out(session):
        now_ns = session.testbed.now_ns()
        if not state:
            manifest, plan = read_manifest_and_plan(session.record.path)
            reader = RecordReader(session.record.path, manifest["began_ns"], is_growing=True)
            state.update(lookout=Lookout(manifest, plan), reader=reader, manifest=manifest, looked_ns=now_ns)
        if now_ns - state["looked_ns"] >= 2 * SECOND:
            session.record.flush()
            lookout, state["looked_ns"] = state["lookout"], now_ns
            lookout.manifest = state["manifest"] | session.watch.add_to_facts(session.testbed.describe_surroundings())
            lookout.window.add(state["reader"].read_until(now_ns))
            news.extend((now_ns / SECOND, entry) for entry in lookout.look(now_ns))

    record_night(tmp_path, checks, look_out)
    mishaps = [(at_s, entry["text"], entry["needs_person"]) for at_s, entry in news if entry["type"] == "mishap"]
    assert [entry[1:] for entry in mishaps] == [
        ("this computer stalled for 3 s; f02 is not judged", False),
        (mishaps[1][1], False),
        ("gateway east was out of reach for 10 s", False),
        ("b5 has gone, and no fault explains it; going on with 4 boards", True),
    ]
    assert mishaps[1][1].startswith("gateway east has been out of reach")
    for (at_s, *_), due_s in zip(mishaps, (24, 45.5, 56.5, 105.5), strict=True):
        assert at_s <= due_s + 2.3
    outlooks = [(at_s, entry["can_be_valid"]) for at_s, entry in news if entry["type"] == "outlook"]
    assert [can_be_valid for _, can_be_valid in outlooks] == ([] if checks else [False])
    assert not [entry for _, entry in news if entry["type"] == "violation"]


@pytest.mark.parametrize("value", ['"half"', "-1", "1.5"])
def test_wrong_limit_of_lost_boards_is_refused(value):
    with pytest.raises(UsageError, match="minority"):
        make_plan(write_campaign(checks=f"[checks]\nlost_boards_at_most = {value}"))


def test_foreign_board_is_known_although_its_peers_use_up_its_reports():
    def event(board, sequence, kind, **fields):
        return BoardEvent(board, 2, sequence, sequence, sequence, kind, fields, SECOND + sequence, "serial")

    state = ClusterState(WallClock())
    for board, sources in (("b1", [3] * 32), ("b3", [1, 2] * 15 + [schema.HOST, 1])):
        assert state.find_foreign_board(0) is None
        rejections = [
            event(board, 2 + index, "rejected", source=source, reason="foreign cluster")
            for index, source in enumerate(sources)
        ]
        state.on_events([event(board, 1, "boot", next_height=1), *rejections])
    assert state.find_foreign_board(0)[0] == "b3"
