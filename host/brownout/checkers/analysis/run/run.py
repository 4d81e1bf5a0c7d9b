"""Indexes a history for the checkers: the rig's boards, their boots, votes and outages, and how each one ended.

Uses only the History and gives no verdicts. If the record is ambiguous, answers give the boards the benefit of the
doubt; the checkers rely on that.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from itertools import accumulate, islice
from typing import Any

from brownout_node.core import schema

from ....config.campaign.file import CheckLimits
from ....config.faults.kinds import kinds_where
from ....history.examination import whole_history
from ....history.held_versions import HELD_KIND
from ....history.types import EXAMINATION_KEY, BoardEvent, History, Operation, Outcome
from ....protocols.operations import NEEDS_MAJORITY, NEEDS_NONE
from ....protocols.registry import PROTOCOLS, filter_protocols
from ..holdings.digest_holdings import build_digest_holdings
from ..holdings.gossip_spread import SpreadMeter
from ..holdings.holdings import Holdings, build_log_holdings
from ..holdings.mirror_holdings import build_mirror_holdings
from ..holdings.reported_holdings import build_reported_holdings, divide_by_kind
from ..holdings.state_part import StatePart
from ..holdings.store_holdings import build_store_holdings
from ..service.client_request import Request
from ..service.downtime import ServiceReach
from ..service.waiting import DOWNTIME_OF, GOSSIP, LOG, Waits, find_requests, select_group
from ..stats.interval_index import IntervalIndex, RunningMaximum
from ..stats.totals import add_up_stretches
from ..timeline import unplanned
from ..timeline.boots import Boot, Outage
from ..timeline.judged_time import JudgedTime
from ..timeline.run_index import BROKER_KINDS, RunIndex
from ..timeline.stretches import Stretches
from ..timeline.timeline import Timeline
from ..timeline.views import Views

STATUS_NAMES: Mapping[Any, str] = {**dict(schema.STATUSES), **{name: name for _, name in schema.STATUSES}}
# Event -> (field, offset). The event implies that all heights below field + offset are durable.
HEIGHT_FIELDS = {
    "boot": ("next_height", 0),
    "decided": ("height", 1),
    "caught_up": ("next", 0),
    "prevoted": ("height", 0),
    "precommitted": ("height", 0),
}
VOTE_KINDS = ("prevoted", "precommitted")
HEIGHT_KINDS = frozenset(HEIGHT_FIELDS)
# Faults after which a journal may be missing or invalid.
JOURNAL_FAULT_KINDS = frozenset(kinds_where(lambda kind: kind.journal_effect))


class EventList(list[BoardEvent]):
    """A list on which `next` works too, since checks were written for an iterator."""

    _position = 0

    def __next__(self) -> BoardEvent:
        if self._position >= len(self):
            raise StopIteration
        self._position += 1
        return self[self._position - 1]

    def __iter__(self) -> Iterator[BoardEvent]:
        """Leaves out those that `next` has taken."""
        return islice(super().__iter__(), self._position, None) if self._position else super().__iter__()


class Run(RunIndex):
    """The index of a run. It is built once and passed to every checker."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        roster = self.manifest.roster
        self.ids: dict[str, int] = {name: number for number, name, _ in roster}
        self.names = history.board_names()
        self.weights: dict[str, int] = {name: weight for _, name, weight in roster}
        self.protocols: tuple[str, ...] = tuple(self.manifest.protocols)
        # Without this log, the heights in events and answers have a meaning that the protocol defines.
        self.has_log = bool(filter_protocols(lambda protocol: protocol.acts_as == "vote", self.protocols))
        self._can_refuse_operations = bool(filter_protocols(lambda protocol: protocol.refuses, self.protocols))
        self.boards: list[str] = [name for _, name, _ in sorted(roster)]
        self.voters: list[str] = [name for name in self.boards if self.weights[name] > 0]
        self.total_weight = sum(self.weights.values())
        # Runs of earlier releases have none. They keep their verdicts, so the rules that came with it spare them too.
        self.has_examination = EXAMINATION_KEY in history.manifest
        # Outage tests judge restarts by rules of their own, and earlier releases did not watch the boards' ports.
        self.watches_boards = bool(self.manifest.boots_within_s)
        self.never_began = not (
            self.finished or self.manifest.began_ns is not None or history.events or history.operations
        )
        self.gapped = frozenset((gap.board, gap.boot) for gap in history.gaps)  # boots with missing events
        self.gapped_boards = frozenset(gap.board for gap in history.gaps)
        # (from_ns, until_ns) -> those that overlap it
        self.outages_in = IntervalIndex(self.outages, Outage.span).iter_overlapping
        self._events_by_kind_and_height: dict[str, dict[int, list[BoardEvent]]] = {}  # kind -> height -> events
        self._own_states: dict[str, SpreadMeter | None] = {}
        # The campaign's limits. Those that an earlier release did not know have their defaults.
        known_limits = CheckLimits.__dataclass_fields__.keys() & self.manifest.checks.keys()
        self.limits = CheckLimits(**{name: self.manifest.checks[name] for name in known_limits})
        self.progress_ns = int(float(self.limits.progress_within_s) * 1e9)
        self.converge_ns = int(float(self.limits.converge_within_s) * 1e9)

    @cached_property
    def whole(self) -> Run:
        """The index of the same run with its closing examination."""
        if self.history.examination is None:
            return self
        whole = Run(whole_history(self.history))
        if not self.history.examination.events:
            whole.boots, whole.by_kind = self.boots, self.by_kind
        return whole

    @cached_property
    def timeline(self) -> Timeline:
        """Who could work when."""
        return Timeline(self)

    @cached_property
    def judged_time(self) -> JudgedTime:
        """The time that figures cover."""
        return JudgedTime.of(self.timeline)

    @cached_property
    def stretches(self) -> Stretches:
        """When which boards owed work."""
        return Stretches(self, self.timeline, self.has_log)

    @property
    def last_heal_ns(self) -> int:
        """When the boards had recovered from the last fault."""
        return self.timeline.last_recovery_ns

    @cached_property
    def lacks_quorum(self) -> bool:
        """Whether too many voters are gone for good to promise progress. The log may have given them more weight."""
        if self.manifest.no_quorum:
            return True
        weights = self.weights_at(max(1, self.highest())) if self.lost_boards and self.has_log else None
        return weights is not None and 2 * sum(weights.get(board, 0) for board in self.lost_boards) >= sum(
            weights.values()
        )

    @cached_property
    def store(self) -> SpreadMeter | None:
        """What each board held of the gossip store, or else of `mirror` or a user's own state; None if unknown."""
        holdings = None
        if "gossip" in self.protocols and self.subject.reports_state:
            holdings = build_store_holdings(self, self.timeline)
        if holdings is None or not holdings.updates:
            holdings = build_mirror_holdings(self, self.timeline)
        return self.own_store if holdings is None else self._make_meter(holdings)

    @cached_property
    def own_store(self) -> SpreadMeter | None:
        """What each board held in a user's own protocol or program: as it says itself, or else by its digests."""
        own_states = (self.own_state(name) for name in self.manifest.digest_changes)
        reported = build_reported_holdings(self, self.timeline) if self.subject.reports_state else None
        shown = StatePart.of(self.subject).measure_state(self, self.timeline)
        return shown or self._make_meter(reported) or next(filter(None, own_states), None)

    @cached_property
    def kind_stores(self) -> dict[str, SpreadMeter]:
        """The part of `own_store` for each kind of data that `holds` names. Empty if it names none."""
        parts = divide_by_kind(self.own_store.holdings) if self.own_store and self.by_kind.get(HELD_KIND) else {}
        return {kind: SpreadMeter(holdings, self.timeline, self.ended_ns) for kind, holdings in parts.items()}

    def own_state(self, protocol: str) -> SpreadMeter | None:
        """What each board held in a user's own protocol; None unless the boards reported each change of its digest."""
        if protocol not in self._own_states:
            is_reported = protocol in self.manifest.digest_changes
            holdings = build_digest_holdings(self, self.timeline, protocol) if is_reported else None
            self._own_states[protocol] = self._make_meter(holdings)
        return self._own_states[protocol]

    @cached_property
    def log(self) -> SpreadMeter | None:
        """How long each board's log was; None if the boards keep none."""
        holdings = build_log_holdings(self, self.timeline) if self.subject.reports_state else None
        return self._make_meter(holdings)

    def _make_meter(self, holdings: Holdings | None) -> SpreadMeter | None:
        return SpreadMeter(holdings, self.timeline, self.ended_ns) if holdings else None

    @cached_property
    def views(self) -> Views | None:
        """What each board believed about the others; None if the boards detect no failures."""
        has_views = self.subject.reports_state and filter_protocols(
            lambda row: row.acts_as == "membership", self.protocols
        )
        return Views(self, self.timeline) if has_views else None

    @cached_property
    def waits(self) -> dict[str, Waits]:
        """How long clients waited, for the operations of the log and for those of gossip."""
        requests_by_class = find_requests(self, self.timeline, may_read_alone=self.may_serve_reads_alone)
        # Stakes move the weights, so that the roster no longer says who has a majority.
        needs = NEEDS_MAJORITY if self.has_log and not self.by_kind.get("staked") else ""
        return {
            LOG: self._make_waits(requests_by_class[LOG], needs, has_one_log=self.has_log),
            GOSSIP: self._make_waits(requests_by_class[GOSSIP], NEEDS_NONE),
        }

    @cached_property
    def group_waits(self) -> dict[str, Waits]:
        """The same for each group of a user's operations, by the name of its downtime. They are among those of LOG."""
        return {
            DOWNTIME_OF + group["name"]: self._make_waits(select_group(self.waits[LOG].requests, group), group["needs"])
            for group in self.manifest.operation_groups
        }

    def _make_waits(self, requests: list[Request], needs: str, *, has_one_log: bool = False) -> Waits:
        earliest_ends_ns = {outage.fault: self.date_end(outage).earliest_ns for outage in self.outages}
        reach = ServiceReach(
            self.timeline,
            self.ended_ns,
            None if needs == NEEDS_NONE else self.weights,
            needs=needs,
            has_one_log=has_one_log,
            notice_ns=self.setting("resend_ms") * 1_000_000 if has_one_log else 0,
            earliest_ends_ns=earliest_ends_ns,
        )
        return Waits(requests, self.timeline.delays, reach=reach, judged_time=self.judged_time)

    @property
    def may_serve_reads_alone(self) -> bool:
        """Whether the boards promise progress that reads do not show, because no log of ours decides those."""
        promises_progress = self.has_examination and bool(self.limits.progress_needs)
        return self.subject.may_serve_reads_alone or (promises_progress and not self.has_log)

    def add_up_longest_downtime_ns(self, name: str) -> int:
        """The longest downtime of the operations of LOG, GOSSIP or a group, from time 0 until the end of this piece."""
        span_ns = max(self.zero_ns, self.piece.from_ns), min(self.measured_until_ns, self.piece.until_ns)
        waits = (self.waits | self.group_waits)[name]
        return add_up_stretches(self.piece, f"{name} outage", waits.outages_ns, *span_ns).longest_ns

    # The timeline's answers about deadlines, under the names that users' checks know.

    @property
    def unplanned(self) -> list[unplanned.UnplannedIncident]:
        return self.timeline.incidents

    @cached_property
    def reserve(self) -> str:
        """The reason why boards are not blamed for something that had not happened by the end of the run."""
        mishaps = self.timeline.mishaps_between(self.healed_ns, self.ended_ns)
        if doubts := [mishap for mishap in self.timeline.interruptions if mishap.until_ns >= self.healed_ns]:
            return f"{doubts[0].detail}, which no fault explains"
        if starved := [period for period in self.timeline.starved_ns if period[1] >= self.healed_ns]:
            return (
                f"the host was too slow for {len(self.boards)} virtual boards, from"
                f" {self.moment(starved[0][0])} to {self.moment(starved[-1][1])}; use fewer boards, or check what"
                " else runs on it"
            )
        if self.was_late(self.healed_ns, self.ended_ns):
            return mishaps[-1].detail if mishaps else "the host was too slow to say"
        return "the run ended before the time limit had passed"

    def was_late(self, from_ns: int, until_ns: int, *boards: str) -> bool:
        """Whether a mishap or a lack of processor time may have delayed the boards, or their events, in that period.

        boards: those that matter, here and below; by default all.
        """
        return self.timeline.was_hindered(from_ns, until_ns, boards or None)

    def fair_ns(self, from_ns: int, until_ns: int, *boards: str) -> int:
        """The length of that period, minus the delays that `was_late` excuses."""
        return self.timeline.unhindered_ns(from_ns, until_ns, boards or None)

    def seen_ns(self, from_ns: int, until_ns: int, *boards: str) -> int:
        """The undisturbed time at the end of that period, since the last delay that was not the boards' fault."""
        start_ns, end_ns = (self.timeline.clear_stretches(from_ns, until_ns, boards or None) or [(0, 0)])[-1]
        return end_ns - start_ns if end_ns == until_ns else 0

    @cached_property
    def is_time_unsure(self) -> bool:
        """Whether a clock fault or a slow host makes the order of events on different boards uncertain anywhere."""
        return self.is_time_unsure_between(0, self.ended_ns)

    def is_time_unsure_between(self, from_ns: int, until_ns: int, *boards: str) -> bool:
        """The same for one period. A clock fault counts at any time, since it leaves the clock changed."""
        has_clock_fault = any(self.stretches.is_excused(one, causes=unplanned.CLOCK_KINDS) for one in boards or [None])
        return has_clock_fault or self.was_late(from_ns, until_ns, *boards)

    def is_time_unsure_for(self, first: BoardEvent, last: BoardEvent) -> bool:
        """The same for the time between two events, and for their boards. During steps, the host holds their clocks."""
        if self.led_until_ns and self.times.happened_ns(first) < self.led_until_ns:
            return True
        return self.is_time_unsure_between(first.received_ns, last.received_ns, first.board, last.board)

    # Protocol options, and voting weights that the log can change.

    def option(self, protocol: str, name: str) -> int:
        """The value that the campaign gives a protocol's option, or else its default."""
        declaration = next(
            declaration for declaration in PROTOCOLS[protocol].options.split() if declaration.startswith(name + ":")
        )
        return int(self.plan.options.get(protocol, {}).get(name, declaration.split(":")[1]))

    @cached_property
    def options(self) -> Mapping[str, int]:
        """The options of all protocols that the boards have loaded, by name."""
        declarations = {name: PROTOCOLS[name].options.split() for name in self.protocols if name in PROTOCOLS}
        return {
            declaration.split(":")[0]: self.option(name, declaration.split(":")[0])
            for name in declarations
            for declaration in declarations[name]
        }

    @cached_property
    def epoch(self) -> int:
        """The number of heights for which stakes stay the same."""
        return self.options["epoch"]

    def epoch_of(self, height: int) -> int:
        """The first height of the epoch that contains `height`."""
        return height - (height - 1) % self.epoch

    @cached_property
    def _stakes_by_height(self) -> dict[int, dict[str, int]]:
        stakes: dict[int, dict[str, int]] = defaultdict(dict)
        for event in self.of("staked"):
            board = self.names.get(event.fields["board"], "")
            stakes[event.fields["height"]].setdefault(board, event.fields["stake"])
        return stakes

    def weights_at(self, height: int) -> Mapping[str, int] | None:
        """Voter -> its weight at that height; None if the log changes weights and not all of them were reported."""
        if not filter_protocols(lambda protocol: protocol.weighs, self.protocols):
            return {board: self.weights[board] for board in self.voters}
        stakes = self._stakes_by_height.get(self.epoch_of(height), {})
        return stakes if stakes.keys() == set(self.voters) else None

    def lines(self, board: str) -> list[tuple[int, str]]:
        """(time, text) for each line on the console of a board that runs third-party firmware."""
        events = self.by_kind.get("line", ())
        return [(event.received_ns, event.fields["text"]) for event in events if event.board == board]

    def messages(self, topic: str) -> list[tuple[int, str]]:
        """(time, payload) for each message to that topic, in a run of third-party firmware. It may have + and #."""
        from paho.mqtt.client import topic_matches_sub  # late, since no other run needs it

        events = self.by_kind.get("message", ())
        return [
            (event.received_ns - event.fields.get("ago_ms", 0) * 10**6, event.fields["payload"])
            for event in events
            if topic_matches_sub(topic, event.fields["topic"])
        ]

    def of(self, *kinds: str) -> EventList:
        """Events of these kinds, by board, boot and sequence within each kind."""
        events = EventList()
        for kind in kinds:
            events += self.by_kind.get(kind, ())
        return events

    def at_height(self, height: int, *kinds: str) -> Iterator[BoardEvent]:
        for kind in kinds:
            if kind not in self._events_by_kind_and_height:
                heights = self._events_by_kind_and_height[kind] = defaultdict(list)
                for event in self.of(kind):
                    heights[event.fields["height"]].append(event)
            yield from self._events_by_kind_and_height[kind].get(height, ())

    def acknowledged(self, names: Iterable[str]) -> list[Operation]:
        """The operations of these kinds that were acknowledged to clients as successful."""
        kinds = {names} if isinstance(names, str) else set(names)
        matching = (operation for operation in self.history.operations if operation.operation in kinds)
        return [
            operation for operation in matching if operation.outcome is Outcome.OK and operation.status != "mismatch"
        ]

    def live_boards(self) -> list[str]:
        """Boards that are supposed to run when the run ends, and were heard at least once."""
        return [board for board in self.boards if board in self.boots and not self.is_dark_at_end(board)]

    @cached_property
    def _boots_by_key(self) -> dict[tuple[str, int], Boot]:
        return {(board, boot.number): boot for board, boots in self.boots.items() for boot in boots}

    def neighbours(self, board: str) -> list[str]:
        """The boards to which this one has a link in the campaign's network."""
        return list(self.network.neighbours.get(board) or (other for other in self.boards if other != board))

    def life_of(self, event: BoardEvent) -> Boot:
        return self._boots_by_key[event.board, event.boot]

    @cached_property
    def takers(self) -> dict[tuple[int, int], set[str]]:
        """(client, request) -> the boards that submitted it to the log."""
        boards_by_request: dict[tuple[int, int], set[str]] = {}
        for event in self.of("submitted"):
            boards_by_request.setdefault((event.fields["client"], event.fields["request"]), set()).add(event.board)
        return boards_by_request

    def was_taken(self, item: Operation) -> bool:
        """Whether a board submitted the operation to the log. Always true unless a protocol lets boards refuse."""
        return not self._can_refuse_operations or (item.client, item.request) in self.takers

    def is_own_admission(self, event: BoardEvent) -> bool:
        """Whether this event says that the log has admitted the reporting board itself as a voter."""
        return event.kind == "admitted" and bool(event.fields["board"] == self.ids.get(event.board))

    def last_boot(self, board: str) -> Boot | None:
        boots = self.boots.get(board)
        return boots[-1] if boots else None

    def boot_after(self, board: str, dark_ns: int) -> Boot | None:
        """The first boot that the host saw after the board was proven to be off.

        Returns None if the host lagged in between, because this could then be the previous boot, received late.
        """
        boots, arrivals_ns = self._boot_arrivals.get(board, ([], []))
        index = bisect_right(arrivals_ns, dark_ns)
        if index == len(boots) or (start := boots[index].start) is None:
            return None
        host_lagged = any(
            delay_from_ns <= start.received_ns and delay_until_ns >= dark_ns
            for delay_from_ns, delay_until_ns in self.late_ns
        )
        return None if host_lagged else boots[index]

    @cached_property
    def _boot_arrivals(self) -> dict[str, tuple[list[Boot], list[int]]]:
        """Board -> (the boots whose boot event arrived, the running maximum of those arrival times)."""
        arrivals_by_board = {}
        for board, all_boots in self.boots.items():
            boots = [boot for boot in all_boots if boot.start is not None]
            arrivals_ns = accumulate((boot.start.received_ns for boot in boots if boot.start is not None), max)
            arrivals_by_board[board] = boots, list(arrivals_ns)
        return arrivals_by_board

    def next_height(self, board: str, until_ns: int | None = None) -> int:
        """The first height that the board is not known to have decided, going by its last boot only."""
        boot = self.last_boot(board)
        height_events = boot.of(HEIGHT_KINDS) if boot is not None else []
        received = (event for event in height_events if until_ns is None or event.received_ns <= until_ns)
        return max(map(implied_next_height, received), default=0)

    def highest(self, until_ns: int | None = None) -> int:
        """The first height that no board is known to have decided, over all boots up to that time."""
        return self._cluster_heights.highest_until(until_ns)

    def reached(self, board: str, until_ns: int) -> int:
        """The first height that this board is not known to have decided, over all its boots up to that time."""
        return self._heights_by_board[board].highest_until(until_ns) if board in self.boots else 0

    @cached_property
    def _heights_by_board(self) -> dict[str, RunningMaximum]:
        return {
            board: RunningMaximum(
                (event.received_ns, implied_next_height(event)) for boot in boots for event in boot.of(HEIGHT_KINDS)
            )
            for board, boots in self.boots.items()
        }

    @cached_property
    def _cluster_heights(self) -> RunningMaximum:
        height_events = self.of("boot", "decided", "caught_up")
        return RunningMaximum((event.received_ns, implied_next_height(event)) for event in height_events)

    @cached_property
    def _boot_times_ns(self) -> dict[str, list[int]]:
        return {board: sorted(boot.began_ns for boot in boots) for board, boots in self.boots.items()}

    def back_ns(self, board: str, from_ns: int, until_ns: int) -> int:
        """When a board that a fault kept off for that period ran again. It boots before the heal is recorded."""
        return min(until_ns, next(self.begun(board, from_ns), until_ns))

    def begun(self, board: str, after_ns: int) -> Iterator[int]:
        """The times at which the board booted after `after_ns`, earliest first."""
        starts_ns = self._boot_times_ns.get(board, [])
        return (starts_ns[index] for index in range(bisect_right(starts_ns, after_ns), len(starts_ns)))

    def lost_journal_after(self, board: str, at_ns: int) -> bool:
        return at_ns < self._last_journal_loss_ns.get(board, -1)

    @cached_property
    def _last_journal_loss_ns(self) -> dict[str, int]:
        return {
            board: max((boot.events[0].received_ns for boot in boots if boot.lost_journal), default=-1)
            for board, boots in self.boots.items()
        }

    def disturbed(self, board: str, from_ns: int, until_ns: int) -> bool:
        """For users' checks: whether any fault affected the board or the broker in that period."""
        return any(
            board in outage.boards or outage.kind in BROKER_KINDS for outage in self.outages_in(from_ns, until_ns)
        )


def implied_next_height(event: BoardEvent) -> int:
    """The first height that is not yet durable according to this event; 0 if the event carries no height."""
    field_and_offset = HEIGHT_FIELDS.get(event.kind)
    return 0 if field_and_offset is None else int(event.fields[field_and_offset[0]]) + field_and_offset[1]
