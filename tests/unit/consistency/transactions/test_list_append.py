"""Transactions on lists: each anomaly is found, named and explained, alone and among hundreds of sound ones."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Iterator
from itertools import permutations
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.consistency.transactions.anomalies import (
    ANOMALY_DESCRIPTIONS,
    LEVELS,
    ORDER_SUFFIXES,
    anomaly_sort_key,
    violated_levels,
)
from brownout.consistency.transactions.checker import check_transactions, format_finding
from brownout.consistency.transactions.recorded import APPEND, READ, Transaction, TransactionStep

# Steps: `x+1` appends 1 to x, `x=12` reads [1 2] in it, `x=` an empty list. `|` stands between transactions at the same
# time, `;` between those that end and those that begin later. `a:` names a process; `!` failed, `?` was never answered,
# `~` lasts to the end.
ANOMALIES = {
    "G0": "x+1 y+1 | x+2 y+2 | x=12 y=21",
    "G1a": "x+1 ! | x=1",
    "G1b G-single-item": "x+1 x+2 | x=1",
    "G1c": "x+1 y=7 | y+7 x+2 | x=12 y=7",
    "G-single-item": "x+1 | x=1 y+1 | x= y=1",
    "G-nonadjacent-item": "w+1 x+1 | x=1 y= | y+1 z+1 | z=1 w=",
    "G2-item": "x= y+1 | y= x+1",
    "G2-item lost-update": "x+1 | x=1 x+2 | x=1 x+3",
    "duplicate-elements": "x+1 | x=11",
    "garbage-read": "x+1 | x=91",
    "incompatible-order": "x+1 | x+2 | x=12 | x=2",
    "internal": "x+1 x= | x=1",
    "future-read": "y+1 | y=1 x=5 x+5",
    "G1a dirty-update": "x+1 ! | x+2 ? | x+3 | x=123",
    "G0-process": "a: x+1 ; a: x+2 | x=21",
    "G0-realtime": "a: x+1 ; b: x+2 | x=21",
    "G1c-process": "a: x=1 ; a: x+1",
    "G1c-realtime": "a: x=1 ; b: x+1",
    "G-single-item-process": "a: x+1 ; a: x=",
    "G-single-item-realtime": "a: x+1 ; b: x=",
    "G-nonadjacent-item-process": "a: x+1 | ~ x= y=1 | ~ y+1 ; a: y=",
    "G-nonadjacent-item-realtime": "a: x+1 | ~ x= y=1 | ~ y+1 ; b: y=",
    "G2-item-process": "a: x+1 | ~ y+1 x= ; a: y=",
    "G2-item-realtime": "a: x+1 | ~ y+1 x= ; b: y=",
}
VALID_HISTORIES = (
    "x+1 ; x=1 x+2 ; x=12",
    "x+1 ; x=1 | x+2 | x=12",
    "x+1 ? ; x= ; x= ; x=1",  # what nobody answered may take effect at any later time
    "x+1 ! ; x+2 ; x=2",
    "x= x+1 x=1 x+2 | x=12",
    "x+1 | x+2 | x= | x= y+1 | y=1",
)


def parse_transactions(
    text: str, stage_start: float = 0, stage_duration: float = 10, prefix: str = ""
) -> Iterator[Transaction]:
    """The transactions of a text; prefix: goes before its keys and processes."""
    line, final_time = 0, stage_start + stage_duration * (text.count(";") + 1)
    for stage in text.split(";"):
        for index, spec in enumerate(stage.split("|")):
            line += 2
            process = match[1] if (match := re.search(r"(\w):", spec)) else f"p{line}"
            outcome = "fail" if "!" in spec else "info" if "?" in spec else "ok"
            steps: list[TransactionStep] = []
            for key, function, digits in re.findall(r"(\w)([+=])(\d*)", spec):
                elements = tuple(map(int, digits))
                steps.append((APPEND, prefix + key, elements[0]) if function == "+" else (READ, prefix + key, elements))
            start = stage_start + index * stage_duration / 100
            end = final_time if "~" in spec else start + stage_duration / 2 if outcome == "ok" else None
            yield Transaction(prefix + process, outcome, tuple(steps), start, end, (line - 1, line))
        stage_start += stage_duration


@pytest.mark.parametrize(("anomaly_names", "text"), ANOMALIES.items())
def test_each_anomaly_is_named(anomaly_names: str, text: str) -> None:
    result = check_transactions(list(parse_transactions(text)))
    assert result.verdict == "invalid"
    assert set(result.findings) == set(anomaly_names.split())


@pytest.mark.parametrize("text", VALID_HISTORIES)
def test_serializable_histories_are_valid(text: str) -> None:
    assert check_transactions(list(parse_transactions(text))).verdict == "valid"


def test_every_anomaly_has_example() -> None:
    examples = {anomaly for names in ANOMALIES for anomaly in names.split()}
    assert set(ANOMALY_DESCRIPTIONS) - examples == {"fractured-read"}  # which test_fractured_reads.py has


@pytest.mark.parametrize(("anomaly_names", "text"), ANOMALIES.items())
def test_levels_report_only_forbidden_anomalies(anomaly_names: str, text: str) -> None:
    history = list(parse_transactions(text))
    for level, forbidden in LEVELS.items():
        reported = set(check_transactions(history, level).findings)
        assert reported <= forbidden
        assert bool(reported) == bool(forbidden & set(anomaly_names.split())), level


@pytest.mark.parametrize(
    ("anomaly", "weakest_levels"),
    [
        ("G0", "read-uncommitted"),
        ("G1a", "read-committed"),
        ("internal", "read-atomic"),
        ("lost-update", "cursor-stability update-atomic"),
        ("G-single-item", "consistent-view repeatable-read"),
        ("G-nonadjacent-item", "repeatable-read snapshot-isolation"),
        ("G2-item", "repeatable-read"),
        ("G1c-process", "strong-session-read-committed"),
        ("G-single-item-realtime", "strong-snapshot-isolation"),
        ("G2-item-realtime", "strict-serializable"),
    ],
)
def test_anomaly_maps_to_weakest_violated_levels(anomaly: str, weakest_levels: str) -> None:
    """Several where none contains the other, as in elle's consistency_model.clj."""
    assert sorted(violated_levels({anomaly})[0]) == weakest_levels.split()


def generate_valid_history(seed: int, transaction_count: int = 400, client_count: int = 8) -> list[Transaction]:
    """What clients see of a sound store: each transaction takes effect at one instant, fails or gets no answer."""
    generator = random.Random(seed)
    idle_from = [0.0] * client_count
    spans = []
    for number in range(transaction_count):
        client = number % client_count
        start = idle_from[client] + generator.random() * 3
        idle_from[client] = end = start + generator.random() * 20
        spans.append((generator.uniform(start, end), number, client, start, end))
    lists: dict[int, tuple[int, ...]] = {}
    history = []
    for _effect, number, client, start, end in sorted(spans):
        outcome = generator.choices(("ok", "info", "fail"), (20, 1, 1))[0]
        takes_effect = outcome == "ok" or (outcome == "info" and generator.random() < 0.5)
        working_copy = dict(lists)
        steps: list[TransactionStep] = []
        for index in range(generator.randrange(1, 5)):
            key = number // 100 * 10 + generator.randrange(4)
            if generator.random() < 0.5:
                steps.append((APPEND, key, 10 * number + index))
                working_copy[key] = (*working_copy.get(key, ()), 10 * number + index)
            elif outcome == "ok":
                steps.append((READ, key, working_copy.get(key, ())))
        lists = working_copy if takes_effect else lists
        process = f"{client}" if outcome == "ok" else f"lost {number}"
        reply_time = end if outcome == "ok" else None
        history.append(Transaction(process, outcome, tuple(steps), start, reply_time, (number, number)))
    return sorted(history, key=lambda transaction: transaction.end or transaction.start + 20)


@pytest.mark.parametrize("seed", range(len(ANOMALIES)))
def test_planted_anomaly_is_detected_in_valid_history(seed: int) -> None:
    valid_history = generate_valid_history(seed)
    assert check_transactions(valid_history).findings == {}
    names, text = list(ANOMALIES.items())[seed]
    planted_at = random.Random(seed).uniform(100, 300)
    planted = [*valid_history, *parse_transactions(text, planted_at, stage_duration=7, prefix="planted ")]
    assert set(
        check_transactions(sorted(planted, key=lambda transaction: transaction.end or transaction.start + 20)).findings
    ) == set(names.split())


def is_strictly_serializable(history: list[Transaction]) -> bool:
    """Whether some order of all transactions, one after the other, explains every read. Tries them all."""
    for order in permutations(history):
        if any(late.end < early.start for index, early in enumerate(order) for late in order[index:]):
            continue
        lists: dict[str, tuple[int, ...]] = {}
        for function, key, value in (step for transaction in order for step in transaction.steps):
            if function is APPEND:
                lists[key] = (*lists.get(key, ()), value)
            elif lists.get(key, ()) != value:
                break
        else:
            return True
    return False


def test_verdict_matches_brute_force() -> None:
    """On small histories whose last transaction reads every list. Without that, some appends have no known order."""
    verdicts = set()
    for seed in range(400):
        generator = random.Random(seed)
        final_lists = {key: tuple(generator.sample(range(1, 4), 3)) for key in "xy"}
        writers = {(key, element): generator.randrange(4) for key in "xy" for element in final_lists[key]}
        history = []
        for number in range(4):
            steps: list[TransactionStep] = [
                (APPEND, *key_element) for key_element, writer in writers.items() if writer == number
            ]
            steps.sort(key=lambda step: final_lists[step[1]].index(step[2]))
            key = generator.choice("xy")
            append_positions = [
                final_lists[key].index(value) for _function, step_key, value in steps if step_key == key
            ]
            max_read_length = min(append_positions, default=3)  # a read before its own appends
            steps.insert(0, (READ, key, final_lists[key][: generator.randint(0, max_read_length)]))
            start = generator.uniform(0, 10)
            history.append(
                Transaction(number, "ok", tuple(steps), start, start + generator.uniform(1, 12), (number, number))
            )
        history.append(Transaction(4, "ok", tuple((READ, key, final_lists[key]) for key in "xy"), 50, 51, (4, 4)))
        expected = "valid" if is_strictly_serializable(history) else "invalid"
        assert check_transactions(history).verdict == expected, seed
        assert check_transactions(history[:-1]).verdict == "valid" or not is_strictly_serializable(history[:-1]), seed
        verdicts.add(expected)
    assert verdicts == {"valid", "invalid"}


# Files, as a user has them.

EDN_HISTORY = """{:process 0, :type :invoke, :f :txn, :value [[:append :x 1] [:append :y 1]]}
{:process 1, :type :invoke, :f :txn, :value [[:r :x nil] [:r :y nil]]}
{:process :nemesis, :type :info, :f :start, :value nil}
{:process 1, :type :ok, :f :txn, :value [[:r :x [1]] [:r :y []]]}
{:process 0, :type :ok, :f :txn, :value [[:append :x 1] [:append :y 1]]}
"""


def run_check_command(tmp_path: Path, text: str, *arguments: str, name: str = "a.edn") -> int:
    (tmp_path / name).write_text(text)
    return main(["check", str(tmp_path / name), "--model", "list-append", *arguments])


def test_cli_explains_dependency_cycle(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_check_command(tmp_path, EDN_HISTORY) == 1
    text = capsys.readouterr().out
    assert "G-single-item: " in text
    assert "T1  lines 2-4  process 1  read :x [1], read :y []" in text
    assert "T1 was before T2: T1 did not see 1, which T2 appended to :y" in text
    assert "T2 was before T1: T1 read 1 in :x, which T2 appended" in text
    assert "not even consistent-view" in text


def test_weaker_level_allows_more(tmp_path: Path) -> None:
    assert run_check_command(tmp_path, EDN_HISTORY, "--consistency", "read-committed") == 0
    assert run_check_command(tmp_path, EDN_HISTORY, "--consistency", "snapshot-isolation") == 1


@pytest.mark.parametrize("path_argument", ["store/latest", "store/latest/test.jepsen", "store/latest/history.edn"])
def test_jepsen_store_paths_resolve_to_history(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], path_argument: str
) -> None:
    (tmp_path / "store/latest").mkdir(parents=True)
    (tmp_path / "store/latest/test.jepsen").write_bytes(b"JEPSEN\0\0\xff")
    (tmp_path / "store/latest/history.edn").write_text(EDN_HISTORY)
    assert main(["check", str(tmp_path / path_argument), "--model", "list-append"]) == 1
    assert main(["check", str(tmp_path / path_argument)]) == 2
    assert "a history file needs --model; allowed: cas-register" in capsys.readouterr().err


def test_jsonl_history_yields_json_report(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    rows = [
        {"process": 0, "type": "invoke", "f": "txn", "value": [["append", "x", 1], ["r", "x", None]]},
        {"process": 0, "type": "ok", "f": "txn", "value": [["append", "x", 1], ["r", "x", []]]},
    ]
    assert run_check_command(tmp_path, "\n".join(map(json.dumps, rows)), "--json", name="a.jsonl") == 1
    (check_result,) = json.loads(capsys.readouterr().out)["checks"]
    assert check_result["metrics"]["anomalies"] == {"internal": 1}
    (entry,) = check_result["evidence"]
    assert entry["transactions"][0]["steps"] == [["append", "x", 1], ["read", "x", []]]
    assert entry["because"] == ['T1 read [] in "x"; its own earlier steps imply a list that ends with [1]']


def test_completion_only_history_has_no_realtime_order(tmp_path: Path) -> None:
    completions = "{:process 0, :type :ok, :value [[:append 1 1]]}\n{:process 1, :type :ok, :value [[:r 1 nil]]}\n"
    assert run_check_command(tmp_path, completions) == 0
    assert run_check_command(tmp_path, completions.replace(":process 1", ":process 0")) == 1


def test_history_without_reads_is_unknown(tmp_path: Path) -> None:
    assert run_check_command(tmp_path, "{:process 0, :type :ok, :value [[:append 1 1]]}") == 3


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("{:process 0, :type :ok, :value 3}", "line 1: '3' is not a transaction"),
        ("{:process 0, :type :ok, :value [[:w 1 2]]}", r"line 1: \S*\[:w 1 2\]\S* is neither an append nor a read"),
        ("{:process 0, :type :ok, :value [[:r 1 2]]}", r"line 1: \S*\[:r 1 2\]\S* did not read a list"),
        ("{:process 0, :type :done, :value [[:r 1 nil]]}", "line 1: unknown type 'done'"),
        ("{:process 0, :value [[:r 1 nil]]}", "line 1: no 'type'"),
        (EDN_HISTORY + EDN_HISTORY.replace(":process 0", ":process 5"), "line 6: appends 1 to :x, as line 1 does"),
        (
            EDN_HISTORY.replace("ok, :f :txn, :value [[:r :x [1]]", "ok, :f :txn, :value [[:r :z [1]]"),
            "line 4: its steps",
        ),
        (EDN_HISTORY + EDN_HISTORY.splitlines()[4], "line 6: process 0 has no open operation"),
        (EDN_HISTORY.splitlines()[0] + "\n" + EDN_HISTORY, "line 2: process 0 begins an operation"),
    ],
)
def test_malformed_history_error_names_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, problem: str
) -> None:
    assert run_check_command(tmp_path, text) == 2
    assert re.search(problem, capsys.readouterr().err)


def test_options_of_other_models_are_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_check_command(tmp_path, EDN_HISTORY, "--steps", "5") == 2
    assert run_check_command(tmp_path, EDN_HISTORY, "--consistency", "serialisable") == 2
    assert "did you mean 'serializable'" in capsys.readouterr().err
    assert main(["check", str(tmp_path / "a.edn"), "--model", "cas-register", "--consistency", "serializable"]) == 2


def test_conflicting_times_require_order_option(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Two clients' logs, one after the other: by the lines the read is too late to miss the append."""
    text = "".join(
        f"{{:process {process}, :type {kind}, :value {value}, :time {time}}}\n"
        for process, kind, value, time in (
            (0, ":invoke", "[[:append 1 1]]", 5),
            (0, ":ok", "[[:append 1 1]]", 6),
            (1, ":invoke", "[[:r 1 nil]]", 1),
            (1, ":ok", "[[:r 1 nil]]", 2),
        )
    )
    assert run_check_command(tmp_path, text) == 2
    assert "--order times" in capsys.readouterr().err
    assert run_check_command(tmp_path, text, "--order", "times") == 0
    assert run_check_command(tmp_path, text, "--order", "lines") == 1


def test_findings_are_ranked_and_explained() -> None:
    history = [
        transaction for names, text in ANOMALIES.items() for transaction in parse_transactions(text, prefix=f"{names} ")
    ]
    result = check_transactions(history)
    assert list(result.findings) == sorted(result.findings, key=anomaly_sort_key)
    found = {name for name in result.findings if not name.endswith(ORDER_SUFFIXES[1:])}
    assert found == set(ANOMALY_DESCRIPTIONS) - {"fractured-read"}
    for findings in result.findings.values():
        lines = list(format_finding(result, findings[0]))
        assert len(lines) == len(findings[0].transaction_ids) + len(findings[0].sentences)
