"""Installs Brownout on all gateways of a bench or on none, and removes it again. Must not print or ask."""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from ...config.rig.boards import GatewaySpec
from ...config.rig.file import Rig
from ...contracts import Gateway
from ...errors import RigError
from ...hardware.gateway import computers
from ...hardware.gateway.connection import open_gateway
from ...hardware.gateway.setup import LEASE_TOOL, SERIAL_TOOL, GatewayFile, install_files
from ...hardware.gateway.sudo import Sudo
from ...hardware.gateway.user_files import Installation, UserFiles
from ...on_gateway.path_probe import PROBE_SOCKET
from ..shared_lock import find_lock_file, hold_rig
from . import BenchSpec, links_service
from .broker import BenchBroker, guard_file
from .owner_script import RECORD_FILE, build_removal_script, owner_script_path

SudoOpener = Callable[[Gateway, GatewaySpec], Sudo]
IS_PREPARED_SCRIPT = 'command -v micropython && test -e "/var/lib/systemd/linger/$(id -un)"'


def list_user_files(rig: Rig, name: str) -> UserFiles:
    """What Brownout keeps on this gateway, outside the places that only root can write."""
    assert isinstance(rig.place, BenchSpec)
    tools = rig.gateways[name].tools
    if name in rig.computers:
        programs = [f"{tools}/{SERIAL_TOOL}", f"{tools}/{computers.SERVICE_NAME}"]
        return UserFiles(programs, [f"{tools}/board"], [computers.SERVICE_NAME])
    programs, state = [f"{tools}/{SERIAL_TOOL}", f"{tools}/{LEASE_TOOL}"], [guard_file(rig.place.links.control)]
    if (lock := find_lock_file(rig)) and lock[0] == name:
        state.append(lock[1])
    if name != rig.place.links.gateway:
        return UserFiles(programs, state, [])
    folder = links_service.proxy_folder(rig)
    programs += [f"{folder}/{file}" for file in links_service.PROXY_FILE_NAMES]
    state += [f"{folder}/control.sock", f"{folder}/{PROBE_SOCKET}"]
    return UserFiles(programs, state, [links_service.SERVICE_NAME])


class BenchInstaller:
    """say: gets a line for each change. It has a connection to each gateway until `close`."""

    def __init__(self, rig: Rig, open_sudo: SudoOpener, say: Callable[[str], None]) -> None:
        assert isinstance(rig.place, BenchSpec)
        self._rig, self._bench, self._say = rig, rig.place, say
        self._gateways = {name: open_gateway(spec) for name, spec in rig.gateways.items()}
        self._sudos = {name: open_sudo(gateway, rig.gateways[name]) for name, gateway in self._gateways.items()}

    def close(self) -> None:
        for gateway in self._gateways.values():
            gateway.close()

    def install(self, secrets_folder: Path, install_programs: Callable[[], list[str]]) -> None:
        """Runs each gateway's script as root, then `install_programs`. If anything fails, all of it is taken back."""
        if not self._bench.only_servers:
            links_service.require_free_proxy_ports(self._gateways[self._bench.links.gateway], self._rig)
        installations = self._find_installations()
        # Whatever is entered in `undo` runs only on a failure, and the lock is released before the last of it.
        with ExitStack() as undo_unlocked:
            with hold_rig(self._rig, "rig setup"), ExitStack() as cleanup, ExitStack() as undo:
                for installation in installations.values():
                    undo_unlocked.callback(_ignoring_failure, installation.remove_traces, only_new=True)
                    installation.save()
                    cleanup.callback(_ignoring_failure, installation.forget)
                # The services of the user come back last, when the broker is the earlier one again.
                restorations = undo.enter_context(ExitStack())
                for name in filter(self._needs_root, self._gateways):
                    self._run_setup_script(name, owner_script_path(secrets_folder, name), cleanup, undo)
                for installation in installations.values():
                    restorations.callback(self._take_back, installation.restore)
                if not self._bench.only_servers:
                    self._start_broker()
                for action in install_programs():
                    self._say(action)
                undo.pop_all()
            undo_unlocked.pop_all()

    def remove(self) -> None:
        installations = self._find_installations()
        with hold_rig(self._rig, "rig setup --remove"):
            # A Pi may be a gateway too. The services of the user go first, while it may still be logged out.
            for name, installation in installations.items():
                for path in installation.remove_programs():
                    self._say(f"gateway {name}: removed {path}")
            for name, gateway in self._gateways.items():
                has_record = not gateway.run(["sh", "-c", f'test -e "${{ROOT-}}{RECORD_FILE}"'], check=False).exit_code
                if has_record or name not in self._rig.computers:
                    with self._upload(name, build_removal_script(self._rig, name).encode()) as script:
                        self._run_as_root(name, script, "--remove")
        for installation in installations.values():
            installation.remove_traces(only_new=False)

    def _find_installations(self) -> dict[str, Installation]:
        return {
            name: Installation(gateway, list_user_files(self._rig, name)) for name, gateway in self._gateways.items()
        }

    def _needs_root(self, name: str) -> bool:
        """False for a Raspberry Pi that has all that it needs from root, so that its user needs no sudo."""
        if name not in self._rig.computers:
            return True
        gateway = self._gateways[name]
        if gateway.run(["sh", "-c", IS_PREPARED_SCRIPT], check=False).exit_code:
            return True
        # Only servers need nft. So on other rigs, a user who cannot become root does without it.
        may_get_nft = self._bench.only_servers or "sudo" in gateway.run(["id", "-nG"], check=False).stdout.split()
        return may_get_nft and computers.find_nft_prefix(gateway) is None

    @contextmanager
    def _upload(self, name: str, text: bytes) -> Iterator[str]:
        """Yields the path of a script on the gateway. It has secrets, so it is removed afterwards."""
        gateway = self._gateways[name]
        folder = gateway.run(["mktemp", "-d"]).stdout.strip()
        try:
            install_files(gateway, [GatewayFile(f"{folder}/owner-{name}.sh", text, "600", secret=True)])
            yield f"{folder}/owner-{name}.sh"
        finally:
            _ignoring_failure(gateway.run, ["rm", "-rf", "--", folder])

    def _run_as_root(self, name: str, script: str, *options: str) -> None:
        for line in self._sudos[name].run(["sh", script, *options]).splitlines():
            self._say(f"gateway {name}: {line}")

    def _run_setup_script(self, name: str, path: Path, cleanup: ExitStack, undo: ExitStack) -> None:
        notes = f"/tmp/brownout-setup-{secrets.token_hex(8)}"
        script = cleanup.enter_context(self._upload(name, path.read_bytes()))
        try:
            self._run_as_root(name, script, "--keep", notes)
        except KeyboardInterrupt:
            undo.callback(self._take_back, lambda: self._run_as_root(name, script, "--undo", notes))
            raise
        except RigError as error:
            if re.search("changes were taken back|nothing was changed", str(error)):  # so it did run as root
                raise
            raise RigError(
                f"{error}; root can also run {path} there by hand, before `brownout rig setup-gateway`"
            ) from error
        cleanup.callback(_ignoring_failure, self._run_as_root, name, script, "--forget", notes)
        undo.callback(self._take_back, lambda: self._run_as_root(name, script, "--undo", notes))
        undo.callback(self._say, f"gateway {name}: taking the changes back")

    def _take_back(self, action: Callable[[], None]) -> None:
        try:
            action()
        except RigError as error:
            self._say(f"not taken back: {error}; this removes everything: brownout rig setup --remove")

    def _start_broker(self) -> None:
        """An interrupted run may have left it stopped."""
        gateway = self._gateways[self._bench.broker.gateway]
        BenchBroker(gateway).start()


def _ignoring_failure(action: Callable[..., object], *args: object, **options: object) -> None:
    """For tidying up, which must not hide the error that came before it."""
    with suppress(RigError):
        action(*args, **options)
