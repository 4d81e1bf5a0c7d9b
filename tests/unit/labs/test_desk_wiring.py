"""A desk uses the wiring that it has, although not every board has an outlet."""

import pytest
from brownout.config.rig.file import read_rig
from brownout.labs.open_rig import OpenRig
from cli_runner import run_in_process


def write_desk(folder, outlet):
    """A file stands for each port, and the switch removes it."""
    text = f"""
        rig = {{ name = "desk", rung = "bench" }}
        jig.reset = ["touch", "{{port}}.reset"]
        [power.own]
        driver = "command"
        device = "{folder}/b1"
        on = ["touch", "{{device}}"]
        off = ["rm", "{{device}}"]
    """
    for name, keys in ("b1", outlet), ("b2", ""):
        (folder / name).touch()
        text += f'[[board]]\nname = "{name}"\nmodel = "pico"\nport = "{folder / name}"\n{keys}\n'
    (folder / "rig.toml").write_text(text)
    return lambda *words: run_in_process("power", *words, "--rig", "rig.toml", folder=folder)


def test_board_with_an_outlet_is_switched(tmp_path):
    power = write_desk(tmp_path, 'outlet = "own/1"')
    assert power("off", "b1").returncode == 0 and not (tmp_path / "b1").exists()
    assert power("on", "all").returncode == 0 and (tmp_path / "b1").exists()
    refusal = power("off", "all")
    assert refusal.returncode == 2 and "power of b2" in refusal.stderr and (tmp_path / "b1").exists()


@pytest.mark.parametrize("outlet", ["", 'outlet = "own/1"'])
def test_jig_resets_a_board_without_an_outlet(outlet, tmp_path):
    assert write_desk(tmp_path, outlet)("reset", "b2").returncode == 0
    assert [path.name for path in tmp_path.glob("*.reset")] == ["b2.reset"]


@pytest.mark.parametrize("scheme", ["socket", "rfc2217"])
@pytest.mark.parametrize(
    "command", ["rig doctor", "power reset b1", "console b1 --exec pass", "rig new --force --port"]
)
def test_console_on_the_network_is_refused_by_name(tmp_path, scheme, command):
    url = f"{scheme}://127.0.0.1:1"
    (tmp_path / "rig.toml").write_text(f'[[board]]\nname = "b1"\nmodel = "pico"\nmesh = "serial"\nport = "{url}"\n')
    result = run_in_process(*command.split(), *([url] if "new" in command else ["--rig", "rig.toml"]), folder=tmp_path)
    assert result.returncode in (2, 4)
    assert url in result.stdout + result.stderr
    assert "can only be reached through a gateway" in result.stdout + result.stderr


def test_board_flashed_outside_a_run_gets_the_host_of_the_rig_file(tmp_path, terminal):
    board = f'[[board]]\nname = "b1"\nmodel = "pico-w"\nport = "{terminal[1]}"\n'
    (tmp_path / "rig.toml").write_text(
        f'{board}[wifi]\nssid = "home"\npassword = ""\n[broker]\nhost = "desk.invalid"\n'
    )
    with OpenRig(read_rig(tmp_path / "rig.toml")) as open_rig:
        (target,) = open_rig.flash_targets_outside_run()
    assert target.config["mqtt"]["host"] == "desk.invalid"
