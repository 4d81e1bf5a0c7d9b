"""Judging grows as the run does: three times the events and faults take about three times the work, line by line.

Counted are the lines of Python that run, which no busy machine changes.
"""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path
from types import CodeType
from typing import Any

import pytest
from brownout import verdicts
from brownout.cli.benchmarks.checking import generate_history
from brownout.cli.benchmarks.long_runs import write_repeated_run
from brownout.config.campaign.file import load_campaign
from brownout.config.rig.file import load_rig
from brownout.consistency.linearizability.histories import check_file
from brownout.consistency.linearizability.keys import SearchAnswer
from brownout.consistency.linearizability.models import UNSET, Call
from brownout.consistency.workloads import MODELS
from brownout.history.folder import load_history
from brownout.history.types import Operation, Outcome
from brownout.runner import run
from executed_lines import count_executed_lines

SCALE_FACTOR = 3
MAX_TOTAL_GROWTH = 3.2  # of all lines
MAX_FUNCTION_GROWTH = 6.0  # of a function with a share that counts: what looks at everything once a fault has 9
MIN_SIGNIFICANT_FRACTION = 0.01
CAMPAIGN = """
[campaign]
name = "a-cut"
duration_s = 2.0
voters = 3

[workload]
clients = 2
operations_per_s = 4.0
keys = 2

[[fault]]
kind = "cut"
select = "proposer"
at_s = 1.0
for_s = 0.5
"""


def assert_linear_growth(small_counts: Counter[CodeType], large_counts: Counter[CodeType]) -> None:
    assert large_counts.total() <= MAX_TOTAL_GROWTH * small_counts.total()
    superlinear = {
        f"{code.co_filename}:{code.co_firstlineno} {code.co_name}": (small_counts[code], count)
        for code, count in large_counts.items()
        if count > MIN_SIGNIFICANT_FRACTION * large_counts.total() and count > MAX_FUNCTION_GROWTH * small_counts[code]
    }
    assert not superlinear


@pytest.mark.long  # each line of its judging is counted, which takes fifty times as long
def test_run_checking_scales_linearly(tmp_path: Path) -> None:
    (tmp_path / "a-cut.toml").write_text(CAMPAIGN, encoding="utf-8")
    original = run(load_campaign(str(tmp_path / "a-cut.toml")), load_rig("sim"), 1, tmp_path / "runs").folder
    event_count = len(load_history(original).events)
    profiles = []
    for scale in (2, 2 * SCALE_FACTOR):  # where a run is told again, boards start anew, and that is looked into
        repeated = load_history(write_repeated_run(original, tmp_path / str(scale), scale * event_count))
        with count_executed_lines() as line_counts:
            verdict = verdicts.check_history(repeated)
        assert verdict["verdict"] == "valid"
        profiles.append(line_counts)
    assert_linear_growth(*profiles)


@pytest.mark.rest
def test_history_checking_scales_linearly(tmp_path: Path) -> None:
    profiles = []
    for scale in (1, SCALE_FACTOR):
        write_generated_history(tmp_path / f"{scale}.jsonl", scale * 500)
        with count_executed_lines() as line_counts:
            assert check_file(tmp_path / f"{scale}.jsonl", None, "cas-register").answer is SearchAnswer.YES
        profiles.append(line_counts)
    assert_linear_growth(*profiles)


@pytest.mark.parametrize("model", ["counter", "set"])
def test_workload_model_checking_scales_linearly(model: str) -> None:
    profiles = []
    for scale in (1, SCALE_FACTOR):
        operations = generate_client_operations(model, scale * 300)
        with count_executed_lines() as line_counts:
            assert list(MODELS[model].check(operations)) == []
        profiles.append(line_counts)
    assert_linear_growth(*profiles)


def generate_client_operations(model: str, operation_count: int) -> list[Operation]:
    """Two additions, then a read that knows all of them, and so on; the last reads are of three boards."""
    operations: list[Operation] = []
    add_count = 0
    for index in range(operation_count):
        is_read = index % 3 == 2 or index >= operation_count - 3
        result = (str(add_count) if model == "counter" else f"0-{add_count - 1}") if is_read else None
        value = None if is_read else "1" if model == "counter" else str(add_count)
        add_count += not is_read
        name, board = "read" if is_read else "add", f"b{index % 3 + 1}"
        times = {"invoked_ns": index * 10, "finished_ns": index * 10 + 5}
        operations.append(
            Operation(0, 1, index + 1, name, "", value, None, board, **times, outcome=Outcome.OK, result=result)
        )
    return operations


def write_generated_history(path: Path, operation_count: int) -> Path:
    """A made history as JSON lines, in order of time."""
    entries: list[tuple[int, int, dict[str, Any]]] = []
    for key, calls in generate_history(1, operation_count).items():
        for call in calls:
            invocation, completion = _invoke_and_completion_fields(call)
            identity = {"process": call.source, "key": f"k{key}"}  # each operation is a process of its own
            entries.append((call.start, call.source, {**identity, "type": "invoke", **invocation}))
            if call.end is not None:
                entries.append((call.end, call.source, {**identity, **completion}))
    entries.sort(key=lambda entry: entry[:2])
    with path.open("w", encoding="utf-8") as file:
        file.writelines(json.dumps(line) + "\n" for *_, line in entries)
    return path


def _invoke_and_completion_fields(call: Call) -> tuple[dict[str, Any], dict[str, Any]]:
    """What the lines of its invocation and its completion say."""
    action = "cas" if call.action == "mismatch" else call.action
    invocation = {"f": action} if action == "read" else {"f": action, "value": call.argument}
    if call.action == "mismatch":
        observed = {} if call.result is UNSET else {"found": call.result}
        return invocation, {"type": "fail", **invocation, **observed}
    return invocation, {"type": "ok", **invocation, **({"value": call.result} if action == "read" else {})}
