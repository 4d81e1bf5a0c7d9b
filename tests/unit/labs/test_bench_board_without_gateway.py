"""A bench's board without `gateway` is a mistake in the rig file, and commands say so."""

import pytest
from bench_files import MINIMAL_BENCH_RIG
from brownout.cli import main


@pytest.mark.parametrize("command", [["rig", "doctor"], ["flash"], ["heal"]])
def test_command_names_the_missing_key(tmp_path, capsys, command):
    rig_file = tmp_path / "rig.toml"
    rig_text = MINIMAL_BENCH_RIG.replace('host = "192.0.2.1"', 'host = "127.0.0.1"\nport = 1')
    rig_file.write_text(rig_text.replace('gateway = "shelf-1"\naddress', "address"))
    assert main(["rig", "setup", "--rig", str(rig_file)]) == 0

    assert main([*command, "--rig", str(rig_file)]) != 0
    output = " ".join("".join(capsys.readouterr()).split())
    assert "b7 has no `gateway`" in output
    assert "Traceback" not in output
