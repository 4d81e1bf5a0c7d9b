"""Checks that a board with a second route uses it in time when its broker, or its link to that broker, fails.

A board reports `rerouted` with the first message that arrives on the new route. Being connected is not enough, since it
may have failed to subscribe. If the old broker returns within the bound, reconnecting to it also counts. A case is
skipped if another fault affected the board, its record has a gap, or the host lagged.
"""

from __future__ import annotations

from ..config.faults.kinds import kind_named, kinds_where
from ..config.rig.sites import CABLE, Sites
from ..history.finding_kinds import FindingKind
from ..history.types import Check
from ..util.plurals import format_times
from .analysis.run.run import Run
from .analysis.timeline.boots import Boot, Outage
from .analysis.timeline.excuses import FAULTS
from .evidence import Findings

WRONG = (
    "a board whose broker stayed out of reach did not switch to its second broker, or its serial cable, within "
    "`reroute_within_s`"
)
SETTLE_TIME_NS = 1_500_000_000  # a board whose route changed this recently may still be switching
WITHHOLDING_KINDS = frozenset(kinds_where(lambda kind: kind.withholds_messages))
ROUTE_KINDS = kinds_where(lambda kind: kind.takes_route)
DEFAULT_REROUTE_TIMEOUT_S = 3.0


def check(run: Run) -> Check:
    findings = Findings("sites")
    sites = Sites.from_json(run.plan.sites)
    timeout_ns = int(float(run.plan.checks.get("reroute_within_s", DEFAULT_REROUTE_TIMEOUT_S)) * 1e9)
    checked_count = skipped_count = unobserved_count = 0
    for outage in run.outages:
        if outage.kind not in ROUTE_KINDS or outage.fault not in run.effective:
            continue
        site = str(outage.applied.evidence["site"])
        for board in run.boards if kind_named(outage.kind).stops_broker else sorted(outage.boards):
            boot = _settled_boot_at(run, board, outage.from_ns)
            if (
                boot is None
                or len(sites.route_names(board)) < 2
                or _settled_route_at(boot, sites, outage.from_ns) != site
            ):
                continue
            if _has_interfering_fault(run, sites, board, outage, timeout_ns) or not _is_recorded_until(
                boot, outage.from_ns + timeout_ns
            ):
                skipped_count += 1
                continue
            if run.was_late(outage.from_ns - SETTLE_TIME_NS, outage.from_ns + timeout_ns):
                unobserved_count += 1
                continue
            checked_count += 1
            _check_reroute(boot, outage, site, timeout_ns, findings)
    findings.metrics |= {"boards_judged": checked_count}
    findings.unseen(
        unobserved_count if run.timeline.has_doubts else 0, checked_count, "a board's route to its broker failed"
    )
    skipped_text = f"; {format_times(skipped_count)} another fault also affected the board" if skipped_count else ""
    if not checked_count:
        return findings.not_tested(f"no board with a second route lost its first{skipped_text}")
    recovery_text = f"it was back within {timeout_ns / 1e9:g} s"
    return findings.check(
        f"{format_times(checked_count)} a board lost its route to the broker, and {recovery_text}{skipped_text}"
    )


def _check_reroute(boot: Boot, outage: Outage, site: str, timeout_ns: int, findings: Findings) -> None:
    until_ns = outage.from_ns + timeout_ns
    is_short_outage = outage.until_ns is not None and outage.until_ns < until_ns
    events_in_window = [event for event in boot.events if outage.from_ns < event.received_ns <= until_ns]
    recovery_kinds = ("rerouted", "connected") if is_short_outage else ("rerouted",)
    if not any(event.kind in recovery_kinds for event in events_in_window):
        detail = f"{boot.board} knows a second route,"
        detail += f" and {timeout_ns / 1e9:g} s after its route to {site} failed it had received nothing over it"
        findings.wrong(
            detail,
            outage.applied,
            *[event for event in events_in_window if event.kind in ("rerouted", "connected")],
            kind=FindingKind.LATE,
            board=boot.board,
        )


def _settled_boot_at(run: Run, board: str, at_ns: int) -> Boot | None:
    """The boot that the board was in at that time, if it had been running for a while."""
    earlier_boots = [boot for boot in run.boots.get(board, ()) if boot.began_ns < at_ns - SETTLE_TIME_NS]
    return earlier_boots[-1] if earlier_boots else None


def _settled_route_at(boot: Boot, sites: Sites, at_ns: int) -> str | None:
    """The route that the board had last reported; None if it had none, or had just changed it."""
    route_events = [
        event for event in boot.events if event.kind in ("connected", "rerouted") and event.received_ns <= at_ns
    ]
    if not route_events or route_events[-1].received_ns > at_ns - SETTLE_TIME_NS:
        return None
    reroutes = [event for event in route_events if event.kind == "rerouted"]
    return str(reroutes[-1].fields["to"]) if reroutes else sites.home_site(boot.board)


def _has_interfering_fault(run: Run, sites: Sites, board: str, outage: Outage, timeout_ns: int) -> bool:
    """Whether another fault affected the board or a broker then, or no other board was reachable."""
    from_ns = outage.from_ns - SETTLE_TIME_NS
    excuses = run.stretches.excuses(None, from_ns, outage.from_ns + timeout_ns, FAULTS)
    others = [other for other in excuses if other.fault != outage.fault]
    if any(other.touches(board) or other.cause in WITHHOLDING_KINDS for other in others):
        return True
    site = str(outage.applied.evidence["site"])
    if CABLE in sites.route_names(board) and not all(sites.boards.values()):
        return True  # the host may relay its cable to a site without boards, where it hears nothing
    reachable_boards = [
        name
        for name in run.boards
        if name != board
        and (sites.home_site(name) != site or len(sites.route_names(name)) > 1)
        and not (kind_named(outage.kind).stops_broker and _is_broker_between(sites, site, board, name))
        and not any(other.touches(name) for other in others)
    ]
    return not reachable_boards


def _is_broker_between(sites: Sites, site: str, *boards: str) -> bool:
    """Whether messages between two boards have to pass that site's broker even if neither board connects to it."""
    routes = [next(route for route in sites.route_names(board) if route != site) for board in boards]
    return CABLE not in routes and site in sites.broker_path(*routes)


def _is_recorded_until(boot: Boot, until_ns: int) -> bool:
    """Whether the record of this boot is complete up to that time."""
    return any(event.sequence <= boot.whole_until and event.received_ns > until_ns for event in boot.events)
