"""Nothing depends on how a finding or a gap is worded, and a title claims only what the checks have seen."""

from dataclasses import replace

import pytest
from brownout import checkers, verdicts
from brownout.checkers.evidence import Findings
from brownout.checkers.finding import Diagnosis
from brownout.history.types import Gap, History
from brownout.output.report.incidents import group_similar_findings, list_findings
from brownout.output.story import tell_story
from brownout.output.story.commands import advise_on_violation
from brownout.subjects.protocols.published_bugs import PROOF_FILE, list_published_bugs, write_protocol
from outage_script import OutageScript
from sim_runner import parse_campaign_text, run_on_sim

NONSENSE = "b3 gyred 3 s after tea (f09); usual cause: toves (and 7 more), none of them a safety event"
BROKER_LOSS = """
fault = [{ kind = "broker_kill", at_s = 0.2, for_s = 0.5 }]
campaign = { name = "gaps", duration_s = 1, voters = 3 }
"""


def summarise(history):
    verdict = verdicts.check_history(history)
    boards, rows = list(history.board_names().values()), [verdict["verdict"]]
    rows += [(row["outage"], row["result"], row["detail"].rpartition("; ")[2]) for row in verdict.get("outages", ())]
    for check in verdict["checks"]:
        rows.append((check["name"], check["verdict"], check.get("remedy"), check.get("finding_count")))
        if "findings" in check:
            groups = group_similar_findings(list_findings(check), boards)
            rows += [(len(group["findings"]), group["boards"]) for group in groups]
        if story := tell_story({**verdict, "checks": [check], "first": None}, history):
            rows.append((story.title, story.board, story.when, story.steps, advise_on_violation(story)))
    return rows


def require_same_with_nonsense(history, monkeypatch):
    """Returns the verdict."""

    def garbled(report):
        def report_nonsense(findings, detail, *evidence, **fields):
            nonsense = replace(detail, text=NONSENSE) if isinstance(detail, Diagnosis) else NONSENSE
            report(findings, nonsense, *evidence, **fields)

        return report_nonsense

    expected = summarise(history)
    monkeypatch.setattr(Findings, "wrong", garbled(Findings.wrong))
    monkeypatch.setattr(Findings, "open", garbled(Findings.open))
    assert summarise(replace(history, gaps=[replace(gap, reason=NONSENSE) for gap in history.gaps])) == expected
    return expected[0]


@pytest.mark.rest
@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("bug", list_published_bugs(), ids=lambda bug: bug.name)
def test_published_bug_with_nonsense(tmp_path, monkeypatch, bug):
    write_protocol(bug, tmp_path)
    assert require_same_with_nonsense(run_on_sim(tmp_path / PROOF_FILE, traced=False).history, monkeypatch) == "invalid"


def test_outages_with_nonsense(monkeypatch):
    script = OutageScript(works=("topic", "{board}/up"), alone=None)
    for second in (*range(10), *range(21, 30), *range(41, 50), 60, 61):
        if second in (21, 41):
            script.at(second - 11).set_network(False, "b1").at(second - 9).set_network(True, "b1")
        script.at(second).observer.on_mqtt_message("b1/up", b"")
    history = script.history()
    assert (2, ["b1"]) in summarise(history), "the two late returns are one group"
    assert require_same_with_nonsense(history, monkeypatch) == "invalid"


@pytest.mark.rest
@pytest.mark.parametrize(("has_safety_events", "verdict"), [(True, "unknown"), (False, "valid")])
def test_gap_with_nonsense(monkeypatch, has_safety_events, verdict):
    history = run_on_sim(parse_campaign_text(BROKER_LOSS), traced=False).history
    lost = next(event for event in history.events if event.received_ns > history.faults[1].at_ns)
    gap = Gap(lost.board, lost.boot, lost.sequence, lost.sequence, "lost", has_safety_events)
    assert require_same_with_nonsense(replace(history, gaps=[gap]), monkeypatch) == verdict


@pytest.mark.parametrize(
    ("kinds", "can_rule_out_loss", "title"),
    [
        (["late"], False, "missed deadline"),
        (["late"], True, "missed deadline, but no lost data was found"),
        (["late", "lost"], True, "missed deadline, and bell found lost data"),
    ],
)
def test_title_and_board_come_from_the_record(kinds, can_rule_out_loss, title):
    findings = Findings("bell")
    findings.can_rule_out_loss = can_rule_out_loss
    for at_s, kind in enumerate(kinds, 1):
        findings.wrong("b1 rang, which b2 missed", {"board": "b2", "at_s": at_s}, kind=kind)
    history = History([], [], [], [], {"roster": [[1, "b1", 1], [2, "b2", 1]]}, {})
    story = tell_story({"checks": [checkers.check_to_json(findings.check(""))]}, history)
    assert (story.title, story.board, [step.boards for step in story.steps]) == (title, "b2", [("b2",)])
    assert not advise_on_violation(story)
