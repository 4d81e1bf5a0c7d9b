"""Histories as people bring them: every way to write one down has the same verdict, and what a line lacks is said."""

from __future__ import annotations

import codecs
import json
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.consistency.linearizability import formats
from brownout.consistency.linearizability.edn import TRUE
from brownout.consistency.linearizability.recorded import HistoryFormatError, read_calls

# (process, type, function, value) as EDN writes them: a write, a cas that failed, a read of 1.
OPERATIONS = (
    ("0", "invoke", "write", "1"),
    ("0", "ok", "write", "1"),
    ("1", "invoke", "cas", "[1 2]"),
    (":nemesis", "info", "start", '[:isolated {"a" #{"b" "c"}}]'),
    ("1", "fail", "cas", "[1 2]"),
    ("2", "invoke", "read", "nil"),
    ("2", "ok", "read", "1"),
)
EDN_MAP_TEMPLATE = "{:process %s, :type :%s, :f :%s, :value %s"
LOG_FIELDS_TEMPLATE = "\t".join(("%s", ":%s", ":%s", "%s"))
LOG_PREFIX_2021 = "2021-02-26 11:42:48,813{GMT}\tINFO\t[jepsen worker 1] "


def format_operations(template: str, end: str = "\n") -> str:
    return "".join(template % operation + end for operation in OPERATIONS)


def operation_to_json(process: str, kind: str, action: str, value: str) -> str:
    json_value = (
        json.loads(value.replace("nil", "null").replace(" ", ", ")) if process != ":nemesis" else {"odd": [1.5, None]}
    )
    return json.dumps(
        {"process": process if process[0] == ":" else int(process), "type": kind, "f": action, "value": json_value}
    )


JSON_LINES = [operation_to_json(*operation) for operation in OPERATIONS]
EXCEPTION_FIELDS = (
    ':exception {:via [{:type a.Timeout, :at [a.B read "B.java" -2]}], :trace #object[a.B 0x3f "a.B@3f"]}, :time 1.5M'
)
HISTORY_FILES = {
    "maps.edn": format_operations(EDN_MAP_TEMPLATE + "}"),
    "one-vector.edn": "; a whole history\n[" + format_operations(EDN_MAP_TEMPLATE + "}", "\n ; next\n ") + "]",
    "one-list.edn": "(" + format_operations(EDN_MAP_TEMPLATE + "}", " #_{:process 9} ") + ")",
    "over-lines.edn": format_operations(EDN_MAP_TEMPLATE + ",\n  " + EXCEPTION_FIELDS + "}"),
    "records.edn": format_operations("#jepsen.history.Op" + EDN_MAP_TEMPLATE + ", :index 0}"),
    "tuples.edn": format_operations("[%s :%s :%s %s]"),
    "jepsen-2014.log": format_operations("INFO  jepsen.util - " + LOG_FIELDS_TEMPLATE),
    "jepsen-2018.log": format_operations(
        "INFO [2024-03-01 10:00:00,123] jepsen worker 0 - jepsen.util " + LOG_FIELDS_TEMPLATE
    ),
    "jepsen-2021.log": format_operations(LOG_PREFIX_2021 + "jepsen.util: " + LOG_FIELDS_TEMPLATE),
    "jepsen-2025.log": format_operations(LOG_PREFIX_2021 + "jepsen.print: " + LOG_FIELDS_TEMPLATE),
    "console.log": format_operations("INFO\t[jepsen worker 1] jepsen.util: " + LOG_FIELDS_TEMPLATE),
    "history.txt": format_operations(LOG_FIELDS_TEMPLATE),
    "objects.log": "".join(
        json.dumps({"message": LOG_FIELDS_TEMPLATE % operation, "logger_name": "jepsen.util"}) + "\n"
        for operation in OPERATIONS
    ),
    "lines.jsonl": "\n".join(JSON_LINES),
    "array.json": "[" + ",\n ".join(JSON_LINES) + "]\n",
    "lines.txt": "\n".join(JSON_LINES),
    "spread.json": json.dumps([json.loads(line) for line in JSON_LINES], indent=2),
}


def run_check_command(path: Path, text: str | bytes, *args: str, model: str = "cas-register") -> int:
    path.write_bytes(text.encode() if isinstance(text, str) else text)
    return main(["check", str(path), "--model", model, *args])


@pytest.mark.parametrize("name", HISTORY_FILES)
def test_every_format_gives_same_verdict(tmp_path: Path, name: str) -> None:
    text = HISTORY_FILES[name]
    assert run_check_command(tmp_path / name, text) == 0
    assert run_check_command(tmp_path / name, text.rstrip("\n")) == 0, "without its last newline"
    head, matched, tail = text.rpartition("1")
    if "STACK" in name or name in ("over-lines.edn", "records.edn"):
        head, matched, tail = text.rpartition(":value 1")
        assert run_check_command(tmp_path / name, head + ":value 3" + tail) == 1
    else:
        assert run_check_command(tmp_path / name, head + "3" + tail) == 1
    assert matched


@pytest.mark.parametrize("name", ["maps.edn", "jepsen-2014.log", "lines.jsonl", "array.json", "history.txt"])
def test_bom_line_endings_and_case_are_ignored(tmp_path: Path, name: str) -> None:
    text = HISTORY_FILES[name]
    stem, _, extension = name.partition(".")
    for encoded in (codecs.BOM_UTF8 + text.encode(), text.encode("utf-16"), text.replace("\n", "\r\n").encode()):
        assert run_check_command(tmp_path / f"{stem}.{extension.upper()}", encoded) == 0


def test_unrelated_log_lines_skipped_damaged_ones_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    operation_lines = HISTORY_FILES["jepsen-2018.log"]
    unrelated_lines = (
        'INFO [2024-03-01 10:00:00,001] jepsen test runner - jepsen.core Running test:\n {:name "x"\n  :nodes 5}\n'
        "WARN [2024-03-01 10:00:00,002] jepsen worker 0 - jepsen.core Process 0 crashed\n"
        "java.net.SocketTimeoutException: Read timed out\n\tat java.net.Socket.read(Socket.java:1)\n"
    )
    timed_out_template = "INFO [2024-03-01 10:00:00,123] jepsen worker 9 - jepsen.util 9\t:%s\t:write\t7%s\n"
    timed_out_lines = timed_out_template % ("invoke", "") + timed_out_template % (
        "info",
        "\tjava.lang.Exception: a\n b",
    )
    assert (
        run_check_command(
            tmp_path / "jepsen.log", unrelated_lines + timed_out_lines + operation_lines + unrelated_lines
        )
        == 0
    )
    assert (
        run_check_command(
            tmp_path / "jepsen.log", unrelated_lines + operation_lines + "INFO [x] w - jepsen.util 0\t:invoke\t:wri"
        )
        == 2
    )
    assert "line 14: " in capsys.readouterr().err


KEYED_HISTORY = """{:type :invoke, :f :write, :value [7 1], :process 0}
{:type :invoke, :f :write, :value [8 2], :process 1}
{:type :ok, :f :write, :value [7 1], :process 0}
{:type :ok, :f :write, :value [8 2], :process 1}
{:type :invoke, :f :cas, :value [8 [2 3]], :process 1}
{:type :info, :f :cas, :value nil, :process 1, :error :timeout}
{:type :invoke, :f :read, :value [7 nil], :process 0}
{:type :ok, :f :read, :value [7 %s], :process 0}
"""


def test_pair_values_identify_independent_keys(tmp_path: Path) -> None:
    assert {key: len(calls) for key, calls in read_calls(KEYED_HISTORY % 1, "edn", "cas-register").items()} == {
        7: 2,
        8: 2,
    }
    assert run_check_command(tmp_path / "a.edn", KEYED_HISTORY % 1) == 0
    assert run_check_command(tmp_path / "a.edn", KEYED_HISTORY % 2) == 1
    with pytest.raises(HistoryFormatError, match=r"line 9: nil has no key, and \[8 \[2 3\]\] of line 5 is a"):
        read_calls(KEYED_HISTORY % 1 + "{:type :invoke, :f :read, :value nil, :process 5}", "edn", "cas-register")
    with pytest.raises(HistoryFormatError, match="line 8: the value is 1; the others are pairs"):
        read_calls((KEYED_HISTORY % 1).replace(":read, :value [7 1]", ":read, :value 1"), "edn", "cas-register")


def test_register_accepts_any_value_type(tmp_path: Path) -> None:
    for value in ("[7 1]", ":a", '":a"', "1.5", "3/4", "#{1 2}", "{:a 1}", "\\a", "true", '#inst "2020-01-01"'):
        rows = [("0", "invoke", "write", value), ("0", "ok", "write", value)]
        rows += [("0", "invoke", "read", "nil"), ("0", "ok", "read", value)]
        text = "".join((EDN_MAP_TEMPLATE + "}\n") % row for row in rows)
        assert run_check_command(tmp_path / "a.edn", text) == 0
        assert (
            run_check_command(
                tmp_path / "a.edn",
                text
                + (EDN_MAP_TEMPLATE + "}") % ("1", "invoke", "read", "nil")
                + (EDN_MAP_TEMPLATE + "}") % ("1", "ok", "read", "1"),
            )
            == 1
        )
    assert (
        run_check_command(
            tmp_path / "a.jsonl",
            '{"process":0,"type":"invoke","f":"write","value":1.0}\n{"process":0,"type":"ok","f":"write","value":1}',
        )
        == 0
    )
    assert (
        read_calls('{"process":0,"type":"invoke","f":"write","value":true}', "jsonl", "cas-register")[""][0].argument
        is TRUE
    )


def json_lines(*rows: dict[str, object]) -> str:
    return "\n".join(json.dumps({"process": 0, "f": "write", **row}) for row in rows)


WRITE_INVOKE = {"type": "invoke", "value": 3}
CAS_INVOKE = {"f": "cas", "type": "invoke", "value": [1, 2]}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            json_lines(WRITE_INVOKE, {"type": "ok", "value": 4}),
            "line 2: the write of 4 ends what began at line 1 with 3",
        ),
        (
            json_lines(WRITE_INVOKE, {"type": "ok", "value": None}),
            "line 2: the write of nil ends what began at line 1 with 3",
        ),
        (json_lines({"type": "invoke"}), "line 1: the value of this write is missing"),
        (
            json_lines({"f": "read", "type": "invoke"}, {"f": "read", "type": "ok"}),
            "line 2: the result of this read",
        ),
        (
            json_lines(CAS_INVOKE, CAS_INVOKE | {"type": "fail", "found": 1}),
            "line 2: a cas that failed found 1, which is what it expected",
        ),
        (
            json_lines(CAS_INVOKE, CAS_INVOKE | {"type": "ok", "value": [1, 3]}),
            "line 2: the cas of [1 3] ends what began at line 1",
        ),
        (
            json_lines(WRITE_INVOKE | {"key": "x"}, WRITE_INVOKE | {"process": 1}),
            "line 2: it has no key, and line 1 has one",
        ),
        (
            '{"process": 0, "process": 1}',
            'line 1: \'{"process": 0, "process": 1}\' is not a JSON object (it has a duplicate member',
        ),
        ('[{"process": 0}', "not followed by a comma or the end of the array"),
    ],
)
def test_inconsistent_history_error_names_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, message: str
) -> None:
    assert run_check_command(tmp_path / "a.jsonl", text) == 2
    assert message in capsys.readouterr().err


def test_failed_cas_distinguishes_null_from_absent_value(tmp_path: Path) -> None:
    written = json_lines(WRITE_INVOKE, WRITE_INVOKE | {"type": "ok"}, CAS_INVOKE)
    failed = CAS_INVOKE | {"type": "fail"}
    assert run_check_command(tmp_path / "a.jsonl", f"{written}\n{json_lines(failed)}") == 0
    assert run_check_command(tmp_path / "a.jsonl", f"{written}\n{json_lines(failed | {'found': None})}") == 1
    assert run_check_command(tmp_path / "a.jsonl", f"{written}\n{json_lines(failed | {'found': 3})}") == 0
    assert run_check_command(tmp_path / "a.jsonl", f"{written}\n{json_lines(failed | {'error': 'mismatch'})}") == 0


def test_mismatch_option_covers_failure_without_value(tmp_path: Path) -> None:
    cas = CAS_INVOKE | {"value": [WRITE_INVOKE["value"], 9]}
    failed = {name: value for name, value in cas.items() if name != "value"} | {"type": "fail"}
    history = json_lines(WRITE_INVOKE, WRITE_INVOKE | {"type": "ok"}, cas, failed)
    assert run_check_command(tmp_path / "a.jsonl", history) == 0
    assert run_check_command(tmp_path / "a.jsonl", history, "--cas-mismatch") == 1


@pytest.mark.parametrize("name", ["maps.edn", "jepsen-2014.log", "lines.jsonl"])
def test_failed_cas_counts_only_with_mismatch_option(tmp_path: Path, name: str) -> None:
    assert run_check_command(tmp_path / name, HISTORY_FILES[name]) == 0, "the register held what the cas expected"
    assert run_check_command(tmp_path / name, HISTORY_FILES[name], "--cas-mismatch") == 1


@pytest.mark.parametrize(
    ("initial_argument", "value"),
    [("0", "0"), (":a", ":a"), ("a", '"a"'), ('"7"', '"7"'), ("[1 2]", "[1 2]"), ("2026-12-20", '"2026-12-20"')],
)
def test_initial_option_sets_register_value(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], initial_argument: str, value: str
) -> None:
    text = (EDN_MAP_TEMPLATE + "}\n") % ("0", "invoke", "read", "nil") + (EDN_MAP_TEMPLATE + "}\n") % (
        "0",
        "ok",
        "read",
        value,
    )
    assert run_check_command(tmp_path / "a.edn", text) == 1
    assert f"if registers start at {value}, add --initial" in capsys.readouterr().out
    assert run_check_command(tmp_path / "a.edn", text, "--initial", initial_argument) == 0
    assert run_check_command(tmp_path / "a.edn", text.replace(value, "nil"), "--initial", initial_argument) == 1


def test_invalid_initial_value_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_check_command(tmp_path / "a.jsonl", json_lines(WRITE_INVOKE), "--initial", "[1") == 2
    assert "--initial [1: '[' is not closed" in capsys.readouterr().err


def test_history_of_only_failures_is_unknown(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    failed = json_lines(WRITE_INVOKE, WRITE_INVOKE | {"type": "fail"})
    assert run_check_command(tmp_path / "a.jsonl", failed) == 3
    assert "no operation took effect" in capsys.readouterr().out
    assert run_check_command(tmp_path / "a.edn", (EDN_MAP_TEMPLATE + "}") % (":nemesis", "info", "start", "nil")) == 3
    assert run_check_command(tmp_path / "a.jsonl", json_lines(WRITE_INVOKE, WRITE_INVOKE | {"type": "info"})) == 3
    assert run_check_command(tmp_path / "a.edn", "[]") == 2
    assert "it contains no operations" in capsys.readouterr().err


JSON_WRITE_TEMPLATE = '{"process": 0, "type": "invoke", "f": "write", "value": %s}'


@pytest.mark.rest
@pytest.mark.parametrize(
    ("name", "text", "line"),
    [
        ("a.edn", format_operations(EDN_MAP_TEMPLATE + "}") + "{:process 9 :value " + "[" * 100_000, 8),
        ("a.edn", format_operations(EDN_MAP_TEMPLATE + "}") + '{:process 9 :value "' + "a" * 2_000_000 + '"}', 8),
        ("a.jsonl", HISTORY_FILES["lines.jsonl"] + "\n" + JSON_WRITE_TEMPLATE % ("[" * 300 + "]" * 300), 8),
        ("a.jsonl", HISTORY_FILES["lines.jsonl"] + "\n" + JSON_WRITE_TEMPLATE % ("[" * 100_000), 8),
        ("a.jsonl", HISTORY_FILES["lines.jsonl"] + "\n" + JSON_WRITE_TEMPLATE % ("9" * 100_000), 8),
        ("a.jsonl", HISTORY_FILES["lines.jsonl"] + "\n" + JSON_WRITE_TEMPLATE % ('"' + "a" * 2_000_000 + '"'), 8),
        ("a.log", HISTORY_FILES["jepsen-2014.log"] + "INFO  jepsen.util - 0\t:invoke\t:write\t" + "(" * 100_000, 8),
        ("a.log", "0\t:invoke\t:write\t1\n" * (formats.MAX_OPERATIONS + 5), formats.MAX_OPERATIONS + 1),
    ],
    ids=["deep EDN", "long EDN", "deep JSON", "deeper JSON", "long number", "long JSON", "deep line", "many"],
)
def test_oversized_history_is_rejected_with_its_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, text: str, line: int
) -> None:
    (tmp_path / name).write_text(text)
    assert main(["check", str(tmp_path / name), "--model", "cas-register"]) == 2
    stderr = capsys.readouterr().err
    assert f"{name}: line {line}: " in stderr and "limit" in stderr and len(stderr) < 500
