"""A kept lab with a campaign on it: what somebody does in a second terminal, and what a switch does by itself."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from by_hand import BROWNOUT, Shell
from mqtt_bed import wait_until
from running import Running, fault_records

pytestmark = pytest.mark.system

HEAD = """[campaign]
name = "used"
duration_s = {duration_s}
voters = 3
[workload]
operations_per_s = 10
[checks]
progress_within_s = 20
converge_within_s = 20
"""
FAULT = """[[fault]]
kind = "{kind}"
{more}
at_s = {at_s}
for_s = {for_s}
"""


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    opened = Shell(tmp_path_factory.mktemp("home"))
    opened.run("lab", "up", "--boards", "3")
    yield opened
    opened.run("lab", "down")


def start(shell: Shell, text: str, name: str) -> Running:
    return Running(shell.home / name, text, "--rig", "lab", environment=shell.environment)


def starts(shell: Shell) -> dict[str, int]:
    return {name: board["starts"] for name, board in shell.document("power", "state", "all").items()}


@pytest.mark.long  # test_cli_by_hand.py has what is refused, without a run
def test_only_who_looks_may_use_a_lab_that_a_run_has(shell: Shell) -> None:
    shell.run("flash")
    for duration_s in (12, 90):  # the second where the machine is too busy for all commands within the first
        text = HEAD.format(duration_s=duration_s)
        text += FAULT.format(kind="cut", more="select = ['b2']", at_s=0.5, for_s=0.5)
        with start(shell, text, f"for-{duration_s}") as campaign:
            wait_until(lambda run=campaign: run.reached("healed", "cut"), "the run's only cut is over", 60)  # type: ignore[misc]
            over_s = time.monotonic() + duration_s - 2  # its cut was over after one
            try:
                only_looks_are_allowed(shell, campaign)
            except AssertionError:
                if time.monotonic() < over_s:
                    raise
                continue
            assert campaign.verdict()["verdict"] == "valid"
            break
    else:
        raise AssertionError("no campaign lasted as long as the commands")
    shell.run("power", "cycle", "b1")  # it is free again


def only_looks_are_allowed(shell: Shell, campaign: Running) -> None:
    before = starts(shell)
    for words in (
        ("flash",),
        ("power", "off", "b1"),
        ("power", "on", "b1"),
        ("power", "cycle", "b1"),
        ("power", "reset", "b1"),
        ("link", "isolate", "b1"),
        ("link", "clear"),
        ("heal", "--rig", "lab"),
        ("console", "b1", "--exec", "1"),
        ("backup", "--out", "saved"),
        ("run", str(campaign.file), "--rig", "lab", "--no-live"),
    ):
        refused = shell.run(*words, code=4).stderr
        assert f"another run has the lab in {shell.home}" in refused, words
        assert f"the run in {campaign.folder}, process {campaign.process.pid}" in refused, words
    busy = shell.run("console", "b1", code=4).stderr
    assert "is in use by another program" in busy
    assert f"the run in {campaign.folder} has the lab" in busy
    assert (campaign.folder / "serial" / "b1.log").exists(), "where it is said to be"
    assert shell.document("link", "counts") == []
    assert shell.document("lab", "status")["running"]
    shell.run("rig", "show", "--rig", "lab")
    shell.run("flash", "--as-image", "images")
    assert starts(shell) == before, "somebody has touched a board"


def test_two_commands_by_hand_at_once_wait_for_each_other(shell: Shell) -> None:
    words = [*BROWNOUT, "power", "cycle", "b1", "--off-s", "2"]
    with subprocess.Popen(words, env=shell.environment, cwd=shell.home, stdout=subprocess.DEVNULL) as first:
        wait_until(lambda: not shell.document("power", "state", "b1")["b1"]["on"], "the first is at work")
        assert shell.document("power", "off", "b1")["b1"]["on"] is False
        assert first.wait(60) == 0
    assert shell.document("power", "state", "b1")["b1"]["on"] is False, "they took turns"
    shell.run("power", "on", "b1")


def test_a_port_that_is_busy_costs_no_board_a_reset(shell: Shell) -> None:
    before = starts(shell)
    with subprocess.Popen(
        [*BROWNOUT, "console", "b1"], env=shell.environment, stdin=subprocess.PIPE, stderr=subprocess.PIPE
    ) as console:
        assert console.stderr is not None
        console.stderr.readline()
        assert "is in use by another program" in shell.run("flash", "b1", code=4).stderr
        assert starts(shell) == before
        console.communicate(b"\x1d")


EARLY = (  # what a hub or a service manager does by itself, and what is then said
    ("cut", "select = ['b2']", ("power", "on", "b2"), "power of b2 came back after"),
    ("unplug", "select = ['b1']", ("cable", "plug", "b1"), "the cable of b1 came back after"),
    ("broker_kill", "", ("broker", "start"), "the broker came back after"),
    ("broker_stall", "", ("broker", "start"), "the broker came back after"),
)


@pytest.mark.long  # test_bench_rung.py shows it on boards, test_standing_faults.py of every fault
def test_faults_that_end_before_their_time_make_the_run_unknown(shell: Shell) -> None:
    at_s, for_s = (1, 4, 8, 13), 4.0
    text = HEAD.format(duration_s=18)
    for (kind, more, _undo, _said), begins_s in zip(EARLY, at_s, strict=True):
        text += FAULT.format(kind=kind, more=more, at_s=begins_s, for_s=for_s)
    labctl = Path(shell.document("lab", "status")["directory"]) / "bin" / "labctl"
    with start(shell, text, "early") as campaign:
        for kind, _more, undo, _said in EARLY:
            wait_until(lambda kind=kind: campaign.reached("proven", kind), f"{kind} is proven", 60)  # type: ignore[misc]
            subprocess.run([labctl, *undo], check=True, capture_output=True, timeout=60)
        judged = campaign.verdict()
    told = {fault["kind"]: fault for fault in fault_records(campaign.runs) if fault["stage"] == "unproven"}
    assert judged["verdict"] == "unknown"
    (check,) = [check for check in judged["checks"] if check["name"] == "faults"]
    assert f"(cut) was proven and ended by itself: {told['cut']['evidence']['ended_early']}" in check["detail"]
    for kind, _more, _undo, said in EARLY:
        ended = told[kind]["evidence"]["ended_early"]
        assert ended.startswith(said)
        assert ended.endswith(f" s of {for_s} s")
