"""The console of a judged board loses nothing to a slow host, says what it does lose, and keeps boots apart."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest
from brownout.history.consoles import notices
from brownout.history.consoles.lines import ConsoleLineReader, PartialLine
from brownout.labs.components.console_cable import ConsoleCable
from brownout.on_gateway import board_agent


class CableHarness:
    """A cable, with the test as both the board and the host."""

    def __init__(self, port: Path, host_timeout_s: float) -> None:
        self.cable = ConsoleCable(port, host_timeout_s=host_timeout_s)
        self.cable.plug()
        self.lines: list[str] = []
        self.unsent = b""
        self.power_on()
        self.open_port()

    def open_port(self) -> None:
        self.host_fd = os.open(self.cable.link, os.O_RDWR | os.O_NONBLOCK | os.O_NOCTTY)
        self.reader = ConsoleLineReader()

    def power_on(self) -> None:
        master, self.board_fd = board_agent.open_raw_pty()
        os.set_blocking(self.board_fd, False)
        self.cable.attach(master, os.ttyname(self.board_fd), 0)

    def power_off(self) -> None:
        os.close(self.board_fd)
        self.cable.detach(powered=True)

    async def run_until(self, condition: Callable[[], object], read_bytes: int = 4096) -> None:
        async with asyncio.timeout(30):
            while not condition():
                with suppress(BlockingIOError):
                    self.unsent = self.unsent[os.write(self.board_fd, self.unsent) :]
                await asyncio.sleep(0)
                with suppress(BlockingIOError):
                    self.lines += self.reader.feed(os.read(self.host_fd, read_bytes))


def run_scenario(
    folder: Path, scenario: Callable[[CableHarness], Awaitable[None]], host_timeout_s: float = 30
) -> list[str]:
    async def run() -> list[str]:
        harness = CableHarness(folder / "port", host_timeout_s)
        await scenario(harness)
        harness.cable.close()
        os.close(harness.host_fd)
        os.close(harness.board_fd)
        return harness.lines

    return asyncio.run(run())


def numbered_lines(count: int) -> bytes:
    return b"".join(b"line %d %s\n" % (number, b"x" * 60) for number in range(count))


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(3))
def test_slow_host_receives_all_lines_across_boots(tmp_path: Path, seed: int) -> None:
    generator, expected = random.Random(seed), []

    async def scenario(harness: CableHarness) -> None:
        for _ in range(3):
            output = harness.unsent = numbered_lines(2000)[: generator.randrange(100_000, 130_000)]
            await harness.run_until(lambda: not harness.unsent, read_bytes=generator.randrange(200, 600))
            harness.power_off()
            harness.power_on()
            *complete_lines, partial_line = output.decode().split("\n")
            expected.extend(
                [(line, False) for line in complete_lines] + [(partial_line.rstrip(), True)] * bool(partial_line)
            )
        await harness.run_until(lambda: len(harness.lines) >= len(expected))
        assert harness.cable.held_ns > 0

    assert [(line, isinstance(line, PartialLine)) for line in run_scenario(tmp_path, scenario)] == expected


def test_stalled_host_gets_overflow_notice(tmp_path: Path) -> None:
    output = numbered_lines(3000)

    async def scenario(harness: CableHarness) -> None:
        harness.unsent = output + b"promised cou"
        await harness.run_until(lambda: not harness.unsent and harness.cable.dropped_bytes, read_bytes=0)
        harness.cable.send_notices(notices.COMMAND_RESTARTS)
        await harness.run_until(lambda: notices.COMMAND_RESTARTS in harness.lines)
        harness.unsent = b"nt 7\nlast\n"
        await harness.run_until(lambda: "last" in harness.lines)

    lines = run_scenario(tmp_path, scenario, host_timeout_s=0.05)
    losses = [loss for line in lines if (loss := notices.parse_loss_notice(line))]
    assert {reason for _, reason in losses} == {notices.OVERFLOW} and sum(count for count, _ in losses) > 100_000
    complete_lines = {line for line in lines if not (isinstance(line, PartialLine) or notices.is_lab_notice(line))}
    assert complete_lines <= {*output.decode().splitlines(), "promised count 7", "last"}


def test_unread_output_does_not_reach_next_boot(tmp_path: Path) -> None:
    async def scenario(harness: CableHarness) -> None:
        os.write(harness.board_fd, b"promised count 7\n")
        harness.power_off()
        await harness.cable.wait_for_host()
        harness.power_on()
        harness.unsent = b"found count 7\n"
        await harness.run_until(lambda: len(harness.lines) == 2)

    assert run_scenario(tmp_path, scenario, host_timeout_s=0.05) == [
        notices.format_loss_notice(17, notices.OVERFLOW),
        "found count 7",
    ]


def test_unplugged_cable_reports_loss_and_crash(tmp_path: Path) -> None:
    crash = notices.COMMAND_ENDED + "exit 1"

    async def scenario(harness: CableHarness) -> None:
        harness.cable.unplug()
        os.close(harness.host_fd)
        os.write(harness.board_fd, b"failing\n")
        harness.power_off()
        harness.cable.send_notices(crash)
        harness.power_on()
        harness.cable.plug()
        harness.open_port()
        await harness.run_until(lambda: len(harness.lines) == 2)

    assert run_scenario(tmp_path, scenario) == [notices.format_loss_notice(8, notices.UNPLUGGED), crash]
