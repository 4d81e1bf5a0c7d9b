"""Runs generated campaigns in the simulator, and reads each board's real state after every step.

It looks into the protocols' objects and the network's rules, never at telemetry. Must not import checkers.
"""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import replace
from itertools import permutations
from random import Random
from typing import NamedTuple

from brownout.config.campaign.planner import plan
from brownout.config.faults.kinds import CABLE, CABLE_KINDS, KINDS, SITES, SUPPLY_KINDS
from brownout.execution.session import RunSession
from brownout.labs.simulated.board import SimBoard
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout_node.core import schema
from brownout_node.core.node import Node
from generated_faults import SIM_KINDS, draw_fault, protocols_for, sites_for
from sim_runner import SIM_RIG, parse_campaign_text


class BoardState(NamedTuple):
    """store: key -> (stamp, writer, value). suspects: the numbers of the boards that it does not believe alive."""

    store: dict
    next_height: int
    suspects: frozenset
    is_wiped: bool
    dead: frozenset


class Observation:
    """states: (time, board, its state, or None while it does not run). links: (time, a cause, the pairs that it cuts).

    causes: fault -> the causes in `links` that it is about. stopping: the faults that may stop their boards.

    created_ns: (key, stamp, writer) -> when that update first was in a board's memory.
    held: those of them that became durable.
    event_times_ns: (board, boot, sequence) -> when it was emitted.
    """

    def __init__(self):
        self.states, self.links, self.created_ns, self.event_times_ns = [], [], {}, {}
        self.stops = []  # (time, board) whenever one lost its power or halted, even while it was booting
        self.boots = []  # for each boot: a dictionary of its board, and when it was `powered`, `booted` and `joined`
        self.held, self.history, self.causes, self.stopping = set(), None, {}, set()


def read_state(node):
    gossip, vote, membership = (node.protocol(name) for name in ("gossip", "vote", "membership"))
    store = {key: (entry[0][2], entry[0][3], entry[0][1]) for key, entry in gossip.items.items()} if gossip else {}
    for protocol in node.protocols:
        if hasattr(protocol, "kept") and protocol.kept[1]:  # the protocol that `brownout new protocol` writes
            store = {"kept": (protocol.kept[1], protocol.kept[2], protocol.kept[0])}
        if hasattr(protocol, "elements"):  # tests/theory/crdt; an element ends with the number of its writer
            store = {str(element): (1, element & 1023, "") for element in protocol.elements}
    suspects = frozenset(number for number in node.config.names if membership and membership.state_of(number))
    dead = frozenset(number for number in suspects if membership.state_of(number) == schema.DEAD)
    return BoardState(store, vote.register.next_height if vote else 1, suspects, False, dead)


class ObservedBoard(SimBoard):
    observation = note_links = None
    _state = _observed_generation = None

    def power_on(self, cause="power"):
        if not self.on:
            self._boot = {"board": self.name, "powered": self.engine.now_ns, "cause": cause}
        super().power_on(cause)

    def between_messages(self):
        """A step may overwrite an update that it has just written."""
        if isinstance(self.node, Node):
            self._stores_in_step.append(read_state(self.node).store)

    def work(self, *, tick=False):
        if self.halted:
            return
        node, self._stores_in_step, is_new_boot = self.node, [], self._observed_generation != self.generation
        self._observed_generation = self.generation
        if isinstance(node, Node) and is_new_boot and (gossip := node.protocol("gossip")):
            purge_key = gossip._purge_key
            gossip._purge_key = lambda key: (self.between_messages(), purge_key(key))
        super().work(tick=tick)
        if not isinstance(node, Node):
            return
        observation, now_ns, state = self.observation, self.engine.now_ns, read_state(node)
        if is_new_boot:
            state = state._replace(is_wiped=node.condition != 0 or node.protocol("deltas") is not None)
            self._last_sequence = 0
            self._boot |= {"booted": now_ns, "number": node.boot, "has_broker": self.mesh == "mqtt"}
            observation.boots.append(self._boot)
        if self.uplink.connected:
            self._boot.setdefault("joined", now_ns)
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
        self._note(state if self.node is node and not self.halted else None)

    def _drop_volatile_state(self):
        self._note(None)
        if not self.halted:
            self.observation.stops.append((self.engine.now_ns, self.name))
        super()._drop_volatile_state()
        self.note_links()

    def set_paused(self, is_paused):
        self.is_paused, was_paused = is_paused and self.on, self.is_paused
        self.note_links()  # before it takes a step
        self.is_paused = was_paused
        super().set_paused(is_paused)

    def trapped(self, action):
        self.observation.stops.append((self.engine.now_ns, self.name))
        super().trapped(action)

    def _stand_in(self, error):
        self._note(None)
        return super()._stand_in(error)

    def _note(self, state):
        if state is None:
            self._boot.setdefault("stopped", self.engine.now_ns)
        if state != self._state:
            self._state = state
            self.observation.states.append((self.engine.now_ns, self.name, state))


class Tap:
    """Passes calls on to a switch, and reports when each has returned."""

    def __init__(self, switch, report):
        self._switch, self._report = switch, report

    def __getattr__(self, name):
        def call(*arguments):
            result = getattr(self._switch, name)(*arguments)
            self._report()
            return result

        return call


class ObservedTestbed(SimTestbed):
    def __init__(self, run_plan, observation):
        self._observation, self._cuts = observation, {}
        super().__init__(run_plan, SIM_RIG)
        self.world.traced = False
        self.link, self.broker, self.cable = (
            Tap(switch, self._note_links) for switch in (self.link, self.broker, self.cable)
        )

    def _make_board(self, *arguments):
        board = ObservedBoard(*arguments)
        board.observation, board.note_links = self._observation, self._note_links
        return board

    def _note_links(self):
        cuts = defaultdict(set)
        for cause, pairs in self._iter_cuts():
            cuts[cause].update(pairs)
        for cause in sorted(cuts.keys() | self._cuts.keys()):
            if cuts.get(cause) != self._cuts.get(cause):
                self._observation.links.append((self.now_ns(), cause, cuts.get(cause, set())))
        self._cuts = cuts

    def _iter_cuts(self):
        """Yields (cause, the pairs of boards between which it lets no message pass)."""
        network, sites, pairs = self.world.network, self.sites, list(permutations(self.names, 2))

        def around(*boards):
            return [pair for pair in pairs if set(pair) & set(boards)]

        for rule_id, active in network.rules._rules.items():
            if active.rule.action in ("drop", "hold"):
                yield rule_id.split(".")[0], set(pairs) & set(active.pairs)
            elif active.rule.action == "reset":
                yield rule_id.split(".")[0], around(*active.rule.sources)
        if not network.is_broker_answering():
            yield "broker", pairs
        for name, board in self.world.boards.items():
            if board.is_paused:
                yield f"frozen {name}", around(name)
            if board.mesh == "serial" and not board.plugged:
                yield f"cable {name}", around(name)
            routes = sites.route_names(name) if sites and board.mesh != "serial" else ()
            if len(routes) == 1 and not network.is_broker_answering(routes[0]):
                yield f"broker {routes[0]}", around(name)
            if len(routes) == 1 and (name, routes[0]) in network.cut_uplinks:
                yield f"uplink {routes[0]} {name}", around(name)
        if not all(bridge.up for bridge in network.bridges.values()):
            yield "bridge", [pair for pair in pairs if sites.home_site(pair[0]) != sites.home_site(pair[1])]


def find_causes(record):
    """The causes of cut links that a fault is about."""
    kind, site = KINDS[record.kind], record.evidence.get("site")
    if kind.handler == SITES:
        if site is None:
            return ["bridge"]
        return [f"broker {site}"] if kind.stops_broker else [f"uplink {site} {board}" for board in record.boards]
    by_board = "frozen" if kind.freezes_boards else "cable" if kind.handler == CABLE else ""
    return (
        [f"{by_board} {board}" for board in record.boards]
        if by_board
        else ["broker" if kind.stops_broker else record.id]
    )


class LoadOnlySession(RunSession):
    def examine_boards(self, workload):
        """Saves the time: the examination is in no figure."""


def observe_run(campaign, seed):
    campaign = replace(campaign, workload=replace(campaign.workload, is_brief=True, further_round=False))
    run_plan, observation = plan(campaign, SIM_RIG, seed), Observation()
    recorder = InMemoryRunRecorder(run_plan)
    LoadOnlySession(run_plan, SIM_RIG, recorder, ObservedTestbed(run_plan, observation)).run()
    observation.history = recorder.history()
    observation.states = [row for row in observation.states if row[0] < observation.history.manifest["ended_ns"]]
    for record in (record for record in observation.history.faults if record.stage == "applied"):
        observation.causes[record.id] = find_causes(record)
        if KINDS[record.kind].power_effect or KINDS[record.kind].group in ("storage", "memory"):
            observation.stopping.add(record.id)
    note_slow_joins(observation, [board.name for board in run_plan.boards], has_sites=bool(run_plan.sites))
    return observation


def note_slow_joins(observation, names, has_sites):
    """A board is out of reach from its boot until it has joined, if that takes long enough to miss a probe."""
    for boot in (boot for boot in observation.boots if boot["has_broker"] and ("joined" in boot or not has_sites)):
        until_ns = min(boot.get("joined", math.inf), boot.get("stopped", math.inf), boot["booted"] + 15 * 10**9)
        if until_ns - boot["booted"] > 200 * 10**6:
            cause, boot["cut_off_until"] = f"{boot['board']} joins in boot {boot['number']}", until_ns
            pairs = {pair for pair in permutations(names, 2) if boot["board"] in pair}
            observation.links += [(boot["booted"], cause, pairs), (until_ns, cause, set())]
            for record in observation.history.faults:
                entry = record.evidence.get(boot["board"])
                if record.stage == "healed" and isinstance(entry, dict) and entry.get("boot") == boot["number"]:
                    observation.causes[record.id] = {*observation.causes[record.id], cause}


def draw_kinds(seed):
    """Each kind that the simulator has comes in turn, and half the time another with it."""
    random = Random(f"kinds {seed}")
    return [SIM_KINDS[seed % len(SIM_KINDS)], *random.sample(SIM_KINDS, random.randrange(2))]


def generate_campaign(seed, kinds=()):
    """Sizes, loads, deletes, and up to three faults, which often overlap: one of each of `kinds`, and common ones."""
    random = Random(f"campaign {seed}")
    voter_count, learner_count = random.choice((2, 3, 3, 4, 5, 5, 7)), random.choice((0, 0, 0, 1, 2))
    protocols = random.choice(
        (["membership", "gossip"], ["membership", "gossip"], ["gossip"], ["membership", "gossip", "vote"], ["vote"])
    )
    names = [f"b{number}" for number in range(1, voter_count + learner_count + 1)]
    text = f"""
    [campaign]
    name = "generated"
    duration_s = {7.5 if set(kinds) & set(SUPPLY_KINDS) else 4.5}
    voters = {voter_count}
    learners = {learner_count}
    serial_only = {int(bool(set(kinds) & set(CABLE_KINDS)))}
    protocols = {protocols_for(kinds, protocols)}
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
    for _ in range(max(0, random.choice((0, 1, 2, 2, 3, 3)) - len(kinds))):
        fault = generate_fault(random, names, voter_count)
        fault = fault if "vote" in protocols else fault.replace('"proposer"', '"one"')
        if not ("broker" in fault and has_broker_fault):
            text += f"[[fault]]\n{fault}\nat_s = {random.uniform(0.1, 2.2):.3f}\n"
        has_broker_fault |= "broker" in fault
    for kind in kinds:
        some = sorted(random.sample(names[:voter_count], random.randint(1, (voter_count + 1) // 2)))
        fault = draw_fault(
            random, kind, some, [name for name in names if name not in some], random.choice((0.4, 1.2, 2.2))
        )
        text += f"[[fault]]\n{fault}\nat_s = {random.uniform(0.1, 2.2):.3f}\n"
    return parse_campaign_text(text + sites_for(random, kinds, names))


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
