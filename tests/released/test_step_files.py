"""Files of steps that an earlier release has written still fail with their bug, and pass without it."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from brownout.util import resources
from patched_firmware import run_with_firmware

pytestmark = pytest.mark.long

FOLDER = Path(__file__).with_name("data") / "3b08c69" / "steps"
RIGS = ["sim", pytest.param("virtual", marks=pytest.mark.system)]


def assert_verdict(verdict, file, rig, folder, firmware=None):
    result = run_with_firmware(firmware, "run", file, "--rig", rig, "--seed", "1", "--json", folder=folder)
    assert json.loads(result.stdout)["verdict"] == verdict, result.stdout


@pytest.mark.parametrize("rig", RIGS)
def test_steps_of_a_users_protocol_keep_both_verdicts(tmp_path, rig):
    shutil.copytree(FOLDER, tmp_path, dirs_exist_ok=True)
    assert_verdict("invalid", "minimal.toml", rig, tmp_path)
    shutil.copy(FOLDER / "rollout_mended.py", tmp_path / "rollout.py")
    assert_verdict("valid", "minimal.toml", rig, tmp_path)


@pytest.mark.parametrize("rig", RIGS)
def test_steps_of_the_built_in_protocols_keep_both_verdicts(tmp_path, rig):
    firmware = shutil.copytree(resources.firmware_directory(), tmp_path / "firmware")
    subprocess.run(["git", "apply", str(FOLDER / "built-in-bug.patch")], cwd=firmware, check=True)
    assert_verdict("invalid", str(FOLDER / "built-in.toml"), rig, tmp_path, firmware)
    assert_verdict("valid", str(FOLDER / "built-in.toml"), rig, tmp_path)
