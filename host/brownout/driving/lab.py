"""`Lab`: the boards of a rig, for a test, a script or a notebook to drive. Its docstrings are written for users."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from .. import runner
from ..config.faults import kinds
from ..config.faults.planned import PlannedFault
from ..config.rig.file import Rig, load_rig
from ..errors import UsageError
from ..protocols.observation_rules import list_exit_types
from ..runner import RunResult
from ..util.toml_reader import short_repr
from .campaigns import load_blank_campaign
from .driver import Driver, require_seconds
from .requests import Call, Load, Reply

__tracebackhide__ = True  # pytest then shows the line of the test that has failed, and not this file


class Lab:
    """Boards that your code drives. Use it as a context manager; in pytest, it is the fixture `lab`.

        with Lab(rig="sim") as lab:
            lab.power.off("b2")
            assert lab.request("b1", "put", key="k", value="v").ok

    The block is one ordinary run. At its end all faults are healed, and all checks judge it. A verdict other than
    `valid` raises AssertionError.

    campaign: a campaign's file or name, for its boards, protocols and checks; its faults and its load are left out.
        By default, five boards run the built-in protocols.
    rig: a rig, its file, or its name. seed: decides the timings in the simulator, and the boards of random faults.
    out: where the run's folder is made. name: becomes a part of that folder's name.
    firmware, trust_switches, force: as the options of `brownout run`.
    """

    def __init__(
        self,
        campaign: str | Path | None = None,
        *,
        rig: str | Path | Rig = "sim",
        seed: int = 1,
        out: str | Path = "runs",
        name: str = "lab",
        firmware: Path | None = None,
        trust_switches: bool = False,
        force: bool = False,
    ) -> None:
        blank = load_blank_campaign(None if campaign is None else _anchor_file(campaign), name)
        rig = rig if isinstance(rig, Rig) else load_rig(_anchor_file(rig))
        out, firmware = Path(out).absolute(), None if firmware is None else Path(firmware).absolute()
        run = partial(runner.run, blank, rig, seed, out, firmware=firmware, trust_switches=trust_switches, force=force)
        self._name = name
        self._driver = Driver(blank, run, trust_switches=trust_switches)
        self.power = Power(self._driver)
        """Switches boards off and on."""

    def __repr__(self) -> str:
        return "lab"

    def __enter__(self) -> Self:
        """Starts the boards with empty stores, and returns once they are up."""
        self._driver.start()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _traceback: TracebackType | None
    ) -> None:
        try:
            self._driver.finish(error)
        except AssertionError:  # the report opens with this verdict anyway
            self._driver.write_report()
            raise
        if isinstance(error, KeyboardInterrupt):
            return
        if error is not None and not isinstance(error, list_exit_types()):
            self._driver.record_failure(self._name, error, Path.cwd())
        self._driver.write_report()

    @property
    def result(self) -> RunResult | None:
        """The run's verdict and folder, once it has ended."""
        return self._driver.handover.result

    # Boards.

    @property
    def boards(self) -> list[str]:
        """The names of the boards."""
        return list(self._driver.session.testbed.names)

    def __getitem__(self, name: str) -> Board:
        """The board of this name."""
        return Board(self._driver, self._driver.require_board(name))

    @property
    def leader(self) -> str | None:
        """The board that has last taken the lead; None if none has, or if it has lost its power or restarted since.

        With the built-in log, it is the board that has proposed last.
        """
        return self._driver.session.find_leader()

    def request(self, board: str, operation: str, key: str = "k", value: str | None = None, **keys: Any) -> Reply:
        """Sends a request to this board only, and waits for its answer, or for the campaign's `operation_timeout_s`.

        value: by default a generated one, if the operation takes any.
        keys: `expected="old"` for a conditional write, or `null=True` to write no value.
        """
        return self.send(board, operation, key, value, **keys).wait()

    def send(self, board: str, operation: str, key: str = "k", value: str | None = None, **keys: Any) -> Call:
        """Like `request`, but returns at once. Requests that are sent one after the other leave at the same instant.

        It takes the same arguments:

            calls = [lab.send(board, "put", value=board) for board in ("b1", "b2")]
            assert all(call.wait().ok for call in calls)
        """
        keys = {"key": key, **({} if value is None else {"value": value}), **keys}
        return Call(self._driver, self._driver.require_board(board), operation, keys)

    def load(self) -> Load:
        """Turns on the random load of the campaign's [workload], until the end of a `with` block.

        with lab.load():
            lab.power.cycle("b2")
            lab.sleep(2)
        """
        return Load(self._driver)

    def publish(self, topic: str, text: str) -> None:
        """For unchanged firmware: publishes an MQTT message. With `{board}` in the topic, each board gets one."""
        boards = {"boards": self.boards} if isinstance(topic, str) and "{board}" in topic else {}
        self._driver.give_input("publish", {"topic": topic, "text": text, **boards}, f"publish {text!r} on {topic}")

    # Faults.

    def fault(self, kind: str, **keys: Any) -> Fault:
        """Begins a fault of any kind, with the keys of its [[fault]] table, and returns once it is applied.

            with lab.fault("loss", select=["b1"], percent=30): ...

        Without `for_s` it lasts until it is healed, unless its kind has a default duration, or needs one.
        """
        return Fault(self._driver, self._driver.begin_faults(kind, [keys]))

    def partition(self, *groups: str | Sequence[str]) -> Fault:
        """Cuts all links between these groups of boards. A board that is in no group stays connected to all."""
        lists = [group if isinstance(group, Iterable) and not isinstance(group, str) else [group] for group in groups]
        return self.fault("split", groups=[list(map(self._driver.require_board, names)) for names in lists])

    def heal(self) -> None:
        """Ends all faults, and waits for those that have a duration. Returns once restarted boards are back."""
        if not self._driver.is_finished:
            self._driver.heal(list(self._driver.session.injector.faults))

    # Time.

    @property
    def now_s(self) -> float:
        """The seconds since the boards were up, on the clock of the run's report."""
        return self._driver.now_s

    def sleep(self, seconds: float) -> None:
        """Lets the boards run. In the simulator, time passes only while the lab waits, and not in `time.sleep`."""
        require_seconds("seconds", seconds)
        self._driver.note(f"sleep {seconds:g} s")
        self._driver.pass_time(seconds)

    def wait_until(self, condition: Callable[[], object], timeout_s: float = 10.0) -> float:
        """Calls `condition` every 10 ms until it returns something true. Returns the seconds that this took.

        Raises TimeoutError after `timeout_s`.
        """
        if not callable(condition):
            raise UsageError(f"wait_until got {short_repr(condition)}; allowed: a function, such as lambda: lab.leader")
        _value, took_s = self._driver.wait(condition, timeout_s, "the condition", "it last gave {!r}".format)
        return took_s

    def wait_until_agreed(self, timeout_s: float = 10.0) -> float:
        """Waits until all boards that have power hold the same state. Returns the seconds that this took.

        It sends no request, so right after a heal it gives that fault's catch-up. Raises TimeoutError after
        `timeout_s`.
        """
        return self._driver.wait_until_agreed(timeout_s)


class Fault:
    """A fault that has begun. It ends with `heal`, with its `with` block, or with the run."""

    def __init__(self, driver: Driver, faults: Sequence[PlannedFault]) -> None:
        self._driver, self._faults = driver, faults

    def heal(self) -> None:
        """Ends the fault, or waits for its end if it has a duration. One of the links first has to meet a message."""
        self._driver.heal(self._faults)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _traceback: TracebackType | None
    ) -> None:
        self._driver.leave_block(error, self.heal)


class Power:
    """The boards' power switches."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    def off(self, *boards: str) -> Fault:
        """Cuts the power of these boards, until `on`, or until the end of a `with` block."""
        off_boards = {board for cut in self._list_cuts(boards) for board in cut.boards}
        # Each board gets a fault of its own, so that it can be switched on alone.
        selections = [{"select": [board]} for board in dict.fromkeys(boards) if board not in off_boards]
        return Fault(self._driver, self._driver.begin_faults("cut", selections) if selections else [])

    def on(self, *boards: str) -> None:
        """Gives these boards power again. Unless they run unchanged firmware, it returns once they are connected."""
        if self._driver.is_finished:  # the end of the run has switched them on
            return
        cuts = self._list_cuts(boards)
        if others := sorted({board for cut in cuts for board in cut.boards} - set(boards)):
            raise UsageError(f"one fault keeps {', '.join(others)} off too; name all of its boards, or heal it")
        self._driver.heal(cuts)

    def cycle(self, *boards: str, off_s: float = 0.3) -> None:
        """Switches these boards off for `off_s`, and on again."""
        require_seconds("off_s", off_s)
        self.off(*boards)
        self._driver.pass_time(off_s)
        self.on(*boards)

    def _list_cuts(self, boards: Sequence[str]) -> list[PlannedFault]:
        session = self._driver.session
        if not boards:
            raise UsageError(f"name at least one board; allowed: {', '.join(session.testbed.names)}")
        names = set(map(self._driver.require_board, boards))
        open_faults = session.injector.open_faults.values()
        cuts = (fault for fault in open_faults if kinds.KINDS[fault.kind].power_effect == kinds.POWERS_OFF)
        return [cut for cut in cuts if names.intersection(cut.boards)]


class Board:
    """One board of a lab, as `lab["b1"]` returns it."""

    def __init__(self, driver: Driver, name: str) -> None:
        self._driver, self.name = driver, name

    def __repr__(self) -> str:
        return f"lab[{self.name!r}]"

    def observe(self) -> dict[str, Any]:
        """What `observe` of your protocol returns. For unchanged firmware, the values of `observe` and `state`.

        It is the whole state at one instant. Raises UsageError if the board is off, LeftOutError if it has too little
        memory to supply its state, and TimeoutError if it does not answer.
        """
        return self._driver.observe(self.name)

    def type(self, text: str) -> None:
        """For unchanged firmware: types a line on the console."""
        self._driver.give_input("type", {"boards": [self.name], "text": text}, f"type {text!r} on {self.name}")

    def press(self, pin: int, for_s: float = 0.3, level: float = 0) -> None:
        """For a virtual MicroPython board: drives an input to `level`, and returns once it has let it go again.

        With `for_s=0`, the pin keeps that level.
        """
        keys = {"boards": [self.name], "pin": pin, "for_s": for_s, "level": level}
        self._driver.give_input("press", keys, f"press pin {pin} of {self.name}")

    def expect(self, pattern: str | re.Pattern[str], timeout_s: float = 10.0) -> re.Match[str]:
        """For unchanged firmware: waits for a console line in which this regular expression is found.

        It reads on after the line that the last call has found, or from the start of the board's last fault. Raises
        TimeoutError after `timeout_s`, and then has consumed nothing.
        """
        consoles = self._driver.session.require_consoles()
        try:
            compiled = re.compile(pattern)
        except (re.error, TypeError) as error:
            raise UsageError(f"expect: {short_repr(pattern)}: {error}; allowed: a regular expression") from None
        consoles.begin_search(self.name)
        search, what = partial(consoles.search, self.name, compiled), f"{compiled.pattern!r} from {self.name}"
        match, _took_s = self._driver.wait(
            search, timeout_s, what, lambda _none: consoles.explain_miss(self.name, compiled)
        )
        return match


def _anchor_file(name: str | Path) -> str:
    """A file's path becomes absolute, since the caller may change the current folder while the boards run."""
    return str(Path(name).absolute() if Path(name).is_file() else name)
