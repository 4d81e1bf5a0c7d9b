"""Shrinks a failing timetable of an application: a campaign with `on_time`, whose [chance] fixes its seed.

One simulation tells whether a candidate fails, but it costs about a second. So each step tries few candidates, and the
steps that save the most come first. A fault that was aimed at something that the boards did by themselves loses its
aim if an earlier one goes. So the last faults are also moved to where the boards first do the same thing.

Each candidate keeps the user's limits, and one request if it had any. So the mended program passes the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import NamedTuple

from ...checkers import find_violated_check
from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.planner import Plan, plan
from ...config.campaign.shared_state import BoardInput
from ...config.campaign.workload import PlannedOperation
from ...config.rig.file import Rig
from ...errors import RigError, UsageError
from ...history.observation_log import LoggedValue
from ...history.observation_reports import PLAIN_TEXT_KEY
from ...history.types import History
from ...labs.simulated.flash import BLOCK_BYTES
from ...labs.simulated.runs import Simulated, simulate
from ...protocols.hooks import OBSERVED_EVENT
from ...shrinking.explicit import FailedRun, make_explicit_campaign, make_planned_campaign
from ...util.ddmin import minimal_failing_subset
from ..timetables import make_timetable
from .failure_oracle import FailureOracle
from .shrinker import campaign_size

BOOT_EFFORT = 200  # a boot costs about as much as so many calls of the simulator
MAX_EFFORT = 200_000  # about 40 seconds of a processor
RESTATING_TRIES = 3
LAST_MARGIN_S = 0.25  # of a campaign, after its last step
FIRST_STEP_S = 1.5  # no fault is moved to before this time
MAX_GAP_S = 2.5  # an idle time that is longer is tried with this length
SHORT_FAULT_S = 0.3
# (how many of the last faults, how many of the writes before them), in the order in which they are tried
LAST_ROUNDS = ((1, 3), (2, 3), (3, 3), (1, 100), (3, 100), (5, 100))
OTHER_OPERATIONS = (0, 1, -1)  # a cut in a save is also tried after the flash operation that is so many later
SCENE_START_S, SCENE_GAP_S, MAX_SCENE_S = 0.5, 0.7, 5.0  # of those writes
MAX_MOVED_FAULTS = 3
MAX_CUE_AGE_S = 1.0  # a fault that begins later after a change was not aimed at it

Step = FaultSpec | PlannedOperation | BoardInput


class Change(NamedTuple):
    """Of one observed value. at_s: on the campaign's clock. what: its name, and whether it is true now."""

    at_s: float
    board: str
    what: tuple[str, bool]


def measure_effort(simulated: Simulated) -> int:
    """What a run has cost, in calls of the simulator."""
    return simulated.calls + BOOT_EFFORT * sum(event.kind == "boot" for event in simulated.history.events)


def iter_timetables(run: FailedRun, run_plan: Plan) -> Iterator[Campaign]:
    """The run of an application as a timetable. Unless it was one, that is another run, which may need another seed."""
    assert run_plan.under_test is not None
    if run_plan.under_test.on_time:
        yield replace(make_planned_campaign(run, run_plan), chance={"seed": run_plan.seed})
    elif run_plan.under_test.is_application and run_plan.rung == "sim":
        listed = make_explicit_campaign(run, run_plan)
        timetable = make_timetable(listed).doing(listed.workload.operations)
        yield from (replace(timetable, chance={"seed": run_plan.seed + more}) for more in range(RESTATING_TRIES))


def shrink_with_oracle(
    campaign: Campaign, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> bool:
    """Leaves the result in `oracle.smallest`. False if the campaign does not violate the check."""

    def on_smaller(smaller: Campaign) -> None:
        oracle.record_smallest(smaller)
        progress("fewer steps", campaign_size(smaller))

    shrinker = TimetableShrinker(campaign, oracle.rig, oracle.check, MAX_EFFORT)
    shrinker.on_try, shrinker.on_smaller = oracle.count_simulation, on_smaller
    shrinker.is_out_of_time = lambda: oracle.is_out_of_time
    return shrinker.run()


class TimetableShrinker:
    """Makes a timetable smaller for as long as it fails the same check.

    `campaign` is the smallest so far.
    """

    def __init__(self, campaign: Campaign, rig: Rig, check: str, max_effort: int) -> None:
        self.campaign = campaign
        self.on_try: Callable[[], None] = lambda: None
        self.on_smaller: Callable[[Campaign], None] = lambda _campaign: None
        self.is_out_of_time: Callable[[], bool] = lambda: False
        self._rig, self._check, self._effort_left = rig, check, max_effort
        self._passing: set[str] = set()  # the candidates that have been tried in vain
        self._history: History | None = None  # of the run of `campaign`
        self._violation_s: float | None = None

    def run(self) -> bool:
        """False if the campaign does not violate the check."""
        if not self._try(self.campaign):
            return False
        self._drop_steps_after_violation()
        self._drop_first_steps()
        self._remove_steps(FaultSpec)
        self._move_last_faults()
        self._drop_steps_after_violation()
        self._remove_steps(PlannedOperation, BoardInput)
        self._remove_repeats()
        self._remove_steps(FaultSpec)
        self._close_gaps()
        self._simplify_faults()
        self._remove_steps(PlannedOperation, BoardInput)
        return True

    # Tries.

    def should_stop(self) -> bool:
        return self._effort_left <= 0 or self.is_out_of_time()

    def _simulate(self, campaign: Campaign) -> Simulated | None:
        self.on_try()
        try:
            simulated = simulate(plan(campaign, self._rig, 1), self._rig, traced=False, checked=False)
        except (RigError, UsageError):
            return None
        self._effort_left -= measure_effort(simulated)
        return simulated

    def _try(self, candidate: Campaign) -> bool:
        """Takes the candidate if it fails."""
        lacks_requests = bool(self.campaign.workload.operations) and not candidate.workload.operations
        if lacks_requests or repr(candidate) in self._passing or self.should_stop():
            return False
        if candidate == self.campaign and self._history is not None:
            return True
        simulated = self._simulate(candidate)
        if simulated is None or (check := find_violated_check(simulated.history, self._check)) is None:
            self._passing.add(repr(candidate))
            return False
        self.campaign, self._history = candidate, simulated.history
        at_s = check.first.get("at_s") if check.first else None
        self._violation_s = None if at_s is None else at_s - simulated.history.manifest["began_ns"] / 1e9
        self.on_smaller(candidate)
        return True

    def _try_steps(self, steps: Sequence[Step]) -> bool:
        return self._try(_with_steps(self.campaign, steps))

    # Fewer steps.

    def _drop_steps_after_violation(self) -> None:
        """What comes before an end is the same run. A finding of the last state has no such end, so it tries some."""
        if (violation_s := self._violation_s) is not None:
            self._try_steps([step for step in _list_steps(self.campaign) if _time_s(step) <= violation_s])
        starts_s = sorted({fault.at_s for fault in self.campaign.faults})
        low, high = 1, len(starts_s)
        while low < high and len(starts_s) > MAX_MOVED_FAULTS:
            middle = (low + high) // 2
            if self._try_steps([step for step in _list_steps(self.campaign) if _time_s(step) < starts_s[middle]]):
                high = middle
            else:
                low = middle + 1

    def _drop_first_steps(self) -> None:
        """Most bugs need only the last faults. They move to the front, which makes all later tries cheap.

        They then meet other timers and other flash contents, so each such campaign is tried in a few variants.
        """
        for steps in _iter_last_rounds(_list_steps(self.campaign)):
            if any(map(self._try, _iter_variants(_with_steps(self.campaign, steps)))):
                return

    def _remove_steps(self, *kinds: type) -> None:
        steps = _list_steps(self.campaign)
        others = [step for step in steps if not isinstance(step, kinds)]
        removable = [step for step in steps if isinstance(step, kinds)]
        if removable and not self._try_steps(others):
            minimal_failing_subset(removable, lambda subset: self._try_steps([*others, *subset]), self.should_stop)

    def _remove_repeats(self) -> None:
        for index, operation in enumerate(self.campaign.workload.operations):
            if operation.again:
                operations = list(self.campaign.workload.operations)
                operations[index] = replace(operation, again={})
                self._try(self.campaign.doing(operations))

    def _move_last_faults(self) -> None:
        """Aims the last few faults at the first change like theirs in a run without any, on whichever board."""
        if len(self.campaign.faults) < 2 or self._history is None or self.should_stop():
            return
        steps, faults, changes = _list_steps(self.campaign), self.campaign.faults, _list_changes(self._history)
        calm_steps = [step for step in steps if not isinstance(step, FaultSpec)]
        calm = changes and self._simulate(replace(_with_steps(self.campaign, calm_steps), duration_s=faults[-1].at_s))
        for first in reversed(faults[1:][-MAX_MOVED_FAULTS:]) if calm else ():
            cues = [change for change in changes if 0 <= first.at_s - change.at_s < MAX_CUE_AGE_S]
            later_steps = [step for step in steps if _time_s(step) >= first.at_s]
            for cue, place in _iter_same_changes(cues, _list_changes(calm.history) if calm else ()):
                names = {cue.board: place.board, place.board: cue.board}
                moved = [_rename(_move(step, place.at_s - cue.at_s), names) for step in later_steps]
                if self._try_steps([*(step for step in calm_steps if _time_s(step) < place.at_s), *moved]):
                    return

    # Simpler steps.

    def _close_gaps(self) -> None:
        steps, saved_s, busy_until_s = [], 0.0, 0.0
        for step in sorted(_list_steps(self.campaign), key=_time_s):
            saved_s += max(0.0, _time_s(step) - busy_until_s - MAX_GAP_S)
            busy_until_s = max(busy_until_s, step.end_s if isinstance(step, FaultSpec) else _time_s(step))
            steps.append(_move(step, -saved_s))
        self._try_steps(steps)

    def _simplify_faults(self) -> None:
        for index in range(len(self.campaign.faults)):
            for simplify in (_iter_fewer_boards, _iter_shorter):
                faults = self.campaign.faults
                others = [step for step in _list_steps(self.campaign) if step is not faults[index]]
                any(self._try_steps([*others, simpler]) for simpler in simplify(faults[index]))


def _time_s(step: Step) -> float:
    return step.at_s or 0.0


def _iter_last_rounds(steps: Sequence[Step]) -> Iterator[list[Step]]:
    """The last few faults with the requests around them. Earlier writes come first, in quick succession."""
    steps = sorted(steps, key=_time_s)
    starts_s = sorted({step.at_s for step in steps if isinstance(step, FaultSpec)})
    for fault_count, scene_length in LAST_ROUNDS:
        if fault_count > len(starts_s):
            continue
        first_s = starts_s[-fault_count]
        requests = [step for step in steps if not isinstance(step, FaultSpec)]
        first_s = min([first_s, *(_time_s(one) for one in requests if first_s - MAX_CUE_AGE_S < _time_s(one))])
        earlier = [one for one in requests if _time_s(one) < first_s and not _is_read(one)][-scene_length:]
        gap_s = min(SCENE_GAP_S, MAX_SCENE_S / max(1, len(earlier)))
        scene = [_move(one, SCENE_START_S + index * gap_s - _time_s(one)) for index, one in enumerate(earlier)]
        saved_s = first_s - (FIRST_STEP_S + len(scene) * gap_s)
        if saved_s > 0:
            yield [*scene, *(_move(step, -saved_s) for step in steps if _time_s(step) >= first_s)]


def _iter_variants(campaign: Campaign) -> Iterator[Campaign]:
    yield campaign
    yield replace(campaign, chance={"seed": campaign.chance["seed"] + 1})
    cuts = [fault for fault in campaign.faults if "operation" in fault.parameters]
    for more in OTHER_OPERATIONS if cuts else ():
        place = {"operation": max(1, cuts[-1].parameters["operation"] + more), "byte": BLOCK_BYTES}
        last_cuts = [cut for cut in cuts if cut.at_s == cuts[-1].at_s]
        faults = (replace(fault, parameters=place) if fault in last_cuts else fault for fault in campaign.faults)
        yield replace(campaign, faults=tuple(faults))


def _is_read(step: Step) -> bool:
    return isinstance(step, PlannedOperation) and step.operation in ("read", "get")


def _list_steps(campaign: Campaign) -> list[Step]:
    """An input that repeats, or a level that stays, belongs to the surroundings and is no step."""
    assert campaign.under_test is not None
    inputs = (entry for entry in campaign.under_test.inputs if not entry.is_lasting)
    return [*campaign.faults, *campaign.workload.operations, *inputs]


def _with_steps(campaign: Campaign, steps: Sequence[Step]) -> Campaign:
    """It ends with its last step, unless inputs that repeat may need its time."""
    under_test, ordered = campaign.under_test, sorted(steps, key=_time_s)
    assert under_test is not None
    faults = tuple(step for step in ordered if isinstance(step, FaultSpec))
    operations = [step for step in ordered if isinstance(step, PlannedOperation)]
    lasting = [entry for entry in under_test.inputs if entry.is_lasting]
    inputs = (*lasting, *(step for step in ordered if isinstance(step, BoardInput)))

    idle_s = campaign.duration_s - _find_end_s(_list_steps(campaign)) if lasting else LAST_MARGIN_S
    duration_s = round(max([_find_end_s(ordered) + idle_s, *map(_time_s, lasting), LAST_MARGIN_S]), 3)
    under_test = replace(under_test, inputs=inputs)
    return replace(campaign.doing(operations), faults=faults, under_test=under_test, duration_s=duration_s)


def _find_end_s(steps: Sequence[Step]) -> float:
    ends_s = [step.needed_duration_s for step in steps if isinstance(step, FaultSpec)]
    ends_s += [one.at_s + max(one.again.values(), default=0) for one in steps if isinstance(one, PlannedOperation)]
    return max([*ends_s, *map(_time_s, steps)], default=0.0)


def _move(step: Step, later_s: float) -> Step:
    return replace(step, at_s=round(_time_s(step) + later_s, 3))


def _rename(step: Step, names: dict[str, str]) -> Step:
    def rename(boards: Sequence[str]) -> tuple[str, ...]:
        return tuple(sorted(names.get(board, board) for board in boards))

    if isinstance(step, FaultSpec):
        return step.restrict_to_boards(rename) or step
    return step if isinstance(step, BoardInput) else replace(step, boards=rename(step.boards), again={})


def _list_changes(history: History) -> list[Change]:
    changes, began_ns = [], history.manifest["began_ns"]
    events = sorted((event for event in history.events if event.kind == OBSERVED_EVENT), key=lambda one: one.board)
    for board, own_events in groupby(events, key=lambda event: event.board):
        old: dict[str, object] = {}
        for event in own_events:
            new, at_s = LoggedValue(event.fields[PLAIN_TEXT_KEY]).value, (event.received_ns - began_ns) / 1e9
            names = [name for name in old if new.get(name) != old[name]]
            changes += [Change(at_s, board, (name, bool(new.get(name)))) for name in names]
            old = new
    return sorted(changes)


def _iter_same_changes(cues: Sequence[Change], changes: Sequence[Change]) -> Iterator[tuple[Change, Change]]:
    """For each of the last two cues, the first two changes that are like it."""
    for cue in reversed(cues[-2:]):
        places = [change for change in changes if change.what == cue.what and change.at_s > 0]
        yield from ((cue, place) for place in places[:2])


def _iter_fewer_boards(fault: FaultSpec) -> Iterator[FaultSpec]:
    if fault.kind in ("cut", "blackout") and isinstance(fault.select, tuple) and len(fault.select) > 1:
        yield from (replace(fault, kind="cut", select=(board,), parameters={}) for board in fault.select[:3])


def _iter_shorter(fault: FaultSpec) -> Iterator[FaultSpec]:
    if fault.for_s > MAX_GAP_S and fault.kind in ("cut", "split", "one_way"):
        yield replace(fault, for_s=SHORT_FAULT_S)
