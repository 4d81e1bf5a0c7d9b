"""Every command that goes to a gateway, built from hostile values and run by a real shell: only what was meant runs.

The gateway here is /bin/sh with a PATH of recorders: each program that is started writes down its words. So what is
compared is what was executed, not what was quoted.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from bench_files import FULL_BENCH_RIG, SHELL_INJECTION_TEXTS
from brownout.config.campaign.file import read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig, read_rig
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.errors import RigError, UsageError
from brownout.hardware.gateway.certificates import format_access_list
from brownout.hardware.gateway.connection import LocalGateway, interactive_shell_line
from brownout.hardware.gateway.leases import GatewayLeases
from brownout.hardware.gateway.serial_tunnel import SerialTunnel
from brownout.hardware.gateway.setup import LEASE_TOOL, SERIAL_TOOL, lease_tool_path, serial_agent_path, setup_gateway
from brownout.labs.bench import BenchSpec
from brownout.labs.bench.access_points import AccessPointControl, Station
from brownout.labs.bench.broker import BenchBroker
from brownout.labs.bench.jig import Jig
from brownout.labs.bench.links import BenchLink, NftablesIsolation
from brownout.labs.bench.power import BenchPower
from brownout.labs.bench.traffic_shaping import TrafficShaper
from brownout.labs.desk import discover
from brownout.labs.virtual.switches import LabControlClient
from brownout.on_gateway.lease import TARGET_PATTERN
from brownout.on_gateway.links.rule import LinkRule
from brownout.util.toml_writer import format_toml_string
from hypothesis import example, given, settings
from hypothesis import strategies as st
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

FEW_EXAMPLES = settings(max_examples=quick_or_long(8, 20), deadline=None)
OPTION_LIKE_TEXT = st.sampled_from(
    ["-H evil", "-Hevil", "--host=evil", "-a", "--", "*", "m*", "mosquitto evil", "a=b", "²"]
)
HOSTILE_TEXT = st.one_of(SHELL_INJECTION_TEXTS, OPTION_LIKE_TEXT)
RECORDER_SCRIPT = """\
#!/bin/sh
{ printf '%s\\0' "${0##*/}" "$@"; printf '\\0'; } >> "$RECORD"
case "${0##*/}" in
    linkctl | labctl) printf '[]' ;;
    systemctl) printf 'MainPID=%s\\n' "$PID" ;;
esac
"""
PROGRAMS = (
    "brownout-lease", "tc", "hostapd_cli", "systemctl", "ps", "nft", "jig", "linkctl", "labctl", "touch", "find",
    "evil",
)  # fmt: skip


class RecordingShell(LocalGateway):
    """A gateway that is a real shell among recorders. `executed_commands` is what was started, word by word."""

    def __init__(self, folder: Path, pid: str = "1234") -> None:
        super().__init__("shell")
        self.folder = folder
        self.programs_folder = folder / "bin"
        self.programs_folder.mkdir()
        for name in PROGRAMS:
            (self.programs_folder / name).write_text(RECORDER_SCRIPT)
            (self.programs_folder / name).chmod(0o700)
        (self.programs_folder / "timeout").symlink_to(str(shutil.which("timeout")))
        self._record_file = folder / "record"
        self._environment = {"PATH": str(self.programs_folder), "RECORD": str(self._record_file), "PID": pid}
        self.working_folder = folder / "work"
        self.working_folder.mkdir()

    def _execute_shell_line(self, line: str, host_timeout_s: float) -> SimpleNamespace:
        result = subprocess.run(
            ["/bin/sh", "-c", line], env=self._environment, cwd=self.working_folder, capture_output=True,
            timeout=host_timeout_s, check=False,
        )  # fmt: skip
        return SimpleNamespace(exited=result.returncode, stdout=result.stdout.decode(), stderr=result.stderr.decode())

    @property
    def executed_commands(self) -> list[list[str]]:
        if not self._record_file.exists():
            return []
        return [entry.split("\0") for entry in self._record_file.read_bytes().decode().split("\0\0") if entry]

    def assert_no_files_created(self) -> None:
        """No file appeared in the working folder."""
        assert list(self.working_folder.iterdir()) == []


@contextmanager
def recording_shell(pid: str = "1234") -> Iterator[RecordingShell]:
    with tempfile.TemporaryDirectory(prefix="brownout-shell-") as folder:
        yield RecordingShell(Path(folder), pid)


@FEW_EXAMPLES
@given(pid=st.one_of(st.just("1234"), HOSTILE_TEXT))
@example(pid="$(touch CANARY)")
def test_broker_commands_take_only_a_number_from_systemctl(pid: str) -> None:
    with recording_shell(pid) as shell:
        broker, unit = BenchBroker(shell), "brownout-broker"
        broker.kill()
        broker.stall()
        broker.start()
        systemctl_calls = [argv for argv in shell.executed_commands if argv[0] != "ps"]
        assert systemctl_calls[0] == ["systemctl", "kill", "-s", "SIGKILL", "--", unit]
        assert all(argv[0] == "systemctl" and argv[-2:] == ["--", unit] for argv in systemctl_calls)
        ps_calls = [argv for argv in shell.executed_commands if argv[0] == "ps"]
        assert all(argv == ["ps", "-o", "stat=", "-p", argv[-1]] and argv[-1].isdecimal() for argv in ps_calls)
        shell.assert_no_files_created()


@FEW_EXAMPLES
@given(name=HOSTILE_TEXT)
@example(name="-x")
@example(name="a\\b\nc")
@example(name="PATH=x")
def test_setup_installs_into_exact_directory(name: str) -> None:
    if "/" in name or name in ("", ".", ".."):
        return  # another folder was meant, then
    with tempfile.TemporaryDirectory(prefix="brownout-setup-") as temporary_path:
        folder = Path(temporary_path)
        gateway = LocalGateway("here")
        directory = f"{folder}/{name}"
        try:
            assert setup_gateway(gateway, directory) == [
                f"gateway here: {directory}/{SERIAL_TOOL} installed",
                f"gateway here: {directory}/{LEASE_TOOL} installed",
            ]
        except RigError:
            assert len(name.encode()) > 255  # no such name for a folder
            assert list(folder.iterdir()) == []
            return
        assert [path.name for path in folder.iterdir()] == [name]
        assert sorted(path.name for path in (folder / name).iterdir()) == [LEASE_TOOL, SERIAL_TOOL]
        assert (folder / name / SERIAL_TOOL).read_bytes() == serial_agent_path().read_bytes()
        assert setup_gateway(gateway, directory) == []  # a second call finds it, whatever it is called


@FEW_EXAMPLES
@given(directory=HOSTILE_TEXT, port=HOSTILE_TEXT)
@example(directory="PATH=/tmp", port="evil")
@example(directory="if", port="$(touch CANARY)")
def test_streamed_command_keeps_its_program_name(directory: str, port: str) -> None:
    """`PATH=/tmp/brownout-serial carry` would be an assignment, and `carry` the program."""

    class LineCapturingGateway:
        name = "shell"
        line = ""

        def open_stream(self, argv: list[str]) -> None:
            self.line = interactive_shell_line(argv)
            raise RigError("that was all")

    with recording_shell() as shell:
        session = LineCapturingGateway()
        tool = f"{directory}/{SERIAL_TOOL}"
        tunnel = SerialTunnel(session, tool, {"b1": port}, shell.folder / "serial")  # type: ignore[arg-type]
        with pytest.raises(RigError, match="that was all"):
            tunnel.start()
        tunnel.close()
        # What the shell makes of the line, by a function in the place of each first word that it could see.
        script = f"set -- {session.line}\nprintf '%s\\0' \"$@\""
        parsed_argv = shell._execute_shell_line(script, 5.0).stdout.split("\0")[:-1]
        assert parsed_argv[-3:] == [tool, "carry", port]
        outcome = shell._execute_shell_line(session.line, 5.0)
        assert outcome.exited in (126, 127)  # no such program, and nothing instead of it
        assert shell.executed_commands == []
        shell.assert_no_files_created()


@FEW_EXAMPLES
@given(name=HOSTILE_TEXT.filter(bool))
def test_link_rule_ids_pass_through_unchanged(name: str) -> None:
    with recording_shell() as shell:
        link = BenchLink(shell, str(shell.programs_folder / "linkctl"), 10.0, ())
        rule = LinkRule(name, "drop", (name,), ("b2",))
        with pytest.raises(RigError, match="are not in effect"):
            link.apply([rule])
        link.clear([name])
        link.close()
        applied, cleared = shell.executed_commands
        assert applied[:3] == ["linkctl", "link", "apply"]
        assert json.loads(applied[3])[0]["id"] == name
        assert applied[4:] == ["10"]
        assert cleared == ["linkctl", "link", "clear", name]
        shell.assert_no_files_created()


@FEW_EXAMPLES
@given(name=HOSTILE_TEXT)
def test_nft_isolation_rejects_invalid_address(name: str) -> None:
    with recording_shell() as shell:
        isolation = NftablesIsolation({"b1": name}, {"b1": shell}, 10.0)
        rule = LinkRule("f1", "drop", ("b1",), ("*",))
        isolation.claim(rule)
        with pytest.raises(ValueError):
            isolation.apply(rule)
        assert all(argv[0] == "nft" and name not in argv[1:] for argv in shell.executed_commands)
        shell.assert_no_files_created()


SHAPING_ACTIONS = st.sampled_from([("bandwidth", "rate={:.0f}"), ("delay", "delay={:g}"), ("loss", "loss={:g}")])


@FEW_EXAMPLES
@given(device=HOSTILE_TEXT, amount=st.floats(100, 1e9), shaping=SHAPING_ACTIONS)
def test_shaper_passes_amount_and_device_intact(device: str, amount: float, shaping: tuple[str, str]) -> None:
    """Also a device that no rig file could name stays one word; the program there refuses it."""
    action, template = shaping
    with recording_shell() as shell:
        leases = GatewayLeases({"shell": shell}, {"shell": str(shell.programs_folder / "brownout-lease")}, 10.0)
        shaper = TrafficShaper({"b1": device}, {"b1": "shell", "b2": "shell"}, leases, ("bandwidth", "delay", "loss"))
        rule = LinkRule("f1", action, ("b2",), ("b1",), amount=amount)
        assert shaper.can_apply(rule)
        shaper.claim(rule)
        shaper.apply(rule)
        shaper.clear(["f1"])
        set_argv = ["brownout-lease", "set", "10", template.format(amount), f"line,{device}"]
        assert shell.executed_commands == [set_argv, ["brownout-lease", "clear", f"line,{device}"]]
        shell.assert_no_files_created()


@FEW_EXAMPLES
@given(device=HOSTILE_TEXT, address=HOSTILE_TEXT)
def test_access_point_passes_device_and_station_intact(device: str, address: str) -> None:
    with recording_shell() as shell:
        leases = GatewayLeases({"shell": shell}, {"shell": str(shell.programs_folder / "brownout-lease")}, 10.0)
        access_points = AccessPointControl({"b1": Station("shell", device, address)}, leases, isolates=True)
        for rule in (LinkRule("r1", "reset", ("b1",), ("*",)), LinkRule("i1", "drop", ("*",), ("b1",))):
            assert access_points.can_apply(rule)
            access_points.claim(rule)
            access_points.apply(rule)
        access_points.clear(["r1", "i1"])
        radio_target, station_target = f"air,{device}", f"air,{device},{address}"
        assert [argv[1:] for argv in shell.executed_commands] == [
            ["set", "10", "off", radio_target], ["set", "10", "off", station_target],
            ["clear", radio_target, station_target],
        ]  # fmt: skip
        shell.assert_no_files_created()


@FEW_EXAMPLES
@given(kind=st.sampled_from([("line", "rate=100"), ("air", "off")]), device=HOSTILE_TEXT)
@example(kind=("line", "rate=100"), device="-s")
@example(kind=("air", "off"), device="")
@example(kind=("air", "off"), device="wlan0,02:00:00:00:00:01")
@example(kind=("line", "rate=100"), device="lan3,02:00:00:00:00:01")
def test_lease_tool_passes_one_device_or_none(kind: tuple[str, str], device: str) -> None:
    """tc's words are a language: `dev x root pfifo` in one of them must not become several, nor an option."""
    target_kind, setting = kind
    with recording_shell() as shell:
        command = [sys.executable, "-IS", str(lease_tool_path()), "set", "1", setting, f"{target_kind},{device}"]
        environment = {"PATH": str(shell.programs_folder), "RECORD": str(shell.folder / "record")}
        result = subprocess.run(command, env=environment, capture_output=True, timeout=20, check=False)
        match = TARGET_PATTERN.fullmatch(f"{target_kind},{device}")
        if match is None or (target_kind == "line" and match[3]):
            assert (result.returncode, shell.executed_commands) == (1, [])
        elif target_kind == "line":
            (replace_argv,) = [argv for argv in shell.executed_commands if "replace" in argv]
            assert replace_argv[:8] == ["tc", "qdisc", "replace", "dev", device, "root", "tbf", "rate"]
        else:
            assert all(argv[:3] == ["hostapd_cli", "-i", match[2]] for argv in shell.executed_commands)


@FEW_EXAMPLES
@given(board=HOSTILE_TEXT, port=HOSTILE_TEXT.filter(bool))
def test_jig_gets_board_and_port_intact(board: str, port: str) -> None:
    templates = {"unplug": ["jig", "{port}", "{board}", "end"], "reset": ["jig", "{board}", "end"]}
    with recording_shell() as shell:
        jig = Jig(templates, {board: shell}, {board: port})
        jig.run("unplug", [board])
        ledger = WearLedger(str(shell.folder / "rig.toml"), SafetySpec())
        power = BenchPower({}, {}, jig, lambda _board: True, ledger)
        power.reset([board])
        recorded = shell.folder.joinpath("record").read_bytes().decode()
        assert recorded == f"jig\0{port}\0{board}\0end\0\0jig\0{board}\0end\0\0"
        shell.assert_no_files_created()


@FEW_EXAMPLES
@given(args=st.lists(HOSTILE_TEXT.filter(bool), min_size=1, max_size=4))
def test_labctl_arguments_pass_through_unchanged(args: list[str]) -> None:
    with recording_shell() as shell:
        assert LabControlClient(shell, str(shell.programs_folder / "labctl")).request(*args) == []
        assert shell.executed_commands == [["labctl", *args]]
        shell.assert_no_files_created()


RIG_FIELDS = [
    ('name = "b1"', "name"), ('gateway = "east"\nport', "gateway"), ('port = "/dev/x"', "port"),
    ('control = "/opt/linkctl"', "control"), ('name = "r"', "name"), ('device = "1-1"', "device"),
    ('address = "192.0.2.5"', "address"), ('outlet = "hub/1"', "outlet"), ('host = "192.0.2.1"', "host"),
]  # fmt: skip


@settings(max_examples=60, deadline=None)
@given(value=HOSTILE_TEXT, field=st.sampled_from(RIG_FIELDS))
@example(value="-x", field=RIG_FIELDS[0])
@example(value="-x", field=RIG_FIELDS[2])
def test_hostile_rig_values_are_rejected_or_harmless(value: str, field: tuple[str, str]) -> None:
    """What names boards, gateways, topics and users is a word; what does not is one argument, and no option."""
    original_text, key = field
    with tempfile.TemporaryDirectory(prefix="brownout-rig-") as folder:
        path = Path(folder) / "rig.toml"
        new_line = original_text.split("\n")[0].partition("=")[0] + f"= {format_toml_string(value)}"
        path.write_text(
            FULL_BENCH_RIG.replace(original_text, "\n".join([new_line, *original_text.split("\n")[1:]]), 1),
            encoding="utf-8",
        )
        try:
            rig = read_rig(path)
        except UsageError:
            return
    board = rig.boards[0]
    assert board.name.replace("-", "").replace("_", "").isalnum()
    assert not board.name.startswith("-")
    assert not board.port.startswith("-")
    lines = format_access_list(rig.bed, [board.name]).splitlines()
    assert all(line.startswith(("user ", "topic ")) or not line for line in lines)
    with recording_shell() as shell:
        assert isinstance(rig.place, BenchSpec)
        shell.run(["linkctl", rig.place.links.control, "end"])
        assert shell.executed_commands[0][-1] == "end"
        shell.assert_no_files_created()


CAMPAIGN_TEMPLATE = """\
[campaign]
name = {name}
duration_s = 6.0
voters = 3
[workload]
clients = 1
operations_per_s = 1.0
[[fault]]
kind = "isolate"
id = {id}
select = [{select}]
at_s = 1.0
for_s = 1.0
"""


@FEW_EXAMPLES
@given(value=HOSTILE_TEXT, field=st.sampled_from(["name", "id", "select"]))
def test_hostile_campaign_values_are_rejected_or_harmless(value: str, field: str) -> None:
    """Campaign values reach gateways as ids of rules and names of boards, and name the folder of the run."""
    values = {"name": "c", "id": "f1", "select": "b1"} | {field: value}
    with tempfile.TemporaryDirectory(prefix="brownout-campaign-") as folder:
        path = Path(folder) / "c.toml"
        path.write_text(CAMPAIGN_TEMPLATE.format(**{key: format_toml_string(text) for key, text in values.items()}))
        rig = load_rig("virtual")
        try:
            campaign = read_campaign(path)
            faults = plan(campaign, rig, 1).faults
        except UsageError:
            return
    identifiers = [campaign.name, *(fault.id for fault in faults), *(name for fault in faults for name in fault.boards)]
    for identifier in identifiers:
        assert identifier.replace("-", "").replace("_", "").isalnum(), identifier
        assert identifier.isascii()
        assert not identifier.startswith("-")


@FEW_EXAMPLES
@given(port=HOSTILE_TEXT)
def test_discovered_port_is_escaped_in_toml(port: str) -> None:
    """A USB device chooses its own serial number, which is part of the port's name."""
    text = discover.format_board_tables(
        [discover.DiscoveredBoard("east", port, "esp32"), discover.DiscoveredBoard("east", port, None)]
    )
    assert tomllib.loads(text) == {
        "board": [{"name": "b1", "model": "esp32", "gateway": "east", "port": port, "mqtt_port": 9001}]
    }
