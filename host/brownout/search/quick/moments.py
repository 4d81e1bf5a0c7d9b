"""Notes the moments at which a board of a lean cluster does something rare, and takes the cluster back to one."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, NamedTuple

from ...protocols.user_code import is_own_error
from .archive import Archive
from .cluster import LASTING, Input, LeanCluster, Letter, Setting
from .links import Links
from .relations import Memory, Relations

MAX_HISTORY = 2000  # no moment is kept that comes after more inputs


class Scale(NamedTuple):
    """How far a rollout has gone beyond the campaign's own load. key_count: 0 if it has not."""

    key_count: int = 0
    has_long_values: bool = False


@dataclass(slots=True)
class Moment:
    """The state after the first `length` inputs of a trail. Most are never picked, so the boards are saved only then.

    saved: the cluster at this moment or an earlier one. focus: the board that has just done something rare.
    forgotten: what a restart of that board would lose; None until the moment is picked.
    """

    setting: Setting
    saved: tuple[Any, ...] | None
    trail: list[Input]
    length: int
    focus: int
    under_way: tuple[Letter, ...]
    links: tuple[Any, ...]
    memory: Memory
    scale: Scale
    forgotten: tuple[str, ...] | None = None


class Archives(NamedTuple):
    """Each has its own idea of what makes a step rare.

    Those are its branches alone, its whole path, the board's relations to the others, and what restarts have lost.
    """

    by_branches: Archive[Moment]
    by_path: Archive[Moment]
    by_relations: Archive[Moment]
    by_damage: Archive[Moment]


class Moments:
    """The rare moments of all rollouts so far. Clusters of different sizes have their own archives."""

    def __init__(self, cluster: LeanCluster, links: Links, relations: Relations, random: Random) -> None:
        self._cluster, self._links, self._relations, self._random = cluster, links, relations, random
        self._archives_by_size = defaultdict[int, Archives](self._make_archives)
        self._minority_bit, self._late_bit = cluster.bits["is in a minority"], cluster.bits["the message is late"]
        self._step_bit = cluster.bits["any step"]  # so that no description of a step is empty
        self.rollout_count, self.max_history = 0, MAX_HISTORY
        self.scale = Scale()  # of the present rollout
        self.copy_error = ""  # why the boards cannot be copied; then each moment is reached by a replay

    def _make_archives(self) -> Archives:
        return Archives(*(Archive(self._random, self._make_moment) for _field in Archives._fields))

    @property
    def has_seen_damage(self) -> bool:
        return any(archives.by_damage for archives in self._archives_by_size.values())

    def pick(self, board_count: int) -> Moment | None:
        archives = [archive for archive in self._archives_by_size[board_count] if archive]
        return self._random.choice(archives).pick() if archives else None

    def clear(self) -> None:
        """Frees the moments at once. The garbage collector would take long to go through all their histories."""
        for archives in self._archives_by_size.values():
            for archive in archives:
                archive.clear()

    def begin_afresh(self, setting: Setting) -> None:
        self._cluster.begin(setting)
        self._links.held = ()
        self._links.connect([self._cluster.boards])
        self.scale = Scale()
        self._begin_rollout(None, None)

    def begin_at(self, moment: Moment) -> None:
        cluster, links = self._cluster, self._links
        self.scale = moment.scale
        if moment.saved is None or not self._try_copying(partial(cluster.restore, moment.saved)):
            cluster.begin(moment.setting)
        inputs = moment.trail[len(cluster.trail) : moment.length]
        if moment.forgotten is None:
            self._reach_for_first_time(moment, inputs)
        else:
            cluster.replay(inputs)
        cluster.queue.clear()
        cluster.queue.extend(moment.under_way)
        links.hearers, links.minority, links.held = moment.links
        self._begin_rollout(moment.saved, moment.memory)

    def _reach_for_first_time(self, moment: Moment, inputs: list[Input]) -> None:
        cluster = self._cluster
        cluster.replay(inputs[:-1])
        before = {name: repr(value) for name, value in self._relations.read_state(cluster.nodes[moment.focus]).items()}
        cluster.queue.clear()
        cluster.replay(inputs[-1:])
        # The moment was noted after one board's step, and that input may have made other boards take one too.
        moment.under_way = tuple(dict.fromkeys((*moment.under_way, *cluster.queue)))
        moment.forgotten = self._relations.list_forgotten(moment.focus, before)
        self._try_copying(lambda: setattr(moment, "saved", cluster.save()))

    def _try_copying(self, action: Callable[[], None]) -> bool:
        """Saving and loading call the user's code too. Returns whether it has worked; after an error, none is tried."""
        if self.copy_error:
            return False
        try:
            action()
        except BaseException as error:
            if not is_own_error(error):
                raise
            self.copy_error = f"{type(error).__name__}: {error}"
        return not self.copy_error

    def _begin_rollout(self, saved: tuple[Any, ...] | None, memory: Memory | None) -> None:
        self.rollout_count += 1
        self._saved, self._archives = saved, self._archives_by_size[len(self._cluster.boards)]
        self._paths_by_board: list[set[int]] = [set() for _ in self._cluster.nodes]
        self._relations.reset(memory)

    def _make_moment(self, board: int) -> Moment:
        cluster, links = self._cluster, self._links
        link_state, memory = (links.hearers, links.minority, links.held), self._relations.save()
        length, under_way = len(cluster.trail), tuple(cluster.queue)
        return Moment(
            cluster.setting, self._saved, cluster.trail, length, board, under_way, link_state, memory, self.scale
        )

    def note_step(self, board: int, path: int, effects: int) -> int:
        """Returns in how many rollouts such a step has occurred."""
        cluster, rollout = self._cluster, self.rollout_count
        length, last_input, hit_count = len(cluster.trail), cluster.trail[-1], rollout
        if length >= self.max_history:
            return hit_count
        context = effects | self._step_bit | (board in self._links.minority and self._minority_bit)
        is_late = type(last_input) is tuple and last_input[4] != cluster.now_ms
        bits = path | context | (is_late and self._late_bit)

        # Most steps only repeat what a board has just done, such as heartbeats.
        is_new = bits not in self._paths_by_board[board]
        if is_new:
            self._paths_by_board[board].add(bits)
            self._archives.by_path.note_step(board, bits, rollout, length)
            if branches := path & cluster.branch_bits | effects:
                hit_count = self._archives.by_branches.note_step(board, branches, rollout, length)
        if effects & LASTING or (effects and is_new):
            bits = context | self._relations.describe(board)
            hit_count = min(hit_count, self._archives.by_relations.note_step(board, bits, rollout, length))
            self._note_damage(board, context)
        return hit_count

    def restart(self, board: int) -> None:
        """Restarts a board, and notes what that has lost."""
        before = self._relations.read_state(self._cluster.nodes[board])
        self._cluster.restart(board)
        self._relations.note_restart(board, before)
        if len(self._cluster.trail) < self.max_history:
            self._note_damage(board, self._step_bit)

    def _note_damage(self, board: int, context: int) -> None:
        if bits := self._relations.describe_damage(board):
            self._archives.by_damage.note_step(board, bits | context, self.rollout_count, len(self._cluster.trail))
