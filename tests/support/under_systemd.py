"""Run by test_real_systemd.py under a real systemd: installs our units as the host does, with a real user manager."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench_files import FULL_BENCH_RIG
from brownout.config.rig.file import read_rig
from brownout.hardware.gateway import certificates
from brownout.hardware.gateway.computers import JIG_COMMANDS, SERVICE_NAME, setup_computer
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench.links_service import install_link_proxy
from mqtt_helpers import wait_until

FOLDER = Path.home() / "brownout"
TIMEOUT_S = 20.0
RESET_COUNT = 6  # more than systemd starts a unit in ten seconds, unless it is told to


def start_user_manager() -> None:
    os.environ["XDG_RUNTIME_DIR"] = "/run/user/0"
    Path("/run/user/0").mkdir(mode=0o700, parents=True)
    subprocess.Popen(["/usr/lib/systemd/systemd", "--user"])
    readiness_command = ["systemctl", "--user", "is-active", "--quiet", "default.target"]
    wait_until(
        lambda: subprocess.run(readiness_command, check=False, stderr=subprocess.DEVNULL).returncode == 0,
        "it runs",
        TIMEOUT_S,
    )


def unit_main_pid(gateway: LocalGateway, unit: str) -> str:
    return gateway.run(["systemctl", "--user", "show", "-p", "MainPID", unit]).stdout.strip().partition("=")[2]


def board(gateway: LocalGateway) -> dict[str, object]:
    """A computer becomes a board, and bears resets."""
    tools = str(FOLDER / "tools")
    first_setup, second_setup = setup_computer(gateway, tools), setup_computer(gateway, tools)
    console = FOLDER / "tools" / "board" / "run" / "console"
    wait_until(console.exists, "it has a port", TIMEOUT_S)
    pids = {unit_main_pid(gateway, f"{SERVICE_NAME}.service")}
    for _ in range(RESET_COUNT):
        gateway.run(list(JIG_COMMANDS["reset"]))
        wait_until(
            lambda: unit_main_pid(gateway, f"{SERVICE_NAME}.service") not in {"0", *pids}, "it runs again", TIMEOUT_S
        )
        pids.add(unit_main_pid(gateway, f"{SERVICE_NAME}.service"))
    wait_until(console.exists, "it has a port again", TIMEOUT_S)
    return {"first": first_setup, "again": second_setup, "processes": len(pids)}


def links(gateway: LocalGateway) -> dict[str, object]:
    """The links' proxy says when it is ready, and is started again when it dies."""
    control = FOLDER / "links" / "bin" / "linkctl"
    rig_file = FOLDER / "rig.toml"
    rig_file.write_text(FULL_BENCH_RIG.replace("/opt/linkctl", str(control)).replace("192.0.2.1", "127.0.0.1"))
    certificates.ensure_authority_certificate(FOLDER)
    certificates.ensure_server_certificate(FOLDER, ["127.0.0.1"])
    rig = read_rig(rig_file)
    first_setup, second_setup = install_link_proxy(gateway, rig), install_link_proxy(gateway, rig)
    old_pid = unit_main_pid(gateway, "brownout-links.service")
    gateway.run(["kill", "-9", old_pid])
    wait_until(
        lambda: unit_main_pid(gateway, "brownout-links.service") not in ("0", old_pid), "it runs again", TIMEOUT_S
    )
    wait_until(
        lambda: gateway.run([str(control), "link", "state"], check=False).exit_code == 0, "it answers", TIMEOUT_S
    )
    return {"first": first_setup, "again": second_setup}


def main() -> None:
    FOLDER.mkdir()
    start_user_manager()
    gateway = LocalGateway("pi")
    with ThreadPoolExecutor(2) as pool:
        jobs = {scenario.__name__: pool.submit(scenario, gateway) for scenario in (board, links)}
    Path(sys.argv[1]).write_text(json.dumps({name: job.result() for name, job in jobs.items()}))


if __name__ == "__main__":
    main()
