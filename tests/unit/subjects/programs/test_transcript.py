"""What programs read and wrote is kept as it passes, printed, and shown in the report at the failing step."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from brownout import Run, load_rig, run
from brownout.checkers.analysis.run.transcript import match_reads_to_sends, parse_transcript_line
from brownout.cli import main
from brownout.execution.recording import transcript
from brownout.execution.recording.transcript import TRANSCRIPT_FILE, TranscriptLine, TranscriptWriter
from brownout.history.folder import load_history
from brownout.output.report.transcript import build_transcript_data
from brownout.verdicts import load_verdict
from eventful_runs import build_eventful_history, write_run_folder
from register_nodes import INVENTED_VALUE_BUG, write_node_campaign


@pytest.fixture(scope="module")
def invalid_run_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    base = tmp_path_factory.mktemp("invents")
    result = run(write_node_campaign(base, "registers.py", INVENTED_VALUE_BUG), load_rig("sim"), 1, base / "runs")
    assert result.document["verdict"] == "invalid"
    (base / "registers.py").unlink()  # nothing is run again
    return result.folder


def replay_lines_output(capsys: pytest.CaptureFixture[str], *args: Any) -> str:
    assert main(["replay", *map(str, args), "--lines"]) == 0
    return capsys.readouterr().out


@pytest.mark.rest
def test_board_lines_interleave_with_faults(invalid_run_folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lines = [
        line[1:].split(None, 3)
        for line in replay_lines_output(capsys, invalid_run_folder, "--board", "b2", "--until", "3s").splitlines()
    ]
    assert {columns[1] for columns in lines} == {"b2", "-"} and 2.8 < float(lines[-1][0]) <= 3
    assert [float(columns[0]) for columns in lines] == sorted(float(columns[0]) for columns in lines)
    boots_and_faults = [columns[-1] for columns in lines if columns[1] == "-" or '"boot"' in columns[-1]]
    assert (
        '"life":1' in boots_and_faults[0]
        and boots_and_faults[1] == "blackout applied"
        and any('"life":2' in entry for entry in boots_and_faults[2:])
    )
    assert any(columns[2] == ">" and columns[3].startswith('{"send": "all", "body": ["') for columns in lines), (
        "its spaces"
    )


@pytest.mark.rest
def test_evidence_lines_are_marked(invalid_run_folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lines = json.loads(replay_lines_output(capsys, invalid_run_folder, "--json"))
    marked = [line.get("input") or line["effect"] for line in lines if line["evidence"]]
    checks = [check for check in load_verdict(invalid_run_folder)["checks"] if check["verdict"] == "invalid"]
    evidence_requests = {
        (evidence["client"], evidence["request"])
        for check in checks
        for evidence in check["evidence"]
        if "invoked_s" in evidence
    }
    assert {(line["client"], line["request"]) for line in marked} == evidence_requests != set()
    assert any(line.get("value") == "invented" for line in marked)


@pytest.mark.parametrize("max_rows", [200, 20_000])
def test_report_links_failing_reply_to_cause(invalid_run_folder: Path, max_rows: int) -> None:
    view = build_transcript_data(
        invalid_run_folder, Run(load_history(invalid_run_folder)), load_verdict(invalid_run_folder), max_rows
    )
    assert view is not None and len(view["rows"]) <= max_rows
    rows, failing_index = view["rows"], view["failing"]
    assert failing_index in view["evidence"] and json.loads(rows[failing_index][3])["value"] == "invented"
    received = next(
        row for row in reversed(rows[:failing_index]) if row[2] == "<" and row[5] == "found" and "invented" in row[3]
    )
    sent = rows[received[6]]
    assert (sent[1], sent[2], json.loads(sent[3])["body"]) == ("b2", ">", json.loads(received[3])["body"])


def test_identical_messages_pair_once_per_receiver() -> None:
    heartbeat, to_b3 = '{"send": "all", "body": {"Kind": "beat"}}', '{"send":"b3","body":{"Kind":"beat"}}'
    received = '{"now_ms":1,"input":"message","from":"b1","body":{"Kind":"beat"}}'
    maelstrom_message = '{"src":"n0","dest":"n1","body":{"type":"gossip"}}'
    entries = [
        ("b1", ">", heartbeat),
        ("b1", ">", heartbeat),
        ("b1", ">", to_b3),
        *[("b2", "<", received)] * 3,
        ("b3", "<", received),
    ]
    entries += [
        ("b1", ">", maelstrom_message),
        ("b2", "<", maelstrom_message),
        ("b1", ">", "ready"),
        ("b1", ">", '{"reply":1,"client":[]}'),
    ]
    lines = [TranscriptLine(0, *entry) for entry in entries]
    parsed_lines = [parse_transcript_line(line) for line in lines]
    assert match_reads_to_sends(lines, parsed_lines) == {3: 1, 4: 0, 5: 1, 6: 2, 8: 7}
    assert (parsed_lines[0].label, parsed_lines[7].label) == ("beat", "gossip")


def test_full_or_truncated_transcript_is_flagged(tmp_path: Path) -> None:
    writer = TranscriptWriter(tmp_path, lambda: 7, max_bytes=100)
    for number in range(50):
        writer.listener_for_board("b1")(b"%d \xff\r\n" % number, True)
    writer.close()
    *lines, last = transcript.read_transcript(tmp_path)
    assert lines[:1] == [TranscriptLine(7, "b1", ">", "0 \ufffd")] and len(lines) < 12 and "is full" in last.text
    (tmp_path / TRANSCRIPT_FILE).write_bytes((tmp_path / TRANSCRIPT_FILE).read_bytes()[:-12])
    assert "incomplete" in list(transcript.read_transcript(tmp_path))[-1].text


def test_invalid_lines_options_are_rejected(
    invalid_run_folder: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for args, expected_error in (
        ([invalid_run_folder, "--board", "n1"], "the run had b1, b2, b3"),
        ([invalid_run_folder, "--board", "b1", "--pdb"], "runs nothing"),
        (
            [write_run_folder(build_eventful_history(operation_count=5).history(), tmp_path)],
            "its boards ran no program",
        ),
    ):
        assert main(["replay", *map(str, args), "--lines"]) == 2
        assert expected_error in capsys.readouterr().err


@pytest.mark.parametrize("extra_args", [[], ["--board", "b1"]])
def test_replay_names_missing_program(
    invalid_run_folder: Path, extra_args: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["replay", str(invalid_run_folder), *extra_args]) == 2
    stderr = capsys.readouterr().err
    assert "registers.py" in stderr and "Traceback" not in stderr
