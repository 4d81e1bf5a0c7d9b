"""The servers of a bench, each in a gateway's namespace: sshd, mosquitto with TLS, and the link proxy.

Everything is a child of the bench's daemon and dies with it. Must not know boards beyond their names and ports.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

from brownout.hardware.gateway import certificates
from brownout.hardware.gateway.setup import control_command_path
from brownout.labs.bench import links_service, owner_script
from brownout.labs.components.broker import Broker, mosquitto_version
from brownout.labs.components.process import REAP_WITHIN_S, BoundedLog, LabError, find_program

from ..directory import install_script
from ..sshd import CONFIGURATION, make_key, write_sshd_files
from .namespaces import Node
from .units import Units

SSH_PORT = 22
BROKER_PORT = 8883
PLAIN_PORT = 1884  # on the gateway's loopback only, for the proxy
FIRST_LINK_PORT = 9001
READY_WITHIN_S = 15.0
UNIT = "mosquitto"  # the gateway's own unit, which the mock takes for Brownout's too
MOSQUITTO = "user root\n"  # what the mock adds to the configuration

SSHD = f"""\
ListenAddress {{address}}
Port {{port}}
MaxStartups 100
DisableForwarding no
{CONFIGURATION}"""


def program(name: str) -> str:
    return find_program(name, "a bench needs iproute2, nftables, openssh-server, mosquitto, perl")


class GatewaySshd:
    """A real sshd in a gateway's namespace."""

    def __init__(
        self, node: Node, directory: Path, user: str, user_key: Path, log: BoundedLog, prefix: tuple[str, ...] = ()
    ) -> None:
        self._prefix = prefix
        self._node = node
        self._directory = directory
        self._log = log
        self._user_key = user_key
        self._user = user
        self._process: subprocess.Popen[bytes] | None = None

    def make_files(self) -> str:
        """Writes keys and configuration. Returns the line for known_hosts."""
        self._directory.mkdir(parents=True, exist_ok=True)
        make_key(self._directory / "host_key", "brownout bench gateway")
        # An ordinary user's PATH, which lacks nft and everything else that Debian puts in sbin.
        variables = (f"PATH={self._directory / 'bin'}:/usr/local/bin:/usr/bin:/bin", *self._node.environment)
        variables += (f"ROOT={self._directory / 'root'}",)  # a setup script must not change this machine's /etc
        host_key = write_sshd_files(
            self._directory,
            SSHD,
            self._user_key,
            user=self._user,
            variables="".join(f" {variable}" for variable in variables),
            address=self._node.address,
            port=SSH_PORT,
        )
        return f"{self._node.address} {host_key}\n"

    def start(self) -> None:
        command = [
            *self._node.inside,
            *self._prefix,
            program("sshd"),
            "-D",
            "-e",
            "-f",
            str(self._directory / "sshd_config"),
        ]
        self._process = self._log.spawn(command)

    def stop(self) -> None:
        """Kills the listener. Its sessions end with their network, or through `kill_node_processes`."""
        if self._process is not None:
            self._process.kill()
            self._process.wait(REAP_WITHIN_S)
            self._process = None

    @property
    def pid(self) -> int | None:
        return None if self._process is None else self._process.pid

    def check(self) -> None:
        if self._process is not None and self._process.poll() is not None:
            self._process = None


class BenchBroker(Broker):
    """mosquitto with TLS, and a password and access rules for each board."""

    def __init__(self, node: Node, directory: Path, secrets: Path, acl: str, log: BoundedLog) -> None:
        self.host, self.port = node.address, BROKER_PORT
        self._port_holders = []  # nothing else can take a port in the gateway's own namespace
        self._log = log
        mosquitto = program("mosquitto")
        self.kind, self.version = "mosquitto", mosquitto_version(mosquitto)
        certificates.write_private_file(secrets / "acl", acl.encode())
        certificates.write_password_file(secrets)
        paths = {name: str(secrets / name) for name in owner_script.SECRET_FILES}
        text = MOSQUITTO + owner_script.mosquitto_configuration(paths, BROKER_PORT, PLAIN_PORT)
        path = directory.with_name("root") / "etc" / "mosquitto" / "brownout.conf"  # where a setup script puts it
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        self._command = [*node.inside, mosquitto, "-c", str(path)]


class LinkServer:
    """The link proxy on the broker's gateway, with the files and unit that `rig setup-gateway` installs."""

    def __init__(self, units: Units, directory: Path, secrets: Path, settings: dict[str, Any]) -> None:
        self._units = units
        for file in links_service.proxy_files(str(directory), settings, secrets):
            path = Path(file.path)
            path.parent.mkdir(parents=True, exist_ok=True)
            certificates.write_private_file(path, file.data)
        install_script(control_command_path(), directory / "bin" / "linkctl")
        units.folder.mkdir(parents=True, exist_ok=True)
        unit = links_service.proxy_service(str(directory), sys.executable)
        (units.folder / f"{links_service.SERVICE_NAME}.service").write_text(unit.unit_text, encoding="utf-8")

    async def start(self) -> None:
        for verb in ("enable", "start"):
            code, text = await self._units.run([verb, links_service.SERVICE_NAME])
            if code:
                raise LabError(f"the link proxy did not start: {text.strip()} {self._units.last_words}")
