"""A violation that a check's file has seen never ends as `valid`, however the file hands it on."""

import base64
import importlib
import pickle
import zlib
from dataclasses import replace
from random import Random

import pytest
from brownout import Run, plan, read_campaign, simulate
from brownout.checkers import custom, eventually, invariants
from brownout.history.observation_reports import WITH_MASKS
from brownout.history.rule_calls import RuleCallLog, iter_logged_calls
from brownout.verdicts import check_history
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
SHARED_FINDINGS = "found = Findings('mine')\ndef check(run): return found.check('fine')\n"
# How a file remembers the highest count: its first lines, how it stores `n`, and how it reads that.
MEMORIES = {
    "global": ("top = 0", "global top; top = max(top, n)", "top"),
    "set": ("seen = {0}", "seen.add(n)", "max(seen)"),
    "object": ("class Box: top = 0\nboxes = [Box()]", "boxes[0].top = max(boxes[0].top, n)", "boxes[0].top"),
    "class": ("class Box: top = 0", "Box.top = max(Box.top, n)", "Box.top"),
    "helpers": ("seen = [0]\ndef put(n): seen.append(n)\ndef get(): return max(seen)", "put(n)", "get()"),
    "common helper": ("top = 0\ndef note(n): global top; top = max(top, n); return top", "note(n)", "note(0)"),
    "default": ("def seen(all=[0]): return all", "seen().append(n)", "max(seen())"),
    "keyword": ("def seen(*, all=[0]): return all", "seen().append(n)", "max(seen())"),
    "cached": ("import functools\n@functools.cache\ndef seen(): return [0]\nseen()", "seen().append(n)", "max(seen())"),
    "slots": ("class Box: __slots__ = ['top']\nbox = Box(); box.top = 0", "box.top = max(box.top, n)", "box.top"),
    "dataclass": (
        "import dataclasses\n@dataclasses.dataclass\nclass Box: top: int\nbox = Box(0)",
        "box.top |= n & 2",
        "box.top",
    ),
    "bound": ("seen = {0}\nput = seen.add", "put(n)", "max(seen)"),
    "keys": ("seen = {'0': None}", "seen[str(n)] = None", "int(max(seen))"),
    "bytes": ("top = bytearray(1)", "top[0] = max(top[0], n)", "top[0]"),
    "attribute": ("def box(): pass", "box.top = max(getattr(box, 'top', 0), n)", "getattr(box, 'top', 0)"),
    "by name": ("top = 0", "globals()['top'] = max(globals()['top'], n)", "globals()['top']"),
}
WRITERS = {
    "always": "def always(boards): n = boards['b1']['n']; assert n >= 0; {}",
    "eventually": "def eventually(boards): n = boards['b1']['n']; assert n >= 0; {}",
    "series": "@series\ndef count(boards): n = boards['b1']['n']; {}; return n",
}
READERS = {
    "eventually": "def eventually(boards): assert {} == LIMIT, 'fell'",
    "check": "def check(run): return Check('mine', 'valid' if {} == LIMIT else 'invalid', 'fell')",
}


def simulate_with(folder, rules, faults="", seed=1):
    (folder / "counter.py").write_text(PROTOCOL)
    (folder / "rules.py").write_text(f"from brownout import Check, Findings, grows, metric, series\n{rules}\n")
    (folder / "c.toml").write_text(f"{CAMPAIGN}fault = [{faults}]")
    planned = plan(read_campaign(folder / "c.toml"), SIM_RIG, seed)
    options = {**planned.options, "brownout_observe": {"counter": WITH_MASKS}}
    return simulate(replace(planned, options=options), SIM_RIG).history


def list_doubts(history):
    return [
        f"{one['verdict']} {one['detail']}" for one in check_history(history)["checks"] if one["verdict"] != "valid"
    ]


def share(memory, writer, reader, limit):
    head, store, load = MEMORIES[memory]
    return f"LIMIT = {limit}\n{head}\n{WRITERS[writer].format(store)}\n{READERS[reader].format(load)}"


@pytest.mark.repeats(keep=17)
@pytest.mark.rest
@pytest.mark.parametrize(
    ("memory", "writer", "reader"),
    [
        *((memory, "always", reader) for memory in MEMORIES for reader in READERS),
        *(
            ("common helper", *pair)
            for pair in [("eventually", "check"), ("series", "check"), ("series", "eventually")]
        ),
    ],
)
def test_function_sees_what_another_has_stored(tmp_path, memory, writer, reader):
    assert list_doubts(simulate_with(tmp_path, share(memory, writer, reader, limit=2))) == []
    (doubt,) = list_doubts(simulate_with(tmp_path, share(memory, writer, reader, limit=0)))
    assert doubt.startswith("invalid fell")


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(("limit", "verdict"), [(2, "valid"), (0, "unknown"), (7, "invalid")])
def test_on_boards_a_violation_is_certain_only_without_the_variables(tmp_path, reader, limit, verdict):
    history = simulate_with(tmp_path, share("common helper", "always", reader, limit))
    run = Run(replace(history, manifest={**history.manifest, "rung": "virtual"}))
    source = run.plan.sources["rules.py"]
    assert (custom.check(run, "rules.py", source) if reader == "check" else eventually.check(run)).verdict == verdict


@pytest.mark.parametrize("reader", READERS)
def test_run_whose_calls_could_not_be_kept_is_unknown(tmp_path, reader):
    history = simulate_with(tmp_path, share("set", "always", reader, limit=0))
    history.manifest["observed"]["calls"] = None
    (doubt,) = list_doubts(history)
    assert doubt.startswith("unknown the functions of rules.py share variables")


@pytest.mark.parametrize("writer", [WRITERS["series"], "def until(boards): n = boards['b1']['n']; {}"])
@pytest.mark.parametrize(("slack", "verdicts"), [(0, ["invalid", "unknown"]), (1, ["valid", "valid"])])
def test_always_that_reads_what_a_measure_has_stored(tmp_path, writer, slack, verdicts):
    always = f"def always(boards): assert boards['b1']['n'] + {slack} >= max(seen)"
    history = simulate_with(tmp_path, f"seen = [0]\n{writer.format('seen.append(n)')}\n{always}")
    as_on_boards = replace(history, manifest={**history.manifest, "rung": "virtual"})
    assert [invariants.check(Run(one)).verdict for one in (history, as_on_boards)] == verdicts


def test_variable_of_a_module_that_the_caller_has_loaded_is_not_filled_twice(tmp_path, monkeypatch):
    (tmp_path / "counts_of_b1.py").write_text("seen = []")
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("counts_of_b1")
    rules = """
from counts_of_b1 import seen
def always(boards): seen.append(boards["b1"]["n"] > 0); assert boards
def check(run): return Check("mine", "valid" if seen and seen == sorted(seen) else "invalid", "began again")
"""
    assert list_doubts(simulate_with(tmp_path, rules)) == []


@pytest.mark.parametrize(("at_s", "is_named"), [(0.4, False), (1.2, True)], ids=["other board changes", "all is quiet"])
def test_restart_that_always_could_not_notice_is_named(tmp_path, at_s, is_named):
    history = simulate_with(
        tmp_path, "def always(boards): assert boards", f'{{ kind = "cut", at_s = {at_s}, for_s = 0.4 }}'
    )
    for one in (history, replace(history, manifest={**history.manifest, "rung": "virtual"})):
        assert ("at 1 restart it was not called" in invariants.check(Run(one)).detail) == is_named


@pytest.mark.parametrize(
    ("head", "inside", "seen"),
    [("import notes", "", "notes.seen"), ("from notes import seen", "", "seen"), ("", "import notes;", "notes.seen")],
)
def test_variable_of_the_users_module_lasts_for_one_run(tmp_path, monkeypatch, head, inside, seen):
    (tmp_path / "notes.py").write_text("seen = []")
    monkeypatch.syspath_prepend(tmp_path)
    rules = f"""
{head}
def always(boards): {inside} {seen}.append(boards["b1"]["n"]); assert boards
def check(run): {inside} return Check("mine", "valid", "", metrics={{"calls": len({seen}) if {seen} else 0}})
"""
    for run in [Run(simulate_with(tmp_path, rules)) for _ in range(2)]:
        result = custom.check(run, "rules.py", run.plan.sources["rules.py"])
        assert result.metrics["calls"] == run.manifest.observed["changes"] > 0


def test_check_that_cannot_run_twice_still_sees_the_rules_variables(tmp_path):
    rules = """
seen, calls = [], []
def always(boards): seen.append(boards["b1"]["n"]); assert boards
def check(run):
    seen.append(0), calls.append(run.boards)
    if len(calls) > 1: return Check("mine", "invalid", "twice")
    return Check("mine", "invalid" if max(seen) > 1 else "valid", "too high")
"""
    (doubt,) = list_doubts(simulate_with(tmp_path, rules))
    assert doubt.startswith("unknown") and "too high" in doubt


def test_eventually_remembers_stretches_that_are_too_short_to_be_judged(tmp_path):
    rules = "sizes = set()\ndef eventually(boards): sizes.add(len(boards)); assert sizes == {2}, 'was alone'"
    assert list_doubts(simulate_with(tmp_path, rules)) == []
    (doubt,) = list_doubts(simulate_with(tmp_path, rules, '{ kind = "cut", at_s = 0.3, for_s = 0.3 }'))
    assert doubt.startswith("invalid was alone")


def test_always_that_waits_for_eventually_is_unknown(tmp_path):
    rules = """
seen = {0}
def eventually(boards): seen.add(boards["b1"]["n"]); assert boards
def always(boards): assert boards["b1"]["n"] >= max(seen)
"""
    (doubt,) = list_doubts(simulate_with(tmp_path, rules))
    assert doubt.startswith("unknown rules.py: `always` depends on a variable that `eventually` changes")


@pytest.mark.parametrize(("counts", "verdicts"), [("0, 1, 2", []), ("1,", ["unknown"]), ("3, 2", ["invalid"])])
def test_check_that_fills_the_variables_may_expect_them_empty(tmp_path, counts, verdicts):
    rules = f"""
seen = [0]
def is_highest(n): seen.append(n); return n == max(seen)
def always(boards): assert is_highest(boards["b1"]["n"]) or boards["b1"]["n"] == 1
def check(run): return Check("mine", "valid" if all(map(is_highest, ({counts}))) else "invalid", "fell")
"""
    assert [doubt.split()[0] for doubt in list_doubts(simulate_with(tmp_path, rules))] == verdicts


@pytest.mark.parametrize("seed", range(6))
def test_repeated_calls_are_those_of_the_simulator(tmp_path, seed):
    rules = """
import zlib
calls, sums = [], []
def always(boards, before): calls.append(repr((boards, before))); assert boards
@series(every_s=0.3)
def sampled(boards): calls.append(repr(boards)); return 1
@metric
def live(boards): sums.append(zlib.crc32(repr(calls).encode())); return sums[0]
def check(run): return Check("mine", "valid", "", metrics={"repeated": sums[0]})
"""
    random = Random(seed)
    kind = random.choice(["cut", "pause", "blackout"])
    fault = f'{{ kind = "{kind}", at_s = {random.uniform(0.1, 0.9):.2f}, for_s = 0.4 }}'
    run = Run(simulate_with(tmp_path, rules, fault, seed))
    result = custom.check(run, "rules.py", run.plan.sources["rules.py"])
    assert result.metrics["repeated"] == run.manifest.observed["values"]["live"]


@pytest.mark.parametrize(("statement", "verdict"), [("assert LIMITS", "valid"), ("LIMITS.append(1)", "unknown")])
def test_too_many_calls_matter_only_if_they_change_a_variable(statement, verdict, tmp_path, monkeypatch):
    monkeypatch.setattr("brownout.labs.simulated.rule_judge.RuleCallLog", lambda: RuleCallLog(max_characters=1))
    rules = f"LIMITS = [2]\ndef always(boards): {statement}\ndef check(run): assert LIMITS and run.boards\n"
    run = Run(simulate_with(tmp_path, rules))
    assert custom.check(run, "rules.py", rules).verdict == verdict


def test_log_of_calls_is_whole_or_missing():
    calls = [(at_ns, "always", [{"b1": {"n": [at_ns, b"x", {1.5}, frozenset(), (None,)]}}]) for at_ns in range(2500)]
    whole, small, odd = RuleCallLog(), RuleCallLog(max_characters=100), RuleCallLog()
    for call in calls:
        whole.append(*call)
        small.append(*call)
    odd.append(0, "always", [{"b1": {"n": {object(): 1}}}])
    assert list(iter_logged_calls(whole.finish())) == calls
    assert small.finish() is odd.finish() is None
    with pytest.raises(pickle.UnpicklingError):
        list(iter_logged_calls([base64.b64encode(zlib.compress(pickle.dumps([len])))]))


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
def test_rules_may_share_an_object(tmp_path, rules):
    assert list_doubts(simulate_with(tmp_path, rules.replace("LIMIT", "low"))) == []
    (doubt,) = list_doubts(simulate_with(tmp_path, rules.replace("LIMIT", "top")))
    assert doubt.startswith("invalid")


@pytest.mark.parametrize(("limit", "doubts"), [(2, []), (1, ["invalid too high"])])
def test_rule_and_check_may_be_methods_of_one_object(tmp_path, limit, doubts):
    rules = f"""
class Rules:
    top, found = 0, Findings("mine")
    def always(self, boards): self.top = max(self.top, boards["b1"]["n"])
    def check(self, run):
        if self.top > {limit}: self.found.wrong("too high")
        return self.found.check("fine")
rules = Rules()
always, check = rules.always, rules.check
"""
    assert list_doubts(simulate_with(tmp_path, rules)) == doubts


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
        (f"{SHARED_FINDINGS}def always(boards): boards['b1']['n'] != 1 or found.wrong('fell')", "invalid fell"),
        (f"{SHARED_FINDINGS}def always(boards): boards['b1']['n'] != 7 or found.wrong('fell')", None),
        ("n: int = 1\ndef always(boards: NotDefined): assert __annotations__['n'] is not int, 'int'", "invalid int"),
        (f"def check(run): assert {GROWS}; return {FINE}", "unknown rules.py:2: Python takes"),
        (f"def check(run): return {GROWS} and {FINE}", "unknown rules.py:2: Python takes"),
        (f"def check(run): assert all([{GROWS}]); return {FINE}", "unknown rules.py:2: Python takes"),
        (f"def check(run): {GROWS}; return {FINE}", "unknown rules.py has dropped this finding"),
        (f"def check(run): return {FINE} and {GROWS}", "invalid b1 went back"),
        (f"def check(run): seen = {GROWS}; assert seen and seen.verdict == 'invalid'; return {FINE}", None),
    ],
)
def test_result_is_not_lost_on_its_way(tmp_path, rules, expected):
    doubts = list_doubts(simulate_with(tmp_path, rules))
    assert [doubt[: len(expected or doubt)] for doubt in doubts] == ([expected] if expected else [])
