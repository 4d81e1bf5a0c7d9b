"""Proven means that it happened, for as long as recorded: every kind of fault, alone and overlapping another.

The judge is the simulator's own state (true_faults.py). A new kind is drawn by itself, and judged by its columns.
"""

from __future__ import annotations

import os
from random import Random

import pytest
from brownout.checkers.analysis.timeline.run_index import RunIndex
from brownout.config.faults import kinds
from brownout.history.types import NOTHING_TO_ACT_ON, UNDONE_NS, FaultStage
from generated_faults import SIM_KINDS, draw_fault, protocols_for, sites_for
from sim_runner import parse_schedule
from thoroughness import IS_LONG_RUN
from true_faults import SAMPLE_NS, WatchedTestbed, watch_run

pytestmark = pytest.mark.rest

BOARDS = ["b1", "b2", "b3", "b4"]
FIRST_SEED = int(os.environ.get("BROWNOUT_FIRST_SEED", "1"))
SLACK_NS = 3 * 10_000_000 + SAMPLE_NS  # a switch takes 10 ms, and may have to wait for those of other faults
BOOT_NS = 240_000_000  # a fault that restarts boards is healed once they have booted, or another keeps them from it
STATES_OF_A_BOOT = ("halted", "paused", "behaviour", "full heap", "no node")
COUNTS = {
    "no node",
    "starts",
    "resets",
    "traps",
    "torn writes",
    "wipes",
    "flips",
    "upgrades",
    "failed writes",
    "failed allocations",
}


def generate_campaign(names, seed):
    """The first fault lasts 1.6 s. The second hits one of its boards, and begins before, with or after it."""
    random = Random(f"{names} {seed}")
    # Only a journal that has filled a block can rot.
    rate = 60 if any(kinds.KINDS[name].damages_flash and kinds.KINDS[name].power_effect for name in names) else 15
    duration_s = 7 if set(names) & set(kinds.SUPPLY_KINDS) else 4.3  # a sag may be repeated
    text = f"[campaign]\nname = 'true'\nduration_s = {duration_s}\nvoters = {len(BOARDS)}\n"
    text += f"protocols = {protocols_for(names, ['membership', 'gossip', 'vote'])}\n"
    text += f"[workload]\nclients = 2\noperations_per_s = {rate}\nfull_s = 3.5\n{sites_for(random, names, BOARDS)}"
    times = [
        (1.2, 1.6),
        (random.choice((1.0, 1.2, 1.3, 1.9, round(random.uniform(1, 3), 3))), random.choice((0.4, 1.2))),
    ]
    for name, (at_s, for_s) in zip(names, times, strict=False):
        boards = ["b2", *random.choice(([], [], [] if kinds.KINDS[name].journal_effect else ["b3"]))]  # a quorum stays
        others = [board for board in BOARDS if board not in boards]
        text += f"[[fault]]\nat_s = {at_s}\n{draw_fault(random, name, boards, others, for_s)}\n"
    return parse_schedule(text)


class Claim:
    """What the record of one fault says, and which of the simulator's facts that is about."""

    def __init__(self, run, outage):
        self.id, self.kind, self.boards = outage.fault, kinds.KINDS[outage.kind], outage.applied.boards
        planned, self.records = run.planned_faults[self.id], run.fault_records[self.id]
        self.parameters, self.for_ns = planned["parameters"], int(planned["for_s"] * 1e9)
        self.planned_ns, self.applied_ns, self.from_ns = self.records[0].at_ns, outage.applied.at_ns, outage.from_ns
        self.healed_ns, self.until_ns = outage.until_ns, run.undone_ns(outage)
        proof_ns = next(record.at_ns for record in self.records if record.stage in ("proven", "unproven"))
        self.sites = [site for site, _ in run.history.plan.get("sites", {"boards": [("", ())]})["boards"]]
        self.is_halt = self.parameters.get("action") == "halt"
        if self.kind.handler == kinds.MALICIOUS:  # the boards are told after it is recorded as applied
            self.from_ns = proof_ns
        # These are proven as they end. Then a clock waits for the time, or a board restarts.
        if self.kind.handler == kinds.CONDITION and not self.kind.power_effect:
            self.until_ns = proof_ns if self.kind.has_duration else run.ended_ns

    def states(self):
        """(what, of whom, the values that agree with the fault) for each state that it claims while it lasts."""
        kind, parameters = self.kind, self.parameters
        if kind.handler == kinds.LINKS:
            return [("rule", self.id, bool)]
        if kind.handler == kinds.BROKER:
            is_right = (lambda state: state == "dead") if kind.loses_sessions else bool
            return [("broker", site, is_right) for site in self.sites]
        if kind.handler == kinds.SITES and not kind.takes_route:
            return [("bridge", "", bool)]
        if kind.handler == kinds.SITES and kind.stops_broker:
            return [("broker", parameters["site"], lambda state: state == "dead")]
        if kind.handler == kinds.SITES:
            return [("uplink", f"{parameters['site']} {board}", bool) for board in self.boards]
        return [(what, board, is_right) for what, is_right in self._board_states() for board in self.boards]

    def _board_states(self):
        kind = self.kind
        if kind.handler == kinds.MALICIOUS:
            return [("behaviour", lambda behaviour: behaviour == 1 + kinds.BYZANTINE_KINDS.index(kind.name))]
        if kind.handler == kinds.SUPPLY:
            return [("missing volts", bool), ("off", None)]
        if kind.clock_effect:  # iter_wrong_clocks adds these up
            return [("ppm" if kind.clock_effect == kinds.RUNS_OFF else "ahead ms", None)]
        if self.is_halt:
            return [("halted", bool)]
        if kind.power_effect:
            return [("off", bool if kind.has_duration and self.parameters.get("board") != "running" else None)]
        what = {"serial": "unplugged", "storage": "failing flash", "memory": "full heap"}.get(kind.group)
        assert what or kind.freezes_boards, f"say here which of the simulator's states a fault {kind.name} changes"
        return [(what or "paused", bool)]

    def counts(self):
        """(what, how many) that must have happened to each board."""
        kind = self.kind
        conditions = {
            ("traps", 1): kind.handler == kinds.TRAP,
            ("torn writes", 1): kind.interrupts_write,
            ("resets", 1): kind.handler == kinds.POWER and not kind.has_duration and not kind.is_intermittent,
            ("starts", 1): kind.handler == kinds.POWER and not kind.has_duration,
            ("wipes", 1): kind.journal_effect == kinds.JOURNAL_LOST and not kind.damages_flash,
            ("flips", self.parameters.get("bits")): "bits" in self.parameters,
            ("upgrades", 1): kind.handler == kinds.UPGRADE,
            ("failed writes", 1): kind.group == "storage" and not kind.power_effect,
            ("failed allocations", 1): kind.group == "memory",
        }
        return [count for count, applies in conditions.items() if applies]

    def span(self, name):
        """The time in which the record says that the fault held this board, broker or rule."""
        evidence = self.records[-1].evidence.get(name)
        until_ns = self.until_ns
        if isinstance(evidence, dict) and UNDONE_NS in evidence:
            until_ns = min(until_ns, evidence[UNDONE_NS])
        elif self.kind.handler == kinds.RESTORE:  # it goes on while the board gets its state back
            until_ns = self.applied_ns + self.for_ns
        elif self.kind.power_effect:
            until_ns -= BOOT_NS
        return self.from_ns + SLACK_NS, until_ns - SLACK_NS


def iter_unkept_claims(claim, truth):
    for what, least in claim.counts():
        for board in claim.boards:
            before, after = (
                truth.value_at(what, board, at_ns) for at_ns in (claim.planned_ns - 1, claim.healed_ns + SAMPLE_NS)
            )
            if (after if what == "upgrades" else after - before) < least:  # there is only one next release
                yield f"{after - before} {what} of {board}"
    for what, name, is_right in claim.states():
        spans = [span for record in claim.records for span in record.evidence.get("cuts_ns", ())]
        if claim.kind.handler == kinds.SUPPLY:
            lowest = max(truth.values_between(what, name, claim.from_ns, claim.until_ns))
            if is_right and lowest < round(3.3 - claim.parameters["to_v"], 3):
                yield f"the supply of {name} fell by only {lowest} V"
            continue
        for from_ns, until_ns in [(start + SAMPLE_NS, end - 1) for start, end in spans] or [claim.span(name)]:
            lapse_ns = is_right and find_lapse_ns(truth, what, name, is_right, from_ns, until_ns)
            if what == "off" and lapse_ns and lapse_ns > claim.from_ns + claim.for_ns:  # a board's boot may take long
                backs_ns = [find_lapse_ns(truth, "no node", board, bool, lapse_ns, until_ns) for board in claim.boards]
                lapse_ns = all(backs_ns) and max(backs_ns)
            if lapse_ns:
                yield f"{what} {name} did not hold at {lapse_ns / 1e9:.3f} s"
    last_evidence = claim.records[-1].evidence
    was_restarted = all(UNDONE_NS in last_evidence.get(board, ()) for board in claim.boards) and all(
        truth.value_at("starts", board, claim.until_ns + SLACK_NS) > truth.value_at("starts", board, claim.planned_ns)
        or truth.value_at("off", board, claim.until_ns + SLACK_NS)
        for board in claim.boards
    )
    if claim.until_ns - claim.applied_ns < claim.for_ns and not (claim.boards and was_restarted):
        yield f"it lasted only {(claim.until_ns - claim.applied_ns) / 1e9:.3f} s"


def find_lapse_ns(truth, what, name, is_right, from_ns, until_ns):
    """The first time at which the state was wrong. A board that does not run has no state of its own."""
    changes = (change for state in (what, "off", "no node") for change in truth.changes.get((state, name), ()))
    for at_ns in sorted(at_ns for at_ns in (from_ns, *(at_ns for at_ns, _ in changes)) if from_ns <= at_ns <= until_ns):
        is_gone = what in STATES_OF_A_BOOT and any(truth.value_at(state, name, at_ns) for state in ("off", "no node"))
        if not is_right(truth.value_at(what, name, at_ns)) and not is_gone:
            return at_ns
    return None


def iter_unclaimed_states(claims, truth, zero_ns, ended_ns):
    """Whatever is not normal lies within the record of a fault that is about it."""
    for (what, name), changes in list(truth.changes.items()):
        owners = [claim for claim in claims if any(state[:2] == (what, name) for state in claim.states())]
        periods = zip(changes, [*changes[1:], (ended_ns, 0)], strict=True)
        for (from_ns, value), (until_ns, _) in periods if what not in COUNTS else ():
            for at_ns in range(max(from_ns, zero_ns), until_ns, SAMPLE_NS) if value else ():
                if not any(claim.planned_ns <= at_ns <= claim.until_ns + SLACK_NS for claim in owners):
                    yield f"{what} {name} at {at_ns / 1e9:.3f} s, without a fault"
                    break


def iter_wrong_clocks(claims, truth):
    """At each fault's beginning and end, a clock is off by the sum of the faults that are in force."""
    clock_claims = [claim for claim in claims if claim.kind.clock_effect]
    edges_ns = [edge_ns for claim in clock_claims for edge_ns in (claim.from_ns, claim.until_ns)]
    times_ns = (edge_ns + 2 * SAMPLE_NS for edge_ns in edges_ns)
    for at_ns in (at_ns for at_ns in times_ns if not any(0 <= at_ns - edge_ns < SAMPLE_NS for edge_ns in edges_ns)):
        for board in BOARDS:
            current = [
                claim
                for claim in clock_claims
                if board in claim.boards
                and claim.from_ns <= at_ns
                and (at_ns < claim.until_ns or not claim.kind.has_duration)
            ]
            for what, key in (("ppm", "ppm"), ("ahead ms", "ms")):
                if truth.value_at(what, board, at_ns) != sum(claim.parameters.get(key, 0) for claim in current):
                    yield f"{what} of {board} is {truth.value_at(what, board, at_ns)} at {at_ns / 1e9:.3f} s"


def has_surely_happened(claim, claims, truth):
    """Whether something happened to each of its boards that only this fault can have done."""
    own_counts = set(claim.counts()) - {count for other in claims if other is not claim for count in other.counts()}
    return bool(own_counts - {("starts", 1)}) and not any(iter_unkept_claims(claim, truth))


def find_problems(names, seed, testbed_class=WatchedTestbed):
    """Returns what is untrue in the run's record, and how many of its faults are proven."""
    history, truth = watch_run(generate_campaign(names, seed), seed, testbed_class)
    run = RunIndex(history)
    claims = [Claim(run, outage) for outage in run.outages]
    problems = [f"left to the final healing: {repair}" for repair in truth.repairs]
    problems += [
        f"{record.id} is unproven: {record.evidence}"
        for record in history.faults
        if record.stage is FaultStage.UNPROVEN and NOTHING_TO_ACT_ON not in record.evidence
    ]
    for claim in claims:
        if claim.id in run.effective:
            problems += [f"{claim.id} is proven, but {problem}" for problem in iter_unkept_claims(claim, truth)]
        elif has_surely_happened(claim, claims, truth):
            problems.append(f"{claim.id} has happened, but is unproven")
    problems += [*iter_unclaimed_states(claims, truth, run.zero_ns, run.ended_ns), *iter_wrong_clocks(claims, truth)]
    return [f"{names}, seed {seed}: {problem}" for problem in problems], len(run.effective)


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("name", SIM_KINDS)
def test_fault_alone_is_proven_and_true(name):
    assert find_problems((name,), FIRST_SEED) == ([], 1)


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("name", SIM_KINDS)
def test_overlapping_faults_are_true(name):
    """With its own kind, and with another; a long run tries all others."""
    others = SIM_KINDS if IS_LONG_RUN else (name, Random(name).choice(SIM_KINDS))
    results = [find_problems((name, other), FIRST_SEED) for other in others]
    assert [problem for problems, _ in results for problem in problems] == []
    assert sum(proven_count for _, proven_count in results) >= len(others)


class ImpatientBrokerTestbed(WatchedTestbed):
    """Its broker comes back for a moment, which no poll sees."""

    def __init__(self, run_plan):
        super().__init__(run_plan)
        self.engine.call_at(2_000_000_000, self.world.network.start_broker)
        self.engine.call_at(2_100_000_000, self.world.network.kill_broker)


def test_lapse_that_the_record_hides_is_found():
    problems, proven_count = find_problems(("broker_kill",), 1, ImpatientBrokerTestbed)
    assert proven_count == 1 and len(problems) == 1 and "f01 is proven, but broker  did not hold" in problems[0]
