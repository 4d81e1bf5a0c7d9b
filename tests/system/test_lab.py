"""The lab as a whole: it starts, says where everything is, lets nobody in but its owner, and leaves nothing behind."""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from brownout.errors import RigError
from brownout.hardware.gateway import certificates
from brownout.labs.components.process import niceness_of
from brownout.labs.virtual.lab import LAB_COMMAND
from brownout.on_gateway import mqtt_packets
from brownout_virtual.lab import main
from mqtt_helpers import QueueingMqttClient, free_port, wait_until
from processes import child_pids, has_exited, wait_for_exit
from virtual_lab_helpers import TIMEOUT_S, LabUnderTest, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]


def run_lab_subprocess(*args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*LAB_COMMAND, *args], capture_output=True, text=True, timeout=60.0, check=False)


def run_lab_in_process(*args: str) -> subprocess.CompletedProcess[str]:
    """The same in this process, for what starts none."""
    stdout, stderr = io.StringIO(), io.StringIO()
    with (
        mock.patch.object(sys, "argv", ["lab", *args]),
        contextlib.redirect_stdout(stdout),
        contextlib.redirect_stderr(stderr),
    ):
        try:
            exit_code = main()
        except SystemExit as usage_exit:
            exit_code = int(str(usage_exit.code))
    return subprocess.CompletedProcess(args, exit_code, stdout.getvalue(), stderr.getvalue())


def lab_pids(status: dict[str, Any]) -> list[int]:
    state = status["state"]
    return [status["pid"], state["broker"]["pid"], *(board["pid"] for board in state["boards"].values())]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabUnderTest]:
    with start_lab(tmp_path_factory.mktemp("lab"), "b1", "b2", "b3", serial_only=("b3",), local_gateway=False) as lab:
        yield lab


# Links of firmware that is not ours.


def test_foreign_boards_connect_over_tls(tmp_path: Path) -> None:
    certificates.ensure_authority_certificate(tmp_path)
    certificates.ensure_server_certificate(tmp_path, ["127.0.0.1"])
    ports = dict.fromkeys(("b1", "b2"), free_port())  # one for both, as in firmware that knows one address
    options = {"real": True, "foreign": True, "ports": ports, "certificate": str(tmp_path / "server.pem")}
    with start_lab(tmp_path / "lab", "b1", "b2", key=str(tmp_path / "server.key"), **options) as lab:
        tls_context = ssl.create_default_context(cafile=str(tmp_path / "ca.pem"))
        connection = socket.create_connection(("127.0.0.1", lab.description["boards"]["b2"]["mqtt_port"]), TIMEOUT_S)
        with tls_context.wrap_socket(connection, server_hostname="127.0.0.1") as tls_connection:
            tls_connection.sendall(mqtt_packets.build_connect("sensor"))
            assert tls_connection.recv(4)[0] >> 4 == mqtt_packets.CONNACK
    with pytest.raises(RigError, match=r"server.pem and .*ca.key are not a certificate and its unencrypted key"):
        start_lab(tmp_path / "lab", "b1", "b2", key=str(tmp_path / "ca.key"), **options)


# Life and death.


def test_background_lab_runs_until_down(tmp_path: Path) -> None:
    folder = str(tmp_path / "lab")
    up_result = run_lab_subprocess("up", "--directory", folder, "--boards", "b1,b2", "--local-gateway")
    assert (up_result.returncode, up_result.stderr) == (0, "")
    assert up_result.stdout.splitlines()[-1] == f"ready {folder}"
    try:
        status = json.loads(run_lab_in_process("status", "--directory", folder).stdout)
        assert status["running"]
        assert status["state"]["boards"]["b2"]["on"]
        second_up_result = run_lab_subprocess("up", "--directory", folder, "--boards", "b1", "--local-gateway")
        assert second_up_result.returncode == 4
        assert f"a lab is running in {folder}" in second_up_result.stderr
        assert not has_exited(status["pid"])
    finally:
        down_result = run_lab_in_process("down", "--directory", folder)
    assert (down_result.returncode, down_result.stdout) == (0, f"the lab in {folder} has ended\n")
    wait_for_exit(lab_pids(status))
    remaining_names = sorted(path.name for path in Path(folder).iterdir())
    assert remaining_names == ["bin", "broker", "flash", "gateway", "lock", "log", "rom", "serial"]
    assert list(Path(folder, "serial").iterdir()) == []
    assert json.loads(run_lab_in_process("status", "--directory", folder).stdout) == {
        "running": False,
        "directory": folder,
    }
    assert run_lab_in_process("down", "--directory", folder).stdout == f"no lab is running in {folder}\n"


def test_killed_daemon_leaves_no_orphans(tmp_path: Path) -> None:
    with start_lab(tmp_path / "lab", "b1", "b2", "b3", local_gateway=False) as lab:
        status = lab.labctl_json("status")
        os.kill(lab.description["pid"], signal.SIGKILL)
        wait_for_exit(lab_pids(status))
        stale_lab_json = json.loads((lab.directory / "lab.json").read_text())
        assert stale_lab_json["pid"] == status["pid"]
        assert not json.loads(run_lab_in_process("status", "--directory", str(lab.directory)).stdout)["running"]
        assert lab.run_labctl("power", "state", "b1").returncode == 4


def test_board_niceness_grows_with_board_count(tmp_path: Path) -> None:
    """Few do not give way: else they would to everything on the machine, and to the host that watches them."""
    assert [niceness_of(count) for count in (1, 5, 7, 15, 50, 1000)] == [0, 0, 2, 5, 10, 19]
    with start_lab(tmp_path / "lab", *(f"b{number}" for number in range(7))) as lab:
        for pid in [board["pid"] for board in lab.labctl_json("status")["state"]["boards"].values()]:
            wait_until(lambda pid=pid: os.getpriority(os.PRIO_PROCESS, pid) == 2, "the board gives way")
            # by which Linux shares out the processor, where it is there
            autogroup_file = Path(f"/proc/{pid}/autogroup")
            assert not autogroup_file.exists() or autogroup_file.read_text().endswith("nice 2\n")


def test_lab_ends_when_owner_closes_it(tmp_path: Path) -> None:
    lab = start_lab(tmp_path / "lab", "b1", "b2")
    gateway = lab.description["gateway"]
    assert (gateway["transport"], gateway["reason"]) == ("local", "a local gateway was asked for")
    assert "port" not in gateway
    status = lab.labctl_json("status")
    assert status["ephemeral"]
    daemon = lab._process
    lab.close()
    assert daemon.returncode == 0
    wait_for_exit(lab_pids(status))
    assert not (lab.directory / "lab.json").exists()


def test_lab_ends_when_owner_is_killed(tmp_path: Path) -> None:
    """The owner is a process of its own here, killed with -9, as `brownout run` may be."""
    folder = tmp_path / "lab"
    script = (
        "import sys, pathlib; from brownout.labs.virtual.lab import LabOptions, VirtualLab\n"
        "lab = VirtualLab.start(pathlib.Path(sys.argv[1]), LabOptions(('b1',), local_gateway=True))\n"
        "print('ready', flush=True); sys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, folder], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as owner:
        assert owner.stdout is not None
        assert owner.stdout.readline() == "ready\n"
        status = json.loads(run_lab_in_process("status", "--directory", str(folder)).stdout)
        owner.kill()
    wait_for_exit(lab_pids(status))


def test_recycled_pid_is_not_running_lab(tmp_path: Path) -> None:
    (tmp_path / "lab.json").write_text(json.dumps({"pid": os.getpid(), "started": "1", "directory": str(tmp_path)}))
    assert not json.loads(run_lab_in_process("status", "--directory", str(tmp_path)).stdout)["running"]
    down_result = run_lab_in_process("down", "--directory", str(tmp_path))
    assert (down_result.returncode, down_result.stdout) == (0, f"no lab is running in {tmp_path}\n")
    assert not (tmp_path / "lab.json").exists()


def test_damaged_lab_json_is_reported(tmp_path: Path) -> None:
    (tmp_path / "lab.json").write_text("{")
    status = run_lab_in_process("status", "--directory", str(tmp_path))
    assert status.returncode == 4
    assert f"{tmp_path}/lab.json is damaged" in status.stderr


def test_flash_persists_across_labs(tmp_path: Path) -> None:
    first_lab = start_lab(tmp_path / "lab", "b1")
    first_lab.run_mpremote("b1", "exec", "f = open('kept', 'w'); f.write('by b1'); f.close()")
    program_count = first_lab.power_state("b1")["flash"]["programs"]
    first_lab.close()
    for erase, expected_listing in ((False, "['kept']"), (True, "[]")):
        folder = tmp_path / f"erase-{erase}"
        shutil.copytree(tmp_path / "lab" / "flash", folder / "flash")
        with start_lab(folder, "b1", erase=erase) as second_lab:
            assert second_lab.power_state("b1")["flash"]["programs"] == (0 if erase else program_count)
            assert second_lab.run_mpremote("b1", "exec", "import os; print(os.listdir())").strip() == expected_listing


@pytest.mark.parametrize(
    ("options", "expected_message"),
    [
        (("--boards", "b1,B2"), "'B2' is not a board's name"),
        (("--boards", "b1,b1"), "board names must be different"),
        (("--boards", "host"), "'host' is not a board's name"),
        (("--boards", "b1", "--serial-only", "b7"), "not among --boards: b7"),
        (("--boards", "b1", "--heap", "lots"), "'lots' is not a size such as 224k or 1m"),
        (("--boards", "b1", "--flash-size", "5000"), "not a multiple of 4096 bytes"),
        (("--boards", "b1", "--owner-fd", "999999"), "'999999' is not an open file descriptor"),
        (("--boards", "b1", "--bed", "a/b"), "without /, +, #"),
        ((), "--boards"),
    ],
)
def test_invalid_options_are_rejected_before_start(
    tmp_path: Path, options: tuple[str, ...], expected_message: str
) -> None:
    result = run_lab_in_process("up", "--directory", str(tmp_path / "lab"), *options)
    assert result.returncode == 2
    assert expected_message in result.stderr
    assert not (tmp_path / "lab").exists()


def test_failed_start_reports_reason_and_cleans_up(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert (
        "cannot make the lab's folder"
        in run_lab_subprocess("up", "--directory", f"{tmp_path}/file", "--boards", "b1").stderr
    )
    (tmp_path / "lab" / "flash").mkdir(parents=True)
    (tmp_path / "lab" / "flash" / "b1.bin").write_text("short")
    result = run_lab_subprocess("up", "--directory", str(tmp_path / "lab"), "--boards", "b1", "--local-gateway")
    assert result.returncode == 4
    assert "b1.bin has 5 bytes" in result.stderr
    with pytest.raises(RigError, match="a lab is running|b1.bin has 5 bytes"):
        start_lab(tmp_path / "lab", "b1")


def test_lab_killed_during_start_is_reported(tmp_path: Path) -> None:
    args = ["up", "--directory", str(tmp_path / "lab"), "--boards", "b1", "--local-gateway"]
    with subprocess.Popen(
        [*LAB_COMMAND, *args], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as up_process:
        assert up_process.stdout is not None
        up_process.stdout.readline()
        (daemon_pid,) = child_pids(up_process.pid)
        os.kill(daemon_pid, signal.SIGKILL)
        _, stderr = up_process.communicate(timeout=TIMEOUT_S)
    assert (up_process.returncode, stderr.partition(",")[0]) == (4, "error: the lab exited while starting")


# The gateway.


def ssh_command(lab: LabUnderTest, **overrides: str) -> list[str]:
    gateway = lab.description["gateway"] | overrides
    options = ["BatchMode=yes", "IdentitiesOnly=yes", "StrictHostKeyChecking=yes", "GlobalKnownHostsFile=/dev/null"]
    options.append(f"UserKnownHostsFile={gateway['known_hosts']}")
    command = ["ssh", "-F", "/dev/null", "-p", str(gateway["port"]), "-i", gateway["key"]]
    for option in options:
        command += ["-o", option]
    return [*command, f"{gateway['user']}@{gateway['host']}"]


def run_ssh(lab: LabUnderTest, *args: str, **overrides: str) -> subprocess.CompletedProcess[str]:
    command = [*ssh_command(lab, **overrides), *args]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


@pytest.mark.needs("sshd", "ssh")
def test_gateway_runs_labctl_for_owner(lab: LabUnderTest) -> None:
    gateway = lab.description["gateway"]
    assert gateway["transport"] == "ssh", gateway
    power_off_result = run_ssh(lab, gateway["labctl"], "power", "off", "b2")
    assert power_off_result.returncode == 0, power_off_result.stderr
    assert json.loads(power_off_result.stdout)["b2"]["exit"] == "signal 9"
    assert run_ssh(lab, gateway["labctl"], "power", "off", "b9").returncode == 2
    assert json.loads(run_ssh(lab, gateway["labctl"], "power", "on", "b2").stdout)["b2"]["on"]


@pytest.mark.needs("sshd", "ssh", "ssh-keygen")
def test_gateway_rejects_wrong_user_and_host_keys(lab: LabUnderTest, tmp_path: Path) -> None:
    unknown_key = tmp_path / "stranger"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(unknown_key)], check=True)
    result = run_ssh(lab, "true", key=str(unknown_key))
    assert result.returncode == 255
    assert "Permission denied (publickey)" in result.stderr

    pinned_fields = Path(lab.description["gateway"]["known_hosts"]).read_text().split()
    unknown_key_fields = unknown_key.with_suffix(".pub").read_text().split()
    for content in ("", f"{pinned_fields[0]} {pinned_fields[1]} {unknown_key_fields[1]}\n"):
        known_hosts = tmp_path / "known_hosts"
        known_hosts.write_text(content)
        result = run_ssh(lab, "true", known_hosts=str(known_hosts))
        assert result.returncode == 255
        assert "Host key verification failed" in result.stderr


@pytest.mark.needs("sshd", "ssh")
def test_gateway_connection_ends_with_lab(tmp_path: Path) -> None:
    lab = start_lab(tmp_path / "lab", "b1", local_gateway=False)
    with subprocess.Popen(
        [*ssh_command(lab), "echo $PPID; exec cat"],  # which ends with its connection
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as connection:
        assert connection.stdout is not None
        session_pid = int(connection.stdout.readline())
        os.kill(lab.description["pid"], signal.SIGKILL)
        lab.close()
        assert connection.wait(TIMEOUT_S) == 255
    wait_for_exit([session_pid])


def test_real_timings_slow_down_flash(tmp_path: Path) -> None:
    with start_lab(tmp_path / "lab", "b1", real_timings=True) as lab:
        code = (
            "import brownout_rom, time; journal = brownout_rom.flash.journal; at = [time.ticks_us()]\n"
            "journal.writeblocks(0, bytes(2560), 0); at.append(time.ticks_us())\n"
            "journal.ioctl(6, 0); at.append(time.ticks_us()); print(at[1] - at[0], at[2] - at[1])"
        )
        programs_us, erase_us = (int(token) for token in lab.run_mpremote("b1", "exec", code).split())
        assert programs_us >= 10 * 400
        assert erase_us >= 44_000


def test_control_files_are_owner_only(lab: LabUnderTest) -> None:
    for name in ("control.sock", "gateway", "gateway/user_key", "serial", "flash/b1.control", "lab.json"):
        assert (lab.directory / name).stat().st_mode & 0o077 == 0, name


def test_labctl_works_by_relative_path(lab: LabUnderTest, tmp_path: Path) -> None:
    run_options = {"capture_output": True, "text": True, "timeout": TIMEOUT_S, "check": True}
    for command, folder in ((["./labctl", "help"], lab.directory / "bin"), (["bin/labctl", "help"], lab.directory)):
        assert "status" in subprocess.run(command, cwd=folder, **run_options).stdout


def test_concurrent_commands_are_all_answered(lab: LabUnderTest) -> None:
    labctl = str(lab.directory / "bin" / "labctl")
    clients = [subprocess.Popen([labctl, "power", "state", "all"], stdout=subprocess.PIPE) for _ in range(12)]
    for process in clients:
        output, _ = process.communicate(timeout=TIMEOUT_S)
        assert sorted(json.loads(output)) == ["b1", "b2", "b3"]


def test_idle_connection_does_not_block_others(lab: LabUnderTest) -> None:
    with socket.socket(socket.AF_UNIX) as idle_socket:
        folder_fd = os.open(lab.directory, os.O_RDONLY)
        idle_socket.connect(f"/proc/self/fd/{folder_fd}/control.sock")
        os.close(folder_fd)
        assert lab.labctl_json("power", "state", "b1")["b1"]["on"]


# Broker and links.


def test_broker_is_killed_stalled_and_restarted(lab: LabUnderTest) -> None:
    port = lab.description["mqtt"]["port"]
    QueueingMqttClient("before", port).close()
    pid = lab.labctl_json("broker", "state")["pid"]
    killed_state = lab.labctl_json("broker", "kill")
    assert (killed_state["pid"], killed_state["running"], killed_state["listening"], killed_state["exit"]) == (
        None,
        False,
        False,
        "signal 9",
    )
    assert has_exited(pid)
    with pytest.raises(OSError, match="refused"):
        socket.create_connection(("127.0.0.1", port), 1.0)
    assert lab.run_labctl("broker", "stall").returncode == 1
    started_state = lab.labctl_json("broker", "start")
    assert (started_state["running"], started_state["listening"], started_state["port"]) == (True, True, port)
    assert started_state["pid"] != pid

    stalled_state = lab.labctl_json("broker", "stall")
    assert (stalled_state["process"], stalled_state["stalled"], stalled_state["running"]) == ("T", True, False)
    assert not has_exited(started_state["pid"])
    resumed_state = lab.labctl_json("broker", "start")
    assert (resumed_state["pid"], resumed_state["stalled"], resumed_state["running"]) == (
        started_state["pid"],
        False,
        True,
    )
    QueueingMqttClient("after", port).close()


@pytest.mark.parametrize("broker", ["mosquitto", "iotcore"])
def test_both_brokers_serve_restart_and_exit(tmp_path: Path, broker: str) -> None:
    with start_lab(tmp_path / "lab", "b1", broker=broker) as lab:
        assert lab.description["mqtt"]["broker"] == broker
        state = lab.labctl_json("broker", "state")
        listener = QueueingMqttClient("listener", lab.description["mqtt"]["port"], "bed/#", qos=1)
        board = QueueingMqttClient("b1", lab.description["boards"]["b1"]["mqtt_port"])
        board.publish("bed/up/b1", b"1", qos=1)
        assert listener.next_message() == ("bed/up/b1", b"1")
        for client in (listener, board):
            client.close()
        lab.labctl_json("broker", "kill")
        assert lab.labctl_json("broker", "start")["listening"]
        QueueingMqttClient("again", lab.description["mqtt"]["port"]).close()
    wait_for_exit([state["pid"]])


def test_proxy_cuts_links_by_pair(lab: LabUnderTest) -> None:
    ports = {name: board["mqtt_port"] for name, board in lab.description["boards"].items()}
    assert len(set(ports.values())) == 3
    boards = {name: QueueingMqttClient(name, ports[name], f"bed/g/+/{name}") for name in ("b1", "b2", "b3")}
    wait_until(
        lambda: all(board["connected"] for board in lab.labctl_json("status")["state"]["boards"].values()),
        "all connect",
    )
    rule = {"id": "f01", "action": "drop", "sources": ["b1"], "targets": ["b2"], "kinds": []}
    lab.labctl_json("link", "apply", json.dumps([rule]))
    boards["b1"].publish("bed/g/b1/b2", b"cut")
    boards["b1"].publish("bed/g/b1/b3", b"whole")
    boards["b3"].publish("bed/g/b3/b2", b"other")
    assert boards["b3"].next_message() == ("bed/g/b1/b3", b"whole")
    assert boards["b2"].next_message() == ("bed/g/b3/b2", b"other")
    counts = lab.labctl_json("link", "counts")
    assert [count["matched"] for count in counts if (count["source"], count["target"]) == ("b1", "b2")] == [1]
    assert lab.labctl_json("link", "clear", "f01") == []
    boards["b1"].publish("bed/g/b1/b2", b"healed")
    assert boards["b2"].next_message() == ("bed/g/b1/b2", b"healed")
    for client in boards.values():
        client.close()


@pytest.mark.parametrize(
    "rules",
    [
        "{",
        "1",
        '[{"id": "f01"}]',
        '[{"id": "f01", "action": "explode", "sources": ["b1"], "targets": ["b2"]}]',
        '[{"id": "f01", "action": "drop", "sources": ["b77"], "targets": ["b2"]}]',
    ],
)
def test_invalid_rules_are_rejected_atomically(lab: LabUnderTest, rules: str) -> None:
    result = lab.run_labctl("link", "apply", rules)
    assert (result.returncode, result.stdout) == (2, "")
    assert result.stderr.startswith("labctl: link apply: ")
    assert lab.labctl_json("link", "counts") == []


def test_lab_json_describes_whole_lab(lab: LabUnderTest) -> None:
    lab_json = lab.description
    assert lab_json["bed"] == "bed"
    assert {name: board["serial_only"] for name, board in lab_json["boards"].items()} == {
        "b1": False,
        "b2": False,
        "b3": True,
    }
    for board in lab_json["boards"].values():
        assert Path(board["serial"]).is_symlink()
        assert Path(board["flash"]).stat().st_size == 288 * 4096
    assert lab_json["flash"] == {"filesystem_blocks": 256, "journal_blocks": 32, "block_bytes": 4096, "page_bytes": 256}
    assert lab_json["heap_bytes"] == 224 * 1024
    assert lab_json["mqtt"]["broker"] in ("mosquitto", "iotcore")
