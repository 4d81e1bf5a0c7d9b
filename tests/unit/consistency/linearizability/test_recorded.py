"""Histories that others recorded: a format is read whole or refused by its line, and `brownout check` judges them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.consistency.linearizability.recorded import HistoryFormatError, read_calls

JEPSEN_LOG = """INFO  jepsen.util - 0\t:invoke\t:write\t1
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 0\t:ok\t:write\t1
INFO  jepsen.util - 1\t:invoke\t:cas\t[1 2]
INFO  jepsen.util - 1\t:info\t:cas\t:timed-out
INFO  jepsen.util - 2\t:invoke\t:read\tnil
INFO  jepsen.util - 2\t:ok\t:read\t%s
"""
EDN_HISTORY = """{:process 0, :type :invoke, :f :put, :key "k", :value "a"}
{:type :ok :process 0 :f :put :value "a" :key "k" :time 12}
{:process :nemesis, :type :info, :f :start, :value nil}

{:process 1, :type :invoke, :f :get, :key "k", :value nil}
{:process 1, :type :ok, :f :get, :key "k", :value "%s"}
"""


def json_lines(*rows: tuple[object, ...]) -> str:
    """JSON lines of (process, type, f, value) on the key x, with further members behind."""
    lines = []
    for process, kind, action, value, *extra_members in rows:
        entry = {"process": process, "type": kind, "f": action, "key": "x", "value": value}
        lines.append(json.dumps({**entry, **dict(extra_members)}))
    return "\n".join(lines) + "\n"


COMPLETED_WRITE = ((0, "invoke", "write", 1), (0, "ok", "write", 1))


def run_check_command(tmp_path: Path, name: str, text: str, *arguments: str) -> int:
    (tmp_path / name).write_text(text)
    return main(["check", str(tmp_path / name), *arguments])


@pytest.mark.parametrize(
    ("name", "text", "model", "exit_code"),
    [
        ("a.log", JEPSEN_LOG % "1", "cas-register", 0),
        ("a.log", JEPSEN_LOG % "2", "cas-register", 0),
        ("a.log", JEPSEN_LOG % "3", "cas-register", 1),
        ("a.edn", EDN_HISTORY % "a", "kv-append", 0),
        ("a.edn", EDN_HISTORY % "", "kv-append", 1),
        ("a.jsonl", json_lines(*COMPLETED_WRITE, (1, "invoke", "read", None), (1, "ok", "read", 1)), "cas-register", 0),
        (
            "a.jsonl",
            json_lines(*COMPLETED_WRITE, (1, "invoke", "read", None), (1, "ok", "read", None)),
            "cas-register",
            1,
        ),
        # A write that failed did not happen; one whose end is missing may have.
        (
            "a.jsonl",
            json_lines((0, "invoke", "write", 1), (0, "fail", "write", 1), *COMPLETED_WRITE),
            "cas-register",
            0,
        ),
        (
            "a.jsonl",
            json_lines(
                (0, "invoke", "write", 2), (0, "fail", "write", 2), (1, "invoke", "read", 0), (1, "ok", "read", 2)
            ),
            "cas-register",
            1,
        ),
        (
            "a.jsonl",
            json_lines((0, "invoke", "write", 2), (1, "invoke", "read", None), (1, "ok", "read", 2)),
            "cas-register",
            0,
        ),
        # A compare-and-set that failed for any reason says nothing; one that found another value is a look at it.
        (
            "a.jsonl",
            json_lines(*COMPLETED_WRITE, (1, "invoke", "cas", [1, 2]), (1, "fail", "cas", None)),
            "cas-register",
            0,
        ),
        (
            "a.jsonl",
            json_lines(*COMPLETED_WRITE, (1, "invoke", "cas", [1, 2]), (1, "fail", "cas", None, ("error", "mismatch"))),
            "cas-register",
            1,
        ),
        (
            "a.jsonl",
            json_lines(*COMPLETED_WRITE, (1, "invoke", "cas", [3, 2]), (1, "fail", "cas", None, ("found", 1))),
            "cas-register",
            0,
        ),
        (
            "a.jsonl",
            json_lines(*COMPLETED_WRITE, (1, "invoke", "cas", [3, 2]), (1, "fail", "cas", None, ("found", 4))),
            "cas-register",
            1,
        ),
    ],
)
def test_recorded_history_has_expected_verdict(
    tmp_path: Path, name: str, text: str, model: str, exit_code: int
) -> None:
    assert run_check_command(tmp_path, name, text, "--model", model) == exit_code


def test_counter_example_names_input_lines(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    stale = json_lines(
        *COMPLETED_WRITE,
        (2, "invoke", "write", 2),
        (2, "ok", "write", 2),
        (1, "invoke", "read", None),
        (1, "ok", "read", 2),
        (1, "invoke", "read", None),
        (1, "ok", "read", 1),
    )
    assert run_check_command(tmp_path, "a.jsonl", stale, "--model", "cas-register") == 1
    output_lines = capsys.readouterr().out.splitlines()
    assert output_lines[0] == "key 'x' is not linearizable; these 3 of its calls are enough to show it"
    assert [" ".join(line.split()) for line in output_lines[1:4]] == [
        "lines 1-2 process 0 write 1",
        "lines 3-4 process 2 write 2",
        "lines 7-8 process 1 read 1 no order explains this one",
    ]
    assert output_lines[-1].startswith("INVALID 4 operations on 1 key,")
    assert run_check_command(tmp_path, "a.jsonl", stale, "--model", "cas-register", "--json") == 1
    result = json.loads(capsys.readouterr().out)
    (check,) = result["checks"]
    assert result["verdict"] == check["verdict"] == "invalid" and result["format"] == "jsonl"
    assert [entry["first_line"] for entry in check["evidence"]] == [1, 3, 7]
    assert check["metrics"]["operations"] == 4 and check["metrics"]["keys_not_linearizable"] == ["x"]


def test_abandoned_search_exits_3(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    text = json_lines(*(*COMPLETED_WRITE, (1, "invoke", "read", None), (1, "ok", "read", 1)) * 3)
    assert run_check_command(tmp_path, "a.jsonl", text, "--model", "cas-register", "--steps", "2") == 3
    assert "search given up after 2 steps" in capsys.readouterr().out
    assert run_check_command(tmp_path, "a.jsonl", text, "--model", "cas-register", "--steps", "6") == 0


INVOKE_LINE = '{"process": 0, "type": "invoke", "f": "write", "key": "x", "value": 1}\n'


@pytest.mark.parametrize(
    ("name", "text", "model", "message"),
    [
        ("a.log", "nonsense\n", "cas-register", "a.log: line 1: 'nonsense' is not a line of a Jepsen log; expected"),
        ("a.log", JEPSEN_LOG % "{", "cas-register", "a.log: line 7: '{': '{' is not closed"),
        ("a.log", JEPSEN_LOG % "2 5", "cas-register", "a.log: line 7: '2 5': it is not one whole EDN value"),
        ("a.log", JEPSEN_LOG % "0x1F", "cas-register", "a.log: line 7: value 0x1F cannot be read as EDN"),
        (
            "a.log",
            JEPSEN_LOG % "1",
            "kv-append",
            "line 1: kv-append has no function 'write'; allowed: get, put, append",
        ),
        ("a.edn", "{:process 0, :type}\n", "kv-append", "a.edn: line 1:"),
        ("a.edn", "[1 2]\n", "kv-append", "it is not a map"),
        (
            "a.edn",
            "{:process 0, :type :invoke, :f :put, :value 3}\n",
            "kv-append",
            "the value of put is a string, not 3",
        ),
        ("a.jsonl", INVOKE_LINE + "{\n", "cas-register", "a.jsonl: line 2: '{' is not a JSON object"),
        ("a.jsonl", INVOKE_LINE + "[]\n", "cas-register", "line 2: '[]' is not a JSON object"),
        ("a.jsonl", '{"process": 0}\n', "cas-register", "line 1: no 'type'; required: process, type, f"),
        (
            "a.jsonl",
            INVOKE_LINE + INVOKE_LINE,
            "cas-register",
            "line 2: process 0 begins an operation, and the one of line 1",
        ),
        ("a.jsonl", INVOKE_LINE.replace("invoke", "ok"), "cas-register", "line 1: process 0 has no open operation"),
        (
            "a.jsonl",
            INVOKE_LINE.replace("invoke", "done"),
            "cas-register",
            "unknown type 'done'; allowed: invoke, ok, fail",
        ),
        (
            "a.jsonl",
            INVOKE_LINE.replace("write", "cas"),
            "cas-register",
            "the value of cas is a pair [expected, new], not 1",
        ),
        (
            "a.jsonl",
            INVOKE_LINE + INVOKE_LINE.replace("invoke", "ok").replace('"x"', '"y"'),
            "cas-register",
            "began at line 1",
        ),
        ("a.jsonl", "\n", "cas-register", "it contains no operations"),
        ("a.txt", "process;type;f", "cas-register", "neither .txt nor its content shows the format; give --format:"),
        ("a.jsonl", INVOKE_LINE, "", "a history file needs --model; allowed: cas-register, kv-append"),
    ],
)
def test_unreadable_history_exits_2_with_message(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, text: str, model: str, message: str
) -> None:
    assert run_check_command(tmp_path, name, text, *(["--model", model] if model else [])) == 2
    captured = capsys.readouterr()
    assert message in captured.err and name in captured.err and captured.out == ""


def test_history_options_are_rejected_for_run_folder(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["check", str(tmp_path), "--format", "edn"]) == 2
    assert "applies only to a history file" in capsys.readouterr().err
    assert main(["check", str(tmp_path), "--model", "kv-append"]) == 2
    assert main(["check", str(tmp_path / "none.edn"), "--model", "kv-append"]) == 2


def test_format_option_overrides_file_extension(tmp_path: Path) -> None:
    assert run_check_command(tmp_path, "a.log", EDN_HISTORY % "a", "--model", "kv-append", "--format", "edn") == 0


def test_keys_are_checked_independently(tmp_path: Path) -> None:
    invoke_line = '{"process": 0, "type": "invoke", "f": "put", "key": "a", "value": "1"}'
    rows = [invoke_line, invoke_line.replace("invoke", "ok")]
    rows += [row.replace('"a"', '"b"').replace('"put"', '"get"').replace('"1"', '""') for row in rows]
    calls_by_key = read_calls(rows, "jsonl", "kv-append")
    assert {key: len(calls) for key, calls in calls_by_key.items()} == {"a": 1, "b": 1}
    assert run_check_command(tmp_path, "a.jsonl", "\n".join(rows), "--model", "kv-append") == 0
    with pytest.raises(HistoryFormatError, match="line 5: process 0 has no open operation"):
        read_calls([*rows, rows[1]], "jsonl", "kv-append")
