"""A user's protocol is started, has timers, and shows its state to invariants, metrics and `until`."""

import ast
import json
from random import Random

import pytest
from brownout import UsageError, load_rig, read_campaign, run
from brownout.output.report.study_chart import ChartLine, ChartPoint, draw_study_chart
from brownout.protocols.check_file import read_check_file
from brownout.protocols.hooks import find_hook_use
from brownout_node.observations import describe
from cli_runner import run_brownout, run_brownout_json
from sim_runner import find_check, run_on_sim

PROTOCOL = """
MESSAGES = ((200, "beat", ""),)


class Beats:
    kinds = (200,)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.starts = self.beats = self.heard = 0
        self.was_late = node.has_started

    def on_start(self):
        self.starts += 1
        self.node.send(0, 200, ())
        self.node.set_timer("never", 20, self.beat)
        self.node.cancel_timer("never")
        self.node.set_timer("beat", 900, self.beat)
        self.node.set_timer("beat", 70, self.beat)

    def beat(self):
        self.beats += 1
        self.node.send(0, 200, ())
        if self.beats < 5:
            self.node.set_timer("beat", 70, self.beat)

    def on_message(self, source, kind, fields):
        assert self.node.has_started
        self.heard += 1

    def observe(self):
        return {"starts": self.starts, "beats": self.beats, "heard": self.heard, "late": self.was_late}


PROTOCOL = Beats
"""
OBSERVE_LINE = PROTOCOL.splitlines().index("    def observe(self):") + 1
COUNTS = "from brownout import metric, series\n" + "".join(
    f"@metric\ndef {name}(boards):\n    return sum(board['{name}'] for board in boards.values())\n"
    for name in ("starts", "beats", "heard", "late")
)
UNTIL = "def until(boards):\n    return all(board['heard'] == 12 for board in boards.values())\n"
GROWS = """
def always(boards, before):
    for name, board in boards.items():
        assert board["beats"] >= before[name]["beats"], f"the beats of {name} fell"
"""
CUT = '[[fault]]\nkind = "{}"\nselect = ["b2"]\nat_s = {}\nfor_s = 0.2\n'


def write_campaign(folder, check, faults="", protocol=PROTOCOL, duration_s=1):
    (folder / "beats.py").write_text(protocol)
    (folder / "check_beats.py").write_text(check)
    head = f'[campaign]\nname = "beats"\nboards = 3\nduration_s = {duration_s}\nprotocols = ["beats.py"]\n'
    (folder / "beats.toml").write_text(f'{head}[checks]\nfile = "check_beats.py"\n{faults}')
    return read_campaign(folder / "beats.toml")


def judge(*arguments, **options):
    return find_check(run_on_sim(write_campaign(*arguments, **options)), "invariants")


def test_until_ends_the_run_at_the_true_time(tmp_path):
    simulated = run_on_sim(write_campaign(tmp_path, COUNTS + UNTIL + GROWS, CUT.format("cut", 50), duration_s=100))
    metrics = find_check(simulated, "invariants")["metrics"]
    assert metrics == {"starts": 3, "beats": 15, "heard": 36, "late": 0, "until_s": pytest.approx(0.355, abs=0.006)}
    assert simulated.history.manifest["ended_ns"] < 10e9 and simulated.verdict == "unknown"
    assert "`until` ended the campaign before any cut" in find_check(simulated, "faults")["detail"]


def test_until_heals_a_fault_that_is_at_work(tmp_path):
    delay = '[[fault]]\nkind = "delay"\nms = 5\nselect = "all"\nat_s = 0.1\nfor_s = 90\n'
    simulated = run_on_sim(write_campaign(tmp_path, UNTIL + GROWS, delay, duration_s=100))
    assert simulated.history.manifest["ended_ns"] < 10e9 and simulated.verdict == "valid"


def test_cut_loses_timers_and_the_next_boot_knows_of_the_start(tmp_path):
    check = judge(tmp_path, COUNTS + UNTIL, CUT.format("cut", 0.1))
    assert [check["metrics"][name] for name in ("starts", "beats", "late")] == [2, 10, 1]
    assert check["measures"]["until_s"]["more_than"]


def test_rules_are_called_for_changes_and_not_for_steps(tmp_path):
    ticking = PROTOCOL.replace("    def beat(self):", "    def on_tick(self):\n        pass\n\n    def beat(self):")
    counting = "from brownout import metric\ncalls = []\ndef always(boards, before):\n    calls.append(1)\n"
    counting += "@metric\ndef call_count(boards):\n    return len(calls)\n"
    short, long = (judge(tmp_path, counting, protocol=ticking, duration_s=seconds) for seconds in (1, 10))
    assert short["metrics"]["call_count"] == long["metrics"]["call_count"] > 15


def test_series_has_its_mean_over_time(tmp_path):
    check = judge(tmp_path, COUNTS + "@series\ndef first(boards):\n    return boards['b1']['beats']\n")
    assert check["metrics"]["first_mean"] == pytest.approx(sum(1 - 0.07 * beat for beat in range(1, 6)), abs=0.02)


def test_before_reaches_across_a_reboot_but_not_a_wipe(tmp_path):
    first = judge(tmp_path, GROWS, CUT.format("cut", 0.5))["first"]
    assert first["detail"] == "the beats of b2 fell" and 0.7 < first["at_s"] < 1
    assert "after its boot" in first["proof"][-1]["note"] and "beats 5 → 0" in first["proof"][-1]["note"]
    assert judge(tmp_path, GROWS, CUT.format("wipe", 0.5))["verdict"] == "valid"


@pytest.mark.rest
def test_violation_is_told_replayed_and_shrunk(tmp_path):
    write_campaign(tmp_path, "def always(boards):\n    assert boards.get('b1', {'beats': 0})['beats'] < 2\n")
    story = run_brownout("run", "beats.toml", "--rig", "sim", "--seed", "1", folder=tmp_path, code=1).stdout
    assert "check_beats.py:2" in story and "runs its timer 'beat': beats 0 → " in story
    assert run_brownout_json(tmp_path, "replay")["replay"] == "faithful"
    assert run_brownout_json(tmp_path, "shrink")["check"] == "invariants"
    run_brownout("run", "minimal.toml", "--rig", "sim", folder=tmp_path, code=1)


@pytest.mark.parametrize(
    ("statement", "line", "words"),
    [
        ("raise ValueError('my own words')", 1, "raised ValueError: my own words"),
        ("self.node.send(0, 200, ())", 1, "has an effect"),
        ("self.heard += 1", 1, "has an effect"),
        ("return [1]", 0, "returned list"),
        ("return {'node': self.node}", 0, "returned a value of type Node"),
    ],
)
def test_faulty_observe_gets_its_line(tmp_path, statement, line, words):
    protocol = PROTOCOL.replace("def observe(self):\n", f"def observe(self):\n        {statement}\n")
    with pytest.raises(UsageError, match=f"beats.py:{OBSERVE_LINE + line}: observe {words}"):
        judge(tmp_path, GROWS, protocol=protocol)


def test_older_files_keep_their_own_methods(tmp_path):
    protocol = """
EVENTS = ((200, "own_start", ""),)


class Old:
    kinds = operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.on_start()

    def on_start(self):
        self.node.emit(200, ())

    def on_tick(self):
        pass

    def observe(self):
        raise ValueError


PROTOCOL = Old
"""
    check = "from brownout import Findings\ndef always(run):\n    return 'fine'\n"
    check += "def check(run):\n    return Findings('old').check(always(run))\n"
    simulated = run_on_sim(write_campaign(tmp_path, check, protocol=protocol))
    assert simulated.verdict == "valid" and read_check_file("c.py", check).parts == {"check"}
    assert [event.kind for event in simulated.history.events].count("own_start") == 3
    assert not find_hook_use("class A:\n    def on_start(self, source): ...").needs_start


FELL = "[name for name in boards if boards[name]['beats'] < before[name]['beats']]"
PLAIN_CHECK = "from brownout import *\ndef check(run):\n    return Findings('mine').check('fine')\n"


@pytest.mark.parametrize(
    ("check", "with_cut", "without"),
    [
        (f"def always(boards, before):\n    if {FELL}: return 'fell'", "invalid", "valid"),
        (f"def always(boards, before):\n    yield from {FELL}", "invalid", "valid"),
        (f"always = lambda boards, before: not {FELL}", "invalid", "valid"),
        (GROWS.replace("boards", "nodes") + "always({}, {})", "invalid", "valid"),
        (GROWS + "if __name__ == '__main__':\n    always({}, {})", "invalid", "valid"),
        (f"def always(boards, before):\n    return {FELL}", "invalid", "valid"),
        (f"def always(boards, before):\n    return 'bad' if {FELL} else 'ok'", "unknown", "unknown"),
        (f"async def always(boards, before):\n    assert not {FELL}", "unknown", "unknown"),
    ],
)
def test_rule_means_what_python_says(tmp_path, check, with_cut, without):
    results = [judge(tmp_path, PLAIN_CHECK + check, faults) for faults in (CUT.format("cut", 0.5), "")]
    assert [result["verdict"] for result in results] == [with_cut, without]
    assert (with_cut == "unknown") == ("check_beats.py:4" in results[0]["detail"])


def test_metric_is_found_however_it_is_imported(tmp_path):
    assert judge(tmp_path, PLAIN_CHECK + "top = metric(lambda boards: 7)")["metrics"] == {"top": 7}


@pytest.mark.parametrize(
    "text",
    [
        "def always(test): return test\n@always\ndef check(run): ...",
        "def until(run): ...\nRULES = [until]\ndef check(run): return [rule(run) for rule in RULES]",
        "def always(events): ...\nclass A:\n    def go(self): always(1)\ndef check(run): A().go()",
        "def until(run, start, end): ...\nalways = True\ndef check(run): ...",
    ],
)
def test_helpers_of_older_files_are_no_rules(text):
    assert read_check_file("c.py", text).parts == {"check"}


@pytest.mark.parametrize(("leads", "verdict"), [("self.node.now_ms // 400 == 0", "valid"), ("True", "invalid")])
def test_paused_board_is_judged_when_it_wakes(tmp_path, leads, verdict):
    """b2 leads at first, and b1 takes over while b2 is paused."""
    shown = f'{{"leads": [0, self.node.now_ms > 900, {leads}, False][self.node.board]}}  #'
    rule = "def always(boards):\n    assert sum(board['leads'] for board in boards.values()) < 2"
    pause = CUT.format("pause", 0.01).replace("0.2", "1.5")
    check = judge(tmp_path, rule, pause, PROTOCOL.replace('{"starts"', shown), duration_s=2)
    assert check["verdict"] == verdict and check.get("first", {"at_s": 2})["at_s"] > 1.5


def draw_value(random, depth):
    scalars = [None, True, random.randrange(-99, 99), 0.5, "é'\\\n", b"\0'"]
    if not depth:
        return random.choice(scalars)
    items = [draw_value(random, depth - 1) for _ in range(random.randrange(3))]
    return random.choice([items, tuple(items), dict(enumerate(items)), set(random.sample(scalars, len(items)))])


def test_reported_values_are_read_back_as_they_were():
    for seed in range(200):
        value = draw_value(Random(seed), seed % 3)
        text = describe(value, 400)
        assert ast.literal_eval(text.decode()) == value and describe(value, len(text) // 2) is None


def test_program_shows_observations(tmp_path):
    (tmp_path / "up.py").write_text(
        "import json, sys\nfor count, line in enumerate(sys.stdin):\n"
        "    for effect in ({'observe': {'beats': count % 3}}, {'wake_ms': 50}, 'done'):\n"
        "        print(json.dumps(effect), flush=True)"
    )
    (tmp_path / "c.py").write_text(GROWS)
    head = '[campaign]\nname = "up"\nboards = 1\nduration_s = 1\n[program]\nrun = ["python3", "up.py"]\n'
    (tmp_path / "up.toml").write_text(f'{head}[workload]\nclients = 0\n[checks]\nfile = "c.py"\n')
    assert find_check(run_on_sim(tmp_path / "up.toml"), "invariants")["detail"] == "the beats of b1 fell"


def test_study_that_only_measures_says_so_once(tmp_path):
    write_campaign(tmp_path, COUNTS + '@metric(unit="share")\ndef all_heard(boards):\n    return 1\n')
    formula = '[sweep]\ncampaign.boards = [3, 4]\n[sweep.formulas]\nheard = "1e308 * (boards - 3.5) * 2"\n'
    (tmp_path / "beats.toml").write_text((tmp_path / "beats.toml").read_text() + formula)
    output = run_brownout("sweep", "beats.toml", "--seeds", "1-2", "--jobs", "1", folder=tmp_path, code=0).stdout
    study = tmp_path / "studies" / "beats"
    assert output.count("without a verdict") == 1 and "unknown" not in output and not list(study.glob("runs/*"))
    assert "1e+308" in output
    parts = (study / "report.html").read_text().split("<summary>All metrics")
    assert [part.count('aria-label="all_heard, share, mean of') for part in parts] == [1, 1]
    assert "mean of 2 runs" in (study / "charts" / "all_heard.svg").read_text()
    assert json.loads((study / "study.json").read_text())["cells"][0]["means"]["heard"]["mean"] == 36


def test_chart_names_a_logarithmic_axis_and_leaves_categories_unjoined():
    def draw(*places):
        points = [ChartPoint(place, 1 + index) for index, place in enumerate(places)]
        return draw_study_chart([ChartLine("sim", points, [])], "x", "y")

    assert "x (log scale)" in draw(10, 100, 1000) and "log scale" not in draw(1, 2, 3)
    assert "s0 trace" in draw(1, 2, 3) and "s0 trace" not in draw("line", "grid", "ring")


@pytest.mark.long
@pytest.mark.system
def test_virtual_boards_count_as_simulated_ones_and_replay(tmp_path):
    result = run(write_campaign(tmp_path, COUNTS + UNTIL + GROWS, duration_s=60), load_rig("virtual"), 1, tmp_path)
    (check,) = (check for check in result.document["checks"] if check["name"] == "invariants")
    assert [check["metrics"][name] for name in ("starts", "beats", "heard", "late")] == [3, 15, 36, 0]
    assert check["tested"] and check["measures"]["until_s"]["at_most"]
    assert run_brownout_json(tmp_path, "replay", str(result.folder))["replay"] == "faithful"
