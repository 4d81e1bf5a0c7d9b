"""What `rig new --bench` finds and writes, what a rig can run, and which rig a command takes."""

from __future__ import annotations

import json
import random
from pathlib import Path

import pytest
from brownout.config.rig.boards import BoardSpec, GatewaySpec
from brownout.config.rig.file import read_rig
from brownout.contracts import CommandResult, Support
from brownout.errors import RigError
from brownout.hardware.gateway.sudo import Sudo
from brownout.labs import doctor
from brownout.labs.bench import hub_discovery
from brownout.labs.bench.hub_discovery import HubFinder, HubPort
from brownout.labs.bench.new_rig import GatewayFacts, format_bench_rig_file, read_gateway_facts
from brownout.labs.bench.owner_script import network_tools_used
from cli_runner import run_brownout_json, run_in_process

GATEWAY = GatewaySpec("pi", "ssh", "pi.local", 22, "pi", "key", "known_hosts", "/home/pi/.brownout/bin")
WIFI = {"ssid": "home", "password": "secret"}
HUB_IDS = {"1-1": "2109:3431", "1-1.2": "2109:2817", "1-1.2.4": "2109:2817", "1-1.3": "05e3:0608"}
SOCKETS = [f"{hub}.{port}" for hub in (*HUB_IDS, "1-1.4") for port in (1, 2, 3) if f"{hub}.{port}" not in HUB_IDS]


class UsbGateway:
    """A Pi 4 with an honest chain of two hubs, a ganged hub (1-1.3), and one that uhubctl does not list (1-1.4)."""

    name = "pi"

    def __init__(self, socket_by_port):
        self.socket_by_port, self.off, self.switched = socket_by_port, set(), set()

    def run(self, argv, *, timeout_s=10.0, check=True):
        is_root = argv[0] == "sudo"
        argv, output = argv[2:] if is_root else argv, ""
        if argv[:2] == ["udevadm", "info"]:
            socket = self.socket_by_port[argv[-1].removeprefix("--name=")]
            output = f"DEVPATH=/devices/platform/usb1/1-1/{socket}/{socket}:1.0/ttyUSB0/tty/ttyUSB0\n"
        elif "-a" in argv:
            assert is_root
            socket = f"{argv[3]}.{argv[5]}"
            self.switched.add(socket)
            sockets = {other for other in SOCKETS if other.startswith("1-1.3.")} if argv[3] == "1-1.3" else {socket}
            self.off = self.off | sockets if argv[-1] == "off" else self.off - sockets
        elif "uhubctl -N" in " ".join(argv):
            listing = "".join(f"Current status for hub {hub} [{ids}, ppps]\n" for hub, ids in HUB_IDS.items())
            output = listing if is_root else "There were permission problems while accessing USB."
        elif hub_discovery.LIST_EXISTING_SCRIPT in argv:
            output = "".join(f"{port}\0" for port, socket in self.socket_by_port.items() if socket not in self.off)
        return CommandResult(tuple(argv), 0, output, "", 0.0, self.name)


@pytest.mark.parametrize("seed", range(20))
def test_hub_finder_switches_only_ports_with_boards(seed):
    sockets = {f"b{number}": socket for number, socket in enumerate(random.Random(seed).sample(SOCKETS, 5), 1)}
    gateway = UsbGateway({f"/dev/{board}": socket for board, socket in sockets.items()})
    finder = HubFinder(gateway, Sudo(gateway, lambda: ""), {board: f"/dev/{board}" for board in sockets})
    candidates = finder.find_candidates()
    assert not gateway.switched
    found = {board: f"{port.hub}.{port.number}" for board, port in candidates.items() if finder.confirm(board, port)}
    is_alone_on_ganged_hub = sum(socket.startswith("1-1.3.") for socket in sockets.values()) == 1
    good_hubs = ("1-1.2.", "1-1.3.") if is_alone_on_ganged_hub else ("1-1.2.",)
    assert found == {board: socket for board, socket in sockets.items() if socket.startswith(good_hubs)}
    assert set(finder.problems) == set(sockets) - set(found)
    assert gateway.switched <= {socket for socket in sockets.values() if socket.startswith(("1-1.2.", "1-1.3."))}
    assert not gateway.off


@pytest.mark.parametrize(
    ("connection", "expected"),
    [
        ("192.0.2.2 5 192.0.2.7 22", "192.0.2.7"),
        ("fe80::1 5 fe80::2 22", "192.0.2.9"),
        ("::1 5 127.0.0.1 22", "192.0.2.9"),
    ],
)
def test_broker_address_is_one_that_boards_can_use(connection, expected):
    class Gateway:
        def run(self, argv):
            return CommandResult((), 0, f"/home/pi\n{connection}\n\n2: eth0 inet 192.0.2.9/24\n", "", 0.0, "pi")

    assert read_gateway_facts(Gateway()) == GatewayFacts(expected, "/home/pi", False)


class AnsweringGateway:
    name = "pi"

    def __init__(self, *lines):
        self.output = "\n".join(["/home/pi", *lines, ""])

    def run(self, argv):
        return CommandResult((), 0, self.output, "", 0.0, "pi")


@pytest.mark.parametrize(
    ("device", "address"),
    [("tailscale0", "100.101.1.2"), ("wg0", "10.8.0.2"), ("tun0", "10.8.0.2"), ("vpn", "100.64.0.9")],
)
def test_boards_do_not_get_the_address_of_a_vpn(tmp_path, device, address):
    facts = read_gateway_facts(
        AnsweringGateway(
            f"10.8.0.1 5 {address} 22\n",
            "2: docker0    inet 172.17.0.1/16\n3: eth1    inet 198.51.100.1/24\n4: wlan0    inet 192.0.2.9/24",
            f"5: {device}    inet {address}/32\ndefault via 192.0.2.1 dev wlan0 proto dhcp",
        )
    )
    assert (facts.candidates, facts.is_address_in_doubt) == (("192.0.2.9", "198.51.100.1"), True)
    (tmp_path / "rig.toml").write_text(format_bench_rig_file(GATEWAY, facts, [BoardSpec("b1", "pico", "/a")], {}, WIFI))
    rig = read_rig(tmp_path / "rig.toml")
    assert (rig.broker.host, rig.place.broker.through_ssh) == ("192.0.2.9", True)


def test_ports_of_the_owner_are_left_alone(tmp_path):
    sockets = [f"  0: 00000000:{port:04X} 00000000:0000 0A 0" for port in (8883, 8884, 9003)]
    lines = ["192.0.2.2 5 192.0.2.7 22\n", *sockets, "listener 9001", "own listener 8884"]
    boards = [BoardSpec(name, "pico", f"/{name}") for name in ("b1", "b2")]
    text = format_bench_rig_file(GATEWAY, read_gateway_facts(AnsweringGateway(*lines)), boards, {}, WIFI)
    (tmp_path / "rig.toml").write_text(text)
    rig = read_rig(tmp_path / "rig.toml")
    assert [rig.broker.port, *(board.mqtt_port for board in rig.boards)] == [8884, 9002, 9004]
    assert not rig.place.broker.through_ssh


def write_rig(folder, *, switched=5, tls=False, wifi=WIFI):
    boards = [BoardSpec(f"b{number}", "esp32", f"/dev/port{number}", tls=tls) for number in range(1, 6)]
    hub_ports = {board.name: HubPort("1-1.2", number) for number, board in enumerate(boards[:switched], 1)}
    text = format_bench_rig_file(GATEWAY, GatewayFacts("192.0.2.7", "/home/pi", True), boards, hub_ports, wifi)
    (folder / "rig.toml").write_text(text)
    return read_rig(folder / "rig.toml")


@pytest.mark.parametrize(("switched", "cut"), [(5, Support.PHYSICAL), (4, Support.ABSENT)])
def test_faults_follow_from_the_wiring(tmp_path, switched, cut):
    rig = write_rig(tmp_path, switched=switched)
    assert (rig.support["cut"], rig.support["blackout"]) == (cut, cut)
    assert (rig.support["one_way"], rig.support["cut_mid_write"]) == (Support.INJECTED, Support.ABSENT)
    assert network_tools_used(rig, "pi") == ["nft"]


def test_a_power_switch_adds_only_faults_that_need_nothing_else(tmp_path):
    unswitched, switched = (write_rig(tmp_path, switched=count).support for count in (0, 5))
    added_kinds = {kind for kind in switched if switched[kind] != unswitched[kind]}
    assert added_kinds == {"cut", "cycle", "power_flap", "blackout", "upgrade", "wipe", "restore", "bitrot"}


def list_campaigns(folder):
    return {entry["name"]: entry for entry in run_brownout_json(folder, "campaign", "list")}


def test_campaign_list_tells_what_a_rig_lacks(tmp_path):
    write_rig(tmp_path)
    campaigns = list_campaigns(tmp_path)
    assert all(campaigns[name]["runs"] for name in ("demo", "split-brain", "blackout", "commit", "mixed-serial"))
    assert campaigns["mixed-serial"]["changes"][:2] == [
        "isolate instead of unplug, which this rig cannot do",
        "without the unplug at 10 s",
    ]
    assert campaigns["torn-write"]["lacks"] == ["the fault cut_mid_write"]
    assert "needs MicroPython 1.30" in campaigns["byzantine"]["changes"][-1]
    write_rig(tmp_path, tls=True)
    campaigns = list_campaigns(tmp_path)
    assert "needs MicroPython 1.30" in campaigns["split-brain"]["changes"][-1]
    assert campaigns["byzantine"]["lacks"] == ["more memory than a stock ESP32 has with TLS"]


def test_wifi_board_without_network_is_pointed_out(tmp_path):
    with pytest.raises(RigError, match=r"b1, .*b5 would use Wi-Fi, but .* has no \[wifi\]"):
        doctor.check_wifi(write_rig(tmp_path, wifi=None))
    assert "has no [wifi]" in run_in_process("rig", "show", folder=tmp_path).stderr
    assert doctor.check_wifi(write_rig(tmp_path)) == "boards join home"


def test_commands_take_the_only_rig_file_of_the_folder(tmp_path):
    def shown_rig(*args):
        return json.loads(run_in_process("rig", "show", "--json", *args, folder=tmp_path).stdout)["name"]

    assert shown_rig() == "virtual"
    write_rig(tmp_path)
    assert (shown_rig(), shown_rig("sim"), shown_rig("--rig", "virtual")) == ("bench", "sim", "virtual")
    (tmp_path / "other.toml").write_text((tmp_path / "rig.toml").read_text())
    assert shown_rig() == "virtual"


def test_board_without_switch_is_named_before_the_bench_is_touched(tmp_path):
    write_rig(tmp_path, switched=4)
    result = run_in_process("run", "split-brain", folder=tmp_path)
    assert result.returncode == 2
    assert "nothing switches the power of b5" in result.stderr


def test_rig_of_the_manual_runs_the_campaign_of_its_page(tmp_path):
    page = (Path(__file__).parents[3] / "docs" / "guides/bench.md").read_text(encoding="utf-8")
    (tmp_path / "rig.toml").write_text(page[page.index("[rig]") :].partition("```")[0])
    assert list_campaigns(tmp_path)["split-brain"]["runs"]
    assert doctor.check_wifi(read_rig(tmp_path / "rig.toml")) == "boards join attic"


class ListingGateway:
    """Has one board at `socket`, if that is given, and lists these hubs."""

    name = "pi"

    def __init__(self, socket, hubs, model=""):
        listing = "".join(f"Current status for hub {hub} [{about}, 4 ports, ppps]\n" for hub, about in hubs.items())
        self.outputs = {
            "udevadm": socket and f"DEVPATH=/devices/usb/{socket}:1.0/tty\n",
            "uhubctl": listing,
            "cat": model,
        }

    def run(self, argv, **_options):
        return CommandResult(tuple(argv), 0, self.outputs.get(argv[0], ""), "", 0.0, self.name)


@pytest.mark.parametrize(
    ("model", "hub", "chip", "is_candidate"),
    [
        ("Raspberry Pi 4 Model B", "1-1.2", "0424:2514", True),
        ("Raspberry Pi 4 Model B", "1-1", "2109:3431", False),
        ("Raspberry Pi 3 Model B Plus", "1-1.1", "0424:2514", False),
        ("Raspberry Pi 3 Model B Plus", "1-1.1.2", "0424:2514", True),
        ("Raspberry Pi 5 Model B", "1-1", "0424:2514", True),
        ("", "1-1", "0424:9514", False),
    ],
)
def test_external_hub_may_have_the_chip_of_a_built_in_one(model, hub, chip, is_candidate):
    finder = HubFinder(ListingGateway(f"{hub}.3", {hub: f"{chip}, USB 2.00"}, model), None, {"b1": "/dev/b1"})
    assert finder.find_candidates() == ({"b1": HubPort(hub, 3)} if is_candidate else {})


@pytest.mark.parametrize(
    ("socket", "hubs", "expected"),
    [
        ("3-2.4", ["1-2", "3-2"], "3-2"),  # the old number now belongs to another hub
        ("", ["3-2", "4-2"], "3-2"),
        ("", ["3-2", "5-2"], "1-2"),  # no guess between two
        ("3-1.4", ["1-2", "3-1"], "1-2"),  # the board was moved
    ],
)
def test_hub_is_found_on_a_renumbered_bus(socket, hubs, expected):
    gateway = ListingGateway(socket, {hub: f"2109:2817, USB {3 if hub == '4-2' else 2}.10" for hub in hubs})
    assert hub_discovery.find_current_hub(gateway, "1-2", {4: "/dev/b1"}) == expected


@pytest.mark.parametrize(("tool", "package"), [("uhubctl", "uhubctl"), ("udevadm", "udev")])
def test_missing_package_is_named_instead_of_the_hub(tool, package):
    class BareGateway(UsbGateway):
        def run(self, argv, **options):
            not_found = CommandResult(tuple(argv), 127, "", f"{tool}: not found", 0.0, self.name)
            return not_found if argv[0] == tool else super().run(argv, **options)

    gateway = BareGateway({"/dev/b1": "1-1.2.1"})
    with pytest.raises(RigError, match=f"sudo apt install {package}$"):
        HubFinder(gateway, Sudo(gateway, lambda: ""), {"b1": "/dev/b1"}).find_candidates()
