"""A Nordic Power Profiler Kit II as a board's supply, through ppk2-api 0.9.2: https://pypi.org/project/ppk2-api

    [power.kit]
    driver = "ppk2"
    gateway = "east"          # run there: python3 -m venv ppk2; ppk2/bin/pip install ppk2-api
    device = "/dev/serial/by-id/usb-Nordic_Semiconductor_PPK2_C6D8EA1B2F4A-if01"
    volts = 3.3               # 0.8 to 5.0 V, in steps of a millivolt, 1 A at most
    python = "/home/pi/ppk2/bin/python"

The kit has one outlet. It cuts the power as soon as its port closes, so a process on the gateway keeps the
port open from the first `on` until a minute after the last `off`. `KillUserProcesses=yes` in logind.conf would kill
that process. Proves: the last command sent to the kit, the voltage setting it reports, and the current it measures.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ..contracts import Reading
from ..errors import RigError, UsageError

OPTIONS = ("volts", "python")
PROVES = "the last command sent to the kit, its voltage setting, and the measured current"
OUTLETS = range(1, 2)
NUMBERING = "only 1, since the kit has one output (ppk2-api's `toggle_DUT_power`)"
MIN_VOLTS, MAX_VOLTS = 0.8, 5.0  # outside this range, ppk2-api silently sets the nearest limit
HOLDER_SCRIPT_PATH = Path(__file__).parent.parent / "on_gateway" / "ppk2_holder.py"
# Sends a request to the process that holds the kit's port. If there is no such process, the output is off.
REQUEST_SCRIPT = """\
import os, socket, sys
place = "~/.brownout/ppk2-" + os.path.basename(os.path.realpath(sys.argv[1]))
with socket.socket(socket.AF_UNIX) as kit:
    try:
        kit.connect(os.path.expanduser(place))
    except (FileNotFoundError, ConnectionRefusedError):
        print('{"on": false, "samples": []}')
    else:
        kit.sendall(" ".join(sys.argv[2:]).encode())
        print(kit.makefile().read())
"""


class Ppk2:
    """Satisfies contracts.Adjustable."""

    advice = {
        "No module named 'ppk2_api'": "pip install ppk2-api for that Python, or name the one that has it as `python`",
        "Permission denied": "the user lacks permission: add it to the group `dialout`",
    }

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.volts = float(str(options.get("volts", 3.3)))
        _format_millivolts(self.volts)
        self.python = str(options.get("python", "python3"))

    def _request_command(self, *arguments: str) -> list[str]:
        return [self.python, "-c", REQUEST_SCRIPT, self.device, *arguments]

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        if not on:
            return [self._request_command("off")]
        start_holder = [self.python, "-c", HOLDER_SCRIPT_PATH.read_text(encoding="utf-8"), self.device]
        return [start_holder, self._request_command("on", _format_millivolts(self.volts))]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return [self._request_command("state")]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool]:
        return dict.fromkeys(numbers, bool(self._parse_reply_field(texts[0], "on")))

    def set(self, number: int, volts: float) -> list[str]:
        return self._request_command("set", _format_millivolts(volts))

    def measure(self, number: int) -> list[str]:
        return self._request_command("measure")

    def measured(self, text: str, number: int) -> Reading:
        if not self._parse_reply_field(text, "on"):
            return Reading(0.0, 0.0)
        return Reading(
            self._parse_reply_field(text, "millivolts") / 1e3, self._parse_reply_field(text, "microamperes") / 1e6
        )

    def record(self, number: int) -> list[str]:
        return self._request_command("samples")

    def recorded(self, text: str, number: int) -> list[tuple[float, Reading]]:
        samples = [
            (ago_ms / 1e3, Reading(millivolts / 1e3, microamperes / 1e6))
            for ago_ms, millivolts, microamperes in self._parse_reply_field(text, "samples")
        ]
        return samples if self._parse_reply_field(text, "on") else [*samples, (0.0, Reading(0.0, 0.0))]

    def _parse_reply_field(self, reply: str, name: str) -> Any:
        try:
            return json.loads(reply)[name]
        except (ValueError, KeyError, TypeError):
            raise RigError(f"ppk2 {self.device}: answered {reply.strip()[:200]!r}", definite=False) from None


def _format_millivolts(volts: float) -> str:
    if not MIN_VOLTS <= volts <= MAX_VOLTS:
        raise UsageError(f"power driver ppk2, volts: {volts:g}; the kit supplies {MIN_VOLTS} to {MAX_VOLTS} V")
    return str(round(volts * 1000))


DRIVER = Ppk2
