"""How a run ends on a terminal, in a pipe and in Markdown, for each verdict and for a check of one's own."""

from __future__ import annotations

import re
import shlex
from dataclasses import asdict
from pathlib import Path

import pytest
from brownout.cli.closing import print_verdict
from brownout.cli.outage_table import print_outage_table
from brownout.cli.progress import fit_line
from brownout.cli.screen import Layout
from brownout.output.check_topics import TOPIC_BY_CHECK
from brownout.output.report.convergence import NO_VALUE, explain_marks
from brownout.output.story import read_story
from brownout.subjects.own_firmware.checks.kind_results import KindResult
from cli_runner import run_brownout
from terminal_screen import closing_lines, run_on_terminal

CAMPAIGN = """
[campaign]
name = "own"
duration_s = 3
voters = 3
[[fault]]
kind = "cut"
select = ["b2"]
at_s = 1
for_s = 0.5
"""
OWN_CHECK = """
from brownout import Findings
def check(run):
    findings = Findings("own\\n# name")
    boot = run.boots["b2"][-1].events[0]
    decision = [event for event in run.of("decided") if event.board == "b2" and event.boot == 1][-1]
    findings.wrong("b2 printed <h1>up</h1> ![logo](logo.png) *now* at https://x.test", decision, boot)
    return findings.check("fine")
"""
RUN_ARGS = ("run", "own.toml", "--rig", "sim", "--seed", "1")


@pytest.fixture(scope="module")
def failed_run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("own")
    (folder / "own.py").write_text(OWN_CHECK)
    (folder / "own.toml").write_text(f'{CAMPAIGN}[checks]\nfile = "own.py"\n')
    run_brownout(*RUN_ARGS, folder=folder, code=1)
    return folder


@pytest.mark.rest
def test_own_check_gets_story_and_picture(failed_run: Path) -> None:
    output = run_brownout("check", folder=failed_run, code=1).stdout
    # This check also fails without the cut, so the line that states the rule blames no fault.
    story = r"https://x.test\nthese steps alone .*\n(.*\n)*.* b2 .*decided A (.*\n)+> .* b2 "
    assert re.search(story, output), output
    (page,) = failed_run.glob("runs/*/report.html")
    picture = re.search(r'<svg class="picture".*?</svg>', page.read_text())[0]
    assert "breaks the rule" in picture and picture.count('r="7" class="offence"') == 1
    assert "<h1>up" not in page.read_text()


@pytest.mark.rest
def test_markdown_shows_users_text_as_text(failed_run: Path) -> None:
    text = run_brownout("report", "--format", "md", folder=failed_run, code=0).stdout
    assert r"\<h1>up\</h1> !\[logo\](logo.png) \*now\* at https\://x.test" in text
    assert not re.search(r"(?<!\\)(<h1>|\[logo)|^# name", text, re.MULTILINE)


@pytest.mark.long
def test_terminal_folds_checks_unless_asked(failed_run: Path) -> None:
    folded = run_on_terminal("check", folder=failed_run)[1]
    assert not any(line.startswith("valid ") for line in folded)
    (count,) = re.findall(r"(\d+) other checks hold", " ".join(folded))
    piped = run_brownout("check", folder=failed_run).stdout.splitlines()
    for lines in (
        piped,
        *(run_on_terminal("check", flag, folder=failed_run)[1] for flag in ("--plain", "--all-checks")),
    ):
        assert sum(line.startswith("valid ") for line in lines) == int(count)
        assert "INVALID (campaign own, seed 1)" in lines


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("columns", [60, 80])
def test_valid_run_ends_with_its_figures(tmp_path: Path, columns: int) -> None:
    exit_code, lines = run_on_terminal("run", "demo", "--rig", "sim", "--seed", "1", folder=tmp_path, columns=columns)
    lines = closing_lines(lines)
    assert exit_code == 0 and len(lines) <= 15 and max(map(len, lines)) <= columns, lines
    assert lines[0].startswith("fault ") and sum(line.startswith("f0") for line in lines) == 3


@pytest.mark.long
def test_unknown_run_ends_with_reason_and_remedy(tmp_path: Path) -> None:
    (tmp_path / "own.toml").write_text(f"{CAMPAIGN}[checks]\noperations_at_least = 100000\n")
    exit_code, lines = run_on_terminal(*RUN_ARGS, folder=tmp_path)
    text = " ".join(" ".join(closing_lines(lines)).split())
    assert exit_code == 3 and re.match(r"telemetry: only \d+ operations were done.* UNKNOWN .* to do raise `dur", text)


@pytest.mark.long
def test_ctrl_c_leaves_its_notice_and_says_that_the_rig_is_healed(tmp_path: Path) -> None:
    arguments = ("run", "soak", "--rig", "sim", "--seed", "1", "--for", "2h")
    exit_code, lines = run_on_terminal(*arguments, folder=tmp_path, press_ctrl_c=lambda output: "f03 " in output)
    assert exit_code == 130 and lines[-1] == "the rig is healed: no fault is left", lines
    assert sum("healing the faults" in line for line in lines) == 1
    assert not any(line.startswith("campaign soak") for line in lines), "the bar has left the screen"
    assert max(len(line.removesuffix("^C")) for line in lines) <= 80, lines


@pytest.mark.parametrize("width", range(40, 100, 7))
def test_wrapped_command_can_be_pasted(width: int) -> None:
    words = ["brownout", "replay", "runs/it's a night-7", "--board", "b4", "--until", "4351.4s", "--firmware", "a  b"]
    lines = [text for text, _style in Layout(width).command("replay", shlex.join(words))]
    assert max(map(len, lines)) <= width
    assert shlex.split("\n".join(lines).replace("\\\n", "")) == ["replay", *words]


def test_news_line_breaks_between_words() -> None:
    line = (
        f"00:00:07  {'f02 split b1 b2 / b3 b4 b5':30}   downtime 1.20 s   spread 300 ms   catch-up 2 ms   valid so far"
    )
    assert fit_line(line, 200) == line
    for width in (50, 80, 100):
        assert (
            max(map(len, fit_line(line, width).split("\n"))) <= width and fit_line(line, width).split() == line.split()
        )


@pytest.mark.parametrize("width", range(50, 100, 3))
def test_news_line_keeps_each_figure_in_one_piece(width: int) -> None:
    columns = ["00:00:07", "f02 cut b3 b4", "boot 2.34 ± 0.78 s", "catch-up 253 ± 63 ms", "left nobody behind"]
    columns += ["spread ≤ 36 ms", "valid so far"]
    lines = fit_line("   ".join(columns), width).split("\n")
    assert len(lines) > 1 and max(map(len, lines)) <= width
    assert [column for line in lines for column in line.strip().split("  ")] == columns


@pytest.mark.rest
@pytest.mark.parametrize(("campaign", "cells"), [("demo", set()), ("split-brain", {"under load", "nobody behind"})])
def test_piped_tables_are_narrow_and_explain_each_word(tmp_path: Path, campaign: str, cells: set[str]) -> None:
    output = run_brownout("run", campaign, "--rig", "sim", "--seed", "1", folder=tmp_path, code=0).stdout
    assert len(re.findall(r"(?m)^fault  ", output)) == 1 and "recovery: " not in output, "one table, and no legend"
    lines = run_brownout("check", "--all-checks", folder=tmp_path, code=0).stdout.splitlines()
    table_lines = [line for line in lines if re.match(r"fault  |f\d+ \w+( \(further round.*?\))?  ", line)]
    words = {cell for line in table_lines for cell in re.split(" {2,}", line)[1:] if not re.search(r"\d", cell)}
    assert {"recovery", *cells} <= words and max(map(len, table_lines)) <= 100
    assert words - {NO_VALUE} <= {line.partition(": ")[0] for line in lines}
    check_labels = {line[11:27].strip() for line in lines if line.startswith(("valid ", "not tested "))}
    assert "journal recovery" in check_labels and check_labels.isdisjoint(words)


def test_each_documented_check_has_plain_words() -> None:
    page = (Path(__file__).parents[3] / "docs" / "concepts" / "verdicts.md").read_text(encoding="utf-8")
    names = re.findall(r"^\| `(\w+)` \|", page.partition("<!-- /checks -->")[0], re.MULTILINE)
    assert len(names) > 20 and set(names) <= set(TOPIC_BY_CHECK)


def test_unknown_option_gets_a_suggestion_or_all_options(tmp_path: Path) -> None:
    unlike, misspelt = (
        run_brownout("export", name, "csv", folder=tmp_path, code=2).stderr for name in ("--as", "--fromat")
    )
    assert "--format" in unlike and "--out" in unlike
    assert "--format" in misspelt and "--out" not in misspelt


def test_only_marks_that_occur_are_explained() -> None:
    assert explain_marks(["f01 cut   1.20 s   300 ms"]) == ""
    assert [part[0] for part in explain_marks(["f01 cut   > 1.20 s   300 ms?"]).split("; ")] == [">", "?"]


def test_story_of_an_earlier_release_leaves_out_other_findings() -> None:
    def decide(board: str, height: int, at_s: float) -> dict:
        location = {"board": board, "boot": 1, "sequence": height, "step": "decided", "at_s": at_s}
        return location | {"height": height, "round": 0, "value_id": board * 8, "weight": 2, "caught_up": False}

    evidence = [decide("b1", 5, 1.0), decide("b2", 5, 2.0), decide("b1", 6, 1.5), decide("b2", 6, 2.5)]
    first = {"detail": "height 5 was decided differently", "at_s": 2.0, "board": "b2", "boot": 1, "sequence": 5}
    check = {
        "name": "agreement",
        "verdict": "invalid",
        "detail": "x (and 1 more)",
        "evidence": evidence,
        "first": first,
    }
    story = read_story({"checks": [check]}, None)
    assert [(step.boards, step.at_s, step.is_offence) for step in story.steps] == [
        (("b1",), 1, False),
        (("b2",), 2, True),
    ]


def test_finding_of_an_outage_test_is_told_once(capsys) -> None:
    sentence = "b1 did not notice a dead connection in 156 s"
    finding = {"detail": sentence, "at_s": 133.0}
    check = {"name": "comes back", "verdict": "invalid", "detail": f"silent drop: {sentence}", "evidence": []}
    first = {"check": "comes back", "detail": f"silent drop: {sentence}", "at_s": 133.0, "when": "after a fault"}
    print_verdict({"verdict": "invalid", "checks": [check | {"first": finding}], "first": first, "outages": []})
    output = capsys.readouterr().out
    assert output.count(sentence) == 1 and "silent drop: see above" in output and "comes back at 133.000 s" in output


@pytest.mark.parametrize("columns", [60, 80, 120])
def test_only_outages_begin_a_line_of_their_table(monkeypatch, capsys, columns):
    detail = "b2 still shows red after the partition healed; " * 3
    rows = [asdict(KindResult("Wi-Fi without internet at boot", "invalid", detail))]
    monkeypatch.setenv("COLUMNS", str(columns))
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    print_outage_table(rows)
    text = re.sub(r"\x1b\[[\d;]*m", "", capsys.readouterr().out)
    assert re.findall(r"^\S+", text, re.MULTILINE) == ["outage", "Wi-Fi"]
    assert detail.strip() in " ".join(text.split())


def test_untried_outages_share_a_line(capsys):
    rows = [{"outage": f"kind {n}", "result": "not tried", "detail": "not in the campaign"} for n in range(18)]
    print_outage_table([*rows, asdict(KindResult("split", "valid", back_after_s=1.0))])
    _header, result, untried = capsys.readouterr().out.strip().splitlines()
    assert result.startswith("split") and untried == "not tried: 18 kinds, listed in the report (not in the campaign)"


def test_table_gives_long_advice_once(capsys):
    cause, remedy = "probably it subscribes once at startup", "subscribe after every connect, " * 2 + "or exempt it"
    details = [f"{cause}; {remedy}", f"{cause}; {remedy}", f"{cause}; {remedy}. A fact", f"b2 is deaf; {remedy}"]
    rows = [KindResult(f"kind {n}", "invalid", detail, remedy=remedy) for n, detail in enumerate(details)]
    rows += [KindResult(f"crash {n}", "invalid", "it crashed; catch it", remedy="catch it") for n in range(2)]
    print_outage_table([*map(asdict, rows)])
    assert [line.partition("invalid")[2].strip() for line in capsys.readouterr().out.strip().splitlines()[1:]] == [
        details[0],
        "the same as for 'kind 0'",
        "the same as for 'kind 0'. A fact",
        "b2 is deaf; the same remedy as for 'kind 0'",
        *["it crashed; catch it"] * 2,
    ]


def test_outages_with_one_cause_get_one_line_and_one_piece_of_advice(monkeypatch, capsys, tmp_path):
    """The first violation is a consequence of the crash, so its usual cause would mislead."""
    sentence = "b1 did not join; usual cause: it gives up; to fix: retry"
    earliest = {"board": "b1", "peers": [], "cause": "it gives up", "remedy": "retry"}
    checks = [{"name": name, "verdict": "invalid", "detail": "", "evidence": []} for name in ("reconnects", "crashes")]
    checks[0]["earliest"] = earliest
    crash = {"detail": "ValueError at main.py:14; catch it", "cause": "ValueError at main.py:14", "remedy": "catch it"}
    rows = [asdict(KindResult(f"kind {number}", "invalid", **crash)) for number in range(30)]
    first = {"check": "reconnects", "detail": sentence, "outage": "kind 3"}
    (tmp_path / "manifest.json").write_text("{}")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    print_verdict({"verdict": "invalid", "checks": checks, "first": first, "outages": rows}, tmp_path)
    text = " ".join(capsys.readouterr().out.split())
    assert text.count("main.py:14") == text.count("catch it") == 1 and "28 more kinds" in text
    assert "gives up" not in text and "retry" not in text
