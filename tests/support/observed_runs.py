"""Runs generated campaigns in the simulator, and reads each board's real state after every step.

It looks into the protocols' objects and the network's rules, never at telemetry. Must not import checkers.
"""

from __future__ import annotations

from random import Random
from typing import NamedTuple

from brownout.config.campaign.planner import plan
from brownout.execution.session import RunSession
from brownout.labs.simulated.board import SimBoard
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout_node.core import schema
from brownout_node.core.node import Node
from sim_runner import SIM_RIG, parse_campaign_text


class BoardState(NamedTuple):
    """store: key -> (stamp, writer, value). suspects: the numbers of the boards that it does not believe alive."""

    store: dict
    next_height: int
    suspects: frozenset
    is_wiped: bool
    dead: frozenset


class Observation:
    """states: (time, board, its state, or None while it does not run). links: (time, fault, its rules or None).

    created_ns: (key, stamp, writer) -> when that update first was in a board's memory.
    held: those of them that became durable.
    event_times_ns: (board, boot, sequence) -> when it was emitted.
    """

    def __init__(self):
        self.states, self.links, self.created_ns, self.event_times_ns = [], [], {}, {}
        self.held, self.history = set(), None


def read_state(node):
    gossip, vote, membership = (node.protocol(name) for name in ("gossip", "vote", "membership"))
    store = {key: (entry[0][2], entry[0][3], entry[0][1]) for key, entry in gossip.items.items()} if gossip else {}
    for protocol in node.protocols:
        if hasattr(protocol, "kept") and protocol.kept[1]:  # the protocol that `brownout new protocol` writes
            store = {"kept": (protocol.kept[1], protocol.kept[2], protocol.kept[0])}
    suspects = frozenset(number for number in node.config.names if membership and membership.state_of(number))
    dead = frozenset(number for number in suspects if membership.state_of(number) == schema.DEAD)
    return BoardState(store, vote.register.next_height if vote else 1, suspects, False, dead)


class ObservedBoard(SimBoard):
    observation = None
    _state = _observed_boot = None

    def between_messages(self):
        """A step may overwrite an update that it has just written."""
        if isinstance(self.node, Node):
            self._stores_in_step.append(read_state(self.node).store)

    def work(self, *, tick=False):
        node, self._stores_in_step = self.node, []
        if isinstance(node, Node) and self._observed_boot != node.boot and (gossip := node.protocol("gossip")):
            purge_key = gossip._purge_key
            gossip._purge_key = lambda key: (self.between_messages(), purge_key(key))
        super().work(tick=tick)
        if not isinstance(node, Node):
            return
        observation, now_ns, state = self.observation, self.engine.now_ns, read_state(node)
        if self._observed_boot != node.boot:
            state = state._replace(is_wiped=node.condition != 0)
            self._observed_boot, self._last_sequence = node.boot, 0
        while self._last_sequence < node._event_sequence:
            self._last_sequence += 1
            observation.event_times_ns[self.name, node.boot, self._last_sequence] = now_ns
        if state != self._state:  # in a step that loses power, an update is created but not yet held
            for store in (*self._stores_in_step, state.store):
                for key, (stamp, writer, _) in store.items():
                    observation.created_ns.setdefault((key, stamp, writer), now_ns)
                    if self.node is node:
                        observation.held.add((key, stamp, writer))
        for store in self._stores_in_step if self.node is node else ():
            if store.keys() - state.store.keys():  # a tombstone may come and go within one step
                self._note(state._replace(store=store))
        self._note(state if self.node is node else None)

    def _drop_volatile_state(self):
        self._note(None)
        super()._drop_volatile_state()

    def _note(self, state):
        if state != self._state:
            self._state = state
            self.observation.states.append((self.engine.now_ns, self.name, state))


class Tap:
    """Passes calls on to a switch, and reports each when it has returned."""

    def __init__(self, switch, report):
        self._switch, self._report = switch, report

    def __getattr__(self, name):
        def call(*arguments):
            result = getattr(self._switch, name)(*arguments)
            self._report(name, *arguments)
            return result

        return call


class ObservedTestbed(SimTestbed):
    def __init__(self, run_plan, observation):
        self._observation = observation
        super().__init__(run_plan, SIM_RIG)
        self.world.traced = False
        self.link, self.broker = Tap(self.link, self._on_link_call), Tap(self.broker, self._on_broker_call)

    def _make_board(self, *arguments):
        board = ObservedBoard(*arguments)
        board.observation = self._observation
        return board

    def _on_link_call(self, name, *arguments):
        if name == "apply":
            self._observation.links.append((self.now_ns(), arguments[0][0].id.split(".")[0], arguments[0]))
        elif name == "clear" and arguments:
            self._observation.links.append((self.now_ns(), arguments[0][0].split(".")[0], None))

    def _on_broker_call(self, name, *_):
        if name in ("kill", "stall", "start"):
            self._observation.links.append((self.now_ns(), "broker", None if name == "start" else "down"))


def observe_run(campaign, seed):
    run_plan, observation = plan(campaign, SIM_RIG, seed), Observation()
    recorder = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, recorder, ObservedTestbed(run_plan, observation)).run()
    observation.history = recorder.history()
    observation.states = [row for row in observation.states if row[0] < observation.history.manifest["ended_ns"]]
    return observation


def generate_campaign(seed):
    """Sizes, loads, deletes, and up to three faults of every family, which often overlap."""
    random = Random(f"campaign {seed}")
    voter_count, learner_count = random.choice((2, 3, 3, 4, 5, 5, 7)), random.choice((0, 0, 0, 1, 2))
    protocols = random.choice(
        (["membership", "gossip"], ["membership", "gossip"], ["gossip"], ["membership", "gossip", "vote"], ["vote"])
    )
    names = [f"b{number}" for number in range(1, voter_count + learner_count + 1)]
    text = f"""
    [campaign]
    name = "generated"
    duration_s = 4.5
    voters = {voter_count}
    learners = {learner_count}
    protocols = {protocols}
    [timing]
    gossip_fanout = {random.choice((1, 2, 2, 3))}
    gossip_early = {random.choice((0, 1))}
    sync_period_ms = {random.choice((400, 1000, 1000, 2500))}
    suspicion_ms = {random.choice((600, 2000))}
    [workload]
    clients = {random.choice((1, 3))}
    spare_clients = {random.choice((0, 4, 128))}
    operations_per_s = {random.choice((0.5, 3, 8))}
    rumours_per_s = {random.choice((1, 4, 12))}
    deletes = {random.choice((0, 0.2, 0.6))}
    operation_timeout_s = {random.choice((0.8, 2))}
    [checks]
    converge_within_s = 3
    progress_within_s = 3
    """
    has_broker_fault = False
    for _ in range(random.choice((0, 1, 2, 2, 3, 3))):
        fault = generate_fault(random, names, voter_count)
        fault = fault if "vote" in protocols else fault.replace('"proposer"', '"one"')
        if not ("broker" in fault and has_broker_fault):  # the first heal would end both
            text += f"[[fault]]\n{fault}\nat_s = {random.uniform(0.1, 2.2):.3f}\n"
        has_broker_fault |= "broker" in fault
    return parse_campaign_text(text)


def generate_fault(random, names, voter_count):
    some = random.sample(names, random.randint(1, len(names) - 1))
    others = [name for name in names if name not in some]
    lasting = f"for_s = {random.choice((0.4, 1.2, 2.2))}"
    return random.choice(
        (
            f'kind = "cut"\nselect = {some}\n{lasting}',
            f'kind = "cut"\nselect = "proposer"\n{lasting}',
            f'kind = "blackout"\nstagger_s = {random.choice((0, 0, 0.12))}\nfor_s = 0.5',
            f'kind = "wipe"\nselect = {some[:1]}',
            f'kind = "reset"\nselect = {some}',
            f'kind = "power_flap"\nselect = {some[:1]}\ntimes = 2\nperiod_s = 0.6',
            f'kind = "cut_mid_write"\nselect = {some[:1]}\noperation = 2',
            f'kind = "split"\ngroups = {[some, others]}\n{lasting}',
            f'kind = "split"\ngroups = {[some, others]}\n{lasting}',
            f'kind = "split"\nshape = "{"ring" if voter_count >= 4 else "halves"}"\n{lasting}',
            f'kind = "isolate"\nselect = {some}\n{lasting}',
            f'kind = "one_way"\nfrom = {some}\nto = {others}\n{lasting}',
            f'kind = "loss"\npercent = {random.choice((10, 40, 70))}\n{lasting}',
            f'kind = "delay"\nms = {random.choice((30, 150))}\n{lasting}',
            f'kind = "{random.choice(("broker_kill", "broker_stall"))}"\n{lasting}',
            f'kind = "unplug"\nselect = {some[:1]}\n{lasting}',
            f'kind = "skew"\nselect = {some[:1]}\nms = {random.choice((300, 1500))}\n{lasting}',
            f'kind = "drift"\nselect = {some[:1]}\nppm = {random.choice((-300_000, 500_000))}\n{lasting}',
            f'kind = "jump"\nselect = {some[:1]}\nms = 2000',
        )
    )
