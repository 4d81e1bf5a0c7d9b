"""Checks the gossip store: deleted keys stay deleted, no key reverts, and connected boards converge.

durability.py checks that the common state includes every acknowledged write.
"""

from __future__ import annotations

from itertools import pairwise, product

from ..history.finding_kinds import FindingKind
from ..history.held_versions import STORE
from ..history.types import BoardEvent, Check
from .analysis.holdings.gossip_spread import SpreadMeter
from .analysis.run.run import Run
from .analysis.timeline.stretches import overlaps_of
from .convergence import (
    check_convergence,
    check_every_stretch,
    check_spread_deadline,
    pair_bound_ns,
    recorded_until_ns,
    report_missed_heals,
)
from .evidence import Findings, deadline, step
from .gossip_store import UPDATE_KINDS, GossipItem, gossip_digests, iter_board_updates, reconstruct_store

WRONG = (
    "in the gossip store, a deleted key came back, a key reverted to an older value, a board took more keys than "
    "`store_keys` allows, or the boards did not converge within `converge_within_s`"
)
MERGE_KINDS = frozenset(("merged",))
MIN_MISSED_UPDATES = 8  # fewer may all have been replaced on their way


def check(run: Run) -> Check:
    findings = Findings("gossip", run.piece)
    tombstone_count = sum(_check_updates_never_regress(run, board, findings.in_piece) for board in run.boots)
    written_count = findings.count("updates_written", len(run.piece.select(run.of("written"))))
    changes = written_count + findings.count("updates_merged", len(run.piece.select(run.of("merged"))))
    findings.count("tombstones", tombstone_count)
    meter = run.store if written_count and not run.piece.has_faults_to_come else None
    if not run.piece.is_last:
        if meter is not None:
            check_spread_deadline(run, findings, meter)
    elif changes or any(gossip_digests(run, board) for board in run.live_boards()):
        phrase = "hold a different gossip store from"
        check_convergence(run, findings, "gossip", ("written",), phrase, _find_differing_updates, meter)
    if not findings.invalid and run.has_examination and run.store is not None and _fits_in_store(run):
        check_every_stretch(run, findings, run.store)
        _check_boards_listen(run, findings, run.store)
        report_missed_heals(run, findings, STORE)
    if run.has_examination and run.piece.is_whole:
        _check_store_limit(run.whole, findings)
    converged_after_s = findings.metrics.get("converged_after_s")
    if converged_after_s is None or not changes:
        return findings.not_tested("nothing was gossiped")
    detail = f"all boards converged {converged_after_s:.3f} s after the last change or heal"
    if (caught_up_s := findings.metrics.get("caught_up_after_s")) is not None:
        detail = f"all boards caught up {caught_up_s:.3f} s after the last heal"
    return findings.check(detail)


def _check_boards_listen(run: Run, findings: Findings, meter: SpreadMeter) -> None:
    """Checks that no board stays deaf to a neighbour. Under load its own writes may replace all that it has missed."""
    limit_ns = pair_bound_ns(run)
    if findings.invalid or run.ended_ns - run.zero_ns < limit_ns:
        return
    for board, boots in run.boots.items():
        merges_ns = sorted(run.times.happened_ns(event) for boot in boots for event in boot.of(MERGE_KINDS))
        pauses = pairwise([run.zero_ns, *merges_ns, recorded_until_ns(run, board)])
        for pause, peer in product(
            [pause for pause in pauses if pause[1] - pause[0] >= limit_ns], run.neighbours(board)
        ):
            stretches = overlaps_of(run.stretches.across_standstills.of_boards(board, peer), *pause)
            for from_ns, due_ns, _until_ns in run.timeline.iter_deadlines(stretches, limit_ns):
                last_write_ns = run.timeline.find_limit_start_ns(due_ns, run.converge_ns // 2)
                updates = (meter.holdings.updates[index] for index in meter.updates_between(from_ns, last_write_ns))
                missed = [
                    update
                    for update in updates
                    if update.version[1] == run.ids[peer]
                    and meter.surely_lacks(board, update, update.at_ns, update.at_ns)
                ]
                # The ends of the times between mishaps belong to the mishaps.
                clear_spans = run.timeline.clear_stretches(from_ns, due_ns, ())
                is_blind = any(meter.is_blind(start_ns + 1, end_ns - 1) for start_ns, end_ns in clear_spans)
                is_known = run.piece.has(due_ns) and not is_blind
                if len(missed) >= MIN_MISSED_UPDATES and is_known and not run.lost_journal_after(peer, 0):
                    findings.wrong(
                        f"{board} took no update from any board for {limit_ns / 1e9:g} s from {run.moment(from_ns)},"
                        f" although {peer} was within its reach, and wrote {len(missed)} that it lacked",
                        deadline(due_ns - limit_ns, limit_ns),
                        kind=FindingKind.REFUSAL,
                        board=board,
                        peers=[peer],
                    )
                    return


def _check_store_limit(run: Run, findings: Findings) -> None:
    """Checks that no board takes a client's new key beyond `store_keys`. Deleted keys count until it forgets them."""
    store_keys = _find_store_keys(run)
    first_writes: dict[str, BoardEvent] = {}
    for event in sorted(run.of(*UPDATE_KINDS), key=run.times.happened_ns):
        first_writes.setdefault(event.fields["key"], event)
    if len(first_writes) <= store_keys or run.gapped:
        return
    for boot in (boot for boots in run.boots.values() for boot in boots if boot.is_whole and not boot.left_out):
        held_keys: set[str] = set()
        for event in boot.of(UPDATE_KINDS):
            key = event.fields["key"]
            if event.kind == "written" and event is first_writes[key] and len(held_keys) >= store_keys:
                detail = f"{boot.board} took the new key {key!r} although it held {len(held_keys)}"
                findings.wrong(f"{detail}, deleted ones included; `store_keys` is {store_keys}", event)
                return
            (held_keys.discard if event.kind == "forgotten" else held_keys.add)(key)


def _find_store_keys(run: Run) -> int:
    store_keys: int = run.manifest.examination["cluster"]["settings"]["store_keys"]
    return store_keys


def _fits_in_store(run: Run) -> bool:
    """Whether the boards have room for all keys that were written. A full store takes no new key from its peers."""
    return 2 * len({event.fields["key"] for event in run.of("written")}) <= 3 * _find_store_keys(run)


def _check_updates_never_regress(run: Run, board: str, findings: Findings) -> int:
    """Checks that each update that a board adopts is newer than the one it had. Returns the number of tombstones."""
    store: dict[str, GossipItem] = {}
    tombstone_count = 0
    for event, key, item in iter_board_updates(run, board):
        if key is None or item is None:
            store.clear()
            continue
        is_delete = event.fields["value"] is None
        tombstone_count += is_delete and run.piece.has(event.received_ns)
        current_item = store.get(key)
        if current_item is None or current_item[:2] < item[:2]:
            store[key] = item
            continue
        if current_item[:2] == item[:2]:
            continue  # the same update again
        if current_item[2].fields["value"] is None and not is_delete:
            detail = f"{board} brought back the deleted key {key!r}: stamp {item[0]} of board {item[1]} became"
            detail += f" its state after the tombstone with stamp {current_item[0]} of board {current_item[1]}"
            findings.wrong(detail, step(current_item[2], "the tombstone"), step(event, "the older update"))
        else:
            findings.wrong(
                f"{board} fell back at key {key!r} from stamp {current_item[0]} to {item[0]}", current_item[2], event
            )
    return tombstone_count


def _find_differing_updates(run: Run, reference_board: str, divergent_board: str) -> list[dict[str, object]]:
    """The updates in which two boards differ, as far as their events show."""
    reference_store, divergent_store = reconstruct_store(run, reference_board), reconstruct_store(run, divergent_board)
    evidence: list[dict[str, object]] = []
    for key in sorted(set(reference_store) | set(divergent_store)):
        versions = [store[key] for store in (reference_store, divergent_store) if key in store]
        if len(versions) == 1 or versions[0][:2] != versions[1][:2]:
            evidence.extend(step(item[2], f"{key!r} as {item[2].board} has it") for item in versions)
    return evidence[:8]
