"""Transactions on registers: anomalies are found and named, and no level is called broken that some order satisfies."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Iterator
from itertools import permutations, product
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.consistency.transactions.anomalies import LEVELS, STRICTEST_LEVEL
from brownout.consistency.transactions.checker import TransactionsResult, check_transactions
from brownout.consistency.transactions.client_operations import describe_anomalies
from brownout.consistency.transactions.recorded import APPEND, READ, RW_REGISTER, WRITE, Transaction, TransactionStep
from brownout.history.types import Operation, Outcome

# `x+1` writes 1 to x, `x=1` reads it, `x=` reads nil. `|` separates concurrent transactions, `;` successive ones.
# `a:` names a process; `!` failed, `?` was never answered.
ANOMALIES = {
    "G0": "x=2 x+1 | x=1 x+2",
    "G1a": "x+1 ! | x=1",
    "G1b": "x+1 x+2 | x=1",
    "G1c": "x+1 y=1 | y+1 x=1",
    "garbage-read": "x+1 | x=9",
    "future-read": "x=1 x+1",
    "internal": "x+1 x+2 x=1",
    "G2-item lost-update": "x+1 | x=1 x+2 | x=1 x+3",
    "G-single-item": "x+1 y+1 | x+2 y+2 | x=1 y=2",
    "G-nonadjacent-item": "x+1 | y+1 | x=1 y= | y=1 x=",
    "G2-item": "x= y+1 | y= x+1",
    "G1c-realtime": "x=1 ; x+1",
    "G-single-item-process": "a: x+1 ; a: x+2 ; a: x=1",
    "G-single-item-realtime": "x+1 | x+2 ; x=1 ; x=2",
}
VALID_HISTORIES = ("x+1 | x+2 ; x=1 ; x=1", "x+1 ? ; x+2 ; x=2 ; x=1", "x+1 ! ; x= ; x+2 ; x=2", "x= x+1 x=1 x+2 | x=2")


def parse_transactions(text: str) -> Iterator[Transaction]:
    for time, stage in enumerate(text.split(";")):
        for spec in stage.split("|"):
            steps = tuple(
                (WRITE if symbol == "+" else READ, key, int(digit) if digit else None)
                for key, symbol, digit in re.findall(r"(\w)([+=])(\d?)", spec)
            )
            outcome = "fail" if "!" in spec else "info" if "?" in spec else "ok"
            end = time + 0.5 if outcome == "ok" else None
            yield Transaction("a" if "a:" in spec else None, outcome, steps, time, end, (1,))


def check_registers(history: list[Transaction], level: str = STRICTEST_LEVEL) -> TransactionsResult:
    return check_transactions(history, level, RW_REGISTER)


@pytest.mark.parametrize(("anomaly_names", "text"), ANOMALIES.items())
def test_anomaly_is_reported_at_forbidding_levels(anomaly_names: str, text: str) -> None:
    history = list(parse_transactions(text))
    assert set(check_registers(history).findings) == set(anomaly_names.split())
    for level, forbidden in LEVELS.items():
        assert bool(check_registers(history, level).findings) == bool(forbidden & set(anomaly_names.split())), level


@pytest.mark.parametrize("text", VALID_HISTORIES)
def test_serializable_histories_are_valid(text: str) -> None:
    assert check_registers(list(parse_transactions(text))).verdict == "valid"


def random_history(seed: int) -> list[Transaction]:
    """Four transactions of three processes. Each reads some values of others, and then writes."""
    generator = random.Random(seed)
    writes = [[key for key in "xy" if generator.random() < 0.5] for _ in range(4)]
    history, idle_from = [], [0.0] * 3
    for number, keys in enumerate(writes):
        steps: list[TransactionStep] = []
        for key in generator.sample("xy", generator.randrange(3)):
            values = [other for other in range(4) if other != number and key in writes[other]]
            steps.append((READ, key, generator.choice([*values, *values[:number], None])))
        process = generator.randrange(3)
        start = idle_from[process] + generator.random()
        idle_from[process] = start + 2 * generator.random()
        steps += [(WRITE, key, number) for key in keys]
        history.append(Transaction(process, "ok", tuple(steps), start, idle_from[process], (number,)))
    return history


def equivalent_list_histories(history: list[Transaction]) -> Iterator[list[Transaction]]:
    """For each order of versions in which writes follow reads: the same history on lists, which reveal that order."""
    versions = [
        [index for index, transaction in enumerate(history) if (WRITE, key, index) in transaction.steps] for key in "xy"
    ]
    for orders in product(*map(permutations, versions)):
        lists = dict(zip("xy", orders, strict=True))
        converted = [Transaction(None, "ok", tuple((READ, key, lists[key]) for key in "xy"), None, None, (9,))]
        for number, transaction in enumerate(history):
            steps = tuple(
                (APPEND, key, value)
                if function is WRITE
                else (READ, key, () if value is None else lists[key][: lists[key].index(value) + 1])
                for function, key, value in transaction.steps
            )
            if any(function is READ and number in value for function, _key, value in steps):
                break
            converted.append(transaction._replace(steps=steps))
        else:
            yield converted


@pytest.mark.rest
def test_satisfiable_level_is_never_reported_violated() -> None:
    violation_count = missed_count = 0
    for seed in range(150):
        history = random_history(seed)
        strictest_result = check_registers(history)
        violated_levels = [level for levels in strictest_result.violated_levels for level in levels]
        for level in (
            STRICTEST_LEVEL,
            *random.Random(seed).sample(sorted(LEVELS), 3),
            *strictest_result.violated_levels[0],
        ):
            is_satisfiable = any(
                not check_transactions(lists, level).findings for lists in equivalent_list_histories(history)
            )
            findings = check_registers(history, level).findings
            assert not (is_satisfiable and (findings or level in violated_levels)), (seed, level)
            violation_count += not is_satisfiable
            missed_count += not is_satisfiable and not findings
    assert violation_count > 250
    assert missed_count < violation_count / 50


def simulate_serializable_store(seed: int, stale_at: int | None = None) -> list[Transaction]:
    """Eight clients of a strictly serializable store. stale_at: from this transaction on, one reads an old state."""
    generator = random.Random(seed)
    states: list[dict[int, int]] = [{}]
    history = []
    for number in range(400):
        outcome = "ok" if number == stale_at else generator.choices(("ok", "info", "fail"), (20, 1, 1))[0]
        state = dict(states[-40 if number == stale_at else -1])
        steps: list[TransactionStep] = []
        for index in range(generator.randint(1, 4)):
            key = generator.randrange(4)
            if number != stale_at and generator.random() < 0.5:
                state[key] = 10 * number + index
                steps.append((WRITE, key, state[key]))
            elif outcome == "ok":
                steps.append((READ, key, state.get(key)))
        if number != stale_at and (outcome == "ok" or (outcome == "info" and generator.random() < 0.5)):
            states.append(state)
        end = number + 4 * generator.random() if outcome == "ok" else None
        history.append(Transaction(number % 8, outcome, tuple(steps), number - 4 * generator.random(), end, (number,)))
    return history


@pytest.mark.parametrize("seed", range(5))
def test_stale_read_is_detected_in_valid_history(seed: int) -> None:
    assert check_registers(simulate_serializable_store(seed)).verdict == "valid"
    stale = simulate_serializable_store(seed, stale_at=200)
    assert any(
        200 in finding.transaction_ids for findings in check_registers(stale).findings.values() for finding in findings
    )
    assert check_registers(stale, "serializable").verdict == "valid"


def run_check_command(tmp_path: Path, values: list[str], *arguments: str) -> int:
    events = [f"[{process} {kind} :txn {value}]" for process, value in enumerate(values) for kind in (":invoke", ":ok")]
    (tmp_path / "a.edn").write_text("\n".join(events))
    return main(["check", str(tmp_path / "a.edn"), "--model", "rw-register", *arguments])


def test_cli_explains_stale_read(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    values = ["[[:w :x 1]]", "[[:w :x 2]]", "[[:r :x 1]]"]
    assert run_check_command(tmp_path, values) == 1
    text = " ".join(capsys.readouterr().out.split())
    assert "T1 read 1 in :x, and T2 overwrote it with 2 (T3 wrote 1 and ended; then T2 began and wrote 2)" in text
    assert "T3 lines 1-2 process 0 write 1 to :x" in text
    assert run_check_command(tmp_path, values, "--consistency", "serializable") == 0


def test_initial_option_sets_register_value(tmp_path: Path) -> None:
    values = ["[[:r :x 0]]", "[[:w :x 1]]"]
    assert run_check_command(tmp_path, values) == 1
    assert run_check_command(tmp_path, values, "--initial", "0") == 0
    assert run_check_command(tmp_path, values[::-1], "--initial", "0") == 1
    assert run_check_command(tmp_path, ["[[:r :x nil] [:w :x 1]]"], "--initial", "0") == 1, "nothing has deleted it"


@pytest.mark.parametrize(
    ("value", "problem"),
    [("[[:w :x 1]]", "as line 1 does"), ("[[:w :x nil]]", "initial value"), ("[[:append :x 2]]", "neither a write")],
)
def test_unsupported_operations_are_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], value: str, problem: str
) -> None:
    assert run_check_command(tmp_path, ["[[:w :x 1]]", value]) == 2
    assert problem in capsys.readouterr().err


@pytest.mark.parametrize(
    ("answer", "problem"), [(1, ""), (None, "G-single-item-realtime: c2-1 was before c1-1"), ([1], "b1 answered")]
)
def test_client_operations_use_same_checker(answer: object, problem: str) -> None:
    def completed_operation(client: int, step: list[object]) -> Operation:
        text = json.dumps([step])
        return Operation(
            client, client, 1, "txn", "all", text, None, "b1", 2 * client, 2 * client + 1, Outcome.OK, text
        )

    details = [
        detail
        for detail, _evidence in describe_anomalies(
            [completed_operation(1, ["w", 7, 1]), completed_operation(2, ["r", 7, answer])],
            STRICTEST_LEVEL,
            RW_REGISTER,
        )
    ]
    assert [detail[: len(problem)] for detail in details] == [problem] * bool(problem)
