"""`--resume` continues the run that its user means, begins a new one past a trial, or says how to go on."""

import json
import shutil
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import brownout_node
import known_stalls
import pytest
from brownout.config.campaign.file import CampaignPart, load_campaign
from brownout.config.campaign.fit import with_duration
from brownout.config.campaign.settings import load_campaign_with_settings
from brownout.config.rig.file import load_rig
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.config.rig.lock import BoardUse
from brownout.errors import CannotResumeError
from brownout.history.checkpoint import CHECKPOINT
from brownout.history.documents import read_manifest
from brownout.history.folder import MANIFEST, PLAN
from brownout.history.integrity import read_json_object
from brownout.history.manifest import forget_later_phases, join_parts
from brownout.history.manifest_rules import RunPhase
from brownout.labs.shared_lock import hold_rig
from brownout.runner.identity import _digest_firmware
from brownout.runner.last_run import IDENTITY_KEY, LastRun, find_last_run
from brownout.util import resources
from night_bench import read_files
from simulated_breaks import FULL, POWER_CUT, drive_bench

NIGHT = """
fault = [{ kind = "split", shape = "halves", at_s = 3, for_s = 0.5 }]
[campaign]
name = "night"
duration_s = 5
voters = 3
[workload]
operations_per_s = 10
"""
DESK = """
[rig]
name = "desk"
rung = "bench"
[[board]]
name = "b1"
model = "esp32"
port = "/dev/none"
"""


def edit_json(path, change):
    document = json.loads(path.read_text())
    change(document)
    path.write_text(json.dumps(document))


def break_early(bench, campaign=None, how=POWER_CUT, **options):
    """Returns the folder of a run that has broken off after a moment, and the error."""
    bench.disk.fail_at("history.jsonl", "write", bench.disk.step_counts["history.jsonl", "write"] + 3, how)
    error = bench.run_until_break(campaign=campaign, **options)
    return bench.folder, str(error)


def assert_refused(bench, campaign, *reasons):
    files = read_files(bench.runs)
    with pytest.raises(CannotResumeError) as refusal:
        bench.run(campaign, resume=True)
    assert all(reason in str(refusal.value) for reason in (*reasons, "--afresh")), refusal.value
    assert read_files(bench.runs) == files


def is_resumed(folder):
    return "resumes" in read_manifest(folder)


@pytest.mark.parametrize("change", ["--for", "--set", "file"])
def test_night_is_not_resumed_by_another_command(tmp_path, change):
    def scenario(bench):
        file = str(bench.campaign_file)
        break_early(bench, with_duration(load_campaign(file), 120), resume=True)
        if change == "file":
            bench.campaign_file.write_text(NIGHT.replace("at_s = 3", "at_s = 2"))
        campaign = load_campaign_with_settings(file, ["workload.keys=9"] if change == "--set" else [])
        reason = {"--for": "begun with --for 2 min", "--set": "other settings", "file": "is not the campaign"}[change]
        command = f"--seed 1 --for 120s --out {bench.runs} --resume"
        assert_refused(bench, with_duration(campaign, 60 if change == "--for" else 120), reason, command)

    drive_bench(tmp_path, NIGHT, 1, scenario)


def test_unsynced_run_is_not_resumed_after_a_reboot(tmp_path):
    def scenario(bench):
        folder, _error = break_early(bench, how=FULL)
        assert read_json_object(folder, CHECKPOINT)["unsynced_in_boot"]
        edit_json(folder / CHECKPOINT, lambda checkpoint: checkpoint.update(unsynced_in_boot="an earlier boot"))
        assert_refused(bench, None, "this computer has restarted since")

    drive_bench(tmp_path, NIGHT, 1, scenario)


@pytest.mark.rest
@pytest.mark.parametrize("edited", ["firmware", "protocol", "check", "checkout", "own file"])
def test_edited_code_is_not_resumed(tmp_path, monkeypatch, edited):
    firmware = shutil.copytree(Path(brownout_node.__file__).parents[1], tmp_path / "mine")
    protocol = Path(shutil.copy(known_stalls.PROTOCOL_FILE, tmp_path))
    check, script = tmp_path / "check_night.py", tmp_path / "start.sh"
    check.write_text("from brownout import Findings\ndef check(run):\n    return Findings('night').check('seen')\n")
    script.write_text("exec server\n")
    register = firmware / "brownout_node" / "core" / "register.py"
    edited_file = {"protocol": protocol, "check": check, "own file": script}.get(edited, register)
    monkeypatch.setattr(CampaignPart, "list_own_files", lambda _part: [script])
    if edited == "checkout":
        files = {"firmware_package_directory": lambda: firmware / "brownout_node"}
        monkeypatch.setattr("brownout.runner.identity.resources", SimpleNamespace(**vars(resources) | files))

    def scenario(bench):
        folder, _error = break_early(bench, resume=True)

        def record_firmware(manifest):  # The simulator itself runs only the firmware that it has imported.
            manifest["firmware"], manifest[IDENTITY_KEY]["firmware"] = str(firmware), _digest_firmware(firmware)

        if edited == "firmware":
            edit_json(folder / MANIFEST, record_firmware)
        first_text = edited_file.read_text()
        edited_file.write_text(first_text + "# edited\n")
        assert_refused(bench, None, f"{edited_file.name} has changed", "undo the edit")
        edited_file.write_text(first_text)
        assert bench.run(resume=True).folder == folder

    campaign = NIGHT.replace("voters = 3", f'voters = 3\nprotocols = ["{protocol}"]')
    drive_bench(tmp_path, f'{campaign}[checks]\nfile = "{check}"\n', 1, scenario)


def test_stored_plan_with_strange_code_is_not_resumed(tmp_path):
    def scenario(bench):
        folder, _error = break_early(bench, resume=True)
        code = {"checker": "check.py", "sources": {"check.py": f"open({str(tmp_path / 'executed')!r}, 'w')"}}
        edit_json(folder / PLAN, lambda plan: plan.update(code))
        assert_refused(bench, None, "holds other code")

    drive_bench(tmp_path, NIGHT, 1, scenario)
    assert not (tmp_path / "executed").exists()


@pytest.mark.parametrize("option", ["trial", "afresh"])
def test_new_run_begins_past_a_trial_or_on_request(tmp_path, option):
    def scenario(bench):
        trial = with_duration(load_campaign(str(bench.campaign_file)), 4)
        first, _error = break_early(bench, trial, FULL, resume=option == "afresh")
        second, error = break_early(bench, how=FULL, resume=option == "trial", afresh=option == "afresh")
        assert second != first and not is_resumed(first)
        assert read_manifest(second)["again"][-1] == "--resume"
        assert "to go on with it: brownout run" in error and "--afresh" in error
        assert any("a new run begins" in note for note in bench.notes) == (option == "trial")

    drive_bench(tmp_path, NIGHT, 1, scenario)


@pytest.mark.parametrize("has_choices", [True, False], ids=["this release", "earlier release"])
def test_run_keeps_its_stored_plan_after_an_upgrade(tmp_path, has_choices):
    """The run looks as if another planner had made it, with a fault that today's would not plan."""

    def begin_with_other_planner(manifest):
        manifest["identity"]["plan"]["faults"] = "another digest"
        if not has_choices:
            del manifest["identity"]["choices"], manifest["identity"]["awaits_resume"]

    def scenario(bench):
        folder, _error = break_early(bench, resume=True)
        edit_json(folder / MANIFEST, begin_with_other_planner)
        edit_json(folder / PLAN, lambda plan: plan["faults"][0].update(id="f77", at_s=0.2))
        bench.disk.fail_at("faults.jsonl", "write", 2, FULL)
        bench.run_until_break(resume=True)
        assert is_resumed(folder) and '"f77"' in (folder / "faults.jsonl").read_text()
        assert any("by its stored plan" in note for note in bench.notes)

    drive_bench(tmp_path, NIGHT, 1, scenario)


# What the bench remembers. At a desk that is a file beside the rig's; tests/system/test_resume.py has a gateway.


@pytest.fixture
def desk(tmp_path):
    (tmp_path / "rig.toml").write_text(DESK)
    return load_rig(str(tmp_path / "rig.toml"))


def leave_night(folder, desk, *, names_run=True, **manifest):
    """An unfinished run, which is the last that the desk has had."""
    use = BoardUse(run={"folder": str(folder), "campaign": "soak", "seed": 5, "awaits_resume": True})
    with hold_rig(replace(desk, use=use if names_run else BoardUse(use.id)), f"the run in {folder}"):
        (folder / CHECKPOINT).parent.mkdir(parents=True)
        (folder / CHECKPOINT).touch()
    identity = {"use": use.id, "awaits_resume": True}
    manifest = {"campaign": "soak", "seed": 5, "rig": desk.name, "identity": identity, **manifest}
    (folder / MANIFEST).write_text(json.dumps(manifest))
    return folder


@pytest.mark.parametrize("names_run", [True, False], ids=["this release", "earlier release"])
def test_last_run_is_found_from_any_folder(tmp_path, desk, names_run):
    night, soak, out = tmp_path / "runs" / "night", load_campaign("soak"), tmp_path / "elsewhere"
    leave_night(night, desk, names_run=names_run)
    assert find_last_run(out, soak, desk) == find_last_run(out, soak, desk, 5) == LastRun(night)
    assert find_last_run(out, soak, desk, 6) == find_last_run(out, load_campaign("demo"), desk) == LastRun(None, night)
    shutil.move(night.parent, out)
    assert find_last_run(out, soak, desk) == LastRun(out / "night")
    (out / "night" / CHECKPOINT).unlink()
    assert find_last_run(out, soak, desk) == LastRun()


def test_newer_run_replaces_an_unfinished_one(tmp_path, desk):
    leave_night(tmp_path / "runs" / "first", desk)
    second = leave_night(tmp_path / "other" / "second", desk)
    assert find_last_run(tmp_path / "runs", load_campaign("soak"), desk) == LastRun(second)


def test_run_on_another_computer_is_named(tmp_path, desk):
    run = {"folder": "/bench/runs/night", "campaign": "soak", "seed": 5, "awaits_resume": True}
    who = {"owner": "lab", "host": f"not-{socket.gethostname()}", "purpose": "", "use": "1", "run": run}
    ledger = WearLedger(desk.source, SafetySpec())
    ledger.record_use(["b1"], who)
    with pytest.raises(CannotResumeError, match=r"lab on not-.*/bench/runs/night.*--afresh"):
        find_last_run(tmp_path, load_campaign("soak"), desk)
    ledger.record_use(["b1"], who | {"run": run | {"awaits_resume": False}})
    assert find_last_run(tmp_path, load_campaign("soak"), desk) == LastRun()


def test_manifest_is_reopened_by_the_marks_of_its_fields():
    manifest = {"began_ns": 1, "healed_ns": 2, "ended_ns": 3, "reason": "interrupted", "of_a_subject": 4}
    assert set(forget_later_phases(manifest, RunPhase.CAMPAIGN)) == {"began_ns", "of_a_subject"}
    assert set(forget_later_phases(manifest, RunPhase.EXAMINATION)) == {"began_ns", "healed_ns", "of_a_subject"}
    earlier = {"lost_frames": {"b1": 2}, "host_lag": {"worst_ms": 9, "late_ns": [[1, 2]]}, "ended_ns": 7}
    later = {"lost_frames": {"b1": 2, "b2": 1}, "host_lag": {"worst_ms": 4, "late_ns": [[5, 6]]}, "ended_ns": 6}
    assert join_parts(earlier, later) == {
        "lost_frames": {"b1": 4, "b2": 1},
        "host_lag": {"worst_ms": 9, "late_ns": [[1, 2], [5, 6]]},
        "ended_ns": 6,
    }
