"""A board that speaks MQTT and nothing else, as a process of the real MicroPython, for tests of the client."""

from __future__ import annotations

import json
import os
import queue
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

from brownout_virtual.bench.mishaps import find_libfaketime
from mqtt_helpers import TIMEOUT_S

FIRMWARE = Path(__file__).resolve().parent.parent.parent / "firmware"

# A board that answers on `out/...` what it is told on `in/...`, and prints what happens to it.
MQTT_CLIENT_PROGRAM = """
import json, select, sys, time
sys.path.insert(0, sys.argv[1])
from brownout_node.transport.mqtt import MqttClient

options = dict(port=1883, user="b1", password=None, keep_alive_s=10, tls=None)
options.update(json.loads(sys.argv[2]))
times = []

def on_message(topic, payload):
    if topic == "in/echo":
        client.publish("out/echo", payload, 1)
    elif topic == "in/flood":  # as much as the socket and the buffer take, and some
        for number in range(int(payload)):
            client.publish("out/flood", b"%06d" % number + bytes(500))
        print("flooded", client.dropped)
    elif topic == "in/window":
        print("window", [client.publish("out/window", b"%d" % number, 1) for number in range(10)])
    elif topic == "in/state":
        print("state", client.unacknowledged, client.skipped, client.attempts)
    else:
        print("message", topic, payload)

def on_connected():
    client.publish("up/b1", b"1", 1, True)
    print("connected", client.attempts)

def below(n):
    return time.ticks_us() % n

def starved_ms():  # how long this process had to wait for a processor, which is no fault of the client
    with open("/proc/self/schedstat") as file:
        return int(file.read().split()[1]) // 1000000

def main():
    poll = select.poll()
    error = None
    last, starved = time.ticks_ms(), starved_ms()
    for wait_ms in client.keep(poll):
        now, starved_now = time.ticks_ms(), starved_ms()
        took_ms = time.ticks_diff(now, last) - (starved_now - starved)
        if took_ms > 300:
            print("blocked", took_ms)
        if client.error is not error:
            error = client.error
            print("error", repr(error))
        poll.poll(min(wait_ms, 5) if client.unsent else wait_ms)
        last, starved = time.ticks_ms(), starved_ms()

topics = (("in/#", 1), ("zero", 0))
client = MqttClient(options, "b1", ("up/b1", b"0"), topics, on_message, lambda: None, on_connected, below)
main()
"""


class MqttBoardProcess:
    """A program as a process, and the lines that it prints. fake_start_time: its time, if not ours."""

    def __init__(
        self, micropython: str, directory: Path, program: str, argument: Any, fake_start_time: str | None = None
    ) -> None:
        script = directory / "board.py"
        script.write_text(program)
        self.lines: queue.Queue[str] = queue.Queue()
        environment = dict(os.environ)
        if fake_start_time:
            # Not the command `faketime`: it fails if a killed process with the same id has left its semaphore behind.
            environment |= {"LD_PRELOAD": str(find_libfaketime()), "FAKETIME": f"@{fake_start_time}"}
        self._process = subprocess.Popen(
            [micropython, "-X", "heapsize=200k", str(script), str(FIRMWARE), json.dumps(argument)],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._reader = threading.Thread(target=self._read_output, daemon=True)
        self._reader.start()

    def _read_output(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.lines.put(line.rstrip())

    def wait_for_line(self, prefix: str, timeout_s: float = TIMEOUT_S) -> str:
        """The next line that starts so; a traceback or a blocked loop on the way fails the test."""
        deadline = time.monotonic() + timeout_s
        skipped_lines = []
        while time.monotonic() < deadline:
            try:
                line = self.lines.get(timeout=max(0.001, deadline - time.monotonic()))
            except queue.Empty:
                break
            assert not line.startswith(("Traceback", "blocked")), [line, *list(self.lines.queue)]
            if line.startswith(prefix):
                return line
            skipped_lines.append(line)
        raise AssertionError(f"no line {prefix!r}, but {skipped_lines}")

    def count_wake_ups(self, duration_s: float) -> int:
        """How often it went to sleep in that time, as the kernel counts it."""

        def context_switch_count() -> int:
            status = Path(f"/proc/{self._process.pid}/status").read_text()
            return int(status.partition("\nvoluntary_ctxt_switches:")[2].split()[0])

        before = context_switch_count()
        time.sleep(duration_s)
        return context_switch_count() - before

    def count_open_files(self) -> int:
        return len(list(Path(f"/proc/{self._process.pid}/fd").iterdir()))

    def kill(self) -> None:
        self._process.kill()
        for name in ("sem.faketime_sem", "faketime_shm"):  # libfaketime removes them only at a normal exit
            Path(f"/dev/shm/{name}_{self._process.pid}").unlink(missing_ok=True)
        self._process.wait()
        self._reader.join(TIMEOUT_S)
