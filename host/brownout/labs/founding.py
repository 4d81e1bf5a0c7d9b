"""Decides when `brownout flash` founds a cluster, and gives each of its boards the genesis record only once.

A board that got the record twice would vote as if it had promised nothing. With one board that lags, it would be a
majority that has never heard of an acknowledged write. So three rules hold:

- A seat is recorded as no longer due before its board can run.
- Only the boards with which a cluster was founded are ever due. All others are admitted through the log.
- A new cluster gets a new number, so that boards which still have the old one's journal stay out of it.

Must not talk to a board: the caller says how they are asked.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from ..config.rig.file import PlannedBoard
from ..config.rig.lock import lock_rig_folder
from ..errors import RigError
from ..hardware.flashing.genesis import JournalAction, Membership
from .cluster_file import Genesis, Incarnation, Seat, read_cluster_file, write_cluster_file

# Drawn numbers are above those of runs with small seeds, and are still small integers on a 32-bit board.
NEW_CLUSTER_NUMBERS = range(1 << 29, (1 << 30) - (1 << 20))
NEW_CLUSTER_ADVICE = "`brownout flash --new-cluster` founds a new cluster, with empty stores"


@dataclass(frozen=True)
class Sighting:
    """What a board has said. cluster: that in its config.json, if it has one. problem: why it said nothing.

    Boards that were asked together have the same problem, which names them all.
    """

    cluster: int | None = None
    problem: str = ""


AskBoards = Callable[[Sequence[str]], Mapping[str, Sighting]]


class ClusterRecord:
    """The record of one rig's cluster, in the file `path`. boards: all that the rig has outside a run."""

    def __init__(self, path: Path, boards: Sequence[PlannedBoard]) -> None:
        self._path = path
        self._boards = boards
        self._numbers = {board.name: board.board for board in boards}
        self._voters = [board.name for board in boards if board.weight]

    # Before boards are flashed.

    def found_new_cluster(self) -> None:
        """Gives up the present cluster, whatever its boards hold."""
        self._found(secrets.choice(NEW_CLUSTER_NUMBERS))

    def find_or_found_cluster(self, chosen: Sequence[str], ask_boards: AskBoards) -> bool:
        """Settles the cluster for which the chosen boards are flashed. Returns whether it replaces an earlier one.

        Raises RigError if a new cluster might discard one that still exists, or if the present one could not go on.
        """
        incarnation = read_cluster_file(self._path)
        if incarnation.is_over and not incarnation.seats:
            self._found_first_cluster(incarnation, is_rig_blank=set(self._numbers) <= set(incarnation.departed))
            return False
        if not incarnation.seats:
            self._settle_without_record(incarnation, chosen, ask_boards)
            return False
        if all(seat.genesis is Genesis.DUE for seat in incarnation.seats.values()):
            self._found(incarnation.cluster)  # nobody has run in it, so it may as well have today's boards
            return False
        if incarnation.is_over or self._have_all_voters_left(incarnation, chosen, ask_boards):
            self.found_new_cluster()
            return True
        self._require_majority_in_its_seats(incarnation)
        return False

    def _settle_without_record(self, incarnation: Incarnation, chosen: Sequence[str], ask_boards: AskBoards) -> None:
        # Boards that are flashed anyway are asked first. The others are interrupted only if that leaves a doubt.
        present = [name for name in self._numbers if name not in incarnation.departed]
        sightings = dict(ask_boards([name for name in present if name in chosen]))
        if sightings and all(sighting.problem for sighting in sightings.values()):
            raise RigError(next(iter(sightings.values())).problem, definite=False)  # no option would help
        if _find_cluster(sightings, incarnation) is None:
            sightings |= ask_boards([name for name in self._voters if name in present and name not in sightings])
        if (cluster := _find_cluster(sightings, incarnation)) is not None:
            # Nobody knows who has voted in it, so nobody is due.
            with self._lock() as latest:
                seats = build_seats(self._boards, Genesis.PAST)
                write_cluster_file(self._path, replace(latest, cluster=cluster, seats=seats))
            return
        voter_sightings = {name: sighting for name, sighting in sightings.items() if name in self._voters}
        if any(sighting != Sighting() for sighting in voter_sightings.values()):
            raise RigError(self._describe_doubt(voter_sightings), definite=False)
        self._found_first_cluster(incarnation, is_rig_blank=all(sightings.get(name) == Sighting() for name in present))

    def _describe_doubt(self, sightings: Mapping[str, Sighting]) -> str:
        lines = list(dict.fromkeys(sighting.problem for sighting in sightings.values() if sighting.problem))
        silent = [name for name, sighting in sightings.items() if sighting.problem]
        members = [name for name, sighting in sightings.items() if sighting.cluster is not None]
        doubts = [f"it could not ask {', '.join(silent)}"] if silent else []
        doubts += [f"it found another cluster on {', '.join(members)}"] if members else []
        lines.append(
            f"Nothing was flashed: `flash` has no record of this rig's cluster ({self._path}), and"
            f" {' and '.join(doubts)}. If no board holds anything that you need, {NEW_CLUSTER_ADVICE}"
        )
        return "\n".join(lines)

    def _have_all_voters_left(self, incarnation: Incarnation, chosen: Sequence[str], ask_boards: AskBoards) -> bool:
        """Whether no voter has a journal of this cluster, as after new images. Asks only boards that are flashed."""
        present = [name for name in self._voters if name not in incarnation.departed]
        if not set(present) <= set(chosen):
            return False
        for names in (present[:1], present[1:]):  # usually the first answer settles it
            if any(seen.problem or seen.cluster == incarnation.cluster for seen in ask_boards(names).values()):
                return False
        return True

    def _require_majority_in_its_seats(self, incarnation: Incarnation) -> None:
        """Boards are numbered in the rig's order. One with a new number loses its journal, and needs readmitting."""
        old_numbers = {seat.name: number for number, seat in incarnation.seats.items()}
        newcomers = [
            name
            for name, number in self._numbers.items()
            if name in self._voters and (number not in incarnation.seats or old_numbers.get(name, number) != number)
        ]
        if not self._is_majority(set(self._voters) - set(newcomers)):
            raise RigError(
                f"nothing was flashed: the rig's boards have changed, so {', '.join(newcomers)} would start without a"
                " journal, and too few voters would remain to admit them. Put the boards back in their earlier order,"
                f" or give the cluster up: {NEW_CLUSTER_ADVICE}"
            )

    def _found_first_cluster(self, incarnation: Incarnation, *, is_rig_blank: bool) -> None:
        first_number = Incarnation().cluster
        if is_rig_blank and incarnation.cluster == first_number:
            self._found(first_number)
        else:
            self.found_new_cluster()

    def _found(self, cluster: int) -> None:
        seats = build_seats(self._boards, Genesis.DUE)
        with self._lock() as earlier:
            write_cluster_file(self._path, Incarnation(cluster, seats=seats, departed=earlier.departed))

    def _is_majority(self, names: Collection[str]) -> bool:
        return 2 * sum(name in names for name in self._voters) > len(self._voters)

    # While a board is flashed: the flasher's GenesisRecord.

    def choose_journal_action(self, board: str, membership: Membership) -> JournalAction:
        incarnation = read_cluster_file(self._path)
        seat = incarnation.seats.get(self._numbers[board])
        genesis = Genesis.PAST if seat is None else seat.genesis
        # A run can have the number of this cluster, so a departed board's own word does not count.
        if membership is Membership.MEMBER and board not in incarnation.departed:
            self._set_seat(board, Genesis.PAST)
            return JournalAction.KEEP
        if genesis is Genesis.DUE or (genesis is Genesis.BEGUN and membership is Membership.UNFINISHED):
            # The flasher is about to remove the proof that it never ran. With a member's files, it could run at once.
            self._set_seat(board, Genesis.PAST if membership is Membership.MEMBER else Genesis.DUE)
            return JournalAction.GENESIS
        self._set_seat(board, Genesis.PAST)
        return JournalAction.ERASE

    def note_configuring(self, board: str, action: JournalAction) -> None:
        self._set_seat(board, Genesis.BEGUN if action is JournalAction.GENESIS else Genesis.PAST, has_returned=True)

    def note_flashed(self, board: str) -> None:
        self._set_seat(board, Genesis.PAST, has_returned=True)

    def _set_seat(self, board: str, genesis: Genesis, *, has_returned: bool = False) -> None:
        number = self._numbers[board]
        with self._lock() as incarnation:
            seats = {**incarnation.seats, number: Seat(board, genesis)}
            # A board that has moved leaves its old seat behind, and no other board may be taken for its first holder.
            moved_from = [other for other, seat in seats.items() if seat.name == board and other != number]
            seats |= dict.fromkeys(moved_from, Seat("", Genesis.PAST))
            departed = tuple(name for name in incarnation.departed if name != board or not has_returned)
            if (changed := replace(incarnation, seats=seats, departed=departed)) != incarnation:
                write_cluster_file(self._path, changed)

    # Otherwise.

    def note_departed(self, boards: Collection[str], *, for_run: bool) -> None:
        """Records that these boards have been flashed for a run, or given back."""
        with self._lock() as incarnation:
            departed = {*incarnation.departed, *boards}
            is_over = incarnation.is_over or (for_run and not self._is_majority(set(self._voters) - departed))
            write_cluster_file(self._path, replace(incarnation, departed=tuple(sorted(departed)), is_over=is_over))

    @contextmanager
    def _lock(self) -> Iterator[Incarnation]:
        """Keeps other threads and processes from changing the record, and yields it."""
        with lock_rig_folder(str(self._path)):
            yield read_cluster_file(self._path)


def build_seats(boards: Sequence[PlannedBoard], genesis: Genesis) -> dict[int, Seat]:
    return {board.board: Seat(board.name, genesis) for board in boards}


def _find_cluster(sightings: Mapping[str, Sighting], incarnation: Incarnation) -> int | None:
    """The cluster that `flash` has founded on these boards, if there is just one. Other numbers are those of runs."""
    seen = {sighting.cluster for sighting in sightings.values() if sighting.cluster is not None}
    clusters = {number for number in seen if number == incarnation.cluster or number in NEW_CLUSTER_NUMBERS}
    return clusters.pop() if len(clusters) == 1 else None


def describe_readmission(boards: Sequence[str]) -> str:
    return (
        f"{', '.join(boards)}: no journal of this cluster, so no vote until a majority of the voters has agreed to it."
        f" If no majority has kept its journals, {NEW_CLUSTER_ADVICE}"
    )
