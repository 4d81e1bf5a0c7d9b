"""A kept lab with a campaign on it: what somebody does in a second terminal, and what a switch does by itself."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from campaign_process import CampaignProcess, fault_records
from cli_runner import BROWNOUT_ARGV, CliSession
from mqtt_helpers import wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system]

CAMPAIGN_TEMPLATE = """[campaign]
name = "used"
duration_s = {duration_s}
voters = 3
[workload]
operations_per_s = 10
[checks]
progress_within_s = 20
converge_within_s = 20
"""
FAULT_TEMPLATE = """[[fault]]
kind = "{kind}"
{more}
at_s = {at_s}
for_s = {for_s}
"""


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CliSession]:
    lab_shell = CliSession(tmp_path_factory.mktemp("home"))
    lab_shell.run("lab", "up", "--boards", "3")
    yield lab_shell
    lab_shell.run("lab", "down")


def start_run(shell: CliSession, campaign_text: str, name: str) -> CampaignProcess:
    return CampaignProcess(shell.home / name, campaign_text, "--rig", "lab", environment=shell.environment)


def boot_counts(shell: CliSession) -> dict[str, int]:
    return {name: board["starts"] for name, board in shell.run_json("power", "state", "all").items()}


@pytest.mark.long  # test_cli_manual_control.py has what is refused, without a run
def test_locked_lab_allows_only_read_only_commands(shell: CliSession) -> None:
    shell.run("flash")
    for duration_s in (12, 90):  # the second where the machine is too busy for all commands within the first
        campaign_text = CAMPAIGN_TEMPLATE.format(duration_s=duration_s)
        campaign_text += FAULT_TEMPLATE.format(kind="cut", more="select = ['b2']", at_s=0.5, for_s=0.5)
        with start_run(shell, campaign_text, f"for-{duration_s}") as campaign_process:
            wait_until(
                lambda run=campaign_process: run.count_faults_at_stage("healed", "cut"),
                "the run's only cut is over",
                60,
            )  # type: ignore[misc]
            run_end_s = time.monotonic() + duration_s - 2  # its cut was over after one
            try:
                assert_only_read_only_commands_work(shell, campaign_process)
            except AssertionError:
                if time.monotonic() < run_end_s:
                    raise
                continue
            assert campaign_process.wait_for_verdict()["verdict"] == "valid"
            break
    else:
        raise AssertionError("no campaign lasted as long as the commands")
    shell.run("power", "cycle", "b1")  # it is free again


def assert_only_read_only_commands_work(shell: CliSession, run: CampaignProcess) -> None:
    boots_before = boot_counts(shell)
    for args in (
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
        ("run", str(run.campaign_file), "--rig", "lab", "--plain"),
    ):
        stderr = shell.run(*args, code=4).stderr
        assert f"another run is using the lab in {shell.home}" in stderr, args
        assert f"the run in {run.run_folder}, process {run.process.pid}" in stderr, args
    console_stderr = shell.run("console", "b1", code=4).stderr
    assert "is in use by another program" in console_stderr
    assert f"the run in {run.run_folder} is using the lab" in console_stderr
    assert (run.run_folder / "serial" / "b1.log").exists(), "where it is said to be"
    assert shell.run_json("link", "counts") == []
    assert shell.run_json("lab", "status")["running"]
    shell.run("rig", "show", "--rig", "lab")
    shell.run("flash", "--as-image", "images")
    assert boot_counts(shell) == boots_before, "somebody has touched a board"


def test_concurrent_manual_commands_are_serialized(shell: CliSession) -> None:
    argv = [*BROWNOUT_ARGV, "power", "cycle", "b1", "--for", "2"]
    with subprocess.Popen(argv, env=shell.environment, cwd=shell.home, stdout=subprocess.DEVNULL) as first_command:
        wait_until(lambda: not shell.run_json("power", "state", "b1")["b1"]["on"], "the first is at work")
        assert shell.run_json("power", "off", "b1")["b1"]["on"] is False
        assert first_command.wait(60) == 0
    assert shell.run_json("power", "state", "b1")["b1"]["on"] is False, "they took turns"
    shell.run("power", "on", "b1")


def test_busy_port_causes_no_reset(shell: CliSession) -> None:
    boots_before = boot_counts(shell)
    with subprocess.Popen(
        [*BROWNOUT_ARGV, "console", "b1"], env=shell.environment, stdin=subprocess.PIPE, stderr=subprocess.PIPE
    ) as console:
        assert console.stderr is not None
        assert any(b"b1" in line for line in console.stderr)
        assert "is in use by another program" in shell.run("flash", "b1", code=4).stderr
        assert boot_counts(shell) == boots_before
        console.communicate(b"\x1d")


EARLY_RECOVERIES = (  # what a hub or a service manager does by itself, and what is then said
    ("cut", "select = ['b2']", ("power", "on", "b2"), "power of b2 came back after"),
    ("unplug", "select = ['b1']", ("cable", "plug", "b1"), "the cable of b1 came back after"),
    ("broker_kill", "", ("broker", "start"), "the broker came back after"),
    ("broker_stall", "", ("broker", "start"), "the broker came back after"),
)


@pytest.mark.long  # test_bench_backend.py shows it on boards, test_fault_monitor.py of every fault
def test_early_ended_faults_make_run_unknown(shell: CliSession) -> None:
    start_times_s, for_s = (1, 4, 8, 13), 4.0
    campaign_text = CAMPAIGN_TEMPLATE.format(duration_s=18)
    for (kind, extra_keys, _undo_args, _expected_prefix), start_s in zip(EARLY_RECOVERIES, start_times_s, strict=True):
        campaign_text += FAULT_TEMPLATE.format(kind=kind, more=extra_keys, at_s=start_s, for_s=for_s)
    labctl = Path(shell.run_json("lab", "status")["directory"]) / "bin" / "labctl"
    with start_run(shell, campaign_text, "early") as run:
        for kind, _extra_keys, undo_args, _expected_prefix in EARLY_RECOVERIES:
            wait_until(lambda kind=kind: run.count_faults_at_stage("proven", kind), f"{kind} is proven", 60)  # type: ignore[misc]
            subprocess.run([labctl, *undo_args], check=True, capture_output=True, timeout=60)
        verdict = run.wait_for_verdict()
    unproven_by_kind = {
        fault["kind"]: fault for fault in fault_records(run.runs_folder) if fault["stage"] == "unproven"
    }
    assert verdict["verdict"] == "unknown"
    (check,) = [check for check in verdict["checks"] if check["name"] == "faults"]
    assert (
        f"(cut) took effect, but ended too early: {unproven_by_kind['cut']['evidence']['ended_early']}"
        in check["detail"]
    )
    for kind, _extra_keys, _undo_args, expected_prefix in EARLY_RECOVERIES:
        reason = unproven_by_kind[kind]["evidence"]["ended_early"]
        assert reason.startswith(expected_prefix)
        assert reason.endswith(f" s of {for_s} s")
