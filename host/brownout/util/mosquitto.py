"""Finds out whether this machine's mosquitto can serve a virtual lab, by starting it.

Being installed is not enough. Ubuntu 26.04 confines mosquitto with AppArmor to files in /etc/mosquitto, and a lab keeps
its configuration in a folder of its own.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from .interpreter import CONDA_FOLDER

LOOPBACK = "127.0.0.1"
CONFIG_NAME = "mosquitto.conf"
LISTEN_TIMEOUT_S = 10.0
NOT_INSTALLED = "mosquitto is not installed"
APPARMOR_REMEDY = (
    f"echo '/**/{CONFIG_NAME} r,' | sudo tee -a /etc/apparmor.d/local/mosquitto"
    " && sudo apparmor_parser -r /etc/apparmor.d/mosquitto"
)


def find_mosquitto() -> str | None:
    """The path of mosquitto. It is in sbin, which is not on every user's PATH."""
    folders = [os.environ.get("PATH", os.defpath), "/usr/local/sbin", "/usr/sbin", "/sbin"]
    folders += [str(CONDA_FOLDER / "sbin"), str(Path(sys.prefix, "sbin"))]  # the latter, if that is conda's too
    return shutil.which("mosquitto", path=os.pathsep.join(folders))


def lab_config_lines(port: int) -> list[str]:
    """The configuration of a lab's mosquitto."""
    return [
        f"listener {port} {LOOPBACK}",
        "allow_anonymous true",
        "set_tcp_nodelay true",  # without it every small message may wait 40 ms
        "persistence false",
        "log_dest stderr",
        "log_type error",
        "max_queued_messages 10000",
        *(["user root"] if os.geteuid() == 0 else []),  # or mosquitto switches to a user who cannot read this file
    ]


def describe_mosquitto_problem(folder: Path | None = None) -> str:
    """Says why mosquitto does not serve with a configuration below `folder`. Returns an empty string if it does."""
    program = find_mosquitto()
    if program is None:
        return NOT_INSTALLED
    with tempfile.TemporaryDirectory(dir=folder) as trial_folder, socket.socket() as port_holder:
        # A port that is bound without listening is kept from others, but not from mosquitto.
        port_holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        port_holder.bind((LOOPBACK, 0))
        port = port_holder.getsockname()[1]
        config = Path(trial_folder, CONFIG_NAME)
        config.write_text("\n".join(lab_config_lines(port)) + "\n", encoding="utf-8")
        try:
            failure = _try_to_serve(program, config, port)
        except OSError as error:
            failure = error.strerror or str(error)
    if "Unable to open config file" in failure:
        return (
            f"{program} may not read a lab's configuration. If AppArmor confines it, as on Ubuntu 26.04, "
            f"this allows it: {APPARMOR_REMEDY}"
        )
    return failure and f"{program} does not start: {failure}"


def _try_to_serve(program: str, config: Path, port: int) -> str:
    """Starts mosquitto and ends it again. Returns what went wrong, or an empty string if it has listened."""
    # Its output goes to a pipe, because AppArmor would also keep it from writing to a file that it has inherited.
    process = subprocess.Popen(
        [program, "-c", config], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    )
    try:
        deadline_s = time.monotonic() + LISTEN_TIMEOUT_S
        while process.poll() is None:
            with socket.socket() as client:
                if client.connect_ex((LOOPBACK, port)) == 0:
                    return ""
            if time.monotonic() > deadline_s:
                return f"it does not listen after {LISTEN_TIMEOUT_S:g} s"
            time.sleep(0.002)
    finally:
        process.kill()
        process.wait()
        assert process.stderr is not None
        with process.stderr:
            os.set_blocking(process.stderr.fileno(), False)  # a child of it may still hold the pipe
            output = process.stderr.read() or b""
    return " ".join(output.decode(errors="replace").split())[-300:] or f"exit {process.returncode}"
