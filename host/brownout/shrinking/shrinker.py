"""Leaves steps out of a campaign, and makes its waits shorter, for as long as it breaks the same rule."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from itertools import groupby

from ..config.campaign.file import Campaign
from ..config.campaign.led_steps import OFF, ON, TORN, WIPED, Step, split_link
from ..util.ddmin import minimal_failing_subset
from .endings import Draft, hurry_ending
from .faulty_links import keep_faulty_links, keep_what_has_acted, limit_losses_to_steps, list_faulty_links
from .trials import StepTrials
from .watch import StepWatch

# Once boards run freely, the seed decides their timing. A failure that comes only then must not depend on it.
ENDING_SEEDS = (1, 2, 3, 4, 5)
NO_STEP = Step(wait_ms=0.0)  # a campaign without steps would not be replayed
SHORT_WAIT_MS = 5.0
FEW_STEPS = 20  # with no more than these, the shortcuts for long lists are not worth their trials
LAST_INPUT_COUNT = 3  # a power cut is tried after earlier inputs of the same sorts as so many of the last before it
MAX_SOONER_CUTS = 15
WATCHED_SHARE = 0.85  # a list is watched for idle steps again once it has shrunk to this share


def shrink_steps(
    drafts: Iterable[Draft],
    trials: StepTrials,
    on_smaller: Callable[[Campaign], None] = lambda _campaign: None,
    seeds: Sequence[int] = ENDING_SEEDS,
) -> Draft | None:
    """Shrinks the first draft that breaks the rule. None if none does. seeds: with which its ending must fail."""
    shrinker = None
    for draft in drafts:
        campaign = draft.campaign
        if shrinker is not None and not draft.needs_ending:
            # It has only another load after the steps than the last draft, so it would shrink in just the same way.
            campaign = replace(shrinker.campaign, workload=campaign.workload)
        shrinker = StepShrinker(draft._replace(campaign=campaign), trials, on_smaller, seeds)
        if shrinker.try_campaign(campaign) and shrinker.run():
            return draft._replace(campaign=shrinker.campaign, needs_ending=shrinker.needs_ending)
        if trials.is_exhausted:
            break
    return None


class StepShrinker:
    """Searches for fewer steps that break the same rule.

    `campaign` is the smallest so far, and `needs_ending` is as in a Draft.
    """

    def __init__(
        self,
        draft: Draft,
        trials: StepTrials,
        on_smaller: Callable[[Campaign], None],
        seeds: Sequence[int] = ENDING_SEEDS,
    ) -> None:
        self.campaign, self.needs_ending, self._is_from_file = draft
        self._trials, self._on_smaller = trials, on_smaller
        self._all_seeds = seeds
        self._seeds = [seeds[0]]  # a smaller campaign has to fail with each of these
        self._accepted: list[Campaign] = []  # those that have been the smallest, in their order
        self._watched_count = len(draft.campaign.steps)
        self._passing: set[int] = set()  # hashes of the campaigns that have kept the rule

    @property
    def _steps(self) -> tuple[Step, ...]:
        return self.campaign.steps

    def run(self) -> bool:
        """Returns whether the result breaks the rule in a whole run, whatever the seed."""
        if not self.needs_ending:
            self._shrink()
            return self._confirm_in_whole_run()
        if not self._shrink_in_a_hurry():
            self._shrink()
        # One seed is nearly always enough to shrink with. Another that refutes the result has its say from then on.
        # This is done even after the time limit, since boards would miss a failure that depends on the seed.
        while not self._trials.is_out_of_calls and (seed := self._find_passing_seed()) is not None:
            self._seeds.insert(0, seed)
            if not self._go_back_to_failure():
                return False
            self._shrink()
        return True

    def _confirm_in_whole_run(self) -> bool:
        """A check may object to a run that stops after its steps only because it stops there."""
        failure = self._trials.run(self.campaign)
        if failure is None or not failure.comes_after_steps:
            return failure is not None
        # The rule is broken only once the boards run freely, so the steps need their ending after all.
        self.needs_ending = True
        return self._find_passing_seed() is None

    def _shrink_in_a_hurry(self) -> bool:
        """Shrinks with short deadlines, and keeps what also misses the true ones. Returns whether that was all."""
        hurried = hurry_ending(self.campaign)
        if hurried == self.campaign:
            return False
        if self._trials.run(replace(hurried, steps=(NO_STEP,))):  # the deadlines may be too short for these boards
            return False
        is_misled = False

        def confirm(smaller: Campaign) -> bool:
            unhurried = replace(smaller, checks=self.campaign.checks, workload=self.campaign.workload)
            return unhurried == self.campaign or self.try_campaign(unhurried, is_free=True)

        def confirm_if_halved(smaller: Campaign) -> None:
            nonlocal is_misled
            if not is_misled and FEW_STEPS < 2 * len(smaller.steps) <= len(self._steps):
                is_misled = not confirm(smaller)

        scout = StepShrinker(Draft(hurried, needs_ending=True), self._trials, confirm_if_halved, self._all_seeds)
        if not scout.try_campaign(hurried):
            return False
        scout._shrink()
        return confirm(scout.campaign)

    def _find_passing_seed(self) -> int | None:
        untried = (seed for seed in self._all_seeds if seed not in self._seeds)
        return next((seed for seed in untried if not self._trials.run(self.campaign, seed)), None)

    def _go_back_to_failure(self) -> bool:
        """Returns to an earlier campaign that fails with all the seeds, in strides that double."""
        stride = 1
        while len(self._accepted) > 1:
            del self._accepted[max(1, len(self._accepted) - stride) :]
            if all(self._trials.run(self._accepted[-1], seed) for seed in self._seeds):
                self.campaign = self._accepted[-1]
                return True
            stride *= 2
        return False

    def _shrink(self) -> None:
        self._remove_beginning()
        self._try_steps(step for step in self._steps if not step.again)  # a search makes many copies, and needs few
        self._try_healing(lambda _step, _link: False)
        self._remove_idle_steps()
        self._cut_power_sooner()
        self._remove_short_waits()
        self._remove_boards()
        self._remove_sorts()
        size = math.inf
        while len(self._steps) < size and not self._trials.is_exhausted:
            if len(self._steps) > FEW_STEPS:
                # Requests and power cuts are few, and most other steps only follow from them.
                self._remove_steps(lambda step: step.request is not None or step.power not in (None, ON))
            if len(self._steps) > FEW_STEPS and list_faulty_links(self.campaign):
                self._remove_deliveries_and_faults()
            self._remove_steps(lambda _step: True)
            self._join_waits()
            size = len(self._steps)
            self._remove_boards()
            self._heal_links()
            self._move_waits()
        # The list may still have thousands of steps, and even to prepare a trial for each of them would take long.
        if self._trials.is_exhausted:
            return
        self._shorten_waits()
        self._simplify_steps()
        self._heal_idle_links()
        self._shorten_link_limits()
        for fault in self.campaign.faults:
            others = tuple(other for other in self.campaign.faults if other is not fault)
            self.try_campaign(replace(self.campaign, faults=others))

    def try_campaign(self, campaign: Campaign, *, is_free: bool = False) -> bool:
        """Makes it the smallest if it breaks the rule, without the steps that turned out to be impossible.

        is_free: it is tried even if the trials are exhausted.
        """
        key = hash((campaign.steps, campaign.boards, repr(campaign.faults), campaign.leading))
        if key in self._passing or (self._trials.is_exhausted and not is_free):
            return False
        for seed in self._seeds:
            # The code may have changed since a campaign's own steps were written. Their waits are then added to them.
            is_patient = self._is_from_file and not self._accepted
            failure = self._trials.run(campaign, seed, has_ending=self.needs_ending, is_patient=is_patient)
            if failure is None:
                self._passing.add(key)
                return False
        assert failure is not None
        self.campaign = replace(campaign, steps=tuple(failure.leader.taken) or (NO_STEP,))
        self._accepted.append(self.campaign)
        self._on_smaller(self.campaign)
        return True

    def _try_steps(self, steps: Iterable[Step]) -> bool:
        if self._trials.is_exhausted:
            return False
        candidate = tuple(steps) or (NO_STEP,)
        return candidate == self._steps or self.try_campaign(replace(self.campaign, steps=candidate))

    def _try_in_place_of(self, old: Step, new: Step) -> bool:
        return self._try_steps(new if step.label == old.label else step for step in self._steps)

    # Fewer steps.

    def _remove_beginning(self) -> None:
        """Many failures need only what came just before them. Short lists are quick to try."""
        steps, count = self._steps, 8
        while count < len(steps) and not self._try_steps(steps[-count:]):
            count = count * 2

    def _cut_power_sooner(self) -> None:
        """What a board forgets late in a run, it often forgets just as well the first time that it gets that far."""
        steps = self._steps
        own = [index for index, step in enumerate(steps) if step.board == self._trials.rule.board]
        cut = max((index for index in own if steps[index].power not in (None, ON)), default=0)
        inputs = [index for index in own if index < cut and (steps[index].gets or steps[index].request)]
        last_sorts = {(steps[index].gets, steps[index].request) for index in inputs[-LAST_INPUT_COUNT:]}
        places = [index for index in inputs if (steps[index].gets, steps[index].request) in last_sorts]
        for place in places[:MAX_SOONER_CUTS]:
            if cut - place < FEW_STEPS or self._try_steps(steps[: place + 1] + steps[cut:]):
                return

    def _remove_sorts(self) -> None:
        """Most failures need few types of message, few keys and few boards. One trial rules out each of the others."""
        sorters: Sequence[Callable[[Step], Hashable]] = (
            lambda step: step.gets is not None,
            lambda step: step.again,
            lambda step: step.gets or step.request,
            lambda step: step.key,
            lambda step: step.board,
            lambda step: step.power and step.board,
            lambda step: step.late_ms is not None or step.drift_ppm is not None,
        )
        for find_sort in sorters:
            for sort, _count in Counter(filter(None, map(find_sort, self._steps))).most_common():
                if len(self._steps) > FEW_STEPS and not self._trials.is_exhausted:
                    self._try_steps(step for step in self._steps if find_sort(step) != sort)
                    self._join_waits()
        self._remove_idle_steps()

    def _remove_idle_steps(self) -> None:
        """Most deliveries change nothing. They go all at once, or else type by type."""
        if len(self._steps) > FEW_STEPS and not self._trials.is_exhausted:
            watch = StepWatch(self.campaign)
            self._trials.run(self.campaign, has_ending=False, on_injector=watch.attach)
            idle = watch.list_idle_labels()
            if not self._try_steps(step for step in self._steps if step.label not in idle):
                for kind in dict.fromkeys(step.gets for step in self._steps if step.label in idle):
                    self._try_steps(step for step in self._steps if step.label not in idle or step.gets != kind)
        self._join_waits()
        self._watched_count = len(self._steps)

    def _remove_deliveries_and_faults(self) -> None:
        """Shortens the list without moving anything in time.

        Under faults of links, waits are half of the steps, and leaving one out moves each later timer against those
        faults. So hardly any stretch of steps can go as a whole. Once the deliveries and the faults between them have
        gone, the waits are joined without a trial.
        """
        self._remove_steps(lambda step: step.gets is not None)
        self._join_waits()
        self._heal_links()
        self._move_waits()

    def _remove_steps(self, may_remove: Callable[[Step], bool]) -> None:
        def fails(labels: list[int]) -> bool:
            kept = set(labels)
            if not self._try_steps(step for step in self._steps if step.label in kept or not may_remove(step)):
                return False
            if len(self._steps) < WATCHED_SHARE * self._watched_count:
                self._remove_idle_steps()
            return True

        # The last come first, since an earlier step can go only once the steps that needed it have gone.
        labels = [step.label for step in reversed(self._steps) if may_remove(step)]
        minimal_failing_subset(labels, fails, lambda: self._trials.is_exhausted)

    def _remove_boards(self) -> None:
        """The last board goes, and with it perhaps the steps that only a larger quorum needed."""
        while (campaign := self.campaign).boards > 3 and not (campaign.network or campaign.sites or campaign.faults):
            if not self.try_campaign(_remove_last_board(campaign)):
                return

    # Fewer faults of links.

    def _try_healing(self, is_kept: Callable[[Step, str], bool]) -> bool:
        healed = keep_faulty_links(self.campaign, is_kept)
        return healed == self.campaign or self.try_campaign(healed)

    def _heal_idle_links(self) -> None:
        if list_faulty_links(self.campaign) and not self._trials.is_exhausted:
            watch = StepWatch(self.campaign)
            self._trials.run(self.campaign, has_ending=False, on_injector=watch.attach)
            if (healed := keep_what_has_acted(self.campaign, watch.leader)) != self.campaign:
                self.try_campaign(healed)

    def _heal_links(self) -> None:
        """Keeps only the links that have to be faulty, and only in the steps in which they have to."""

        def fails_with_links(links: list[str]) -> bool:
            return self._try_healing(lambda _step, link: link in links)

        def fails_in_steps(labels: list[int]) -> bool:
            return self._try_healing(lambda step, _link: step.label in labels)

        self._heal_idle_links()
        minimal_failing_subset(list_faulty_links(self.campaign), fails_with_links, lambda: self._trials.is_exhausted)
        labels = [step.label for step in self._steps if step.faulty_links]
        minimal_failing_subset(labels, fails_in_steps, lambda: self._trials.is_exhausted)
        self._join_waits()

    def _shorten_link_limits(self) -> None:
        shorter = limit_losses_to_steps(keep_faulty_links(self.campaign, lambda _step, _link: True))
        if shorter != self.campaign:
            self.try_campaign(shorter)

    # Fewer and shorter waits.

    def _join_waits(self) -> None:
        """Makes one wait of those that follow each other under the same faults. The boards do just the same."""
        steps: list[Step] = []
        new_labels: dict[int | None, int] = {}
        for (is_wait, _links), group in groupby(
            self._steps, key=lambda step: (step.wait_ms is not None, step.faulty_links)
        ):
            if is_wait:
                waits = list(group)
                new_labels |= {wait.label: waits[0].label for wait in waits}
                steps.append(_add_waits(*waits))
            else:
                steps += [replace(step, sent_in=new_labels.get(step.sent_in, step.sent_in)) for step in group]
        self.campaign = replace(self.campaign, steps=tuple(steps))

    def _remove_short_waits(self) -> None:
        """The time that messages took seldom matters. It is added to the next longer wait."""
        sending_labels = {step.sent_in for step in self._steps}
        steps, saved = [], list[Step]()
        for step in self._steps:
            # Time is not moved into a fault, or out of one.
            if saved and (step.power or (step.wait_ms is not None and step.faulty_links != saved[0].faulty_links)):
                steps.append(_add_waits(*saved))
                saved = []
            if step.wait_ms is None:
                steps.append(step)
            elif step.wait_ms < SHORT_WAIT_MS and step.label not in sending_labels:
                saved.append(step)
            else:
                steps.append(_add_waits(step, *saved))
                saved = []
        self._try_steps(steps)

    def _list_waits(self) -> list[Step]:
        return [step for step in self._steps if step.wait_ms is not None]

    def _move_waits(self) -> None:
        """The time of a wait may be needed, but just as well as a part of the wait before it, or after it."""
        index = 0
        while not self._trials.is_exhausted and len(pair := self._list_waits()[index : index + 2]) == 2:
            for kept, moved in (pair, pair[::-1]):
                longer = _add_waits(kept, moved)
                if self._try_steps(longer if step is kept else step for step in self._steps if step is not moved):
                    break
            else:
                index += 1

    def _shorten_waits(self) -> None:
        for wait in self._list_waits():
            wait_ms = wait.wait_ms or 0.0
            while wait_ms > SHORT_WAIT_MS and self._try_in_place_of(wait, replace(wait, wait_ms=wait_ms // 2)):
                wait_ms //= 2

    # Plainer steps.

    def _simplify_steps(self) -> None:
        for step in self._steps:
            for plainer in _list_plainer_steps(step):
                if self._try_in_place_of(step, plainer):
                    break


def _add_waits(*waits: Step) -> Step:
    """The sum has only the faults that all of them have, so that none gets longer."""
    wait_ms = round(sum(wait.wait_ms or 0.0 for wait in waits), 6)
    lasting = [wait for wait in waits if wait.wait_ms] or waits
    links = tuple(link for link in lasting[0].faulty_links if all(link in wait.faulty_links for wait in lasting))
    known_off_boards = [wait.off_boards for wait in lasting if wait.off_boards is not None]
    off_boards = frozenset.intersection(*known_off_boards) if known_off_boards else None
    return replace(waits[0], wait_ms=wait_ms, faulty_links=links, off_boards=off_boards)


def _remove_last_board(campaign: Campaign) -> Campaign:
    board = f"b{campaign.boards}"
    campaign = keep_faulty_links(campaign, lambda _step, link: board not in split_link(link))
    steps = tuple(step for step in campaign.steps if board not in step.boards) or (NO_STEP,)
    voters, learners = min(campaign.voters, campaign.boards - 1), max(0, campaign.learners - 1)
    return replace(campaign, steps=steps, voters=voters, learners=learners, serial_only=0)


def _list_plainer_steps(step: Step) -> list[Step]:
    """The plainest first."""
    if step.wait_ms is not None:
        times_ms = _list_rounder_times(step.wait_ms)
        if step.faulty_links or step.off_boards:  # a fault must not get longer
            times_ms = [10 * math.floor(step.wait_ms / 10), math.floor(step.wait_ms)]
        return [replace(step, wait_ms=time_ms) for time_ms in times_ms]
    if step.late_ms is not None:
        return [replace(step, late_ms=time_ms) for time_ms in _list_rounder_times(step.late_ms)]
    if step.power in (TORN, WIPED):
        return [Step(board=step.board, power=OFF, label=step.label)]
    return [replace(step, older=0, sent_in=None, content=None)] if step.older and not step.request else []


def _list_rounder_times(time_ms: float) -> list[float]:
    return [10 * math.ceil(time_ms / 10), math.ceil(time_ms), math.floor(time_ms)]
