"""Checks work.py: each board's chain follows the rules, boards agree on the final blocks, and posts stay in the chain.

A block is final once it has the campaign's number of confirmations. Finality is only probabilistic, but undoing a final
block still counts as a violation: it means that the campaign's partitions were too long for its confirmations.
"""

from dataclasses import dataclass, field, replace
from itertools import pairwise

from brownout import STALL_KINDS, BoardEvent, Boot, Check, FindingKind, Findings, Operation, Outcome, Run, Verdict

PLACE = 120
HASH_RANGE = 1 << 30  # a block's work is this divided by its target
MIN_PROPAGATION_NS = 2_000_000_000
TIME_UNCERTAINTY_NS = 500_000_000  # the uncertainty of the time at which an event happened


@dataclass
class BoardChain:
    """One board's chain, across the boots that share a journal. Blocks are keyed by height.

    tip: the last adopted block, or None if its branch was abandoned.
    abandoned: the last abandoned tip, and the id of the block that replaced it.
    """

    blocks: dict[int, BoardEvent] = field(default_factory=dict)
    final_blocks: dict[int, BoardEvent] = field(default_factory=dict)
    max_reorganisation_depth: int = 0
    tip: BoardEvent | None = None
    abandoned: tuple[BoardEvent, str] | None = None


def check(run: Run) -> Check:
    findings = Findings("work")
    required_depth = required_confirmations(run)
    chains = {board: _rebuild_chains(run, board, required_depth, findings) for board in run.boots}
    all_chains = [chain for board_chains in chains.values() for chain in board_chains]
    _check_adopted_matches_mined(run, findings)
    _check_steps(run.whole, findings)
    _check_common_prefix(chains, findings)
    _check_posts(run, chains, findings)
    _check_posts_were_confirmed(run, required_depth, findings)
    _check_boards_caught_up(run, chains, findings)
    final_heights = [max(chain.final_blocks, default=0) for chain in all_chains]
    mined_count = len(run.by_kind.get("mined", ()))
    top_height = max((max(chain.blocks, default=0) for chain in all_chains), default=0)
    findings.metrics["final_height"] = max(final_heights, default=0)
    findings.metrics["blocks_mined"] = mined_count
    findings.metrics["blocks_orphaned"] = max(0, mined_count - top_height)
    findings.metrics["deepest_reorganisation"] = max(
        (chain.max_reorganisation_depth for chain in all_chains), default=0
    )
    if not mined_count:
        return findings.not_tested("no block was mined")
    result = findings.check(
        f"boards agree on {max(final_heights, default=0)} final blocks;"
        f" {max(0, mined_count - top_height)} of {mined_count} are in no chain"
    )
    return _doubt_after_long_outage(run, result, required_depth)


def _doubt_after_long_outage(run: Run, result: Check, required_depth: int) -> Check:
    """Boards that mine apart for long enough make different blocks final. If a mishap parted them, that is no bug."""
    first_violation_ns = result.first["at_s"] * 1e9 if result.first else run.ended_ns
    for mishap in run.timeline.mishaps_between(0, int(first_violation_ns)) if result.verdict is Verdict.INVALID else ():
        times_ns = map(run.times.happened_ns, run.of("mined"))
        if mishap.kind in STALL_KINDS and sum(mishap.overlaps(at_ns, at_ns) for at_ns in times_ns) >= required_depth:
            detail = f"{result.detail}; {mishap.detail}, and the boards may have mined apart meanwhile"
            return replace(result, verdict=Verdict.UNKNOWN, detail=detail)
    return result


def required_confirmations(run: Run) -> int:
    """Returns the depth at which a block counts as final."""
    return run.option("work", "confirmations")


def block_work(target: int) -> int:
    return HASH_RANGE // target


def _rebuild_chains(run: Run, board: str, required_depth: int, findings: Findings) -> list[BoardChain]:
    """Rebuilds a board's chains from its events. Gaps that a power cut left in them are not held against it.

    A board that lost its journal starts a new chain, and may reach the same blocks by way of other ones.
    """
    chain = BoardChain()
    chains = [chain]
    for boot in run.boots[board]:
        if boot.lost_journal:
            chain = BoardChain()
            chains.append(chain)
        for event in boot.events:
            if event.kind == "reorganised":
                height, depth = event.fields["height"], event.fields["depth"]
                chain.max_reorganisation_depth = max(chain.max_reorganisation_depth, depth)
                chain.abandoned = None if chain.tip is None else (chain.tip, event.fields["new"])
                chain.tip = None
                _undo_blocks_above(board, chain, height, event, findings)
            elif event.kind == "adopted":
                _adopt_block(board, chain, event, required_depth, findings)
    return chains


def _undo_blocks_above(board: str, chain: BoardChain, height: int, event: BoardEvent, findings: Findings) -> None:
    for undone_height in [other for other in chain.blocks if other > height]:
        del chain.blocks[undone_height]
    undone = [other for other in chain.final_blocks if other > height]
    if undone:
        detail = f"{board} undid {len(undone)} blocks that were final, from height {min(undone)} on"
        findings.wrong(detail, chain.final_blocks[min(undone)], event)
    for undone_height in undone:
        del chain.final_blocks[undone_height]


def _adopt_block(board: str, chain: BoardChain, event: BoardEvent, required_depth: int, findings: Findings) -> None:
    fields = event.fields
    height = fields["height"]
    parent = chain.blocks.get(height - 1)
    if parent is None or parent.fields["id"] != fields["parent"]:
        _drop_unconfirmed_blocks(board, chain, event, findings)
        parent = chain.blocks.get(height - 1)
    if parent is not None:
        if parent.fields["id"] != fields["parent"]:
            detail = f"{board} adopted a block at height {height} whose parent is not the block below it"
            findings.wrong(detail, parent, event)
        elif fields["total"] != parent.fields["total"] + block_work(fields["target"]):
            findings.wrong(f"{board} adopted a block at height {height} with a wrong total", parent, event)
    existing = chain.blocks.get(height)
    if existing is not None and existing.boot == event.boot and existing.fields["id"] != fields["id"]:
        detail = f"{board} replaced the block at height {height} without reporting a reorganisation"
        findings.wrong(detail, existing, event)
    if chain.abandoned is not None and chain.abandoned[1] == fields["id"]:
        _check_branch_has_more_work(board, chain.abandoned[0], fields["total"], event, findings)
    chain.blocks[height] = chain.tip = event
    final_height = height + 1 - required_depth
    if final_height in chain.blocks:
        earlier = chain.final_blocks.get(final_height)
        if earlier is not None and earlier.fields["id"] != chain.blocks[final_height].fields["id"]:
            findings.wrong(f"{board} changed its final block at height {final_height}", earlier, event)
        chain.final_blocks[final_height] = chain.blocks[final_height]


def _drop_unconfirmed_blocks(board: str, chain: BoardChain, event: BoardEvent, findings: Findings) -> None:
    """Forgets the non-final blocks of earlier boots.

    The board may have reorganised its chain just before its last power cut, which lost the events about it.
    """
    if chain.tip is not None and chain.tip.boot != event.boot:
        _check_branch_has_more_work(
            board, chain.tip, event.fields["total"] - block_work(event.fields["target"]), event, findings
        )
    earlier_heights = [height for height, block in chain.blocks.items() if block.boot != event.boot]
    for height in earlier_heights:
        if height not in chain.final_blocks:
            del chain.blocks[height]


def _check_branch_has_more_work(
    board: str, tip: BoardEvent, total_work: int, event: BoardEvent, findings: Findings
) -> None:
    """Checks that a branch is abandoned only for one with more work."""
    if total_work <= tip.fields["total"]:
        detail = f"{board} gave up a branch at height {tip.fields['height']} for another with no more work"
        findings.wrong(detail, tip, event)


def _check_adopted_matches_mined(run: Run, findings: Findings) -> None:
    """Checks that each adopted block matches its `mined` event, if that was recorded."""
    mined = {event.fields["id"]: event for event in run.of("mined")}
    for event in run.of("adopted"):
        mined_event = mined.get(event.fields["id"])
        if mined_event is None:
            continue
        for name in ("height", "parent", "target"):
            if mined_event.fields[name] != event.fields[name]:
                findings.wrong(
                    f"{event.board} adopted a block whose {name} differs from the mined one", mined_event, event
                )


def _check_steps(run: Run, findings: Findings) -> None:
    """Checks that a miner adopts its block at once, and that a block holds no post twice."""
    for boot in (boot for boots in run.boots.values() for boot in boots):
        posts: dict[tuple[int, int], BoardEvent] = {}  # of the block that is being reported
        for previous, event in pairwise(boot.events):
            is_next = event.sequence == previous.sequence + 1
            if is_next and previous.kind == "mined" and event.kind in ("mined", "digest"):
                findings.wrong(f"{boot.board} did not adopt the block that it had mined", previous, event)
            if event.kind != "included" or not is_next:
                posts = {}
                continue
            client, request = event.fields["client"], event.fields["request"]
            if (earlier := posts.setdefault((client, request), event)) is not event:
                findings.wrong(f"request {request} of client {client} is twice in one block", earlier, event)


def _check_common_prefix(chains: dict[str, list[BoardChain]], findings: Findings) -> None:
    """Checks that all boards have the same final block at each height."""
    first_final: dict[int, tuple[str, BoardEvent]] = {}
    for board, chain in [(board, chain) for board, board_chains in chains.items() for chain in board_chains]:
        for height, event in sorted(chain.final_blocks.items()):
            other, other_block = first_final.setdefault(height, (board, event))
            if other_block.fields["id"] != event.fields["id"]:
                findings.wrong(
                    f"{other} and {board} have different final blocks at height {height}", other_block, event
                )
                break


def _check_posts(run: Run, chains: dict[str, list[BoardChain]], findings: Findings) -> None:
    """Checks that each answered post is in the chain once, and that a client requested every post in it."""
    included: dict[tuple[int, int], list[BoardEvent]] = {}
    for event in run.of("included"):
        included.setdefault((event.fields["client"], event.fields["request"]), []).append(event)
    requests = {
        (operation.client, operation.request): operation
        for operation in run.history.operations
        if operation.operation == "post"
    }
    final_heights = {
        event.fields["id"]: height
        for board_chains in chains.values()
        for chain in board_chains
        for height, event in chain.final_blocks.items()
    }
    for request, events in included.items():
        operation = requests.get(request)
        if operation is None or operation.value != events[0].fields["value"]:
            findings.wrong(f"a post is in the chain that client {request[0]} never asked for", events[0])
        heights = sorted({final_heights[event.fields["id"]] for event in events if event.fields["id"] in final_heights})
        if len(heights) > 1:
            detail = f"request {request[1]} of client {request[0]} is in the chain at heights {heights}"
            findings.wrong(detail, *events[:4])
    answered = [operation for operation in requests.values() if operation.outcome is Outcome.OK]
    findings.metrics["posts_answered"] = len(answered)
    for operation in answered:
        _check_post_in_final_block(
            run, chains, operation, included.get((operation.client, operation.request), []), findings
        )


def _check_post_in_final_block(
    run: Run, chains: dict[str, list[BoardChain]], operation: Operation, events: list[BoardEvent], findings: Findings
) -> None:
    """Checks that the final block at the answer's height holds the post, on each board that reported it in full."""
    including_ids = {event.fields["id"] for event in events}
    for board, board_chains in chains.items():
        block = board_chains[-1].final_blocks.get(operation.height or 0)
        if block is None or block.fields["id"] in including_ids:
            continue
        if run.life_of(block).whole_after(block.sequence + 4):
            detail = f"an answered post is not in the block that {board} holds at height {operation.height}"
            findings.wrong(detail, operation, block, kind=FindingKind.LOST)
            return


def _check_posts_were_confirmed(run: Run, required_depth: int, findings: Findings) -> None:
    """Checks that a board answers a post only once it is `required_depth` blocks deep in that board's chain."""
    for operation in run.history.operations:
        is_answered_post = operation.operation == "post" and operation.outcome is Outcome.OK
        if not (is_answered_post and operation.answered and operation.height):
            continue
        answered_ns = (operation.finished_ns or 0) + TIME_UNCERTAINTY_NS
        if run.is_time_unsure_between(operation.invoked_ns, answered_ns, operation.answered):
            continue
        height_and_change = _tip_height_and_next_change(run, operation.answered, answered_ns)
        if height_and_change is not None and height_and_change[0] - operation.height + 1 < required_depth:
            detail = (
                f"{operation.answered} answered a post at height {operation.height} when"
                f" its chain ended at {height_and_change[0]}"
            )
            findings.wrong(f"{detail}; it takes {required_depth} blocks", operation, height_and_change[1])
            return


def _tip_height_and_next_change(run: Run, board: str, at_ns: int) -> tuple[int, BoardEvent] | None:
    """Returns the height of the board's chain at that time, and the next change to the chain, which reveals it.

    Returns None if that is not recorded, or if the chain was higher before: the answer may then rest on another branch.
    """
    boots = [boot for boot in run.boots.get(board, ()) if boot.began_ns <= at_ns]
    if not boots:
        return None
    current_boot = boots[-1]
    following = [event for event in _chain_change_events(current_boot) if current_boot.done_ns(event) > at_ns]
    if not following or following[0].sequence > current_boot.whole_until:
        return None
    event = following[0]
    height = int(event.fields["height"])
    tip_height = height + int(event.fields["depth"]) if event.kind == "reorganised" else height - 1
    earlier_heights = [
        int(event.fields["height"])
        for boot in boots
        for event in _chain_change_events(boot)
        if event.kind == "adopted" and (boot is not current_boot or event.sequence < following[0].sequence)
    ]
    return (tip_height, event) if max(earlier_heights, default=0) <= tip_height else None


def _chain_change_events(boot: Boot) -> list[BoardEvent]:
    return [event for event in boot.events if event.kind in ("adopted", "reorganised")]


def _check_boards_caught_up(run: Run, chains: dict[str, list[BoardChain]], findings: Findings) -> None:
    """Checks that every running board ends at least as high as any was at the last heal or one bound before the end."""
    cutoff_ns = max(run.healed_ns, run.ended_ns - run.converge_ns)
    reached = [event.fields["height"] for event in run.of("adopted") if event.received_ns <= cutoff_ns]
    target_height = max(reached, default=0)
    if run.ended_ns - cutoff_ns < MIN_PROPAGATION_NS:
        return
    is_conclusive = run.finished and not run.was_late(cutoff_ns, run.ended_ns)
    for board in run.live_boards():
        height = max(chains[board][-1].blocks, default=0)
        if height < target_height:
            refusals = [event for event in run.of("fork_refused") if event.board == board]
            detail = f"{board} is at height {height} at the end; {target_height} had been reached"
            detail += f" {(run.ended_ns - cutoff_ns) / 1e9:.1f} s before"
            detail += "; it refused a deep fork" if refusals else ""
            detail += "" if is_conclusive else f"; {run.reserve}"
            reached = [
                board_chains[-1].blocks[target_height]
                for board_chains in chains.values()
                if target_height in board_chains[-1].blocks
            ][:1]
            (findings.wrong if is_conclusive else findings.open)(detail, *refusals[-4:], *reached)
