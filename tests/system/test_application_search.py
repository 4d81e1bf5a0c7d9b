"""The search for bugs in MicroPython applications: its attacks, its shrinking, and the story of what it finds."""

from __future__ import annotations

import json
import os
from dataclasses import replace

import pytest
from brownout import load_rig, plan, read_campaign, run, simulate
from brownout.history.causes import CAUSES_FILE
from brownout.search.adversary.applications.attack import ApplicationAttack
from brownout.search.application_search import search_application
from brownout.search.explore import explore_seeds
from brownout.search.one_seed import try_seed
from brownout.search.search_memory import locate_memory
from brownout.search.searched_run import is_search_due
from brownout.subjects.own_firmware.boards.simulated.one_core import FREE_TURNS, OneCore
from brownout.subjects.protocols.published_bugs import CAMPAIGN_FILE, PROOF_FILE, list_application_bugs, write_protocol
from cli_runner import run_brownout
from drawn_applications import load_application
from small_applications import SETTING, SETTING_REQUESTS, simulate_application, write_application

pytestmark = pytest.mark.rest

CUT = {"kind": "cut", "at_s": 3, "for_s": 2}
SPLIT = {"kind": "split", "shape": "halves", "at_s": 6, "for_s": 2}
BUGS = {bug.name: bug for bug in list_application_bugs()}

# Only a cut between its last two flash operations loses the count.
COUNTER = """\
import os, time
count = int(open("count").read()) if "count" in os.listdir() else 0
print("found count", count)
while True:
    time.sleep(1)
    count += 1
    with open("new", "w") as file:
        file.write(str(count))
    if "count" in os.listdir():
        os.remove("count")
    os.rename("new", "count")
    print("promised count", count)
"""


def test_search_is_due_only_for_an_application_with_faults_and_no_script():
    campaign = load_application("tally", {"fault": [CUT]})
    assert is_search_due(campaign)
    assert not is_search_due(replace(campaign, faults=()))
    assert not is_search_due(replace(campaign, under_test=replace(campaign.under_test, requests={})))
    assert not is_search_due(ApplicationAttack(campaign, load_rig("sim"), 1).campaign)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("name", "seed"), [(name, seed) for seed in (2, 1, 3) for name in ("tally", "valves", "shop")])
def test_record_of_an_attack_is_the_same_run_and_accuses_no_sound_application(name, seed):
    rig, campaign = load_rig("sim"), load_application(name, {"fault": [CUT] if name == "tally" else [CUT, SPLIT]})
    attack = ApplicationAttack(campaign, rig, seed)
    attacked = attack.run()
    assert attacked.verdict == "valid"
    assert simulate(plan(attack.campaign, rig, seed), rig).trace_hash == attacked.trace_hash


@pytest.mark.long
def test_find_is_shrunk_and_told_and_passes_once_mended(tmp_path):
    rig, flawed = load_rig("sim"), load_application("tally", {"fault": [CUT]}, under_test__values__flawed=True)
    found = search_application(flawed, rig, lambda *_progress: None).counterexample.campaign
    assert len(found.faults) <= 2

    causes = json.loads((run(found, rig, 7, tmp_path).folder / CAUSES_FILE).read_text())
    story = " | ".join(step["action"] for step in causes["actions"])
    places = [story.index('"do": "add"'), *map(story.rindex, ("loses power", "boots", "answers read"))]
    assert places == sorted(places)
    assert story.count("answers read") <= 2, "the final reads are repeated until their deadline, but told once"

    sound = load_application("tally", {"fault": [CUT]}).under_test
    mended = replace(found, under_test=replace(found.under_test, files=sound.files, values=sound.values))
    assert [simulate(plan(one, rig, 7), rig).verdict for one in (found, mended)] == ["invalid", "valid"]


def test_explore_takes_requests_for_no_protocol():
    campaign = load_application("shop", {"fault": [CUT]})
    assert try_seed(campaign, load_rig("sim"), 1).verdict == "valid"


def test_explore_draws_the_place_of_a_cut_across_the_save(tmp_path):
    (tmp_path / "main.py").write_text(COUNTER)
    (tmp_path / "campaign.toml").write_text(
        '[campaign]\nname = "counter"\nduration_s = 8\nboards = 1\n'
        '[under_test]\nprogram = "main.py"\nworks = { line = "^promised " }\nevery_s = 1\n'
        '[[fault]]\nkind = "cut_mid_write"\nat_s = 3\n'
    )
    campaign, rig = read_campaign(tmp_path / "campaign.toml"), load_rig("sim")
    assert any(try_seed(campaign, rig, seed).is_violation for seed in range(1, 41))


@pytest.mark.long
def test_run_tells_what_its_search_has_found(tmp_path):
    write_protocol(BUGS["loan-forgotten-at-boot"], tmp_path)
    screen = run_brownout("run", CAMPAIGN_FILE, "--rig", "sim", "--seed", "1", code=1, folder=tmp_path).stdout
    assert all(words in screen for words in ("found by the search", "loses power", "sends `", "heating 0 → 1"))
    assert "replay" not in screen


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_each_mistake_of_the_benchmark_has_a_proof(tmp_path, name):
    rig, verdicts = load_rig("sim"), []
    for is_planted in (True, False):
        folder = tmp_path / str(is_planted)
        write_protocol(BUGS[name], folder, is_planted=is_planted)
        verdicts.append(simulate(plan(read_campaign(folder / PROOF_FILE), rig, 1), rig).verdict)
    assert verdicts == ["invalid", "valid"]


def test_remembered_pass_is_forgotten_when_the_project_changes(tmp_path):
    write_protocol(BUGS["loan-forgotten-at-boot"], tmp_path)
    campaign, code = read_campaign(tmp_path / CAMPAIGN_FILE), tmp_path / "heater" / "main.py"
    memory = locate_memory(campaign)
    assert locate_memory(campaign) == memory
    code.write_text(code.read_text() + "\n")
    assert locate_memory(campaign) != memory


IDLE = "import time\nwhile True:\n    print('alive')\n    time.sleep(1)\n"
UNTESTED_KEYS = ('reason = "^reset by (?P<reason>.*)"', 'alone = { line = "^ali" }')


@pytest.mark.parametrize("key", UNTESTED_KEYS)
@pytest.mark.parametrize(("checks", "verdict"), [("", "unknown"), ("allow_idle_faults = true", "valid")])
def test_only_the_record_of_a_search_may_leave_a_key_untested(tmp_path, key, checks, verdict):
    _history, document = simulate_application(tmp_path, IDLE, f"on_time = true\n{key}", checks=checks)
    assert document["verdict"] == verdict


def test_explore_is_unknown_if_no_seed_has_tested_a_key(tmp_path):
    keys = f"{SETTING_REQUESTS}\n{UNTESTED_KEYS[0]}"
    campaign = read_campaign(write_application(tmp_path, SETTING.format(more=""), keys))
    exploration = explore_seeds(campaign, (9, 10), load_rig("sim"), jobs=1)
    assert (exploration.verdict, [one.seed for one in exploration.unknown]) == ("unknown", [10])


def test_lab_keeps_to_one_core_only_while_it_runs(tmp_path, monkeypatch):
    allowed_cores, masks, set_cores = os.sched_getaffinity(0), [], os.sched_setaffinity

    def note_and_set_cores(pid, cores):
        masks.append((pid, cores))
        set_cores(pid, cores)

    monkeypatch.setattr(os, "sched_setaffinity", note_and_set_cores)
    simulate_application(tmp_path, IDLE, "", boards=3, duration_s=30)
    assert any(pid and len(cores) == 1 for pid, cores in masks) == (len(allowed_cores) > 1)
    assert os.sched_getaffinity(0) == allowed_cores


def test_two_labs_in_one_thread_leave_it_free():
    allowed_cores, labs = os.sched_getaffinity(0), (OneCore(), OneCore())
    for lab in labs:
        for _turn in range(FREE_TURNS):
            lab.note_turn(0)
    for lab in labs:
        lab.release()
    assert os.sched_getaffinity(0) == allowed_cores
