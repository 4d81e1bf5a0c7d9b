"""A check file is ordinary Python: it passes sound boards, and fails those with a bug, however it says so."""

import pytest
from brownout.verdicts import check_history
from cli_runner import run_brownout, run_brownout_json
from peak_protocol import NO_LEVEL_FALLS, write_peak
from sim_runner import find_check, run_on_sim

HEAD = """
import io, itertools, sqlite3, pytest
from brownout import Findings, grows
def falls(run, name="peak_seen"):
    pairs = itertools.pairwise(run.of(name))
    return [new for old, new in pairs if old.board == new.board and new.fields["level"] < old.fields["level"]]
def fallen(now, before):
    return [name for name in now if now[name]["level"] < before[name]["level"]]
"""
ALWAYS, CHECK = "def always(boards, before):\n    ", "def check(run):\n    "
GROWS = 'grows(run, "peak_seen", "level")'
STYLES = {
    "assert": CHECK + "assert not falls(run)",
    "assert and Findings": CHECK + "assert not falls(run); return Findings('mine').check('fine')",
    "pytest.fail": CHECK + "if falls(run): pytest.fail('fell')",
    "list of texts": CHECK + "return [event.board for event in falls(run)]",
    "list of events": CHECK + "return falls(run)",
    "list of checks": CHECK + f"return [{GROWS}]",
    "generator": CHECK + "yield from falls(run)",
    "boolean": CHECK + "return not falls(run)",
    "pytest.fail in always": ALWAYS + "if fallen(boards, before): pytest.fail('fell')",
    "list from always": ALWAYS + "return fallen(boards, before)",
    "pairs from always": ALWAYS + "return [(name, 'fell') for name in fallen(boards, before)]",
    "list of rules": NO_LEVEL_FALLS.replace("always", "rule") + ALWAYS + "return [rule(boards, before), None]",
    "tuple of rules": NO_LEVEL_FALLS.replace("always", "rule") + ALWAYS + "return rule(boards, before), None",
    "tuple of texts": ALWAYS + "return None, ' '.join(fallen(boards, before)) or None",
    "tuple of booleans": ALWAYS + "return True, not fallen(boards, before)",
    "tuple of pairs": ALWAYS + "return tuple((name, 'fell') for name in fallen(boards, before))",
    "text buffer": f"notes = io.StringIO()\n{ALWAYS}print(*fallen(boards, before), file=notes)\n"
    f"{CHECK}return notes.getvalue().split()",
    "database": "db = sqlite3.connect(':memory:'); db.execute('create table falls (name)')\n"
    f"{ALWAYS}db.executemany('insert into falls values (?)', zip(fallen(boards, before)))\n"
    f"{CHECK}return db.execute('select * from falls').fetchall()",
    "optional check": NO_LEVEL_FALLS + CHECK + "return Findings('mine').not_tested('no board was lost')",
}


def judge_twins(folder, text):
    return [run_on_sim(write_peak(folder, HEAD + text, forgets=forgets)).verdict for forgets in (False, True)]


@pytest.mark.repeats(keep=8)
@pytest.mark.rest
@pytest.mark.parametrize("style", STYLES)
def test_check_tells_a_bug_from_its_twin(style, tmp_path):
    assert judge_twins(tmp_path, STYLES[style]) == ["valid", "invalid"]


@pytest.mark.rest
@pytest.mark.parametrize(
    "body",
    [
        GROWS,
        f"result = {GROWS}; return Findings('mine').check(result.detail)",
        f"Findings('mine').add({GROWS})",
        "[Findings('mine').wrong('fell') for _ in falls(run)]",
        "mine = Findings('mine'); early = mine.check(''); [mine.wrong('fell') for _ in falls(run)]; return early",
    ],
)
def test_dropped_violation_is_never_valid(body, tmp_path):
    assert judge_twins(tmp_path, CHECK + body) == ["valid", "unknown"]


def test_message_beside_a_true_condition_accuses_nobody(tmp_path):
    rule = ALWAYS + "return not fallen(boards, before), 'a level fell'"
    assert judge_twins(tmp_path, rule) == ["unknown", "invalid"]


def test_check_may_require_that_a_helper_fails(tmp_path):
    assert judge_twins(tmp_path, f"{CHECK}assert {GROWS}.verdict == 'invalid'") == ["invalid", "valid"]


@pytest.mark.parametrize(
    ("result", "verdict", "nearest"),
    [
        ("falls(run, 'peak_level')", "unknown", "peak_seen"),
        ("run.boards and run.acknowledged(['bumps'])", "unknown", "bump"),
        ("falls(run, 'peak_sen') + falls(run)", "unknown", "peak_seen"),
        ("bool(run.of('peak_sen'))", "unknown", "peak_seen"),
        ("run.of('safe_mode')", "valid", ""),
    ],
)
def test_check_that_asks_for_an_undeclared_name_is_unknown(result, verdict, nearest, tmp_path):
    document = check_history(run_on_sim(write_peak(tmp_path, f"{HEAD}{CHECK}return {result}")).history)
    assert document["verdict"] == verdict
    assert [note.split("`")[-2] for note in document.get("notes", ())] == nearest.split()


@pytest.mark.rest
def test_check_finds_the_files_beside_it(tmp_path):
    (tmp_path / "project").mkdir()
    (tmp_path / "project/problems.txt").write_text("beside")
    text = f"import pathlib\nTEXT = pathlib.Path(__file__).with_name('problems.txt').read_text()\n{CHECK}return [TEXT]"
    write_peak(tmp_path / "project", text)
    run_brownout("run", "project/peak.toml", "--rig", "sim", folder=tmp_path, code=1)
    write_peak(tmp_path)  # another campaign, whose check has the same name
    assert run_brownout_json(tmp_path, "check")["first"]["detail"] == "beside"


@pytest.mark.parametrize(
    ("step", "verdict"), [("pass", "unknown"), ("self.count = 1", "valid"), ("self.node.send(1, 200, (0,))", "valid")]
)
def test_run_in_which_no_board_did_anything_is_unknown(step, verdict, tmp_path):
    (tmp_path / "still.py").write_text(f"""
MESSAGES = ((200, "still_word", "number:u"),)
class Still:
    kinds, operations = (200,), ()
    def __init__(self, node, stored):
        self.node, self.count = node, 0
    def on_start(self):
        {step}
    def on_message(self, source, kind, fields):
        pass
    def observe(self):
        return {{"count": self.count}}
PROTOCOL = Still
""")
    (tmp_path / "mine.py").write_text(ALWAYS + "assert all(board['count'] < 2 for board in boards.values())")
    (tmp_path / "still.toml").write_text(
        'campaign = { name = "still", duration_s = 1, boards = 3, protocols = ["still.py"] }\nchecks.file = "mine.py"'
    )
    assert run_on_sim(tmp_path / "still.toml").verdict == verdict


def test_script_needs_no_operation_after_its_last_fault(tmp_path):
    def run_script(*times_s):
        requests = ", ".join(f'{{ at_s = {at_s}, operation = "bump", key = "a" }}' for at_s in times_s)
        steps = f'fault = [{{ kind = "blackout", at_s = 1, for_s = 0.5 }}]\noperation = [{requests}]'
        return run_on_sim(write_peak(tmp_path, steps=steps, duration_s=3))

    runs = run_script(0.5), run_script(0.5, 2.5)
    assert [(run.verdict, find_check(run, "liveness")["tested"]) for run in runs] == [("valid", False), ("valid", True)]


def test_write_of_a_client_begins_the_limit_of_eventually_again(tmp_path):
    rule = "def eventually(boards):\n    assert len({board['level'] for board in boards.values()}) == 1"
    steps = 'operation = [{ at_s = 2, operation = "bump", key = "a" }]'
    check = find_check(run_on_sim(write_peak(tmp_path, rule, steps=steps, duration_s=2.5)), "eventually")
    assert check["verdict"] == "valid"
    assert check["measures"]["eventually_s"]["value"] < 0.5  # it counts from the write, as the limit does


@pytest.mark.parametrize(("later_kind", "verdict"), [("cycle", "valid"), ("isolate", "unknown")])
def test_until_may_skip_only_kinds_of_fault_that_were_tried(later_kind, verdict, tmp_path):
    steps = f"""
    operation = [{{ at_s = 1.5, operation = "bump", key = "a" }}]
    fault = [
      {{ kind = "cycle", at_s = 0.2, for_s = 0.3, select = ["b1"] }},
      {{ kind = "{later_kind}", at_s = 4, for_s = 0.5, select = ["b1"] }},
    ]"""
    rules = NO_LEVEL_FALLS + "def until(boards):\n    return all(board['level'] for board in boards.values())"
    run = run_on_sim(write_peak(tmp_path, rules, steps=steps, duration_s=5))
    assert (run.history.manifest["not_begun"], find_check(run, "faults")["verdict"]) == (["f02"], verdict)


@pytest.mark.repeats(keep=2)
@pytest.mark.rest
@pytest.mark.parametrize(("command", "noun"), [("explore", "seeds"), ("sweep", "runs")])
@pytest.mark.parametrize(("seeds", "count", "code"), [("1-2", 1, 0), ("3-4", 0, 3)])
def test_one_seed_that_tests_a_demand_is_enough(command, noun, seeds, count, code, tmp_path):
    write_peak(tmp_path, f"{HEAD}{CHECK}if run.manifest.seed != 2: return Findings('mine').not_tested('too calm')")
    output = run_brownout(command, "peak.toml", "--seeds", seeds, "--jobs", "1", folder=tmp_path, code=code).stdout
    assert f"{count} of 2 {noun} tested check(run)" in output
    assert ("went untested" in output) == bool(code)
