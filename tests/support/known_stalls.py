"""Calibrates downtimes and deadlines: a seed draws the stalls of stalling_protocol.py, with faults, load and mishaps.

The truth of each run is computed from its draw, by no code of the analysis. To print the figures of 300 runs of each
sort: python tests/support/known_stalls.py 300
"""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from dataclasses import asdict
from functools import partial
from pathlib import Path
from random import Random
from statistics import median
from typing import NamedTuple

import simulated_mishaps as unlucky
from brownout import verdicts
from brownout.execution.session import RunSession
from brownout.hardware.transport.host_lag import HostLagMonitor
from brownout.history.path_delays import PathDelay
from brownout.labs.simulated.runs import InMemoryRunRecorder
from sim_runner import SIM_RIG
from simulated_mishaps import SECOND, Mishap

PROTOCOL_FILE = Path(__file__).with_name("stalling_protocol.py")
MANNERS = ("queue", "ignore", "refuse")
STEP_S = 0.01  # a board learns of its stall this late at most
START_S = 0.2  # when the campaign begins, by the simulation's clock; all times here count by that clock
LIMIT_S = 10.0
SOAK_LOAD = "operations_per_s = 0.8\naround_faults_per_s = 2.5"
PROBED_LOAD = "operations_per_s = 0.8\naround_faults_per_s = 5.5"
# Kind -> its keys. One that hits single boards hits b1. The other kinds need sites, an adversary, a backup, a supply
# or users' own firmware.
ON_B1, LASTS = 'select = ["b1"]', "for_s = {for_s}"
FAULTS = {
    **dict.fromkeys(("cut", "cycle", "cut_mid_write", "trap", "isolate", "pause", "unplug"), (ON_B1, LASTS)),
    **dict.fromkeys(("upgrade", "wipe", "bitrot", "full", "worn", "pressure", "link_flap"), (ON_B1, LASTS)),
    **dict.fromkeys(("blackout", "broker_kill", "broker_stall", "roaming", "drop", "hold", "duplicate"), (LASTS,)),
    "reset": (ON_B1,),
    "power_flap": (ON_B1,),
    "split": ('shape = "majority-minority"', LASTS),
    "one_way": ('from = ["b1"]', 'to = ["b2"]', LASTS),
    "loss": ("percent = 20", LASTS),
    "delay": ("ms = 30", LASTS),
    "bandwidth": ("bytes_per_s = 20000", LASTS),
    "skew": (ON_B1, "ms = 500", LASTS),
    "drift": (ON_B1, "ppm = 100000", LASTS),
    "jump": (ON_B1, "ms = 500"),
}
# Under these, no client reaches any board. Their stall comes after the heal, and is the longer of the two outages.
DARK_KINDS = ("blackout", "broker_kill", "broker_stall", "roaming")
# The simulator carries out the others. These are put into the record, as a bench's monitors would.
SLOW_GATEWAY, FLOOD, BROKER_FLOOD = "slow gateway", "flood of the host", "flood of the broker"
MISHAP_KINDS = (*unlucky.KINDS, SLOW_GATEWAY, FLOOD)
STANDSTILL_KINDS = (unlucky.HOST_STALL, unlucky.BROKER_RESTART, unlucky.BROKER_STALL, unlucky.GATEWAY_AWAY)


class Stall(NamedTuple):
    boards: tuple[str, ...]
    manner: str
    at_s: float
    for_s: float


class Draw(NamedTuple):
    board_count: int
    duration_s: float
    load: str
    faults: str
    stalls: list[Stall]
    mishaps: tuple[Mishap, ...] = ()
    kind: str = ""  # of the fault
    quiet_heals: float = 0.0  # nobody would notice a stall during one


class StallingTestbed(unlucky.UnluckyTestbed):
    """The host's standstills pass through the product's own monitor, which decides what the record says of them."""

    def __init__(self, run_plan, draw):
        super().__init__(run_plan, [mishap for mishap in draw.mishaps if mishap.kind in unlucky.KINDS])
        self._drawn_mishaps = draw.mishaps
        for stall in draw.stalls:
            # A board that boots during its stall has a new protocol, so each is told again and again.
            step_count = round(stall.for_s / STEP_S)
            for step in range(step_count + 1):
                tell = partial(self._set_manner, stall.boards, stall.manner if step < step_count else "")
                self.engine.call_at(round((stall.at_s + step * STEP_S) * SECOND), tell)

    def _set_manner(self, names, manner):
        for name in names:
            for protocol in getattr(self.world.boards[name].node, "protocols", ()):
                protocol.manner = manner

    def _list_spans(self, kind):
        return [one.span for one in self._drawn_mishaps if one.kind == kind and one.span[1] <= self.now_ns()]

    def _replay_monitor(self):
        monitor = HostLagMonitor(None, self.now_ns)
        for span in self._list_spans(unlucky.HOST_STALL):
            monitor.record_wakeup(*span, 0)
        return monitor

    def host_failures(self):
        others = [failure for failure in super().host_failures() if failure.what != "host"]
        return [*others, *self._replay_monitor().infrastructure_failures()]

    def describe_surroundings(self):
        facts = super().describe_surroundings()
        floods = self._list_spans(FLOOD) + self._list_spans(BROKER_FLOOD)
        facts["host_lag"] = {
            "late_ns": floods,
            "floods": [[*span, 2700 * (span[1] - span[0]) // SECOND] for span in floods],
            "standstills_ns": self._replay_monitor().list_brief_standstills(),
        }
        facts["surroundings"] += [
            {"what": "broker", "how": "there and did not answer", "from_ns": from_ns, "until_ns": until_ns}
            for from_ns, until_ns in self._list_spans(BROKER_FLOOD)
        ]
        facts["path_delays"] = [
            asdict(PathDelay("east", "proxy and broker", *span, 12, 400.0, 600.0, True, 4.0, 100.0))
            for span in self._list_spans(SLOW_GATEWAY)
        ]
        return facts

    def last_facts(self):
        return {**super().last_facts(), **self.describe_surroundings()}


def make_plan(draw, seed=1):
    text = f"""
        [campaign]
        name = "stalls"
        duration_s = {draw.duration_s}
        voters = {draw.board_count}
        protocols = ["{PROTOCOL_FILE}"]
        [workload]
        {draw.load}
        quiet_heals = {draw.quiet_heals}
        [checks]
        operations_at_least = 1
        progress_within_s = {LIMIT_S}
        unjudged_faults_percent = 50
        lost_boards_at_most = "minority"
        {draw.faults}
    """
    return unlucky.make_plan(text, seed)


def simulate_draw(draw, seed=1):
    """Returns the run's history."""
    run_plan = make_plan(draw, seed)
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, StallingTestbed(run_plan, draw)).run()
    return record.history()


def name_boards(count):
    return tuple(f"b{number}" for number in range(1, count + 1))


def format_fault(kind, at_s, for_s):
    return "\n".join(["[[fault]]", f'kind = "{kind}"', f"at_s = {at_s}", *FAULTS[kind], ""]).format(for_s=for_s)


def draw_load(random):
    rate, probe_rate = random.choice((0.8, 2, 8, 20)), random.choice((0, 2, 5.5, 12))
    return f"operations_per_s = {rate}\naround_faults_per_s = {probe_rate}"


def draw_timeout(random):
    return f"\noperation_timeout_s = {random.choice((0.5, 1, 2, 5, 5, 8))}"


# Downtimes.


def draw_downtime(seed):
    """One fault, and one stall during it or soon after. Every other round through the kinds has PROBED_LOAD."""
    random, kind = Random(f"downtime {seed}"), sorted(FAULTS)[seed % len(FAULTS)]
    board_count = random.choice((3, 3, 5))
    boards = name_boards(board_count)
    load = (draw_load(random) if seed // len(FAULTS) % 2 else PROBED_LOAD) + draw_timeout(random)
    fault_s = 1.0 if kind in DARK_KINDS else round(random.uniform(1, 4), 2) * (LASTS in FAULTS[kind])
    if kind in DARK_KINDS:
        after_s, for_s = fault_s + random.uniform(2.5, 3.5), random.uniform(3.5, 4.5)
    else:
        after_s, for_s = random.uniform(0.5, fault_s + 3), random.uniform(0.3, random.choice((1, 3, 7)))
        if random.random() < 0.25:  # at least one board that the fault has spared goes on
            spared = random.choice(boards[1:])
            others = [board for board in boards if board != spared]
            boards = tuple(random.sample(others, random.randint(1, len(others))))
    stall = Stall(boards, random.choice(MANNERS), round(START_S + 1.5 + after_s, 2), round(for_s, 2))
    duration_s = round(max(stall.at_s + stall.for_s + 1, fault_s + 3), 1)
    return Draw(board_count, duration_s, load, format_fault(kind, 1.5, fault_s), [stall], kind=kind)


def find_true_downtime_ms(draw):
    """The cluster serves as long as any board does."""
    (stall,) = draw.stalls
    return stall.for_s * 1e3 if len(stall.boards) == draw.board_count else 0.0


def measure_downtime(seed):
    """Returns the draw, the stated downtime, and whether the truth lies within its error."""
    draw = draw_downtime(seed)
    (row,) = verdicts.check_history(simulate_draw(draw, seed))["metrics"]["faults"]
    stated = row["during"]["outage"]["log"] or {"ms": 0.0}
    is_right = abs(stated["ms"] - find_true_downtime_ms(draw)) <= stated.get("error_ms", 0) + STEP_S * 1e3
    return draw, stated, is_right


# Onset downtimes.


def draw_onset(seed):
    """One fault under the load of `soak`, and a stall of all boards that begins with that fault or with its heal."""
    kinds = sorted(FAULTS.keys() - set(DARK_KINDS))
    random, kind = Random(f"onset {seed}"), kinds[seed % len(kinds)]
    boards, fault_s = name_boards(random.choice((3, 3, 5))), round(random.uniform(2.5, 4), 2)
    calm = Draw(len(boards), fault_s + 3, SOAK_LOAD, format_fault(kind, 1.5, fault_s), [], kind=kind)

    # A run without the stall shows when the fault acts and ends. Until the stall, the run with it is the same.
    records = simulate_draw(calm, seed).faults
    acting_stage = "proven" if kind in ("cut_mid_write", "trap") else "applied"
    stage = random.choice((acting_stage, "healed"))
    record = next(record for record in records if record.stage == stage)
    edge_ns = record.evidence.get("undone_ns", record.at_ns)
    if (kind, stage) == ("link_flap", "healed"):  # it ends when the link returns for the last time
        edge_ns = max(until_ns for record in records for _, until_ns in record.evidence.get("cuts_ns", ()))
    at_s = edge_ns / SECOND + random.choice((0, random.uniform(0, 0.1)))
    for_s = round(random.choice((random.uniform(0.02, 2), 0.02 * 100 ** random.random())), 2)
    return calm._replace(stalls=[Stall(boards, random.choice(MANNERS), at_s, for_s)])


def measure_onset(seed):
    """Returns the draw, the stated onset downtime, and whether the truth lies within its error."""
    draw = draw_onset(seed)
    (row,) = verdicts.check_history(simulate_draw(draw, seed))["metrics"]["faults"]
    stated, (stall,) = row["onset_downtime"], draw.stalls
    # A board that has queued requests looks at them again only after a step.
    true_ms = stall.for_s * 1e3, (stall.for_s + STEP_S * (stall.manner == "queue")) * 1e3
    error_ms = stated.get("error_ms", 0)
    return draw, stated, true_ms[0] - error_ms <= stated["ms"] <= true_ms[1] + error_ms


# Deadlines.


def draw_mishaps(random, kind, boards):
    """One mishap, or a series of short ones. They begin at 8 s or later."""
    at_s, board = random.uniform(8, 11), random.choice(boards[1:])
    if kind in (*STANDSTILL_KINDS, SLOW_GATEWAY) and random.random() < 0.5:
        for_s = random.uniform(0.8, 1.9) if kind == unlucky.HOST_STALL else random.uniform(2.1, 3)
        period_s = for_s + (random.choice((0.25, 1, 2)) if kind == unlucky.HOST_STALL else random.uniform(4, 6))
        count = random.randint(2, 9 if kind == unlucky.HOST_STALL else 3)
        return tuple(Mishap(kind, round(at_s + index * period_s, 2), round(for_s, 2), board) for index in range(count))
    return (Mishap(kind, round(at_s, 2), random.choice((2.5, 4, 8, 12)), board),)


def list_stopped_spans(mishaps):
    """When the boards could not have worked for their clients, in order."""
    return [(one.at_s, one.at_s + one.for_s) for one in mishaps if one.kind in STANDSTILL_KINDS]


def draw_deadline(seed):
    """All boards stall across the mishaps. Without the standstills, that lasts well beyond the limit, or not as long.

    The margin above the limit is for the wait until a client asks, and for reconnections, which the draw cannot know.
    """
    random, kind = Random(f"deadline {seed}"), MISHAP_KINDS[seed % len(MISHAP_KINDS)]
    boards = name_boards(random.choice((3, 5)))
    mishaps = draw_mishaps(random, kind, boards)
    own_s = random.choice((0, random.uniform(1, LIMIT_S - 0.5), random.uniform(LIMIT_S + 4, LIMIT_S + 7)))
    at_s = random.uniform(4, 7.5)
    until_s = at_s + own_s
    for from_s, stopped_until_s in list_stopped_spans(mishaps):
        until_s += stopped_until_s - from_s if from_s < until_s else 0
    if kind == FLOOD:  # the boards flood their surroundings while they stall
        mishaps = (Mishap(random.choice((FLOOD, BROKER_FLOOD)), at_s + 1, max(3.0, own_s - 1)),)
    stall = Stall(boards, random.choice(MANNERS), round(at_s, 2), round(until_s - at_s, 2))
    load = random.choice((PROBED_LOAD, f"operations_per_s = {random.choice((2, 4, 8))}")) + draw_timeout(random)
    fault_kind = random.choice([kind for kind in sorted(FAULTS) if kind != "bitrot"])  # that may lose the value
    duration_s = round(max(until_s, mishaps[-1].at_s + mishaps[-1].for_s) + 3, 1)
    return Draw(len(boards), duration_s, load, format_fault(fault_kind, 0.5, 1), [stall], mishaps, fault_kind)


def is_beyond_limit(draw):
    (stall,) = draw.stalls
    until_s = stall.at_s + stall.for_s
    spans = list_stopped_spans(draw.mishaps)
    stopped_s = sum(max(0, min(until_s, end_s) - max(stall.at_s, start_s)) for start_s, end_s in spans)
    return stall.for_s - stopped_s > LIMIT_S


def judge_deadline(seed):
    """Returns the draw, and the contents of verdict.json."""
    draw = draw_deadline(seed)
    return draw, verdicts.check_history(simulate_draw(draw, seed))


def print_downtimes(count):
    hits, errors_ms = defaultdict(list), defaultdict(list)
    for seed in range(count):
        draw, stated, is_right = measure_downtime(seed)
        hits[draw.stalls[0].manner].append(is_right)
        if draw.load.startswith(PROBED_LOAD):
            errors_ms[draw.kind].append(stated.get("error_ms", float("inf")))
        if not is_right:
            print(f"seed {seed}: {draw.kind}, {draw.stalls[0]}: {stated}")
    for manner, results in hits.items():
        print(f"{manner}: {sum(results)} of {len(results)} within their error")
    print("median errors in ms:", ", ".join(f"{kind} {median(errors):.0f}" for kind, errors in errors_ms.items()))


def print_onsets(count):
    hits, errors_ms = defaultdict(list), defaultdict(list)
    for seed in range(count):
        draw, stated, is_right = measure_onset(seed)
        hits[draw.stalls[0].manner].append(is_right)
        errors_ms[draw.stalls[0].manner].append(stated.get("error_ms", float("inf")))
        if not is_right:
            print(f"seed {seed}: {draw.kind}, {draw.stalls[0]}: {stated}")
    for manner, results in hits.items():
        error_ms = median(errors_ms[manner])
        print(
            f"onset, {manner}: {sum(results)} of {len(results)} within their error, whose median is {error_ms:.1f} ms"
        )


def print_deadlines(count):
    counts = Counter()
    for seed in range(count):
        draw, document = judge_deadline(seed)
        counts[is_beyond_limit(draw), document["verdict"]] += 1
        if document["verdict"] != ("invalid" if is_beyond_limit(draw) else "valid"):
            details = [check["detail"] for check in document["checks"] if check["verdict"] != "valid"]
            print(f"seed {seed}: {draw.mishaps[0].kind}, {is_beyond_limit(draw)}, {document['verdict']}: {details}")
    for (is_beyond, verdict), run_count in sorted(counts.items()):
        print(f"{'beyond' if is_beyond else 'within'} the limit, {verdict}: {run_count}")


if __name__ == "__main__":
    print_onsets(int(sys.argv[1]))
    print_downtimes(int(sys.argv[1]))
    print_deadlines(int(sys.argv[1]))
