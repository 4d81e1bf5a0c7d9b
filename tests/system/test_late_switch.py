"""A power distribution unit that accepts a command at once, and carries it out 2 s later."""

from __future__ import annotations

import json

import pytest
from cli_runner import run_brownout
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.system, pytest.mark.rest]
PDU_SCRIPT = """#!/bin/sh
if [ $1 = state ]; then {labctl} power state b1 | grep -q '"on": true' && echo on || echo off
else (sleep 2; {labctl} power $1 b1) >/dev/null 2>&1 </dev/null &
fi
"""


@pytest.mark.long
@pytest.mark.parametrize("verbs", [("on", "off", "state"), ("on", "off")], ids=["read back", "not read back"])
def test_late_switch_is_proven_and_measured(tmp_path, verbs):
    with start_lab(tmp_path / "lab", "b1") as lab:
        (tmp_path / "pdu").write_text(PDU_SCRIPT.format(labctl=lab.description["labctl"]))
        commands = "".join(f'{verb} = ["sh", "{tmp_path}/pdu", "{verb}"]\n' for verb in verbs)
        (tmp_path / "rig.toml").write_text(
            f'[power.pdu]\ndriver = "command"\ndevice = "rack"\n{commands}'
            f'[[board]]\nname = "b1"\nport = "{lab.serial_port("b1")}"\noutlet = "pdu/1"\n'
        )
        output = run_brownout("rig", "qualify", "--rig", "rig.toml", "--json", code=0, folder=tmp_path).stdout
        (finding,) = json.loads(output)
        assert finding["verdict"] == "proven"
        assert finding["switch_ms"] >= 2000
        assert 500 < finding["late_ms"] <= finding["switch_ms"]
        doctor_output = run_brownout("rig", "doctor", "--rig", "rig.toml", code=0, folder=tmp_path).stdout
        assert f"the switch of b1 acts {finding['late_ms'] / 1000:.1f} s after its answer" in doctor_output
