"""A violation that a check's file has seen never ends as `valid`, however the file hands it on."""

from dataclasses import replace

import pytest
from brownout import Run, plan, read_campaign, simulate
from brownout.checkers import check_history, invariants
from brownout.history.observation_reports import WITH_MASKS
from sim_runner import SIM_RIG

# Each board counts to 2, and falls back to 1.
PROTOCOL = """
EVENTS = ((200, "counted", "n:u"),)
class Counter:
    kinds = operations = ()
    def __init__(self, node, stored): self.node, self.n = node, 0
    def on_start(self):
        self.node.set_timer("up", 200, lambda: self.count(2))
        self.node.set_timer("down", 600, lambda: self.count(1))
    def count(self, n):
        self.n = n
        self.node.emit(200, (n,))
    def observe(self): return {"n": self.n}
PROTOCOL = Counter
"""
CAMPAIGN = """
campaign = { name = "c", boards = 2, duration_s = 2, protocols = ["counter.py"] }
checks = { file = "rules.py", converge_within_s = 1 }
"""
GROWS, FINE = "grows(run, 'counted', 'n')", "Findings('mine').check('fine')"
# How a file remembers the highest count: its first lines, how it stores `n`, and how it reads that.
MEMORIES = {
    "global": ("top = 0", "global top; top = max(top, n)", "top"),
    "set": ("seen = {0}", "seen.add(n)", "max(seen)"),
    "object": ("class Box: top = 0\nboxes = [Box()]", "boxes[0].top = max(boxes[0].top, n)", "boxes[0].top"),
    "class": ("class Box: top = 0", "Box.top = max(Box.top, n)", "Box.top"),
    "helpers": ("seen = [0]\ndef put(n): seen.append(n)\ndef get(): return max(seen)", "put(n)", "get()"),
}
READERS = {
    "eventually": "def eventually(boards): assert boards['b1']['n'] >= {}",
    "check": "def check(run): return Check('mine', 'invalid' if {} > 1 else 'valid', 'fell')",
}


def simulate_with(folder, rules):
    (folder / "counter.py").write_text(PROTOCOL)
    (folder / "rules.py").write_text(f"from brownout import Check, Findings, grows\n{rules}\n")
    (folder / "c.toml").write_text(CAMPAIGN)
    planned = plan(read_campaign(folder / "c.toml"), SIM_RIG, 1)
    options = {**planned.options, "brownout_observe": {"counter": WITH_MASKS}}
    return simulate(replace(planned, options=options), SIM_RIG).history


def list_doubts(history):
    return [
        f"{one['verdict']} {one['detail']}" for one in check_history(history)["checks"] if one["verdict"] != "valid"
    ]


@pytest.mark.parametrize("memory", MEMORIES)
@pytest.mark.parametrize(("writer", "reader"), [("always", "eventually"), ("always", "check"), ("eventually", "check")])
def test_variable_that_another_copy_reads_is_named(tmp_path, memory, writer, reader):
    head, store, load = MEMORIES[memory]
    rule = f"def {writer}(boards):\n    n = boards['b1']['n']\n    assert n >= 0\n    {store}"
    history = simulate_with(tmp_path, f"{head}\n{rule}\n{READERS[reader].format(load)}")
    (doubt,) = list_doubts(history)
    assert doubt.startswith(f"unknown rules.py: `{reader}` reads")
    if writer == "always":
        as_on_boards = Run(replace(history, manifest={**history.manifest, "rung": "virtual"}))
        assert f"`{reader}` reads" in invariants.check(as_on_boards).detail


METHODS = """
class Rules:
    def __init__(self): self.top = self.low = 0
    def always(self, boards): self.top = max(self.top, boards["b1"]["n"])
    def eventually(self, boards): assert boards["b1"]["n"] >= self.LIMIT
rules = Rules()
always, eventually = rules.always, rules.eventually
"""
CLOSURES = """
def make_rules(top=0, low=0):
    def always(boards): nonlocal top; top = max(top, boards["b1"]["n"])
    return always, lambda boards: boards["b1"]["n"] >= LIMIT
always, eventually = make_rules()
"""


@pytest.mark.parametrize("rules", [METHODS, CLOSURES], ids=["methods", "closures"])
def test_rules_may_share_an_object_if_they_use_separate_parts(tmp_path, rules):
    assert list_doubts(simulate_with(tmp_path, rules.replace("LIMIT", "low"))) == []
    (doubt,) = list_doubts(simulate_with(tmp_path, rules.replace("LIMIT", "top")))
    assert "`eventually` reads a variable" in doubt


def test_constants_caches_and_private_variables_may_stay(tmp_path):
    rules = """
import re
LOW, NAME, calls, squares = 0, re.compile("b."), 0, {}
def square(n): return squares.setdefault(n, n * n)
def always(boards):
    global calls
    calls += 1
    assert all(NAME.match(name) and square(board["n"]) >= LOW for name, board in boards.items())
def eventually(boards):
    assert all(NAME.match(name) and square(board["n"]) > LOW for name, board in boards.items())
"""
    assert list_doubts(simulate_with(tmp_path, rules)) == []


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("def always(boards): yield True; return boards['b1']['n'] != 1", "invalid `always` returned False"),
        ("def always(boards): yield True; return True", None),
        ("def always(boards): boards['b1']['n'] != 1 or Findings('x').wrong('fell')", "unknown rules.py:2: `always`"),
        (f"def check(run): assert {GROWS}; return {FINE}", "unknown rules.py:2: Python takes"),
        (f"def check(run): return {GROWS} and {FINE}", "unknown rules.py:2: Python takes"),
        (f"def check(run): assert all([{GROWS}]); return {FINE}", "unknown rules.py:2: Python takes"),
        (f"def check(run): {GROWS}; return {FINE}", "unknown rules.py:2: the result of `grows`"),
        (f"def check(run): return {FINE} and {GROWS}", "invalid b1 went back"),
        (f"def check(run): seen = {GROWS}; assert seen and seen.verdict == 'invalid'; return {FINE}", None),
    ],
)
def test_result_is_not_lost_on_its_way(tmp_path, rules, expected):
    doubts = list_doubts(simulate_with(tmp_path, rules))
    assert [doubt[: len(expected or doubt)] for doubt in doubts] == ([expected] if expected else [])
