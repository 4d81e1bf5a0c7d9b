"""Turns a computer, such as a Raspberry Pi, into a board: installs its programs and a systemd unit.

    <tools>/brownout-serial, <tools>/brownout-board, <tools>/board/files, <tools>/board/run
    ~/.config/systemd/user/brownout-board.service

The unit opens a serial port, through which firmware, configuration and journal arrive as on any other board.
Idempotent, like `brownout rig setup-gateway`. Must not flash. Packages are left to the setup script.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from ...config.rig.file import Rig
from ...contracts import Gateway
from ...errors import RigError, run_all_collecting_errors
from ..flashing.releases import MIN_MICROPYTHON_VERSION
from .connection import GatewayUnreachableError, UnknownNameError
from .service import START_TIMEOUT_S, SystemdService, find_python, start_service
from .setup import ON_GATEWAY_FOLDER, SERIAL_TOOL, GatewayFile, install_files, serial_agent_path
from .wifi_profiles import require_lasting_wifi

SERVICE_NAME = "brownout-board"
REFUSED_LOGIN_TIMEOUT_S = 16.0  # long enough for five logins, with the growing delay between them
RETRY_INTERVAL_S = 0.2
NAME_GRACE_SHARE = 0.5  # of the boot time: how much later its name may appear
# A reset kills all of the unit's processes. systemd restarts the unit a second later.
JIG_COMMANDS = {"reset": ("systemctl", "--user", "kill", "--signal=KILL", f"{SERVICE_NAME}.service")}
INSTALL_ADVICE = (
    "`brownout rig setup --install` installs the package of Debian 13 or later; for older systems, see "
    "docs/guides/raspberry-pis.md"
)
NFT_ADVICE = (
    "link faults between servers need nft, which its user may not run without a password; "
    "`brownout rig setup --install` grants that right"
)
_VERSION_SCRIPT = (
    "import sys, hashlib, select, socket, termios, tls; "
    "print(sys.implementation[1][0], sys.implementation[1][1], sys.version.split('; ')[-1])"
)
MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs")
# If a folder, which need not exist yet, lies in an overlay, prints the type of the file system that takes its writes.
# Up to Debian 11, raspi-config mounts a tmpfs at /upper, which is out of sight once the system has booted.
_OVERLAY_SCRIPT = r"""
folder=$1
until [ -e "$folder" ]; do folder=$(dirname "$folder"); done
if grep -qE 'overlayroot=tmpfs|boot=overlay' /proc/cmdline && [ "$(stat -c %d "$folder")" = "$(stat -c %d /)" ]; then
    echo tmpfs; exit
fi
upper=$(findmnt -n -o OPTIONS -T "$folder" | tail -n 1 | sed -n 's/.*upperdir=\([^,]*\).*/\1/p')
case $upper in "") ;; /upper/data) echo tmpfs;; *) stat -f -c %T "$upper";; esac
"""


def wait_for_computer(gateway: Gateway, timeout_s: float) -> RigError | None:
    """Waits until a login succeeds, or returns the last error. A booting computer refuses logins (pam_nologin)."""
    start_s = time.monotonic()
    while True:
        try:
            gateway.run(["true"])
            return None
        except RigError as error:
            grace_s = timeout_s * NAME_GRACE_SHARE if isinstance(error, UnknownNameError) else 0.0
            if time.monotonic() - start_s - grace_s > (
                timeout_s if isinstance(error, GatewayUnreachableError) else min(timeout_s, REFUSED_LOGIN_TIMEOUT_S)
            ):
                return error
        time.sleep(RETRY_INTERVAL_S)


def find_remote_micropython(gateway: Gateway) -> tuple[str, str]:
    """Returns (path, version) of the computer's MicroPython, or raises RigError with installation advice."""
    script = 'p=$(command -v micropython) && printf "%s\\n" "$p" && "$p" -c "$1"'
    result = gateway.run(["sh", "-c", script, "sh", _VERSION_SCRIPT], check=False)
    path, _, output = result.stdout.partition("\n")
    if not path:
        raise RigError(f"board {gateway.name}: no `micropython` on it: {INSTALL_ADVICE}")
    version_parts = output.split(maxsplit=2)
    if result.exit_code or len(version_parts) < 3 or not (version_parts[0] + version_parts[1]).isdigit():
        reason = (result.stderr or output).strip()[-200:] or f"exit code {result.exit_code}"
        raise RigError(f"board {gateway.name}: {path} is not usable ({reason}): {INSTALL_ADVICE}")
    if (int(version_parts[0]), int(version_parts[1])) < MIN_MICROPYTHON_VERSION:
        raise RigError(
            f"board {gateway.name}: {path} is {version_parts[2].strip()}; 1.24 or later is needed: {INSTALL_ADVICE}"
        )
    return path, version_parts[2].strip()


def find_nft_prefix(gateway: Gateway) -> list[str] | None:
    """The words before `nft` with which this user may change the rules; None if there are none."""
    # With -k, sudo ignores a password that it remembers, since a Pi forgets that with its power.
    for prefix in ([], ["sudo", "-k", "-n"]):
        if not gateway.run([*prefix, "nft", "list tables"], check=False).exit_code:
            return prefix
    return None


class ComputerBoards:
    """The boards of a rig that are computers. gateways: all of the rig's gateways, connected or not."""

    def __init__(self, rig: Rig, gateways: Mapping[str, Gateway]) -> None:
        self._rig = rig
        self._gateways = gateways
        self._ready_boards: set[str] = set()
        self._errors_by_unreachable_board: dict[str, RigError] = {}

    def set_up_boards(self, boards: Sequence[str]) -> list[str]:
        """Sets up the boards that are computers. Returns those that did not answer within their boot time."""
        self._for_each(
            [name for name in boards if name in self._rig.computers and name not in self._ready_boards],
            self._set_up_board,
        )
        return [name for name in boards if name in self._errors_by_unreachable_board]

    def _set_up_board(self, name: str) -> None:
        error = wait_for_computer(self._gateways[name], self._rig.boots_within_s(name))
        if error is not None:
            self._errors_by_unreachable_board[name] = error
            return
        self._errors_by_unreachable_board.pop(name, None)
        if self._rig.board(name).outlet:
            require_lasting_wifi(self._gateways[name])
        setup_computer(self._gateways[name], self._rig.gateways[name].tools)
        self._ready_boards.add(name)

    def stop_firmware(self, boards: Sequence[str]) -> None:
        """Stops these computers' service, which leaves them running. Their ports go."""
        self._ready_boards -= set(boards)  # so that `set_up_boards` starts it again
        self._for_each(boards, lambda name: self._control_service(name, "stop"))

    def start_firmware(self, boards: Sequence[str]) -> None:
        self._for_each(boards, lambda name: self._control_service(name, "restart"))
        self._ready_boards |= set(boards)

    def revive(self, board: str) -> bool:
        """Restarts the service of a computer whose port is missing. Returns False if the computer does not answer."""
        try:
            self._control_service(board, "restart")
        except GatewayUnreachableError:
            return False
        return True

    def _control_service(self, board: str, verb: str) -> None:
        self._gateways[board].run(["systemctl", "--user", verb, f"{SERVICE_NAME}.service"], timeout_s=START_TIMEOUT_S)

    @staticmethod
    def _for_each(boards: Sequence[str], action: Callable[[str], None]) -> None:
        with ThreadPoolExecutor(max(1, len(boards))) as pool:
            run_all_collecting_errors([pool.submit(action, name).result for name in boards])

    def explain_missing_ports(self, boards: Sequence[str]) -> str:
        """Explains why ports are missing, for those of the boards that are computers."""
        default_reason = f"its {SERVICE_NAME}.service opened no port: run `journalctl --user-unit {SERVICE_NAME}` there"
        return "; ".join(
            str(self._errors_by_unreachable_board.get(name, f"{name}: {default_reason}"))
            for name in boards
            if name in self._rig.computers
        )


def require_lasting_files(gateway: Gateway, tools_folder: str) -> None:
    """Raises RigError if an overlay keeps what is written to this folder in memory, where a power cut loses it."""
    file_system = gateway.run(["sh", "-c", _OVERLAY_SCRIPT, "sh", tools_folder], check=False).stdout.strip()
    if file_system in MEMORY_FILE_SYSTEMS:
        raise RigError(
            f"board {gateway.name}: {tools_folder} lies in an overlay in memory, so after a power cut the board would"
            " wake up with old firmware and an old journal; set `tools` in its [board.ssh] to a folder on a disk, or"
            " switch off the overlay file system there: sudo raspi-config nonint disable_overlayfs && sudo reboot"
        )


def setup_computer(gateway: Gateway, tools_folder: str, *, dry_run: bool = False) -> list[str]:
    """Sets up a computer as a board. Returns a message for each change, so none if it was already set up."""
    micropython, _version = find_remote_micropython(gateway)
    python = find_python(gateway)
    require_lasting_files(gateway, tools_folder)
    folder_result = gateway.run(
        ["sh", "-c", 'case $1 in /*) printf %s "$1";; *) printf %s/%s "$PWD" "$1";; esac', "sh", tools_folder]
    )
    programs = {SERIAL_TOOL: serial_agent_path(), SERVICE_NAME: ON_GATEWAY_FOLDER / "board_agent.py"}
    files = [GatewayFile(f"{folder_result.stdout}/{name}", source.read_bytes()) for name, source in programs.items()]
    changes = install_files(gateway, files, dry_run=dry_run)
    argv = (python, "-IS", f"{folder_result.stdout}/{SERVICE_NAME}", f"{folder_result.stdout}/board", micropython)
    service = SystemdService(SERVICE_NAME, "Brownout: this computer is a board", argv, notifies=False)
    return changes + start_service(gateway, service, changed=bool(changes), dry_run=dry_run)
