"""Ends a fault in which the equipment has raised an error, so that the error costs only that fault.

    1. The error is named, and the fault is recorded as unproven.
    2. What the fault has taken is given back. If a gateway is away, that waits for it.
    3. The boards to which something cannot be given back are set aside. For all others, the fault is over.
    4. Further attempts follow until the campaign ends. A board that they free takes part again.

Must not judge, and must not raise the equipment's errors.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress

from ...config.faults import kinds
from ...config.faults.planned import link_rules
from ...history.types import FaultStage
from ...on_gateway.links.rules import expand_to_pairs
from ...util.clock import Signal
from ..equipment_log import describe_error
from .holds import LINK_RULE, POWER, Resource
from .lifecycle import ActiveFault

GATEWAY_POLL_S = 0.1
FIRST_REPAIR_AFTER_S, MAX_REPAIR_INTERVAL_S = 2.0, 30.0  # the interval doubles, since each attempt may wear a relay
# After an error in one of these, the host cannot know whether a board is off, halted or still armed.
RESTARTING_KINDS = kinds.kinds_where(lambda kind: kind.power_effect == kinds.OFF_WHEN_TRIGGERED)
# These work at a board's prompt, for which they close its serial port.
PORT_CLOSING_KINDS = ("upgrade", *kinds.kinds_where(lambda kind: kind.journal_effect))


def end_failed_fault(active: ActiveFault, error: Exception) -> None:
    """Steps 1 to 3. Afterwards, `active.failed_releases` holds what is left for `keep_repairing`."""
    shared, evidence = active.shared, {"error": describe_error(error)}
    active.has_failed = True
    shared.lasting[:] = [entry for entry in shared.lasting if entry[0] is not active]
    active.note_error(error, active.testbed.now_ns(), active.boards)

    # A command that has failed may have acted, so the record must explain whatever its boards do next.
    may_have_acted = active.switched_resources or kinds.kind_named(active.fault.kind).journal_effect
    if not active.is_applied and may_have_acted:
        places = {name: value for name, value in active.fault.parameters.items() if name in ("site", "between")}
        active.record_stage(FaultStage.APPLIED, evidence | places)
    if not active.is_applied:
        shared.watch.equipment_log.end(active.label, is_given_up=True)
        shared.record_stage(active.fault, FaultStage.UNPROVEN, (), evidence)
        return
    active.record_stage(FaultStage.UNPROVEN, evidence)

    release_all(active)
    is_aborted = not _repeat_releases_once_reachable(active)
    stuck_boards = _list_stuck_boards(active)
    shared.watch.set_aside(active.fault, stuck_boards, can_be_freed=bool(active.failed_releases))
    shared.watch.equipment_log.end(active.label, is_given_up=True)
    if is_aborted:  # the healing after the abort has the last word
        shared.record_stage(active.fault, FaultStage.UNPROVEN, (), evidence)
        return
    restarted_boards = [board for board in active.started_boards_ns if board not in stuck_boards]
    if active.fault.kind in PORT_CLOSING_KINDS:
        with suppress(Exception):  # the watch names a board whose port stays closed
            active.firmware.reconnect(restarted_boards)
    boot_evidence = active.wait_for_boot_evidence(restarted_boards, active.first_boots)
    active.record_stage(FaultStage.HEALED, boot_evidence | ({"set_aside": stuck_boards} if stuck_boards else {}))


def keep_repairing(active: ActiveFault, is_campaign_over: Signal) -> None:
    """Step 4. The last attempt is made when the campaign is over."""
    shared, interval_s, is_last = active.shared, FIRST_REPAIR_AFTER_S, False
    while active.failed_releases and not is_last:
        is_last = is_campaign_over.wait(interval_s)
        if shared.stop.is_set():
            return
        _repeat_releases(active)
        can_be_freed = bool(active.failed_releases) and not is_last
        shared.watch.set_aside(active.fault, _list_stuck_boards(active), can_be_freed=can_be_freed)
        interval_s = min(2 * interval_s, MAX_REPAIR_INTERVAL_S)


def release_all(active: ActiveFault) -> None:
    """Gives back all that the fault holds, as far as the equipment lets it."""
    if active.fault.kind in RESTARTING_KINDS:
        active.first_boots = active.testbed.cluster_state.boot_numbers(active.boards)
        with suppress(Exception):
            active.power_off(active.boards)
    # Power comes last, so that no board starts while something is still armed.
    newest_first = active.switched_resources[::-1]
    for resource in sorted(newest_first, key=lambda resource: resource is POWER):
        with suppress(Exception):  # `failed_releases` has it
            active.release(resource)


def _repeat_releases_once_reachable(active: ActiveFault) -> bool:
    """Returns False if the run is aborted while a gateway is away."""
    watch = active.shared.watch
    while True:
        if was_reachable := not watch.is_gateway_away:
            _repeat_releases(active)
        watch.look()
        # A board is to blame only for an attempt that has failed while its gateway was there.
        if not active.failed_releases or (was_reachable and not watch.is_gateway_away):
            return True
        if active.shared.stop.wait(GATEWAY_POLL_S):
            return False


def _repeat_releases(active: ActiveFault) -> None:
    names_by_resource: dict[Resource, list[str]] = {}
    for resource, name in list(active.failed_releases):
        if resource.is_relative:
            del active.failed_releases[resource, name]
        else:
            names_by_resource.setdefault(resource, []).append(name)
    for resource, names in names_by_resource.items():
        # Each board gets a command of its own, so that one broken outlet keeps no other board dark.
        for group in [[name] for name in names] if names[0] in active.testbed.names else [names]:
            with suppress(Exception):
                active.repeat_release(resource, group)


def _list_stuck_boards(active: ActiveFault) -> list[str]:
    """The boards that the run has to do without, for as long as the fault's remains are there."""
    names, stuck_boards = active.testbed.names, set(active.spoiled_boards)
    for resource, name in active.failed_releases:
        if name in names:
            stuck_boards.add(name)
        elif resource is not LINK_RULE:  # a broker, a bridge, or the routes to a broker
            stuck_boards.update(active.boards or names)
    if any(resource is LINK_RULE for resource, _name in active.failed_releases):
        rules = link_rules(active.fault, active.boards, names)
        stuck_boards.update(_cover_links((pair for rule in rules for pair in expand_to_pairs(rule, names)), names))
    return [name for name in names if name in stuck_boards]


def _cover_links(links: Iterable[tuple[str, str]], boards: Sequence[str]) -> list[str]:
    """A few boards of which each link has one at an end: the isolated board, or the smaller side of a split."""
    remaining, chosen = set(links), []
    while remaining:
        link_counts = Counter(end for link in remaining for end in link)
        chosen.append(max(boards, key=link_counts.__getitem__))
        remaining = {link for link in remaining if chosen[-1] not in link}
    return chosen
