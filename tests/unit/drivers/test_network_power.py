"""Sockets with an HTTP interface that want a password or a referer, asked by the real curl of a gateway; and labgrid.

The servers here demand what the devices' documentation and sources say, and nothing else.
"""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from brownout.contracts import Outlets
from brownout.drivers.labgrid import LabgridPower
from brownout.drivers.shelly import Shelly
from brownout.drivers.tasmota import Tasmota
from brownout.errors import RigError
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench.power import PowerSwitch

PASSWORD = "secret"
REALM, NONCE = "shellyplus1-a8032ab12345", "60dc59c6"


class SmartPlugHandler(BaseHTTPRequestHandler):
    """One socket outlet. Those that inherit say whom they answer."""

    protocol_version = "HTTP/1.1"
    is_on = True

    def do_GET(self) -> None:
        raise NotImplementedError

    def send_json(self, body: object) -> None:
        self.send_reply(200, json.dumps(body))

    def send_reply(self, code: int, text: str = "", **headers: str) -> None:
        self.send_response(code)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *arguments: object) -> None:
        """Nobody reads it."""


def joined_sha256(*parts: str) -> str:
    return hashlib.sha256(":".join(parts).encode()).hexdigest()


class ShellyPlusHandler(SmartPlugHandler):
    """https://shelly-api-docs.shelly.cloud/gen2/General/Authentication: digests of RFC 7616, by SHA-256 alone."""

    def do_GET(self) -> None:
        authorization = dict(re.findall(r'(\w+)="?([^",]+)"?', self.headers.get("Authorization", "")))
        expected_response = joined_sha256(
            joined_sha256("admin", REALM, PASSWORD), NONCE, authorization.get("nc", ""),
            authorization.get("cnonce", ""), "auth", joined_sha256("GET", self.path),
        )  # fmt: skip
        if authorization.get("response") != expected_response:
            challenge = f'Digest qop="auth", realm="{REALM}", nonce="{NONCE}", algorithm=SHA-256'
            return self.send_reply(401, WWW_Authenticate=challenge)
        query = parse_qs(urlsplit(self.path).query)
        if "on" in query:
            type(self).is_on = query["on"] == ["true"]
        return self.send_json({"id": int(query["id"][0]), "output": self.is_on})


class TasmotaHandler(SmartPlugHandler):
    """HttpCheckPriviledgedAccess of Tasmota 15.5: with any referer but its own address or name there is no answer."""

    def do_GET(self) -> None:
        host = "{}:{}".format(*self.server.server_address[:2])
        if self.headers.get("Referer", "").find(host) != len("http://"):
            self.close_connection = True
            return None
        tokens = parse_qs(urlsplit(self.path).query)["cmnd"][0].split()
        if tokens[1:]:
            type(self).is_on = tokens[1] == "ON"
        return self.send_json({"POWER": "ON" if self.is_on else "OFF"})


@contextmanager
def serve_fake_smart_plug(handler_class: type[SmartPlugHandler]) -> Iterator[str]:
    """Its address on the loopback."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), handler_class)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield f"127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def switch_off_and_on(outlets: Outlets, outlet: int) -> list[bool]:
    """What the device says after it was told off, and on."""
    switch = PowerSwitch(LocalGateway("east"), outlets)
    states = []
    for on in (False, True):
        for argv in outlets.switch([outlet], on):
            switch.run(argv)
        states.append(outlets.read([switch.run(argv).stdout for argv in outlets.query([outlet])], [outlet])[outlet])
    return states


@pytest.mark.needs("curl")
def test_shelly_authenticates_with_netrc_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    with serve_fake_smart_plug(ShellyPlusHandler) as address:
        with pytest.raises(RigError, match=r"401.*~/\.netrc"):
            switch_off_and_on(Shelly(address, {}), 0)
        (tmp_path / ".netrc").write_text(f"machine 127.0.0.1 login admin password {PASSWORD}\n")
        assert switch_off_and_on(Shelly(address, {}), 0) == [False, True]


@pytest.mark.needs("curl")
def test_tasmota_requests_carry_matching_referer(monkeypatch: pytest.MonkeyPatch) -> None:
    with serve_fake_smart_plug(TasmotaHandler) as address:
        assert switch_off_and_on(Tasmota(address, {}), 1) == [False, True]
        with pytest.raises(RigError, match="SetOption128 1"):  # a name that is not the socket's own
            switch_off_and_on(Tasmota(address.replace("127.0.0.1", "localhost"), {}), 1)


LABGRID_BACKEND_SOURCE = '''\
"""A back end of labgrid's kind."""
from pathlib import Path
from urllib.request import proxy_bypass

def power_set(host, port, index, value):
    assert proxy_bypass("pdu"), "it would go to http_proxy"
    Path(host, index).write_text(str(int(value)))

def power_get(host, port, index):
    return Path(host, index).read_text() == "1"
'''


@pytest.mark.rest
@pytest.mark.needs("/usr/bin/python3")
@pytest.mark.parametrize("install_method", ["pip install --user", "pipx"])
def test_user_installed_labgrid_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, install_method: str) -> None:
    """Neither is on the path of a session without a login: the client lies in ~/.local/bin."""
    python = "/usr/bin/python3"
    version_argv = [python, "-c", "import sys; print('%d.%d' % sys.version_info[:2])"]
    version = subprocess.run(version_argv, capture_output=True, text=True, check=True).stdout.strip()
    local_folder = tmp_path / ".local"
    if install_method == "pipx":
        venv = local_folder / "share/pipx/venvs/labgrid"
        subprocess.run([python, "-m", "venv", "--without-pip", str(venv)], check=True)
        client, packages = venv / "bin/labgrid-client", venv / f"lib/python{version}/site-packages"
        client.write_text(f"#!{venv}/bin/python3\n")
        client.chmod(0o755)
        (local_folder / "bin").mkdir()
        (local_folder / "bin/labgrid-client").symlink_to(client)
    else:
        packages = local_folder / f"lib/python{version}/site-packages"
    power_package = packages / "labgrid/driver/power"
    power_package.mkdir(parents=True)
    for folder in (power_package, power_package.parent, power_package.parent.parent):
        (folder / "__init__.py").write_text("")
    (power_package / "shelf.py").write_text(LABGRID_BACKEND_SOURCE)
    monkeypatch.setenv("HOME", str(tmp_path))
    assert switch_off_and_on(LabgridPower(str(tmp_path), {"backend": "shelf", "python": python}), 3) == [False, True]


def test_missing_labgrid_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(tmp_path / "bare")], check=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    python = str(tmp_path / "bare/bin/python")
    with pytest.raises(RigError, match="no labgrid here: install it for"):
        switch_off_and_on(LabgridPower(str(tmp_path), {"backend": "shelf", "python": python}), 3)
