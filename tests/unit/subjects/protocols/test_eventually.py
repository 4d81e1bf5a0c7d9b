"""`eventually` must come true for each connected group in each calm stretch, and stay true."""

import math
from dataclasses import replace

import brownout
import pytest
from brownout.checkers import eventually
from brownout.checkers.analysis.run.run import Run
from brownout.history.observation_log import ObservationLog, iter_logged_observations
from brownout.search.explore import explore_seeds
from sim_runner import SIM_RIG, find_check, run_on_sim
from simulated_mishaps import add_standstills

PROTOCOL = """
from . import schema

MESSAGES = ((200, "roll_beat", "number:u"),)


class Roll:
    kinds, operations = (200,), ()

    def __init__(self, node, stored):
        self.node, self.alive, self.leads = node, {node.board}, False
        self.beat()

    def beat(self):
        self.leads = self.node.board == min(self.alive)
        self.node.send(schema.ALL, 200, (0,))
        self.node.set_timer("beat", 100, self.beat)

    def on_message(self, source, kind, fields):
        self.alive.add(source)
        self.node.set_timer(source, 500, lambda: self.alive.discard(source))

    def observe(self):
        return {"id": self.node.board, "alive": self.alive, "leads": self.leads}


PROTOCOL = Roll
"""
ONE_LEADER = """
def eventually(boards):
    assert sum(board["leads"] for board in boards.values()) == 1, "not one leader"
"""
TRUE_VIEWS = """
def eventually(boards):
    live = {board["id"] for board in boards.values()}
    return all(board["alive"] == live for board in boards.values())
"""
NEVER_YIELDS = "self.leads = self.node.board", "self.leads |= self.node.board"
NEVER_FORGETS = "self.alive.discard(source)", "None"
SPLIT = '{ kind = "split", groups = [["b1"], ["b2", "b3"]], at_s = 0.5, for_s = 3 }'
CUT = '{ kind = "cut", select = ["b1"], at_s = 0.5, for_s = 3 }'


def write_campaign(folder, rule, bug=("", ""), fault=SPLIT, limit_s=1.5):
    (folder / "roll.py").write_text(PROTOCOL.replace(*bug), encoding="utf-8")
    (folder / "check.py").write_text(rule, encoding="utf-8")
    text = f"""
        fault = [{fault}]
        campaign = {{ name = "roll", duration_s = 3.5, voters = 3, protocols = ["roll.py"] }}
        checks = {{ file = "check.py", converge_within_s = {limit_s} }}
    """
    (folder / "roll.toml").write_text(text, encoding="utf-8")
    return brownout.read_campaign(folder / "roll.toml")


def judge(*arguments, **keywords):
    return find_check(run_on_sim(write_campaign(*arguments, **keywords)), "eventually")


@pytest.mark.rest
@pytest.mark.parametrize("fault", [SPLIT, CUT], ids=["split", "cut"])
@pytest.mark.parametrize(
    ("rule", "bug"), [(ONE_LEADER, NEVER_YIELDS), (TRUE_VIEWS, NEVER_FORGETS)], ids=["leader", "views"]
)
def test_rule_tells_a_bug_from_its_twin(tmp_path, rule, bug, fault):
    sound = run_on_sim(write_campaign(tmp_path, rule, fault=fault))
    assert sound.verdict == "valid"
    # The last beat came up to 100 ms before the fault, and a new leader waits for its own next one.
    assert 0.39 <= find_check(sound, "eventually")["measures"]["eventually_s"]["value"] <= 0.61
    faulty = judge(tmp_path, rule, bug, fault)
    assert (faulty["verdict"], faulty["earliest"]["remedy"]) == ("invalid", "")
    assert faulty["measures"]["eventually_s"]["more_than"]


def test_only_a_late_result_suggests_a_higher_limit(tmp_path):
    assert "raise the limit" in judge(tmp_path, TRUE_VIEWS, limit_s=0.3)["earliest"]["remedy"]


@pytest.mark.parametrize(
    ("leaderless_ms", "standstill_s", "verdict"),
    [
        ("0 <= now < 2400", (1.2, 1.6), "invalid"),
        ("0 <= now < 2400", (0.8, 2.2), "valid"),
        ("1400 < now < 2800", (1.2, 1.6), "valid"),  # the mishap has broken the rule, so the limit begins after it
    ],
)
def test_limit_goes_on_after_a_mishap(tmp_path, leaderless_ms, standstill_s, verdict):
    bug = "== min(self.alive)", f"== min(self.alive) and not {leaderless_ms.replace('now', 'self.node.now_ms')}"
    history = run_on_sim(write_campaign(tmp_path, ONE_LEADER, bug, fault="")).history
    assert eventually.check(Run(add_standstills(history, standstill_s))).verdict.value == verdict


def test_rule_must_stay_true(tmp_path):
    bug = "== min(self.alive)", "== min(self.alive) and not 3000 < self.node.now_ms < 3200"
    check = judge(tmp_path, ONE_LEADER, bug, fault="")
    assert (check["kind"], round(check["first"]["at_s"])) == ("contradiction", 3)


@pytest.mark.parametrize("kind", ['"one_way", from = ["b1"], to = ["b2"]', '"pause", select = ["b1"]', '"broker_kill"'])
def test_unclean_faults_accuse_nobody(tmp_path, kind):
    assert judge(tmp_path, TRUE_VIEWS, fault=f"{{ kind = {kind}, at_s = 0.5, for_s = 3 }}")["verdict"] == "valid"


@pytest.mark.parametrize(
    ("rule", "verdict"),
    [
        ("def eventually(boards, everyone): return len(everyone) == 3", "valid"),
        ("def eventually(boards, everyone): return list(boards) == everyone", "invalid"),
        ("def eventually(boards): return None if len(boards) == 3 else 'too few'", "invalid"),
        ("def eventually(boards): return 7", "unknown"),
    ],
)
def test_arguments_and_results(tmp_path, rule, verdict):
    assert judge(tmp_path, rule)["verdict"] == verdict


def test_heal_that_is_recorded_late_accuses_nobody(tmp_path):
    history = run_on_sim(write_campaign(tmp_path, TRUE_VIEWS)).history
    faults = [
        replace(record, at_ns=record.at_ns + 300_000_000) if record.stage in ("proven", "healed") else record
        for record in history.faults
    ]
    assert eventually.check(Run(replace(history, faults=faults))).verdict == "valid"


def test_run_without_calm_is_unknown(tmp_path):
    fault = '{ kind = "loss", percent = 50, at_s = 0.1, for_good = true }'
    assert judge(tmp_path, TRUE_VIEWS, fault=fault)["verdict"] == "unknown"


def test_log_gives_back_every_plain_value():
    first = {"a": [frozenset({1}), frozenset(), set(), {frozenset({2})}], "b": {(1,): -math.inf}, "c": b"\xff"}
    log, observations = ObservationLog(), [first, {"a": None, "c": b"\xff"}]
    for observation in observations:
        log.append(0, "b1", observation)
    assert [dict(observation) for *_, observation in iter_logged_observations(log.changes)] == observations


@pytest.mark.rest
def test_search_judges_it(tmp_path):
    sound = explore_seeds(write_campaign(tmp_path, TRUE_VIEWS), range(1, 11), SIM_RIG, jobs=1)
    assert (sound.verdict, sound.unknown, sound.errors) == ("valid", [], [])
    assert explore_seeds(write_campaign(tmp_path, TRUE_VIEWS, NEVER_FORGETS), range(1, 21), SIM_RIG, jobs=1).violations


@pytest.mark.long
@pytest.mark.system
@pytest.mark.parametrize(
    ("rule", "bug", "verdict"),
    [(ONE_LEADER, NEVER_YIELDS, "invalid"), (TRUE_VIEWS, NEVER_FORGETS, "invalid"), (TRUE_VIEWS, ("", ""), "valid")],
    ids=["leader", "views", "sound"],
)
def test_on_virtual_boards(tmp_path, rule, bug, verdict):
    result = brownout.run(write_campaign(tmp_path, rule, bug), brownout.load_rig("virtual"), 1, tmp_path / "runs")
    assert next(check for check in result.document["checks"] if check["name"] == "eventually")["verdict"] == verdict
