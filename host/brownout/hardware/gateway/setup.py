"""Copies Brownout's programs to gateways, for `brownout rig setup-gateway`.

Idempotent: a file that already has the right content is left alone. Must not install packages or change a gateway's
system files; docs/guides/bench.md lists what its owner has to install, and which permissions are needed.
"""

from __future__ import annotations

import base64
import hashlib
import json
import posixpath
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, cast

from ...contracts import Gateway
from ...errors import RigError
from ...util.atomic_write import write_bytes

if TYPE_CHECKING:
    from .connection import SshGateway

SERIAL_TOOL = "brownout-serial"
LEASE_TOOL = "brownout-lease"
CHUNK_CHARACTERS = 60_000  # characters of a file sent in one argument; Linux allows 128 KiB
NO_SPACE_MESSAGE = "No space left on device"
SYNC_TIMEOUT_S = 60.0  # an SD card can be slow
REQUIRED_PROGRAMS = ("python3", "timeout", "sh")
ON_GATEWAY_FOLDER = Path(__file__).parents[2] / "on_gateway"


@dataclass(frozen=True)
class GatewayFile:
    """A file to install on a gateway. secret: never pass it as a command argument, which other users could read."""

    path: str
    data: bytes
    mode: str = "700"
    secret: bool = False


def serial_agent_path() -> Path:
    """The bundled program that carries serial ports."""
    return ON_GATEWAY_FOLDER / "serial_agent.py"


def lease_tool_path() -> Path:
    """The bundled program that disrupts links for a limited time."""
    return ON_GATEWAY_FOLDER / "lease.py"


def control_command_path() -> Path:
    """The bundled command that controls a gateway's links or a virtual lab."""
    return ON_GATEWAY_FOLDER / "control.py"


def setup_gateway(gateway: Gateway, directory: str, *, dry_run: bool = False) -> list[str]:
    """Installs Brownout's programs in `directory` on a gateway. Returns a message for each file that changed."""
    missing = [program for program in REQUIRED_PROGRAMS if not has_program(gateway, program)]
    if missing:
        raise RigError(f"gateway {gateway.name}: install {', '.join(missing)} there")
    programs = {SERIAL_TOOL: serial_agent_path(), LEASE_TOOL: lease_tool_path()}
    files = [GatewayFile(f"{directory}/{name}", source.read_bytes()) for name, source in programs.items()]
    return install_files(gateway, files, dry_run=dry_run)


def missing_netem_warning(gateway: Gateway, directory: str) -> str:
    """Returns a warning if the gateway's kernel has no netem, or if that cannot be determined; else an empty string."""
    result = gateway.run([f"{directory}/{LEASE_TOOL}", "netem"], check=False)
    try:
        answer = json.loads(result.stdout)
        if answer["netem"]:
            return ""
        reason = "its kernel has no netem"
        if answer["netem"] is None:
            reason = f"cannot tell whether it has netem: {answer['said']}"
    except (ValueError, KeyError, TypeError):
        reason = f"{LEASE_TOOL} does not run ({result.stderr.strip()[-200:]}); brownout rig setup-gateway installs it"
    return f'gateway {gateway.name}: {reason}; for now, set delay = "proxy" and loss = "proxy" in [links]'


def has_program(gateway: Gateway, program: str) -> bool:
    return gateway.run(["sh", "-c", 'command -v "$1"', "sh", program], check=False).exit_code == 0


def install_files(gateway: Gateway, files: Sequence[GatewayFile], *, dry_run: bool = False) -> list[str]:
    """Installs the files that are missing or differ, and returns a message for each of them.

    All of them are on the gateway's disk afterwards, including any that an interrupted call had written.
    """
    changes = []
    for file in files:
        checksum_result = gateway.run(["sha256sum", "--", file.path], check=False)
        # sha256sum begins the line with a backslash if the path has a backslash or a newline.
        if (
            not checksum_result.exit_code
            and checksum_result.stdout.lstrip("\\").split(" ")[0] == hashlib.sha256(file.data).hexdigest()
        ):
            continue
        if not dry_run:
            _install_file(gateway, file)
        changes.append(f"gateway {gateway.name}: {file.path} {'would be ' if dry_run else ''}installed")
    if files and not dry_run:
        paths = [PurePosixPath(file.path) for file in files]
        sync_paths(gateway, [*paths, *(path.parent for path in paths)])
        if changes:  # folders may have been created; those further up need not be readable
            sync_paths(gateway, [folder for path in paths for folder in path.parent.parents], check=False)
    return changes


def sync_paths(gateway: Gateway, paths: Iterable[str | PurePosixPath], *, check: bool = True) -> None:
    """Writes files or folders to the gateway's disk, so that they survive a power cut."""
    if names := list(dict.fromkeys(map(str, paths))):
        gateway.run(["sync", "--", *names], timeout_s=SYNC_TIMEOUT_S, check=check)


def _install_file(gateway: Gateway, file: GatewayFile) -> None:
    """Writes the file piece by piece as NAME.new, syncs it and renames it."""
    draft_path = f"{file.path}.new"
    try:
        gateway.run(["mkdir", "-p", "-m", "700", "--", posixpath.dirname(file.path)])
        if file.secret:
            _send_secret_file(gateway, draft_path, file.data)
        else:
            _send_file_in_chunks(gateway, draft_path, file.data)
        gateway.run(["chmod", file.mode, "--", draft_path])
        sync_paths(gateway, [draft_path])
        gateway.run(["mv", "--", draft_path, file.path])
    except RigError as error:
        if NO_SPACE_MESSAGE not in str(error):
            raise
        gateway.run(["rm", "-f", "--", draft_path], check=False)
        raise RigError(f"{error}; free some space there and try again; the old file is unchanged") from error


def _send_file_in_chunks(gateway: Gateway, path: str, data: bytes) -> None:
    gateway.run(["sh", "-c", ': > "$1"', "sh", path])
    encoded = base64.b64encode(data).decode()
    for offset in range(0, len(encoded), CHUNK_CHARACTERS):
        chunk = encoded[offset : offset + CHUNK_CHARACTERS]
        gateway.run(["sh", "-c", 'printf %s "$1" | base64 -d >> "$2"', "sh", chunk, path])


def _send_secret_file(gateway: Gateway, path: str, data: bytes) -> None:
    """Sends a file through a session's standard input, or writes it directly if the gateway is this machine."""
    if gateway.transport == "local":
        write_bytes(Path(path), data, private=True)
        return
    script = 'umask 077; rm -f -- "$2" && head -c "$1" > "$2" && echo whole'
    stream = cast("SshGateway", gateway).open_stream(["sh", "-c", script, "sh", str(len(data)), path])
    try:
        stream.send(data)
        answer = b""
        while chunk := stream.receive():
            answer += chunk
        if answer != b"whole\n":
            reason = stream.read_stderr().strip()[-300:] or "the session ended before the file was complete"
            raise RigError(f"gateway {gateway.name}: {path}: {reason}", definite=False)
    except OSError as error:
        raise RigError(f"gateway {gateway.name}: {path}: {error}; is its link up?", definite=False) from error
    finally:
        stream.close()
