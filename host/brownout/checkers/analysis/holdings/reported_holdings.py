"""Builds the timeline of a user's own protocol or program from what it says that it holds (`node.holds`).

An update is a version of a key, dated by the first board that reports it. A board holds nothing at a boot until it says
so. What all boards hold at their first boot is the initial state, and no update. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping

from ....history.held_versions import HELD_KIND, read_held_version, read_kind
from ..timeline.board_lives import CLOCK_SLACK_NS, NEVER_NS
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from .holdings import Holdings, Update, find_event_gaps_ns, iter_unheard_periods

HELD_KINDS = frozenset((HELD_KIND,))
DIGEST_KINDS = frozenset(("digest",))
Version = tuple[int, int]  # version, writer
NO_VERSION = (-1, 0)
MAX_KINDS, OTHER_KIND = 8, "other"


def build_reported_holdings(run: RunIndex, timeline: Timeline) -> Holdings | None:
    """None if no board reported what it holds."""
    if not run.by_kind.get(HELD_KIND):
        return None
    holdings, happened_ns = Holdings(timeline.uptimes), run.times.happened_ns
    first_held_ns: dict[tuple[str, Version], int] = {}
    restored_ns: dict[tuple[str, Version], int] = {}  # when a board stopped that had it at its next boot
    initial_counts = Counter[tuple[str, Version]]()
    fingerprints: dict[str, int] = {}
    for board, uptimes in timeline.uptimes.items():
        holdings.states.append((-NEVER_NS, board, 0))
        for index, uptime in enumerate(uptimes):
            versions: dict[str, Version] = {}
            at_ns, fingerprint = uptime.from_ns, 0
            if index:
                holdings.record_loss(at_ns, board)
                holdings.states.append((at_ns, board, 0))
            for event in uptime.boot.of(HELD_KINDS):
                update = key, version = event.fields["key"], read_held_version(event)
                if version <= (old_version := versions.get(key, NO_VERSION)):
                    continue
                if event.now_ms:
                    at_ns = max(at_ns, happened_ns(event))  # the estimate of a clock may step back a little
                elif index:
                    restored_ns[update] = min(uptimes[index - 1].until_ns, restored_ns.get(update, NEVER_NS))
                else:
                    initial_counts[update] += 1
                versions[key] = version
                fingerprint ^= hash(update) ^ hash((key, old_version))
                holdings.record_version(at_ns, board, key, version)
                holdings.states.append((at_ns, board, fingerprint))
                if at_ns < first_held_ns.get(update, NEVER_NS):
                    first_held_ns[update] = at_ns
            fingerprints[board] = fingerprint
    holdings.blind_periods_ns = [(from_ns, until_ns) for _, from_ns, until_ns in find_event_gaps_ns(run)]
    holdings.blind_periods_ns += iter_unheard_periods(run, timeline)
    old_versions = dict(sorted(update for update, at_ns in first_held_ns.items() if at_ns < run.past.horizon_ns))
    for update, at_ns in first_held_ns.items():
        if update[1] < old_versions.get(update[0], NO_VERSION):
            continue  # a board that lags has got an update of an earlier piece
        if initial_counts[update] < len(timeline.uptimes):
            holdings.updates.append(Update(at_ns, *update))
            if restored_ns.get(update, NEVER_NS) < at_ns:  # the report of its write was lost with the power
                holdings.blind_periods_ns.append((restored_ns[update], at_ns))
    holdings.updates.sort()
    untraced_writes = list(_iter_untraced_writes(run, timeline))
    holdings.blind_periods_ns += untraced_writes
    holdings.unreported_count = len(untraced_writes)
    holdings.unreported_in_piece = sum(run.piece.has(sent_ns) for sent_ns, _ in untraced_writes)
    holdings.blind_periods_ns += _iter_unreported_stores(run, timeline)
    if _do_digests_contradict(run, fingerprints):
        holdings.blind_periods_ns.append((-NEVER_NS, NEVER_NS))
    return holdings


def divide_by_kind(holdings: Holdings) -> dict[str, Holdings]:
    """Kind of data -> its timeline. Empty if no update has a kind. OTHER_KIND has those without, and too many kinds."""
    keys_by_kind: dict[str, set[str]] = defaultdict(set)
    for key in dict.fromkeys(update.key for update in holdings.updates):
        kind = read_kind(key)
        keys_by_kind[kind if kind in keys_by_kind or len(keys_by_kind) < MAX_KINDS else ""].add(key)
    if not any(keys_by_kind):
        return {}
    keys_by_kind[OTHER_KIND] |= keys_by_kind.pop("", set())
    return {kind: holdings.select(keys) for kind, keys in sorted(keys_by_kind.items()) if keys}


def _iter_untraced_writes(run: RunIndex, timeline: Timeline) -> Iterator[tuple[int, int]]:
    """Yields (sent, stopped) for each write that a board may have taken and passed on, without living to report it."""
    writes_ns: dict[str, list[int]] = defaultdict(list)
    for operation in run.history.operations:
        if operation.value is not None:
            writes_ns[operation.board].append(operation.invoked_ns)
    for board, times_ns in writes_ns.items():
        times_ns.sort()
        for stop_ns in (uptime.until_ns for uptime in timeline.uptimes.get(board, ())):
            for at_ns in times_ns[bisect_left(times_ns, stop_ns - CLOCK_SLACK_NS) : bisect_left(times_ns, stop_ns)]:
                yield at_ns, stop_ns


def _iter_unreported_stores(run: RunIndex, timeline: Timeline) -> Iterator[tuple[int, int]]:
    """Yields the times in which a board that has restarted reports less than its digest shows it to hold.

    It has kept its state, so its code has only forgotten to call `holds` at the boot.
    """
    restarts = [uptime for uptimes in timeline.uptimes.values() for uptime in uptimes[1:]]
    versions_by_digest = _find_versions_by_digest(run, timeline) if restarts else {}
    for uptime in restarts:
        if (first := next(iter(uptime.boot.of(DIGEST_KINDS)), None)) is None:
            continue
        missing_versions, until_ns = dict(versions_by_digest.get(first.fields["digest"], {})), uptime.from_ns

        # The doubt ends with the report after which nothing that it has kept is missing.
        for event in uptime.boot.of(HELD_KINDS):
            key = event.fields["key"]
            if key in missing_versions and read_held_version(event) >= missing_versions[key]:
                del missing_versions[key]
                until_ns = run.times.happened_ns(event) if event.sequence > first.sequence else until_ns
        if missing_versions or until_ns > uptime.from_ns:
            yield uptime.from_ns, uptime.until_ns if missing_versions else until_ns


def _find_versions_by_digest(run: RunIndex, timeline: Timeline) -> dict[object, dict[str, Version]]:
    """For each digest with which a board has restarted: what the first board that had it then said that it held."""
    boots = [uptime.boot for uptimes in timeline.uptimes.values() for uptime in uptimes]
    wanted_digests = {event.fields["digest"] for boot in boots for event in list(boot.of(DIGEST_KINDS))[:1]}
    sightings: list[tuple[int, object, dict[str, Version]]] = []
    for boot in boots:
        versions: dict[str, Version] = {}
        for event in sorted((*boot.of(HELD_KINDS), *boot.of(DIGEST_KINDS)), key=lambda event: event.sequence):
            if event.kind == HELD_KIND:
                key = event.fields["key"]
                versions[key] = max(read_held_version(event), versions.get(key, NO_VERSION))
            elif event.fields["digest"] and event.fields["digest"] in wanted_digests:
                sightings.append((run.times.happened_ns(event), event.fields["digest"], dict(versions)))
    # Only the first counts, so that a digest which never changes vouches for nothing.
    sightings.sort(key=lambda sighting: sighting[0], reverse=True)
    return {digest: versions for _at_ns, digest, versions in sightings}


def _do_digests_contradict(run: RunIndex, fingerprints: Mapping[str, int]) -> bool:
    """Whether the boards ended in the same state, but with different reports: then some update was not reported."""
    states = [state["boards"] for state in run.manifest.digests.values() if state["same"]]
    are_equal = bool(states) and all(len(set(digests.values())) == 1 for digests in states)
    # A state that changes by itself may have moved on since the run read those digests.
    last_boots = (run.boots[board][-1] for board in states[0] if run.boots.get(board)) if are_equal else ()
    last_digests = {event.fields["digest"] for boot in last_boots for event in list(boot.of(DIGEST_KINDS))[-1:]}
    has_moved_on = len(states) == 1 and len(last_digests) > 1 and len(run.manifest.digest_changes) == 1
    return are_equal and not has_moved_on and len({fingerprints.get(board) for board in states[0]}) > 1
