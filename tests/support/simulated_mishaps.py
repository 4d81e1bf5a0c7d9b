"""Puts mishaps into simulated runs, and lets the testbed report them as the monitors of a real rig would.

A stalled host runs none of its tasks and reads no event. A gateway that is away takes all cables and switches with it,
while the boards go on. The session and the checks are the product's own.
"""

from __future__ import annotations

import sys
from dataclasses import asdict, replace
from functools import partial
from random import Random
from typing import NamedTuple

import greenlet
from brownout import checkers, verdicts
from brownout.config.campaign.planner import plan
from brownout.errors import RigError
from brownout.execution.session import RunSession
from brownout.history.types import InfrastructureFailure
from brownout.labs.simulated.board import SimBoard
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.tasks import _ParkedTask
from brownout.labs.simulated.testbed import SimTestbed
from brownout.labs.simulated.world import SimWorld
from sim_runner import SIM_RIG, parse_campaign_text

HOST_STALL, BROKER_RESTART, BROKER_STALL, GATEWAY_AWAY = "host stall", "broker restart", "broker stall", "gateway away"
BOARD_DIES, BOARD_AWAY, SLOW_BOOT = "board dies", "board away", "slow boot"
KINDS = (HOST_STALL, BROKER_RESTART, BROKER_STALL, GATEWAY_AWAY, BOARD_DIES, BOARD_AWAY, SLOW_BOOT)
SECOND = 10**9
BOOTED_NS = SECOND // 4  # by then the campaign has begun


class Mishap(NamedTuple):
    """at_s counts from the simulation's start. A slow boot is the board's first after that time, and takes for_s."""

    kind: str
    at_s: float
    for_s: float = 0.0
    board: str = "b1"

    @property
    def span(self):
        return int(self.at_s * SECOND), int((self.at_s + self.for_s) * SECOND)


def is_host_call(function):
    """Whether a scheduled call wakes a task of the host, or reads or acknowledges a cable."""
    owner = getattr(function, "__self__", None)
    names = ("_ingest_cable_events", "_acknowledge_events", "_request_resend")
    return isinstance(owner, greenlet.greenlet | _ParkedTask) or getattr(function, "__name__", "") in names


class StallingEngine(SimEngine):
    stalls = ()

    def call_at(self, time_ns, function, *arguments):
        time_ns = max(time_ns, self.now_ns)
        for from_ns, until_ns in self.stalls:
            if from_ns <= time_ns < until_ns and is_host_call(function):
                time_ns = until_ns
        super().call_at(time_ns, function, *arguments)


class UnluckyWorld(SimWorld):
    has_gateway = True

    def _ingest_broker_events(self, *arguments):
        stall_ends = [until_ns for from_ns, until_ns in self.engine.stalls if from_ns <= self.engine.now_ns < until_ns]
        if stall_ends:
            self.engine.call_at(stall_ends[0], super()._ingest_broker_events, *arguments)
        else:
            super()._ingest_broker_events(*arguments)

    def events_by_cable(self, *arguments):
        if self.has_gateway:
            super().events_by_cable(*arguments)

    def send_control_message(self, *arguments):
        if self.has_gateway:
            super().send_control_message(*arguments)


class UnluckyBoard(SimBoard):
    has_supply = True
    is_switched_on = False
    next_boot_s = None

    def power_on(self, cause="power"):
        self.is_switched_on = True
        if not self.has_supply or self.on:
            return
        spec = self.spec
        if self.next_boot_s is not None:
            self.spec, self.next_boot_s = replace(spec, boot_ms=self.next_boot_s * 1e3), None
        super().power_on(cause)
        self.spec = spec

    def power_off(self, why="switched off"):
        self.is_switched_on = False
        super().power_off(why)

    def set_supply(self, has_supply):
        self.has_supply, is_switched_on = has_supply, self.is_switched_on
        if not has_supply:
            self.power_off("its supply failed")
        elif is_switched_on:
            self.power_on()
        self.is_switched_on = is_switched_on


class GatewaySwitch:
    """A switch whose commands fail while the gateway is away."""

    def __init__(self, switch, world):
        self._switch, self._world = switch, world

    def __getattr__(self, name):
        def call(*arguments, **options):
            if not self._world.has_gateway and name != "silences":
                raise RigError("gateway east: no connection; is the gateway on?", definite=False)
            return getattr(self._switch, name)(*arguments, **options)

        return call


class UnluckyTestbed(SimTestbed):
    def __init__(self, run_plan, mishaps):
        super().__init__(run_plan, SIM_RIG)
        self.world.traced = False
        self._mishaps = mishaps
        self.engine.stalls = [mishap.span for mishap in mishaps if mishap.kind == HOST_STALL]
        for name in ("power", "link", "broker", "cable", "storage"):
            setattr(self, name, GatewaySwitch(getattr(self, name), self.world))
        for mishap in mishaps:
            for at_ns, action in zip(mishap.span, self._list_actions(mishap), strict=False):
                self.engine.call_at(at_ns, action)

    def _make_engine(self):
        return StallingEngine()

    def _make_world(self, *arguments):
        return UnluckyWorld(*arguments)

    def _make_board(self, *arguments):
        return UnluckyBoard(*arguments)

    def _list_actions(self, mishap):
        """What happens at its beginning, and at its end."""
        network, board = self.world.network, self.world.boards[mishap.board]
        return {
            HOST_STALL: [],
            BROKER_RESTART: [network.kill_broker, network.start_broker],
            BROKER_STALL: [network.stall_broker, network.start_broker],
            GATEWAY_AWAY: [partial(setattr, self.world, "has_gateway", is_there) for is_there in (False, True)],
            BOARD_DIES: [partial(board.set_supply, False)],
            BOARD_AWAY: [partial(board.set_supply, False), partial(board.set_supply, True)],
            SLOW_BOOT: [partial(setattr, board, "next_boot_s", mishap.for_s)],
        }[mishap.kind]

    def has_port(self, board):
        """A slow board is a Raspberry Pi, whose port appears only with its firmware."""
        sim_board = self.world.boards[board]
        return self.world.has_gateway and super().has_port(board) and sim_board.node is not None

    def unreachable_gateways(self):
        spans = [mishap.span for mishap in self._mishaps if mishap.kind == GATEWAY_AWAY]
        return next(({"east": from_ns} for from_ns, until_ns in spans if from_ns <= self.now_ns() < until_ns), {})

    def host_failures(self):
        words = {
            HOST_STALL: ("host", "at a standstill"),
            BROKER_RESTART: ("broker", "gone"),
            BROKER_STALL: ("broker", "there and did not answer"),
        }
        return [
            InfrastructureFailure(*words[mishap.kind], mishap.span[0], min(mishap.span[1], self.now_ns()))
            for mishap in self._mishaps
            if mishap.kind in words and mishap.span[0] <= self.now_ns()
        ]

    def describe_surroundings(self):
        return {**super().describe_surroundings(), "surroundings": list(map(asdict, self.host_failures()))}


def make_plan(campaign_text, seed=1):
    return plan(parse_campaign_text(campaign_text, "unlucky"), SIM_RIG, seed)


def simulate_mishaps(run_plan, *mishaps):
    """Returns the run's history."""
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, UnluckyTestbed(run_plan, mishaps)).run()
    return record.history()


def add_standstills(history, *spans_s):
    """The same history, in which the host also read events late in these times (from, until)."""
    late_ns = [[round(at_s * SECOND) for at_s in span_s] for span_s in spans_s]
    return replace(history, manifest={**history.manifest, "host_lag": {"late_ns": late_ns}})


def judge_mishaps(campaign_text, *mishaps, seed=1):
    """Returns the contents of verdict.json."""
    return verdicts.check_history(simulate_mishaps(make_plan(campaign_text, seed), *mishaps))


def generate_night_text(seed):
    """A short campaign like `soak`, on the default protocols."""
    random = Random(f"night {seed}")
    kinds = random.sample(
        ["cut", "cycle", "split", "isolate", "loss", "blackout", "reset", "cut_mid_write", "delay"], 3
    )
    return f"""
        [campaign]
        name = "night"
        duration_s = {random.choice((16, 20, 30))}
        voters = {random.choice((3, 5, 5))}
        serial_only = {random.choice((0, 0, 1))}
        [workload]
        operations_per_s = {random.choice((2, 4))}
        rumours_per_s = 2
        [nemesis]
        kinds = {kinds}
        every_s = {random.choice(([3.0, 6.0], [8.0, 14.0]))}
        for_s = {random.choice(([1.0, 2.5], [1.0, 7.0]))}
    """


def draw_mishap(random, kind, run_plan):
    """At any instant of the campaign or of its closing phases."""
    at_s = random.uniform(BOOTED_NS / SECOND, run_plan.duration_s + 4.5)
    for_s = random.choice((16, 25) if kind == SLOW_BOOT else (2.1, 3, 8, 14, 30))
    return Mishap(kind, round(at_s, 3), for_s, random.choice(run_plan.boards).name)


# Two long cuts, after each of which a planted bug has time to do its harm.
BUG_CAMPAIGN = """
    [campaign]
    name = "planted"
    duration_s = 18
    voters = 5
    [workload]
    operations_per_s = 2
    rumours_per_s = 2
    [[fault]]
    kind = "cut"
    select = ["b2"]
    at_s = 1
    for_s = 7
    [[fault]]
    kind = "cut"
    select = ["b3"]
    at_s = 10
    for_s = 7
"""

if __name__ == "__main__":  # with a planted bug on PYTHONPATH: prints the verdict for each of these seeds
    for seed in map(int, sys.argv[1:]):
        bug_plan = make_plan(BUG_CAMPAIGN, seed)
        drawn = draw_mishap(Random(seed), KINDS[seed % len(KINDS)], bug_plan)
        print(checkers.overall_verdict(checkers.run_checks(simulate_mishaps(bug_plan, drawn))), drawn)
