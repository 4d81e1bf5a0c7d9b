"""Lists for the timeline (timeline.py) each period in which something may excuse boards: its cause, boards and links.

Checks ask for them through the stretches (stretches.py), whose head has the rules. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from brownout_node.core import schema

from ....config.faults.kinds import KINDS, kind_named
from ....history.events import MQTT
from ....history.types import FaultRecord
from .board_lives import CONNECTED_KINDS, NEVER_NS
from .run_index import BROKER_KINDS, RunIndex

FAULTS = tuple(KINDS)
MAX_RECONNECT_NS = 15_000_000_000  # a board that connects this soon after its broker is back was cut off until then
REPORT_DELAY_NS = 2_000_000_000  # a board's report of a failure, or of a new boot, may come this late
# The causes that are neither a kind of fault nor a kind of mishap.
NOISE = "noise"  # the simulator's random loss and delay
POOR_NETWORK = "poor network"  # the campaign's links are slow or lossy, or the simulator repeats messages
STARVED = "starved"  # virtual boards lacked processor time
RECONNECTING, SUSPECTED, BOOTED, DEGRADED = "reconnecting", "suspected", "booted", "degraded"  # by the boards' events
NO_POWER, NO_NETWORK = "power", "network"  # as the host has seen them, for users' own firmware
RETURNING = "returning"  # an application has booted or joined, and has neither served nor used up its time for that
BoardSpan = tuple[str | None, int, int]  # the board, or None for all; from; until


@dataclass(frozen=True)
class Excuse:
    """A fault's period lasts from when the host began it until it was recorded as healed; NEVER_NS if it never was.

    links: those that it was proven to cut. in_place: the part of the period in which it surely acted.
    """

    cause: str
    boards: frozenset[str]
    from_ns: int
    until_ns: int
    in_place: tuple[int, int]
    links: frozenset[tuple[str, str]] = frozenset()
    fault: str = ""
    is_proven: bool = False
    records: Sequence[FaultRecord] = ()

    def touches(self, board: str) -> bool:
        return board in self.boards or any(board in link for link in self.links)


def make_excuse(run: RunIndex, cause: str, boards: Iterable[str] | None, from_ns: int, until_ns: int) -> Excuse:
    """boards: None for all."""
    names = frozenset(run.history.board_names().values() if boards is None else boards)
    return Excuse(cause, names, from_ns, until_ns, (from_ns, until_ns))


def find_fault_excuses(run: RunIndex) -> Iterator[Excuse]:
    """One for each fault and each resume, and one for each board on which the equipment has left a fault in place."""
    for outage in run.outages:
        records, boards = run.fault_records[outage.fault], outage.applied.boards
        is_for_all = outage.kind in BROKER_KINDS or (kind_named(outage.kind).group == "broker" and not boards)
        span = min(records[0].at_ns, outage.from_ns), NEVER_NS if outage.until_ns is None else outage.until_ns
        yield replace(
            make_excuse(run, outage.kind, None if is_for_all else boards, *span),
            in_place=(outage.from_ns, run.undone_ns(outage)),
            links=outage.cut_pairs,
            fault=outage.fault,
            is_proven=outage.fault in run.effective,
            records=records,
        )
    for absence in (absence for absence in run.absences if absence.fault):
        excuse = make_excuse(run, absence.fault_kind, [absence.board], absence.from_ns, absence.until_ns or NEVER_NS)
        yield replace(excuse, fault=absence.fault)
    # What the boards did in a break is lost, and they are restarted at its end. That is all that a blackout excuses.
    for resume in run.manifest.resumes:
        if resume["from_ns"] <= run.ended_ns:
            yield replace(make_excuse(run, "blackout", None, resume["from_ns"], resume["until_ns"]), is_proven=True)


def find_noise_end_ns(
    run: RunIndex, keys: Sequence[str] = ("loss_percent", "late_percent", "lasting", "unheard_percent")
) -> int:
    """When the simulated network's random losses and delays were over, or those of steps; 0 if there were none."""
    noise = run.manifest.weather
    if not any(noise.get(key) for key in keys):
        return run.led_until_ns
    late_s = noise["late_ms"] / 1e3 if noise.get("late_percent") else 0.0
    return NEVER_NS if noise["until_s"] is None else int((noise["until_s"] + late_s) * 1e9)


def _iter_poor_network(run: RunIndex) -> Iterator[BoardSpan]:
    has_poor_links = any(run.network.worst_conditions) or run.has_slow_simulation
    if until_ns := NEVER_NS if has_poor_links else find_noise_end_ns(run, ["duplicate_percent"]):
        yield None, 0, until_ns


def _iter_reconnections(run: RunIndex) -> Iterator[BoardSpan]:
    """A board that connects again had lost its broker, perhaps through its Wi-Fi, since it was last heard there."""
    for board, boots in run.boots.items():
        for boot in boots:
            for connection in boot.of(CONNECTED_KINDS)[1:]:
                until_ns = run.times.happened_ns(connection)
                heard_ns = (event.received_ns for event in boot.events if event.channel == MQTT)
                from_ns = max((at_ns for at_ns in heard_ns if at_ns < until_ns), default=-NEVER_NS)
                yield board, max(from_ns, until_ns - MAX_RECONNECT_NS), connection.received_ns


def _iter_suspicions(run: RunIndex) -> Iterator[BoardSpan]:
    """Real links lose messages without a fault, and a board's suspicion of another shows that."""
    for event in run.by_kind.get("member", ()):
        if event.fields["state"] != schema.ALIVE:
            yield event.board, event.received_ns - REPORT_DELAY_NS, event.received_ns


def _iter_boots(run: RunIndex) -> Iterator[BoardSpan]:
    for board, boots in run.boots.items():
        yield from (
            (board, boot.events[0].received_ns - REPORT_DELAY_NS, boot.events[0].received_ns) for boot in boots[1:]
        )


def _iter_degradations(run: RunIndex) -> Iterator[BoardSpan]:
    """A board's flash or heap had failed from its own report of that until it restarted."""
    for board, boots in run.boots.items():
        for boot, until_ns in zip(
            boots, [*(later.events[0].received_ns for later in boots[1:]), NEVER_NS], strict=True
        ):
            for event in boot.of(frozenset((DEGRADED,))):
                yield board, min(boot.done_ns(event), event.received_ns) - REPORT_DELAY_NS, until_ns


def _iter_observed_losses(cause: str, run: RunIndex) -> Iterator[BoardSpan]:
    """The host reports each change of a board's power and network as an event. A reset is a loss for a moment."""
    spans: list[BoardSpan] = []
    lost_since_ns: dict[tuple[str, str], int] = {}  # a network may be missing for several reasons at once
    for event in sorted(run.by_kind.get(cause, ()), key=lambda event: (event.received_ns, event.boot, event.sequence)):
        loss = event.board, "" if cause == NO_POWER else event.fields["why"]
        if cause == NO_POWER and event.fields["why"] == "reset":
            spans.append((event.board, event.received_ns, event.received_ns))
        elif not event.fields["there"]:
            lost_since_ns.setdefault(loss, event.received_ns)
        elif loss in lost_since_ns:
            spans.append((event.board, lost_since_ns.pop(loss), event.received_ns))
    spans += ((board, from_ns, max(from_ns, run.ended_ns)) for (board, _why), from_ns in lost_since_ns.items())
    for failure in run.failures if cause == NO_NETWORK else ():  # nothing arrives through a failed broker, host or lab
        spans.append((failure.what if failure.what in run.boots else None, failure.from_ns, failure.until_ns))
    # Bringing the boards up is no outage.
    return (
        (board, max(from_ns, run.zero_ns), until_ns) for board, from_ns, until_ns in spans if until_ns >= run.zero_ns
    )


def _iter_returns(run: RunIndex) -> Iterator[BoardSpan]:
    since_ns: dict[str, int] = {}
    for event in sorted(run.by_kind.get(RETURNING, ()), key=lambda event: (event.boot, event.sequence)):
        if not event.fields["is_back"]:
            since_ns.setdefault(event.board, event.fields["at_ns"])
        elif event.board in since_ns:
            yield event.board, since_ns.pop(event.board), event.fields["at_ns"]
    yield from ((board, from_ns, max(from_ns, run.ended_ns)) for board, from_ns in since_ns.items())


SPANS_BY_CAUSE: Mapping[str, Callable[[RunIndex], Iterable[BoardSpan]]] = {
    NOISE: lambda run: [(None, 0, until_ns)] if (until_ns := find_noise_end_ns(run)) else [],
    POOR_NETWORK: _iter_poor_network,
    STARVED: lambda run: [(None, *span) for span in run.starved_ns],
    RECONNECTING: _iter_reconnections,
    SUSPECTED: _iter_suspicions,
    RETURNING: _iter_returns,
    BOOTED: _iter_boots,
    DEGRADED: _iter_degradations,
    NO_POWER: partial(_iter_observed_losses, NO_POWER),
    NO_NETWORK: partial(_iter_observed_losses, NO_NETWORK),
}
