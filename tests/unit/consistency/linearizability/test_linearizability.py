"""The search for a linearization agrees with trying every order, and its counter-examples are small and still fail."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import chain, combinations, pairwise, permutations
from pathlib import Path
from random import Random
from typing import Any

import pytest
from brownout.cli.benchmarks import checking
from brownout.consistency.linearizability import histories
from brownout.consistency.linearizability.counter_examples import (
    drop_irrelevant_calls,
    drop_needless_sources,
    is_update_unobserved,
    shrink_counter_example,
)
from brownout.consistency.linearizability.keys import check_key, check_keys
from brownout.consistency.linearizability.models import (
    ANY_VALUE,
    CAS_REGISTER,
    ILLEGAL,
    KV_APPEND,
    UNSET,
    Call,
    SequentialModel,
)
from brownout.consistency.linearizability.search import KeySearch, SearchAnswer
from brownout.errors import UsageError
from hypothesis import given, settings
from hypothesis import strategies as st
from single_search import search_history
from thoroughness import quick_or_long


def is_linearizable_by_brute_force(calls: list[Call], model: SequentialModel) -> bool:
    """Every subset of the unknown calls, in every order that respects real time."""
    completed = [call for call in calls if call.end is not None]
    unknown = [call for call in calls if call.end is None]
    subsets = chain.from_iterable(combinations(unknown, size) for size in range(len(unknown) + 1))
    return any(_has_valid_order(completed + list(subset), model) for subset in subsets)


def _has_valid_order(calls: list[Call], model: SequentialModel) -> bool:
    return any(_is_valid_order(order, model) for order in permutations(calls))


def _is_valid_order(order: tuple[Call, ...], model: SequentialModel) -> bool:
    state = model.initial
    latest_start = -1
    for call in order:
        if call.end is not None and call.end < latest_start:
            return False
        latest_start = max(latest_start, call.start)
        state = model.step(state, call)
        if state is ILLEGAL:
            return False
    return True


VALUES = st.sampled_from(["a", "b", None])


@st.composite
def register_calls(draw: st.DrawFn) -> list[Call]:
    calls = []
    for index in range(draw(st.integers(1, 6))):
        start = draw(st.integers(0, 12))
        end = draw(st.one_of(st.none(), st.integers(start, 14), st.integers(start, start + 2)))
        action = draw(st.sampled_from(["read", "write", "cas", "mismatch"]))
        argument = (draw(VALUES), draw(VALUES)) if action in {"cas", "mismatch"} else draw(VALUES)
        result = draw(st.one_of(VALUES, st.just(UNSET))) if action == "mismatch" else draw(VALUES)
        calls.append(Call(start, end, action, argument, result, index))
    return [call for call in calls if call.end is not None or call.action != "mismatch"]


@st.composite
def append_calls(draw: st.DrawFn) -> list[Call]:
    calls = []
    for index in range(draw(st.integers(1, 5))):
        start = draw(st.integers(0, 10))
        end = draw(st.one_of(st.none(), st.integers(start, 12)))
        action = draw(st.sampled_from(["get", "put", "append"]))
        calls.append(Call(start, end, action, draw(st.sampled_from("xy")), draw(st.text("xy", max_size=3)), index))
    return calls


@settings(max_examples=quick_or_long(100, 600))
@given(register_calls())
def test_register_search_agrees_with_brute_force(calls: list[Call]) -> None:
    expected = is_linearizable_by_brute_force(calls, CAS_REGISTER)
    finding = check_key(calls, CAS_REGISTER)
    assert finding.answer is (SearchAnswer.YES if expected else SearchAnswer.NO)
    if not expected:
        assert not is_linearizable_by_brute_force(list(finding.counter_example), CAS_REGISTER), (
            "the counter-example must itself fail"
        )


@settings(max_examples=quick_or_long(60, 300))
@given(append_calls())
def test_append_search_agrees_with_brute_force(calls: list[Call]) -> None:
    assert check_key(calls, KV_APPEND).answer is (
        SearchAnswer.YES if is_linearizable_by_brute_force(calls, KV_APPEND) else SearchAnswer.NO
    )


def test_stale_read_gives_minimal_counter_example() -> None:
    calls = [
        Call(0, 1, "write", "old", None, "w1"),
        Call(1, 2, "read", None, "old", "r0"),
        Call(2, 3, "write", "new", None, "w2"),
        Call(4, 5, "read", None, "old", "stale"),
        Call(6, 7, "read", None, "new", "later"),
    ]
    finding = check_key(calls, CAS_REGISTER)
    assert finding.answer is SearchAnswer.NO and finding.culprit is not None and finding.culprit.source == "stale"
    assert [call.source for call in finding.counter_example] == ["w1", "w2", "stale"]
    assert drop_needless_sources(finding.counter_example, finding.culprit, CAS_REGISTER) == [*finding.counter_example]


@pytest.mark.parametrize("seed", range(20))
def test_wrong_mismatch_is_proven_by_the_last_write_alone(seed) -> None:
    """Such a cas may have seen any value, but none that was overwritten before it began."""
    random, calls = Random(seed), [Call(0, 1, "write", "first", None, "first")]
    for index in range(1, random.randint(2, 7)):
        write = Call(2 * index, 2 * index + 1, "write", f"v{index}", None, index)
        calls.append(random.choice([write, Call(2 * index, None, "cas", (None, f"v{index}"), None, index)]))
    calls += [Call(20, 21, "write", "last", None, "last"), Call(22, 23, "mismatch", ("last", "next"), UNSET, "wrong")]
    finding = check_key(calls, CAS_REGISTER)
    steps = drop_needless_sources(finding.counter_example, finding.culprit, CAS_REGISTER)
    assert [call.source for call in steps] == ["last", "wrong"]


def test_unknown_write_applies_at_most_once() -> None:
    unknown_write = Call(0, None, "write", "x", None)
    reads = [Call(1, 2, "read", None, None), Call(3, 4, "read", None, "x")]
    assert check_key([unknown_write, *reads], CAS_REGISTER).answer is SearchAnswer.YES
    second_effect = [Call(5, 6, "write", "y", None), Call(7, 8, "read", None, "x")]
    assert check_key([unknown_write, *reads, *second_effect], CAS_REGISTER).answer is SearchAnswer.NO


def test_search_handles_many_unknown_writes() -> None:
    unknown = [Call(index, None, "write", f"u{index}", None) for index in range(100)]
    completed = [
        Call(200, 201, "write", "a", None),
        Call(202, 203, "read", None, "u7"),
        Call(204, 205, "read", None, "u9"),
    ]
    assert check_key(unknown + completed, CAS_REGISTER).answer is SearchAnswer.YES
    assert check_key([*unknown, *completed, Call(206, 207, "read", None, "u7")], CAS_REGISTER).answer is SearchAnswer.NO


def test_search_over_step_limit_is_undecided() -> None:
    assert search_history(hard_to_search_calls(), CAS_REGISTER, 1000)[0] is SearchAnswer.OPEN


JEPSEN_LOG = """INFO  jepsen.util - 0\t:invoke\t:write\t1
INFO  jepsen.util - 0\t:ok\t:write\t1
INFO  jepsen.util - 1\t:invoke\t:cas\t[2 3]
INFO  jepsen.util - 1\t:fail\t:cas\t[2 3]
INFO  jepsen.util - 2\t:invoke\t:write\t3
INFO  jepsen.util - 2\t:info\t:write\t:timed-out
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 0\t:ok\t:read\t%s
"""
EDN_HISTORY = """{:process 0, :type :invoke, :f :append, :key "k", :value "a"}
{:process 0, :type :ok, :f :append, :key "k", :value "a"}
{:process 1, :type :invoke, :f :get, :key "k", :value nil}
{:process 1, :type :ok, :f :get, :key "k", :value "%s"}
"""


@pytest.mark.parametrize(("value", "exit_code"), [("1", 0), ("3", 0), ("2", 1)])
def test_jepsen_log_folder_is_checked(tmp_path: Path, value: str, exit_code: int) -> None:
    (tmp_path / "a.log").write_text(JEPSEN_LOG % value)
    (tmp_path / "linearizable.json").write_text('{"a.log": true}')
    assert histories.main([str(tmp_path)]) == exit_code


@pytest.mark.parametrize(("value", "exit_code"), [("a", 0), ("", 1)])
def test_edn_folder_is_checked(tmp_path: Path, value: str, exit_code: int) -> None:
    (tmp_path / "a.txt").write_text(EDN_HISTORY % value)
    (tmp_path / "linearizable.json").write_text('{"a.txt": true}')
    assert histories.main([str(tmp_path)]) == exit_code


@pytest.mark.parametrize(("folder", "exit_code"), [("good", 0), ("bad", 1)])
def test_good_and_bad_subfolders_are_checked(tmp_path: Path, folder: str, exit_code: int) -> None:
    for name in ("good", "bad"):
        (tmp_path / name).mkdir()
    read = "{:process 0, :type :invoke, :f :read} ; nothing was there\n {:process 0, :type :ok, :f :read, :value nil}"
    (tmp_path / folder / "a.edn").write_text(f"[{read}]")
    assert histories.main([str(tmp_path)]) == exit_code


def test_unreadable_folder_exits_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert histories.main([str(tmp_path)]) == 2
    (tmp_path / "linearizable.json").write_text('{"a.log": true}')
    (tmp_path / "a.log").write_text("nonsense\n")
    assert histories.main([str(tmp_path)]) == 2
    assert "a.log: line 1" in capsys.readouterr().err


def may_be_observed(call: Call, calls: list[Call], model: SequentialModel) -> bool:
    """Whether another call may have seen what this one made, or only this one explains a value that was seen.

    Not seen by a call that was over before, nor by one that came after another update for sure.
    """
    written_value = model.written_value(call)
    others = [other for other in calls if other is not call]
    for other in others:
        values = model.observed_values(other)
        matches = (
            any(written_value in value for value in values)
            if model.observes_substrings
            else written_value in values or ANY_VALUE in values
        )
        ended_before = other.end is not None and other.end < call.start
        is_overwritten = call.end is not None and any(
            update.action in model.overwrite_actions
            and update.end is not None
            and call.end < update.start
            and update.end < other.start
            for update in others
        )
        origins = [
            update
            for update in others
            if update.action not in model.read_actions and model.written_value(update) == written_value
        ]
        if matches and (not origins or not (ended_before or is_overwritten)):
            return True
    return False


@settings(max_examples=quick_or_long(100, 600))
@given(st.one_of(st.tuples(st.just(CAS_REGISTER), register_calls()), st.tuples(st.just(KV_APPEND), append_calls())))
def test_counter_example_is_minimal(case: tuple[SequentialModel, list[Call]]) -> None:
    model, calls = case
    finding = check_key(calls, model)
    counter_example = list(finding.counter_example)
    assert finding.is_minimal
    assert bool(counter_example) is (finding.answer is SearchAnswer.NO)
    assert not counter_example or not is_linearizable_by_brute_force(counter_example, model)
    for call in counter_example:
        rest = [other for other in counter_example if other is not call]
        if call.action in model.read_actions or not may_be_observed(call, counter_example, model):
            assert is_linearizable_by_brute_force(rest, model), f"{call} could have been left out"


@settings(max_examples=quick_or_long(100, 600))
@given(st.one_of(st.tuples(st.just(CAS_REGISTER), register_calls()), st.tuples(st.just(KV_APPEND), append_calls())))
def test_removable_calls_never_cause_violation(case: tuple[SequentialModel, list[Call]]) -> None:
    model, calls = case
    if not is_linearizable_by_brute_force(calls, model):
        return
    for call in calls:
        rest = [other for other in calls if other is not call]
        if call.action in model.read_actions or is_update_unobserved(call, calls, model):
            assert is_linearizable_by_brute_force(rest, model), f"without {call} it fails, and with it does not"


@settings(max_examples=quick_or_long(60, 300))
@given(register_calls(), st.integers(1, 4))
def test_resumed_search_matches_uninterrupted_search(calls: list[Call], slice_steps: int) -> None:
    history = drop_irrelevant_calls(sorted(calls, key=lambda call: call.start), CAS_REGISTER)
    resumable = KeySearch(history, CAS_REGISTER)
    while resumable.resume(slice_steps) is SearchAnswer.OPEN:
        assert resumable.step_count < 100_000
    assert (resumable.answer, resumable.step_count) == search_history(history, CAS_REGISTER)


def hard_to_search_calls(write_count: int = 40) -> list[Call]:
    """Writes that are all concurrent, and two reads that want to be last: too many orders to try in a few steps.

    Each write may be what the failed cas found, so that none is idle.
    """
    calls = [Call(index, 1000, "write", index, None) for index in range(write_count)]
    calls.append(Call(900, 1000, "mismatch", ("x", "y"), UNSET))
    return [*calls, Call(1001, 1002, "read", None, 1), Call(1003, 1004, "read", None, 2)]


def test_hard_key_does_not_starve_others() -> None:
    stale = [Call(0, 1, "write", "a", None), Call(2, 3, "write", "b", None), Call(4, 5, "read", None, "a")]
    valid = [Call(0, 1, "write", "a", None), Call(2, 3, "read", None, "a")]
    calls_by_key = {
        "hard": hard_to_search_calls(),
        "fine": valid,
        "stale": stale,
        "harder": hard_to_search_calls(60),
        "last": valid,
    }
    findings = check_keys(calls_by_key, CAS_REGISTER, step_budget=20_000)
    assert {key: finding.answer for key, finding in findings.items()} == {
        "hard": SearchAnswer.OPEN,
        "fine": SearchAnswer.YES,
        "stale": SearchAnswer.NO,
        "harder": SearchAnswer.OPEN,
        "last": SearchAnswer.YES,
    }
    assert sum(finding.step_count for finding in findings.values()) <= 20_000
    assert findings["hard"].step_count > 5_000 and findings["harder"].step_count > 5_000, (
        "the rest is for those who need it"
    )


def test_long_key_finishes_in_later_round() -> None:
    many_writes = [Call(2 * index, 2 * index + 1, "write", index, None) for index in range(10_000)]
    calls_by_key = {"a": many_writes, "b": [*many_writes, Call(30_000, 30_001, "read", None, 5)]}
    findings = check_keys(calls_by_key, CAS_REGISTER)
    assert (findings["a"].answer, findings["b"].answer) == (SearchAnswer.YES, SearchAnswer.NO)
    first, *_, last = findings["b"].counter_example
    assert len(findings["b"].counter_example) == 3 and first.argument == last.result == 5


def test_shrinking_at_limit_returns_failing_subset() -> None:
    writes = [Call(2 * index, 2 * index + 1, "write", index, None, index) for index in range(200)]
    stale = Call(1000, 1001, "read", None, 7, "stale")
    counter_example, is_minimal = shrink_counter_example([*writes, stale], stale, CAS_REGISTER, step_budget=200)
    assert (
        not is_minimal
        and len(counter_example) > 3
        and search_history(counter_example, CAS_REGISTER)[0] is SearchAnswer.NO
    )
    counter_example, is_minimal = shrink_counter_example([*writes, stale], stale, CAS_REGISTER)
    assert is_minimal and len(counter_example) == 3 and counter_example[0].source == 7 and counter_example[-1] is stale


def test_unobserved_appends_do_not_slow_search() -> None:
    unknown_appends = [Call(index, None, "append", f"<{index}>", None) for index in range(60)]
    observed = [Call(100, 101, "append", "x", None), Call(102, 103, "get", None, "<7>x")]
    assert check_key([*unknown_appends, *observed], KV_APPEND, 1000).answer is SearchAnswer.YES
    finding = check_key([*unknown_appends, *observed, Call(104, 105, "get", None, "x<7>", "turned")], KV_APPEND, 1000)
    assert finding.answer is SearchAnswer.NO and finding.culprit is not None and finding.culprit.source == "turned"


def test_culprit_is_failing_call_among_ties() -> None:
    calls = [
        Call(0, 1, "write", "a", None, "write"),
        Call(2, 5, "read", None, "a", "fine"),
        Call(3, 5, "read", None, "wrong", "wrong"),
        Call(4, 5, "read", None, "odd", "odd"),
    ]
    finding = check_key(calls, CAS_REGISTER)
    assert [call.source for call in finding.counter_example] == ["wrong"]


@pytest.mark.parametrize("seed", range(3))
def test_benchmark_histories_are_concurrent_and_valid(seed: int) -> None:
    calls_by_key = checking.generate_history(seed, operation_count=3000, key_count=5)
    assert sum(map(len, calls_by_key.values())) == 3000
    overlap_count = sum(
        second.start < first.end
        for calls in calls_by_key.values()
        for first, second in pairwise(sorted(calls, key=lambda call: call.start))
        if first.end is not None
    )
    assert overlap_count > 1000
    assert {finding.answer for finding in check_keys(calls_by_key, CAS_REGISTER).values()} == {SearchAnswer.YES}
    checking.plant_stale_read(calls_by_key[2])
    findings = check_keys(calls_by_key, CAS_REGISTER)
    assert [key for key, finding in findings.items() if finding.answer is not SearchAnswer.YES] == [2]
    assert findings[2].answer is SearchAnswer.NO and findings[2].is_minimal
    names = [call.source for call in findings[2].counter_example]
    assert names[-1] == "stale" and len(names) <= 4


def test_ten_busy_clients_fit_step_budget() -> None:
    """A look that fits is placed at once; to try it in each later place as well would double the search each time."""
    calls_by_key = checking.generate_history(1, operation_count=4000, client_count=10, key_count=1)
    (finding,) = check_keys(calls_by_key, CAS_REGISTER, 200_000).values()
    assert finding.answer is SearchAnswer.YES


def is_linearizable_by_wing_gong(calls: list[Call], model: SequentialModel) -> bool:
    """Wing and Gong's search and nothing else: every call that may come next is tried from every state."""
    completed = frozenset(index for index, call in enumerate(calls) if call.end is not None)
    visited = set()
    stack: list[tuple[frozenset[int], Any]] = [(frozenset(), model.initial)]
    while stack:
        linearized, state = stack.pop()
        if completed <= linearized:
            return True
        if (linearized, state) in visited:
            continue
        visited.add((linearized, state))
        first_end = min(calls[index].end or 0 for index in completed - linearized)
        for index, call in enumerate(calls):
            if index not in linearized and call.start <= first_end:
                next_state = model.step(state, call)
                if next_state is not ILLEGAL:
                    stack.append((linearized | {index}, next_state))
    return False


TEXT_ACTIONS = ("get", "get", "append", "append", "put")
REGISTER_ACTIONS = ("read", "read", "write", "cas", "mismatch")


def random_history(rng: Random, model: SequentialModel) -> list[Call]:
    """What clients of one key saw, each operation at an instant of its own; in half of them one result is wrong."""
    client_count, value_count = rng.randint(2, 5), rng.choice((2, 4, 99))
    is_append_model = model is KV_APPEND
    spans = []
    free_at = [0] * client_count
    for number in range(rng.randint(5, 22)):
        client = number % client_count
        start = free_at[client] + rng.randint(1, 4)
        free_at[client] = end = start + rng.randint(1, 12)
        spans.append((rng.randint(start, end), number, start, None if rng.random() < 0.06 else end))
    state: Any = model.initial
    calls = []
    for _, number, start, end in sorted(spans, key=lambda span: span[:2]):
        value: Any = f"<{number % value_count}>" if is_append_model else number % value_count
        action = rng.choice(
            ("get", "get", "append", "append", "put")
            if is_append_model
            else ("read", "read", "write", "cas", "mismatch")
        )
        if action in ("cas", "mismatch"):
            value = (state if action == "cas" else "else", value)
            action = "mismatch" if value[0] != state else "cas"
        result = state if action in model.read_actions else None
        if end is None and action == "mismatch":
            continue
        calls.append(
            Call(start, end, action, value, result if rng.random() < 0.9 or action != "mismatch" else UNSET, number)
        )
        if end is not None or rng.random() < 0.5:
            state = state if action in model.read_actions else model.step(state, calls[-1])
    read_indexes = [
        index for index, call in enumerate(calls) if call.action in ("get", "read") and call.end is not None
    ]
    if len(read_indexes) > 1 and rng.random() < 0.5:
        index, other_index = rng.sample(read_indexes, 2)
        calls[index] = replace(calls[index], result=calls[other_index].result)
    return calls


@pytest.mark.parametrize("model", [CAS_REGISTER, KV_APPEND], ids=["register", "text"])
def test_search_optimizations_keep_verdicts(model: SequentialModel) -> None:
    verdicts = Counter()
    for seed in range(quick_or_long(350, 1500)):
        calls = random_history(Random(seed), model)
        expected = is_linearizable_by_wing_gong(calls, model)
        finding = check_key(calls, model)
        assert finding.answer is (SearchAnswer.YES if expected else SearchAnswer.NO), f"seed {seed}"
        if not expected:
            assert not is_linearizable_by_wing_gong(list(finding.counter_example), model), f"seed {seed}"
        verdicts[expected] += 1
    assert min(verdicts.values()) > quick_or_long(30, 150), "both verdicts are met often"


def test_benchmark_measures_folder_of_histories(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no histories; --histories takes the folder test_data/kv"):
        checking.measure_history_folder(tmp_path)
    for name in ("c01-bad", "c01-ok"):
        (tmp_path / f"{name}.txt").write_text(EDN_HISTORY % ("" if name.endswith("-bad") else "a"))
    assert checking.measure_history_folder(tmp_path).samples == 2
    (tmp_path / "c50-ok.txt").write_text(EDN_HISTORY % "")
    with pytest.raises(AssertionError, match="c50-ok.txt was judged no"):
        checking.measure_history_folder(tmp_path)
