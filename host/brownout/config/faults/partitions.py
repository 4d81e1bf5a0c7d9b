"""Computes network partitions as plain data: which boards can no longer reach which.

A cut is a pair (sources, targets): messages from any source to any target are lost. The functions take board names and,
if needed, a seeded random generator, and return groups or cuts without applying them. See Jepsen's nemesis for the
shapes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random

BoardNames = tuple[str, ...]
LinkCut = tuple[BoardNames, BoardNames]
ALL_OTHERS = "*"  # everything that the other side of a cut does not name, the host included


def cuts_between_groups(groups: Sequence[Sequence[str]]) -> list[LinkCut]:
    """Cuts every group off from every other. Boards that are in no group stay connected to all."""
    return [
        (tuple(group), tuple(other)) for group in groups for other in groups if group is not other and group and other
    ]


def split_into_halves(boards: Sequence[str], random: Random) -> list[BoardNames]:
    """Returns two random groups of equal size; for an odd number of boards, the first has one more."""
    shuffled = random.sample(boards, len(boards))
    middle = (len(shuffled) + 1) // 2
    return [_in_rig_order(boards, shuffled[:middle]), _in_rig_order(boards, shuffled[middle:])]


def split_majority_minority(voters: Sequence[str], non_voters: Sequence[str], random: Random) -> list[BoardNames]:
    """Returns two groups: a bare majority of the voters plus half of the other boards, and the rest."""
    shuffled = random.sample(voters, len(voters))
    majority_count = len(shuffled) // 2 + 1
    with_majority, with_minority = split_into_halves(non_voters, random)
    return [
        _in_rig_order(voters, shuffled[:majority_count]) + with_majority,
        _in_rig_order(voters, shuffled[majority_count:]) + with_minority,
    ]


def ring_cuts(voters: Sequence[str], random: Random) -> list[LinkCut]:
    """Connects each voter only to its neighbours in a ring, so each sees a different majority. Needs four voters."""
    return _neighbour_cuts(voters, random, is_closed=True)


def chain_cuts(voters: Sequence[str], random: Random) -> list[LinkCut]:
    """Like a ring that is open: only the voters away from its ends see a majority. Needs three voters."""
    return _neighbour_cuts(voters, random, is_closed=False)


def star_cuts(voters: Sequence[str], random: Random) -> tuple[list[LinkCut], str]:
    """Returns the cuts that leave each voter connected only to one hub, and that hub. Needs three voters."""
    hub = random.choice(voters)
    leaves = [name for name in voters if name != hub]
    return [((leaf,), tuple(other for other in leaves if other != leaf)) for leaf in leaves], hub


def _neighbour_cuts(voters: Sequence[str], random: Random, *, is_closed: bool) -> list[LinkCut]:
    shuffled = random.sample(voters, len(voters))
    voter_count = len(shuffled)
    # neighbours on each side; with the voter itself they form a majority
    neighbours_per_side = (voter_count // 2 + 1) // 2
    cuts = []
    for index, source in enumerate(shuffled):
        places = range(index - neighbours_per_side, index + neighbours_per_side + 1)
        neighbours = {shuffled[place % voter_count] for place in places if is_closed or 0 <= place < voter_count}
        unreachable = tuple(name for name in voters if name not in neighbours)
        if unreachable:
            cuts.append(((source,), unreachable))
    return sorted(cuts)


def bridge_cuts(voters: Sequence[str], non_voters: Sequence[str], random: Random) -> tuple[list[LinkCut], str]:
    """Returns the cuts between two halves that only one voter connects, and that voter. Needs three voters."""
    shuffled = random.sample(voters, len(voters))
    bridge_voter, other_voters = shuffled[0], [name for name in voters if name != shuffled[0]]
    left, right = split_into_halves(other_voters, random)
    others_left, others_right = split_into_halves(non_voters, random)
    return cuts_between_groups([left + others_left, right + others_right]), bridge_voter


def isolation_cuts(boards: Iterable[str]) -> list[LinkCut]:
    """Cuts each of the boards off from everything, including the host and each other."""
    return [cut for board in boards for cut in (((board,), (ALL_OTHERS,)), ((ALL_OTHERS,), (board,)))]


def one_way_cuts(sources: Iterable[str], targets: Iterable[str]) -> list[LinkCut]:
    """Cuts the direction from sources to targets; the other direction keeps working."""
    return [(tuple(sources), tuple(targets))]


def links_involving_boards(boards: Sequence[str], all_boards: Sequence[str]) -> list[LinkCut]:
    """Returns every directed pair of boards with one of `boards` at either end. The host is not included."""
    rest = tuple(name for name in all_boards if name not in boards)
    return [(tuple(boards), tuple(all_boards))] + ([(rest, tuple(boards))] if rest else [])


def _in_rig_order(rig_order: Sequence[str], chosen: Iterable[str]) -> BoardNames:
    """Returns the chosen names in the rig's order, which is easier to read than a random one."""
    members = set(chosen)
    return tuple(name for name in rig_order if name in members)
