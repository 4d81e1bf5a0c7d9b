"""A run in the formats of others, read back by readers that are not ours."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tarfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import duckdb
import edn_format
import pytest
import tickets
from brownout.cli import main
from brownout.history.folder import load_history
from brownout.history.types import History, Operation, Outcome
from brownout.output.export import bundle, shiviz
from brownout.output.export.operations import history_to_jepsen_events
from eventful_runs import build_eventful_history, write_run_folder

FORMATS = ("jepsen-edn", "elle-edn", "jsonl", "csv", "parquet", "shiviz", "perfetto")
AWKWARD_TEXT = 'q"\\b\b\f\n\té😀'


@pytest.fixture(scope="module")
def eventful_run_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_run_folder(build_eventful_history().history(), tmp_path_factory.mktemp("runs"))


def export_run(run: Path, format_name: str, out: Path) -> Path:
    assert main(["export", str(run), "--format", format_name, "--out", str(out)]) == 0
    return out


@pytest.mark.rest
def test_printed_origin_puts_faults_at_their_planned_times(tmp_path: Path, capsys) -> None:
    campaign = tmp_path / "c.toml"
    campaign.write_text('[campaign]\nname = "c"\nduration_s = 3\n[[fault]]\nkind = "isolate"\nat_s = 1\nfor_s = 1\n')
    assert main(["run", str(campaign), "--rig", "sim", "--seed", "1", "--out", str(tmp_path)]) == 0
    (run,) = tmp_path.glob("*-c-1")
    first_row = json.loads(export_run(run, "jsonl", tmp_path / "out.jsonl").read_text().splitlines()[0])
    origin_ns = int(re.search(r"time 0 is at (\d+) ns", capsys.readouterr().err)[1])
    history = load_history(run)
    assert first_row["time"] == min(operation.invoked_ns for operation in history.operations)
    assert history.faults[0].at_ns - origin_ns == pytest.approx(1e9, abs=1e7)
    table = export_run(run, "csv", tmp_path / "out.csv")
    times = duckdb.execute("SELECT at_ns, at_s FROM read_csv($1)", [str(table)]).fetchall()
    assert times and all(at_s == pytest.approx((at_ns - origin_ns) / 1e9, abs=1e-6) for at_ns, at_s in times)


def make_history(
    *rows: tuple[int, str, str | None, str | None, int, int | None, Outcome, str | None], keys: str = "k"
) -> History:
    """The operations take turns on the keys."""
    operations = []
    for request, (process, name, value, expected, invoked_ns, finished_ns, outcome, result) in enumerate(rows):
        status = "mismatch" if outcome is Outcome.FAIL else None
        operations.append(
            Operation(
                process,
                process,
                request,
                name,
                keys[request % len(keys)],
                value,
                expected,
                "b1",
                invoked_ns,
                finished_ns,
                outcome,
                result,
                status,
                None,
            )
        )
    return History(operations, [], [], [], {"campaign": "made", "seed": 1, "roster": [[1, "b1", 1]]}, {"faults": []})


OK, FAIL, INFO = Outcome.OK, Outcome.FAIL, Outcome.INFO
VALID_HISTORY = make_history(
    (1, "put", AWKWARD_TEXT, None, 10, 20, OK, None),
    (1, "cas", "b", AWKWARD_TEXT, 20, 30, OK, None),  # begins in the very instant in which the last one ended
    (2, "cas", "c", "z", 15, 40, FAIL, "b"),
    (3, "put", "d", None, 35, None, INFO, None),  # nobody knows; it may happen later
    (1, "get", None, None, 40, 50, OK, "d"),
)
STALE_HISTORY = make_history(
    (1, "put", "a", None, 10, 20, OK, None),
    (1, "put", "b", None, 30, 40, OK, None),
    (2, "get", None, None, 50, 60, OK, "a"),
)


TWO_KEY_OPERATIONS = [
    (1, "put", "a", None, 10, 20, OK, None),
    (2, "put", "a", None, 10, 20, OK, None),
    (1, "cas", "b", "a", 30, 40, OK, None),
    (2, "cas", "b", "c", 30, 40, FAIL, "a"),
    (1, "get", None, None, 50, 60, OK, "b"),
    (2, "get", None, None, 50, 60, OK, "a"),
]
VALID_TWO_KEY_HISTORY = make_history(*TWO_KEY_OPERATIONS, keys="xy")
STALE_TWO_KEY_HISTORY = make_history(
    *TWO_KEY_OPERATIONS[:4], (1, "get", None, None, 50, 60, OK, "a"), *TWO_KEY_OPERATIONS[5:], keys="xy"
)


@pytest.mark.parametrize(
    ("history", "exit_code"),
    [(VALID_HISTORY, 0), (STALE_HISTORY, 1), (VALID_TWO_KEY_HISTORY, 0), (STALE_TWO_KEY_HISTORY, 1)],
)
@pytest.mark.parametrize("format_name", ["jepsen-edn", "jsonl"])
def test_exported_history_keeps_verdict(tmp_path: Path, history: History, exit_code: int, format_name: str) -> None:
    folder = write_run_folder(history, tmp_path)
    (original_check,) = (check for check in _check_results(folder) if check["name"] == "linearizability")
    assert original_check["verdict"] == ("valid", "invalid")[exit_code]
    out = export_run(folder, format_name, tmp_path / "history.of")
    input_format = "edn" if format_name == "jepsen-edn" else format_name
    assert main(["check", str(out), "--model", "cas-register", "--format", input_format]) == exit_code


def _check_results(folder: Path) -> list[dict[str, Any]]:
    from brownout.verdicts import check_history

    return list(check_history(load_history(folder))["checks"])


@pytest.mark.rest
def test_full_run_exports_to_checkable_edn(eventful_run_folder: Path, tmp_path: Path) -> None:
    out = export_run(eventful_run_folder, "jepsen-edn", tmp_path / "run.edn")
    assert main(["check", str(out), "--model", "cas-register"]) == 0
    edn_events = [edn_format.loads(line) for line in out.read_text().splitlines()]
    events = history_to_jepsen_events(load_history(eventful_run_folder))
    keyword = edn_format.Keyword
    assert len(edn_events) == len(events) > 100
    for edn_event, event in zip(edn_events, events, strict=True):
        assert (edn_event[keyword("process")], edn_event[keyword("time")]) == (event.process, event.time_ns)
        assert (edn_event[keyword("type")].name, edn_event[keyword("f")].name) == (event.type, event.function)


def last_value_by_function(path: Path, event_type: str) -> dict[str, Any]:
    """Function -> the value of its last event of that type, as another reader has them."""
    keyword = edn_format.Keyword
    edn_events = [
        event for event in edn_format.loads_all(path.read_text()) if event[keyword("type")] == keyword(event_type)
    ]
    return {event[keyword("f")].name: event[keyword("value")] for event in edn_events}


def test_jepsen_values_are_pairs_only_with_several_keys(tmp_path: Path) -> None:
    several_keys_file = export_run(
        write_run_folder(VALID_TWO_KEY_HISTORY, tmp_path / "several"), "jepsen-edn", tmp_path / "several.edn"
    )
    assert last_value_by_function(several_keys_file, "ok") == {
        "write": ["y", "a"],
        "cas": ["x", ["a", "b"]],
        "read": ["y", "a"],
    }
    assert last_value_by_function(several_keys_file, "invoke")["read"] == ["y", None]
    single_key_file = export_run(write_run_folder(VALID_HISTORY, tmp_path / "one"), "jepsen-edn", tmp_path / "one.edn")
    assert (
        last_value_by_function(single_key_file, "ok")["read"] == "d"
        and ":key" in single_key_file.read_text()
        and ":key" not in several_keys_file.read_text()
    )


def test_elle_export_lists_reads_and_writes(tmp_path: Path) -> None:
    text = export_run(write_run_folder(VALID_TWO_KEY_HISTORY, tmp_path), "elle-edn", tmp_path / "elle.edn").read_text()
    values = re.findall(r":type :(\w+), :f :txn, :value (\[.*?\]\])", text)
    assert ("ok", '[[:r "x" "a"] [:w "x" "b"]]') in values, "a compare-and-set saw what it expected"
    assert ("fail", '[[:r "y" nil] [:w "y" "b"]]') in values, "one that failed did not"
    assert ("ok", '[[:w "x" "a"]]') in values and ("ok", '[[:r "x" "b"]]') in values and len(values) == 12


def test_edn_escapes_are_read_by_edn_format(tmp_path: Path) -> None:
    out = export_run(write_run_folder(VALID_HISTORY, tmp_path), "jepsen-edn", tmp_path / "run.edn")
    first = edn_format.loads(out.read_text().split("\n")[0])
    assert first[edn_format.Keyword("value")] == AWKWARD_TEXT


def test_tables_list_all_events_in_time_order(eventful_run_folder: Path, tmp_path: Path) -> None:
    event_count = len(load_history(eventful_run_folder).events)
    for format_name in ("csv", "parquet"):
        out = export_run(eventful_run_folder, format_name, tmp_path / f"it's.{format_name}")
        rows = duckdb.execute(f"SELECT at_ns, received_ns, kind FROM read_{format_name}($1)", [str(out)]).fetchall()
        assert len(rows) == event_count
        assert [row[0] for row in rows] == sorted(row[0] for row in rows)
        assert all(at_ns <= received_ns for at_ns, received_ns, _ in rows)


def test_perfetto_export_follows_trace_event_format(eventful_run_folder: Path, tmp_path: Path) -> None:
    trace = json.loads(export_run(eventful_run_folder, "perfetto", tmp_path / "trace.json").read_text())
    assert trace["displayTimeUnit"] in ("ms", "ns")
    history = load_history(eventful_run_folder)
    required_keys = {"M": {"args"}, "X": {"dur"}, "i": {"s"}}
    for event in trace["traceEvents"]:
        assert {"name", "ph", "ts", "pid", "tid"} | required_keys[event["ph"]] <= set(event)
        assert isinstance(event["name"], str) and isinstance(event["pid"], int) and isinstance(event["tid"], int)
        assert isinstance(event["ts"], int | float) and event.get("dur", 0) >= 0 and event.get("s", "t") in "gpt"
    slices = [event for event in trace["traceEvents"] if event["ph"] == "X"]
    assert sum(event["pid"] == 2 for event in slices) == len(history.operations)
    assert {event["args"]["name"] for event in trace["traceEvents"] if event["ph"] == "M"} >= {"b1", "faults"}
    assert sum(event["pid"] == 3 for event in slices) == len({fault.id for fault in history.faults})


def test_shiviz_vector_clocks_are_monotonic(eventful_run_folder: Path, tmp_path: Path) -> None:
    text = export_run(eventful_run_folder, "shiviz", tmp_path / "run.log").read_text()
    entries = re.findall(shiviz.PARSER_EXPRESSION.replace("?<", "?P<"), text)
    assert 2 * len(entries) == text.count("\n")
    last_clocks: dict[str, dict[str, int]] = {}
    merge_count = 0
    for host, clock_text, _ in entries:
        clock = json.loads(clock_text)
        previous_clock = last_clocks.get(host, {})
        assert clock[host] == previous_clock.get(host, 0) + 1  # as ShiViz demands: each host counts its own by one
        assert all(clock.get(other, 0) >= count for other, count in previous_clock.items())
        assert all(count <= last_clocks[other][other] for other, count in clock.items() if other != host)
        merge_count += len(clock) > max(1, len(previous_clock))
        last_clocks[host] = clock
    assert merge_count >= 5


def test_shiviz_draws_an_answer_from_the_board_that_gave_it(eventful_run_folder):
    history = load_history(eventful_run_folder)
    operation = next(operation for operation in history.operations if operation.outcome is Outcome.OK)
    history.operations = [replace(operation, board="b1", answered="b2")]
    _, answer = shiviz.steps_by_host(history)[f"client-{operation.process}"]
    assert answer.causes == [("applied", "b2", operation.client, operation.request)]


def test_shiviz_breaks_dependency_cycles(tmp_path: Path) -> None:
    step = shiviz.ShivizStep
    hosts = {
        "a": [step("a", "1", 1, ["second"], "first")],
        "b": [step("b", "2", 2, ["first"], "second")],
    }
    assert [clock for _, clock in shiviz.assign_vector_clocks(hosts)] == [{"a": 1}, {"a": 1, "b": 1}]


@pytest.mark.rest
def test_bundle_is_reproducible_and_portable(eventful_run_folder: Path, tmp_path: Path) -> None:
    out = tmp_path / "run.tar.gz"
    assert main(["bundle", str(eventful_run_folder), "--out", str(out)]) == 0
    assert bundle.export(eventful_run_folder, tmp_path / "again.tar.gz").read_bytes() == out.read_bytes()
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    subprocess.run(["tar", "-xzf", out], cwd=elsewhere, check=True)
    command = [
        sys.executable,
        "-c",
        "from brownout.cli import main; raise SystemExit(main())",
        "check",
        eventful_run_folder.name,
    ]
    expected = main(["check", str(eventful_run_folder)])
    assert subprocess.run(command, cwd=elsewhere, capture_output=True).returncode == expected


@pytest.mark.rest
def test_bundle_contains_no_local_paths(tmp_path: Path) -> None:
    """Neither where the run lies, nor where its lab and its rig were, nor who ran it."""
    history = build_eventful_history().history()
    base = tmp_path / "Annabel's exp [1] & grün"
    lab = f"{tmp_path}/otherplace/runs/first/lab"
    history.manifest |= {
        "rig_file": f"{tmp_path}/benches/rig.toml",
        "lab": {"directory": lab},
        "gateway": {"transport": "local", "commands": [{"argv": [f"{lab}/bin/labctl"], "ms": 1.0, "exit_code": 0}]},
        "damage": [f"{Path.home()}/notes: /dev/ttyUSB0 is in use"],
    }
    run_path = write_run_folder(history, base)
    assert main(["check", str(run_path)]) in (0, 1, 3) and main(["report", str(run_path)]) == 0
    (run_path / "serial" / "b1.log").write_text(f"0.1 -- {lab}/serial/b1 is gone\n", encoding="utf-8")
    out = bundle.export(run_path, tmp_path / "run.tar.gz")
    with tarfile.open(out) as archive:
        files = {member.name: archive.extractfile(member).read().decode("latin-1") for member in archive}  # type: ignore[union-attr]
    private_names = (tmp_path.name, "Annabel", "otherplace", "benches", str(Path.home()))
    assert {(file, name) for file, text in files.items() for name in private_names if name in text} == set()
    manifest = json.loads(files[f"{run_path.name}/manifest.json"])
    assert manifest["rig_file"] == "rig.toml"
    assert manifest["damage"] == ["notes: /dev/ttyUSB0 is in use"]
    assert files[f"{run_path.name}/serial/b1.log"].endswith("lab/serial/b1 is gone\n")


def test_invalid_export_arguments_are_reported(
    eventful_run_folder: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for argv, message in (
        (
            ["export", str(eventful_run_folder), "--format", "csv", "--out", str(tmp_path / "no" / "x")],
            "must name a file in an existing folder",
        ),
        (["export", str(eventful_run_folder), "--format", "csv", "--check", "gossip"], "applies only to --format test"),
        (["export", str(tmp_path), "--format", "perfetto", "--out", str(tmp_path / "x")], "it has no manifest.json"),
        (["bundle", str(eventful_run_folder), "--out", str(eventful_run_folder / "x.tar.gz")], "inside the run itself"),
        (["bundle", str(tmp_path), "--out", str(tmp_path / "x")], "it has no manifest.json"),
    ):
        assert main(argv) == 2
        assert message in capsys.readouterr().err


def test_run_without_register_operations_is_rejected(
    tmp_path: Path, run_folder: Callable[[str, Path], Path], capsys: pytest.CaptureFixture[str]
) -> None:
    folder, out = run_folder(tickets.write_ticket_campaign(tmp_path), tmp_path / "runs"), tmp_path / "empty.jsonl"
    assert main(["export", str(folder), "--format", "jsonl", "--out", str(out)]) == 2
    assert "this run has no put, get, cas" in capsys.readouterr().err
    assert not out.exists()
    assert main(["check", str(folder), "--model", "cas-register"]) == 2
    assert "omit --model for a folder" in capsys.readouterr().err
