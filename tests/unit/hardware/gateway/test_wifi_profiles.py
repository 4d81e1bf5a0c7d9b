"""A Pi's Wi-Fi profile in /etc/netplan is found and can be moved, and a Pi syncs once in each boot."""

import os
import subprocess
from contextlib import closing

import pytest
from brownout.config.rig.boards import GatewaySpec
from brownout.errors import RigError
from brownout.hardware.gateway import wifi_profiles
from brownout.hardware.gateway.connection import open_gateway

UUID = "1cdb3920-82f6-3a30-a05d-51bf770adb39"


@pytest.fixture
def install_tool(tmp_path, monkeypatch):
    for folder in ("bin", "netplan", "nm/system-connections", "run"):
        (tmp_path / folder).mkdir(parents=True)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path / "run"))
    monkeypatch.setattr(wifi_profiles, "NETPLAN_FOLDER", str(tmp_path / "netplan"))
    monkeypatch.setattr(wifi_profiles, "NETWORK_MANAGER_FOLDER", str(tmp_path / "nm"))

    def install(name, text):
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "bin" / name).chmod(0o755)

    return install


def check_this_machine():
    with closing(open_gateway(GatewaySpec("b1", "local"))) as gateway:
        wifi_profiles.require_lasting_wifi(gateway)


def test_profile_in_netplan_is_refused_until_the_named_command_has_run(tmp_path, install_tool):
    generated = tmp_path / "run" / "netplan-wlan0-Ann's $home.nmconnection"
    generated.write_text("the profile")
    (tmp_path / "listing").write_text(f"802-11-wireless:{UUID}:{generated}\n")
    (tmp_path / "netplan" / f"90-NM-{UUID}.yaml").touch()
    install_tool("nmcli", f"cat {tmp_path}/listing")
    with pytest.raises(RigError, match="would stay offline") as refusal:
        check_this_machine()

    install_tool("sudo", '[ "$1" = reboot ] || exec "$@"')
    install_tool("sync", ":")
    command = str(refusal.value).partition("running there: ")[2]
    subprocess.run(["sh", "-c", command], check=True)
    assert (tmp_path / "nm" / "system-connections" / f"{UUID}.nmconnection").read_text() == "the profile"
    check_this_machine()


def test_wired_profile_and_wifi_elsewhere_are_accepted(tmp_path, install_tool):
    (tmp_path / "netplan" / f"90-NM-{UUID}.yaml").touch()
    install_tool("nmcli", f"echo 802-3-ethernet:{UUID}:/run/eth0; echo 802-11-wireless:other:/etc/home")
    check_this_machine()


def test_pi_syncs_once_in_each_boot_before_it_answers(tmp_path, install_tool):
    install_tool("sync", f"echo sync >> {tmp_path}/log")
    command = wifi_profiles.after_first_sync(["sh", "-c", f"echo answer >> {tmp_path}/log"])
    for has_booted in (True, False, True):
        for mark in (tmp_path / "run").iterdir() if has_booted else ():
            mark.unlink()
        subprocess.run(command, check=True)
    assert (tmp_path / "log").read_text().split() == ["sync", "answer", "answer", "sync", "answer"]
