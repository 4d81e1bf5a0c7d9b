"""Runs campaigns with servers as a user does, in a process of their own."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from cli_runner import BROWNOUT_ARGV

TIMEOUT_S = 180.0
SMALL_SERVER = Path(__file__).with_name("small_server")
# In a user namespace of its own, root becomes a user without privileges who can still read this checkout.
WITHOUT_ROOT = ("unshare", "--map-user=1000", "--map-group=1000")
# A call for which a filter has no listener fails as if the kernel lacked it.
HIDE_FANOTIFY = """
import ctypes, os, struct, sys
from brownout.subjects.servers.virtual_calls import PROCESSORS, SET_MODE_FILTER, build_filter
processor, seccomp, _ = PROCESSORS[os.uname().machine]
code = ctypes.create_string_buffer(build_filter(processor, [{"x86_64": 300, "aarch64": 262}[os.uname().machine]]))
ctypes.CDLL(None).syscall(seccomp, SET_MODE_FILTER, 0, struct.pack("HP", len(code) // 8, ctypes.addressof(code)))
assert ctypes.CDLL(None).fanotify_init(0, 0) < 0
os.execvp(sys.argv[1], sys.argv[1:])
"""
WITHOUT_FANOTIFY = (sys.executable, "-c", HIDE_FANOTIFY)


def run_campaign(home, text, *options, prefix=(), seed=1):
    (home / "campaign.toml").write_text(text)
    argv = [*prefix, *BROWNOUT_ARGV, "run", "campaign.toml", "--seed", str(seed), *(options or ("--rig", "virtual"))]
    result = subprocess.run(argv, cwd=home, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert "Traceback" not in result.stderr, result.stderr
    return result


def read_verdict(home):
    """Of the latest run: its folder, its verdict, and its checks by name."""
    path = max(home.glob("runs/*/verdict.json"))
    document = json.loads(path.read_text())
    return path.parent, document, {check["name"]: check for check in document["checks"]}


def list_processes_in(folder):
    """Servers, agents and the client's process all have their working directory there."""
    pids = []
    for link in Path("/proc").glob("[0-9]*/cwd"):
        with suppress(OSError):
            pids += [int(link.parent.name)] if os.readlink(link).startswith(str(folder)) else []  # noqa: PTH115
    return pids


def format_small_campaign(home, options="", *, faults=(), workload="", duration_s=1, boards=3, limit_s=60):
    """Copies small_server/ to `home`. With the default limits, a busy machine breaks none."""
    shutil.copytree(SMALL_SERVER, home, dirs_exist_ok=True)
    setup = 'setup = "begin"\n' if "needs_setup" in options else ""
    return (
        f'fault = [{", ".join(faults)}]\n[campaign]\nname = "small"\nboards = {boards}\nduration_s = {duration_s}\n'
        f'[server]\nstart = "python3 server.py {options}"\nclient = "client.py"\nrefusal = "RefusedError"\n'
        f"{setup}starts_within_s = {max(5, limit_s)}\n[workload]\n{workload}\n"
        f"[checks]\nprogress_within_s = {limit_s}\nconverge_within_s = {limit_s}\n"
    )
