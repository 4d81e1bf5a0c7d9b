"""The checks of a Pi's disk and radio, with this machine as the Pi, and of a board's way to the broker."""

from __future__ import annotations

import os
import socket
import subprocess
from pathlib import Path
from types import SimpleNamespace

import brownout_node
import pytest
from brownout.config.rig.boards import GatewaySpec
from brownout.config.rig.file import read_rig
from brownout.errors import RigError
from brownout.hardware.gateway import computers
from brownout.labs import premises
from brownout.labs.bench.qualify import OutletFinding, write_qualification
from brownout.labs.doctor import find_micropython

RIG = SimpleNamespace(broker=SimpleNamespace(host="127.0.0.1"))


@pytest.fixture
def install_tool(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    def install(name, text):
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)

    return install


def pi_with_tools_in(folder):
    return GatewaySpec("b1", "local", host="pi1", tools=folder, has_port=False)


def test_folder_in_memory_cannot_keep_a_journal():
    with pytest.raises(RigError, match=r'is in memory \(tmpfs\).*tools = "/var/tmp'):
        premises.check_disk(pi_with_tools_in("/dev/shm/not/there/yet"))
    assert "keeps files" in premises.check_disk(pi_with_tools_in("/etc/not/there/yet"))


def test_overlay_of_raspi_config_is_found(tmp_path, monkeypatch):
    (tmp_path / "cmdline").write_text("overlayroot=tmpfs console=tty1 root=PARTUUID=1 rootwait\n")
    monkeypatch.setattr(computers, "_OVERLAY_SCRIPT", computers._OVERLAY_SCRIPT.replace("/proc/", f"{tmp_path}/"))
    with pytest.raises(RigError, match="sudo raspi-config nonint disable_overlayfs"):
        premises.check_disk(pi_with_tools_in("/not/there/yet"))


def test_sleeping_radio_is_found(install_tool):
    install_tool("ip", 'echo "192.0.2.7 dev wlan0 src 192.0.2.9 uid 1000"')
    install_tool("iw", '[ "$*" = "dev wlan0 get power_save" ] && echo "Power save: on"')
    with pytest.raises(RigError, match="ssh -t pi1 'sudo iw dev wlan0 set power_save off"):
        premises.check_radio(RIG, pi_with_tools_in("/"))
    install_tool("iw", 'echo "Power save: off"')
    assert premises.check_radio(RIG, pi_with_tools_in("/")) == "wlan0 does not sleep"
    install_tool("ip", 'echo "192.0.2.7 dev eth0 src 192.0.2.9"')
    install_tool("iw", 'echo "command failed: No such device (-19)" >&2; exit 237')
    assert premises.check_radio(RIG, pi_with_tools_in("/")) == "eth0 is no radio"


def test_boot_that_takes_longer_than_allowed_is_named(tmp_path):
    path = tmp_path / "rig.toml"
    path.write_text('[[board]]\nname = "b1"\nmodel = "pico"\nport = "/dev/x"\n')
    write_qualification(str(path), [OutletFinding("b1", "hub/1", boot_ms=50_000, switch_ms=700)])
    expected = "the slowest boot takes 50.0 s (b1); the slowest switch takes 0.7 s (b1)"
    assert premises.check_measured_times(read_rig(path)) == expected
    path.write_text(path.read_text() + "boots_within_s = 30\n")
    with pytest.raises(RigError, match="b1 takes 50 s to boot, and may take 30.*boots_within_s = 100"):
        premises.check_measured_times(read_rig(path))


RADIO = """
import sys, time
class network:
    class WLAN:
        joined = False
        def __init__(self, interface): pass
        def active(self, on): pass
        def connect(self, ssid, password): self.joined = password == "right"
        def isconnected(self): return self.joined
        def status(self): return 202
        def ifconfig(self): return ("192.0.2.50",)
class quick:
    sleep = lambda seconds: None
sys.modules["network"], sys.modules["time"] = network, quick
"""


@pytest.mark.parametrize(
    ("password", "listens", "expected"),
    [("right", True, "reached"), ("wrong", True, "wifi 202"), ("right", False, "failed 192.0.2.50 ")],
)
def test_board_tells_how_far_it_gets(password, listens, expected):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if listens:
            server.listen()
        call = f"print(reach('127.0.0.1', {server.getsockname()[1]}, ['home', '{password}', 0]))"
        output = subprocess.check_output([find_micropython(), "-c", RADIO + premises.REACH_PROGRAM + call], text=True)
    assert output.startswith(expected)


LATE_ROUTE = """
import errno
class late_socket:
    failures_left = %d
    getaddrinfo = lambda host, port: [[(host, port)]]
    class socket:
        def settimeout(self, seconds): pass
        def close(self): pass
        def connect(self, address):
            late_socket.failures_left -= 1
            if late_socket.failures_left >= 0:
                raise OSError(errno.EHOSTUNREACH)
sys.modules["socket"] = late_socket
"""


@pytest.mark.parametrize(("failure_count", "expected"), [(1, "reached"), (2, "reached"), (1000, "failed 192.0.2.50 ")])
def test_board_that_has_just_started_gets_time_for_its_route(failure_count, expected):
    call = "print(reach('127.0.0.1', 1883, ['home', 'right', 0]))"
    program = RADIO + LATE_ROUTE % failure_count + premises.REACH_PROGRAM + call
    assert subprocess.check_output([find_micropython(), "-c", program], text=True).startswith(expected)


def test_doctor_waits_for_wifi_as_long_as_the_firmware():
    source = (Path(brownout_node.__file__).parent / "ports" / "chip.py").read_text()  # it imports `machine`
    assert f"join_within_ms = {premises.JOIN_TIMEOUT_S * 1000}\n" in source


def test_esp32_that_is_still_connecting_gets_advice():
    assert "DHCP" in premises._explain_answer("wifi 1001", "broker")
