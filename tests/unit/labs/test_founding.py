"""Who gets a genesis record: the host's record against imitated boards, whose flashing may stop at any step."""

import random
from contextlib import suppress
from dataclasses import dataclass

import pytest
from brownout.config.rig.file import PlannedBoard
from brownout.errors import RigError
from brownout.hardware.flashing.genesis import JournalAction, Membership
from brownout.labs.cluster_file import read_cluster_file
from brownout.labs.founding import ClusterRecord, Sighting

STEPS = ("clean", "journal", "draft", "note", "install", "finish")
RUN_CLUSTER = 42


@dataclass
class Board:
    """config, draft, genesis: each a pair of cluster and board number, if the board has it."""

    config: tuple | None = None
    draft: tuple | None = None
    genesis: tuple | None = None
    is_on: bool = True


class Bench:
    def __init__(self, folder, count=3):
        self.path = folder / "rig.cluster.json"
        self.boards = {f"b{number}": Board() for number in range(1, count + 1)}
        self.first_starts = []  # each identity with which a board has begun to vote without being admitted
        self.asked = []

    @property
    def record(self):
        roles = [PlannedBoard(number, name, 1, "mqtt", "virtual") for number, name in enumerate(self.boards, 1)]
        return ClusterRecord(self.path, roles)

    @property
    def cluster(self):
        return read_cluster_file(self.path).cluster

    @property
    def voting(self):
        """The boards that vote by their genesis record."""
        return [
            name
            for number, (name, board) in enumerate(self.boards.items(), 1)
            if board.config == board.genesis == (self.cluster, number)
        ]

    def ask(self, names):
        self.asked += names
        boards = {name: self.boards[name] for name in names}
        return {
            name: Sighting(board.config and board.config[0]) if board.is_on else Sighting(problem=f"{name} is off")
            for name, board in boards.items()
        }

    def flash(self, *names, stop_before=None):
        names = names or list(self.boards)
        self.record.find_or_found_cluster(names, self.ask)
        for name in names:
            if self.boards[name].is_on:
                self._flash_board(name, STEPS[: STEPS.index(stop_before)] if stop_before else STEPS)

    def _flash_board(self, name, steps):
        board, identity = self.boards[name], (self.cluster, list(self.boards).index(name) + 1)
        memberships = {board.draft: Membership.UNFINISHED, board.config: Membership.MEMBER}
        action = self.record.choose_journal_action(name, memberships.get(identity, Membership.STRANGER))
        if "clean" in steps:
            board.draft = None
        if "journal" in steps and action is not JournalAction.KEEP:
            board.genesis = identity if action is JournalAction.GENESIS else None
        if "draft" in steps:
            board.draft = identity
        if "note" in steps:
            self.record.note_configuring(name, action)
        if "install" in steps:
            board.config, board.draft = identity, None
            self.first_starts += [identity] * (action is JournalAction.GENESIS)
        if "finish" in steps:
            self.record.note_flashed(name)

    def run_campaign(self, *names):
        for name in names:
            self.boards[name] = Board((RUN_CLUSTER, 0), None, (RUN_CLUSTER, 0))
        self.record.note_departed(names, for_run=True)


@pytest.fixture
def bench(tmp_path):
    return Bench(tmp_path)


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("seed", range(60))
def test_no_identity_starts_voting_twice(tmp_path, seed):
    draw = random.Random(seed)
    bench = Bench(tmp_path, draw.choice([3, 5]))
    bench.record.found_new_cluster()
    for _ in range(60):
        names = draw.sample(list(bench.boards), draw.choice([1, 1, 2, len(bench.boards)]))
        event = draw.choice(["flash"] * 5 + ["replace", "replace", "switch", "run", "lose the record", "reorder"])
        if event == "flash":
            with suppress(RigError):
                bench.flash(*names, stop_before=draw.choice([None, None, *STEPS]))
        elif event == "replace":
            bench.boards[names[0]] = Board()
        elif event == "switch":
            bench.boards[names[0]].is_on ^= True
        elif event == "run":
            bench.run_campaign(*names)
        elif event == "reorder":
            bench.boards[names[0]] = bench.boards.pop(names[0])
        elif any(board.config and board.config[0] == bench.cluster for board in bench.boards.values()):
            bench.path.unlink(missing_ok=True)
        # A number may come again once no board has it. Nothing is then left of the earlier cluster.
        living = {board.config[0] for board in bench.boards.values() if board.config}
        bench.first_starts = [identity for identity in bench.first_starts if identity[0] in living]
        assert len(set(bench.first_starts)) == len(bench.first_starts)


def test_boards_get_their_genesis_in_any_order(bench):
    for name in ("b3", "b1", "b2"):
        bench.flash(name)
        bench.boards[name].is_on = False
    assert (bench.cluster, bench.voting) == (1, ["b1", "b2", "b3"])


@pytest.mark.parametrize("step", STEPS)
def test_interrupted_first_flash_can_be_repeated(bench, step):
    bench.flash("b1")
    bench.flash("b2", "b3", stop_before=step)
    bench.flash("b2", "b3", stop_before="journal")
    bench.flash()
    assert (bench.cluster, bench.voting) == (1, ["b1", "b2", "b3"])


@pytest.mark.parametrize("has_record", [True, False])
def test_replaced_board_gets_no_genesis(bench, has_record):
    bench.flash()
    bench.boards["b3"], bench.asked = Board(), []
    if not has_record:
        bench.path.unlink()
    bench.flash("b3")
    assert bench.voting == ["b1", "b2"]
    assert bench.asked == ([] if has_record else ["b3", "b1", "b2"])


def test_board_under_a_new_name_gets_no_genesis(bench):
    bench.flash()
    del bench.boards["b3"]
    bench.boards |= {"spare": Board(), "another": Board()}
    bench.flash()
    assert bench.voting == ["b1", "b2"]


def test_lost_record_of_a_later_cluster_is_recovered(bench):
    bench.record.found_new_cluster()
    bench.flash()
    cluster = bench.cluster
    bench.path.unlink()
    bench.flash()
    assert (bench.cluster, len(bench.voting)) == (cluster, 3)


@pytest.mark.parametrize(
    ("other", "doubt"), [(Board(is_on=False), "could not ask b2"), (Board((7, 2)), "cluster on b2")]
)
def test_doubt_without_a_record_names_the_option(bench, other, doubt):
    bench.boards["b2"] = other
    with pytest.raises(RigError, match=f"{doubt}.*--new-cluster"):
        bench.flash("b1")
    assert not bench.path.exists()


def test_erasing_all_voters_founds_another_cluster(bench):
    bench.flash()
    bench.boards = {name: Board() for name in bench.boards}
    bench.flash()
    assert bench.cluster != 1 and len(bench.voting) == 3


def test_one_remaining_journal_is_not_given_up(bench):
    bench.flash()
    bench.boards |= {"b1": Board(), "b2": Board()}
    bench.flash()
    assert (bench.cluster, bench.voting) == (1, ["b3"])


@pytest.mark.parametrize("was_flashed", [True, False])
@pytest.mark.parametrize("used_count", [1, 2, 3])
def test_flash_after_a_run_leaves_a_majority(bench, was_flashed, used_count):
    if was_flashed:
        bench.flash()
    bench.run_campaign(*list(bench.boards)[:used_count])
    for name in bench.boards:
        bench.flash(name)
    has_survived = was_flashed and used_count == 1
    assert bench.voting == (["b2", "b3"] if has_survived else ["b1", "b2", "b3"])


def test_renumbering_a_majority_is_refused(bench):
    bench.flash()
    del bench.boards["b1"]
    with pytest.raises(RigError, match="b2, b3 would start without a journal.*--new-cluster"):
        bench.flash()
