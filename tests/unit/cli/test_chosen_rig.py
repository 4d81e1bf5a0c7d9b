"""A command that chooses its rig by itself says which one, and what to do if that rig fails."""

from pathlib import Path

import pytest
from cli_runner import run_in_process

pytestmark = pytest.mark.rest

UNPLUGGED_DESK = '[[board]]\nname = "b{0}"\nmodel = "pico"\nmesh = "serial"\nport = "{1}/no-port-{0}"\n'


@pytest.mark.parametrize(
    ("args", "rig"),
    [
        (["rig", "show"], "virtual"),
        (["power", "state"], "lab"),
        (["backup", "--out", "saved"], "lab"),
        (["explore", "no-such-campaign"], "sim"),
        (["sag", "no-such-campaign"], "virtual"),
        (["run", "demo", "--for", "0"], "virtual"),
    ],
)
def test_default_rig_is_named_first(args: list[str], rig: str, tmp_path: Path) -> None:
    state = {"XDG_STATE_HOME": str(tmp_path)}
    assert run_in_process(*args, folder=tmp_path, **state).stderr.startswith(f"rig       {rig}, the default\n")
    assert "the default" not in run_in_process(*args, "--rig", rig, folder=tmp_path, **state).stderr


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("extra_args", [[], ["--seeds", "1-2"], ["--rig", "rig.toml"]])
def test_failing_rig_of_the_folder_points_to_virtual_boards(extra_args: list[str], tmp_path: Path) -> None:
    (tmp_path / "rig.toml").write_text("".join(UNPLUGGED_DESK.format(number, tmp_path) for number in (1, 2, 3)))
    (tmp_path / "c.toml").write_text('[campaign]\nname = "c"\nvoters = 3\nduration_s = 1\n')
    completed = run_in_process("run", "c.toml", *extra_args, folder=tmp_path)
    assert completed.returncode == 4, completed.stderr
    was_chosen = "--rig" not in extra_args
    assert completed.stderr.startswith("rig       rig.toml, in this folder\n") == was_chosen
    assert ("add --rig virtual" in completed.stderr) == was_chosen
