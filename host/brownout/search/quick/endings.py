"""Ends a rollout: the faults stop, among all boards or a quorum of them, and the boards have to do what they owe.

That also brings hidden damage to light, since it makes boards decide, answer and compare.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

from ...config.campaign.planner import progress_needs
from ...execution.load.wire import STATUS_NAMES
from ...history.held_versions import list_odd_boards
from ...history.types import Operation
from ...protocols.operations import DATA_ANSWERS, NEEDS_ALL, NEEDS_NONE, ClientOperation, numbered_keys
from ...protocols.registry import PROTOCOLS
from . import chances
from .cluster import BadLuckError, Input, LeanCluster, Letter, SuspicionError, suspect_code
from .links import STORM, WHOLE_PAST, Links
from .rules import UPDATES, QuickRules

PATIENCE = 1.5  # boards get so many times their deadline
MAX_DEADLINE_S = 30.0  # the ordinary run waits for the rest of a longer one
FURTHER_TRIES = 2  # a stall has to recur so often with other random numbers
MAX_READ_KEYS = 3
SETTLING_TIMEOUTS = 4  # in a trial of the shortening, which cannot afford the whole deadline
SERVED, STATUSES = ("ok", *DATA_ANSWERS), tuple(STATUS_NAMES.values())
MAX_MESSAGES = 6000  # boards that send so many without a result have missed their deadline too


class Suspect(NamedTuple):
    """A run that seems to break a rule. After its trail, these messages are under way between these groups of boards.

    test: of a stall. It returns whether the boards then do what they owe, which they may need clients for.
    """

    rule: str
    trail: Sequence[Input]
    under_way: Sequence[Letter]
    groups: Sequence[Sequence[int]]
    test: Callable[[], bool] | None = None
    has_load: bool = False

    @classmethod
    def of(cls, error: SuspicionError, cluster: LeanCluster) -> Suspect:
        (what,) = error.args
        return what if isinstance(what, Suspect) else cls(what, cluster.trail, tuple(cluster.queue), [cluster.boards])

    @property
    def is_stall(self) -> bool:
        return self.test is not None or self.rule == STORM


class Ending:
    """The last part of each rollout. That sets timeout_ms, the protocol's, and key_count, for its clients."""

    def __init__(self, cluster: LeanCluster, links: Links, rules: QuickRules, random: Random) -> None:
        self._cluster, self._links, self._rules, self._random = cluster, links, rules, random
        campaign = self._campaign = cluster.setting.campaign
        self.timeout_ms, self.key_count, self._last_message_count = 1, 1, 0
        self._specs = [cluster.specs[name] for name, weight in campaign.workload.mix.items() if weight]
        self._specs = self._specs if campaign.workload.clients and campaign.workload.operations_per_s else []
        self._converging = [name for name in campaign.protocols if PROTOCOLS[name].same]
        self._must_all_answer = not any(PROTOCOLS[name].only_leader_answers for name in campaign.protocols)
        self._needs = progress_needs(campaign)
        self._may_split = "split" in links.allowed and not campaign.network

    def run(self, boards: Sequence[int], quorum_share: float) -> bool:
        """Raises SuspicionError, or returns whether only a quorum had to work. boards: in the order of joining it."""
        self._links.calm_down()
        self._last_message_count = self._cluster.message_count + MAX_MESSAGES
        is_whole = not (self._may_split and self._random.random() < quorum_share and self._test_quorum(boards))
        # Some of a user's checks count on boards that have converged.
        if is_whole or self._rules.find_broken_rule():
            self._test_all_boards()
            if rule := self._find_lasting_rule():
                raise SuspicionError(rule)
            return False
        return True

    def _find_lasting_rule(self) -> str | None:
        """The ordinary run gives the boards time before it fails them for their last state. So does this."""
        cluster = self._cluster
        self._last_message_count = cluster.message_count + MAX_MESSAGES
        until_ms, pause_ms = cluster.now_ms + self._converge_ms, self.timeout_ms
        length, under_way = len(cluster.trail), tuple(cluster.queue)
        rule = first_rule = self._rules.find_broken_rule()
        while rule in (UPDATES, cluster.rules.file) and not self._is_past(until_ms):
            cluster.on_step = None  # no rollout is to begin in so long a silence
            self._wait(pause_ms)
            rule, pause_ms = self._rules.find_broken_rule(), 2 * pause_ms
        if rule is not None and rule == first_rule:  # the steps need not include that silence
            raise SuspicionError(Suspect(rule, cluster.trail[:length], under_way, [cluster.boards]))
        return rule

    def deliver_all(self) -> None:
        self._links.held = ()
        self._links.calm_down()
        self._links.connect([self._cluster.boards])
        self._links.drain()

    def test_again(self, suspect: Suspect) -> None:
        """Raises SuspicionError if the cluster, after other inputs, is suspect too."""
        cluster = self._cluster
        self._links.held = ()
        self._links.calm_down()
        self._links.connect(suspect.groups)
        if suspect.test is not None:
            self._require(suspect.rule, suspect.groups, suspect.has_load, suspect.test)
        elif self._rules.find_broken_rule() == suspect.rule:
            shorter = suspect._replace(trail=cluster.trail.copy(), under_way=())
            if suspect.rule in (UPDATES, cluster.rules.file):  # the ordinary run lets the boards settle first
                self._last_message_count = cluster.message_count + MAX_MESSAGES
                self._wait_for_agreement(suspect.groups)
                self._wait(SETTLING_TIMEOUTS * self.timeout_ms)
            if self._rules.find_broken_rule():
                raise SuspicionError(shorter)

    def _test_quorum(self, boards: Sequence[int]) -> bool:
        """Returns whether fewer than all boards owe anything."""
        cluster, random = self._cluster, self._random
        spec = random.choice(self._specs) if self._specs else None
        needs = (spec.needs or self._needs or NEEDS_ALL) if spec else NEEDS_ALL
        if needs == NEEDS_ALL and cluster.rules.eventually is None:
            return False
        voters = [board for board in boards if board <= cluster.setting.campaign.voters]
        quorum = voters[: 1 if needs == NEEDS_NONE else len(voters) // 2 + 1]
        outside = [board for board in cluster.boards if board not in quorum]
        groups = [quorum, outside] if outside else [quorum]
        self._links.connect(groups)
        if cluster.rules.eventually is not None and (
            needs == NEEDS_ALL or random.random() < chances.EVENTUALLY_IN_QUORUM
        ):
            self._require("eventually", groups, False, lambda: self._wait_for_agreement(groups))
        if spec is not None and needs != NEEDS_ALL:
            self._test_service(spec, groups)
        return True

    def _test_service(self, spec: ClientOperation, groups: Sequence[Sequence[int]]) -> None:
        """The first group has to serve that operation, or another that needs the same. Reads show no progress."""
        random, quorum = self._random, groups[0]
        alike = (other for other in self._specs if other.needs == spec.needs)
        owed = [other.name for other in alike if not (other.is_read or other.may_stay_busy)]
        reads = [other.name for other in self._specs if other.is_read]
        if reads and random.random() < chances.READS_IN_QUORUM:
            self._serve(reads, quorum, 6 * self.timeout_ms)
        if owed:
            random.shuffle(owed)
            self._require("majority", groups, True, lambda: self._serve(owed, quorum, self._progress_ms))
        if reads and len(groups) > 1:
            self._read_outside(reads, groups[1])

    def _read_outside(self, reads: Sequence[str], boards: Sequence[int]) -> None:
        """Boards outside the quorum must not answer from what they knew, whatever reaches them."""
        for board in boards:
            if self._random.random() < chances.READ_OUTSIDE_QUORUM:
                self._ask(self._random.choice(reads), board)
                if self._links.may_echo and self._random.random() < chances.WHOLE_PAST_AFTER_READ:
                    self._links.echo(board, WHOLE_PAST)
                self._links.drain()

    def _test_all_boards(self) -> None:
        cluster, random = self._cluster, self._random
        boards = list(cluster.boards)
        self._links.connect([boards])
        has_rule = self._converging or cluster.rules.eventually is not None
        # A request may repair what the faults have left, so the clients are silent at first.
        if has_rule and (not self._specs or random.random() < chances.SILENCE_BEFORE_SERVICE):
            self._require("digests", [boards], False, lambda: self._wait_for_agreement([boards]))
        if self._specs:
            spec = random.choice(self._specs)
            if self._must_all_answer and random.random() < chances.ONE_BOARD_MUST_ANSWER:
                one_board = [random.choice(boards)]
                self._require("answers", [boards], True, lambda: self._is_still_served(spec, one_board, STATUSES))
            elif not spec.may_stay_busy:
                self._require("liveness", [boards], True, lambda: self._is_still_served(spec, boards, SERVED))
            if has_rule:
                self._require("digests", [boards], False, lambda: self._wait_for_agreement([boards]))
            if any(spec.closing for spec in cluster.specs.values()):
                self._require("workload", [boards], False, self._read_until_equal)

    @property
    def _progress_ms(self) -> float:
        return 1000 * PATIENCE * min(MAX_DEADLINE_S, self._campaign.checks.progress_within_s)

    @property
    def _converge_ms(self) -> float:
        return 1000 * PATIENCE * min(MAX_DEADLINE_S, self._campaign.checks.converge_within_s)

    def _require(self, rule: str, groups: Sequence[Sequence[int]], has_load: bool, test: Callable[[], bool]) -> None:
        """Among thousands of rollouts, sound boards with random timeouts miss a deadline by sheer bad luck."""
        cluster = self._cluster
        self._links.drain()
        length, under_way = len(cluster.trail), tuple(cluster.queue)
        self._last_message_count = cluster.message_count + MAX_MESSAGES
        if test():
            return
        stall, cluster.on_step = Suspect(rule, cluster.trail[:length], under_way, groups, test, has_load), None
        for salt in range(1, FURTHER_TRIES + 1):
            cluster.begin(cluster.setting)
            cluster.replay(stall.trail)
            cluster.queue.clear()
            cluster.queue.extend(under_way)
            cluster.draw_other_numbers(salt)
            self._last_message_count = cluster.message_count + MAX_MESSAGES
            try:
                if test():
                    raise BadLuckError
            except SuspicionError:  # no steps lead to that
                raise BadLuckError from None
        raise SuspicionError(stall)

    def _is_past(self, until_ms: float) -> bool:
        return self._cluster.now_ms >= until_ms or self._cluster.message_count > self._last_message_count

    def _wait(self, limit_ms: float, is_done: Callable[[], object] = bool) -> bool:
        cluster = self._cluster
        until_ms = cluster.now_ms + limit_ms
        self._links.drain()
        while not is_done():
            if self._is_past(until_ms):
                return False
            cluster.advance()
            if cluster.queue:
                self._links.drain()
        return True

    def _ask(self, name: str, board: int, key: str = "", value: str | None = None) -> Operation:
        cluster = self._cluster
        request = cluster.clients.draw_request(name, board, len(cluster.boards), self.key_count, self._random)
        cluster.ask(request._replace(key=key, value=value) if key else request)
        return cluster.clients.find_last_operation(request.client)

    def _serve(
        self, names: Sequence[str], boards: Sequence[int], limit_ms: float, statuses: Sequence[str] = SERVED
    ) -> bool:
        """Asks the boards in turn for these operations, until one answers with one of the statuses."""
        cluster, asked = self._cluster, list[Operation]()
        until_ms, first = cluster.now_ms + limit_ms, self._random.randrange(len(boards))

        def is_served() -> bool:
            return any(operation.status in statuses for operation in asked)

        for count in itertools.count():
            if self._is_past(until_ms):
                break
            board, name = boards[(first + count) % len(boards)], names[count // len(boards) % len(names)]
            # A client that may repeat its request does so, since many waiting clients would only cost time.
            may_repeat = len(boards) > 1 and asked and asked[-1].operation == name and not asked[-1].status
            repeat = cluster.clients.repeat(asked[-1], board) if may_repeat else None
            if repeat is not None and repeat.board == board:
                cluster.ask(repeat)
            else:
                asked.append(self._ask(name, board))
            if self._wait(min(max(count, 2), 10) * self.timeout_ms / 4, is_served):
                return True
        return False

    def _is_still_served(self, spec: ClientOperation, boards: Sequence[int], statuses: Sequence[str]) -> bool:
        """An operation is owed only once it has been served, or if it says what it needs."""
        operations = self._cluster.clients.operations
        is_owed = spec.needs or any(one.operation == spec.name and one.status == "ok" for one in operations)
        limit_ms = self._progress_ms if is_owed else 2 * self.timeout_ms
        return self._serve([spec.name], boards, limit_ms, statuses) or not is_owed

    def _wait_for_agreement(self, groups: Sequence[Sequence[int]]) -> bool:
        """Waits for equal digests if all boards are connected, and until `eventually` has held for two timeouts."""
        cluster = self._cluster
        names, failed_ms = [f"b{board}" for board in cluster.boards], cluster.now_ms

        def is_agreed() -> bool:
            nonlocal failed_ms
            for name in self._converging if len(groups) == 1 else ():
                digests = {board: bytes(cluster.nodes[board].protocol(name).digest()) for board in cluster.boards}
                if list_odd_boards(digests):
                    return False
            if cluster.rules.eventually is None:
                return True
            for group in groups:
                observations = {f"b{board}": cluster.observe(board) for board in sorted(group)}
                if cluster.rules.find_unmet_promise(observations, names):
                    failed_ms = cluster.now_ms
            return cluster.now_ms > failed_ms + 2 * self.timeout_ms

        try:
            return self._wait(self._converge_ms + 2 * self.timeout_ms, is_agreed)
        except BaseException as error:
            raise suspect_code(error, "crashes") from error

    def _read_until_equal(self) -> bool:
        """The final reads. If the model converges they ask every board, until it has no problem that time may solve."""
        cluster, model = self._cluster, self._rules.model
        until_ms, pause_ms = cluster.now_ms + self._converge_ms, self.timeout_ms
        boards = cluster.boards if model is not None and model.converges else [self._random.choice(cluster.boards)]
        keys = list(dict.fromkeys(operation.key for operation in reversed(cluster.clients.operations)))
        while not self._is_past(until_ms):
            for name in (name for name, spec in cluster.specs.items() if spec.closing):
                for key in keys[:MAX_READ_KEYS] or numbered_keys(1):
                    for board in boards:
                        self._read_key(name, key, board)
            if not any(problem.may_resolve for problem in self._rules.iter_model_problems()):
                return True
            self._wait(pause_ms)
            pause_ms *= 2
        return False

    def _read_key(self, name: str, key: str, board: int) -> None:
        """Goes on after each reply, if one cannot hold everything."""
        spec = self._cluster.specs[name]
        for value in spec.begins(self._cluster.clients.operations):
            value = value or (spec.further and spec.further(None))
            while True:
                read = self._ask(name, board, key, value)
                self._wait(2 * self.timeout_ms, partial(getattr, read, "status"))
                if read.status != "ok" or spec.further is None or (value := spec.further(read)) is None:
                    break
