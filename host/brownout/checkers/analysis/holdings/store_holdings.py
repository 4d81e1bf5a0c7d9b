"""Builds the timeline of the gossip store from the events `written`, `merged` and `forgotten`.

A power cut can lose the event of an update that was already durable, and so can a full telemetry ring. The board's
next digest then shows which update that was. Where no digest decides it, the timeline has a best case beside it, and
figures that differ between the two are uncertain. Gives no verdicts.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, reduce
from itertools import combinations, islice, pairwise, product
from operator import xor
from typing import Any, NamedTuple

from brownout_node.core import codec

from ....config.faults.kinds import BYZANTINE_KINDS
from ....history.held_versions import read_store_version
from ....history.types import BoardEvent
from ....protocols.operations import GOSSIP_OPERATIONS
from ..timeline.board_lives import CLOCK_SLACK_NS, NEVER_NS, Uptime
from ..timeline.link_faults import HOST
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from .holdings import Holdings, Update, find_event_gaps_ns, iter_unheard_periods

STORE_KINDS = frozenset(("written", "merged", "forgotten", "digest"))
WRITE_KINDS = frozenset(("written",))
LINEAGE_SHIFT = (
    24  # as in core/gossip.py: a board that has lost its journal, or used up a range of numbers, begins another
)
MAX_LOST_ITEMS = 4  # as many as one message brings
MAX_SUSPECTS_PER_KEY = 6
MAX_COMBINATIONS = 5000
HOLD, FORGET, WIPE = "hold", "forget", "wipe"
Version = tuple[int, int]  # stamp, writer


class Item(NamedTuple):
    """One update. hash: its share of the store's digest; 0 for a tombstone."""

    key: str
    version: Version
    hash: int = 0


Change = tuple[int, str, str, Item | None]  # time, board, HOLD | FORGET | WIPE, item


def read_item(fields: Mapping[str, Any], board_id: int) -> Item:
    """The update that an event of that board reports."""
    stamp, writer = read_store_version(fields, board_id)
    return _make_item(fields["key"], fields.get("value"), stamp, writer, fields.get("number", 0))


@lru_cache(maxsize=4096)
def _make_item(key: str, value: str | None, stamp: int, writer: int, number: int) -> Item:
    if value is None:
        return Item(key, (stamp, writer))
    packed = codec.pack("kvuuu", (key, value, stamp, writer, number))
    return Item(key, (stamp, writer), int.from_bytes(hashlib.sha256(packed).digest()[:8], "big"))


class StoreContents:
    """One board's store. `digest` is what the board's own digest() returns, as a number."""

    def __init__(self) -> None:
        self.items: dict[str, Item] = {}
        self.digest = 0

    def hold(self, item: Item) -> None:
        held = self.items.get(item.key)
        if held is None or held.version < item.version:
            self.items[item.key] = item
            self.digest ^= item.hash ^ (held.hash if held else 0)

    def forget(self, item: Item) -> None:
        held = self.items.get(item.key)
        if held is not None and held.version <= item.version:
            self.digest ^= self.items.pop(item.key).hash

    def digest_change(self, item: Item) -> int:
        """What holding this item would do to the digest."""
        return item.hash ^ (self.items[item.key].hash if item.key in self.items else 0)


def build_store_holdings(run: RunIndex, timeline: Timeline) -> Holdings:
    written, unreported_writes, count_unreported = _find_updates(run, timeline)
    unreported_count = count_unreported(NEVER_NS) - count_unreported(run.past.horizon_ns)
    written_by_key: dict[str, list[tuple[int, Item]]] = defaultdict(list)
    for at_ns, item in written:
        written_by_key[item.key].append((at_ns, item))
    gaps_ns = find_event_gaps_ns(run)
    readers = [_BoardReader(run, board, written, written_by_key) for board in timeline.uptimes]
    for reader in readers:
        own_gaps_ns = [(from_ns, until_ns) for board, from_ns, until_ns in gaps_ns if board == reader.board]
        reader.read(timeline, own_gaps_ns, unreported_writes[reader.board])
    changes = [change for reader in readers for change in reader.changes]
    holdings = _replay_changes(changes, timeline.uptimes)
    holdings.updates = [Update(at_ns, item.key, item.version) for at_ns, item in written]
    holdings.blind_periods_ns = list(_iter_untraced_writes(run, timeline, written_by_key, unreported_count))
    holdings.unreported_count = max(unreported_count, len(holdings.blind_periods_ns))
    holdings.unreported_in_piece = max(
        count_unreported(run.piece.until_ns) - count_unreported(run.piece.from_ns),
        sum(run.piece.has(until_ns) for _, until_ns in holdings.blind_periods_ns) * (not unreported_count),
    )
    holdings.blind_periods_ns += [period for reader in readers for period in reader.blind_periods_ns]
    holdings.blind_periods_ns += iter_unheard_periods(run, timeline)
    holdings.blind_periods_ns += _find_forged_period(run)
    if any(reader.has_matched_digest for reader in readers):  # otherwise this firmware computes its digest differently
        holdings.blind_periods_ns += [period for reader in readers for period in reader.mismatch_periods_ns]
    if possible_changes := [change for reader in readers for change in reader.possible_changes]:
        holdings.best_case = _replay_changes([*changes, *possible_changes], timeline.uptimes)
        holdings.best_case.updates = holdings.updates
    return holdings


def _find_forged_period(run: RunIndex) -> list[tuple[int, int]]:
    """If a board has merged an update that a malicious one may have forged: all time from the first malice on."""
    starts_ns = [outage.from_ns for outage in run.outages if outage.kind in BYZANTINE_KINDS]
    if not starts_ns:
        return []
    ids = {name: number for number, name in run.history.board_names().items()}
    written = {read_item(event.fields, ids.get(event.board, 0)) for event in run.by_kind.get("written", ())}
    is_forged = any(read_item(event.fields, 0) not in written for event in run.by_kind.get("merged", ()))
    return [(min(starts_ns), NEVER_NS)] if is_forged else []


def _find_updates(
    run: RunIndex, timeline: Timeline
) -> tuple[list[tuple[int, Item]], dict[str, list[tuple[int, Item]]], Callable[[int], int]]:
    """Returns three things.

    All updates, with their times and in that order. Board -> those of them that it wrote without reporting it, and that
    another board merged. And time -> how many updates were written by then, to go by their numbers, but never seen.
    """
    names, happened_ns = run.history.board_names(), run.times.happened_ns
    ids = {name: number for number, name in names.items()}
    numbers: dict[tuple[int, int], dict[int, int]] = defaultdict(dict)  # (writer, lineage) -> count -> when it was seen
    # By version and number: once all boards have lost their journals, their clocks give the same stamps again.
    updates: dict[tuple[Version, int], tuple[int, Item]] = {}
    for event in run.by_kind.get("written", ()):
        item = read_item(event.fields, ids.get(event.board, 0))
        updates[item.version, event.fields["number"]] = _date_write(timeline, event.board, happened_ns(event)), item
        lineage, count = divmod(event.fields["number"], 1 << LINEAGE_SHIFT)
        numbers[item.version[1], lineage][count] = event.received_ns
    for event in (event for boots in run.boots.values() for event in boots[0].trimmed.inherited):
        if event.kind != "forgotten":
            item = read_item(event.fields, ids.get(event.board, 0))
            updates.setdefault((item.version, event.fields["number"]), (event.received_ns, item))
    trimmed_counts = {
        writer: max((count for count, at_ns in seen_ns.items() if at_ns < run.past.horizon_ns), default=0)
        for writer, seen_ns in numbers.items()
    }
    first_merges: dict[tuple[Version, int], BoardEvent] = {}
    for event in run.by_kind.get("merged", ()):
        update_id = (event.fields["stamp"], event.fields["writer"]), event.fields["number"]
        if update_id not in updates and happened_ns(event) <= happened_ns(first_merges.get(update_id, event)):
            first_merges[update_id] = event
    unreported_writes: dict[str, list[tuple[int, Item]]] = defaultdict(list)
    known_items = {item for _, item in updates.values()}
    starts = {board: _list_number_starts(uptimes) for board, uptimes in timeline.uptimes.items()}
    for (version, number), event in first_merges.items():
        writer = names.get(version[1], "")
        lineage, count = divmod(number, 1 << LINEAGE_SHIFT)
        numbers[version[1], lineage][count] = event.received_ns
        if event.fields["value"] is None:
            # A board issues a deletion again, under a new number, if it has forgotten it with its journal.
            deletion = read_item(event.fields, 0)
            if deletion in known_items:
                continue
            known_items.add(deletion)
        if event.received_ns < run.past.horizon_ns or count <= trimmed_counts.get((version[1], lineage), 0):
            updates[version, number] = min(event.received_ns, run.past.horizon_ns), read_item(event.fields, 0)
            continue  # its write was reported in an earlier piece
        stops_ns = [uptime.until_ns for start, uptime in starts.get(writer, ()) if 0 < number - start <= count]
        if stops_ns:  # otherwise it is older than the run
            updates[version, number] = min(happened_ns(event), stops_ns[-1] - 1), read_item(event.fields, 0)
            unreported_writes[writer].append(updates[version, number])
    boots: dict[tuple[int, int], list[tuple[int, int]]] = defaultdict(list)  # (writer, lineage) -> (count, time)
    for board, board_starts in starts.items():
        for start, uptime in board_starts:
            lineage, count = divmod(start, 1 << LINEAGE_SHIFT)
            boots[ids[board], lineage].append((count, uptime.from_ns))

    def count_unreported(until_ns: int) -> int:
        unreported_count = 0
        for writer, counts in boots.items():
            first, seen_ns = counts[0][0], numbers[writer]
            last = max([first, *(count for count, at_ns in (*counts, *seen_ns.items()) if at_ns < until_ns)])
            unreported_count += last - first - sum(first < count <= last for count in seen_ns)
        return unreported_count

    return sorted(updates.values()), unreported_writes, count_unreported


def _iter_untraced_writes(
    run: RunIndex,
    timeline: Timeline,
    written_by_key: Mapping[str, Sequence[tuple[int, Item]]],
    unreported_count: int,
) -> Iterator[tuple[int, int]]:
    """Yields (when it was sent, until when it matters) for each write that a board may have taken without a trace.

    Its event was lost with the power. The next boot shows by its count that there was one, unless the journal is gone.
    A board that has kept its journal comes back with that update, and holds it until the key is written again.
    """
    doubtful_uptimes = {
        board: [(uptime, after) for uptime, after in pairwise(uptimes) if after.boot.lost_journal or unreported_count]
        for board, uptimes in timeline.uptimes.items()
    }
    names = run.history.board_names()
    for write in run.history.operations:
        for uptime, after in doubtful_uptimes.get(write.board, ()) if write.operation in GOSSIP_OPERATIONS else ():
            last_event_ns = run.times.happened_ns(uptime.boot.events[-1])
            if last_event_ns - CLOCK_SLACK_NS <= write.invoked_ns <= uptime.until_ns and not any(
                names.get(item.version[1]) == write.board
                and write.invoked_ns - CLOCK_SLACK_NS <= at_ns <= uptime.until_ns
                for at_ns, item in written_by_key.get(write.key, ())
            ):
                later_ns = (at_ns for at_ns, _ in written_by_key.get(write.key, ()) if at_ns > after.from_ns)
                yield write.invoked_ns, uptime.until_ns if after.boot.lost_journal else next(later_ns, after.until_ns)


def _date_write(timeline: Timeline, board: str, estimate_ns: int) -> int:
    """Commands that waited for a link arrive just after its heal; a clock's error must not date them before it."""
    periods = timeline.periods_between(estimate_ns, estimate_ns + CLOCK_SLACK_NS)
    open_times_ns = (period.from_ns for period in periods if (HOST, board) not in period.cut_links)
    return max(estimate_ns, next(open_times_ns, estimate_ns))


def _boot_number_of_writes(uptime: Uptime) -> int:
    """The number of the board's last own update before this boot."""
    return int(uptime.boot.start.fields["gossip_number"]) if uptime.boot.start else 0


def _list_number_starts(uptimes: Sequence[Uptime]) -> list[tuple[int, Uptime]]:
    """The numbers after which a board has begun to count its updates: at each boot, and with each new lineage."""
    starts = []
    for index, uptime in enumerate(uptimes):
        boot_number = _boot_number_of_writes(uptime)
        starts.append((boot_number, uptime))
        later_numbers = [event.fields["number"] for event in uptime.boot.of(WRITE_KINDS)]
        for next_uptime in uptimes[index + 1 : index + 2]:
            if not next_uptime.boot.lost_journal:
                later_numbers.append(_boot_number_of_writes(next_uptime))
        for lineage in sorted({number >> LINEAGE_SHIFT for number in later_numbers}):
            if lineage > boot_number >> LINEAGE_SHIFT and uptime.boot.start is not None:
                starts.append((lineage << LINEAGE_SHIFT, uptime))
    return starts


class _BoardReader:
    """Reads one board's events, and fills in what their gaps hide.

    changes: those that are certain. possible_changes: the most that the board can have got beyond them.
    """

    def __init__(
        self,
        run: RunIndex,
        board: str,
        written: Sequence[tuple[int, Item]],
        written_by_key: Mapping[str, Sequence[tuple[int, Item]]],
    ) -> None:
        self.board = board
        self.changes: list[Change] = []
        self.possible_changes: list[Change] = []
        self.blind_periods_ns: list[tuple[int, int]] = []
        self.mismatch_periods_ns: list[tuple[int, int]] = []
        self.has_matched_digest = False
        self._run = run
        self._board_id = next(number for number, name in run.history.board_names().items() if name == board)
        self._written, self._written_by_key = written, written_by_key
        self._scanned_count = 0  # of `written`; the board has them all, apart from those of these keys:
        self._lacking_keys: set[str] = set()
        self._store = StoreContents()
        self._newest_versions: dict[str, Version] = {}  # also of keys that it has forgotten
        # key -> (when events were lost, item) for the updates that the board may have got then, oldest first
        self._suspects: dict[str, list[tuple[int, Item]]] = {}
        self._unconfirmed_since_ns: int | None = None  # events were lost then, and no digest has matched since
        self._last_loss_ns = 0
        self._has_mismatched = False

    def read(self, timeline: Timeline, gaps_ns: list[tuple[int, int]], own_writes: list[tuple[int, Item]]) -> None:
        self.blind_periods_ns += gaps_ns
        uptimes, happened_ns = timeline.uptimes[self.board], self._run.times.happened_ns
        losses_ns = [until_ns - 1 for _, until_ns in gaps_ns]
        for uptime in uptimes:
            if uptime.until_ns != NEVER_NS:
                last_event_ns = happened_ns(uptime.boot.events[-1])
                losses_ns.append(max(uptime.until_ns, last_event_ns))
                if any(at_ns == uptime.until_ns - 1 for at_ns, _ in own_writes):  # only the stop dates that write
                    self.blind_periods_ns.append((uptime.until_ns - 1, uptime.until_ns))
        # During a break the boards go on unheard. Even one that was off may come back, and get what it had missed.
        breaks = [mishap for mishap in timeline.mishaps if mishap.is_break]
        for uptime, next_uptime in pairwise(uptimes):
            if any(mishap.overlaps(uptime.until_ns, next_uptime.from_ns) for mishap in breaks):
                losses_ns.append(next_uptime.from_ns - 1)
        # A boot that a long run no longer keeps may have lost the event of a merge, even if it has reported no other.
        oldest = uptimes[0].boot if uptimes else None
        if oldest and oldest.trimmed.last_sequence and oldest.number > 1 and not oldest.lost_journal:
            losses_ns.append(uptimes[0].from_ns + 1)
        losses_ns.sort(reverse=True)
        own_writes = sorted(own_writes, reverse=True)
        at_ns = -NEVER_NS
        for uptime in uptimes:
            for event in (uptime.boot.events[0], *uptime.boot.of(STORE_KINDS)):
                at_ns = max(at_ns, happened_ns(event))  # the estimate of a clock may step back a little
                while own_writes and own_writes[-1][0] < at_ns:
                    self._hold(*own_writes.pop())
                while losses_ns and losses_ns[-1] < at_ns:
                    self._suspect_lost_updates(losses_ns.pop())
                if event is uptime.boot.events[0] and uptime.boot.lost_journal:
                    self._close_suspects()
                    self._store, self._newest_versions, self._scanned_count = StoreContents(), {}, 0
                    self.changes.append((at_ns, self.board, WIPE, None))
                for inherited in uptime.boot.trimmed.inherited if event is uptime.boot.events[0] else ():
                    self._read_event(at_ns, inherited)
                self._read_event(at_ns, event)
        for own_write in reversed(own_writes):
            self._hold(*own_write)
        self._close_suspects()
        self._confirm(NEVER_NS)

    def _read_event(self, at_ns: int, event: BoardEvent) -> None:
        if event.kind == "digest":
            if event.fields["protocol"] == "gossip" and event.fields["digest"] is not None:
                self._compare_digest(at_ns, int(event.fields["digest"], 16))
        elif event.kind in STORE_KINDS:
            item = read_item(event.fields, self._board_id)
            if item.key in self._suspects:
                self._settle_suspects(item, is_forgotten=event.kind == "forgotten")
            if event.kind == "forgotten":
                self._store.forget(item)
                self.changes.append((at_ns, self.board, FORGET, item))
            else:
                self._hold(at_ns, item)

    def _hold(self, at_ns: int, item: Item) -> None:
        self._store.hold(item)
        self._newest_versions[item.key] = max(item.version, self._newest_versions.get(item.key, item.version))
        self.changes.append((at_ns, self.board, HOLD, item))

    def _hold_lost_update(self, first_loss_ns: int, item: Item) -> None:
        """If events were lost again since it became a suspect, the board may have got it only then."""
        if first_loss_ns < self._last_loss_ns:
            self.possible_changes.append((first_loss_ns, self.board, HOLD, item))
        self._hold(self._last_loss_ns, item)

    def _suspect_lost_updates(self, at_ns: int) -> None:
        """Events were lost before this time. Any update that existed then, and that the board lacks, may be in them."""
        self._last_loss_ns = at_ns
        if self._unconfirmed_since_ns is None:
            self._unconfirmed_since_ns = at_ns
        written_count = bisect_right(self._written, at_ns + CLOCK_SLACK_NS, key=lambda entry: entry[0])
        keys = self._lacking_keys | {item.key for _, item in self._written[self._scanned_count : written_count]}
        self._scanned_count, self._lacking_keys = written_count, set()
        for key in sorted(keys, key=lambda key: self._written_by_key[key][0]):
            written = self._written_by_key[key]
            end_index = bisect_right(written, at_ns + CLOCK_SLACK_NS, key=lambda entry: entry[0])
            recent_items = [item for _, item in written[max(0, end_index - MAX_SUSPECTS_PER_KEY) : end_index]]
            newest_version = self._newest_versions.get(key, (0, 0))
            suspected = {item for _, item in self._suspects.get(key, ())}
            for item in recent_items:
                if item.version > newest_version:
                    self._lacking_keys.add(key)
                    if item not in suspected:
                        self._suspects.setdefault(key, []).append((at_ns, item))

    def _settle_suspects(self, reported: Item, *, is_forgotten: bool) -> None:
        """A board reports only updates that are new to it, and forgets only those that it has."""
        suspects = self._suspects.pop(reported.key)
        for lost_ns, item in suspects:
            if is_forgotten and item.version == reported.version:
                self._hold_lost_update(lost_ns, item)
            elif item.version < reported.version:
                self.possible_changes.append((lost_ns, self.board, HOLD, item))

    def _close_suspects(self) -> None:
        for suspects in self._suspects.values():
            self.possible_changes += [(lost_ns, self.board, HOLD, item) for lost_ns, item in suspects]
        self._suspects = {}

    def _compare_digest(self, at_ns: int, digest: int) -> None:
        if self._unconfirmed_since_ns is not None:
            for lost_ns, item in self._find_explanation(digest ^ self._store.digest):
                self._hold_lost_update(lost_ns, item)
        if digest != self._store.digest:
            self._has_mismatched |= self._unconfirmed_since_ns is not None
            return
        self.has_matched_digest |= digest != 0
        self._confirm(at_ns)
        store = self._store  # only a tombstone in place of nothing, or of another tombstone, leaves a digest as it is
        self._suspects = {
            key: remaining
            for key, suspects in self._suspects.items()
            if (remaining := [(lost_ns, item) for lost_ns, item in suspects if not store.digest_change(item)])
        }

    def _confirm(self, at_ns: int) -> None:
        if self._has_mismatched and self._unconfirmed_since_ns is not None:
            self.mismatch_periods_ns.append((self._unconfirmed_since_ns, at_ns))
        self._unconfirmed_since_ns, self._has_mismatched = None, False

    def _find_explanation(self, difference: int) -> Sequence[tuple[int, Item]]:
        """The suspects, at most one for each key, that change the digest by this much; empty if there are none."""
        guesses = (
            guess
            for size in range(1, MAX_LOST_ITEMS + 1)
            for keys in combinations(self._suspects.values(), size)
            for guess in product(*keys)
        )
        for guess in islice(guesses, MAX_COMBINATIONS if difference else 0):
            if reduce(xor, (self._store.digest_change(item) for _, item in guess)) == difference:
                return guess
        return ()


def _replay_changes(changes: list[Change], boards: Iterable[str]) -> Holdings:
    """Once a board has forgotten a deleted key, not having the key is as new as its tombstone, on every board."""
    holdings = Holdings(boards)
    stores = {board: StoreContents() for board in boards}
    holdings.states = [(-NEVER_NS, board, 0) for board in stores]
    forgotten_versions: dict[str, Version] = {}
    holders: set[str] = set()  # the boards that have held anything since they last lost their journals
    for at_ns, board, action, item in sorted(changes, key=lambda change: change[0]):
        store = stores[board]
        digest = store.digest
        if item is None:
            store = stores[board] = StoreContents()
            holdings.record_loss(at_ns, board)
            holders.discard(board)
            if forgotten_versions and not holders:  # the store begins anew, and so do its stamps
                forgotten_versions = {}
                for other in stores.keys() - {board}:
                    holdings.record_loss(at_ns, other)
            for key, version in forgotten_versions.items():
                holdings.record_version(at_ns, board, key, version)
        elif action == HOLD:
            store.hold(item)
            holders.add(board)
            holdings.record_version(at_ns, board, item.key, item.version)
        else:
            store.forget(item)
            version = forgotten_versions[item.key] = max(item.version, forgotten_versions.get(item.key, item.version))
            for other, other_store in stores.items():
                if item.key not in other_store.items:
                    holdings.record_version(at_ns, other, item.key, version)
        if store.digest != digest:
            holdings.states.append((at_ns, board, store.digest))
    return holdings
