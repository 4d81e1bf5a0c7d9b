"""A bench of namespaces: real sshd, mosquitto over TLS, nftables; what is cut, what heals by itself, what lies."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from brownout.config.rig import lock
from brownout.config.rig.file import read_rig
from brownout.config.rig.outlets import open_outlets
from brownout.contracts import Gateway
from brownout.errors import RigError
from brownout.hardware.gateway.connection import open_gateway
from brownout.labs.bench import BenchSpec, qualify
from brownout.labs.bench.lab import BenchLab
from brownout.labs.virtual.lab import stop_persistent_lab
from brownout.on_gateway.links.rule import LinkRule
from campaign_process import count_faults, fault_records
from cli_runner import run_brownout
from mqtt_helpers import wait_until
from namespace_bench import (
    LinkProbe,
    NamespaceBench,
    bench_fixture,
    list_namespaces,
    probe_all_links,
    wait_for_delivery,
)

pytestmark = [pytest.mark.rest, pytest.mark.system]
BOARDS_BY_GATEWAY = {"east": ["b1", "b2"], "west": ["b3", "b4"]}
PROBE_MESSAGE_COUNT = 200
HEAL_TIMEOUT_S = 30.0  # only ends a hang

bench = bench_fixture(BOARDS_BY_GATEWAY, liar="b4")


@pytest.fixture
def lab(bench: NamespaceBench) -> Iterator[BenchLab]:
    bench_lab = bench.open_lab()
    yield bench_lab
    bench_lab.close()


@pytest.fixture
def probes(lab: BenchLab) -> Iterator[dict[str, LinkProbe]]:
    probes_by_board = {board: LinkProbe(lab, board) for board in ("b1", "b2", "b3", "b4")}
    for probe in probes_by_board.values():
        probe.wait_for_subscription()
    yield probes_by_board
    for probe in probes_by_board.values():
        probe.close()


def senders_by_receiver(probes: dict[str, LinkProbe]) -> dict[str, set[str]]:
    """receiver -> the senders of whom it heard every message; anything between none and all is an error."""
    senders: dict[str, set[str]] = {}
    for receiver, probe in probes.items():
        for source, count in probe.received_counts.items():
            assert count in (0, PROBE_MESSAGE_COUNT), f"{source} -> {receiver}: {count} of {PROBE_MESSAGE_COUNT}"
        senders[receiver] = {source for source, count in probe.received_counts.items() if count}
    return senders


def test_split_cuts_exactly_the_named_pairs(lab: BenchLab, probes: dict[str, LinkProbe]) -> None:
    link = lab.open_switches().link
    left, right = ("b1", "b3"), ("b2", "b4")
    link.apply([LinkRule("s.1", "drop", left, right), LinkRule("s.2", "drop", right, left)])
    probe_all_links(probes.values(), PROBE_MESSAGE_COUNT)
    wait_for_delivery(probes.values())
    assert senders_by_receiver(probes) == {"b1": {"b3"}, "b3": {"b1"}, "b2": {"b4"}, "b4": {"b2"}}
    assert {count.matched for count in link.counts()} == {PROBE_MESSAGE_COUNT}
    link.clear()
    probes["b1"].publish("b2", 1)
    assert probes["b2"].wait_for_messages("b1", 1, HEAL_TIMEOUT_S)


def test_broker_restarts_beyond_systemd_start_limit(lab: BenchLab) -> None:
    broker = lab.open_switches().broker
    for _ in range(7):  # systemd starts a unit five times in ten seconds
        broker.kill()
        assert not broker.state()["running"]
        broker.start()
    assert broker.state()["running"]


def test_one_way_drop_cuts_one_direction(lab: BenchLab, probes: dict[str, LinkProbe]) -> None:
    link = lab.open_switches().link
    link.apply([LinkRule("o.1", "drop", ("b1",), ("b2", "b3"))])
    probe_all_links(probes.values(), PROBE_MESSAGE_COUNT)
    wait_for_delivery(probes.values())
    all_boards = set(probes)
    blocked_senders = {"b2": {"b1"}, "b3": {"b1"}}
    assert senders_by_receiver(probes) == {
        board: all_boards - {board} - blocked_senders.get(board, set()) for board in probes
    }
    link.clear()
    probes["b1"].publish("b3", 1)
    assert probes["b3"].wait_for_messages("b1", 1, HEAL_TIMEOUT_S)


def test_board_cannot_impersonate_another(lab: BenchLab, probes: dict[str, LinkProbe]) -> None:
    probes["b1"].publish("b3", 5, source="b2")
    probes["b1"].publish("b3", 5)
    assert probes["b3"].wait_for_messages("b1", 5)
    assert probes["b3"].received_counts["b2"] == 0
    impostor = LinkProbe(lab, "b1", user="b2")
    assert impostor.refused.wait(5.0), "a board got in under another one's name"
    impostor.close()


HOSTAPD_STATUS_COMMAND = ["hostapd_cli", "-i", "wlan0", "status"]


def measure_bytes_per_s(bench: NamespaceBench, board: str, size_bytes: int) -> float:
    """How fast a board's namespace receives `size_bytes` from the host, through its gateway."""
    host = bench.description["gateways"]["east"]["address"].rpartition(".")[0] + ".254"
    with socket.create_server((host, 0)) as server:
        script = f"import socket\nc = socket.create_connection(({host!r}, {server.getsockname()[1]}))\n"
        script += "while c.recv(65536): pass"
        reader = subprocess.Popen(["ip", "netns", "exec", bench.namespace(board), sys.executable, "-c", script])
        server.settimeout(10.0)
        connection, _ = server.accept()
        start_s = time.monotonic()
        with connection:
            connection.sendall(bytes(size_bytes))
        assert reader.wait(60.0) == 0
    return size_bytes / (time.monotonic() - start_s)


def test_bandwidth_limit_affects_one_board_and_heals(lab: BenchLab, bench: NamespaceBench) -> None:
    """By tc on the board's own gateway: what it says is what a connection of the board's gets, and others' do not."""
    link = lab.open_switches().link
    rule = LinkRule("t.1", "bandwidth", ("b1", "b2", "b4"), ("b3",), amount=16_000.0)
    unlimited_bytes_per_s = measure_bytes_per_s(bench, "b3", 40_000)
    link.apply([rule])
    assert 8_000 < measure_bytes_per_s(bench, "b3", 40_000) < 20_000
    assert measure_bytes_per_s(bench, "b4", 40_000) > 30_000
    (count,) = link.counts()
    assert (count.rule, count.target) == ("t.1", "b3")
    assert count.matched > 20, "packets that went through the bucket"
    link.clear(["t.1"])
    assert unlimited_bytes_per_s > 30_000
    assert measure_bytes_per_s(bench, "b3", 40_000) > 30_000
    assert lab.gateways["west"].run(["brownout-lease", "clear"]).stdout == "[]\n", "nothing is left"


def test_removed_qdisc_is_reported_as_ended_early(lab: BenchLab) -> None:
    link = lab.open_switches().link
    link.apply([LinkRule("t.2", "bandwidth", ("b1",), ("b3",), amount=16_000.0)])
    lab.gateways["west"].run(["tc", "qdisc", "del", "dev", "b1", "root"])
    with pytest.raises(RigError, match="the fault on line,b1 ended early"):
        link.counts()
    link.clear()
    assert link.counts() == []


TRUSTED_LIAR_CAMPAIGN = """
[campaign]
name = "trusted-liar"
description = "a hub says that it cut a board and feeds it all the same; other faults are over before their time"
duration_s = 4.5
voters = 4

[workload]
clients = 1
operations_per_s = 5.0

[[fault]]
kind = "cut"
select = ["b4"]
at_s = 0.1
for_s = 0.5

[[fault]]
kind = "cut"
select = ["b1"]
at_s = 0.4
for_s = 4.0

[[fault]]
kind = "unplug"
select = ["b3"]
at_s = 0.4
for_s = 4.0

[[fault]]
kind = "broker_stall"
at_s = 0.4
for_s = 4.0

[checks]
progress_within_s = 8.0
converge_within_s = 8.0
"""


@pytest.mark.long  # test_qualify.py finds it without a bench
def test_weak_hub_is_detected_and_stagger_helps(tmp_path: Path) -> None:
    with NamespaceBench(tmp_path / "bench", {"east": ["b1", "b2"]}, weak_hub="east") as weak_bench:
        rig = weak_bench.folder / "rig.toml"
        result = run_brownout("rig", "qualify", "--rig", str(rig))
        assert result.returncode == 4, result
        assert {row.split()[0]: row.split()[2] for row in result.stdout.splitlines()[:2]} == {
            "b1": "weak",
            "b2": "weak",
        }
        assert "browns out when its 2 boards get power together" in result.stdout
        assert "raise stagger_s in [safety]" in result.stdout
        rig.write_text(rig.read_text().replace("[faults]", "[safety]\nstagger_s = 1.5\n[faults]"))
        staggered_result = run_brownout("rig", "qualify", "--rig", str(rig))
        assert staggered_result.returncode == 0, staggered_result


def test_power_cycle_limit_persists_across_commands(bench: NamespaceBench) -> None:
    limited_rig = bench.write_modified_rig("tight", "[faults]", "[safety]\ncycles_per_hour = 1\n[faults]")
    argv = ("power", "cycle", "b1", "--rig", str(limited_rig))
    assert run_brownout(*argv).returncode == 0
    over_limit_result = run_brownout(*argv)
    assert over_limit_result.returncode == 4
    assert "b1 has had 1 power cycle within the last hour" in over_limit_result.stderr
    assert "free again in" in over_limit_result.stderr
    assert run_brownout("power", "state", "b1", "--rig", str(limited_rig)).stdout.split()[1] == "on"
    assert run_brownout(*argv, "--force").returncode == 0


def test_set_aside_board_reports_user_and_reason(bench: NamespaceBench, tmp_path: Path) -> None:
    rig_copy = bench.folder / "other.toml"
    rig_copy.write_text((bench.folder / "rig.toml").read_text())
    assert run_brownout("rig", "set-aside", "b4", "--why", "its hub lies", "--rig", str(rig_copy)).returncode == 0
    assert "its hub lies" in run_brownout("rig", "doctor", "--rig", str(rig_copy)).stdout
    (tmp_path / "liar.toml").write_text(TRUSTED_LIAR_CAMPAIGN.replace("voters = 4", "voters = 3"))
    run_args = ("run", str(tmp_path / "liar.toml"), "--rig", str(rig_copy), "--seed", "1", "--out", str(tmp_path))
    refused_result = run_brownout(*run_args)
    assert refused_result.returncode == 2
    assert "b4 is quarantined by" in refused_result.stderr
    assert "its hub lies" in refused_result.stderr
    rows = run_brownout("power", "state", "all", "--rig", str(rig_copy)).stdout.splitlines()
    assert [row.split()[:2] for row in rows] == [["b1", "on"], ["b2", "on"], ["b3", "on"]]
    assert "back in use" in run_brownout("rig", "take-back", "b4", "--rig", str(rig_copy)).stdout


def test_commands_are_logged_with_gateway_and_duration(lab: BenchLab) -> None:
    switches = lab.open_switches()
    lab.wait_for_ports(["b1", "b3"])
    switches.power.off(["b1", "b3"])
    switches.power.on(["b1", "b3"])
    gateways_and_programs = [(result.gateway, result.argv[0]) for result in switches.gateway.commands]
    assert {gateway for gateway, _program in gateways_and_programs} == {"east", "west"}
    assert all(result.duration_ms > 0 for result in switches.gateway.commands)


def can_reach_proxy(bench: NamespaceBench, lab: BenchLab, board: str, timeout_s: float = 10.0) -> bool:
    """Whether the board's own network gets to its port of the links' proxy, now or when its link is up again."""
    host, port = lab.broker_address(board)
    connect_script = f"import socket; socket.create_connection(({host!r}, {port}), {timeout_s}).close()"
    command = ["ip", "netns", "exec", bench.namespace(board), sys.executable, "-IS", "-c", connect_script]
    deadline_s = time.monotonic() + timeout_s
    while subprocess.run(command, capture_output=True, check=False).returncode:
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.1)
    return True


def test_hostapd_isolates_one_or_all_stations(lab: BenchLab, bench: NamespaceBench) -> None:
    """hostapd's own lists read back, and from the second side what boards reach."""
    hostapd_lab = BenchLab(read_rig(bench.write_modified_rig("air", 'isolate = "nftables"', 'isolate = "hostapd"')))
    link, west = hostapd_lab.open_switches().link, hostapd_lab.gateways["west"]
    isolated_station, other_station = (bench.rig.board(name).station for name in ("b3", "b4"))

    def connected_stations() -> set[str]:
        return {line for line in west.run(["hostapd_cli", "-i", "wlan0", "all_sta"]).stdout.split() if ":" in line}

    try:
        assert connected_stations() == {isolated_station, other_station}
        rules = [LinkRule("i.1", "drop", ("b3",), ("*",)), LinkRule("i.2", "drop", ("*",), ("b3",))]
        assert link.silences(rules), "its word is proven at the broker"
        link.apply(rules)
        assert connected_stations() == {other_station}
        assert not can_reach_proxy(bench, lab, "b3", 0.5)
        assert can_reach_proxy(bench, lab, "b4")
        assert {(count.source, count.target, count.matched, count.passed) for count in link.counts()} == {
            ("b3", "host", 1, 0), ("host", "b3", 1, 0),
        }  # fmt: skip
        link.apply([LinkRule("r.1", "reset", ("b3", "b4"), ("*",))])
        assert west.run(HOSTAPD_STATUS_COMMAND).stdout.startswith("state=DISABLED")
        assert not can_reach_proxy(bench, lab, "b4", 0.5)
        assert can_reach_proxy(bench, lab, "b1"), "the other gateway's access point is on"
        link.clear(["r.1"])
        assert connected_stations() == {other_station}, "one is still denied"
        link.clear(["i.1", "i.2"])
        assert connected_stations() == {isolated_station, other_station}
        assert can_reach_proxy(bench, lab, "b3")
    finally:
        link.clear()
        hostapd_lab.close()


@pytest.mark.long
def test_doctor_reports_netem_availability(bench: NamespaceBench, lab: BenchLab) -> None:
    """By the kernel's own word: a line is late then, or the rig's doctor says what to write instead."""
    netem_rig = bench.write_modified_rig("netem", "[links]", '[links]\ndelay = "tc"')
    doctor_output = run_brownout("rig", "doctor", "--rig", str(netem_rig)).stdout
    lease_result = lab.gateways["west"].run(["brownout-lease", "set", "0.5", "delay=5", "line,b1"], check=False)
    has_netem = lease_result.exit_code == 0
    assert ("the kernel of west has it" in doctor_output) == has_netem, (doctor_output, lease_result)
    assert ('its kernel has no netem; for now, set delay = "proxy"' in doctor_output) != has_netem
    assert ('this kernel has no netem; set delay = "proxy" in [links]' in lease_result.stderr) != has_netem
    assert "wlan0 on west is on" in doctor_output


def test_board_is_isolated_by_its_gateway(lab: BenchLab, bench: NamespaceBench) -> None:
    board = bench.description["boards"]["b3"]
    link = lab.open_switches().link
    assert can_reach_proxy(bench, lab, "b3")
    rules = [LinkRule("i.1", "drop", ("b3",), ("*",)), LinkRule("i.2", "drop", ("*",), ("b3",))]
    link.apply(rules)
    assert not can_reach_proxy(bench, lab, "b3", 0.5)
    matched = {count.rule: count.matched for count in link.counts()}
    assert matched["i.1"] > 0, (matched, board)
    link.clear([rule.id for rule in rules])
    assert can_reach_proxy(bench, lab, "b3")


@pytest.mark.long
def test_unreachable_gateway_times_out_then_recovers(bench: NamespaceBench, lab: BenchLab) -> None:
    namespace = bench.namespace("west")
    power = lab.open_switches().power
    subprocess.run(["ip", "-n", namespace, "link", "set", "lan0", "down"], check=True)
    try:
        with pytest.raises(RigError, match="gateway west"):
            lab.gateways["west"].run(["true"], timeout_s=0.5)
    finally:
        subprocess.run(["ip", "-n", namespace, "link", "set", "lan0", "up"], check=True)
    wait_until(lambda: power.state(["b3"])["b3"].evidence["switch"] == "on", "the gateway answers again", 10.0)


@pytest.mark.long
def test_setup_gateway_installs_working_link_service(lab: BenchLab, bench: NamespaceBench, tmp_path: Path) -> None:
    """By the command line and a real sshd: the files of `rig setup-gateway` are what runs, and are left alone then."""
    argv = ("rig", "setup-gateway", "--rig", str(bench.folder / "rig.toml"), "east")
    links_dir = bench.folder / "gateways" / "east" / "links"
    program = bench.folder / "gateways" / "east" / "bin" / "brownout-serial"
    original_program = program.read_bytes()
    program.write_text("damaged")
    (links_dir / "brownout-links.pyz").write_bytes(b"damaged")
    (links_dir / "server.key").unlink()
    dry_run = run_brownout(*argv, "--dry-run")
    assert (dry_run.returncode, (links_dir / "server.key").exists()) == (0, False), dry_run
    assert "server.key would be installed" in dry_run.stdout
    assert "brownout-links.service would be enabled and started" in dry_run.stdout
    first_setup = run_brownout(*argv)
    assert first_setup.returncode == 0, first_setup
    assert "brownout-links.pyz installed" in first_setup.stdout and "brownout-serial installed" in first_setup.stdout
    assert "brownout-links.service restarted" in first_setup.stdout
    assert (links_dir / "server.key").stat().st_mode & 0o777 == 0o600
    assert (links_dir / "server.key").read_bytes() == (bench.folder / "secrets" / "server.key").read_bytes()
    second_setup = run_brownout(*argv)
    assert (second_setup.returncode, second_setup.stdout) == (0, "everything is already set up\n"), second_setup
    program.write_bytes(original_program)  # the bench's own, which runs under the Python of these tests
    power = lab.open_switches().power
    power.off(["b1", "b2"])  # an earlier campaign's firmware would speak under the same names
    probes = {board: LinkProbe(lab, board) for board in ("b1", "b2")}
    try:
        for probe in probes.values():
            probe.wait_for_subscription()
        linkctl = str(links_dir / "bin" / "linkctl")
        rule = '[{"id": "r.1", "action": "drop", "sources": ["b1"], "targets": ["b2"]}]'
        cut_s = time.monotonic()
        lab.gateways["east"].run([linkctl, "link", "apply", rule, "5.0"])
        probes["b1"].publish("b2", 20)
        probes["b2"].publish("b1", 20)
        assert probes["b1"].wait_for_messages("b2", 20)
        assert probes["b2"].received_counts["b1"] == 0
        counts = json.loads(lab.gateways["east"].run([linkctl, "link", "counts"]).stdout)
        assert [(count["source"], count["target"], count["matched"]) for count in counts] == [("b1", "b2", 20)]
        wait_until(lambda: lab.open_switches().link.counts() == [], "the lease runs out", HEAL_TIMEOUT_S)
        assert time.monotonic() - cut_s >= 5.0
        probes["b1"].publish("b2", 1)
        assert probes["b2"].wait_for_messages("b1", 1, HEAL_TIMEOUT_S)
    finally:
        for probe in probes.values():
            probe.close()
        power.on(["b1", "b2"])


def test_link_service_crash_is_reported(lab: BenchLab) -> None:
    east = lab.gateways["east"]
    show_pid_command = ["systemctl", "--user", "show", "-p", "MainPID", "brownout-links.service"]

    def service_pid() -> str:
        return east.run(show_pid_command).stdout.strip().partition("=")[2]

    def infrastructure_failures() -> list[str]:
        return [failure.how for failure in lab.infrastructure_failures() if failure.until_ns > start_ns]

    first_pid, start_ns = service_pid(), time.monotonic_ns()
    assert infrastructure_failures() == []
    east.run(["kill", "-9", first_pid])
    wait_until(lambda: service_pid() not in ("0", first_pid), "another one runs", 10.0)
    wait_until(
        lambda: east.run([lab.spec.links.control, "link", "state"], check=False).exit_code == 0, "it answers", 5.0
    )
    assert infrastructure_failures() == ["gone at some time"]


def test_down_removes_namespaces_after_daemon_kill(tmp_path: Path) -> None:
    killed_bench = NamespaceBench(tmp_path / "bench", {"east": ["b1"]})
    bench_namespaces = set(killed_bench.description["namespaces"])
    assert bench_namespaces <= list_namespaces()
    subprocess.run(["kill", "-9", str(killed_bench.description["pid"])], check=True)
    stop_persistent_lab(killed_bench.folder)
    assert not bench_namespaces & list_namespaces()


def test_lock_is_released_when_holder_dies(tmp_path: Path) -> None:
    rig_file = str(tmp_path / "rig.toml")
    program = (
        f"from brownout.config.rig import lock; lock.acquire_lock({rig_file!r}, 'a run', for_process=True); input()"
    )
    holder = subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE)
    wait_until(lambda: lock.current_lock(rig_file) is not None, "the other process has the bench", 10.0)
    with pytest.raises(RigError, match="a run"):
        lock.acquire_lock(rig_file, "another")
    holder.kill()
    holder.wait()
    assert lock.current_lock(rig_file) is None
    lock.acquire_lock(rig_file, "another", 0.01)
    wait_until(lambda: lock.current_lock(rig_file) is None, "the time is out", 5.0)


# A campaign comes last: boards that have firmware run it in all that follows, and take their time for it.


@pytest.mark.long
def test_unproven_and_early_ended_faults_give_unknown(bench: NamespaceBench, tmp_path: Path) -> None:
    """By the command line: qualify names the liar, a campaign refuses it, and one that is told to trust it says so.

    Meanwhile a hub, a hand and a service manager undo the other faults by the real commands on the gateways.
    """
    rig = str(bench.folder / "rig.toml")
    qualify_result = run_brownout("rig", "qualify", "--rig", rig)
    assert (qualify_result.returncode, "no campaign may cut the power of b4" in qualify_result.stderr) == (4, True), (
        qualify_result
    )
    verdicts = {row.split()[0]: row.split()[2] for row in qualify_result.stdout.splitlines()[:4]}
    assert verdicts == {"b1": "proven", "b2": "proven", "b3": "proven", "b4": "lies"}
    assert set(qualify.unproven_outlets(bench.rig.source)) == {"b4"}
    (tmp_path / "liar.toml").write_text(TRUSTED_LIAR_CAMPAIGN)
    argv = ("run", str(tmp_path / "liar.toml"), "--rig", rig, "--seed", "1", "--plain", "--out", str(tmp_path))
    refused_result = run_brownout(*argv)
    assert refused_result.returncode == 4
    assert "b4, whose outlet could not be proven (lies: the switch says off" in refused_result.stderr
    assert "--trust-switches" in refused_result.stderr

    undo_by_kind = undo_commands_by_kind(bench)
    with ThreadPoolExecutor() as pool:
        run_future = pool.submit(run_brownout, *argv, "--trust-switches")
        for undo_future in [
            pool.submit(undo_fault_when_proven, run_future, kind, *undo_by_kind[kind], tmp_path)
            for kind in undo_by_kind
        ]:  # each has four seconds
            undo_future.result()
        result = run_future.result()
    assert result.returncode == 3, result
    output = " ".join(result.stdout.split())
    assert "fault f01 (cut) could not be proven: the switch of b4 reports off, but its port is still there" in output
    assert "UNKNOWN (campaign trusted-liar, seed 1)" in output
    assert "serial port still there, the switch says off" in output
    assert "invalid" not in output.lower()
    ended_early_kinds = {fault["kind"] for fault in fault_records(tmp_path) if "ended_early" in fault["evidence"]}
    assert ended_early_kinds == set(undo_by_kind), result.stdout


def undo_commands_by_kind(bench: NamespaceBench) -> dict[str, tuple[Gateway, list[list[str]]]]:
    """What undoes each kind of fault behind a run's back, and where."""
    assert isinstance(bench.rig.place, BenchSpec)
    outlets_name, _, outlet_number = bench.rig.board("b1").outlet.rpartition("/")
    spec = bench.rig.place.outlets[outlets_name]
    undo_by_kind = {
        "cut": (spec.gateway, open_outlets(spec).switch([int(outlet_number)], on=True)),
        "unplug": (bench.rig.board("b3").gateway, [["boardjig", "plug", "b3"]]),
        "broker_stall": (bench.rig.place.broker.gateway, [["systemctl", "kill", "-s", "SIGCONT", "--", "mosquitto"]]),
    }
    return {
        kind: (open_gateway(bench.rig.gateways[gateway_name]), commands)
        for kind, (gateway_name, commands) in undo_by_kind.items()
    }


def undo_fault_when_proven(
    run_future: Future[Any], kind: str, gateway: Gateway, commands: list[list[str]], runs_dir: Path
) -> None:
    """Undo a fault as soon as it is proven."""
    wait_until(lambda: run_future.done() or count_faults(runs_dir, "proven", kind), f"{kind} is proven", 60.0)
    for command in commands:
        gateway.run(command)
    gateway.close()
