"""A run does not pass what it was asked to test and did not."""

import json
import random
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from brownout import UsageError, load_campaign, load_rig, plan, simulate
from brownout.checkers import run_checks
from brownout.cli import main
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.protocols.programs.processes import stop_all_processes
from brownout.verdicts import check_history
from sim_runner import SIM_RIG, find_check, parse_campaign_text

SHORT = '[campaign]\nname = "c"\nduration_s = 2\nvoters = 3\n'
RULE = "def {}(boards):\n    assert False\n"
LOSS = '[[fault]]\nkind = "cut"\nselect = ["b3"]\nat_s = 1\nfor_good = true\n'


@pytest.fixture(autouse=True)
def work_in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (RULE.format("allways"), "name it `always`"),
        (RULE.format("always") * 2, "a later `always`"),
        ("def check(run):\n    pass\n" * 2, "a later `check`"),
        (RULE.format("always") + "def chek(run):\n    pass\n", "name it `check`"),
    ],
)
def test_rule_that_would_never_be_called_is_refused(source, message):
    Path("mine.py").write_text(source)
    Path("c.toml").write_text(SHORT + '[checks]\nfile = "mine.py"\n')
    with pytest.raises(UsageError, match=message):
        load_campaign("c.toml")


def judge_tally(capsys, silent_boards, seed, about=""):
    name = f"tally{seed}"  # a process knows each protocol by its name
    assert main(["new", "protocol", name]) == 0
    path = Path(name, f"{name}.py")
    guard = f"        if self.node.board in {silent_boards}:\n            return\n"
    source = path.read_text().replace("        self._keep((value,", guard + "        self._keep((value,")
    path.write_text(source.replace("ABOUT = {", "ABOUT = {" + about))
    capsys.readouterr()
    main(["run", f"{name}/{name}.toml", "--rig", "sim", "--seed", str(seed), "--json"])
    return {check["name"]: check for check in json.loads(capsys.readouterr().out)["checks"]}


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [0, 1, 2, 3, 8, 16])
def test_board_of_own_protocol_that_ignores_clients_is_named(seed, capsys):
    silent_boards = random.Random(seed).sample(range(1, 6), 1 + seed % 4)
    answers = judge_tally(capsys, silent_boards, seed)["answers"]
    assert answers["verdict"] == "invalid"
    assert int(answers["detail"][1]) in silent_boards


@pytest.mark.rest
def test_protocol_may_declare_that_only_its_leader_answers(capsys):
    checks = judge_tally(capsys, [2, 3], 9, '"only_leader_answers": True, ')
    assert "answers" not in checks


def simulate_small_store(addition):
    return simulate(
        plan(
            parse_campaign_text(f"{SHORT}[bounds]\nstore_keys = 16\n[workload]\nrumours_per_s = 0\n{addition}"),
            SIM_RIG,
            1,
        ),
        SIM_RIG,
    )


@pytest.mark.rest
@pytest.mark.parametrize("addition", ["", LOSS, "[timing]\nrandom_order = 1\n"])
def test_deletions_say_whether_they_were_tested(addition):
    check = find_check(simulate_small_store(addition), "deletions")
    assert (check["verdict"], check["tested"]) == ("valid", not addition)


@pytest.mark.rest
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 11))])
def test_deletions_are_tested_beside_the_keys_of_heals(seed):
    """With those, the clients' keys take three quarters of this campaign's store."""
    check = find_check(simulate(plan(load_campaign("gossip"), SIM_RIG, seed), SIM_RIG), "deletions")
    assert (check["verdict"], check["tested"]) == ("valid", True)


@pytest.mark.rest
def test_deletions_are_not_tested_after_a_loss_that_nobody_planned():
    history = simulate_small_store(LOSS).history
    examination = history.manifest["examination"] | {"deletions": ""}
    document = check_history(replace(history, manifest={**history.manifest, "examination": examination}))
    assert [check["tested"] for check in document["checks"] if check["name"] == "deletions"] == [False]


@pytest.mark.long
def test_sound_boards_cannot_free_deleted_keys_without_a_lost_board(monkeypatch):
    """So `deletions` cannot be tested on the boards that are left."""
    monkeypatch.setattr("brownout.execution.examination.ClosingExamination.sync_lap_s", 1.0)
    failures = simulate_small_store(LOSS).history.manifest["examination"]["failures"]
    assert [failure["must"] for failure in failures] == ["free the room of deleted keys"]


@pytest.mark.rest
def test_kind_of_fault_that_a_short_run_cuts_off_makes_it_unknown(capsys):
    assert main(["run", "demo", "--rig", "sim", "--seed", "1", "--for", "6s"]) == 3
    assert "faults changed: left out: split" in capsys.readouterr().out
    for form in ("junit", "md"):
        assert main(["report", "--format", form]) == 0
        assert "faults changed: left out: split" in capsys.readouterr().out


def test_fault_that_needs_more_boards_is_refused_unless_it_may_be_left_out():
    boards = "".join(f'[[board]]\nname = "b{n}"\nmodel = "pico"\nport = "/p{n}"\nmesh = "serial"\n' for n in (1, 2, 3))
    Path("rig.toml").write_text('[rig]\nname = "desk"\n' + boards)
    rig = load_rig("rig.toml")
    text = '[campaign]\nname = "c"\nduration_s = 5\n[[fault]]\nkind = "reset"\nselect = ["b5"]\nat_s = 1\n'
    with pytest.raises(UsageError, match='instead = "nothing"'):
        fit_campaign_to_rig(parse_campaign_text(text), rig)
    assert fit_campaign_to_rig(parse_campaign_text(text + 'instead = "nothing"\n'), rig)[0].left_out
    assert fit_campaign_to_rig(load_campaign("demo"), rig)[0].substituted == ("reset instead of cut",)


@pytest.mark.rest
@pytest.mark.parametrize("reading", ["int(open('limit.py').read()[8:])", "__import__('limit').LIMIT"])
def test_study_runs_again_when_a_file_of_its_check_has_changed(reading, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    Path("c.toml").write_text(SHORT + '[checks]\nfile = "limited.py"\n')
    Path("limited.py").write_text(f"def check(run):\n    assert len(run.boards) < {reading}\n")
    for limit, exit_code in ((100, 0), (1, 1)):
        Path("limit.py").write_text(f"LIMIT = {limit}")
        assert main(["sweep", "c.toml", "--rig", "sim", "--seeds", "1-1", "--jobs", "1"]) == exit_code


def write_program(edit, keys=""):
    """edit: (old, new), for the source of the registers that `new protocol` writes."""
    assert main(["new", "protocol", "store", "--language", "python"]) == 0
    (source,) = Path("store").glob("*.py")
    assert edit[0] in source.read_text()
    source.write_text(source.read_text().replace(*edit))
    campaign = 'campaign = { name = "c", duration_s = 30, voters = 3 }\nworkload = { model = "register" }\n'
    Path("store/c.toml").write_text(f"{campaign}[program]\nrun = {json.dumps([sys.executable, source.name])}\n{keys}")


@pytest.mark.long
@pytest.mark.parametrize("keys", ["", "only_leader_answers = true\n"])
def test_board_of_a_program_that_ignores_clients_is_named(keys):
    write_program(("        begin(given)", "        me == 'b2' or begin(given)"), keys)
    history = simulate(plan(load_campaign("store/c.toml"), SIM_RIG, 1), SIM_RIG, checked=False).history
    details = [check.detail for check in run_checks(history) if check.name == "answers"]
    assert [detail.startswith("b2 answered none") for detail in details] == ([] if keys else [True])


@pytest.mark.long
def test_study_runs_again_only_when_a_file_that_its_program_reads_has_changed():
    reading = "LIMIT = int(open('data/limit').read())\nprint('up', file=open('log', 'a'))\nfor line in sys.stdin:\n"
    write_program(("for line in sys.stdin:\n", reading + "    assert LIMIT\n"))
    Path("store/data").mkdir()

    def sweep(limit, notes):
        """Returns its exit code, and how often the program has been started so far."""
        Path("store/data/limit").write_text(limit)
        Path("store/notes").write_text(notes)
        exit_code = main(["sweep", "store/c.toml", "--set", "campaign.duration_s=2", "--seeds", "1-2", "--jobs", "1"])
        stop_all_processes()
        return exit_code, Path("store/log").read_text().count("up")

    first = sweep("1", "first")
    assert first[0] == 0
    assert sweep("1", "second") == first or sys.platform != "linux"
    assert sweep("0", "second")[0] != 0
