"""Judging `always` by boards' reports finds what the true times show, and nothing else."""

from dataclasses import replace
from functools import cache
from random import Random

import pytest
from brownout import Run, plan, read_campaign, simulate
from brownout.checkers import invariants
from brownout.checkers.analysis.timeline.timebase import MAX_TRANSIT_NS
from brownout.checkers.rule_memory import snapshot_memory
from brownout.history.observation_reports import WITH_MASKS
from brownout.history.types import BOOT_TIMES_KEY
from brownout.protocols.observation_rules import ObservationRules
from sim_runner import SIM_RIG

# Each board leads in the periods that it is given, and reports the truth as an event. Its count may change so often
# that most reports have to wait.
PROTOCOL = """
EVENTS = ((200, "truth", "leads:o"),)


class Turns:
    kinds = operations = ()

    def __init__(self, node, stored):
        self.node, self.leads, self.term, self.count = node, False, 0, 0

    def on_start(self):
        for term, board, from_ms, until_ms in {turns}:
            if board == self.node.board:
                self.node.set_timer("from %d" % from_ms, from_ms, lambda term=term: self.lead(True, term))
                self.node.set_timer("until %d" % from_ms, until_ms, lambda term=term: self.lead(False, term))
        self.beat()

    def lead(self, leads, term):
        self.leads, self.term = leads, term
        self.node.emit(200, (leads,))

    def beat(self):
        self.count += 1
        self.node.set_timer("beat", {beat_ms}, self.beat)

    def observe(self):
        return dict(leads=self.leads, term=self.term, count=self.count)


PROTOCOL = Turns
"""
ONE_LEADER = "def always(boards):\n    assert sum(board['leads'] for board in boards.values()) <= 1\n"
ONE_FOR_EACH_TERM = """
first = {}
def always(boards):
    for name, board in boards.items():
        assert not board["leads"] or first.setdefault(board["term"], name) == name
"""
COUNT_GROWS = """
def has_grown(now, old):
    return now["count"] >= old["count"]
def always(boards, before):
    return all(has_grown(board, before[name]) for name, board in boards.items())
"""
ERROR_NS = MAX_TRANSIT_NS + 3_000_000  # the width of a time's bounds
WAIT_NS = 70_000_000  # which grows by this for a report that had to wait


def judge_as_on_boards(folder, rule, turns, beat_ms, seed=1, faults=""):
    """Returns the simulated run, and its check after each boot's events have been delayed by unknown times."""
    (folder / "turns.py").write_text(PROTOCOL.format(turns=turns, beat_ms=beat_ms))
    (folder / "rule.py").write_text(rule)
    head = '[campaign]\nname = "turns"\nboards = 3\nduration_s = 2.5\nprotocols = ["turns.py"]\n'
    (folder / "turns.toml").write_text(f'fault = [{faults}]\n{head}[checks]\nfile = "rule.py"\n')
    planned = plan(read_campaign(folder / "turns.toml"), SIM_RIG, seed)
    options = {**planned.options, "brownout_observe": {"turns": WITH_MASKS}}
    history = simulate(replace(planned, options=options), SIM_RIG).history
    true_run, random = Run(history), Random(seed)
    least_delay_ns = cache(lambda _board, _boot: random.randrange(MAX_TRANSIT_NS - 5_000_000))

    def delay(event):
        delay_ns = least_delay_ns(event.board, event.boot) + (event.sequence > 1) * random.randrange(200_000_000)
        return replace(event, received_ns=true_run.times.happened_ns(event) + delay_ns)

    manifest = {**history.manifest, "rung": "virtual", BOOT_TIMES_KEY: {}}
    return true_run, invariants.check(Run(replace(history, manifest=manifest, events=list(map(delay, history.events)))))


@pytest.mark.repeats(keep=20)
@pytest.mark.rest
@pytest.mark.parametrize("seed", [*range(24), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(24, 300))])
def test_blurred_clocks_invent_no_violation_and_hide_no_long_one(tmp_path, seed):
    random, beat_ms = Random(seed), (5000, 60, 20)[seed % 3]
    longest_ms = random.choice([-3, -3, 60, 115, 280])
    turns = [(turn, 1 + turn % 3, 400 * turn, 400 * turn + 400 - random.randrange(3, 30)) for turn in range(1, 5)]
    late = random.randrange(3)
    turns[late] = (*turns[late][:3], turns[late + 1][2] + longest_ms)
    run, check = judge_as_on_boards(tmp_path, ONE_LEADER, turns, beat_ms, seed)
    changes = sorted((run.times.happened_ns(event), event.fields["leads"]) for event in run.of("truth"))
    overlap_ns = max(
        (
            end - start
            for (_, a), (start, b), (end, _) in zip(changes, changes[1:], changes[2:], strict=False)
            if a and b
        ),
        default=0,
    )
    assert len(changes) == 8 and check.tested
    if "violation" not in run.manifest.observed:
        assert check.verdict == "valid" and "too close to tell" in check.detail
    if overlap_ns > 2 * (ERROR_NS + WAIT_NS * (beat_ms < 50)):
        assert check.verdict == "invalid"


@pytest.mark.rest
@pytest.mark.parametrize(("second_term", "verdict"), [(1, "invalid"), (2, "valid")])
@pytest.mark.parametrize(("second_from_ms", "beat_ms"), [(1300, 100), (910, 100), (1300, 20)])
def test_rule_keeps_its_memory(tmp_path, second_from_ms, beat_ms, second_term, verdict):
    rule = ONE_FOR_EACH_TERM.replace("assert", "assert board['count'] >= 0\n        assert")
    turns = [(1, 1, 900, 905), (second_term, 2, second_from_ms, 1500)]
    if beat_ms < 50:  # so short a turn would not be reported
        turns[0] = (1, 1, 900, 1100)
    assert judge_as_on_boards(tmp_path, rule, turns, beat_ms)[1].verdict == verdict


@pytest.mark.parametrize("seed", range(4))
def test_rule_that_remembers_an_order_convicts_no_quick_turns(tmp_path, seed):
    rule = """
last = [0]
def always(boards, before):
    for name, board in boards.items():
        if board["term"] != before[name]["term"]:
            expected, last[0] = last[0] + 1, board["term"]
            assert expected in (1, board["term"]), "out of turn"
"""
    turns = [(term, 1 + term % 3, 300 + 12 * term, 305 + 12 * term) for term in range(1, 13)]
    run, check = judge_as_on_boards(tmp_path, rule, turns, 5000, seed)
    assert "violation" not in run.manifest.observed and check.verdict != "invalid"


@pytest.mark.parametrize(("kind", "verdict"), [("cut", "invalid"), ("pause", "valid")])
def test_rule_about_one_board_needs_no_quiet_moment(tmp_path, kind, verdict):
    fault = f'{{ kind = "{kind}", select = ["b2"], at_s = 1.5, for_s = 0.3 }}'
    assert judge_as_on_boards(tmp_path, COUNT_GROWS, [], 20, faults=fault)[1].verdict == verdict


@pytest.mark.parametrize(
    ("kind", "until_ms", "verdict"), [("pause", 600, "valid"), ("pause", 2300, "invalid"), ("cut", 2300, "valid")]
)
def test_stopped_leader_is_not_accused(tmp_path, kind, until_ms, verdict):
    fault = f'{{ kind = "{kind}", select = ["b1"], at_s = 0.3, for_s = 1.2 }}'
    turns = [(1, 1, 100, until_ms), (2, 2, 700, 2400)]
    assert judge_as_on_boards(tmp_path, ONE_LEADER, turns, 5000, faults=fault)[1].verdict == verdict


def test_contradiction_counts_whichever_report_reveals_it(tmp_path):
    rule = """
terms = set()
def always(boards):
    terms.update(board["term"] for board in boards.values() if board["leads"])
    assert len(terms) < 2
"""
    turns = [(1, 1, 900, 902), (2, 1, 904, 1500), (3, 2, 900, 902), (4, 2, 904, 1500)]
    assert judge_as_on_boards(tmp_path, rule, turns, 5000)[1].verdict == "invalid"


@pytest.mark.parametrize("own_check", ["", "import brownout\ncheck = lambda run: brownout.Findings('own').check('ok')"])
def test_rule_is_untested_if_a_value_was_ever_too_large(tmp_path, own_check):
    rule = f"def always(boards):\n    assert not any(board['term'] for board in boards.values())\n{own_check}"
    run, check = judge_as_on_boards(tmp_path, rule, [("long" * 100, 1, 2300, 2400)], 100)
    assert "violation" in run.manifest.observed
    assert not check.tested and "too large" in check.detail


# A place in which a rule can keep a set -> whether Brownout can look into it.
MEMORIES = {
    "seen = set()\ndef always(boards): seen.update(boards)": True,
    "seen = {}\ndef note(boards): seen.update(boards)\ndef always(boards, before): note(boards)": True,
    "def always(boards, before, seen=set()): seen.update(boards)": True,
    "def always(boards): always.seen.update(boards)\nalways.seen = set()": True,
    "def make(seen): return lambda boards: seen.update(boards)\nalways = make(set())": True,
    "class Notes: seen = set()\ndef always(boards): Notes.seen.update(boards)": False,
    "note = set().update\ndef always(boards): note(boards)": False,
    "import types\nown = types.SimpleNamespace(seen=set())\ndef always(boards): own.seen.update(boards)": False,
}


@pytest.mark.parametrize("source", MEMORIES)
def test_orders_merge_only_if_the_rule_surely_remembers_the_same(source):
    def snapshot_after(*names):
        rules = ObservationRules("rule.py", source)
        for name in names:
            rules.always({name: {}}, {})
        return snapshot_memory(rules.always, rules.file)

    assert snapshot_after("b1", "b2") != snapshot_after("b1", "b3")
    assert (snapshot_after("b1", "b2") == snapshot_after("b2", "b1")) == MEMORIES[source]


@pytest.mark.parametrize(("overlap_ms", "verdict"), [(-30, "valid"), (250, "invalid")])
def test_clock_fault_blurs_no_times_once_it_is_over(tmp_path, overlap_ms, verdict):
    fault = '{ kind = "drift", select = "all", ppm = -500000, at_s = 0.1, for_s = 0.2 }'
    turns = [(1, 1, 1300, 1700 + overlap_ms), (2, 2, 1700, 2200)]
    assert judge_as_on_boards(tmp_path, ONE_LEADER, turns, 60, faults=fault)[1].verdict == verdict
