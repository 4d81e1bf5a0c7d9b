"""Plans the outages that devices most often fail in the field, as far as the boards and the rig allow."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from math import ceil

from ....config.campaign.file import Campaign, FaultSpec
from ....config.campaign.under_test import UnderTest
from ....config.faults.kinds import ROAMING, WEB_ERRORS
from ....config.faults.outage_kinds import MANY_RECONNECTS, RETAINED_COMMAND
from ....contracts import Support
from ....execution.faults.world import AGE_PARTS
from ..checks.contacts import MIN_HABIT_CONTACTS, MIN_HABIT_S
from ..projects.activity import Activity
from ..projects.chip_facts import LONG_SILENCE_S

PAUSE_S = 3.0  # between two outages; each also waits until the boards have recovered from the last
POWER_OFF_S = 2.0
OUTAGE_S = 5.0  # for an outage that only has to be noticed
CLOSING_S = 1.0  # for one that is over once the boards have met it
CONNECT_TIMEOUT_S = 20.0  # how long firmware may wait for an answer; an outage at boot has to last longer
LONG_OUTAGE_S, LONG_OUTAGE_TRIES = 30.0, 15  # it lasts until both are reached, for firmware that counts either
NIGHT_OUTAGE_S = 300.0
RECONNECT_COUNT = 25
MAX_WATCHED_KEEP_ALIVE_S = 15  # with a longer one, a board that keeps giving up its connections takes too long to show
FLICKER_COUNT = 7  # firmware takes from three to seven quick power cycles for a factory reset
MAX_FLICKER_ON_S = 4.0  # and a longer time between two of them for normal use
MAX_RECONNECTING_S = 480.0  # for all reconnects of a slow device
ROUTER_OUTAGE_S = 30.0
PARTITION_S = 20.0  # long enough for each side to choose a leader, and to be judged on that
# (operation, byte) of the cuts inside writes. From byte 128 on, an erase has begun to change cells.
WRITE_CUTS = ((1, 7), (1, 130), (2, 3), (2, 200), (3, 140), (4, 40), (5, 160), (7, 131), (10, 20), (15, 250), (22, 135))
SLOW_JOIN_S = 8.0  # within the ten seconds that many programs allow
REJOIN_S = 3.0  # an access point that is gone for this long has forgotten its stations
VISITOR_TIMEOUT_S = 30.0  # how long a server may wait for a request
MIN_AGE_STEP_S, MAX_FAULT_S = 10.0, 3600.0
WARM_UP_REQUESTS = 6  # it takes a few to learn what an answer looks like


@dataclass(frozen=True)
class FaultTargets:
    """What faults can do to the boards. connected, resettable: the boards that use the network, or can be reset.

    connect_s: how long they take from power-on to their login at the broker.
    has_wifi_switch: whether `roaming` really takes their Wi-Fi away.
    has_uplink_switch: whether name lookups and NTP can fail for them.
    retained_command: the topic and the text of a message that may be left retained for them.
    holds_connection: they do not connect anew for each report.
    period_s: the usual time between two signs of work. long_outage_s: a length that the user has asked for.
    writes_flash: they were seen to write to emulated flash while they work.
    is_cluster: they talk to each other. sleeps: they restart by themselves, so their counters never get far.
    joined: the virtual boards that have joined the router, with or without a broker.
    shared_channel: the router's, if boards that have not joined it talk to some that have by ESP-NOW; otherwise 0.
    """

    boards: Sequence[str]
    connected: Collection[str]
    resettable: Collection[str]
    support: Mapping[str, Support]
    connect_s: float = 5.0
    has_wifi_switch: bool = False
    retained_command: tuple[str, str] | None = None
    keep_alive_s: int = 0
    holds_connection: bool = True
    period_s: float = 1.0
    long_outage_s: float = 0.0
    writes_flash: bool = False
    has_uplink_switch: bool = False
    subscribes: bool = True
    is_cluster: bool = False
    sleeps: bool = False
    joined: Collection[str] = ()
    shared_channel: int = 0
    contact_period_s: float = 0.0  # how often they hear each other if nobody touches them
    access_points: Collection[str] = ()  # the boards whose own network another has joined
    linked: Sequence[str] = ()  # the boards of a cluster that have a peer, if that is known
    senders: Sequence[str] = ()  # those from which something goes to a peer, if that is known
    internet_users: Collection[str] = ()  # the virtual boards that have asked for the time, or a web server
    internet_after_s: float = 0.0  # how long the slowest of them ran before it did
    ending_alone: Collection[str] = ()  # those whose program was seen to end in a long silence
    activities: Mapping[str, Activity] = field(default_factory=dict)  # of the boards that run a project
    page_ports: Mapping[str, int] = field(default_factory=dict)  # of those that serve a page

    @property
    def outer_boards(self) -> tuple[str, str]:
        """The first and the last board that a partition can part from a peer."""
        boards = self.linked or self.boards
        return boards[0], boards[-1]

    def list_others(self, board: str) -> tuple[str, ...]:
        return tuple(other for other in self.boards if other != board)

    def supports(self, kind: str) -> bool:
        return self.support[kind] is not Support.ABSENT


def schedule_outages(campaign: Campaign, targets: FaultTargets) -> Campaign:
    """Returns the campaign with every kind of outage that the rig can cause, each to be tried by itself."""
    assert campaign.under_test is not None
    connected = tuple(board for board in targets.boards if board in targets.connected)
    outages = [*_plan_power_cuts(targets)]
    if connected:
        outages += [*_plan_network_outages(targets, connected, campaign.under_test), *_plan_boots(targets, connected)]
    if targets.has_wifi_switch:
        outages += _plan_wifi_outages(targets, campaign.under_test)
        outages += _plan_internet_outages(targets, campaign.under_test)
    if targets.is_cluster:
        outages += _plan_partitions(targets)
    outages += [*_plan_access_point_cuts(targets), *_plan_late_returns(targets)]
    if not targets.sleeps:  # the counters wrap once the boards have worked for a while
        outages.append([_make_fault("uptime", targets.connect_s + 2 * targets.period_s + OUTAGE_S, "all")])
    if targets.activities:
        outages += [*_plan_slow_joins(targets), *_plan_web_errors(targets)]
        outages += [*_plan_silent_visitors(targets), *_plan_old_stamps(targets), *_plan_new_file_cuts(targets)]
    # Last, since firmware that fails here has lost its settings.
    on_s = min(MAX_FLICKER_ON_S, max(1.0, round(targets.connect_s + 0.5, 1)))
    outages.append([_make_fault("power_flap", 0.0, "all", times=FLICKER_COUNT, period_s=2 * on_s)])
    faults, at_s = [], _warm_up_s(campaign.under_test, targets)
    for outage in outages:
        if outage and all(targets.supports(fault.kind) for fault in outage):
            faults += [replace(fault, at_s=at_s) for fault in outage]
            is_watched = outage[0].kind == "isolate" and not outage[0].parameters and _may_be_restless(targets)
            pause_s = find_watching_time_s(targets.keep_alive_s) if is_watched else PAUSE_S
            at_s += round(max(fault.end_s for fault in outage) + pause_s)
    under_test = replace(campaign.under_test, by_kind=bool(faults), not_applicable=_find_inapplicable_kinds(targets))
    return replace(campaign, faults=tuple(faults), duration_s=at_s, under_test=under_test)


def _warm_up_s(under_test: UnderTest, targets: FaultTargets) -> float:
    """How long boards need to show what they do if nothing happens: answer, store, talk, and hold a connection."""
    answering_s = WARM_UP_REQUESTS * under_test.ask.every_s if under_test.ask else 0
    holding_s = find_holding_time_s(targets.keep_alive_s) if _may_be_restless(targets) else 0
    talking_s = 0.0
    if targets.is_cluster and not under_test.state_signs:
        period_s = max(targets.period_s, targets.contact_period_s, *(entry.every_s for entry in under_test.inputs))
        talking_s = targets.connect_s + MIN_HABIT_S + MIN_HABIT_CONTACTS * period_s
    return float(round(max(under_test.writes_within_s / 3 + 1, answering_s, holding_s, talking_s)))


def _find_inapplicable_kinds(targets: FaultTargets) -> dict[str, str]:
    """Boards that never connected may use another broker, so nothing is ruled out for them."""
    reasons = {} if targets.holds_connection else {MANY_RECONNECTS: "it connects anew for each report"}
    if targets.connected and not targets.subscribes:
        reasons[RETAINED_COMMAND] = "it subscribes to nothing"
    return reasons


def plan_long_outage(targets: FaultTargets, for_s: float) -> list[FaultSpec]:
    """Refused logins can be counted without privileges, unlike attempts at a closed port."""
    if targets.supports("broker_refuse"):
        return [_make_fault("broker_refuse", for_s, reason="unavailable", tries=LONG_OUTAGE_TRIES)]
    return [_make_fault("broker_kill", for_s)] if targets.supports("broker_kill") else []


def find_holding_time_s(keep_alive_s: float) -> float:
    """How long a board needs to show that it holds a connection if nothing happens."""
    return 2 * keep_alive_s + 4


def find_watching_time_s(keep_alive_s: float) -> float:
    """How long it needs to notice a dead connection, and then to give up three further ones."""
    return 5 * keep_alive_s + 7


def _may_be_restless(targets: FaultTargets) -> bool:
    return bool(targets.connected) and targets.holds_connection and 0 < targets.keep_alive_s <= MAX_WATCHED_KEEP_ALIVE_S


def _plan_power_cuts(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    if targets.supports("cut"):
        yield [_make_fault("cycle", 0.3, "all")]
        yield [_make_fault("cut", POWER_OFF_S, "all")]
    elif resettable := tuple(board for board in targets.boards if board in targets.resettable):
        yield [_make_fault("reset", 0.0, resettable)]
    for operation, byte in WRITE_CUTS if targets.writes_flash else WRITE_CUTS[:1]:
        yield [_make_fault("cut_mid_write", 0.5, "all", operation=operation, byte=byte)]


def _plan_partitions(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """The first board and the last get the inputs, and each its turn alone. The inputs differ between the splits."""
    for_s = PARTITION_S + 2 * max(targets.period_s, targets.contact_period_s)
    first, last = targets.outer_boards
    for groups in ((targets.list_others(last), (last,)), ((first,), targets.list_others(first))):
        yield [replace(_make_fault("split", for_s), groups=groups)]
    # Cutting a direction in which nothing goes would test nothing.
    sender = next(iter(targets.senders), first)
    yield [_make_fault("one_way", for_s, **{"from": (sender,), "to": targets.list_others(sender)})]
    for board in (last, first):
        yield [_make_fault("cut", for_s, (board,))]
    for board in targets.ending_alone:
        yield [_make_fault("cut", LONG_SILENCE_S, targets.list_others(board))]


def _plan_access_point_cuts(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """For the stations of such a board, its power cut is the loss of their Wi-Fi."""
    already_cut = targets.outer_boards if targets.is_cluster else ()
    for board in targets.access_points:
        if board not in already_cut:
            yield [_make_fault("cut", ROUTER_OUTAGE_S + targets.period_s, (board,))]


def _plan_late_returns(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """After a blackout, a board may start long before its peer. Only for a project is it known who waits for whom."""
    for board in dict.fromkeys([*(targets.outer_boards if targets.linked else ()), *targets.access_points]):
        late_cut = _make_fault("cut", POWER_OFF_S + ROUTER_OUTAGE_S, (board,))
        yield [late_cut, _make_fault("cut", POWER_OFF_S, targets.list_others(board))]


def _plan_network_outages(
    targets: FaultTargets, connected: tuple[str, ...], under_test: UnderTest
) -> Iterator[list[FaultSpec]]:
    """The slowest come first. None may pass between two reports, or be too short to show that local work stops."""
    outage_s = round(OUTAGE_S + (2 * under_test.every_s if under_test.alone else targets.period_s))
    yield [_make_fault("isolate", outage_s, connected)]
    yield [_make_fault("broker_refuse", OUTAGE_S, reason="no answer")]
    for way in ("resumes", "reset", *["no internet"] * targets.has_uplink_switch):
        yield [_make_fault("isolate", max(ROUTER_OUTAGE_S, outage_s), connected, way=way)]
    yield plan_long_outage(targets, targets.long_outage_s or LONG_OUTAGE_S)
    if targets.holds_connection:
        for_s = min(MAX_RECONNECTING_S, round(RECONNECT_COUNT * max(1.0, targets.period_s)))
        yield [_make_fault("broker_drop", for_s, times=RECONNECT_COUNT)]
    yield [_make_fault("broker_kill", outage_s)]
    yield [_make_fault("broker_refuse", OUTAGE_S, reason="not authorised")]

    # A client reads in three places, each of which can meet the end of the stream: at its login, while it sets up its
    # session, and in its loop.
    for reason in ("closed", "closed afterwards"):
        yield [_make_fault("broker_refuse", CLOSING_S, reason=reason)]
    if targets.holds_connection:
        yield [_make_fault("broker_drop", CLOSING_S, times=1, way="closed")]


def _plan_wifi_outages(targets: FaultTargets, under_test: UnderTest) -> Iterator[list[FaultSpec]]:
    """Each lasts well beyond the time that a station takes to notice it."""
    if not (joined := tuple(board for board in targets.boards if board in {*targets.connected, *targets.joined})):
        return
    yield from _plan_router_outages(targets, under_test, joined, ROAMING)
    if targets.shared_channel:
        other_channel = 11 if targets.shared_channel == 6 else 6
        yield [_make_fault(ROAMING, _router_outage_s(targets, under_test), joined, channel=other_channel)]


def _plan_internet_outages(targets: FaultTargets, under_test: UnderTest) -> Iterator[list[FaultSpec]]:
    """For the boards that do not get these among the outages of their broker."""
    if boards := tuple(board for board in targets.internet_users if board not in targets.connected):
        # The outage has to last until a board asks again.
        targets = replace(targets, contact_period_s=max(targets.contact_period_s, targets.internet_after_s))
        at_work, *at_boot = _plan_router_outages(targets, under_test, boards, "isolate", way="no internet")
        yield at_work
        if targets.internet_after_s < ROUTER_OUTAGE_S:  # a later request is no part of the start
            yield from at_boot


def _plan_slow_joins(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """Many programs join in one way when they start, and in another after a loss."""
    if joined := tuple(targets.joined):
        slow_join = _make_fault("slow_join", REJOIN_S + SLOW_JOIN_S, joined, join_s=SLOW_JOIN_S)
        yield [slow_join, _make_fault(ROAMING, REJOIN_S, joined)]
        yield [slow_join, _make_fault("blackout", POWER_OFF_S, "all")]


def find_call_intervals_s(targets: FaultTargets) -> dict[str, float]:
    """For `calls_every_s`, as far as the survey knows them."""
    intervals_s = {board: one.web_interval_s for board, one in targets.activities.items() if one.uses_web}
    return {board: interval_s for board, interval_s in intervals_s.items() if interval_s is not None}


def _plan_web_errors(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    clients = {board: activity for board, activity in targets.activities.items() if activity.uses_web}
    regular = tuple(board for board, activity in clients.items() if activity.repeats_web_requests)
    early = tuple(board for board, activity in clients.items() if activity.internet_after_s < ROUTER_OUTAGE_S)
    gap_s = ceil(max((activity.web_gap_s for activity in clients.values()), default=0))
    at_work = regular or (tuple(clients) if gap_s >= ROUTER_OUTAGE_S else ())
    for way in WEB_ERRORS:
        if at_work:
            yield [_make_fault("web_error", ROUTER_OUTAGE_S + gap_s, at_work, way=way)]
        if early:
            web_error = _make_fault("web_error", POWER_OFF_S + ROUTER_OUTAGE_S, early, way=way)
            yield [web_error, _make_fault("blackout", POWER_OFF_S, "all")]


def _plan_silent_visitors(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    for port in sorted(set(targets.page_ports.values())):
        boards = tuple(board for board, own_port in targets.page_ports.items() if own_port == port)
        yield [_make_fault("silent_visitor", VISITOR_TIMEOUT_S, boards, port=port, way="stays")]
        yield [_make_fault("silent_visitor", OUTAGE_S, boards, port=port, way="leaves")]


def _plan_old_stamps(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """Between two steps, a program needs the time to renew the stamps that it uses."""
    if boards := tuple(board for board, one in targets.activities.items() if one.keeps_stamps and not one.sleeps):
        step_s = max(MIN_AGE_STEP_S, 2 * targets.period_s, 2 * targets.contact_period_s, targets.keep_alive_s)
        yield [_make_fault("age", min(AGE_PARTS * step_s, MAX_FAULT_S), boards)]


def _plan_new_file_cuts(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """All boards start afresh, since a cluster need not survive that one of them forgets everything."""
    times_by_board = [activity.created_files.values() for activity in targets.activities.values()]
    for nth, times_s in enumerate(zip_longest(*times_by_board, fillvalue=0.0), 1):
        yield [_make_fault("cut_new_file", 0.5, "all", nth=nth, within_s=ceil(max(times_s)) + ROUTER_OUTAGE_S)]


def _router_outage_s(targets: FaultTargets, under_test: UnderTest) -> float:
    sign_s = 2 * under_test.every_s if under_test.alone else targets.period_s
    return round(ROUTER_OUTAGE_S + max(sign_s, targets.contact_period_s))


def _plan_router_outages(
    targets: FaultTargets, under_test: UnderTest, boards: tuple[str, ...], kind: str, **parameters: object
) -> Iterator[list[FaultSpec]]:
    """This fault while the boards work, and while they start."""
    yield [_make_fault(kind, _router_outage_s(targets, under_test), boards, **parameters)]
    if restart := _make_restart(targets, boards):
        # Without a broker, `alone` is just the sign of work, and waiting for the router at the start does not fail it.
        signs = (under_test.health_checks(board) for board in boards if board not in targets.connected)
        boot_s = POWER_OFF_S if any("alone" in board_signs for board_signs in signs) else _boot_s(targets)
        yield [_make_fault(kind, boot_s + ROUTER_OUTAGE_S, boards, **parameters), restart]


def _make_restart(targets: FaultTargets, boards: tuple[str, ...]) -> FaultSpec | None:
    if targets.supports("blackout"):
        return _make_fault("blackout", POWER_OFF_S, "all")
    resettable = tuple(board for board in boards if board in targets.resettable)
    return _make_fault("reset", 0.0, resettable) if resettable else None


def _boot_s(targets: FaultTargets) -> float:
    return POWER_OFF_S + round(2 * targets.connect_s)


def _plan_boots(targets: FaultTargets, connected: tuple[str, ...]) -> Iterator[list[FaultSpec]]:
    if (restart := _make_restart(targets, connected)) is None:
        return
    boot_s = _boot_s(targets)
    yield [_make_fault("broker_kill", boot_s + OUTAGE_S), restart]
    yield [_make_fault("broker_off", boot_s + CONNECT_TIMEOUT_S), restart]
    if targets.has_uplink_switch:
        yield [_make_fault("isolate", boot_s + ROUTER_OUTAGE_S, connected, way="no internet"), restart]
    if targets.retained_command is not None:  # long enough for three boots
        topic, text = targets.retained_command
        yield [_make_fault("retained_command", 3 * boot_s + OUTAGE_S, connected, topic=topic, text=text), restart]


def _make_fault(
    kind: str, for_s: float, select: str | tuple[str, ...] | None = None, /, **parameters: object
) -> FaultSpec:
    return FaultSpec("fault", kind, 0.0, float(round(for_s, 1)), select=select, parameters=parameters)
