"""Wi-Fi of both chips, on a stand-in that raises as their drivers do, under the real MicroPython."""

from __future__ import annotations

import pytest
from brownout.hardware.flashing.flash_program import ENABLE_RADIO_CODE, LIST_FILES_CODE

PREAMBLE_TEMPLATE = """
import asyncio
import {name}
from brownout_node.ports.{name} import Port
from brownout_node.core.config import Config
from network import WLAN, hostname

port = Port()
port.join_within_ms = 1000

def config(**changes):
    document = dict(cluster=1, board=1, bed="bed", seed=1, roster=[[1, "b1", 1]], mqtt={{"host": "10.0.0.1"}})
    document.update(changes)
    return Config(document)

def join(**wifi):
    try:
        asyncio.run(port.connect_network(config(wifi=dict(ssid="bed", **wifi))))
        return "joined"
    except OSError as error:
        return error
"""
ESP32_PREAMBLE, RP2_PREAMBLE = PREAMBLE_TEMPLATE.format(name="esp32"), PREAMBLE_TEMPLATE.format(name="rp2")
ON_BOTH_CHIPS = pytest.mark.parametrize("preamble", [ESP32_PREAMBLE, RP2_PREAMBLE], ids=["esp32", "rp2"])


@ON_BOTH_CHIPS
def test_join_sets_hostname_address_and_power_mode(run_micropython, preamble):
    output = run_micropython(
        preamble + "print(join(password='secret', address='10.0.0.11/20'))\n"
        "print(WLAN.log, WLAN().ifconfig()[:3], hostname())\n"
        "print(join(password='secret'), len(WLAN.log))\n",
        standins=True,
    )
    power_mode = 0 if preamble == ESP32_PREAMBLE else 16
    assert output.splitlines() == [
        "joined",
        f"[{{'pm': {power_mode}}}, 'connect bed'] ('10.0.0.11', '255.255.240.0', '10.0.0.11') b1",
        "joined 2",
    ]


@ON_BOTH_CHIPS
def test_txpower_is_set_before_joining(run_micropython, preamble):
    output = run_micropython(preamble + "print(join(password='secret', txpower=8.5), WLAN.log[1:])", standins=True)
    assert output.strip() == "joined [{'txpower': 8.5}, 'connect bed']"


DIVIDE_MEMORY_SCRIPT = """
import socket, _thread
from brownout_node.ports import esp_memory

class Socket:
    open = 0
    def __init__(self, *_):
        if Socket.open == MOST:
            raise OSError(23)
        Socket.open += 1
    def close(self):
        Socket.open -= 1

class Sockets:
    AF_INET = SOCK_DGRAM = 2
    socket = Socket

esp_memory.socket = Sockets
left = [40000, 34500, 28000, 20500, 12000]
import esp32
esp32.idf_heap_info = lambda _: [(0, 0, 0, 0), (0, 0, left.pop(0), 0)]
print(len(esp_memory.divide()), Socket.open, _thread.stack_size())
"""


@pytest.mark.parametrize(("max_sockets", "open_sockets"), [(10, 4), (4, 4), (3, 1), (2, 0)])
def test_esp32_memory_split_spares_two_sockets(run_micropython, max_sockets, open_sockets):
    """Some images have few sockets; the size of threads is as it was."""
    default_stack_size = run_micropython("import _thread\nprint(_thread.stack_size())\n")
    output = run_micropython(DIVIDE_MEMORY_SCRIPT.replace("MOST", str(max_sockets)), standins=True)
    assert output.split() == [str(open_sockets), str(open_sockets), default_stack_size.strip()]


def test_esp32_leaves_reconnect_to_driver(run_micropython):
    output = run_micropython(
        ESP32_PREAMBLE + "join(password='secret')\nWLAN().drop()\nprint(join(password='secret'), WLAN.log)\n",
        standins=True,
    )
    assert output == "joined [{'pm': 0}, 'connect bed']\n"


def test_rp2_rejoins_after_losing_access_point(run_micropython):
    output = run_micropython(
        RP2_PREAMBLE + "join(password='secret')\nWLAN().drop()\nprint(join(password='secret'), WLAN.log[2:])\n",
        standins=True,
    )
    assert output == "joined [{'pm': 16}, 'connect bed']\n"


@pytest.mark.rest
@ON_BOTH_CHIPS
def test_rejected_join_is_reported_and_retried(run_micropython, preamble):
    output = run_micropython(
        preamble + "print(join(password='wrong'))\n"
        "WLAN.password = None\nprint(join(password='secret'))\n"
        "WLAN.password = 'secret'\nprint(join(password='secret'))\n",
        standins=True,
    )
    error_line = f"Wi-Fi: status {201 if preamble == ESP32_PREAMBLE else -2}, no address yet"
    assert output.splitlines() == [error_line, error_line, "joined"]


def test_stale_join_from_soft_reset_is_replaced(run_micropython):
    output = run_micropython(
        ESP32_PREAMBLE + "WLAN().active(True)\nWLAN().connect('other', 'wrong')\n"
        "print(join(password='secret'))\nprint(join(password='secret'))\n",
        standins=True,
    )
    assert output.splitlines() == ["Wi-Fi: status 201, Wifi Internal State Error", "joined"]


def test_driver_starts_early_and_reports_failure_later(run_micropython):
    output = run_micropython(
        ESP32_PREAMBLE + "port.prepare(dict(wifi=None))\nprint(WLAN().active())\n"
        "port.prepare(dict(wifi=dict(ssid='bed')))\nprint(WLAN().active())\n"
        "WLAN.memory = False\nport.prepare(dict(wifi=dict(ssid='bed')))\nprint(join(password='secret'))\n",
        standins=True,
    )
    assert output.splitlines() == ["False", "True", "WiFi Out of Memory"]


def test_esp32_reports_exhausted_system_memory(run_micropython):
    """Its radio stays associated, and no packet comes or goes."""
    output = run_micropython(
        ESP32_PREAMBLE + "print(join(password='secret'))\nesp32.regions = [(79912, 1400, 1400, 1400)]\n"
        "print(join(password='secret').errno)\n",
        standins=True,
    )
    assert output.splitlines() == ["joined", "12"]


FAILING_POLL_SCRIPT = """
from brownout_node.shell import Shell

class Silent(Shell):
    link = mqtt = None
    def __init__(self):
        self.port, self.node = port, self
    def poll(self):
        raise OSError(5)
    def start(self, *_):
        pass
    emit = run_step = _flush_telemetry = start

try:
    Silent().run()
except OSError as error:
    print(error)
"""


@pytest.mark.parametrize(
    ("free_bytes", "largest_block_bytes", "min_free_bytes", "error"),
    [
        (1400, 1400, 1400, "no memory for Wi-Fi: 1400 bytes left"),
        (9000, 1400, 9000, "no memory for Wi-Fi: 9000 bytes left"),
        (40000, 40000, 300, "no memory for Wi-Fi: 300 bytes left"),
        (40000, 40000, 30000, "[Errno 5] EIO"),
    ],
    ids=["short", "fragmented", "freed since", "never short"],
)
def test_poll_failure_reports_lack_of_memory(run_micropython, free_bytes, largest_block_bytes, min_free_bytes, error):
    regions = f"esp32.regions = [(79912, {free_bytes}, {largest_block_bytes}, {min_free_bytes})]"
    assert run_micropython(ESP32_PREAMBLE + regions + FAILING_POLL_SCRIPT, standins=True).strip() == error


@ON_BOTH_CHIPS
def test_open_network_is_joined_without_password(run_micropython, preamble):
    output = run_micropython(
        preamble + "WLAN.password = ''\nprint(join())\nWLAN().disconnect()\nprint(join(password='secret'))\n",
        standins=True,
    )
    assert output.splitlines()[0] == "joined"
    assert "no address yet" in output.splitlines()[1]


@ON_BOTH_CHIPS
def test_radio_stays_off_without_wifi_settings(run_micropython, preamble):
    output = run_micropython(
        preamble + "port.prepare({})\nasyncio.run(port.connect_network(config()))\nprint(WLAN.log, WLAN().active())\n",
        standins=True,
    )
    assert output == "[] False\n"


def test_flasher_measures_esp32_memory_with_radio_on(run_micropython):
    """Without it the chip has 44 KiB to offer that its firmware will not find."""
    output = run_micropython(
        ENABLE_RADIO_CODE + LIST_FILES_CODE + "from network import WLAN\nprint(WLAN().active(), _about()[0])\n",
        standins=True,
    )
    assert output.split()[0] == "True"
    assert output.split()[4:] == ["0", "0", "35712", "35512"]
