"""Tracks which events have arrived: drops duplicates, finds gaps, and puts boots in order.

Pure: no threads, no sockets. Must not judge what a gap means for a verdict; it only reports what never arrived and why.

A board sends safety events over serial and the others over MQTT; each channel keeps its order and resends
unacknowledged events. So numbers missing after the last event of their channel are not a gap, but a tail that was still
in RAM at a power cut. Numbers missing between two consecutive serial events must have gone over MQTT. While the host is
not reading the cable (a board restarted while being flashed), events that overflow the board's ring go over MQTT, also
in order. In that case, anything missing after the last safety event on either channel is a tail.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from brownout_node import telemetry

from ..protocols.registry import EVENTS
from . import spans
from .spans import Span
from .types import BOOT_SERIES_GAP, BoardEvent, Gap

SERIAL = "serial"
MQTT = "mqtt"
MAX_BOOTS = 10_000  # per board and run
MAX_FRAME_NUMBER = 2**30 - 1  # in a serial frame, the number of the previous event wraps from this to 1
MAX_MQTT_SPANS = 16
MAX_GAPS = 10_000  # listed per boot; the rest are merged into one
# Kinds that a board may leave out. The firmware of older runs, which replays load, does not define LESSER.
_OMITTABLE_KINDS = frozenset(getattr(telemetry, "LESSER", EVENTS))
# Kinds that are sent over MQTT even if the board has a cable.
_MQTT_ONLY_KINDS = frozenset(EVENTS[number][1] for number in telemetry.BY_MQTT)


def decode_omitted_events(sequence: int, encoded_hex: str) -> dict[int, str]:
    """Decodes the `left_out` event numbered `sequence` into number -> kind. Raises ValueError if it is impossible."""
    kind_by_sequence = {}
    for high_byte, low_byte, kind in struct.iter_unpack("3B", bytes.fromhex(encoded_hex)):
        # latest earlier one with these low bits
        omitted_sequence = sequence - 1 - ((sequence - 1 - (high_byte << 8 | low_byte)) & 0xFFFF)
        if kind not in _OMITTABLE_KINDS or omitted_sequence < 2:
            raise ValueError(
                f"event {sequence} says that event {omitted_sequence}, of kind {kind}, was left out before it"
            )
        kind_by_sequence[omitted_sequence] = EVENTS[kind][1]
    return kind_by_sequence


@dataclass
class BootArrivals:
    """The sequence numbers that have arrived from one boot of one board."""

    contiguous_through: int = 0  # all numbers up to this one have arrived
    out_of_order: set[int] = field(default_factory=set)  # later ones that have arrived, with gaps before them
    last_by_channel: dict[str, int] = field(default_factory=dict)  # channel -> highest number
    serial_contiguous_through: int = 0  # everything that went by serial up to this number has arrived
    sent_by_mqtt: list[Span] = field(default_factory=list)
    overwritten_spans: list[Span] = field(default_factory=list)
    boot_event: tuple[Any, ...] | None = None  # its uptime, logical time and fields

    def has_arrived(self, sequence: int) -> bool:
        return sequence <= self.contiguous_through or sequence in self.out_of_order

    def record_arrival(self, sequence: int) -> bool:
        """Records a number. Returns False if it is a duplicate."""
        if sequence == self.contiguous_through + 1:
            self.contiguous_through = sequence
            while self.out_of_order and self.contiguous_through + 1 in self.out_of_order:
                self.contiguous_through += 1
                self.out_of_order.remove(self.contiguous_through)
            return True
        if self.has_arrived(sequence):
            return False
        self.out_of_order.add(sequence)
        return True

    def record_serial_frame(self, previous_sequence: int, sequences: Sequence[int]) -> None:
        """Records the numbers in one serial frame. previous_sequence: the last earlier one that the board still holds.

        Everything before that one is acknowledged. So the frame continues the stream, unless that one never
        arrived. Numbers that the stream skips were sent over MQTT.
        """
        if previous_sequence and sequences and sequences[0] > MAX_FRAME_NUMBER:
            # The frame's field has wrapped, but the events carry their whole numbers.
            previous_sequence = sequences[0] - (sequences[0] - previous_sequence) % MAX_FRAME_NUMBER
        if previous_sequence > self.serial_contiguous_through:
            return
        if len(self.sent_by_mqtt) > MAX_MQTT_SPANS and not self.out_of_order:  # they only tell what is missing apart
            self.sent_by_mqtt = [span for span in self.sent_by_mqtt if span[1] > self.contiguous_through]
        for sequence in sequences:
            if sequence > self.serial_contiguous_through:
                if self.serial_contiguous_through and sequence > self.serial_contiguous_through + 1:
                    self.sent_by_mqtt.append((self.serial_contiguous_through + 1, sequence - 1))
                self.serial_contiguous_through = sequence

    def missing_spans(self) -> list[Span]:
        """Numbers that have not arrived, up to the highest that has."""
        return spans.missing_spans(self.out_of_order, self.contiguous_through)

    def missing_count(self) -> int:
        """The total count of numbers in the missing spans."""
        return (
            max(self.out_of_order, default=self.contiguous_through) - self.contiguous_through - len(self.out_of_order)
        )

    def lost_spans(self) -> list[Span]:
        """Numbers that will never arrive, because their channel has already delivered later ones."""
        missing = self.missing_spans()
        by_mqtt = spans.intersection(missing, self.sent_by_mqtt)
        others = spans.difference(missing, self.sent_by_mqtt)
        overtaken = spans.spans_below(by_mqtt, self.last_by_channel.get(MQTT, 0))
        return spans.merge([*overtaken, *spans.spans_below(others, min(self.last_by_channel.values(), default=0))])


class EventArrivalTracker:
    """Which events of a run have arrived, by board and boot. The events themselves are not kept."""

    def __init__(self) -> None:
        self._arrivals_by_board: dict[str, dict[int, BootArrivals]] = {}
        self._boot_order: dict[str, list[int]] = {}
        self._last_serial_boot: dict[str, int] = {}  # board -> boot of its last serial frame
        self.dropped_count = 0  # how many events were dropped because of MAX_BOOTS
        self.repeated_boots: dict[str, tuple[int, int]] = {}  # board -> the first number that it used twice, and when

    def add_events(
        self,
        board: str,
        decoded_events: Iterable[tuple[Any, ...]],
        channel: str,
        now_ns: int,
        previous_sequence: int | None = None,
        unreadable: Iterable[tuple[int, int]] = (),
    ) -> list[BoardEvent]:
        """Records decoded events, and returns the new ones.

        previous_sequence: set for a serial frame; see BootArrivals.record_serial_frame.
        unreadable: (boot, sequence) of unreadable events in the batch. They are missing, but resending would not help.
        """
        new_events: list[BoardEvent] = []
        serial_sequences: dict[int, list[int]] = {}
        arrivals_by_boot = self._arrivals_by_board.setdefault(board, {})
        is_mqtt_with_cable = channel == MQTT and board in self._last_serial_boot
        for boot, sequence, now_ms, stamp, kind, fields in decoded_events:
            arrivals = arrivals_by_boot.get(boot)
            if arrivals is None:
                if len(arrivals_by_boot) >= MAX_BOOTS:
                    self.dropped_count += 1
                    continue
                arrivals = arrivals_by_boot[boot] = BootArrivals()
                self._insert_boot(board, boot)
            if kind == "boot":
                # A boot event that is sent again is the same. Another one with this number comes from another boot.
                arrivals.boot_event = arrivals.boot_event or (now_ms, stamp, fields)
                if arrivals.boot_event != (now_ms, stamp, fields):
                    self.repeated_boots.setdefault(board, (boot, now_ns))
            if previous_sequence is not None:
                if boot in serial_sequences:
                    serial_sequences[boot].append(sequence)
                else:
                    serial_sequences[boot] = [sequence]
            if sequence == arrivals.contiguous_through + 1 and not arrivals.out_of_order:
                arrivals.contiguous_through = sequence
            elif not arrivals.record_arrival(sequence):
                continue
            if sequence > arrivals.last_by_channel.get(channel, 0):
                arrivals.last_by_channel[channel] = sequence
            if is_mqtt_with_cable:
                last_serial = arrivals.last_by_channel.setdefault(SERIAL, 0)
                if sequence > last_serial and kind not in _MQTT_ONLY_KINDS:
                    arrivals.last_by_channel[SERIAL] = sequence
            if kind == "lost_events":
                arrivals.overwritten_spans.append((fields["first"], fields["last"]))
            elif kind == "left_out":
                for omitted_sequence in decode_omitted_events(sequence, fields["events"]):
                    arrivals.record_arrival(omitted_sequence)
            new_events.append(BoardEvent(board, boot, sequence, now_ms, stamp, kind, fields, now_ns, channel))
        if previous_sequence is not None:
            for boot, sequence in unreadable:
                if boot in arrivals_by_boot:
                    serial_sequences.setdefault(boot, []).append(sequence)
            for boot, sequences in serial_sequences.items():
                arrivals_by_boot[boot].record_serial_frame(previous_sequence, sorted(sequences))
                self._last_serial_boot[board] = boot
        return new_events

    def serial_acknowledgement(self, board: str) -> tuple[int, int] | None:
        """Returns (boot, number) up to which all serial events have arrived; number is 0 if the start is missing."""
        boot = self._last_serial_boot.get(board)
        return None if boot is None else (boot, self._arrivals_by_board[board][boot].serial_contiguous_through)

    def _insert_boot(self, board: str, boot: int) -> None:
        """Inserts a boot in order of arrival, except that boots of the same count are ordered by number."""
        order = self._boot_order.setdefault(board, [])
        index = len(order)
        while index and 0 < order[index - 1] - boot < BOOT_SERIES_GAP:
            index -= 1
        order.insert(index, boot)

    def ordered_boots(self, board: str) -> list[int]:
        return list(self._boot_order.get(board, ()))

    def sort_events(self, events: Iterable[BoardEvent]) -> list[BoardEvent]:
        """Sorts events that were recorded here: by board, then by order of boots, then by number."""
        boot_positions = {
            (board, boot): index for board, order in self._boot_order.items() for index, boot in enumerate(order)
        }
        return sorted(events, key=lambda event: (event.board, boot_positions[event.board, event.boot], event.sequence))

    def is_complete(self) -> bool:
        """True if nothing is missing before the last event of each board's newest boot. The rest may still come."""
        return not any(
            order and self._arrivals_by_board[board][order[-1]].out_of_order
            for board, order in self._boot_order.items()
        )

    def find_gaps(self) -> list[Gap]:
        """Lists what never arrived. A boot without any event, or without its first, is one gap with first = 0."""
        gaps: list[Gap] = []
        for board in sorted(self._arrivals_by_board):
            order = self._boot_order.get(board, [])
            for index, boot in enumerate(order):
                if index and 0 < boot - order[index - 1] < BOOT_SERIES_GAP:
                    silent_boots = range(order[index - 1] + 1, boot)
                    gaps.extend(Gap(board, number, 0, 0, "nothing of this boot arrived") for number in silent_boots)
                gaps.extend(self._find_boot_gaps(board, boot))
        return gaps

    def _find_boot_gaps(self, board: str, boot: int) -> list[Gap]:
        arrivals = self._arrivals_by_board[board][boot]
        if not arrivals.has_arrived(1):
            return [Gap(board, boot, 0, 0, "its boot event never arrived")]
        if not arrivals.out_of_order:
            return []
        overwritten = spans.merge(arrivals.overwritten_spans)
        # Events that were overwritten in the ring may still have arrived over the cable, unacknowledged.
        never_arrived = spans.intersection(overwritten, arrivals.missing_spans())
        gaps = [Gap(board, boot, first, last, "fell out of the board's ring") for first, last in never_arrived]
        lost = spans.difference(arrivals.lost_spans(), overwritten)
        lost_safety = spans.difference(lost, arrivals.sent_by_mqtt)
        index = 0
        for first, last in lost:
            while index < len(lost_safety) and lost_safety[index][1] < first:
                index += 1
            by_mqtt = index == len(lost_safety) or lost_safety[index][0] > last
            reason = "lost on the way by mqtt, none of them a safety event" if by_mqtt else "lost on the way"
            gaps.append(Gap(board, boot, first, last, reason, has_safety_events=not by_mqtt))
        if len(gaps) > MAX_GAPS:
            gaps, excess_gaps = gaps[:MAX_GAPS], gaps[MAX_GAPS:]
            first, last = min(gap.first for gap in excess_gaps), max(gap.last for gap in excess_gaps)
            gaps.append(Gap(board, boot, first, last, f"{len(excess_gaps)} gaps more"))
        return gaps
