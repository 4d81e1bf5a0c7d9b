"""UDP, TCP and ESP-NOW between virtual boards, under the link rules that faults set, and the step of a wall clock."""

from __future__ import annotations

import errno

import pytest
from brownout.config.faults.kinds import YEAR_MS
from brownout.config.faults.planned import PlannedFault, link_rules
from brownout.subjects.own_firmware.boards.radio.links import assign_addresses, find_offered_names
from brownout.subjects.own_firmware.lab.switches import ObservedLink
from cli_runner import run_brownout_json
from outage_script import OutageScript
from program_boards import OBEY, run_program
from slow_host import findings_by_check

pytestmark = [pytest.mark.rest, pytest.mark.system]

ESP32_ETIMEDOUT = 116
PROGRAM = """
import asyncio, espnow
NAMES = {"192.168.1.7": "b1", "192.168.1.101": "b2", "192.168.1.102": "b3"}
ALL, GROUP, kept = b"\\xff" * 6, bytes([239, 1, 2, 3, 0, 0, 0, 0]), {}
access_point = network.WLAN(network.AP_IF)
join()
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind(("0.0.0.0", 5000))
udp.setblocking(False)
server = socket.socket()
server.bind(("0.0.0.0", 80))
server.listen()
e = espnow.ESPNow()
e.config(rxbuf=9000), e.active(True), e.add_peer(ALL)
def shout(address="255.255.255.255", count=1):
    "Returns once the lab has handled all of it, which it does in order."
    for _ in range(count):
        e.send(ALL, "now"), error_of(udp.sendto, "udp", (address, 5000))
    if not error_of(udp.sendto, "", ("127.0.0.1", 5000)) and wlan.isconnected():
        wait_for(lambda: receive() == "127.0.0.1")
def receive():
    try:
        data, (address, port) = udp.recvfrom(99)
    except OSError:
        return None
    kept.setdefault("udp", []).extend([NAMES.get(address, address)] if data else [])
    return address
def heard():
    while receive():
        pass
    return kept.pop("udp", []), len([e.recv() for _ in range(99) if e.any()])
def call(address, port=80, timeout_s=None):
    kept["tcp"] = link = socket.socket()
    link.settimeout(timeout_s)
    link.connect((address, port))
def answer():
    kept["tcp"], address = server.accept()
    return address[0]
def names():
    return [entry[0] for entry in wlan.scan()]
"""
NAMES = ("b1", "b2", "b3")
BOTH, NEITHER = [["b1"], 1], [[], 0]


class Cluster:
    def __init__(self, boards):
        self.b1, self.b2, self.b3 = self.boards = boards
        self.lab = self.b1.lab
        self.switches = self.lab.open_switches()
        self.link = ObservedLink(
            self.switches.link, OutageScript(3).observer, NAMES, by_address=False, has_direct_links=True
        )

    def apply(self, kind, *boards, **parameters):
        self.link.apply(link_rules(PlannedFault("f", kind, 0, 1, boards, parameters=parameters), boards, NAMES))

    def count_matches(self):
        return {(count.source, count.target): count.matched for count in self.link.counts() if count.matched}

    def hear_shout(self, arguments=""):
        self.b1.ask(f"shout({arguments})")
        return [board.ask("heard()") for board in self.boards]


@pytest.fixture(scope="module")
def running_cluster(tmp_path_factory):
    identities = {"b1": {"address": "192.168.1.7", "mac": "24:0a:c4:00:00:01"}}
    with run_program(tmp_path_factory.mktemp("air"), PROGRAM + OBEY, *NAMES, identities=identities) as boards:
        cluster = Cluster(boards)
        yield cluster
        cluster.switches.gateway.close()


@pytest.fixture
def cluster(running_cluster):
    running_cluster.link.clear()
    for board in running_cluster.boards:
        assert board.ask("wait_for(wlan.isconnected), heard()")[0] is None
    return running_cluster


def test_boards_have_the_chosen_identity_and_others_a_free_one_beside_it(cluster):
    identity = "wlan.ifconfig()[0], wlan.config('mac'), machine.unique_id()"
    assert cluster.b1.ask(identity) == ["192.168.1.7", "240ac4000001", "240ac4000001"]
    assert cluster.b2.ask(identity) == ["192.168.1.101", "02b0b0b00002", "02b0b0b00002"]
    assert len({*assign_addresses(list(map(str, range(200))), {"7": "10.0.0.102"}).values()}) == 200


def test_udp_has_unicast_broadcast_and_multicast(cluster):
    assert cluster.hear_shout() == cluster.hear_shout("'192.168.1.255'") == [NEITHER, BOTH, BOTH]
    assert cluster.hear_shout("'192.168.1.102'") == [NEITHER, [[], 1], BOTH]
    cluster.b2.ask("udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, GROUP), shout('127.0.0.1')")
    cluster.b1.ask("heard()"), cluster.b2.ask("heard()"), cluster.b3.ask("heard()")
    assert cluster.hear_shout("'239.1.2.3'") == [NEITHER, BOTH, [[], 1]]
    assert cluster.hear_shout("'192.168.1.9'") == [NEITHER, [[], 1], [[], 1]]
    state = cluster.lab.labctl_json("status")["state"]
    assert state["radio"]["unknown_peers"] == ["192.168.1.9"]
    assert {"ESP-NOW", "UDP"} <= {*state["radio"]["direct_links"]} and "UDP" not in state["boards"]["b1"]["stand_ins"]


@pytest.mark.parametrize(
    ("kind", "boards", "parameters", "at_b2", "matches"),
    [
        ("split", (), {"cuts": [[["b1", "b3"], ["b2"]], [["b2"], ["b1", "b3"]]]}, NEITHER, {("b1", "b2"): 2}),
        ("one_way", (), {"from": ["b1"], "to": ["b2"]}, NEITHER, {("b1", "b2"): 2}),
        ("one_way", (), {"from": ["b2"], "to": ["b1"]}, BOTH, {}),
        ("isolate", ("b2",), {}, NEITHER, {("b2", "host"): 2}),
        ("isolate", ("b2",), {"way": "no internet"}, BOTH, {}),
        ("roaming", ("b2",), {}, [[], 1], {("b2", "host"): 1}),
        ("loss", ("b2",), {"percent": 100}, NEITHER, {("b1", "b2"): 2}),
    ],
)
def test_fault_acts_on_the_links_that_it_should_and_counts(cluster, kind, boards, parameters, at_b2, matches):
    cluster.apply(kind, *boards, **parameters)
    assert cluster.hear_shout() == [NEITHER, at_b2, BOTH]
    assert cluster.count_matches() == matches


def test_loss_drops_as_many_as_it_counts(cluster):
    cluster.apply("loss", "b1", percent=50)
    rounds = [cluster.hear_shout("count=5") for _ in range(4)]  # a socket keeps only a few datagrams
    for index, name in enumerate(NAMES[1:], 1):
        heard_count = sum(len(heard[index][0]) + heard[index][1] for heard in rounds)
        assert 8 < 40 - heard_count == cluster.count_matches()["b1", name] < 32


def test_delay_holds_a_message_back(cluster):
    cluster.apply("delay", "b2", ms=300)
    clock = "__import__('stock').host_time.ticks_ms()"
    sent_ms = cluster.b1.ask(f"{clock}, e.send(ALL, 'x')")[0]
    assert cluster.b2.ask(f"e.recv(), {clock}")[1] >= sent_ms + 299


def test_frame_that_arrives_is_not_acknowledged_against_a_one_way_cut(cluster):
    cluster.apply("one_way", **{"from": ["b1"], "to": ["b2"]})
    assert cluster.b2.ask("[e.add_peer(mac) or e.send(mac, 'x') for mac in [bytes.fromhex('240ac4000001')]]") == [False]
    assert cluster.b1.ask("heard()") == [[], 1]


def test_tcp_waits_out_a_partition_and_is_reset_by_a_restarted_board(cluster):
    b1, b2, b3 = cluster.boards
    assert b2.ask("call('192.168.1.102', 81)") == errno.ECONNRESET
    assert [b2.ask("call('192.168.1.102'), kept['tcp'].write('early')"), b3.ask("answer()")] == [
        [None, 5],
        "192.168.1.101",
    ]
    assert b3.ask("kept['tcp'].read(5), kept['tcp'].settimeout(0.2)") == ["early", None]
    cluster.apply("split", cuts=[[["b1", "b2"], ["b3"]], [["b3"], ["b1", "b2"]]])
    assert b2.ask("kept['tcp'].write('late')") == 4
    assert b3.ask("kept['tcp'].read(4)") == b1.ask("call('192.168.1.102', 80, 0.2)") == ESP32_ETIMEDOUT
    b1.ask("kept['tcp'].close()")
    cluster.link.clear()
    assert b3.ask("kept['tcp'].settimeout(None), kept['tcp'].read(4)") == [None, "late"]
    b3.switch("off")
    assert b2.ask("kept['tcp'].write('lost'), kept['tcp'].settimeout(0.2), kept['tcp'].read(1)") == ESP32_ETIMEDOUT
    b3.switch("on")
    assert b2.ask("kept['tcp'].settimeout(None), kept['tcp'].read(1)") == errno.ECONNRESET


def test_asyncio_connects_only_once_the_other_board_answers(cluster):
    connect = "asyncio.run(asyncio.wait_for(asyncio.open_connection('192.168.1.101', 80), {})) and 'connected'"
    assert [cluster.b1.ask(connect.format(60)), cluster.b2.ask("answer()")] == ["connected", "192.168.1.7"]
    cluster.apply("isolate", "b2")
    assert cluster.b1.ask(connect.format(0.2)) == []  # a TimeoutError has no arguments


def test_jump_steps_the_date_until_the_next_power_cut_and_leaves_the_ticks(cluster):
    board, conditions = cluster.b3, cluster.switches.conditions
    board.ask("machine.RTC().datetime((2030, 6, 1, 0, 0, 0, 0, 0))")
    for years, year in ((-7, 2023), (20, 2043)):
        conditions.clock(["b3"], ppm=0, ms=years * YEAR_MS)
        assert board.ask("time.localtime()[0], time.ticks_ms() < 3600000") == [year, True]
    board.switch("off")
    board.switch("on")
    assert board.ask("time.localtime()[:3]") == [2000, 1, 1]


@pytest.mark.long
def test_board_can_be_the_access_point_of_others(tmp_path):
    with run_program(tmp_path, PROGRAM + OBEY, *NAMES) as boards:
        cluster = Cluster(boards)
        hub, b2, b3 = boards
        hub.ask("wlan.active(False), access_point.active(True), access_point.config(essid='own' + ' net')")
        assert b2.ask("names()")[-1] == "own net"
        assert b2.ask("wlan.connect('own net'), wait_for(wlan.isconnected), wlan.ifconfig()")[2][::2] == [
            "192.168.4.2",
            "192.168.4.1",
        ]
        b2.ask("shout()")
        assert [hub.ask("heard()"), b3.ask("heard()")] == [[["192.168.4.2"], 1], [[], 1]]
        assert b2.ask("socket.getaddrinfo('broker.example', 1883)") == -202
        cluster.apply("split", cuts=[[["b1"], ["b2"]], [["b2"], ["b1"]]])
        assert b2.ask("'own net' in names(), wait_for(lambda: not wlan.isconnected())") == [False, None]
        assert cluster.count_matches() == {("b1", "b2"): 1, ("b2", "b1"): 1}
        cluster.link.clear()
        b2.ask("wait_for(wlan.isconnected)")
        hub.switch("off")
        assert b2.ask("wait_for(lambda: not wlan.isconnected())") is None
        cluster.switches.gateway.close()


def test_names_of_a_projects_own_networks_are_found_in_its_source():
    source = "NET = 'mesh'\nap.config(channel=6, essid=config.NET)\nap.config(ssid='other')\nsta.connect('home')"
    assert find_offered_names(source) == {"mesh", "other"}
    assert find_offered_names(source + "\nimport umqtt") == set()


def test_binding_a_socket_does_not_join_for_a_program_that_will(tmp_path):
    with run_program(tmp_path, "socket.socket().bind(('', 80))\nsay(wlan.status() == network.STAT_IDLE)") as (board,):
        assert board.next_said() == [True]


QUIET_CAMPAIGN = """
fault = [{ kind = "roaming", at_s = 0.5, for_s = 1 }, { kind = "split", shape = "halves", at_s = 2, for_s = 2 }]
campaign = { name = "quiet", duration_s = 5, boards = 2 }
checks = { converge_within_s = 2 }
[under_test]
program = "main.py"
works = { running = true }
every_s = 2
state = { expression = "colour" }
inputs = [{ each_fault = true, pin = 0 }]
boards.b2.mac = "24:0a:c4:00:00:02"
"""
QUIET_PROGRAM = """
import espnow, machine, network
network.WLAN().active(True)
e, colour, PEER = espnow.ESPNow(), 0, bytes.fromhex("240ac4000002")
e.active(True), e.add_peer(PEER)
def press(_pin):
    global colour
    colour += 1
    e.send(PEER, str(colour))
machine.Pin(0, machine.Pin.IN).irq(press, machine.Pin.IRQ_FALLING)
for _, text in e:
    colour = int(text)
"""


@pytest.mark.long
def test_quiet_program_is_judged_by_its_state_and_espnow_outlasts_the_access_point(tmp_path):
    (tmp_path / "main.py").write_text(QUIET_PROGRAM)
    (tmp_path / "quiet.toml").write_text(QUIET_CAMPAIGN)
    document = run_brownout_json(tmp_path, "run", "quiet.toml", "--rig", "virtual", allowed_codes=(1,))
    findings = findings_by_check(document["checks"])
    assert list(findings) == ["agreement"], findings
    assert findings["agreement"][0].startswith('b2 still shows "1"') and 'b1 shows "2"' in findings["agreement"][0]
