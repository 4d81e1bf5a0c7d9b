"""Lists the mishaps of a run: what happened to the boards or their surroundings although no fault was to do it.

The sources are the manifest (the surroundings, the host's lag, absent boards, errors of the equipment) and the
boards' own events (unplanned.py). The timeline (timeline.py) takes the list. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from ....history.absences import (
    BOARD_GATEWAYS_KEY,
    BROKER_STALLED,
    GATEWAY_AWAY,
    GONE,
    HOST_AWAY,
    NO_PORT,
    NOT_BOOTED,
    STUCK,
    BoardAbsence,
    EquipmentFailure,
    read_equipment_failures,
)
from ....history.finding_kinds import Remedy
from ....history.path_delays import PathDelay
from ....history.types import BoardEvent, InfrastructureFailure
from ....util.plurals import join_names
from .board_lives import NEVER_NS
from .delays import format_delay
from .excuses import MAX_RECONNECT_NS
from .run_index import RunIndex
from .unplanned import BROWN_OUT, NO_NETWORK, POWER_LOSS, RESTART, SILENCE, UnplannedIncident


class MishapKind(StrEnum):
    # The surroundings. These are seen from outside the firmware, and void what they overlap.
    HOST_BLIND = "host blind"  # the host stood still or lagged, or could not reach a gateway; the boards went on
    LINKS_DOWN = "links down"  # the broker, the proxy or the whole lab carried no messages
    BOARD_SUSPENDED = "board suspended"  # the process of a virtual board was stopped
    BOARD_GONE = "board gone"  # its serial port disappeared, and it fell silent
    BOARD_WITHOUT_PORT = "board without port"  # its serial port disappeared, but it was still heard
    BOARD_STUCK = "board stuck"  # the equipment could not undo a fault on it
    EQUIPMENT_ERROR = "equipment error"  # a driver, gateway, port or link has raised an error
    BROWN_OUT = BROWN_OUT  # the chip said that its voltage was too low
    LAB_FAULTY = "lab faulty"  # what a board had stored was changed behind its back
    # It voids nothing, since boards that do their work in spite of it have passed. It only excuses those that do not.
    SLOW_GATEWAY = "slow gateway"
    # Only the board's events, or their absence, show these. Its firmware may be the cause, so they void nothing.
    BOARD_NOT_BOOTED = "board not booted"
    POWER_LOSS = POWER_LOSS
    RESTART = RESTART
    SILENCE = SILENCE
    NO_NETWORK = NO_NETWORK


STALL_KINDS = (MishapKind.HOST_BLIND, MishapKind.LINKS_DOWN, MishapKind.BOARD_SUSPENDED)
SET_ASIDE_KINDS = (MishapKind.BOARD_WITHOUT_PORT, MishapKind.BOARD_STUCK)  # the board may well be running
ABSENCE_KINDS = (MishapKind.BOARD_GONE, MishapKind.BOARD_NOT_BOOTED, *SET_ASIDE_KINDS)
# The board may have been without power.
INTERRUPTION_KINDS = (MishapKind.POWER_LOSS, MishapKind.BROWN_OUT, MishapKind.SILENCE)
# Nothing outside the board explains these.
UNEXPLAINED_KINDS = (MishapKind.POWER_LOSS, MishapKind.RESTART, MishapKind.SILENCE, MishapKind.NO_NETWORK)
# While one of these lasts, its boards may not be to blame, although that is not proven.
DOUBT_KINDS = (*INTERRUPTION_KINDS, MishapKind.NO_NETWORK, MishapKind.EQUIPMENT_ERROR)
STALL_MARGIN_NS = 1_500_000_000  # how exactly the start and the end of a standstill are known
SUBJECT_NAMES = {"host": "this computer", "machine": "this computer"}


@dataclass(frozen=True)
class Mishap:
    kind: MishapKind
    subject: str  # a board's name, or a part of the surroundings such as "broker"
    from_ns: int
    until_ns: int  # when the boards could work again; NEVER_NS if a board stayed away
    text: str  # a clause for people, such as "the broker was gone for 2 s"
    detail: str  # the same with the campaign's times: "the broker was gone from 61.0 s to 63.0 s"
    noticed_ns: int | None = None  # for an absence: from then on, the run did without the board
    events: tuple[BoardEvent, ...] = ()  # the board's own events that show it
    failure: EquipmentFailure | None = None  # for an error of the equipment
    is_break: bool = False  # the host's process ended, and another has resumed the run
    needed_power_cycle: bool = False  # an absent board has not come back by itself

    @property
    def boards(self) -> Sequence[str]:
        """Those that it has hit directly. For the surroundings, this is their name."""
        return (self.subject,) if self.failure is None else self.failure.boards

    def overlaps(self, from_ns: int, until_ns: int) -> bool:
        return self.from_ns <= until_ns and self.until_ns >= from_ns


REMEDIES = {
    MishapKind.BOARD_SUSPENDED: Remedy.FREE_THE_HOST,
    MishapKind.SLOW_GATEWAY: Remedy.RELIEVE_GATEWAY,
    MishapKind.BOARD_GONE: Remedy.CHECK_LOST_BOARD,
    MishapKind.BOARD_WITHOUT_PORT: Remedy.CHECK_CABLE,
    MishapKind.BOARD_STUCK: Remedy.MEND_EQUIPMENT,
    MishapKind.EQUIPMENT_ERROR: Remedy.MEND_EQUIPMENT,
    MishapKind.BROWN_OUT: Remedy.CHECK_SUPPLY,
    MishapKind.POWER_LOSS: Remedy.CHECK_SUPPLY,
    MishapKind.LAB_FAULTY: Remedy.KEEP_FILES,
    MishapKind.BOARD_NOT_BOOTED: Remedy.SLOW_BOOT,
    MishapKind.RESTART: Remedy.SUSPECT_FIRMWARE,
    MishapKind.SILENCE: Remedy.SUSPECT_FIRMWARE,
    MishapKind.NO_NETWORK: Remedy.SUSPECT_FIRMWARE,
}


def is_stall_of_host(mishap: Mishap) -> bool:
    return mishap.subject in SUBJECT_NAMES


def suggest_remedy_for(mishap: Mishap) -> Remedy:
    if mishap.is_break:
        return Remedy.ALLOW_UNJUDGED
    return Remedy.FREE_THE_HOST if is_stall_of_host(mishap) else REMEDIES.get(mishap.kind, Remedy.ALLOW_UNJUDGED)


def find_mishaps(run: RunIndex, incidents: Sequence[UnplannedIncident]) -> list[Mishap]:
    """All mishaps since the campaign began, the earliest first."""
    stalls = _add_host_lag(run, [_convert_failure(run, failure) for failure in run.failures])
    stalls = [_add_power_losses(run, stall, incidents) for stall in stalls]
    incidents = [one for one in incidents if not any(has_lost_power_with(run, stall, one) for stall in stalls)]
    absences = [_convert_absence(run, one) for one in run.absences if not _was_own_restart(one, incidents)]
    mishaps = [*_add_slow_paths(run, stalls), *absences, *map(_convert_incident, _drop_known_absences(run, incidents))]
    mishaps += (_convert_equipment_failure(run, one) for one in read_equipment_failures(run.history.manifest))
    if (failure := run.manifest.lab_failure) is not None:
        # A virtual lab lists such a failure among its surroundings as well.
        mishaps = [mishap for mishap in mishaps if failure["what"] not in mishap.text]
        detail = f"the lab failed at {run.moment(failure['from_ns'])} ({failure['what']})"
        mishaps.append(Mishap(MishapKind.LAB_FAULTY, "lab", failure["from_ns"], NEVER_NS, failure["what"], detail))
    return sorted(mishaps, key=lambda mishap: mishap.from_ns)


def is_gateway_outage(mishap: Mishap) -> bool:
    return mishap.kind is MishapKind.HOST_BLIND and not is_stall_of_host(mishap)


def is_outage_of_own_gateway(run: RunIndex, mishap: Mishap, board: str) -> bool:
    """Whether the gateway of this board's port or switch was away."""
    gateways = run.history.manifest.get(BOARD_GATEWAYS_KEY, {}).get(board, ())
    return is_gateway_outage(mishap) and mishap.subject in [f"gateway {name}" for name in gateways]


def has_lost_power_with(run: RunIndex, outage: Mishap, incident: UnplannedIncident) -> bool:
    """Whether a board lost its power while its gateway was away. Many hubs drop their ports when their host reboots."""
    is_own_outage = incident.kind == POWER_LOSS and is_outage_of_own_gateway(run, outage, incident.board)
    return is_own_outage and outage.overlaps(incident.from_ns, incident.until_ns)


def _add_power_losses(run: RunIndex, outage: Mishap, incidents: Sequence[UnplannedIncident]) -> Mishap:
    """The outage then lasts until those boards have booted and reached their broker."""
    if not (losses := [incident for incident in incidents if has_lost_power_with(run, outage, incident)]):
        return outage
    ends_ns = [outage.until_ns]
    for first in (loss.evidence[-1] for loss in losses):
        joins = (one for one in run.by_kind.get("connected", ()) if (one.board, one.boot) == (first.board, first.boot))
        ends_ns.append(min(next(joins, first).received_ns, first.received_ns + MAX_RECONNECT_NS))
    ending = f", and {join_names(sorted({loss.board for loss in losses}))} lost power with it"
    return replace(outage, until_ns=max(ends_ns), text=outage.text + ending, detail=outage.detail + ending)


def _convert_failure(run: RunIndex, failure: InfrastructureFailure) -> Mishap:
    subject, until_ns = SUBJECT_NAMES.get(failure.what, f"the {failure.what}"), failure.until_ns
    if failure.what in run.history.board_names().values():
        kind, subject = MishapKind.BOARD_SUSPENDED, failure.what
    elif failure.how == GATEWAY_AWAY:
        kind, subject = MishapKind.HOST_BLIND, failure.what
    elif failure.what == "host":
        kind = MishapKind.HOST_BLIND
    else:
        kind, until_ns = MishapKind.LINKS_DOWN, _find_reconnection_ns(run, failure)
    verb = "stalled" if failure.how == "at a standstill" else _describe_state(failure)
    # Some say themselves how long they took, or that this is unknown.
    has_own_time = failure.what == "machine" or failure.how.endswith("at some time")
    duration_text = "" if has_own_time else f" for {_format_seconds(failure.until_ns - failure.from_ns)}"
    text = f"{subject} {verb}{duration_text}"
    if failure.how == HOST_AWAY:
        text = f"the run broke off{duration_text}, and was resumed with a restart of the boards"
    return Mishap(
        kind,
        failure.what,
        failure.from_ns,
        until_ns,
        text,
        describe_failure(run, failure),
        is_break=failure.how == HOST_AWAY,
    )


def describe_failure(run: RunIndex, failure: InfrastructureFailure) -> str:
    has_name = failure.what in run.history.board_names().values() or failure.how == GATEWAY_AWAY
    subject = failure.what if has_name else f"the {failure.what}"
    return f"{subject} {_describe_state(failure)} from {run.moment(failure.from_ns)} to {run.moment(failure.until_ns)}"


def _describe_state(failure: InfrastructureFailure) -> str:
    return "did not answer" if failure.how == BROKER_STALLED else f"was {failure.how}"


def _format_seconds(duration_ns: int) -> str:
    return f"{duration_ns / 1e9:.{0 if duration_ns >= 1_500_000_000 else 1}f} s"


def _find_reconnection_ns(run: RunIndex, failure: InfrastructureFailure) -> int:
    """When the last of the boards that ran during a failure of their broker had connected again."""
    first_connections_ns: dict[str, int] = {}
    for event in run.by_kind.get("connected", ()):
        is_soon_after = failure.from_ns <= event.received_ns <= failure.until_ns + MAX_RECONNECT_NS
        if is_soon_after and event.received_ns - event.now_ms * 1_000_000 <= failure.until_ns:
            first_connections_ns.setdefault(event.board, run.times.happened_ns(event))
    return max([failure.until_ns, *first_connections_ns.values()])


def _add_host_lag(run: RunIndex, stalls: list[Mishap]) -> list[Mishap]:
    """A host that has stood still or lost its gateway also reads events late. That is one mishap, as long as both."""
    for from_ns, until_ns in run.late_ns:
        index = next((index for index, stall in enumerate(stalls) if _is_same_stall(stall, from_ns, until_ns)), None)
        if index is not None:
            stall = stalls[index]
            stalls[index] = replace(stall, from_ns=min(stall.from_ns, from_ns), until_ns=max(stall.until_ns, until_ns))
        elif until_ns > run.zero_ns:
            text = f"the host was too slow, and read events late for {_format_seconds(until_ns - from_ns)}"
            detail = f"the host was too slow, and read events late from {run.moment(from_ns)} to {run.moment(until_ns)}"
            stalls.append(Mishap(MishapKind.HOST_BLIND, "host", max(from_ns, run.zero_ns), until_ns, text, detail))
    return stalls


def _is_same_stall(stall: Mishap, from_ns: int, until_ns: int) -> bool:
    return (is_stall_of_host(stall) or is_gateway_outage(stall)) and stall.overlaps(from_ns, until_ns)


def _add_slow_paths(run: RunIndex, stalls: Sequence[Mishap]) -> list[Mishap]:
    """Probes are also slow during a standstill. That is one mishap, which gets what they tell about the gateway."""
    mishaps = list(stalls)
    for period in _merge_slow_parts(run.slow_paths):
        index = next((index for index, stall in enumerate(stalls) if _is_within_standstill(period, stall)), None)
        if index is None:
            mishaps.append(convert_slow_path(run, period))
            continue
        stall, ending = stalls[index], f" (on gateway {period.gateway}, {_describe_load(period)})"
        mishaps[index] = replace(stall, text=stall.text + ending, detail=stall.detail + ending)
    return mishaps


def _merge_slow_parts(periods: Sequence[PathDelay]) -> list[PathDelay]:
    """The parts of a gateway are often slow together. That is one period, which is told by the slowest part."""
    merged: list[PathDelay] = []
    for period in sorted(periods, key=lambda period: (period.gateway, period.from_ns)):
        if not merged or merged[-1].gateway != period.gateway or merged[-1].until_ns < period.from_ns:
            merged.append(period)
            continue
        last = merged[-1]
        slowest = max(last, period, key=lambda part: part.mean_ms * part.probes)
        merged[-1] = replace(slowest, from_ns=last.from_ns, until_ns=max(last.until_ns, period.until_ns))
    return merged


def _is_within_standstill(period: PathDelay, stall: Mishap) -> bool:
    is_within = stall.from_ns - STALL_MARGIN_NS <= period.from_ns <= period.until_ns <= stall.until_ns + STALL_MARGIN_NS
    return is_within and stall.kind is MishapKind.LINKS_DOWN


def convert_slow_path(run: RunIndex, period: PathDelay) -> Mishap:
    subject, from_ns = f"gateway {period.gateway}", max(period.from_ns, run.zero_ns)
    facts = f"a message waited {format_delay(period.mean_ms)} in its {period.part}, {_describe_load(period)}"
    text = f"{subject} was slow for {_format_seconds(period.until_ns - from_ns)} ({facts})"
    detail = f"{subject} was slow from {run.moment(from_ns)} to {run.moment(period.until_ns)} ({facts})"
    return Mishap(MishapKind.SLOW_GATEWAY, subject, from_ns, period.until_ns, text, detail)


def _describe_load(period: PathDelay) -> str:
    rate_text = "" if period.messages_per_s is None else f" and {period.messages_per_s:.0f} messages a second"
    return f"at a load of {period.load:.1f}{rate_text}"


def _convert_equipment_failure(run: RunIndex, failure: EquipmentFailure) -> Mishap:
    text = failure.describe()
    detail = f"the equipment failed in {failure.step} at {run.moment(failure.from_ns)}: {failure.error}"
    until_ns = NEVER_NS if failure.until_ns is None else failure.until_ns
    return Mishap(MishapKind.EQUIPMENT_ERROR, failure.step, failure.from_ns, until_ns, text, detail, failure=failure)


# Cause -> its kind, and what is said after the board's name: if it came back, while it is away, and if it stayed away.
ABSENCE_WORDS = {
    GONE: (MishapKind.BOARD_GONE, "was gone", "has gone, and no fault explains it", "was lost at {at}"),
    NOT_BOOTED: (
        MishapKind.BOARD_NOT_BOOTED,
        "had power, but did not finish its boot,",
        "has power, but has not finished its boot",
        "got power at {at}, and never finished its boot",
    ),
    NO_PORT: (
        MishapKind.BOARD_WITHOUT_PORT,
        "had no serial port",
        "has lost its serial port, but is still heard over the network",
        "was lost at {at}: its serial port went, although it kept running",
    ),
    STUCK: (
        MishapKind.BOARD_STUCK,
        "was quarantined, since {fault} could not be undone,",
        "is quarantined, since {fault} cannot be undone",
        "was lost at {at}, since {fault} could not be undone",
    ),
}


def _convert_absence(run: RunIndex, absence: BoardAbsence) -> Mishap:
    board, from_ns, until_ns = absence.board, absence.from_ns, absence.until_ns
    kind, *wordings = ABSENCE_WORDS[absence.cause]
    past_text, text, detail = (f"{board} {one.format(at=run.moment(from_ns), fault=absence.fault)}" for one in wordings)
    if until_ns is None:
        return Mishap(kind, board, from_ns, NEVER_NS, text, detail, absence.noticed_ns)
    text = f"{past_text} for {_format_seconds(until_ns - from_ns)}"
    detail = f"{past_text} from {run.moment(from_ns)} to {run.moment(until_ns)}"
    if was_cycled := bool(absence.power_cycles_ns):
        text, detail = (f"{words}, until the run power-cycled it" for words in (text, detail))
    return Mishap(kind, board, from_ns, until_ns, text, detail, absence.noticed_ns, needed_power_cycle=was_cycled)


def _was_own_restart(absence: BoardAbsence, incidents: Sequence[UnplannedIncident]) -> bool:
    """Whether the board came back with the reset cause of a watchdog, for example. A USB port goes away then too."""
    return (
        absence.cause != STUCK
        and not absence.power_cycles_ns
        and absence.until_ns is not None
        and any(
            (incident.kind, incident.board) == (RESTART, absence.board)
            and incident.from_ns <= absence.noticed_ns <= incident.until_ns
            for incident in incidents
        )
    )


def _drop_known_absences(run: RunIndex, incidents: Sequence[UnplannedIncident]) -> list[UnplannedIncident]:
    """Leaves out the silence and the new boot of a board that the run has listed as absent."""

    def is_known(incident: UnplannedIncident) -> bool:
        return incident.kind != RESTART and any(
            absence.board == incident.board and _is_part_of_absence(incident, absence) for absence in run.absences
        )

    return [incident for incident in incidents if not is_known(incident)]


def _is_part_of_absence(incident: UnplannedIncident, absence: BoardAbsence) -> bool:
    if incident.from_ns <= absence.noticed_ns <= incident.until_ns:
        return True
    # A board that has lost only its port is heard until its power cycle.
    first_cycle_ns = min(absence.power_cycles_ns, default=NEVER_NS)
    return first_cycle_ns <= incident.until_ns <= (absence.until_ns or NEVER_NS)


def _convert_incident(incident: UnplannedIncident) -> Mishap:
    kind, text = MishapKind(incident.kind), incident.description
    return Mishap(kind, incident.board, incident.from_ns, incident.until_ns, text, text, events=incident.evidence)
