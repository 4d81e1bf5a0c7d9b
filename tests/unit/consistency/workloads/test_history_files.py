"""History files of sets, counters, locks, banks and long forks; the judges are compared with exhaustive searches."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import combinations, permutations
from pathlib import Path
from random import Random
from typing import Any

import pytest
from brownout.cli import check, main
from brownout.consistency.linearizability.formats import RecordedEvent
from brownout.consistency.linearizability.models import CAS_REGISTER, UNSET
from brownout.consistency.linearizability.recorded import events_to_calls
from brownout.consistency.linearizability.search import SearchAnswer
from brownout.consistency.workloads.recorded import MODELS, ModelOptions, check_events
from single_search import search_history

CheckRunner = Callable[..., tuple[int, str]]
TWO_ADDS = "0 add 1; 0 add 2; "
BANK_PREFIX = "0 read {0 10, 1 0}; 0 transfer {:from 0, :to 1, :amount 3}; "


@pytest.fixture
def check_history_text(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> CheckRunner:
    """Checks operations written as `process f value`, one after the other; `?` ends one with info, `!` with fail."""

    def run(model: str, text: str, *arguments: str) -> tuple[int, str]:
        lines = ["{:process :nemesis, :type :info, :f :start}"]
        for spec in text.split(";"):
            process, function, value = spec.strip(" ?!").split(" ", 2)
            argument, _, value = value.rpartition(" -> ")
            argument = argument or ("nil" if function == "read" else value)
            outcome = "info" if "?" in spec else "fail" if "!" in spec else "ok"
            lines += [f"[{process} :invoke :{function} {argument}]", f"[{process} :{outcome} :{function} {value}]"]
        (tmp_path / "a.edn").write_text("\n".join(lines))
        code = main(["check", str(tmp_path / "a.edn"), "--model", *model.split(), *arguments])
        return code, " ".join("".join(capsys.readouterr()).split())

    return run


@pytest.mark.parametrize(
    ("model", "text", "code", "expected_output"),
    [
        ("set", TWO_ADDS + "1 add 3 ?; 2 add 4 ?; 0 read #{1 2 4}", 0, "VALID 5 operations"),
        ("set", "0 add :a; 0 add [1 2]; 0 read [:a]", 1, "does not hold [1 2] at the end"),
        ("set", TWO_ADDS + "0 add 3 !; 0 read [1 2 3]", 1, "holds 3, which nobody had added lines 8-9 process 0 read"),
        ("set", TWO_ADDS + "0 read [1 2 2]", 1, "holds 2 2 times"),
        ("set", "0 add 1; 0 read [1]; 1 add 1 ?; 0 read []", 1, "does not hold 1"),
        ("set", "0 add 1; 0 read [1]; 0 add 1; 0 read [1]", 0, ""),
        ("set", TWO_ADDS + "0 read [1 2]; 0 add 3", 3, "no read began after the last add"),
        ("set", TWO_ADDS + "0 read nil; 0 read [1 2]", 0, ""),
        ("set --consistency strong", TWO_ADDS + "0 read [2]; 0 read [1 2]", 1, "lacks 1 in a later read"),
        ("set", "0 add [:a 1]; 0 add [:b 1]; 0 read [:a nil] -> [:a [1]]; 0 read [:b nil] -> [:b []]", 1, "key :b: "),
        ("set-full", TWO_ADDS + "0 read [2]; 0 read [1 2]; 0 add 3", 0, "2 stable, 0 lost, 1 stale, 1 never read"),
        ("set-full --consistency strong", TWO_ADDS + "0 read [2]; 0 read [1 2]", 1, "lacks 1 in a later read"),
        ("set-full", "1 add 1 ?; 0 read [1]; 0 read []", 1, "lacks 1 in the last read"),
        ("set-full", "1 add 1 ?; 0 read []", 3, "no element was read"),
        ("counter", TWO_ADDS + "1 add 4 ?; 0 read 3; 0 read 7; 0 add -9; 0 read -2", 0, ""),
        ("counter", TWO_ADDS + "0 read 1; 0 read 3", 1, "counts 1; the additions so far allow 3 to 3"),
        ("counter --consistency eventual", TWO_ADDS + "0 read 1; 0 read 3", 0, ""),
        ("counter --consistency eventual", TWO_ADDS + "0 read 1", 1, "counts 1 at the end"),
        ("counter", TWO_ADDS + "0 add 4 !; 0 read 7", 1, "counts 7"),
        ("counter", TWO_ADDS + "0 read nil", 1, "which is not a number"),
        ("counter", "0 add 1", 3, "no read was answered"),
        ("mutex", "0 acquire nil; 1 acquire nil !; 0 release nil ?; 1 acquire nil", 0, ""),
        ("mutex", "0 acquire nil; 1 acquire nil", 1, "acquired while it was held"),
        ("mutex", "0 acquire nil; 0 release nil; 0 release nil", 1, "released while it was free"),
        ("mutex", "0 acquire [:a nil]; 1 acquire [:b nil]", 0, ""),
        ("bank", BANK_PREFIX + "0 read {0 7, 1 3}", 0, ""),
        ("bank", BANK_PREFIX + "0 read {0 7, 1 0}", 1, "add up to 7, not to 10 lines 2-3"),
        ("bank --total 0", BANK_PREFIX + "0 read {0 7, 1 3}", 1, "add up to 10, not to 0"),
        ("bank", BANK_PREFIX + "0 read {0 11, 1 -1}", 1, "account 1 is overdrawn"),
        ("bank --negative-balances", BANK_PREFIX + "0 read {0 11, 1 -1}", 0, ""),
        ("bank", BANK_PREFIX + "0 read {0 10, 1 nil}", 1, "balance of account 1 is nil"),
        ("bank", BANK_PREFIX + "0 read {0 7, 5 3}", 1, "account 5 is in no transfer"),
        ("long-fork", "0 write [[:w 1 1]]; 0 read [[:r 1 1] [:r 2 nil]]; 0 read [[:r 2 1] [:r 1 1]]", 0, ""),
        ("long-fork", "0 txn [[:r 1 1] [:r 2 nil]]; 0 txn [[:r 2 1] [:r 3 1] [:r 1 nil]]", 1, "long fork"),
        ("long-fork", "0 txn [[:w 1 1]]", 3, "no read of several keys"),
        ("long-fork", "0 txn [[:w 1 1]]; 0 txn [[:w 1 2]]", 2, "line 5: 1 has a second value"),
        ("register", "0 write 1; 0 read 2", 1, "not linearizable"),
        ("set", "0 put 1", 2, "line 2: set has no function 'put'; allowed: add, read"),
        ("set", "0 read 1", 2, "line 3: the value of this read is '1'; expected a list"),
        ("counter", "0 add :a", 2, "expected a whole number"),
        ("bank", '0 read {0 "6", 1 "4"}', 2, "expected balances that are whole numbers"),
        ("bank", "0 read {0 5.5, 1 4.5M}", 2, "expected balances that are whole numbers"),
        ("bank", '0 transfer {:from 0, :to 1, :amount "3"}', 2, "expected an amount that is a whole number"),
        ("counter", TWO_ADDS + '0 read "3"', 2, "line 7: the value of this read is"),
        ("rw-register --consistency strong-serializable", "0 txn [[:w 1 1]]; 1 txn [[:r 1 nil]]", 1, "realtime"),
        ("bank", "0 read [1 2]", 2, "expected a map"),
        ("counter --consistency strog", "0 add 1", 2, "did you mean 'strong'"),
        ("counter --total 0", "0 add 1", 2, "--total: does not apply to the model counter, only to bank"),
    ],
)
def test_history_file_gets_expected_verdict(
    check_history_text: CheckRunner, model: str, text: str, code: int, expected_output: str
) -> None:
    exit_code, output = check_history_text(model, text)
    assert (exit_code, expected_output in output) == (code, True), output
    if code != 2:
        (check_result,) = json.loads(check_history_text(model, text, "--json")[1])["checks"]
        assert check_result["verdict"] == {0: "valid", 1: "invalid", 3: "unknown"}[code]
        assert bool(check_result["evidence"]) == (code == 1)


@pytest.mark.parametrize("model", ["counter", "set", "set-full"])
def test_every_final_read_is_checked(model: str, tmp_path: Path) -> None:
    """Unmarked reads may be stale, wherever they are. Either event of a read may carry the mark."""
    complete, stale = (3, 1) if model == "counter" else ([1, 2], [1])
    for seed in range(40):
        random = Random(seed)
        reads = [(True, random.random() < 0.7) for _ in range(3)] + [(False, False)] * (model != "set-full")
        random.shuffle(reads)
        events: list[dict[str, Any]] = [
            {"process": 0, "type": kind, "f": "add", "value": value} for value in (1, 2) for kind in ("invoke", "ok")
        ]
        for is_final, is_complete in reads:
            read = {"process": random.randrange(2), "f": "read"}
            events += [read | {"type": "invoke"}, read | {"type": "ok", "value": complete if is_complete else stale}]
            events[random.choice((-1, -2))]["final?"] = is_final
        (tmp_path / "a.json").write_text(json.dumps(events))
        code = main(["check", str(tmp_path / "a.json"), "--model", model, "--consistency", "eventual"])
        assert code == int((True, False) in reads), seed


@pytest.mark.parametrize(("ending", "code"), [(":ok :value 5", 0), (":ok :value 3", 1), (":info", 0)])
def test_final_reads_may_differ_by_unanswered_add(ending: str, code: int, tmp_path: Path) -> None:
    add = "{:process 0 :type :invoke :f :add :value 5}\n"
    unanswered_read = "{:process 1 :type :invoke :f :read :final? true}\n"
    reads = "".join(f"{unanswered_read}{{:process 1 :f :read :type {end}}}\n" for end in (":ok :value 0", ending))
    command = ["check", str(tmp_path / "a.edn"), "--model", "counter", "--consistency", "eventual"]
    (tmp_path / "a.edn").write_text(add + reads)
    assert main(command) == code
    (tmp_path / "a.edn").write_text(add + unanswered_read)
    assert main(command) == 3


def test_cli_offers_every_model() -> None:
    assert tuple(sorted(check.WORKLOAD_MODELS)) == tuple(sorted(MODELS))


@pytest.mark.parametrize(("model", "update"), [("counter", "add"), ("cas-register", "write")])
def test_independent_keys_can_be_ordered_by_time(tmp_path: Path, model: str, update: str) -> None:
    rows = [(0, "invoke", update, 1, 5), (0, "ok", update, 1, 6), (1, "invoke", "read", None, 1)]
    rows.append((1, "ok", "read", 0 if model == "counter" else None, 2))
    events = [
        {"process": process, "type": kind, "f": function, "value": ["k", value], "time": timestamp}
        for process, kind, function, value, timestamp in rows
    ]
    (tmp_path / "a.json").write_text(json.dumps(events))
    command = ["check", str(tmp_path / "a.json"), "--model", model]
    assert [main(command + order_args) for order_args in ([], ["--order", "times"], ["--order", "lines"])] == [2, 0, 1]


def interleave_events(generator: Random, operations: list[tuple[str, Any, Any]]) -> list[RecordedEvent]:
    """Events of (function, argument, result), each in a process of its own; some fail or get no answer."""
    timed_events = []
    for process, (function, argument, result) in enumerate(operations):
        kind = generator.choices(("ok", "info", "fail"), (6, 1, 1))[0]
        timed_events.append((process + generator.random(), process, "invoke", function, UNSET, argument))
        timed_events.append((process + 1 + 3 * generator.random(), process, kind, function, UNSET, result))
    return [RecordedEvent(line, *event[1:]) for line, event in enumerate(sorted(timed_events), 1)]


def test_mutex_checker_agrees_with_linearizability_search() -> None:
    verdict_counts: Counter[bool] = Counter()
    cas_values_by_function = {"acquire": (None, 1), "release": (1, None)}
    for seed in range(600):
        generator = Random(seed)
        functions = [
            list(cas_values_by_function)[(index + (generator.random() < 0.15)) % 2]
            for index in range(generator.randint(2, 10))
        ]
        events = interleave_events(generator, [(function, None, None) for function in functions])
        cas_events = [event._replace(action="cas", value=cas_values_by_function[event.action]) for event in events]
        calls = sorted(events_to_calls(cas_events, "cas-register").get("", []), key=lambda call: call.start)
        is_invalid = search_history(calls, CAS_REGISTER)[0] is SearchAnswer.NO
        assert bool(check_events(events, "mutex", ModelOptions()).problems) == is_invalid, seed
        verdict_counts[is_invalid] += 1
    assert min(verdict_counts[True], verdict_counts[False]) > 100


def possible_visible_adds(events: list[RecordedEvent], read: RecordedEvent) -> Iterator[list[int]]:
    """Each choice of adds that a read may see: all that were acknowledged before it, and any that had begun."""
    invoke_lines = {event.process: event.line for event in events if event.type == "invoke"}
    adds = [
        add
        for add in events
        if add.action == "add" and add.type in ("ok", "info") and invoke_lines[add.process] < read.line
    ]
    certain_adds = [add.value for add in adds if add.type == "ok" and add.line < invoke_lines[read.process]]
    optional_adds = [add.value for add in adds if add.value not in certain_adds]
    return (
        certain_adds + list(subset)
        for count in range(len(optional_adds) + 1)
        for subset in combinations(optional_adds, count)
    )


@pytest.mark.parametrize("model", ["counter", "set-full"])
def test_strong_read_verdict_matches_brute_force(model: str) -> None:
    verdict_counts: Counter[bool] = Counter()
    for seed in range(400):
        generator = Random(seed)
        amounts = generator.sample([-3, -1, 1, 2, 4, 8], 5)
        read_index = generator.randint(0, 5)
        seen = [
            amount for index, amount in enumerate(amounts) if generator.random() < (0.85 if index < read_index else 0.1)
        ]
        operations: list[tuple[str, Any, Any]] = [("add", amount, amount) for amount in amounts]
        operations.insert(read_index, ("read", None, sum(seen) if model == "counter" else tuple(seen)))
        events = interleave_events(generator, operations)
        for read in (event for event in events if (event.action, event.type) == ("read", "ok")):
            choices = list(possible_visible_adds(events, read))
            is_invalid = bool(check_events(events, model, ModelOptions("strong")).problems)
            if model == "counter":  # only its bounds are checked, except at the end
                sums = set(map(sum, choices))
                assert is_invalid or min(sums) <= read.value <= max(sums), seed
                assert not is_invalid or read.value not in sums, seed
            else:
                assert is_invalid == (set(seen) not in map(set, choices)), seed
            verdict_counts[is_invalid] += 1
    assert min(verdict_counts[True], verdict_counts[False]) > 30


def test_long_fork_verdict_matches_brute_force() -> None:
    verdicts = set()
    for seed in range(200):
        generator = Random(seed)
        reads = [set(generator.sample(range(4), generator.randint(0, 4))) for _ in range(3)]
        values = [tuple(("r", key, 1 if key in seen else None) for key in range(4)) for seen in reads]
        events = [RecordedEvent(line, UNSET, "ok", "read", UNSET, value) for line, value in enumerate(values)]
        is_explained = any(all(seen == set(order[: len(seen)]) for seen in reads) for order in permutations(range(4)))
        assert check_events(events, "long-fork", ModelOptions()).verdict == ("valid" if is_explained else "invalid"), (
            seed
        )
        verdicts.add(is_explained)
    assert verdicts == {True, False}
