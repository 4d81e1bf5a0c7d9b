"""The closing examination: every board has to return every key, serve each kind of operation, and be back in its role.

The models in consistency/protocols/ say what to ask; for a user's protocol or program, its data model does. Each
request goes to one board only, and is made again until it is served or its time is up. The first that is not served
ends the examination, and is noted in the manifest. Must not judge: checkers/examination.py and answers.py do that.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from brownout_node.core import schema

from ..config.campaign.planner import Plan
from ..config.faults.kinds import FOR_GOOD
from ..consistency.protocols import MODEL_CLASSES, ProtocolModels
from ..consistency.protocols.gossip import MAX_CHEAP_KEYS
from ..consistency.protocols.model import Cluster
from ..consistency.protocols.steps import Script, Step, is_answered
from ..consistency.workloads import MODELS, REGISTER
from ..consistency.workloads.model import WorkloadModel
from ..history.types import DELETIONS_KEY, FIRST_UNCOUNTED_BOOT, BoardEvent, Operation
from ..protocols.operations import LOG_OPERATIONS
from ..protocols.registry import PROTOCOLS, custom_protocols, option_values, protocol_operations, single_board_config
from ..util.clock import Clock
from .clients import Workload
from .load.requests import ATTEMPT_TIMEOUT_S
from .load.slots import ClientSlot
from .mishap_watch import MishapWatch

MIN_CLIENTS = 6  # how many boards are examined at a time; in a large cluster, a third of them
MIN_NIGHT_S = 90.0
FIRST_PAUSE_S, MAX_PAUSE_S = 0.05, 0.5  # between two requests for the same step
SETTINGS = ("store_keys", "sessions", "pool", "resend_ms")


def describe_cluster(plan: Plan) -> Cluster:
    """A built-in protocol has no model if a user's protocol serves operations of the same names."""
    own_protocols = custom_protocols(plan.protocols)
    built_in = [PROTOCOLS[name] for name in plan.protocols if name not in own_protocols]
    own_operations = set(protocol_operations(own_protocols))
    if (model := MODELS[plan.workload.get("model") or "register"]) is not REGISTER:
        own_operations |= {spec.name for spec in model.operations}
    loaded = {protocol.acts_as for protocol in built_in if own_operations.isdisjoint(protocol.operations)}
    config, workload = single_board_config(plan.timing), plan.workload
    settings = {name: getattr(config, name) for name in SETTINGS}
    if _syncs_in_laps(plan):
        settings["sync_period_ms"] = config.sync_period_ms
    return Cluster(
        {board.name: board.board for board in plan.boards},
        {board.name: board.weight for board in plan.boards},
        [name for name in MODEL_CLASSES if name in loaded],
        settings,
        {protocol.name: option_values(protocol.name, plan.options) for protocol in built_in},
        bool(own_protocols),
        bool(workload.get("odd") or plan.steps) or any(entry.get("again") for entry in workload.get("operations", ())),
        own_operations=_list_operations_of_every_board(plan),
    )


def _list_operations_of_every_board(plan: Plan) -> list[str]:
    """The operations of users' protocols or program that the clients ask for, unless only a leader has to answer."""
    if not plan.subject.has_clients:
        return []
    if plan.program is not None:
        return [] if plan.program.only_leader_answers else sorted(_used_operations(plan))
    protocols = [name for name in custom_protocols(plan.protocols) if not PROTOCOLS[name].only_leader_answers]
    return sorted(_used_operations(plan).intersection(protocol_operations(protocols)))


def _syncs_in_laps(plan: Plan) -> bool:
    """Whether each board syncs its gossip store with every other in turn. Only then are deleted keys forgotten."""
    is_full_mesh = not plan.network and not any(fault.parameters.get(FOR_GOOD) for fault in plan.faults)
    return is_full_mesh and not plan.timing.get("random_order")


def describe_deletion_test(plan: Plan, cluster: Cluster) -> dict[str, str]:
    """The manifest's entry for the check `deletions`: what in the campaign prevents it. Empty if it is not due."""
    is_affordable = cluster.settings["store_keys"] <= MAX_CHEAP_KEYS or plan.duration_s >= MIN_NIGHT_S
    if "gossip" not in cluster.models or not is_affordable or plan.workload.get("is_brief"):
        return {}
    if plan.timing.get("random_order"):
        return {DELETIONS_KEY: "with `random_order`, boards keep deleted keys"}
    if plan.network:
        return {DELETIONS_KEY: "in a [network], boards keep deleted keys"}
    if not _syncs_in_laps(plan):
        return {DELETIONS_KEY: "while a fault lasts for good, boards keep deleted keys"}
    return {DELETIONS_KEY: ""}


def _find_data_model(plan: Plan, cluster: Cluster) -> WorkloadModel | None:
    """The data model by which a user's protocol or program is examined. `put` and `get` need not name theirs."""
    name = plan.workload.get("model") or ("register" if _used_operations(plan) >= {"put", "get"} else None)
    if name is None or not cluster.has_own_protocols or (MODELS[name] is REGISTER and "vote" in cluster.models):
        return None
    return MODELS[name]


def _used_operations(plan: Plan) -> set[str]:
    listed = {entry["operation"] for entry in plan.workload.get("operations", ())}
    return listed if listed and not plan.workload.get("loads") else listed.union(plan.workload["mix"])


def is_examination_due(plan: Plan, cluster: Cluster) -> bool:
    return bool(cluster.models) or _find_data_model(plan, cluster) is not None


class BoardRoles:
    """Follows from the boards' events which of them have lost a journal, and which wait for the right to vote."""

    def __init__(self, cluster: Cluster) -> None:
        self._voters = {board: cluster.numbers[board] for board, weight in cluster.weights.items() if weight}
        self._has_log = not {"vote", "stake"}.isdisjoint(cluster.options)
        self.wiped_boards: frozenset[str] = frozenset()
        self._boots: dict[str, int] = {}
        self._rights: dict[tuple[str, int, bool], bool] = {}  # (board, boot, whether in `byzantine`) -> may it vote

    def on_events(self, events: Iterable[BoardEvent]) -> None:
        for event in events:
            kind, board = event.kind, event.board
            if kind == "boot":
                self._boots[board] = event.boot
                if event.boot >= FIRST_UNCOUNTED_BOOT or event.fields["journal"] != schema.JOURNAL_VALID:
                    self.wiped_boards |= {board}
            if (kind == "boot" and self._has_log) or kind == "byzantine_standing":
                self._rights.setdefault((board, event.boot, kind != "boot"), event.fields["may_vote"])
            elif kind in ("admitted", "byzantine_admitted") and event.fields["board"] == self._voters.get(board):
                self._rights[board, event.boot, kind != "admitted"] = True

    def waiting_voters(self, lost_boards: Sequence[str] = ()) -> list[str]:
        return [
            board
            for board in self._voters
            if board not in lost_boards
            and not all(self._rights.get((board, self._boots.get(board, 0), kind), True) for kind in (False, True))
        ]


@dataclass(frozen=True)
class Failure:
    """What a board did not do in time. requests: (client, request) of the operations that show it."""

    board: str
    must: str
    from_ns: int
    limit_s: float
    requests: Sequence[tuple[int, int]] = ()


class ClosingExamination:
    """Implements consistency.protocols.steps.Examiner. Its methods block the session's task."""

    def __init__(
        self, plan: Plan, cluster: Cluster, workload: Workload, roles: BoardRoles, watch: MishapWatch, clock: Clock
    ) -> None:
        self._plan, self._cluster, self._workload, self._roles, self._clock = plan, cluster, workload, roles, clock
        self._watch = watch
        self._planned_lost_count = len(cluster.lost_boards)  # when the current model planned its scripts
        self._progress_s, self._converge_s = (
            float(plan.checks[f"{name}_within_s"]) for name in ("progress", "converge")
        )
        self._idle_slots: list[ClientSlot] = []
        self._failures: list[Failure] = []
        self._put_off_ns = self._put_off_until_ns = 0  # for how long and until when mishaps have put off deadlines
        self._leader_only: list[str] = []  # operations that one board serves for all
        self.is_brief, self.seed = workload.plan.is_brief, plan.seed
        self.is_night = plan.duration_s >= MIN_NIGHT_S
        self.wiped_boards = roles.wiped_boards.difference(cluster.lost_boards)
        self.has_converged = False
        lap_s = (len(plan.boards) - 1) * single_board_config(plan.timing).sync_period_ms / 1e3
        self._sync_lap_s = lap_s if _syncs_in_laps(plan) else None

    @property
    def sync_lap_s(self) -> float | None:
        """No lap reaches a board that is lost, so the others rightly keep their deletions for it."""
        return None if self._cluster.lost_boards else self._sync_lap_s

    def examine_protocols(self, models: ProtocolModels, has_converged: bool) -> None:
        """models: they have seen the operations that the workload no longer holds."""
        self.has_converged = has_converged
        models.consume(self._workload.operations)
        self._wait_for_voters()
        for model in models.models:
            self._planned_lost_count = len(self._cluster.lost_boards)
            model.examine(self)

    def to_json(self) -> dict[str, Any]:
        return {"failures": [asdict(failure) for failure in self._failures], "leader_only": self._leader_only}

    def _is_over(self, from_ns: int, limit_s: float) -> bool:
        """Whether the boards have had that time. It begins again after a mishap, unless the run has given up."""
        if self._workload.now_ns() - from_ns < limit_s * 1e9:
            return False
        self._watch.survey_lab()
        calm_since_ns, now_ns = self._watch.calm_since_ns(), self._workload.now_ns()
        if self._watch.error is not None or now_ns - calm_since_ns >= limit_s * 1e9:
            return True

        # The run's patience is for all steps together. Time in which several of them wait counts once.
        self._put_off_ns += now_ns - max(from_ns + round(limit_s * 1e9), self._put_off_until_ns)
        self._put_off_until_ns = now_ns
        return self._watch.is_calm_overdue(now_ns - self._put_off_ns)

    def _wait_for_voters(self) -> None:
        from_ns, limit_s = self._workload.now_ns(), max(self._progress_s, self._converge_s)
        while self._roles.waiting_voters(self._cluster.lost_boards) and not self._is_over(from_ns, limit_s):
            self._clock.sleep(FIRST_PAUSE_S)
        for board in self._roles.waiting_voters(self._cluster.lost_boards):
            self._failures.append(Failure(board, "regain its right to vote", from_ns, limit_s))

    # Scripts. They run in the workload's task.

    def run(self, scripts: Iterable[Script]) -> None:
        remaining, ended = iter(scripts), self._clock.inbox()
        client_count = max(MIN_CLIENTS, len(self._cluster.weights) // 3)

        def take_next_script(slot: ClientSlot | None) -> None:
            script = None if self._failures else next(remaining, None)
            if script is not None:
                advance(slot or (self._idle_slots.pop() if self._idle_slots else self._workload.new_examiner()), script)
                return
            self._idle_slots += [] if slot is None else [slot]
            ended.put(None)

        def advance(slot: ClientSlot, script: Script, answer: Operation | None = None) -> None:
            try:
                step = next(script) if answer is None else script.send(answer)
            except StopIteration:
                take_next_script(slot)
            else:
                ask(slot, script, step, self._workload.now_ns(), FIRST_PAUSE_S)

        def ask(slot: ClientSlot, script: Script, step: Step, from_ns: int, pause_s: float) -> None:
            limit_s = (max(self._converge_s, self._progress_s) if step.spreads else self._progress_s) + step.extra_s

            def on_done(operation: Operation) -> None:
                if step.accepts(operation):
                    advance(slot, script, operation)
                elif step.board in self._cluster.lost_boards:  # it has gone since the examination began
                    take_next_script(slot)
                elif not self._is_over(from_ns, limit_s):
                    next_pause_s = min(2 * pause_s, MAX_PAUSE_S)
                    self._workload.call_later(pause_s, lambda: ask(slot, script, step, from_ns, next_pause_s))
                elif len(self._cluster.lost_boards) > self._planned_lost_count:
                    take_next_script(slot)  # the script counted on a board that has gone since
                else:
                    must, request = step.must or f"serve {step.operation}", (operation.client, operation.request)
                    self._failures.append(Failure(step.board, must, from_ns, limit_s, [request]))
                    take_next_script(slot)

            remaining_s = max(ATTEMPT_TIMEOUT_S, limit_s - (self._workload.now_ns() - from_ns) / 1e9)
            self._workload.ask_board(slot, step, remaining_s, on_done)

        for _client in range(client_count):
            self._workload.call_later(0.0, lambda: take_next_script(None))
        for _client in range(client_count):
            self._workload.wait_for(ended)

    def read_everywhere(self, reads: Sequence[tuple[str, str]], must_agree: bool) -> None:
        from_ns, pause_s = self._workload.now_ns(), FIRST_PAUSE_S
        answers: dict[tuple[str, str], dict[str, Operation]] = {read: {} for read in reads}

        def read_all(board: str) -> Script:
            for name, key in reads:
                answers[name, key][board] = yield Step(board, name, key)

        while reads and not self._failures:
            is_last = self._is_over(from_ns, self._converge_s)
            self.run(map(read_all, self._cluster.boards))
            for board in self._cluster.lost_boards:
                for read in reads:
                    answers[read].pop(board, None)
            differences = {read: pair for read in reads if (pair := _find_difference(answers[read].values()))}
            reads = list(differences) if must_agree else []
            if reads and is_last and not self._failures:
                one, other = differences[reads[0]]
                must = f"give the same answer as {one.board} to {other.operation} of {other.key!r}"
                requests = [(read.client, read.request) for read in (one, other)]
                self._failures.append(Failure(other.board, must, from_ns, self._converge_s, requests))
            elif reads:
                self._clock.sleep(pause_s := min(2 * pause_s, MAX_PAUSE_S))

    # A user's protocol or program.

    def examine_data_model(self) -> bool:
        """Asks every board for each operation of the campaign's data model. Returns whether there is one."""
        plan, used, model = (
            self._workload.plan,
            _used_operations(self._plan),
            _find_data_model(self._plan, self._cluster),
        )
        if model is None:
            return False
        for spec in model.operations:
            # A listed operation may have used a value that would be generated again, and values have to be unique.
            if spec.name in used and (not plan.operations or spec.closing or spec.name in LOG_OPERATIONS):
                is_read = spec.closing and model is REGISTER and not self.is_brief
                keys = sorted({key for _name, key in self._workload.final_read_keys()}) if is_read else []
                for key in keys or [""]:
                    self._ask_every_board(spec.name, key, model.name == "mutex")
        return True

    def _ask_every_board(self, name: str, key: str, may_refuse: bool) -> None:
        """If one board alone serves it while all are asked, the others may be leaving that to a leader."""
        from_ns = self._workload.now_ns()
        unserved: dict[str, Operation | None] = dict.fromkeys(self._cluster.boards)
        serving: list[str] = []

        def ask_once(board: str) -> Script:
            operation = yield Step(board, name, key, accepts=lambda _operation: True, is_generated=True)
            if operation.status in ("ok", "mismatch", "full") or (may_refuse and is_answered(operation)):
                serving.append(board)
                unserved.pop(board, None)
            elif board in unserved:
                unserved[board] = operation

        while unserved and not self._failures and name not in self._leader_only:
            is_last = self._is_over(from_ns, self._progress_s)
            serving.clear()
            self.run(map(ask_once, self._cluster.boards))
            for board in self._cluster.lost_boards:
                unserved.pop(board, None)
            if unserved and len(serving) == 1 and self._workload.may_leave_to_leader(name):
                self._leader_only.append(name)
            elif unserved and is_last:
                board, last = next(iter(unserved.items()))
                requests = [] if last is None else [(last.client, last.request)]
                self._failures.append(Failure(board, f"serve {name}", from_ns, self._progress_s, requests))
            elif unserved:
                self._clock.sleep(MAX_PAUSE_S)


def _find_difference(reads: Iterable[Operation]) -> tuple[Operation, Operation] | None:
    """Returns a read with the commonest answer, and one with another; None if all are the same."""
    by_answer: dict[tuple[str | None, int | None], list[Operation]] = {}
    for read in reads:
        by_answer.setdefault((read.result, read.height), []).append(read)
    groups = sorted(by_answer.values(), key=len, reverse=True)
    return (groups[0][0], groups[1][0]) if len(groups) > 1 else None
