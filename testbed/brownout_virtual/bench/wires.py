"""Stand-ins for what a bench's builder sets up: systemctl for the broker's unit, and a jig on each board's pins.

boardjig represents a bench's custom wiring (a reset pin, a trigger on the flash bus, a switch in the USB cable); rig
files name it in `command` templates. Must not switch power.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping, Sequence

from brownout.labs.bench.broker import OWN_UNIT
from brownout.labs.components.broker import Broker
from brownout.labs.components.chip import Chip
from brownout.labs.components.process import CommandError

from .servers import UNIT
from .standins import Answer

MAX_STARTS, START_LIMIT_INTERVAL_S = 5, 10.0  # systemd's default start limit
UNIT_NAMES = (OWN_UNIT, UNIT)
SIGNALS = ("SIGKILL", "KILL", "SIGSTOP", "STOP", "SIGCONT", "CONT")


async def unit(broker: Broker, words: Sequence[str], starts: list[float] | None = None) -> Answer:
    """systemctl kill -s SIGNAL UNIT | start | reset-failed | show -p MainPID -p ActiveState UNIT

    starts: the times of starts since the last reset-failed. systemd's limit also applies to manual starts.
    """
    starts = [] if starts is None else starts
    words = [arg for arg in words if arg not in ("--no-pager", "--")]
    if not words or words[-1].removesuffix(".service") not in UNIT_NAMES:
        return 5, f"Unit {words[-1] if words else ''} not found.\n"
    verb, options = words[0], words[1:-1]
    if verb == "reset-failed":
        starts.clear()
        return 0, ""
    if verb == "start":
        if (await broker.state())["pid"] is None:
            now = time.monotonic()
            if sum(now - started_s < START_LIMIT_INTERVAL_S for started_s in starts) >= MAX_STARTS:
                return 1, f"Job for {words[-1]} failed because start of the service was attempted too often.\n"
            starts.append(now)
        await broker.start()
        return 0, ""
    if verb == "kill":
        signal = options[1] if len(options) == 2 and options[0] in ("-s", "--signal") else ""
        if signal not in SIGNALS:
            return 1, f"Failed to parse signal string {signal}.\n"
        if signal.endswith("KILL"):
            broker.kill()
        elif signal.endswith("STOP"):
            await broker.stall()
        else:
            await broker.start()
        return 0, ""
    if verb == "show":
        state = await broker.state()
        active_state = "active" if state["pid"] is not None else "failed"
        values = {"MainPID": str(state["pid"] or 0), "ActiveState": active_state}
        names = [name for option, name in zip(options[::2], options[1::2], strict=False) if option == "-p"]
        return 0, "".join(f"{name}={values.get(name, '')}\n" for name in names)
    return 1, f"Unknown command verb {verb}.\n"


class Jig:
    """boardjig reset|unplug|plug|plugged|wipe|flash BOARD..., boardjig arm BOARD OPERATION BYTE"""

    def __init__(self, chips: Mapping[str, Chip]) -> None:
        self._chips = chips

    def run(self, words: Sequence[str]) -> Answer:
        action, names = (words[0], words[1:]) if words else ("", ())
        if action == "arm":
            if len(words) != 4 or not (words[2].isdigit() and words[3].isdigit()):
                raise CommandError("arm takes BOARD OPERATION BYTE")
            self._require_chip(words[1]).arm_cut(int(words[2]), int(words[3]))
            return 0, ""
        if not names or action not in ("reset", "unplug", "plug", "plugged", "wipe", "flash"):
            raise CommandError("allowed: reset, unplug, plug, plugged, wipe, flash BOARD; arm BOARD OPERATION BYTE")
        chips = [self._require_chip(name) for name in names]
        for chip in chips:
            self._apply_action(action, chip)
        if action == "plugged":
            return 0, json.dumps({chip.name: chip.cable.plugged for chip in chips}) + "\n"
        if action == "flash":
            return 0, json.dumps({chip.name: chip.state() for chip in chips}) + "\n"
        return 0, ""

    @staticmethod
    def _apply_action(action: str, chip: Chip) -> None:
        if action == "reset":
            if chip.on:  # resetting an unpowered board is allowed, and does nothing
                chip.reset()
        elif action == "unplug":
            chip.cable.unplug()
        elif action == "plug":
            chip.cable.plug()
        elif action == "wipe":
            chip.wipe_journal()

    def _require_chip(self, name: str) -> Chip:
        if name not in self._chips:
            raise CommandError(f"no board {name!r}; there are: {', '.join(self._chips)}")
        return self._chips[name]
