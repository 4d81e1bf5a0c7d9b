"""Reduces a non-linearizable history to a small part that still fails. This module must not judge a history."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from .models import ANY_VALUE, Call, SequentialModel
from .search import KeySearch, SearchAnswer

MAX_SHRINK_STEPS = 1_000_000  # about 4 s for all failing keys; calls not removed by then stay in the counter-examples
MAX_CALLS_FOR_SOURCES, SOURCE_STEPS = 200, 20_000


def drop_irrelevant_calls(history: Sequence[Call], model: SequentialModel) -> list[Call]:
    """Removes calls that cannot change the result: unfinished reads, and unfinished updates that no call can have seen.

    Such an update can always be treated as if it never happened, and no other call needs its value. Without pruning, a
    broker that was down for a second leaves dozens of unfinished writes, each of which doubles the search.
    """
    history = [call for call in history if call.end is not None or call.action not in model.read_actions]
    unfinished = [call for call in history if call.end is None]
    if not unfinished:
        return history
    observed = _ObservedValues(model, (call for call in history if call.end is not None))
    needed_ids: set[int] = set()
    has_grown = True
    while has_grown:
        has_grown = False
        for call in unfinished:
            if id(call) not in needed_ids and observed.may_have_observed(call):
                needed_ids.add(id(call))
                observed.add_call(call)
                has_grown = True
    return [call for call in history if call.end is not None or id(call) in needed_ids]


class _ObservedValues:
    """Counts the values that a set of calls has observed."""

    def __init__(self, model: SequentialModel, calls: Iterable[Call]) -> None:
        self._model = model
        self._counts: Counter[Any] = Counter()
        for call in calls:
            self.add_call(call)

    def add_call(self, call: Call) -> None:
        self._counts.update(self._model.observed_values(call))

    def remove_call(self, call: Call) -> None:
        for value in self._model.observed_values(call):
            self._counts[value] -= 1
            if not self._counts[value]:
                del self._counts[value]

    def may_have_observed(self, update: Call) -> bool:
        """True if one of these calls may have seen the value of `update`."""
        value = self._model.written_value(update)
        if self._model.observes_substrings:
            return any(value in observed for observed in self._counts)
        return value in self._counts or ANY_VALUE in self._counts


def shortest_failing_prefix(
    failed_search: KeySearch, model: SequentialModel, step_budget: int
) -> tuple[list[Call], Call, bool]:
    """Finds the first moment at which a history fails.

    Returns (the calls up to then, the call that ends then, whether the steps sufficed to be sure). Calls that end later
    count as unfinished. The failed search already got past every end before its furthest one.
    """
    history = failed_search.history
    ends = sorted((call.end, index) for index, call in enumerate(history) if call.end is not None)
    low, high, is_certain = 0, len(ends) - 1, True
    if failed_search.furthest_end is not None:
        end = history[failed_search.furthest_end.index].end
        assert end is not None
        low = bisect_left(ends, (end, failed_search.furthest_end.index))
    guess = low
    if failed_search.pruner.impossible_call is not None:
        index = next(index for index, call in enumerate(history) if call is failed_search.pruner.impossible_call)
        high = bisect_left(ends, (history[index].end, index))
        guess = high - 1
    stride = 1
    while low < high:
        guess = max(low, min(guess, high - 1))
        search = KeySearch(drop_irrelevant_calls(_history_prefix_until(history, *ends[guess]), model), model)
        answer = search.resume(max(0, step_budget))
        step_budget -= search.step_count + len(search.history)
        is_certain = is_certain and answer is not SearchAnswer.OPEN
        if answer is SearchAnswer.NO:
            high = guess
            guess = (low + high) // 2
        else:
            low = guess + 1
            guess, stride = guess + stride, 2 * stride
    end, index = ends[high]
    return _history_prefix_until(history, end, index), history[index], is_certain


def _history_prefix_until(history: Sequence[Call], end: int, end_index: int) -> list[Call]:
    prefix = []
    for index, call in enumerate(history):
        if call.start <= end:
            keeps_end = call.end is None or (call.end, index) <= (end, end_index)
            prefix.append(
                call if keeps_end else Call(call.start, None, call.action, call.argument, call.result, call.source)
            )
    return prefix


def shrink_counter_example(
    calls: list[Call], culprit: Call, model: SequentialModel, step_budget: int = MAX_SHRINK_STEPS
) -> tuple[list[Call], bool]:
    """Removes calls while the rest still fails. Returns the rest, and whether the steps sufficed to make it minimal.

    It removes only reads, and updates that no remaining call has seen. A linearizable history stays linearizable
    without those, so the rest proves that the whole history is wrong. Larger chunks are tried first, and later calls
    before earlier ones, because reads follow the updates that they read. Single calls are tried in time order, so that
    the last of several updates to the same value stays.
    """
    remaining = list(calls)
    observed = _ObservedValues(model, remaining)
    chunk_size = max(1, len(remaining) // 2)
    while True:
        has_shrunk = False
        chunks = [remaining[max(0, end - chunk_size) : end] for end in range(len(remaining), 0, -chunk_size)]
        for chunk in chunks if chunk_size > 1 else reversed(chunks):
            removed = _remove_unobserved_calls(chunk, culprit, model, observed)
            if (
                not removed
                and chunk_size == 1
                and chunk[0] is not culprit
                and _is_redundant_update(chunk[0], remaining, model)
            ):
                removed = chunk
                observed.remove_call(chunk[0])
            # the cost of this attempt, in search steps
            step_budget -= 1 + len(remaining) // 8 if chunk_size == 1 else 1
            if removed:
                removed_ids = {id(call) for call in removed}
                candidate = [call for call in remaining if id(call) not in removed_ids]
                search = KeySearch(candidate, model)
                search.resume(max(0, step_budget))
                step_budget -= search.step_count + len(candidate)  # setting up a call takes about as long as a step
                if search.answer is SearchAnswer.NO:
                    remaining, has_shrunk = candidate, True
                else:
                    for call in removed:
                        observed.add_call(call)
            if step_budget <= 0:
                return remaining, False
        if chunk_size > 1:
            chunk_size //= 2
        elif not has_shrunk:
            return remaining, True


def drop_needless_sources(calls: Sequence[Call], culprit: Call | None, model: SequentialModel) -> list[Call]:
    """For a register: also leaves out the calls that only explain where a value came from.

    After cas(a, b), cas(b, c) and cas(c, d), a read of c is wrong however b got there. So each update that is left out
    is replaced by a write of its value that may happen at any time, and the rest has to fail all the same.
    """
    remaining, stand_ins = list(calls), list[Call]()
    for call in calls if len(calls) <= MAX_CALLS_FOR_SOURCES else ():
        others = [other for other in remaining if other is not call]
        new_stand_ins = [
            *_drop_used_source(stand_ins, call, others, model),
            *_choose_stand_in(call, [*stand_ins, *others], model),
        ]
        if call is not culprit and KeySearch([*new_stand_ins, *others], model).resume(SOURCE_STEPS) is SearchAnswer.NO:
            remaining, stand_ins = others, new_stand_ins
    return remaining


def _drop_used_source(
    stand_ins: Sequence[Call], call: Call, others: Sequence[Call], model: SequentialModel
) -> list[Call]:
    """A cas that ended before all others began has replaced the value that it found, so none of them has seen it."""
    is_first = call.end is not None and all(call.end < other.start for other in others)
    replaced = model.observed_values(call) if is_first and call.action not in model.read_actions else ()
    named = {value for other in others for value in model.observed_values(other)}
    used = next((one for one in stand_ins if model.written_value(one) in {*replaced} - named), None)
    return [one for one in stand_ins if one is not used]


def _choose_stand_in(call: Call, others: Sequence[Call], model: SequentialModel) -> list[Call]:
    """A cas that did not match may have seen any value, so a write at any time would always explain it."""
    if call.action in model.read_actions:
        return []
    # Without any source, a read of this value would fail for the wrong reason.
    if any(model.written_value(call) in model.observed_values(other) for other in others):
        return loosen_update(call, model)
    if is_update_unobserved(call, others, model):
        return []
    # An unanswered update whose value nobody names shows the reader nothing, but it may still have happened.
    return [call] if call.end is None else loosen_update(call, model)


def loosen_update(call: Call, model: SequentialModel) -> list[Call]:
    """A write of the same value that may happen at any time, or never. A read needs none."""
    return [] if call.action in model.read_actions else [Call(0, None, "write", model.written_value(call), None, None)]


def _remove_unobserved_calls(
    chunk: list[Call], culprit: Call, model: SequentialModel, observed: _ObservedValues
) -> list[Call]:
    """Returns the calls of a chunk that may be removed together, and removes their observations from `observed`."""
    removed = []
    for call in reversed(chunk):
        if call is culprit:
            continue
        observed.remove_call(call)
        if call.action in model.read_actions or not observed.may_have_observed(call):
            removed.append(call)
        else:
            observed.add_call(call)
    return removed


def _is_redundant_update(update: Call, calls: Sequence[Call], model: SequentialModel) -> bool:
    """True if no call can have seen this update, and another update makes the same value."""
    value = model.written_value(update)
    return is_update_unobserved(update, calls, model) and any(
        call is not update and call.action not in model.read_actions and model.written_value(call) == value
        for call in calls
    )


def is_update_unobserved(update: Call, calls: Sequence[Call], model: SequentialModel) -> bool:
    """True if no call can have seen this particular update.

    That holds if each call that saw its value ended before the update began, or began after a later update replaced it.
    """
    others = [call for call in calls if call is not update]
    update_end = math.inf if update.end is None else update.end
    later_updates = (call for call in others if call.action in model.overwrite_actions and call.start > update_end)
    overwritten_at = min((call.end for call in later_updates if call.end is not None), default=math.inf)
    return all(
        (call.end is not None and call.end < update.start)
        or call.start > overwritten_at
        or not _ObservedValues(model, (call,)).may_have_observed(update)
        for call in others
    )
