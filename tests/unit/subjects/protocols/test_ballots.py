"""Votes and decisions of every protocol are in the report and on the live page, those of one's own as well."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from brownout import load_rig, read_campaign
from brownout.errors import UsageError
from brownout.labs.simulated.runs import Simulated
from brownout.measuring.verdict_metrics import compute_coverage, compute_metrics
from brownout.output.live.follow import RunFollower
from brownout.output.live.state import LiveState
from brownout.output.report import write_report
from brownout.protocols import registry
from brownout.protocols.registry import vote_steps_by_event
from brownout.protocols.votes import parse_vote_rows, validate_row_references
from brownout.search.explore import explore_seeds
from eventful_runs import write_run_folder
from test_protocols import CAMPAIGN_TOML, COUNTER_SOURCE

pytestmark = pytest.mark.rest

FOUR_VOTE_ROUNDS = ["vote 1", "vote 2", "vote 3", "vote 4"]


def live_ballots(folder: Path) -> dict[str, dict[str, Any]]:
    """Protocol -> its table on the live page."""
    follower = RunFollower(folder)
    while follower.poll():
        pass
    follower.poll()
    assert follower.state.run["state"] != "unreadable"
    assert follower.state.run["violations"] == []
    follower.close()
    return {ballot["protocol"]: ballot for ballot in follower.state.snapshot()["votes"]}


def board_chart_legend(report: str) -> list[str]:
    """What the figure of the boards explains."""
    legends = re.findall(r"<figcaption>(.*?)</figcaption>", report, re.DOTALL)
    (board_legend,) = [text for text in legends if "</svg>boot</span>" in text]
    return re.findall(r"</svg>([a-z0-9 ]+)</span>", board_legend)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("campaign", "protocol", "votes", "has_decisions"),
    [
        ("byzantine", "byzantine", FOUR_VOTE_ROUNDS, True),
        pytest.param("stake", "stake", ["prevote", "precommit"], True, marks=pytest.mark.long),
        pytest.param("sampling", "sampling", ["preferred"], True, marks=pytest.mark.long),
        pytest.param("commit", "commit", ["prepared"], True, marks=pytest.mark.long),
        ("work", "work", ["adopted"], False),
    ],
)
def test_votes_appear_in_report_and_live_page(
    campaign: str,
    protocol: str,
    votes: list[str],
    has_decisions: bool,
    tmp_path: Path,
    simulated_run: Callable[..., Simulated],
) -> None:
    folder = write_run_folder(simulated_run(campaign).history, tmp_path)
    ballot = live_ballots(folder)[protocol]
    assert (ballot["votes"], ballot["decides"]) == (votes, has_decisions)
    assert len(ballot["rows"]) == 12
    for name in set(votes) - {"prevote"}:  # which round 0 does without
        assert max(len(row["votes"].get(name, ())) for row in ballot["rows"]) >= 2, name
    assert any(row["decided"] for row in ballot["rows"]) == has_decisions
    report = write_report(folder).read_text(encoding="utf-8")
    legend_entries = board_chart_legend(report)
    assert legend_entries[: 1 + len(votes) + has_decisions] == ["boot", *votes, *(["decided"] if has_decisions else [])]
    style = "vote vote-1" if len(votes) == 1 else "vote vote-0"
    strokes = re.findall(rf'<path d="([^"]+)" class="{style}"', report)
    assert len(strokes) >= 4 and all(stroke.count("M") > 5 for stroke in strokes), "one a board, with a mark a vote"
    assert 'name="group" value="votes" checked' in report


def test_byzantine_decisions_are_timed_and_counted(simulated_run: Callable[..., Simulated]) -> None:
    history = simulated_run("byzantine").history
    heights = {event.fields["height"] for event in history.events if event.kind == "byzantine_decided"}
    assert compute_coverage(history)["heights"] == len(heights) > 100
    summary = compute_metrics(history)
    # The metrics of the whole run end where its further round begins.
    decisions = (event for event in history.events if event.kind == "byzantine_decided")
    timed = {event.fields["height"] for event in decisions if event.received_ns < history.manifest["further_from_ns"]}
    assert summary["decision_ms_on_the_proposers_clock"]["count"] > 0.9 * len(timed)
    assert summary["decision_ms_on_the_proposers_clock"]["p50"] < 50


def test_report_mentions_absence_of_votes(tmp_path: Path, simulated_run: Callable[..., Simulated]) -> None:
    folder = write_run_folder(simulated_run("mirror").history, tmp_path)
    assert live_ballots(folder) == {}
    report = write_report(folder).read_text(encoding="utf-8")
    assert board_chart_legend(report) == ["boot"] and "No board reported a vote or a decision" in report
    assert "Nothing was decided or done" not in report


VOTES_SOURCE = 'VOTES = (("counted", "decision", "teller count", "", "step"),)'
APPENDED_LINE_NUMBER = COUNTER_SOURCE.count("\n") + 1  # the line that a test adds


def test_custom_votes_display_without_running_protocol(tmp_path: Path) -> None:
    (tmp_path / "own.toml").write_text(CAMPAIGN_TOML.replace("counter", "tellers"))
    (tmp_path / "tellers.py").write_text(COUNTER_SOURCE.replace('"counter"', '"tellers"') + VOTES_SOURCE)
    command = [sys.executable, "-c", "import sys; from brownout.cli import main; sys.exit(main())"]
    args = ["run", "own.toml", "--rig", "sim", "--seed", "1"]
    result = subprocess.run([*command, *args], cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stdout + result.stderr
    (folder,) = (tmp_path / "runs").iterdir()
    rows = live_ballots(folder)["tellers"]["rows"]
    assert {row["subject"].split()[0] for row in rows} <= {"b1", "b2", "b3"}, "the teller is named, not numbered"
    assert all(value == "7" for row in rows for value in row["decided"].values())
    assert board_chart_legend((folder / "report.html").read_text(encoding="utf-8")) == ["boot", "decided"]
    assert "tellers" not in registry.PROTOCOLS


def test_vote_value_can_be_reporting_board(tmp_path: Path) -> None:
    """As in an election: its value is the leader, who says so."""
    (tmp_path / "own.toml").write_text(CAMPAIGN_TOML.replace("counter", "leaders"))
    rows = VOTES_SOURCE.replace('"step"', '"teller"').replace("teller count", "count")
    (tmp_path / "leaders.py").write_text(COUNTER_SOURCE.replace('"counter"', '"leaders"') + rows)
    search = explore_seeds(read_campaign(tmp_path / "own.toml"), range(1, 3), load_rig("sim"), jobs=1)
    assert (search.errors, search.tried) == ([], 2)
    step = registry.vote_steps_by_event({"protocols": ["leaders"], "sources": {"leaders.py": rows}})["counted"]
    assert step.event_value({"count": 3}, "b2") == "b2"


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ('VOTES = (("counter", "decision", "count", "", "step"),)', "there is no event 'counter'; add it to EVENTS"),
        ('VOTES = (("counted", "decision", "count", "", "steps"),)', "counted has no field 'steps'; it has count:u"),
        ('VOTES = (("counted", "vote {turn}", "count", "", "step"),)', "counted has no field 'turn'"),
        (
            'VOTES = (("counted", "decision"),)',
            f"refused.py:{APPENDED_LINE_NUMBER}: VOTES: ('counted', 'decision') is not a valid row",
        ),
        ('VOTES = (("counted", "it\'s", "count", "", "step"),)', "is not a valid row"),
        ("VOTES = tuple(EVENTS)", f"refused.py:{APPENDED_LINE_NUMBER}: VOTES: use only literals"),
        (VOTES_SOURCE + "\nVOTES = ()", "assign it only once"),
    ],
)
def test_invalid_votes_rows_are_rejected(rows: str, message: str) -> None:
    with pytest.raises(UsageError) as raised:
        registry.register_custom_protocol("refused.py", COUNTER_SOURCE + rows)
    assert message in str(raised.value)
    assert "refused" not in registry.PROTOCOLS


def test_documented_votes_rows_are_valid() -> None:
    page = (Path(__file__).parents[4] / "docs" / "reference/protocol-api.md").read_text(encoding="utf-8")
    (block,) = (part for part in page.split("```") if "\nVOTES = (" in part)
    text = block.removeprefix("text\n")
    namespace: dict[str, Any] = {}
    exec(text, namespace)
    rows = parse_vote_rows("tally.py", text)
    assert rows == namespace["VOTES"] and len(rows) == 3
    fields = "motion:u turn:u choice:v"
    events = {"tally_asked": fields, "tally_voted": f"stage:u {fields}", "tally_settled": fields}
    validate_row_references("tally.py", rows, events)


def test_unreadable_votes_in_plan_raise_error() -> None:
    for text in ("VOTES = ((", "VOTES = 7", "VOTES = 'counted'"):
        with pytest.raises(UsageError, match=r"counter\.py.*VOTES"):
            vote_steps_by_event({"protocols": ["counter"], "sources": {"counter.py": text}})


def test_commit_and_abort_count_as_one_decision() -> None:
    live_state = LiveState()
    live_state.on_manifest({"roster": [[1, "b1", 1], [2, "b2", 1]]})
    live_state.on_plan({"protocols": ["commit"]})
    header = {"boot": 1, "sequence": 1, "now_ms": 1, "stamp": 1, "received_ns": 10**9, "channel": "serial"}
    decided = {"number": 5, "commit": True, "client": 0, "request": 0}
    live_state.on_event({**header, "board": "b1", "kind": "commit_decided", "fields": decided})
    assert live_state.totals["decisions"] == 1
    live_state.on_event({**header, "board": "b2", "kind": "commit_aborted", "fields": {"coordinator": 1, "number": 5}})
    assert live_state.totals["decisions"] == 1
    (row,) = live_state.votes.to_json()[0]["rows"]
    assert row["decided"] == {"b1": "yes", "b2": "no"}
