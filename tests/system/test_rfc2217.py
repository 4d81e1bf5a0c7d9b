"""A board behind an RFC 2217 server: pyserial's own, in front of a virtual board's terminal on a bench's gateway."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from brownout.config.rig.file import Rig, read_rig
from brownout.hardware.gateway.connection import open_gateway
from brownout.labs.bench.lab import BenchLab
from cli_runner import run_brownout
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench, bench_fixture

pytestmark = [pytest.mark.rest, pytest.mark.system]
SERVER_SCRIPT = Path(__file__).parents[1] / "support/rfc2217_server.py"
PORT = 4001
RELEASED_MODEM_LINES = ["dtr 0", "rts 0"]
URL = f"rfc2217://127.0.0.1:{PORT}"

bench = bench_fixture({"east": ["b1", "b2"]})


@pytest.fixture
def rig(bench: NamespaceBench) -> Rig:
    port_setting = f'port = "{bench.folder / "serial" / "b1"}"'
    return read_rig(bench.write_modified_rig("network", port_setting, f'port = "{URL}"'))


class Rfc2217ServerProcess:
    """On the gateway's own loopback, where nobody else reaches it."""

    def __init__(self, bench: NamespaceBench, modem_log: Path) -> None:
        namespace = bench.namespace("east")
        device = bench.folder / "serial" / "b1"
        command = [
            "ip",
            "netns",
            "exec",
            namespace,
            sys.executable,
            str(SERVER_SCRIPT),
            str(PORT),
            str(device),
            str(modem_log),
        ]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE)
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == b"ready\n"

    def stop(self) -> None:
        self._process.kill()
        self._process.wait(10.0)


@pytest.mark.long
def test_network_port_flashes_talks_and_reconnects(bench: NamespaceBench, rig: Rig, tmp_path: Path) -> None:
    """What the board gets and says is the same as by its cable, every byte of it; a server that comes back is found."""
    server = Rfc2217ServerProcess(bench, tmp_path / "lines")
    try:
        flash_result = run_brownout("flash", "b1", "--rig", rig.source)
        assert flash_result.returncode == 0, flash_result
        program = "print(len(open('main.py').read()), 6 * 7)"
        console_result = run_brownout("console", "b1", "--exec", program, "--rig", rig.source)
        assert console_result.stdout.split()[1:] == ["42"], console_result
        doctor_result = run_brownout("rig", "doctor", "--rig", rig.source)
        assert f"ok      board b1         {URL} on east" in doctor_result.stdout, doctor_result
        lab = BenchLab(rig)
        try:
            assert lab.wait_for_ports(["b1", "b2"]) == []
            server.stop()
            wait_until(lambda: not lab.is_enumerated("b1"), "the port has gone", 10.0)
            assert lab.is_enumerated("b2")
            server = Rfc2217ServerProcess(bench, tmp_path / "lines")
            wait_until(lambda: lab.is_enumerated("b1"), "the port is back", 10.0)
        finally:
            lab.close()
    finally:
        server.stop()
    offline_doctor_result = run_brownout("rig", "doctor", "--rig", rig.source)
    assert "FAILED  board b1" in offline_doctor_result.stdout
    assert "it cannot be opened" in offline_doctor_result.stdout


def test_reset_uses_session_holding_port(bench: NamespaceBench, rig: Rig, tmp_path: Path) -> None:
    """A server takes one client, and so does a port: a second one would be refused."""
    modem_log = tmp_path / "lines"
    reset_sequence = ["dtr 0", "rts 1", "dtr 0", "rts 0"]
    server = Rfc2217ServerProcess(bench, modem_log)
    gateway = open_gateway(rig.gateways["east"])
    lab = None
    try:
        reset_command = [f"{rig.gateways['east'].tools}/brownout-serial", "reset", URL]
        gateway.run(reset_command)
        wait_until(lambda: modem_log.read_text().splitlines()[-4:] == reset_sequence, "alone", 10.0)
        lab = BenchLab(rig)
        assert lab.wait_for_ports(["b1"]) == []
        line_count = len(modem_log.read_text().splitlines())
        gateway.run(reset_command)
        wait_until(
            lambda: modem_log.read_text().splitlines()[line_count:] == reset_sequence,
            "by the session that has the port",
            10.0,
        )
        assert lab.is_enumerated("b1"), "the session goes on"
        pty_reset_command = [reset_command[0], "reset", str(bench.folder / "serial" / "b2")]
        assert "it has no DTR and RTS" in gateway.run(pty_reset_command, check=False).stderr, (
            "a pseudo-terminal of a carried port"
        )
    finally:
        if lab is not None:
            lab.close()
        gateway.close()
        server.stop()


def test_gateway_releases_configured_modem_lines(bench: NamespaceBench, tmp_path: Path) -> None:
    port_setting = f'port = "{bench.folder / "serial" / "b1"}"'
    rig = read_rig(bench.write_modified_rig("released", port_setting, f'port = "{URL}"\ndtr = false\nrts = false'))
    modem_log = tmp_path / "lines"
    modem_log.touch()
    server = Rfc2217ServerProcess(bench, modem_log)
    try:
        with closing(BenchLab(rig)):
            wait_until(
                lambda: modem_log.read_text().splitlines()[-2:] == RELEASED_MODEM_LINES, "both lines are released", 10.0
            )
    finally:
        server.stop()


@pytest.mark.needs("socat")
def test_socket_console_works_through_a_gateway(bench: NamespaceBench) -> None:
    device, url = bench.folder / "serial" / "b1", f"socket://127.0.0.1:{PORT + 1}"
    rig = str(bench.write_modified_rig("socket", f'port = "{device}"', f'port = "{url}"'))
    command = ["socat", "-d", "-d", f"TCP-LISTEN:{PORT + 1},bind=127.0.0.1,reuseaddr", f"FILE:{device},raw,echo=0"]
    with subprocess.Popen(["ip", "netns", "exec", bench.namespace("east"), *command], stderr=subprocess.PIPE) as server:
        try:
            assert b"listening" in server.stderr.readline()
            program = "print(6 * 7, chr(255))"
            assert run_brownout("console", "b1", "--exec", program, "--rig", rig, code=0).stdout.split() == ["42", "ÿ"]
        finally:
            server.kill()
