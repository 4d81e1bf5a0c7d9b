"""Records how a stock MicroPython image answers the probes of tests/chips, to which the tests hold simulated boards.

    python tools/probe_chips.py --image RPI_PICO.uf2                    an emulated Pico
    python tools/probe_chips.py --port /dev/ttyUSB0 --wifi NAME PASSWORD    an ESP32 or a Pico W

The board restarts several times, and must have no main.py. The probes leave no file on it.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

CHIPS_FOLDER = Path(__file__).resolve().parent.parent / "tests" / "chips"
PICO_FLASH_ADDRESS = 0x10000000
END_MARK = b"end of probes"
RESET = "import machine\nmachine.reset()\n"
RESTARTS = {
    "reset": RESET,
    "deep_sleep": "machine.deepsleep(100)\n",
    "watchdog": "machine.WDT(timeout=1000)\ntime.sleep(30)\n",
    "soft_reset": "machine.soft_reset()\n",
}
DESCRIBE = 'import os\nprint("\\nanswer", json.dumps(["image", list(os.uname())]))\n'
PROGRAM_TIMEOUT_S, RESTART_S, MAX_CONNECTION_ATTEMPTS = 300, 4, 20


def build_program(group: str, *, prefix: str = "", restart: str = RESET, wifi: Sequence[str] = ()) -> str:
    """A program that prints the answers of one file of probes, and then restarts the board."""
    sources = [(CHIPS_FOLDER / "probes" / f"{name}.py").read_text(encoding="utf-8") for name in ("prelude", group)]
    # A USB console needs a moment to send the last line.
    ending = f"WIFI = {tuple(wifi)!r}\nrun_probes({prefix or group + '.'!r})\ntime.sleep_ms(200)\n"
    return "".join([*sources, DESCRIBE, ending, restart])


def list_programs(wifi: Sequence[str] = (), *, sleeps: bool = True) -> list[str]:
    """One program for each boot, in order. wifi: the name and the password of a network, if the board has a radio."""
    programs = [build_program(group) for group in ("system", "timers", "threads")]
    if wifi:
        programs.append(build_program("network", wifi=wifi))
    # Each of the last programs reports on the restart with which the one before it has ended.
    prefix = "unprepared."
    for name, restart in RESTARTS.items():
        if name == "deep_sleep" and not sleeps:
            continue
        programs.append(build_program("resets", prefix=prefix, restart=f"prepare_restart()\n{restart}"))
        prefix = f"after_{name}."
    return [*programs, build_program("resets", prefix=prefix)]


def read_answers(lines: Iterable[str]) -> dict[str, Any]:
    """Probe -> its answer, from the lines of a console."""
    pairs = [json.loads(found[1]) for line in lines if (found := re.match(r"answer (\[.*\])", line))]
    return {name: answer for name, answer in pairs if not name.startswith("unprepared.")}


def open_emulated_pico(image: Path) -> Callable[[str], bytes]:
    """Returns a function that runs a program, and gives its output."""
    from brownout.hardware.flashing.uf2 import decode_uf2
    from brownout_chip.chip import Chip
    from brownout_chip.prompt import CTRL_D, Prompt

    chip = Chip()
    for address, data in decode_uf2(image.read_bytes(), image.name):
        chip.write_flash(address - PICO_FLASH_ADDRESS, data)
    chip.power_on()

    def run_program(source: str) -> bytes:
        restarted_ns = chip.now_ns + RESTART_S * 10**9
        while chip.now_ns < restarted_ns and not chip.halted:
            chip.run(restarted_ns)
        prompt = Prompt(chip, PROGRAM_TIMEOUT_S)
        prompt.enter()
        prompt.write(source.encode() + CTRL_D)
        return prompt.read_until(END_MARK)

    return run_program


class SerialBoard:
    """A board on a serial port. The port stays open if it can, since opening it resets many ESP32 boards."""

    def __init__(self, port: str) -> None:
        self._port = port
        self._transport: Any = None

    def run_program(self, source: str) -> bytes:
        self._enter_prompt()
        self._transport.exec_raw_no_follow(source)
        output = bytes(self._transport.read_until(1, END_MARK, timeout=PROGRAM_TIMEOUT_S))
        if END_MARK not in output:
            sys.exit(f"{self._port}: the probes did not end. The board printed:\n{output.decode(errors='replace')}")
        time.sleep(RESTART_S)
        return output

    def _enter_prompt(self) -> None:
        from mpremote.transport import TransportError
        from mpremote.transport_serial import SerialTransport

        for _ in range(MAX_CONNECTION_ATTEMPTS):
            try:
                self._transport = self._transport or SerialTransport(self._port)
                self._transport.enter_raw_repl(soft_reset=False)
                # A board that was still booting also answers the earlier attempts, so read all that and begin again.
                self._transport.read_until(0, END_MARK, timeout=1)
                self._transport.enter_raw_repl(soft_reset=False)
                return
            except OSError:  # a Pico's port disappears while it restarts
                self._transport = None
            except TransportError:  # it is still booting
                time.sleep(1)
        sys.exit(f"{self._port}: no MicroPython prompt answers there")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    board = parser.add_mutually_exclusive_group(required=True)
    board.add_argument("--image", type=Path, help="a stock image for the emulated Pico")
    board.add_argument("--port", help="a serial port, or a URL of pyserial")
    parser.add_argument("--wifi", nargs=2, default=(), metavar=("NAME", "PASSWORD"), help="also probe the network")
    parser.add_argument("--no-deep-sleep", action="store_true", help="for an emulator that would never wake up")
    options = parser.parse_args()
    if options.image and (options.wifi or not options.image.is_file()):
        parser.error("--image needs a UF2 file, and no --wifi, since the emulated Pico has no radio")
    run_program = open_emulated_pico(options.image) if options.image else SerialBoard(options.port).run_program

    answers: dict[str, Any] = {}
    for source in list_programs(options.wifi, sleeps=not options.no_deep_sleep):
        answers |= read_answers(run_program(source).decode(errors="replace").splitlines())
        print(f"{len(answers) - 1} answers so far", file=sys.stderr)
    path = CHIPS_FOLDER / "answers" / f"{answers['image'][0]}.json"
    lines = [f" {json.dumps(name)}: {json.dumps(answer)}" for name, answer in answers.items()]
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")
    print(f"wrote {path}; `git diff` shows what has changed, and `pytest -m '' tests/chips` what the model lacks")


if __name__ == "__main__":
    main()
