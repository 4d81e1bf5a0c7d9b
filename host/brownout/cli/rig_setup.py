"""brownout rig setup and setup-gateway: make a bench's secrets, and install what its gateways need."""

from __future__ import annotations

from contextlib import closing, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..errors import UsageError
from .common import bench_rig_option, load_hardware_rig, rig_argument
from .printing import echo_line, format_shell_command

if TYPE_CHECKING:
    from ..config.rig.file import Rig
    from ..labs.bench import BenchSpec

NOTHING_TO_DO = "everything is already set up"


def _load_shared_bench(rig_name: str) -> tuple[Rig, BenchSpec]:
    from ..labs.bench import BenchSpec

    loaded_rig = load_hardware_rig(rig_name)
    if not isinstance(loaded_rig.place, BenchSpec):
        raise UsageError(
            f"{loaded_rig.source} needs no setup: each run starts its own broker and links, with passwords. "
            "A shared bench has both on a gateway, as set in [links]: docs/guides/bench.md"
        )
    return loaded_rig, loaded_rig.place


@click.command("setup-gateway")
@bench_rig_option()
@click.option("--dry-run", is_flag=True, help="Show what would be installed and started, without changing anything.")
@click.argument("names", nargs=-1)
def setup_gateway(rig_name: str, dry_run: bool, names: tuple[str, ...]) -> None:
    """Install software on gateways NAMES, or all.

    Gateways are the computers that the boards are plugged into. The command installs Brownout's helper programs there,
    unless they are up to date. On the gateway named in the rig file's `[links]` table, it also starts the link proxy,
    which drops and delays the boards' MQTT messages during faults.

    NAMES may include Raspberry Pis that serve as boards. They get a systemd unit that runs the firmware.
    """
    from ..config.rig.file import load_rig
    from ..labs.shared_lock import hold_rig

    loaded_rig = load_rig(rig_name)
    with nullcontext() if dry_run else hold_rig(loaded_rig, "rig setup-gateway"):  # the proxy and Pis may restart
        echo_line("\n".join(_install_programs(loaded_rig, names, dry_run=dry_run)) or NOTHING_TO_DO)


def _install_programs(loaded_rig: Rig, names: tuple[str, ...] = (), *, dry_run: bool = False) -> list[str]:
    """Returns a sentence for each change."""
    from ..hardware.gateway.computers import setup_computer
    from ..hardware.gateway.connection import open_gateway
    from ..hardware.gateway.setup import missing_netem_warning
    from ..hardware.gateway.setup import setup_gateway as install_gateway_tools
    from ..labs.bench import BenchSpec, gateways_needing_netem, runs_only_servers
    from ..labs.bench.links_service import install_link_proxy

    if not loaded_rig.gateways:
        raise UsageError(f"{loaded_rig.source} has no [gateway], so there is nothing to install")
    if unknown_names := set(names) - set(loaded_rig.gateways):
        raise UsageError(
            f"no gateway {', '.join(sorted(unknown_names))}; {loaded_rig.source} has: {', '.join(loaded_rig.gateways)}"
        )
    actions = []
    for name in names or tuple(loaded_rig.gateways):
        with closing(open_gateway(loaded_rig.gateways[name])) as gateway:
            if name in loaded_rig.computers:
                actions += setup_computer(gateway, loaded_rig.gateways[name].tools, dry_run=dry_run)
                continue
            actions += install_gateway_tools(gateway, loaded_rig.gateways[name].tools, dry_run=dry_run)
            is_proxy_gateway = isinstance(loaded_rig.place, BenchSpec) and loaded_rig.place.links.gateway == name
            if is_proxy_gateway and not runs_only_servers(loaded_rig):
                actions += install_link_proxy(gateway, loaded_rig, dry_run=dry_run)
            if (
                name in gateways_needing_netem(loaded_rig)
                and not dry_run
                and (netem_warning := missing_netem_warning(gateway, loaded_rig.gateways[name].tools))
            ):
                actions.append(netem_warning)
    return actions


@click.command()
@rig_argument
@bench_rig_option()
@click.option(
    "--install",
    is_flag=True,
    help="Also run each gateway's setup script there with sudo, and then do what `rig setup-gateway` does. If a "
    "step fails, the changes are taken back.",
)
@click.option(
    "--remove",
    is_flag=True,
    help="Remove from the gateways all that the setup has installed, with sudo. The secrets on this machine stay.",
)
def setup(rig_name: str, install: bool = False, remove: bool = False) -> None:
    """Create certificates and passwords.

    For a bench with its own MQTT broker, creates a certificate authority, the broker's certificate and a password for
    each board. It also writes a setup script for each gateway (a computer that boards are plugged into), with the steps
    that need root there. The script of a Raspberry Pi that is a board installs MicroPython, and grants nft.
    """
    from ..hardware.gateway import certificates
    from ..labs.bench.owner_script import write_owner_scripts

    if install and remove:
        raise UsageError("--install and --remove cannot be used together")
    loaded_rig, bench = _load_shared_bench(rig_name)
    if remove:
        _remove(loaded_rig)
        return
    assert loaded_rig.broker is not None
    folder = Path(bench.broker.ca).parent
    actions = []
    if certificates.ensure_authority_certificate(folder):
        actions.append(f"certificate authority: {folder / 'ca.pem'}")
    if certificates.ensure_server_certificate(folder, [loaded_rig.broker.host]):
        actions.append(f"certificate of the broker: {folder / 'server.pem'}; brownout rig setup-gateway installs it")
    boards = [board.name for board in loaded_rig.boards]
    new_users = certificates.add_missing_passwords(folder, ["host", *boards])
    if new_users:
        actions.append(f"passwords for {', '.join(new_users)}: {folder / 'passwords.json'}")
    access_list_path = folder / "acl"
    access_list = certificates.format_access_list(loaded_rig.bed, boards)
    if not access_list_path.exists() or access_list_path.read_text(encoding="utf-8") != access_list:
        certificates.write_private_file(access_list_path, access_list.encode())
        actions.append(f"access list for mosquitto: {access_list_path}")
    if certificates.write_password_file(folder):
        actions.append(f"password file for mosquitto: {folder / 'users'}")
    script_changes = write_owner_scripts(loaded_rig, folder)
    if not install:
        echo_line("\n".join(actions + script_changes) or NOTHING_TO_DO)
        return
    echo_line(f"secrets   {folder}: {'updated' if actions else 'unchanged'}")
    _install(loaded_rig, rig_name, folder)


def _install(loaded_rig: Rig, rig_name: str, secrets_folder: Path) -> None:
    from ..labs import premises
    from ..labs.bench import runs_only_servers
    from ..labs.bench.installation import BenchInstaller
    from ..labs.doctor import check_bench_broker
    from .rig_new_bench import open_sudo

    with closing(BenchInstaller(loaded_rig, open_sudo, echo_line)) as installer:
        installer.install(secrets_folder, lambda: _install_programs(loaded_rig))
    if not runs_only_servers(loaded_rig):
        echo_line(f"broker    answers at {check_bench_broker(loaded_rig)}")
    # These are no reason to take the setup back: the boards may not even be plugged in yet.
    for line in premises.describe_failures(list(premises.list_checks(loaded_rig))):
        echo_line(f"warning   {line}", err=True)
    campaign = "etcd/etcd.toml" if runs_only_servers(loaded_rig) else "split-brain"
    has_outlets = any(board.outlet for board in loaded_rig.boards)
    if has_outlets and not runs_only_servers(
        loaded_rig
    ):  # the hub and the gateway are tested under the firmware's load
        echo_line(f"next      {format_shell_command('flash', '--rig', rig_name)}   # unless you test your own firmware")
    next_command = ("rig", "qualify") if has_outlets else ("run", campaign)
    echo_line(f"next      {format_shell_command(*next_command, '--rig', rig_name)}")


def _remove(loaded_rig: Rig) -> None:
    from ..labs.bench.installation import BenchInstaller
    from .rig_new_bench import open_sudo

    with closing(BenchInstaller(loaded_rig, open_sudo, echo_line)) as installer:
        installer.remove()
    echo_line(f"removed   Brownout's files and services from {', '.join(loaded_rig.gateways)}")
