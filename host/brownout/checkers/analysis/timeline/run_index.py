"""The basic index of a run: boots, outages, and the times in which the host or the rig was too slow.

The timeline (timeline.py) builds on it, and `Run` (run.py) extends it for the checks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache, cached_property
from statistics import median
from typing import Any

from ....config.campaign.network import Network
from ....config.faults.kinds import FOR_GOOD, OFF_WHEN_TRIGGERED, PAIR_CUT_KINDS, kinds_where
from ....config.faults.planned import AMOUNT_PARAMETERS
from ....history import fault_dates
from ....history.absences import format_time_of_day, read_absences
from ....history.fault_dates import Dated
from ....history.host_lag import read_brief_standstills
from ....history.manifest import Manifest
from ....history.on_demand import EventsOnDemand
from ....history.path_delays import read_path_delays
from ....history.stored_plan import StoredPlan
from ....history.types import (
    BOOT_SERIES_GAP,
    FIRST_UNCOUNTED_BOOT,
    UNDONE_NS,
    BoardEvent,
    FaultRecord,
    FaultStage,
    History,
    InfrastructureFailure,
    Past,
    fault_end_ns,
    observed_changes,
)
from ....protocols.registry import single_board_config
from ....subject_table import find_subject
from .boots import Boot, Outage
from .timebase import TimeConverter, campaign_start_ns

TAIL_MEANS = 3  # four exponential delays seldom add up to more than so many means each
QUEUED_MESSAGES = 20  # what a busy board may have waiting
POWER_OFF_KINDS = frozenset(kinds_where(lambda kind: kind.power_effect))
TRIGGERED_POWER_OFF_KINDS = frozenset(kinds_where(lambda kind: kind.power_effect == OFF_WHEN_TRIGGERED))
FLAPPING_LINK_KINDS = frozenset(kinds_where(lambda kind: kind.is_intermittent and kind.link_effect))
BROKER_KINDS = frozenset(kinds_where(lambda kind: kind.stops_broker))
# Virtual boards share processors, and the lab uses the kernel's counters to record when they had to wait. Without
# those, a time slice is starved if half the boards had a tick over STARVED_TICK_DELAY_MS late. A quiet machine stays
# within 50 ms.
STARVED_TICK_DELAY_MS = 200
STARVATION_SLICE_NS = 5_000_000_000
# A broker fault explains the broker's absence for this long before and after the fault's recorded times, because the
# command takes effect before it returns and the host needs time to reconnect.
BROKER_SLACK_NS = 3_000_000_000


class RunIndex:
    """boots: board -> its boots, in order.
    healed_ns: when the campaign was over, with no fault left.

    The following are sources of the timeline, which checks ask instead:
    absences: the times in which boards were missing without a fault.
    late_ns: periods (from, until) in which the host read events late.
    starved_ns: periods in which virtual boards lacked processor time.
    path_delays: what the bench's own programs added to messages. slow_paths: the periods in which that was too much.
    brief_standstills_ns: those of the host that are no failures by themselves. slow_ns: they and the slow paths.
    troubles: failures of the broker, proxy, host, recorder or machine that no fault explains.
    hindered_ns: all of these periods, whichever board they concern; only users' checks read it.
    """

    def __init__(self, history: History) -> None:
        self.history = history
        self.manifest, self.plan = Manifest.of(history), StoredPlan.of(history)
        self.subject = find_subject(history.plan)
        self.piece, self.past = history.piece, history.past
        self.outages: list[Outage] = _build_outages(history)
        self._ends: dict[str, Dated] = {}  # by fault
        self.proven = frozenset(record.id for record in history.faults if record.stage is FaultStage.PROVEN)
        # Excludes faults that leaked or ended early after their proof. Only these may count as evidence.
        self.effective = self.proven - {record.id for record in history.faults if record.stage is FaultStage.UNPROVEN}
        self.zero_ns = campaign_start_ns(history)
        self.healed_ns, self.ended_ns = _heal_and_end_times(history)
        self.further_ids = frozenset(entry["id"] for entry in self.plan.further_faults)
        # The metrics of the whole run leave out its further round, which the campaign has not asked for.
        self.measured_until_ns = min(self.ended_ns, self.manifest.further_from_ns or self.ended_ns)
        # Until then, the host decided what the boards received and when their time passed. 0 if it never did.
        self.led_until_ns = (self.manifest.steps["released_ns"] or self.ended_ns) if self.manifest.steps else 0
        self.absences = read_absences(history.manifest)
        # The boards that are dead or cut off for good, by a fault or by a mishap.
        self.lost_boards = frozenset(self.manifest.lost_boards).union(
            absence.board for absence in self.absences if absence.until_ns is None
        )
        self.finished = bool(self.manifest.finished)  # if not, it was interrupted and may not have settled
        self.starved_ns = _find_cpu_starved_periods(history)
        self.troubles = _find_infrastructure_failures(history, self.outages)
        self.late_ns = _find_host_lag_periods(history, self.outages, self.troubles)
        # Excludes the recorder's failures, which affect neither boards nor checks.
        self.failures = [failure for failure in self.troubles if failure.what != "recorder"]
        periods = read_path_delays(history.manifest)
        self.path_delays = [one for one in periods if one.until_ns > self.zero_ns and one.from_ns < self.ended_ns]
        self.slow_paths = [one for one in self.path_delays if one.is_slow and one.until_ns >= self.past.horizon_ns]
        standstills_ns = read_brief_standstills(history.manifest)
        self.brief_standstills_ns = [span for span in standstills_ns if span[1] > self.zero_ns]
        self.slow_ns = [(period.from_ns, period.until_ns) for period in self.slow_paths] + self.brief_standstills_ns
        self.hindered_ns = self.late_ns + self.starved_ns
        self.hindered_ns += [(trouble.from_ns, trouble.until_ns) for trouble in self.failures]
        self.hindered_ns += self.slow_ns

    @cached_property
    def boots(self) -> dict[str, list[Boot]]:
        return _group_into_boots(self.history.events, self.past)

    @cached_property
    def by_kind(self) -> dict[str, list[BoardEvent]]:
        if isinstance(self.history.events, EventsOnDemand):
            return self.history.events.by_kind
        events_by_kind = defaultdict(list)
        for event in self.history.events:
            events_by_kind[event.kind].append(event)
        return events_by_kind

    def is_before_further_round(self, at_ns: int) -> bool:
        return self.manifest.further_from_ns is None or at_ns < self.manifest.further_from_ns

    def is_fault_in_piece(self, fault_id: str) -> bool:
        """A fault belongs to the piece in which it ends."""
        return self.piece.is_whole or self.piece.has(fault_end_ns(self.fault_records.get(fault_id, ())))

    @cached_property
    def outages_in_piece(self) -> list[Outage]:
        return [outage for outage in self.outages if self.is_fault_in_piece(outage.fault)]

    @cached_property
    def boots_in_piece(self) -> list[Boot]:
        return [boot for boots in self.boots.values() for boot in boots if self.piece.has(boot.events[0].received_ns)]

    @cached_property
    def times(self) -> TimeConverter:
        """Says when each event happened."""
        boots = (boot for board_boots in self.boots.values() for boot in board_boots)
        return TimeConverter(self.history, {(boot.board, boot.number): boot.events for boot in boots})

    @cached_property
    def fault_records(self) -> dict[str, list[FaultRecord]]:
        return self.history.fault_records()

    @cached_property
    def planned_faults(self) -> dict[str, Mapping[str, Any]]:
        return self.history.planned_faults()

    @cached_property
    def network(self) -> Network:
        document = self.plan.network
        return Network.from_json(document) if document else Network()

    def is_lasting(self, fault: str) -> bool:
        """Whether the fault was planned never to be healed."""
        return FOR_GOOD in self.planned_faults.get(fault, {}).get("parameters", ())

    @cached_property
    def has_lasting_noise(self) -> bool:
        """Whether links lose messages until the end, or delay them for longer than a probe waits."""
        delay_ms, loss_percent = self.network.worst_conditions
        delay_ms += 2 * self.plan.sim.get("latency_ms", (0, 0))[1]
        has_fault = any(outage.kind in AMOUNT_PARAMETERS and self.is_lasting(outage.fault) for outage in self.outages)
        return has_fault or loss_percent > 0 or 2 * delay_ms >= self.setting("probe_timeout_ms")

    @cached_property
    def has_slow_simulation(self) -> bool:
        """Whether the times of [sim] can make a sound board answer a probe late."""
        times = self.plan.sim
        shortest_ms, hop_ms = times.get("latency_ms", (0, 0))
        if times.get("latency") == "exponential":
            hop_ms = shortest_ms + TAIL_MEANS * hop_ms
        hop_ms = max(hop_ms, times.get("serial_ms", 0))
        # A probe and its answer take four hops, and wait behind the messages that a board has yet to process and store.
        message_ms = times.get("work_ms", 0) + times.get("program_ms", 0)
        answer_ms = 4 * hop_ms + QUEUED_MESSAGES * message_ms + times.get("erase_ms", 0)
        return bool(times and answer_ms >= self.setting("probe_timeout_ms"))

    def date_beginning(self, outage: Outage) -> Dated:
        """When a fault began. Checks excuse the boards from `outage.from_ns` on."""
        is_triggered = outage.kind in TRIGGERED_POWER_OFF_KINDS
        beginning = fault_dates.date_beginning(self.fault_records[outage.fault], is_triggered=is_triggered)
        return beginning or Dated.exactly(outage.from_ns)

    def date_end(self, outage: Outage) -> Dated:
        """When a fault ended; the end of the run if it never did. One that restarts boards ends with their boots.

        A fault that takes down a radio link or a bridge is recorded as healed only when messages pass again. That wait
        is part of the recovery.
        """
        if outage.fault not in self._ends:
            self._ends[outage.fault] = self._find_end(outage)
        return self._ends[outage.fault]

    def _find_end(self, outage: Outage) -> Dated:
        records = self.fault_records[outage.fault]
        end = fault_dates.date_end(records)
        if end is None:
            return Dated.exactly(self.ended_ns)
        if outage.changes and (boots := self.boots_after(outage)):  # their reports may have waited for their ports
            last_boot = Dated.last_of(self.times.date_event(boot.events[0]) for boot in boots)
            return Dated.first_of([end, last_boot])
        # The first releases did not record when a radio link returned, so the plan has to say it.
        planned, evidence = self.planned_faults.get(outage.fault, {}), records[-1].evidence
        if "heard_again" in evidence and UNDONE_NS not in evidence and "for_s" in planned:
            planned_end_ns = outage.from_ns + int(planned["for_s"] * 1e9)
            return Dated.exactly(min(end.at_ns, max(planned_end_ns, records[-2].at_ns)))
        return end

    def span_ns(self, outage: Outage) -> tuple[int, int]:
        """The best observations of a fault's beginning and end, for figures and pictures."""
        from_ns = self.date_beginning(outage).at_ns
        return from_ns, max(from_ns, self.date_end(outage).at_ns)

    def undone_ns(self, outage: Outage) -> int:
        """When a fault had surely ended. Checks count from then, which gives the boards the benefit of the error."""
        # The pause after the last cut of a flapping link belongs to the plan of that fault, and excuses the boards too.
        if outage.until_ns is not None and outage.kind in FLAPPING_LINK_KINDS:
            return outage.until_ns
        return self.date_end(outage).latest_ns

    def boots_after(self, outage: Outage) -> list[Boot]:
        """The boots with which a fault's boards came back; none if the boards do not report them."""
        if not self.subject.reports_state:
            return []
        evidence = self.fault_records[outage.fault][-1].evidence
        numbers = {board: entry.get("boot") for board, entry in evidence.items() if isinstance(entry, Mapping)}
        return [boot for board in numbers for boot in self.boots.get(board, ()) if boot.number == numbers[board]]

    def setting(self, name: str) -> int:
        """One of the boards' timing settings, such as `suspicion_ms`."""
        return timing_setting(self.history.manifest, name)

    def since_s(self, at_ns: int) -> float:
        """Converts a recorded time to seconds since the campaign began."""
        return (at_ns - self.zero_ns) / 1e9

    def moment(self, at_ns: int | None, digits: int = 1) -> str:
        """Formats a recorded time like `since_s`; None becomes a dash."""
        return "–" if at_ns is None else f"{self.since_s(at_ns):z.{digits}f} s"

    def time_of_day(self, at_ns: int) -> str | None:
        """A recorded time by the clock on the wall, as HH:MM:SS; None in simulated time, and for earlier releases."""
        return format_time_of_day(self.history.manifest, at_ns)

    @cached_property
    def crashed_ns(self) -> dict[str, list[int]]:
        """Board -> when its firmware ended with an error."""
        crashed: dict[str, list[int]] = defaultdict(list)
        for crash in self.manifest.crashes:
            crashed[crash["board"]].append(crash["at_ns"])
        return crashed

    def is_dark_at_end(self, board: str) -> bool:
        """Whether a fault still keeps this board without power, or has cut it off for good."""
        return board in self._dark_boards

    @cached_property
    def _dark_boards(self) -> frozenset[str]:
        cuts = (outage for outage in self.outages if outage.kind in POWER_OFF_KINDS and outage.until_ns is None)
        return self.lost_boards.union(*(outage.boards for outage in cuts))


def timing_setting(manifest: Mapping[str, Any], name: str) -> int:
    """The value that the campaign gave a timing setting, or else the firmware's default."""
    configured = manifest.get("timing", {}).get(name)
    return int(getattr(_default_board_config(), name) if configured is None else configured)


@cache
def _default_board_config() -> Any:
    return single_board_config({})


def _group_into_boots(events: Iterable[BoardEvent], past: Past) -> dict[str, list[Boot]]:
    boots: dict[str, list[Boot]] = {}
    for event in events:
        board_boots = boots.setdefault(event.board, [])
        if not board_boots or board_boots[-1].number != event.boot:
            is_consecutive = not board_boots or 0 < event.boot - board_boots[-1].number < BOOT_SERIES_GAP
            is_count_reset = event.boot >= FIRST_UNCOUNTED_BOOT and (not board_boots or not is_consecutive)
            board_boots.append(Boot(event.board, event.boot, len(board_boots), [], is_count_reset))
            if (trimmed := past.boots.get((event.board, event.boot))) is not None:
                board_boots[-1].trimmed, board_boots[-1].anew = trimmed, trimmed.is_anew
        board_boots[-1].events.append(event)
    return boots


def _heal_and_end_times(history: History) -> tuple[int, int]:
    """Returns when the last fault was healed and when the run ended, from the manifest or else from the history."""
    manifest = history.manifest
    healed_ns, ended_ns = manifest.get("healed_ns"), manifest.get("ended_ns")
    if healed_ns is None:
        healed_ns = max((record.at_ns for record in history.faults if record.stage is FaultStage.HEALED), default=0)
    return int(healed_ns), int(max(_iter_timestamps(history), default=0) if ended_ns is None else ended_ns)


def _iter_timestamps(history: History) -> Iterator[int]:
    """Yields the times of events, faults and operations. A host that is killed has not written its last events."""
    yield from (event.received_ns for event in history.events)
    yield from (record.at_ns for record in history.faults)
    yield from (max(operation.invoked_ns, operation.finished_ns or 0) for operation in history.operations)


def _find_host_lag_periods(
    history: History, outages: Iterable[Outage], failures: Iterable[InfrastructureFailure]
) -> list[tuple[int, int]]:
    """The periods in which the host read events late, except while the broker was stalled or down."""
    broker_stalls = [(failure.from_ns, failure.until_ns) for failure in failures if failure.what == "broker"]
    return [
        (from_ns, until_ns)
        for from_ns, until_ns in Manifest.of(history).host_lag.get("late_ns", ())
        if not any(outage.kind in BROKER_KINDS and outage.overlaps(from_ns, until_ns) for outage in outages)
        and not any(
            stall_from_ns <= until_ns and stall_until_ns >= from_ns for stall_from_ns, stall_until_ns in broker_stalls
        )
    ]


def _find_infrastructure_failures(history: History, outages: Iterable[Outage]) -> list[InfrastructureFailure]:
    """The recorded failures since the campaign began, excluding periods in which a fault had stopped the broker."""
    start_ns = campaign_start_ns(history)
    broker_outages = sorted(
        (outage for outage in outages if outage.kind in BROKER_KINDS), key=lambda outage: outage.from_ns
    )
    failures = []
    for entry in Manifest.of(history).surroundings:
        failure = InfrastructureFailure(**entry)
        from_ns = max(failure.from_ns, start_ns)
        for broker_outage in broker_outages if failure.what == "broker" else ():
            if broker_outage.overlaps(from_ns - BROKER_SLACK_NS, failure.until_ns + BROKER_SLACK_NS):
                if from_ns < broker_outage.from_ns - BROKER_SLACK_NS:
                    failures.append(
                        replace(failure, from_ns=from_ns, until_ns=min(failure.until_ns, broker_outage.from_ns))
                    )
                from_ns = max(from_ns, (broker_outage.until_ns or failure.until_ns) + BROKER_SLACK_NS)
        if from_ns < failure.until_ns:
            failures.append(replace(failure, from_ns=from_ns))
    return sorted(failures, key=lambda failure: failure.from_ns)


def _find_cpu_starved_periods(history: History) -> list[tuple[int, int]]:
    """The periods (from, until) in which virtual boards had too little processor time.

    Ignores late ticks if the kernel's counters were recorded: with processors free, a late tick is the board's fault.
    """
    processor_stats = Manifest.of(history).processor
    if processor_stats is not None:
        return [(int(from_ns), int(until_ns)) for from_ns, until_ns, _percent in processor_stats["spells"]]
    if Manifest.of(history).rung != "virtual":
        return []
    worst_delay_by_slice: dict[int, dict[str, int]] = defaultdict(dict)
    for event in history.events:
        if event.kind == "metrics":
            worst_by_board = worst_delay_by_slice[event.received_ns // STARVATION_SLICE_NS]
            worst_by_board[event.board] = max(event.fields.get("late_worst_ms", 0), worst_by_board.get(event.board, 0))
    late_slices = [
        slice_index
        for slice_index, worst_by_board in sorted(worst_delay_by_slice.items())
        if median(worst_by_board.values()) > STARVED_TICK_DELAY_MS
    ]
    # A metrics event also covers the previous slice.
    return [
        ((slice_index - 1) * STARVATION_SLICE_NS, (slice_index + 1) * STARVATION_SLICE_NS)
        for slice_index in late_slices
    ]


def _build_outages(history: History) -> list[Outage]:
    outages = []
    # A sign of work that only the host has timed must not seem to come after the cut.
    may_date_back = not find_subject(history.plan).is_seen_from_outside
    for fault_id, records in history.fault_records().items():
        applied = next((record for record in records if record.stage is FaultStage.APPLIED), None)
        if applied is None:
            continue
        # other stages: the last
        record_by_stage = {record.stage: record for record in records} | {FaultStage.APPLIED: applied}
        proof = record_by_stage.get(FaultStage.PROVEN)
        heal_record = record_by_stage.get(FaultStage.HEALED)
        from_ns = applied.at_ns
        if may_date_back:
            from_ns = min([from_ns, *(change.earliest_ns for change in observed_changes([applied]))])
        if proof is not None and applied.kind in TRIGGERED_POWER_OFF_KINDS:  # when it had struck on all its boards
            from_ns = max((times_ns[0] for times_ns in proof.evidence.get("off_ns", {}).values()), default=proof.at_ns)
            cuts = [change for change in observed_changes([proof]) if change.is_taken and change.stops_or_starts_board]
            if cuts and may_date_back:
                from_ns = max(cut.earliest_ns for cut in cuts)
        boards = frozenset(board for record in record_by_stage.values() for board in record.boards)
        cut_links = _links_proven_cut(proof)
        affected_boards = boards | {board for pair in cut_links for board in pair if board != "host"}
        until_ns = heal_record.at_ns if heal_record else None
        outages.append(
            Outage(
                fault_id,
                applied.kind,
                affected_boards,
                from_ns,
                until_ns,
                applied,
                cut_links,
                _boards_proven_offline(proof),
                tuple(observed_changes(records)),
            )
        )
    return outages


def _boards_proven_offline(proof: FaultRecord | None) -> frozenset[str]:
    """The boards that were proven to have lost their link; see execution/faults/radio.py."""
    entries = [(board, proof.evidence.get(board)) for board in proof.boards] if proof is not None else []
    return frozenset(board for board, entry in entries if isinstance(entry, dict) and entry.get("link_gone"))


def _links_proven_cut(proof: FaultRecord | None) -> frozenset[tuple[str, str]]:
    """The links that were proven to be fully cut. "b1 -> b2" in the evidence becomes ("b1", "b2")."""
    link_names = proof.evidence if proof is not None and proof.kind in PAIR_CUT_KINDS else ()
    parts = (name.partition(" -> ") for name in link_names)
    return frozenset((source, target) for source, arrow, target in parts if arrow)
