"""Finds the boards that are gone for good. The others, the survivors, are waited for, examined and judged.

If the running boards are divided, the survivors are the group with a quorum, or else the largest.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from ..config.campaign.network import Network, find_connected_groups
from ..config.campaign.planner import Plan
from ..config.faults import kinds
from ..config.faults.planned import PlannedFault, link_rules
from ..history.types import Operation, Outcome
from ..on_gateway.links.rules import expand_to_pairs
from ..protocols.operations import NEEDS_NONE
from ..protocols.registry import ALL_VOTERS

# In the manifest, if faults last or boards have gone: the boards that are no survivors, and whether those are too few
# to promise progress.
LOST_BOARDS_KEY, NO_QUORUM_KEY = "lost_boards", "no_quorum"


def find_survivors(
    plan: Plan, lasting_faults: Iterable[PlannedFault], absent_boards: Iterable[str] = ()
) -> tuple[str, ...]:
    """lasting_faults: with the boards that they have hit. absent_boards: those that mishaps have taken."""
    names, neighbours = [board.name for board in plan.boards], (plan.network or Network()).neighbours
    gone = set(absent_boards)
    cut_pairs: set[tuple[str, str]] = set()
    for fault in lasting_faults:
        kind = kinds.KINDS[fault.kind]
        if kind.power_effect or kind.separation == kinds.ISOLATES_BOARDS:
            gone.update(fault.boards)
        elif kind.link_effect == kinds.CUT or fault.parameters.get("percent") == 100:
            cut_pairs.update(*(expand_to_pairs(rule, names) for rule in link_rules(fault, fault.boards, names)))
    groups = find_connected_groups(
        [name for name in names if name not in gone],
        lambda board: (other for other in neighbours.get(board, names) if (board, other) not in cut_pairs),
    )
    survivors = set(max(groups, key=lambda group: (has_quorum(plan, set(group)), len(group)), default=[]))
    return tuple(name for name in names if name in survivors)


def has_quorum(plan: Plan, boards: Collection[str], needs: str = "") -> bool:
    """Whether the protocols promise progress with only these boards. needs: what one operation says, if it does."""
    needs, total_weight = needs or plan.checks.get("progress_needs", ""), sum(board.weight for board in plan.boards)
    weight = sum(board.weight for board in plan.boards if board.name in boards)
    if "byzantine" in plan.protocols:
        return 3 * weight > 2 * total_weight
    return bool(boards) and (
        needs in ("", NEEDS_NONE) or (weight == total_weight if needs == ALL_VOTERS else 2 * weight > total_weight)
    )


def doubt_lost_answers(operations: Sequence[Operation], lost_boards: Collection[str]) -> Sequence[Operation]:
    """With eventual consistency, what a lost board has acknowledged may or may not have reached the survivors."""
    if not lost_boards:
        return operations
    return [
        replace(operation, outcome=Outcome.INFO)
        if operation.outcome is Outcome.OK and (operation.answered or operation.board) in lost_boards
        else operation
        for operation in operations
    ]
