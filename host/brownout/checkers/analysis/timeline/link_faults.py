"""Works out for the timeline (timeline.py) which links carried no messages, or not all, and when.

The causes are faults, boards that had not yet joined their network, and mishaps. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ....config.faults import kinds
from ....config.faults.partitions import ALL_OTHERS, isolation_cuts
from ....config.faults.planned import PlannedFault, link_rules
from ....config.rig.sites import Sites
from ....history.types import FaultRecord, FaultStage
from .board_lives import NEVER_NS, Uptime
from .boots import Outage
from .mishaps import ABSENCE_KINDS, SET_ASIDE_KINDS, STALL_KINDS, Mishap, MishapKind
from .run_index import RunIndex

HOST = kinds.HOST
CUT, DOUBTFUL, SLOWED = kinds.CUT, kinds.DOUBTFUL, kinds.SLOWED
MIN_JOINING_NS = 200_000_000  # a board that connects sooner after its boot has missed no probe
RETURN_HOME_NS = 10_000_000_000  # how long after a fault a board may still use another site's broker
# Faults after which boards may use another broker than their own.
REROUTING_KINDS = kinds.kinds_where(
    lambda kind: kind.takes_route or kind.handler == kinds.BROKER or kind.separation == kinds.ISOLATES_BOARDS
)
ISOLATING_MISHAP_KINDS = (
    MishapKind.BOARD_SUSPENDED,
    MishapKind.EQUIPMENT_ERROR,
    MishapKind.NO_NETWORK,
    *SET_ASIDE_KINDS,
)
Link = tuple[str, str]  # from, to; either may be HOST


@dataclass(frozen=True, eq=False)
class LinkFault:
    """What one cause did to which directed links. fault: empty if the cause is no fault.

    loss: the share of their messages that it dropped at random.
    """

    fault: str
    effect: str
    links: frozenset[Link]
    from_ns: int
    until_ns: int
    loss: float = 0.0
    frozen: frozenset[str] = frozenset()  # the boards that it cut off by freezing them
    only_stops_clock: bool = False  # it is a mishap during which deadlines stand still, and after which they go on


def find_link_faults(
    run: RunIndex, uptimes: Mapping[str, Sequence[Uptime]], mishaps: Iterable[Mishap]
) -> list[LinkFault]:
    faults = [fault for outage in run.outages for fault in _iter_link_faults(run, outage, uptimes)]
    faults += _iter_joining_periods(run, uptimes)
    faults += (_find_mishap_links(run, mishap, list(uptimes)) for mishap in mishaps)
    if run.led_until_ns:
        everybody = (*uptimes, HOST)
        faults.append(LinkFault("", DOUBTFUL, _expand_cuts([(everybody, everybody)], everybody), 0, run.led_until_ns))
    return [fault for fault in faults if fault.links]


def _iter_link_faults(run: RunIndex, outage: Outage, uptimes: Mapping[str, Sequence[Uptime]]) -> Iterator[LinkFault]:
    """What a fault did to links."""
    kind, boards, records = kinds.kind_named(outage.kind), list(uptimes), run.fault_records[outage.fault]
    if not kind.link_effect:
        return
    parameters = run.planned_faults.get(outage.fault, {}).get("parameters")
    loss = (parameters or {}).get("percent", 0.0) / 100
    is_filtered = any(name in (parameters or ()) for name in ("kinds", "height", "body", "nth"))
    effect = CUT if loss == 1 else kind.link_effect
    if effect == CUT and (is_filtered or _has_leaked(records)):
        effect = DOUBTFUL
    until_ns = NEVER_NS if outage.until_ns is None else run.undone_ns(outage)
    fault = LinkFault(outage.fault, effect, frozenset(), outage.from_ns, until_ns, loss)
    if kind.freezes_boards:  # until it ends, or the board stops
        for board in outage.applied.boards:
            stops_ns = (uptime.until_ns for uptime in uptimes.get(board, ()) if uptime.until_ns > outage.from_ns)
            end_ns = min(until_ns, next(stops_ns, until_ns))
            if _was_frozen(records, board):
                yield replace(fault, links=_isolate([board], boards), until_ns=end_ns, frozen=frozenset((board,)))
    elif kind.handler == kinds.SITES:
        yield from _iter_site_faults(run, outage, fault, boards)
    elif kind.is_intermittent:  # boards may need time to come back between the cuts
        links = _find_links(run, outage, parameters, boards)
        yield replace(fault, effect=DOUBTFUL, links=links)
        for from_ns, end_ns in (span for record in records for span in record.evidence.get("cuts_ns", ())):
            yield replace(fault, links=links, from_ns=from_ns, until_ns=end_ns)
    else:
        yield replace(fault, links=_find_links(run, outage, parameters, boards))


def _iter_joining_periods(run: RunIndex, uptimes: Mapping[str, Sequence[Uptime]]) -> Iterator[LinkFault]:
    """A board that has restarted is out of reach until it has joined its network."""
    faults_by_boot = {id(boot): outage.fault for outage in run.outages for boot in run.boots_after(outage)}
    for board, board_uptimes in uptimes.items():
        for uptime in board_uptimes:
            if uptime.joined_ns > run.zero_ns and uptime.joined_ns - uptime.from_ns > MIN_JOINING_NS:
                fault = faults_by_boot.get(id(uptime.boot), "")
                yield LinkFault(fault, CUT, _isolate([board], list(uptimes)), uptime.from_ns, uptime.joined_ns)


def _find_mishap_links(run: RunIndex, mishap: Mishap, boards: Sequence[str]) -> LinkFault:
    """The links that a mishap may have cut. Nothing counted their messages, so they are doubtful."""
    everybody, links = (*boards, HOST), frozenset[Link]()
    if mishap.kind is MishapKind.LINKS_DOWN:
        links = _expand_cuts([(everybody, everybody)], everybody)
    elif mishap.kind is MishapKind.SLOW_GATEWAY:
        links = _expand_cuts([(everybody, everybody)], everybody)
        return LinkFault("", SLOWED, links, mishap.from_ns, mishap.until_ns, only_stops_clock=True)
    elif mishap.kind is MishapKind.HOST_BLIND:  # the host also passes on the messages of boards that use their cable
        links = _isolate([HOST, *(boards if run.plan.sites else _list_cable_only_boards(run))], boards)
    elif mishap.kind in ISOLATING_MISHAP_KINDS or (mishap.kind in ABSENCE_KINDS and mishap.until_ns != NEVER_NS):
        # A board that comes back may have run all the time, without its cable and its network.
        links = _isolate(mishap.boards, boards) if mishap.boards else links
    only_stops_clock = mishap.kind in STALL_KINDS and not mishap.is_break
    return LinkFault("", DOUBTFUL, links, mishap.from_ns, mishap.until_ns, only_stops_clock=only_stops_clock)


def _list_cable_only_boards(run: RunIndex) -> list[str]:
    return [entry["name"] for entry in run.plan.boards if entry.get("mesh") == "serial"]


def _was_frozen(records: Iterable[FaultRecord], board: str) -> bool:
    """A pause does nothing to a board that is off when it begins."""
    entries = (record.evidence.get(board) for record in records)
    return not any(isinstance(entry, Mapping) and entry.get("stopped") is False for entry in entries)


def _find_links(
    run: RunIndex, outage: Outage, parameters: Mapping[str, Any] | None, boards: Sequence[str]
) -> frozenset[Link]:
    kind, everybody = kinds.kind_named(outage.kind), (*boards, HOST)
    if kind.handler == kinds.BROKER:
        return _expand_cuts([(everybody, everybody)], everybody)
    if kind.handler == kinds.CABLE:
        return _isolate(outage.boards.intersection(_list_cable_only_boards(run)), boards)
    if kind.handler != kinds.LINKS or kind.separation == kinds.ISOLATES_BOARDS:
        return _isolate(outage.applied.boards, boards)
    if parameters is None:  # the plan is missing, so only the proof names the links
        return outage.cut_pairs
    planned = PlannedFault(outage.fault, outage.kind, 0.0, 0.0, outage.applied.boards, parameters=parameters)
    rules = link_rules(planned, outage.applied.boards, boards)
    return _expand_cuts([(rule.sources, rule.targets) for rule in rules], everybody)


def _iter_site_faults(run: RunIndex, outage: Outage, fault: LinkFault, boards: Sequence[str]) -> Iterator[LinkFault]:
    """A fault of a site's broker, of the routes to it, or of a bridge. It surely cuts boards that have one route."""
    doubtful = replace(fault, effect=DOUBTFUL, links=_isolate(outage.applied.boards or boards, boards))
    if not run.plan.sites:
        yield doubtful
        return
    sites, evidence = Sites.from_json(run.plan.sites), outage.applied.evidence
    networked = [entry["name"] for entry in run.plan.boards if entry.get("mesh") != "serial"]
    if kinds.kind_named(outage.kind).takes_route:
        at_site = sites.boards_at_site(evidence["site"], outage.applied.boards or boards)
        stranded = [board for board in at_site if board in networked and len(sites.route_names(board)) == 1]
        yield replace(fault, links=_isolate(stranded, boards))
        yield doubtful
        return
    route_faults = (other for other in run.outages if other.kind in REROUTING_KINDS)
    if any(other.overlaps(fault.from_ns - RETURN_HOME_NS, fault.until_ns) for other in route_faults):
        yield doubtful  # boards may be at other brokers than their own
        return
    near_sites = sites.names[: 1 + min(map(sites.names.index, evidence["between"]))]
    near = [board for board in boards if sites.home_site(board) in near_sites]
    far = [board for board in boards if board not in near]
    yield replace(fault, links=_expand_cuts([(near, far), (far, near)], boards))


def _isolate(isolated: Iterable[str], boards: Sequence[str]) -> frozenset[Link]:
    return _expand_cuts(isolation_cuts(tuple(isolated)), (*boards, HOST))


def _has_leaked(records: Iterable[FaultRecord]) -> bool:
    """Whether the fault was seen not to hold. One that merely had no messages to block was still in place."""
    return any(
        record.stage is FaultStage.UNPROVEN
        and any(
            name in ("leaked", "ended_early", "error") or (isinstance(entry, Mapping) and entry.get("passed"))
            for name, entry in record.evidence.items()
        )
        for record in records
    )


def _expand_cuts(cuts: Iterable[tuple[Sequence[str], Sequence[str]]], everybody: Sequence[str]) -> frozenset[Link]:
    return frozenset(
        (source, target)
        for sources, targets in cuts
        for source in (everybody if ALL_OTHERS in sources else sources)
        for target in (everybody if ALL_OTHERS in targets else targets)
        if source != target
    )
