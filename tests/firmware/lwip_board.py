"""Runs a board's shell, port and MQTT client under the real MicroPython, in the virtual time of standins/lwip.py."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

ScriptRunner = Callable[..., str]
BOARD_PREAMBLE = """
import json, lwip, machine, CHIP
from lwip import Link
from network import WLAN
lwip.install()
from brownout_node import shell, startup
from brownout_node.ports import CHIP as port_module, unix
from brownout_node.storage.journal import format_genesis

class Port(port_module.Port):
    memory = None
    def flash_region(self):
        return unix.FileRegion("journal", 32)
    def watchdog(self, timeout_ms):
        return lambda: None

def boot(host="10.0.0.1", **changes):
    port = Port()
    format_genesis(port.flash_region(), 7, 1)
    roster = [[number, "b%d" % number, 1] for number in range(1, 6)]
    document = dict(cluster=7, board=1, bed="bed", seed=1, roster=roster, telemetry="mqtt", mqtt=dict(host=host))
    document["wifi"] = dict(ssid="bed", password="secret")
    document.update(changes)
    board = startup.load(document, port)
    startup.start(board)
    return board

def run(board, until_ms):  # returns the longest turn of the loop
    longest_ms = 0
    while Link.now_ms < until_ms:
        before_ms = Link.now_ms
        board.poll()
        longest_ms = max(longest_ms, Link.now_ms - before_ms)
    return longest_ms

def report(**results):
    print(json.dumps(results))
"""
IDLE_SETTINGS = "protocols=[], tick_ms=500, metrics_period_ms=60000"


def run_board_script(run_micropython: ScriptRunner, chip: str, script: str) -> tuple[list[str], dict[str, Any]]:
    """(console lines, what the script reports)"""
    *lines, results = run_micropython(BOARD_PREAMBLE.replace("CHIP", chip) + script, standins=True).splitlines()
    return lines, json.loads(results)
