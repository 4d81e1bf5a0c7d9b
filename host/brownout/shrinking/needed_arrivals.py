"""Finds by trials which messages a story may leave out, of those that have arrived without a step that names them.

A trial loses these messages. They are needless only if it has the same finding, and all other turns change the same
values as before. Otherwise the losses themselves might have broken the rule, in another way than the story tells.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace

from ..execution.steps.injector import StepInjector
from ..execution.steps.post import Letter
from ..util.ddmin import minimal_failing_subset
from .endings import Draft
from .trials import StepTrials
from .watch import Line, StepWatch

# The trials after the first may add this share to the work so far. To start Brownout and to report counts as work too.
WORK_SHARE, START_CALLS = 0.1, 15_000
# Whole sorts of messages are tried first, and single ones last.
SORTERS: Sequence[Callable[[Line], Hashable]] = (
    lambda line: bool(line.changed_names or line.has_changed_timers),
    lambda line: line.turn.received and line.turn.received.kind,
    lambda line: line.turn.board,
    lambda line: line.turn.received and line.turn.received.sender,
    id,
)


class ArrivalTrials:
    """The trials that find which arrivals one counterexample needs.

    watch: has seen the draft fail with this sentence. Its lines end with the violation, or with the steps.
    """

    def __init__(self, draft: Draft, trials: StepTrials, watch: StepWatch, sentence: str) -> None:
        self._draft, self._watch, self._sentence = draft, watch, sentence
        max_calls = WORK_SHARE * (trials.call_count + START_CALLS)
        self._trials = replace(trials, absences=None, call_count=0, max_calls=max_calls)
        self._passing: set[frozenset[int]] = set()  # the ids of lines without which the failure was not the same

    def find_needed(self, arrivals: list[Line]) -> list[Line]:
        """Those of the arrivals that are left when the others have been seen to be needless."""
        needed = arrivals
        for find_sort in SORTERS:
            needed = self._leave_out_sorts(arrivals, needed, find_sort)
        return needed

    def _leave_out_sorts(
        self, arrivals: list[Line], needed: list[Line], find_sort: Callable[[Line], Hashable]
    ) -> list[Line]:
        def select(sorts: Iterable[Hashable]) -> list[Line]:
            kept_sorts = set(sorts)
            return [line for line in needed if find_sort(line) in kept_sorts]

        def fails(sorts: list[Hashable]) -> bool:
            return self._fails_without(frozenset(map(id, arrivals)).difference(map(id, select(sorts))))

        all_sorts = list(dict.fromkeys(map(find_sort, needed)))
        return select(minimal_failing_subset(all_sorts, fails, lambda: self._trials.is_exhausted))

    def _fails_without(self, line_ids: frozenset[int]) -> bool:
        if line_ids in self._passing:
            return False
        kept_lines = [line for line in self._watch.lines if id(line) not in line_ids]
        kept_letters = {_identify(line.turn.received) for line in kept_lines if line.turn.received}
        watch = StepWatch(self._draft.campaign)

        def prepare(injector: StepInjector) -> None:
            watch.attach(injector)
            injector.leader.may_arrive_unnamed = lambda letter: _identify(letter) in kept_letters

        campaign, has_ending = self._draft.campaign, self._draft.needs_ending
        failure = self._trials.run(campaign, has_ending=has_ending, is_patient=True, on_injector=prepare)
        if failure is not None and self._trials.rule.find_in(failure.check) == self._sentence:
            expected, seen = self._list_effects(kept_lines), self._list_effects(watch.lines)
            if expected == (seen if has_ending else seen[: len(expected)]):
                return True
        self._passing.add(line_ids)
        return False

    def _list_effects(self, lines: Iterable[Line]) -> list[Hashable]:
        effects: list[Hashable] = []
        for line in lines:
            names = tuple(self._watch.list_own_changes(line))
            if names or line.stop or line.turn.stored or line.answered:
                effects.append((line.turn.board, line.at_ns, names, line.stop, len(line.answered)))
        return effects


def _identify(letter: Letter) -> Hashable:
    """What stays the same in a trial that has lost other messages."""
    return letter.link, letter.kind, letter.sent_ns, repr(letter.content)
