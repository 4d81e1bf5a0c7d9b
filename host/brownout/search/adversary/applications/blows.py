"""Decides which fault an attack on an application makes, on which boards, and for how long.

It makes only faults of the families that the campaign has, since an application need not survive others.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from enum import Enum, auto
from random import Random
from typing import NamedTuple

from ....config.campaign.file import Campaign, FaultSpec
from ....config.faults.kinds import KINDS
from ....config.faults.outage_kinds import POWER_CUT_FAULTS
from ....labs.components.flash_image import BLOCK_BYTES
from ...assumptions import list_excluded_kinds, list_foreign_kinds
from ...outage_variations import draw_place_of_cut, list_own_outages, vary_outage
from ..moves import make_fault, with_times
from .moves import ApplicationMoves
from .watch import ApplicationWatch


class BlowKind(Enum):
    RESTART = auto()
    CUT_IN_SAVE = auto()
    CUT_IN_BURST = auto()  # of writes, which lets a board tidy its files or begin a new one
    PARTITION = auto()
    LATE_MESSAGES = auto()
    DOUBLED_MESSAGES = auto()
    OWN_OUTAGE = auto()  # one of the campaign's that is none of the above, such as a restart of the broker


WEIGHT_BY_KIND = {
    BlowKind.RESTART: 4.0,
    BlowKind.CUT_IN_SAVE: 3.0,
    BlowKind.CUT_IN_BURST: 4.0,
    BlowKind.PARTITION: 4.0,
    BlowKind.LATE_MESSAGES: 1.8,
    BlowKind.DOUBLED_MESSAGES: 0.7,
    BlowKind.OWN_OUTAGE: 0.7,
}
# Each seed multiplies each of its weights by one of these. A bug that needs the same blow twice is then likelier.
WEIGHT_FACTORS = (0.25, 1.0, 1.0, 3.0)
PARTITION_AFTER_RESTART_FACTOR = 2.0  # a board that has just come back has the most to miss
# The weights of the victims of a restart: the board that acted, one other, all others, a random group, and all.
RESTART_WEIGHTS = (4.0, 1.5, 1.5, 1.0, 2.5)
# The same for the boards that a partition cuts off.
PARTITION_WEIGHTS = (4.0, 3.0, 0.0, 1.0, 0.0)
ROLE_SHARE = 0.25  # of all blows: they hit a board that does something that no other does
ONE_WAY_SHARE = 0.25  # of the partitions
# The ranges of a fault's length. A brief one ends before any timeout, and a long one is as long as the campaign's.
BRIEF_MS, MEDIUM_MS, LONG_FACTORS, MAX_LONG_MS = (100, 500), (500, 2500), (0.6, 1.5), 20_000
LENGTH_WEIGHTS = (4.0, 3.0, 3.0)
# Of the partitions: they end shortly before the board that acted leaves its state, so that others hear of that.
UNTIL_CHANGE_SHARE, BEFORE_CHANGE_MS = 0.4, (30, 500)
DELAY_MS = (150, 2500)
DELAY_WEIGHTS = (3.0, 1.5, 0.0, 0.0, 3.0)  # of its victims, as for a restart
GROUP_CUT_SHARE = 0.35  # of the cuts in a save: all boards but one get it, since any other copy would mend the damage
AFTER_SAVE_SHARE, BEFORE_SAVE_SHARE = 0.25, 0.15  # of the cuts in a save; the others come anywhere inside it
BURST_OPERATIONS = 24  # a cut in a burst comes after one of so many flash operations
BOOT_SAVE_SHARE = 0.25  # of the brief restarts of a board that saves at its boot: that save is cut too
AIMED_KINDS = (*POWER_CUT_FAULTS, "cut_mid_write", "split", "one_way")


class Blow(NamedTuple):
    """One strike of the adversary.

    boards: those that lose their power, or are cut off. until_ms: its planned end.
    """

    kind: BlowKind
    boards: tuple[str, ...]
    until_ms: int

    @property
    def is_restart(self) -> bool:
        return self.kind in (BlowKind.RESTART, BlowKind.CUT_IN_SAVE, BlowKind.CUT_IN_BURST)


def draw_between(bounds: tuple[int, int], random: Random) -> int:
    """Each order of magnitude is as likely as any other."""
    return round(math.exp(random.uniform(*map(math.log, bounds))))


def vary_weights(weights: Sequence[float], random: Random) -> list[float]:
    return [weight * random.choice(WEIGHT_FACTORS) for weight in weights]


class Blows:
    """Chooses and makes the faults of one attack.

    campaign: the user's.
    """

    def __init__(self, campaign: Campaign, moves: ApplicationMoves, watch: ApplicationWatch, random: Random) -> None:
        assert campaign.under_test is not None
        self._moves, self._watch, self._random = moves, watch, random
        self._own_outages = [
            outage for outage in list_own_outages(campaign) if any(one.kind not in AIMED_KINDS for one in outage)
        ]
        self._allowed_kinds = _list_allowed_kinds(campaign)
        self._weights = dict(zip(BlowKind, vary_weights([*WEIGHT_BY_KIND.values()], random), strict=True))
        self._restart_weights = vary_weights(RESTART_WEIGHTS, random)
        self._length_weights = vary_weights(LENGTH_WEIGHTS, random)
        lengths_s = [fault.for_s for fault in campaign.faults if fault.kind in (*AIMED_KINDS, "isolate")]
        self._long_ms = 1000 * max([2 * campaign.under_test.every_s, MEDIUM_MS[1] / 1e3, *lengths_s])

    def strike(self, actor: str, earlier: Blow | None) -> Blow | None:
        """actor: the board whose cue it is. earlier: the last blow of this round. None if no fault is possible."""
        strikes: dict[BlowKind, Callable[[str], Blow]] = {
            BlowKind.RESTART: self._restart,
            BlowKind.CUT_IN_SAVE: self._cut_in_save,
            BlowKind.CUT_IN_BURST: self._cut_in_burst,
            BlowKind.PARTITION: self._partition,
            BlowKind.LATE_MESSAGES: self._delay_messages,
            BlowKind.DOUBLED_MESSAGES: self._double_messages,
            BlowKind.OWN_OUTAGE: self._make_own_outage,
        }
        weights = {kind: weight for kind, weight in self._weights.items() if self._is_possible(kind)}
        if BlowKind.PARTITION in weights and earlier is not None and earlier.is_restart:
            weights[BlowKind.PARTITION] *= PARTITION_AFTER_RESTART_FACTOR
        if not weights:
            return None
        (kind,) = self._random.choices(list(weights), list(weights.values()))
        return strikes[kind](actor)

    def _is_possible(self, kind: BlowKind) -> bool:
        allowed = self._allowed_kinds
        return {
            BlowKind.RESTART: "cut" in allowed,
            BlowKind.CUT_IN_SAVE: "cut_mid_write" in allowed and bool(self._watch.save_lengths),
            BlowKind.CUT_IN_BURST: "cut_mid_write" in allowed and bool(self._watch.tidying_boards),
            BlowKind.PARTITION: "split" in allowed,
            BlowKind.LATE_MESSAGES: "delay" in allowed,
            BlowKind.DOUBLED_MESSAGES: "duplicate" in allowed and self._moves.uses_datagrams,
            BlowKind.OWN_OUTAGE: bool(self._own_outages),
        }[kind]

    def _add(self, kind: BlowKind, boards: tuple[str, ...], fault: FaultSpec, for_ms: int) -> Blow:
        from_ms = self._moves.next_fault_ms
        self._moves.add_fault(with_times(fault, from_ms, from_ms + for_ms))
        return Blow(kind, boards, from_ms + for_ms)

    def _draw_long_ms(self) -> int:
        return min(MAX_LONG_MS, round(self._long_ms * self._random.uniform(*LONG_FACTORS)))

    def _draw_length_ms(self) -> int:
        lengths_ms = draw_between(BRIEF_MS, self._random), draw_between(MEDIUM_MS, self._random), self._draw_long_ms()
        return self._random.choices(lengths_ms, self._length_weights)[0]

    def _draw_victims(self, actor: str, weights: Sequence[float]) -> tuple[str, ...]:
        random, boards = self._random, self._moves.boards
        others = [board for board in boards if board != actor]
        if not others:
            return (actor,)
        if (boards_with_roles := self._watch.list_boards_with_roles()) and random.random() < ROLE_SHARE:
            return (random.choice(boards_with_roles),)
        group = random.sample(boards, random.randint(min(2, len(others)), len(others)))
        (victims,) = random.choices(([actor], [random.choice(others)], others, group, boards), weights)
        return tuple(sorted(victims))

    def _restart(self, actor: str) -> Blow:
        victims = self._draw_victims(actor, self._restart_weights)
        if len(victims) == len(self._moves.boards) > 1 and "blackout" not in self._allowed_kinds:
            victims = (actor,)
        is_blackout = len(victims) == len(self._moves.boards) > 1
        # Nothing happens while all boards are off, so a long wait would only cost time.
        for_ms = draw_between(BRIEF_MS, self._random) if is_blackout else self._draw_length_ms()
        parameters = {"stagger_s": 0} if is_blackout else {}
        fault = make_fault("blackout" if is_blackout else "cut", select=victims, parameters=parameters)
        blow = self._add(BlowKind.RESTART, victims, fault, for_ms)
        lengths = self._watch.boot_save_lengths.get(victims[0])
        can_cut = "cut_mid_write" in self._allowed_kinds and for_ms <= BRIEF_MS[1]
        if lengths and can_cut and self._random.random() < BOOT_SAVE_SHARE:
            self._arm_cut(victims[:1], lengths)  # It strikes once the board has power again.
        return blow

    def _cut_in_save(self, actor: str) -> Blow:
        random, lengths_by_board = self._random, self._watch.save_lengths
        board = actor if actor in lengths_by_board else random.choice(sorted(lengths_by_board))
        others = tuple(name for name in sorted(lengths_by_board) if name != board)
        victims = others if len(others) > 1 and random.random() < GROUP_CUT_SHARE else (board,)
        return self._arm_cut(victims, lengths_by_board[victims[0]])

    def _cut_in_burst(self, _actor: str) -> Blow:
        boards = (self._random.choice(sorted(self._watch.tidying_boards)),)
        place = {"operation": self._random.randint(1, BURST_OPERATIONS), "byte": BLOCK_BYTES}
        fault = make_fault("cut_mid_write", select=boards, parameters=place)
        return self._add(BlowKind.CUT_IN_BURST, boards, fault, draw_between(BRIEF_MS, self._random))

    def _arm_cut(self, boards: tuple[str, ...], save_lengths: Sequence[int]) -> Blow:
        random = self._random
        operation_count = random.choice(save_lengths)
        after_save = {"operation": operation_count, "byte": BLOCK_BYTES}  # it is stored, but nobody has been told
        before_save = {"operation": 1, "byte": 0}  # others may have been told, but nothing is stored
        places = after_save, before_save, draw_place_of_cut(operation_count, random)
        weights = AFTER_SAVE_SHARE, BEFORE_SAVE_SHARE, 1 - AFTER_SAVE_SHARE - BEFORE_SAVE_SHARE
        (place,), for_ms = random.choices(places, weights), draw_between(BRIEF_MS, random)
        faults = (make_fault("cut_mid_write", select=(board,), parameters=place) for board in boards)
        return [self._add(BlowKind.CUT_IN_SAVE, boards, fault, for_ms) for fault in faults][-1]

    def _partition(self, actor: str) -> Blow:
        near = self._draw_victims(actor, PARTITION_WEIGHTS)
        far = tuple(board for board in self._moves.boards if board not in near)
        fault = make_fault("split", groups=(near, far))
        if self._random.random() < ONE_WAY_SHARE and "one_way" in self._allowed_kinds:
            senders, receivers = self._random.sample((near, far), 2)
            fault = make_fault("one_way", parameters={"from": senders, "to": receivers})
        for_ms = (self._watch.predict_next_change_ms(actor) or 0) - draw_between(BEFORE_CHANGE_MS, self._random)
        if not BRIEF_MS[1] < for_ms < MAX_LONG_MS or self._random.random() >= UNTIL_CHANGE_SHARE:
            for_ms = self._draw_length_ms()
        return self._add(BlowKind.PARTITION, near, fault, for_ms)

    def _delay_messages(self, actor: str) -> Blow:
        """For long, since a delay does harm only together with something that boards do or suffer meanwhile."""
        victims, delay_ms = self._draw_victims(actor, DELAY_WEIGHTS), draw_between(DELAY_MS, self._random)
        fault = make_fault("delay", select=victims, parameters={"ms": float(delay_ms)})
        return self._add(BlowKind.LATE_MESSAGES, victims, fault, self._draw_long_ms())

    def _double_messages(self, actor: str) -> Blow:
        lateness = self._random.choice(({}, {"late_ms": draw_between(DELAY_MS, self._random)}))
        fault = make_fault("duplicate", parameters={"copies": 1, **lateness})
        return self._add(BlowKind.DOUBLED_MESSAGES, (actor,), fault, draw_between(MEDIUM_MS, self._random))

    def _make_own_outage(self, actor: str) -> Blow:
        outage, start_s = self._random.choice(self._own_outages), self._moves.next_fault_ms / 1e3
        faults = list(vary_outage(outage, start_s, self._moves.boards, self._random))
        for fault in faults:
            self._moves.add_fault(fault)
        return Blow(BlowKind.OWN_OUTAGE, (actor,), round(1000 * max(fault.end_s for fault in faults)))


def _list_allowed_kinds(campaign: Campaign) -> set[str]:
    kinds = set()
    # A reset keeps some memory that a cut does not, so a campaign with only resets gets only those.
    if any(KINDS[kind].group == "power" and kind != "reset" for kind in campaign.kinds):
        kinds |= {"cut", "blackout", "cut_mid_write"}
    has_lossy_links = not list_foreign_kinds(campaign, ["split"]) or "roaming" in campaign.kinds
    if campaign.boards > 1 and has_lossy_links:
        kinds |= {"split", "one_way", "delay", "duplicate"}
    kinds |= {"delay", "duplicate"}.intersection(campaign.kinds)

    # Whoever rules out only the rarer cuts still has ordinary ones, although those are of the same family.
    is_cut_meant = not {*POWER_CUT_FAULTS}.isdisjoint({*campaign.kinds} - {*campaign.explore_without})
    return kinds - (list_excluded_kinds(campaign) - ({"cut"} if is_cut_meant else set()))
