"""Every known bug gets the same verdict whole and cut at random places, and is announced if its check allows that."""

import os
import subprocess
import sys

import found_runs
import mutants
import pytest
from brownout.config.campaign.check_table import Holds, select_rows
from brownout.config.campaign.record_size import can_judge_in_pieces
from brownout.history.folder import load_history, read_manifest_and_plan
from brownout.protocols.operations import LOG_OPERATIONS
from brownout.verdicts import check_history
from brownout.verdicts.streaming.stored import judge_in_pieces
from long_campaigns import cut_at_random, look_out
from patched_firmware import copy_firmware_with_bug

QUICK_BUGS = ("cas-on-absent", "commit-presumed", "mirror-one-row-a-counter", "old-lock-taken-up-at-boot")
NOTICE_S = 20  # a violation that is this old when the campaign ends has been announced


def find_violations(document):
    return {check["name"] for check in document["checks"] if check["verdict"] == "invalid"}


def mark_case(name):
    return pytest.param(name, marks=pytest.mark.rest if name in QUICK_BUGS else pytest.mark.long)


@pytest.mark.parametrize("name", [mark_case(bug.name) for bug in mutants.read_catalogue()])
def test_known_bug_has_one_verdict_and_is_announced(name, tmp_path):
    paths = os.pathsep.join(map(str, (copy_firmware_with_bug(tmp_path / "firmware", name), *sys.path)))
    argv = [sys.executable, found_runs.__file__, name, str(tmp_path)]
    subprocess.run(argv, env=os.environ | {"PYTHONPATH": paths}, check=True)
    folder, whole = tmp_path / "long", check_history(load_history(tmp_path / "long"))
    if whole["verdict"] != "invalid":  # the boards have got over it in the extra time
        folder, whole = tmp_path / "short", check_history(load_history(tmp_path / "short"))
    assert whole["verdict"] == "invalid"
    manifest, plan = read_manifest_and_plan(folder)
    if can_judge_in_pieces(plan):
        assert judge_in_pieces(folder, should_cut=cut_at_random(name))["verdict"] == "invalid"
    early_checks = {row.name for row in select_rows(plan, manifest, LOG_OPERATIONS) if row.holds is not Holds.AT_END}
    # Idle boards are silent, and only a later event shows that no earlier one is still on its way.
    heard_s = ((event.received_ns - manifest["began_ns"]) / 1e9 for event in load_history(folder).events)
    last_heard_s = max(at_s for at_s in heard_s if at_s < plan["duration_s"] - 1)
    due_checks = {
        check["name"]
        for check in whole["checks"]
        if check["name"] in early_checks
        and 0 < (check.get("first") or {}).get("at_s", 0) < min(last_heard_s, plan["duration_s"] - NOTICE_S)
    }
    announced = {entry["check"] for entry in look_out(folder, every_s=5) if entry["type"] == "violation"}
    assert announced <= find_violations(whole)
    assert announced or not due_checks
