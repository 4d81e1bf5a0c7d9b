"""Keeps the port of a Nordic Power Profiler Kit II open, so that its board keeps its power between two commands.

    python3 ppk2_holder.py PORT            starts a background process that holds the port, unless one is running

The kit switches its output off half a second after its port closes. A background process therefore keeps it open, and
accepts one-line commands on a socket in ~/.brownout. It answers each with a line of JSON:

    on MILLIVOLTS    set MILLIVOLTS    off    state    measure    samples

It exits a minute after `off`. Runs on gateways, with Python 3.9 and ppk2-api; must not import anything from Brownout.
"""

from __future__ import annotations

import collections
import contextlib
import json
import os
import select
import socket
import sys
import time
from typing import Any

STRIDE = 47  # only every 47th sample is used: all 100,000 per second would keep a Raspberry Pi busy
NEIGHBOURS = 3  # preceding samples that affect a sample just after a change of range
RANGE_AT = 14  # the lowest bit of a sample's range field
MEAN_S = 0.02  # the period over which samples are averaged
MOST_MEANS = 3000  # averages that are kept until they are fetched
STAYS_S = 60.0  # how long the process lives on with the output off
TRIES = 5  # attempts to read the kit's settings
ENDS_WITHIN_S = 1.0  # how long to wait for the kit to stop streaming
QUIET_S = 0.05  # the stream has ended after this long without a byte
ASKS_WITHIN_S = 5.0  # how long a client may take to send its command, which is slow on a busy machine


class Kit:
    """The kit at a port, used as a board's power supply. Raises OSError if the kit is gone."""

    def __init__(self, port: str) -> None:
        from ppk2_api.ppk2_api import PPK2_API

        self.api = PPK2_API(port, timeout=1, write_timeout=1, exclusive=True)
        self.api.modifiers["VDD"] = None  # ppk2-api stores the kit's values only for keys that are already in this dict
        self.on = False
        self.ends = time.monotonic() + STAYS_S
        self.means: collections.deque[tuple[float, int, float]] = collections.deque(maxlen=MOST_MEANS)  # when, mV, uA
        self._sum, self._count, self._began = 0.0, 0, 0.0
        self._rest, self._skip = b"", 0
        self.millivolts()
        self.api.use_source_meter()

    def millivolts(self) -> int:
        """Returns the voltage setting that the kit reports. Stops the stream, since the kit answers only then."""
        for _ in range(TRIES):
            self.api.stop_measuring()  # a killed process may have left it streaming
            until_s = time.monotonic() + ENDS_WITHIN_S
            while select.select([self.api.ser.fileno()], [], [], QUIET_S)[0] and time.monotonic() < until_s:
                self.api.get_data()
            self._rest, self._skip = b"", 0
            with contextlib.suppress(UnicodeDecodeError):  # the end of the stream came before the answer
                if self.api.get_modifiers():
                    return int(self.api.modifiers["VDD"])
        raise OSError("the kit does not report its calibration; is this the first of its two ports?")

    def take(self) -> None:
        """Reads the available samples, and averages them."""
        data = self._rest + self.api.get_data()
        samples = memoryview(data[: len(data) // 4 * 4]).cast("I")
        while self._skip < len(samples):
            self._add(samples[max(0, self._skip - NEIGHBOURS) : self._skip + 1])
            self._skip += STRIDE
        done = max(0, min(self._skip - NEIGHBOURS, len(samples)))
        self._rest = data[4 * done :]
        self._skip -= done
        now = time.monotonic()
        if self._count and now - self._began >= MEAN_S:
            self.means.append((now, self.api.current_vdd, self._sum / self._count))
            self._sum, self._count, self._began = 0.0, 0, now

    def _add(self, samples: memoryview) -> None:
        """Adds the last of these consecutive samples to the average.

        After a change of range, ppk2-api smooths samples with the preceding ones. It must be given the immediately
        preceding ones, or a short burst would be smoothed down to the sleep current around it.
        """
        if len({sample >> RANGE_AT & 7 for sample in samples}) == 1:
            samples = samples[-1:]  # nothing to smooth
        self.api.prev_range = self.api.rolling_avg = self.api.rolling_avg4 = None
        self.api.after_spike = 0
        currents = self.api.get_samples(samples.tobytes())
        currents = currents[0] if isinstance(currents, tuple) else currents  # a tuple also holds the digital inputs
        if currents:
            self._sum += currents[-1]
            self._count += 1

    def do(self, action: str, *words: str) -> dict[str, Any]:
        """Executes one command, and returns its answer."""
        if action in ("on", "set"):
            self.api.set_source_voltage(int(words[0]))
        if action in ("on", "off"):
            self.means.append((time.monotonic(), 0, 0.0))  # no current flows before `on` or after `off`
            self.api.toggle_DUT_power(action.upper())
            self.on = action == "on"
            self.ends = time.monotonic() + STAYS_S
            if self.on:
                self.api.start_measuring()
            else:
                self.api.stop_measuring()
        said: dict[str, Any] = {"on": self.on, "millivolts": self.api.current_vdd}
        if action == "samples":
            now = time.monotonic()
            said["samples"] = [[round(1000 * (now - at)), mv, round(ua, 3)] for at, mv, ua in self.means]
            self.means.clear()
        if action in ("set", "measure"):
            said["microamperes"] = round(self.means[-1][2], 3) if self.on and self.means else 0.0
        if action == "measure":
            said["millivolts"] = self.millivolts()
            if self.on:
                self.api.start_measuring()
        return said


def place(port: str) -> str:
    """The socket of the process that holds this port."""
    return os.path.expanduser("~/.brownout/ppk2-" + os.path.basename(os.path.realpath(port)))


def serve(kit: Kit, listening: socket.socket) -> None:
    while kit.on or time.monotonic() < kit.ends:
        ready = select.select([listening, kit.api.ser.fileno()], [], [], 1.0)[0]
        if kit.api.ser.fileno() in ready:
            kit.take()
        if listening in ready:
            with contextlib.suppress(ConnectionError, socket.timeout), listening.accept()[0] as client:
                client.settimeout(ASKS_WITHIN_S)
                if words := client.recv(200).decode("ascii", "replace").split():
                    client.sendall(json.dumps(_answer(kit, words)).encode() + b"\n")


def _answer(kit: Kit, words: list[str]) -> dict[str, Any]:
    try:
        return kit.do(*words)
    except (ValueError, TypeError, IndexError) as error:
        return {"error": str(error)}


def hold(port: str, told: int) -> None:
    """Becomes the background process. told: a pipe that receives any error, and is closed once the kit is ready."""
    os.setsid()
    nowhere = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nowhere, stream)
    path = place(port)
    try:
        kit = Kit(port)
        os.umask(0o077)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        if os.path.exists(path):
            os.remove(path)
        listening = socket.socket(socket.AF_UNIX)
        listening.bind(path)
        listening.listen()
    except Exception as error:
        os.write(told, f"{port}: {type(error).__name__}: {error}\n".encode())
        return
    os.close(told)
    try:
        serve(kit, listening)
    finally:
        os.remove(path)


def main(port: str) -> str:
    """Starts the background process if necessary. Returns an error message, or an empty string on success."""
    with socket.socket(socket.AF_UNIX) as probe:
        if probe.connect_ex(place(port)) == 0:
            return ""
    reading, writing = os.pipe()
    if os.fork() == 0:
        try:
            os.close(reading)
            hold(port, writing)
        finally:
            os._exit(0)  # on a normal exit, ppk2-api would restart the kit
    os.close(writing)
    with os.fdopen(reading, encoding="utf-8") as told:
        return told.read()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]).strip() or 0)
