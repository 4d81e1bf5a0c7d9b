"""A mock bench that people share and leave alone: its lock, busy ports, outages of the gateway, a board that dies."""

from __future__ import annotations

import csv
import fcntl
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest
from bench_failures import inject_bench_failure
from brownout.config.rig.file import read_rig
from brownout.config.rig.lock import BenchInUseError
from brownout.labs.open_rig import OpenRig
from campaign_process import CampaignProcess
from cli_runner import BROWNOUT_ARGV, run_brownout
from mqtt_helpers import wait_until
from namespace_bench import TIMEOUT_S, NamespaceBench, bench_fixture

pytestmark = [pytest.mark.system, pytest.mark.rest]
BOARDS = ["b1", "b2", "b3"]
CAMPAIGN = '[campaign]\nname = "c"\nvoters = 3\nduration_s = {}\n[workload]\noperations_per_s = 5\n'
CUT_AND_KILL = (
    '[[fault]]\nkind = "cut"\nselect = ["b1"]\nat_s = 0.2\nfor_s = 90\n'
    '[[fault]]\nkind = "broker_kill"\nat_s = 0.2\nfor_s = 90\n'
)

bench = bench_fixture({"east": BOARDS})


@pytest.fixture
def other_laptop(bench, tmp_path):
    """Runs commands as another user, with a copy of the rig file."""
    folder = tmp_path / "laptop"
    shutil.copytree(bench.folder / "secrets", folder / "secrets")
    for name in ("rig.toml", "user_key", "known_hosts"):
        shutil.copy(bench.folder / name, folder)
    (folder / "c.toml").write_text(CAMPAIGN.format(1))

    def run(*args, code):
        completed = run_brownout(*args, "--rig", "rig.toml", code=code, folder=folder, LOGNAME="anna")
        return completed.stdout + completed.stderr

    run.folder = folder
    return run


def board_processes(bench):
    """They change when a board loses power."""
    return [subprocess.check_output(["ip", "netns", "pids", bench.namespace(board)]) for board in BOARDS]


@pytest.mark.long
def test_second_laptop_cannot_disturb_a_run(bench, other_laptop, tmp_path):
    with CampaignProcess(tmp_path / "first", CAMPAIGN.format(12), "--rig", bench.rig.source) as run:
        run.wait_for_phase("campaign c")
        holder = f"process {run.process.pid}: the run in"
        assert holder in other_laptop("rig", "who", code=0)
        for command in ("run c.toml", "power off b1", "flash", "console b1", "rig unlock", "rig setup-gateway", "heal"):
            assert holder in other_laptop(*command.split(), code=4), command
        assert "the lab is in use" in run_brownout("lab", "down", "--directory", str(bench.folder), code=4).stderr
        assert run.wait_for_verdict()["verdict"] == "valid"
    assert "nobody" in other_laptop("rig", "who", code=0)


@pytest.mark.long
def test_reservation_binds_copies_and_has_a_queue(bench, other_laptop):
    rig = ("--rig", bench.rig.source)
    other_laptop("rig", "lock", "--purpose", "thesis", code=0)
    other_laptop("power", "state", "b1", code=0)
    assert "anna on" in run_brownout("power", "off", "b1", *rig, code=4).stderr
    command = [*BROWNOUT_ARGV, "rig", "lock", "--wait", "--purpose", "mine", *rig]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as waiter:
        assert "thesis" in waiter.stderr.readline()
        assert "next: " in other_laptop("rig", "who", code=0)
        other_laptop("rig", "unlock", code=0)
        assert "mine, for 239 more minutes" in waiter.communicate(timeout=TIMEOUT_S)[0]
    assert "mine" in other_laptop("power", "on", "b1", code=4)
    run_brownout("rig", "unlock", *rig, code=0)


def test_command_that_lost_the_bench_stops_switching(bench, other_laptop):
    with OpenRig(read_rig(bench.folder / "rig.toml")) as open_rig:
        other_laptop("rig", "unlock", "--force", code=0)

        def is_refused():
            try:
                open_rig.power.state(["b1"])
            except BenchInUseError:
                return True
            return False

        wait_until(is_refused, "it notices", TIMEOUT_S)


@pytest.mark.long
def test_gateway_undoes_the_faults_of_a_dead_host(bench, other_laptop, tmp_path):
    rig = bench.write_modified_rig("short", "lease_s = 10.0", "lease_s = 3.0")
    with CampaignProcess(tmp_path / "first", CAMPAIGN.format(100) + CUT_AND_KILL, "--rig", str(rig)) as run:
        wait_until(lambda: run.count_faults_at_stage("proven") == 2, "both faults stand", 60.0)
        assert not board_processes(bench)[0]
        run.process.kill()
    wait_until(lambda: board_processes(bench)[0], "b1 has power again", TIMEOUT_S)
    assert "nobody" in other_laptop("rig", "who", code=0)
    assert "broker started" not in other_laptop("heal", code=0)


@pytest.mark.long
def test_open_console_is_named_and_nothing_is_switched(bench, other_laptop):
    command = [*BROWNOUT_ARGV, "console", "b1", "--rig", bench.rig.source]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as console:
        try:
            assert b"b1" in console.stdout.readline()
            processes = board_processes(bench)
            message = other_laptop("run", "c.toml", code=4)
            assert "the port of b1 on gateway east is busy" in message
            assert f"process {console.pid} (brownout console b1" in message
            assert "port of b2" not in message
            other_laptop("heal", code=0)
            other_laptop("power", "on", "all", code=0)
            assert board_processes(bench) == processes

            # This laptop has no record of the cluster, so `flash` wants to ask all voters for it.
            message = other_laptop("flash", "b2", code=4)
            assert f"process {console.pid} (brownout console b1" in message
            assert "does not exist" not in message
            other_laptop("flash", "b2", "--new-cluster", code=0)
        finally:
            console.terminate()


def test_port_that_another_program_holds_is_busy(bench, other_laptop):
    with os.fdopen(os.open(bench.rig.board("b3").port, os.O_RDONLY | os.O_NOCTTY), "rb") as port:
        fcntl.flock(port, fcntl.LOCK_EX)
        assert f"process {os.getpid()} of the gateway" in other_laptop("flash", code=4)


@pytest.mark.long
def test_run_reaches_a_bench_behind_a_jump_host(bench, other_laptop):
    home, address = other_laptop.folder, bench.rig.gateways["east"].host
    (home / ".ssh").mkdir()
    (home / ".ssh" / "config").write_text(
        f"Host east\n ProxyJump door\nHost east door\n HostName {address}\n User root\n"
        f" IdentityFile ~/user_key\n UserKnownHostsFile ~/known_hosts\n"
    )
    text = (home / "rig.toml").read_text()
    login = text[text.index(f'host = "{address}"') : text.index("tools =")]
    (home / "rig.toml").write_text(text.replace(login, 'host = "east"\n'))
    (home / "c.toml").write_text(CAMPAIGN.format(2).replace("voters = 3", "voters = 3\nserial_only = 1"))
    with direct_connections_refused(bench):
        assert "VALID" in run_brownout("run", "c.toml", code=0, folder=home, HOME=str(home)).stdout


@contextmanager
def direct_connections_refused(bench):
    """The gateway's firewall lets the host reach only sshd."""
    nft = ["ip", "netns", "exec", bench.namespace("east"), "nft"]
    rule = 'iifname "lan0" tcp dport != 22 reject with tcp reset'
    subprocess.run(
        [*nft, f"table inet door {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"], check=True
    )
    try:
        yield
    finally:
        subprocess.run([*nft, "delete table inet door"], check=True)


@pytest.mark.long
def test_study_waits_for_a_gateway_that_reboots_with_new_buses(tmp_path):
    (tmp_path / "c.toml").write_text(CAMPAIGN.format(1))
    with NamespaceBench(tmp_path / "bench", {"east": BOARDS}) as bench:
        command = [*BROWNOUT_ARGV, "sweep", "c.toml", "--seeds", "1-2", "--rig", bench.rig.source, "--out", "study"]
        with subprocess.Popen(
            command, cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as study:
            try:
                wait_until(lambda: list(tmp_path.glob("study/runs/*/verdict.json")), "the first run has ended", 90.0)
                inject_bench_failure(bench, "east", "reboot", "off")
                assert any("waiting for up to 10 min: gateway east" in line for line in study.stderr)
                inject_bench_failure(bench, "east", "renumber")
                inject_bench_failure(bench, "east", "reboot", "on")
                assert study.wait(120.0) == 0, study.stderr.read()
            finally:
                study.kill()
    with (tmp_path / "study" / "runs.csv").open() as file:
        assert [row["verdict"] for row in csv.DictReader(file)] == ["valid", "valid"]


@pytest.mark.long
@pytest.mark.parametrize("death", ["port gone", "frozen"])
def test_dead_board_leaves_a_report_with_advice(tmp_path, death):
    with (
        NamespaceBench(tmp_path / "bench", {"east": BOARDS}) as bench,
        CampaignProcess(tmp_path / "home", CAMPAIGN.format(3), "--rig", bench.rig.source) as run,
    ):
        run.wait_for_phase("campaign c")
        if death == "frozen":  # as a chip behind a serial adapter that still works
            for pid in board_processes(bench)[2].split():
                os.kill(int(pid), signal.SIGSTOP)
        else:
            inject_bench_failure(bench, "east", "die", "b3")
        completed = run.wait_for_exit()
    assert completed.returncode in ((1, 3) if death == "frozen" else (3,))
    assert "report.html" in completed.stdout + completed.stderr
    for text in (completed.stderr, (run.run_folder / "report.html").read_text(encoding="utf-8")):
        assert "brownout rig set-aside b3" in text
