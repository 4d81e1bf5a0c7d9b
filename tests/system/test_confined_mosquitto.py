"""A mosquitto that is installed but does not start, as under Ubuntu's AppArmor profile: labs use iotcore and say so."""

from __future__ import annotations

import importlib.util
import json
import os
from contextlib import closing

import pytest
from brownout.config.rig.sites import Sites
from brownout.errors import RigError
from brownout.labs import doctor
from brownout.labs.virtual.lab import LabOptions, VirtualLab, _print_warning
from brownout.util.mosquitto import describe_mosquitto_problem
from mqtt_helpers import is_listening

pytestmark = pytest.mark.system
CONFINED = '#!/bin/sh\necho "Error: Unable to open config file $2." >&2\nexit 3\n'
BROKEN = {
    "confined": (CONFINED, "sudo apparmor_parser -r"),
    "lacks a library": ("#!/bin/sh\necho 'libdlt.so.2: cannot open' >&2\nexit 127\n", "libdlt.so.2: cannot open"),
    "silent": ("#!/bin/sh\n", "exit 0"),
    "no program": ("\0\0\0", "Exec format error"),
}


def install_mosquitto(tmp_path, monkeypatch, text):
    program = tmp_path / "mosquitto"
    program.write_text(text)
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")


@pytest.mark.parametrize("case", BROKEN)
def test_doctor_names_the_broker_that_labs_use(tmp_path, monkeypatch, case):
    text, reason = BROKEN[case]
    install_mosquitto(tmp_path, monkeypatch, text)
    finding = doctor.check_broker_installed()
    assert finding.startswith("iotcore, because ")
    assert reason in finding
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with pytest.raises(RigError, match=f"no MQTT broker.*{reason}"):
        doctor.check_broker_installed()


def test_lab_falls_back_and_says_so(tmp_path, monkeypatch, capsys):
    install_mosquitto(tmp_path, monkeypatch, CONFINED)
    _print_warning.cache_clear()
    with closing(VirtualLab.start(tmp_path / "lab", LabOptions(("b1",), real=True, local_gateway=True))) as lab:
        assert lab.description["mqtt"]["broker"] == "iotcore"
        assert is_listening(lab.broker_address()[1])
    assert "warning: the lab's broker is iotcore, because" in capsys.readouterr().err


def test_sites_need_mosquitto_and_give_the_remedy(tmp_path, monkeypatch):
    install_mosquitto(tmp_path, monkeypatch, CONFINED)
    sites = json.dumps(Sites({"north": ("b1",), "south": ("b2",)}, (30.0,)).to_json())
    with pytest.raises(RigError, match="needs mosquitto.*sudo apparmor_parser"):
        VirtualLab.start(tmp_path / "lab", LabOptions(("b1", "b2"), real=True, local_gateway=True, sites=sites))


@pytest.mark.needs("mosquitto")
def test_working_mosquitto_is_used(tmp_path):
    assert describe_mosquitto_problem(tmp_path) == ""
    assert not list(tmp_path.iterdir())
    assert doctor.check_broker_installed().endswith("/mosquitto")
