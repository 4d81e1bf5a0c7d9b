"""Verifies a bench's switches: which outlet feeds which board, how long it and a boot take, and which switches lie.

One outlet at a time is switched off and on while all serial ports are watched. If the board's port stays, it may still
have power; if another board's port disappears, the outlets are ganged or cross-wired. A port that disappears does not
prove a power cut, since only the data lines, or half of a USB 3 port, may be off. So each board must also show that it
rebooted (reboot_detection.py). A board that rebooted although its port stayed has a self-powered serial adapter, and
is proven too.

Then all boards of each switch are switched on together, as in a campaign. If one drops off the bus again, or reports a
brown-out on its console, the hub is too weak. Outlets that could not be proven are listed, and a bench must not use
them.

Last, the gateway carries as many messages as it can while it does all else that a night asks of it. Writes only the
result, beside the rig file. Boards lose power, so nothing else may run on the bench.
"""

from __future__ import annotations

import json
import os
import re
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple, Self

from ...config.campaign.planner import Plan
from ...config.campaign.slow_boots import SwitchTime
from ...config.faults.kinds import KINDS, POWERS_OFF
from ...config.rig.file import Rig
from ...config.rig.ledger import read_set_aside_boards
from ...config.rig.lock import path_beside
from ...contracts import Progress, Switches
from ...errors import RigError, join_with_cleanup_error
from ...execution.faults.monitor import MAX_POLLING_SHARE
from ...util.atomic_write import write_text
from ..lab import Lab, wait_until
from ..speed import benchmark_boards
from . import SETUP_ADVICE, BenchSpec, describe_uncuttable_computer
from .power import MAX_PORT_DELAY_NS, BenchPower
from .reboot_detection import PromptRebootDetector as PromptRebootDetector
from .reboot_detection import RebootDetector
from .switch_times import LateSwitchWindow, SwitchWindow

SETTLE_TIMEOUT_S = 4.0
COMPUTER_LOSS_TIMEOUT_S = 8.0  # for a computer, whose connection has to time out
POLL_INTERVAL_S = 0.01
# a pause after each board, so that its start-up's effect on the hub is not blamed on the next
PAUSE_BETWEEN_BOARDS_S = 0.5
LOAD_TEST_S = 2.0  # how long a hub is watched with all its boards on
# What an ESP32's ROM and its brown-out detector print; a board with its own USB bridge stays on the bus meanwhile.
# It must not match the firmware's own lines, which begin with "brownout:".
BROWN_OUT_PATTERN = re.compile(rb"brown.?out[ _](detector|reset|rst)", re.IGNORECASE)
CONSOLE_TAIL_BYTES = 64
CAPACITY_KEY = "gateway_messages_per_s"
USABLE_VERDICTS = ("proven", "untried")  # verdicts of outlets that campaigns may switch


@dataclass
class OutletFinding:
    """The result for one board's outlet. verdict: proven | untried | lies | ganged | dead | failed | weak."""

    board: str
    outlet: str
    verdict: str = "proven"
    off_ms: float | None = None
    on_ms: float | None = None
    also: list[str] = field(default_factory=list)  # other boards that lost power with it
    detail: str = ""
    work_us: float = 0.0  # its time for the benchmark in speed.py; 0 if unknown
    port_stays: bool = False  # its serial port stays while the board has no power
    switch_ms: float | None = None  # how long its switch takes to turn it off or on
    boot_ms: float | None = None  # from then until the board answers
    late_ms: float | None = None  # the part of `switch_ms` that comes after the switch has answered


class Qualification(NamedTuple):
    """messages_per_s: what the gateway can carry, if that was measured. notes: further lines for people."""

    findings: list[OutletFinding]
    messages_per_s: float | None
    notes: list[str]


def qualify_rig(rig: Rig, lab: Lab, progress: Progress) -> Qualification:
    """Tests the outlets and the hubs, and times the boards and the gateway. Leaves all boards on."""
    switches = lab.open_switches()
    power = switches.power
    assert isinstance(power, BenchPower)
    names = _list_boards_to_test(rig)
    lab.require_free_ports(names)
    power.self_powered_ports.clear()
    power.switch_on(names)
    if halted_boards := lab.wait_for_ports(names):
        power.on(halted_boards)
        lab.wait_for_ports(halted_boards)
    try:
        findings = _test_boards(rig, lab, power, names, progress)
        return Qualification(findings, *_measure_gateway(rig, lab, switches, findings))
    except BaseException:  # even on Ctrl-C, leave no board under test switched off
        power.switch_on(names)
        raise


def _list_boards_to_test(rig: Rig) -> list[str]:
    set_aside_boards = read_set_aside_boards(rig.source)
    names = [board.name for board in rig.boards if board.name not in set_aside_boards and board.outlet]
    return [name for name in names if name not in rig.computers or not describe_uncuttable_computer(rig, name)]


def _test_boards(
    rig: Rig, lab: Lab, power: BenchPower, names: Sequence[str], progress: Progress
) -> list[OutletFinding]:
    outlets = {name: rig.board(name).outlet for name in names}
    # A boot that is slower than the model's usual limit is measured too, so that runs can allow for it.
    boot_timeouts_s = {
        name: rig.boots_within_s(name, measured_s=rig.boots_within_s(name)) for name in rig.computers if name in names
    }
    boot_detector = PromptRebootDetector(
        lab.serial_port, {board.name: board.console_baud_rate for board in rig.boards if not board.model}
    )
    findings = qualify_outlets(outlets, power, power.is_enumerated, progress, boot_timeouts_s, boot_detector)
    run_hub_load_test(
        findings, power, power.is_enumerated, lab.serial_port, progress, computer_boot_timeouts_s=boot_timeouts_s
    )
    boards_with_prompts = [name for name in names if name not in boot_detector.foreign_baud_rates]
    work_times_us = benchmark_boards(rig, boards_with_prompts, lab.serial_port, restart=True)
    for finding in findings:
        finding.work_us = work_times_us.get(finding.board, 0.0)
    return findings


def _measure_gateway(
    rig: Rig, lab: Lab, switches: Switches, findings: Sequence[OutletFinding]
) -> tuple[float | None, list[str]]:
    """The messages that a bench's gateway can carry in a second, if that can be measured, and a line about it."""
    if not isinstance(rig.place, BenchSpec) or rig.place.only_servers:
        return None, []
    gateway = rig.place.links.gateway
    # A computer is spared a further cut, for the sake of its SD card.
    boards = [
        finding.board
        for finding in findings
        if finding.verdict == "proven" and finding.board not in rig.computers
        if gateway in lab.gateways_for_board(finding.board)
    ]
    try:
        capacity = lab.measure_capacity(partial(rehearse_faults, switches, boards[:1]))
    except RigError as error:
        switches.power.on(boards[:1])
        return None, [f"the gateway's speed was not measured ({error}); {SETUP_ADVICE}"]
    finally:
        lab.wait_for_ports(boards[:1])
    return capacity, [f"gateway {gateway} can carry {capacity:.0f} messages a second"]


def rehearse_faults(switches: Switches, boards: Sequence[str], until_s: float) -> None:
    """Gives the gateway the commands of faults until then: a power cut of these boards, and readings of the proof."""
    if boards:
        with suppress(RigError):  # such as a budget of cuts that is used up; the readings are a load without it
            switches.power.off(boards)
        switches.power.on(boards)
    while (started_s := time.monotonic()) < until_s:
        switches.power.state(boards)
        switches.link.counts()
        # A fault leaves the gateway alone between its readings.
        now_s = time.monotonic()
        time.sleep(max(0.0, min(until_s, started_s + (now_s - started_s) / MAX_POLLING_SHARE) - now_s))


def qualify_outlets(
    outlets: Mapping[str, str],
    power: BenchPower,
    is_enumerated: Callable[[str], bool],
    progress: Progress,
    computer_boot_timeouts_s: Mapping[str, float] = MappingProxyType({}),
    reboot_detector: RebootDetector | None = None,
) -> list[OutletFinding]:
    """Tests every outlet. outlets: board -> its outlet. All boards must be on, or have just been switched on.

    computer_boot_timeouts_s: the boards that boot slowly and disconnect silently -> the seconds that they may take to
    come back.
    reboot_detector: detects reboots. Without it, a port that disappears and comes back counts as proof.
    """
    findings = []
    probe = _BenchProbe(power, is_enumerated, computer_boot_timeouts_s)
    boards = list(outlets)
    probe.wait_for_ports(boards)
    for done_count, board in enumerate(boards):
        progress("qualifying", done_count, len(boards))
        finding = _test_outlet(probe, board, outlets, reboot_detector)
        time.sleep(PAUSE_BETWEEN_BOARDS_S)
        if finding.verdict in ("ganged", "dead"):  # try again: a weak hub may have dropped boards just then
            probe.wait_for_ports([board])
            finding = _test_outlet(probe, board, outlets, reboot_detector)
            time.sleep(PAUSE_BETWEEN_BOARDS_S)
        findings.append(finding)
    progress("qualifying", len(boards), len(boards))
    return findings


@dataclass(frozen=True)
class _BenchProbe:
    """The switches, the ports, and the boot times of computers."""

    power: BenchPower
    is_enumerated: Callable[[str], bool]
    computer_boot_timeouts_s: Mapping[str, float]
    answered_ns: dict[str, int] = field(default_factory=dict)  # board -> when its switch was last read back

    def has_all_ports(self, boards: Sequence[str]) -> bool:
        return all(self.is_enumerated(board) for board in boards)

    def port_timeout_s(self, boards: Sequence[str]) -> float:
        return max([SETTLE_TIMEOUT_S, *(self.computer_boot_timeouts_s.get(board, 0.0) for board in boards)])

    def wait_for_ports(self, boards: Sequence[str]) -> None:
        """Waits until all of these ports exist, or until the slowest board's time is up."""
        wait_until(lambda: self.has_all_ports(boards), self.port_timeout_s(boards), POLL_INTERVAL_S)

    def switch_and_measure_ms(
        self, board: str, on: bool, is_reached: Callable[[], bool], timeout_s: float
    ) -> float | None:
        """Switches a board, and returns the milliseconds until `is_reached` is true; None on a timeout."""
        start_s = time.monotonic()
        self.power.switch_without_waiting(board, on)
        self.answered_ns[board] = time.monotonic_ns()
        return (
            round((time.monotonic() - start_s) * 1000, 1)
            if wait_until(is_reached, timeout_s, POLL_INTERVAL_S)
            else None
        )


class _PowerCycle(NamedTuple):
    """What was seen while an outlet was switched off and on. has_rebooted: None if the console does not show it."""

    has_rebooted: bool | None
    also_lost_boards: list[str]
    off_timeout_s: float
    on_timeout_s: float


def _test_outlet(
    probe: _BenchProbe, board: str, outlets: Mapping[str, str], reboot_detector: RebootDetector | None
) -> OutletFinding:
    finding = OutletFinding(board, outlets[board])
    if not probe.is_enumerated(board):
        finding.verdict, finding.detail = "dead", "its serial port is not there although its outlet is on"
        return finding
    other_boards = [other for other in outlets if other != board and probe.is_enumerated(other)]
    try:
        cycle = _cycle_outlet(probe, finding, other_boards, reboot_detector)
    except RigError as error:
        finding.verdict, finding.detail = "failed", str(error)
        try:
            probe.power.on([board])
        except RigError as restore_error:
            finding.detail = f"{join_with_cleanup_error(error, restore_error)} It may be without power now"
    else:
        _judge_outlet(finding, cycle, is_computer=board in probe.computer_boot_timeouts_s)
    return finding


def _cycle_outlet(
    probe: _BenchProbe, finding: OutletFinding, other_boards: Sequence[str], reboot_detector: RebootDetector | None
) -> _PowerCycle:
    """Switches the board's outlet off and on, and enters the times in `finding`. Raises RigError."""
    board = finding.board
    is_computer = board in probe.computer_boot_timeouts_s
    if reboot_detector is not None:
        reboot_detector.mark_boot(board)

    off_timeout_s = COMPUTER_LOSS_TIMEOUT_S if is_computer else SETTLE_TIMEOUT_S
    finding.off_ms = probe.switch_and_measure_ms(board, False, lambda: not probe.is_enumerated(board), off_timeout_s)
    off_window = probe.power.switch_windows[board]
    if finding.off_ms is not None and not is_computer:
        off_window = _extend_to_late_port_loss(off_window, probe.answered_ns[board])
    if reboot_detector is not None and finding.off_ms is None:
        reboot_detector.observe_while_off(board)
    if probe.computer_boot_timeouts_s.keys() - {board}:
        time.sleep(COMPUTER_LOSS_TIMEOUT_S)  # it takes this long to notice that a computer lost power too
    also_lost_boards = sorted(other for other in other_boards if not probe.is_enumerated(other))

    lost_boards = [board, *also_lost_boards]
    on_timeout_s = probe.port_timeout_s(lost_boards)
    finding.on_ms = probe.switch_and_measure_ms(board, True, lambda: probe.has_all_ports(lost_boards), on_timeout_s)
    has_rebooted = finding.on_ms is not None and _has_rebooted(
        board, reboot_detector, port_disappeared=finding.off_ms is not None
    )
    on_window = probe.power.switch_windows[board]
    _enter_switch_times(finding, (off_window, on_window))
    finding.boot_ms = round((time.monotonic_ns() - on_window.ended_ns) / 1e6, 1) if has_rebooted else None
    return _PowerCycle(has_rebooted, also_lost_boards, off_timeout_s, on_timeout_s)


def _enter_switch_times(finding: OutletFinding, windows: Sequence[SwitchWindow]) -> None:
    finding.switch_ms = round(max(window.ended_ns - window.started_ns for window in windows) / 1e6, 1)
    late_ns = max(window.late_ns if isinstance(window, LateSwitchWindow) else 0 for window in windows)
    finding.late_ms = round(late_ns / 1e6, 1) if late_ns > MAX_PORT_DELAY_NS else None


def _judge_outlet(finding: OutletFinding, cycle: _PowerCycle, *, is_computer: bool) -> None:
    """Enters the verdict in `finding`, unless the outlet works as it should."""
    has_rebooted, also_lost_boards, off_timeout_s, on_timeout_s = cycle
    if finding.off_ms is None and has_rebooted is False:
        finding.verdict = "lies"
        finding.detail = f"the switch says off, and the board is still there after {off_timeout_s:.0f} s"
    elif also_lost_boards:
        finding.verdict, finding.also = "ganged", also_lost_boards
        finding.detail = f"{', '.join(also_lost_boards)} lost power too"
    elif finding.on_ms is None:
        finding.verdict = "dead"
        finding.detail = f"its port did not come back within {on_timeout_s:.0f} s of power"
        if is_computer:
            finding.detail += (
                f"; if it is just slow, set in its [[board]]: boots_within_s = {min(600, 2 * on_timeout_s):.0f}"
            )
    elif has_rebooted is None:
        finding.verdict = "untried"
        finding.detail = "its port stays, and its console does not show whether it restarted; each run checks its cuts"
    elif finding.off_ms is None:
        finding.port_stays = True
        finding.detail = "its port stays while it has no power; cuts are proven by the switch and by silence"
    elif not has_rebooted:
        finding.verdict = "lies"
        finding.detail = (
            "its port vanished, but the board kept running: only its data lines are switched, or half of a USB 3 port"
        )


def _extend_to_late_port_loss(window: SwitchWindow, answered_ns: int) -> SwitchWindow:
    """Called when a port has just gone. A switch that cannot be read back shows only by this that it was late."""
    now_ns = time.monotonic_ns()
    if now_ns - answered_ns <= MAX_PORT_DELAY_NS:
        return window
    late_window = LateSwitchWindow(window.started_ns, now_ns)
    late_window.late_ns = now_ns - window.ended_ns + (window.late_ns if isinstance(window, LateSwitchWindow) else 0)
    return late_window


def _has_rebooted(board: str, reboot_detector: RebootDetector | None, *, port_disappeared: bool) -> bool | None:
    """Whether the board rebooted. A port that stayed may be stale and give no answer."""
    if reboot_detector is None:
        return port_disappeared
    try:
        return reboot_detector.has_rebooted(board)
    except RigError:
        if port_disappeared:
            raise
        return False


def run_hub_load_test(
    findings: Sequence[OutletFinding],
    power: BenchPower,
    is_enumerated: Callable[[str], bool],
    port_for_board: Callable[[str], str],
    progress: Progress,
    load_s: float = LOAD_TEST_S,
    computer_boot_timeouts_s: Mapping[str, float] = MappingProxyType({}),
) -> None:
    """Switches on all proven boards of each switch together, and marks them `weak` if any browns out.

    port_for_board: board -> its local serial port, whose console is read. load_s: how long each hub is watched.
    """
    findings_by_switch: dict[str, list[OutletFinding]] = {}
    for finding in findings:
        if finding.verdict == "proven":
            findings_by_switch.setdefault(finding.outlet.rpartition("/")[0], []).append(finding)
    shared_switches = {
        switch: switch_findings for switch, switch_findings in findings_by_switch.items() if len(switch_findings) > 1
    }
    for done_count, (switch, switch_findings) in enumerate(shared_switches.items()):
        progress("testing the hubs under full load", done_count, len(shared_switches))
        boards = [finding.board for finding in switch_findings]
        power.off(boards)
        with _BrownOutMonitor(boards, is_enumerated, port_for_board) as monitor:
            power.on(boards)
            time.sleep(load_s)
        _BenchProbe(power, is_enumerated, computer_boot_timeouts_s).wait_for_ports(boards)
        symptoms = monitor.symptoms
        for finding in switch_findings if symptoms else ():
            finding.verdict, finding.also = "weak", sorted(set(symptoms) - {finding.board})
            finding.detail = (
                f"{switch} browns out when its {len(switch_findings)} boards get power together "
                f"({'; '.join(f'{board} {symptom}' for board, symptom in sorted(symptoms.items()))}):"
                " give the hub its own supply, put fewer boards on it, or raise stagger_s in [safety]"
            )
    progress("testing the hubs under full load", len(shared_switches), len(shared_switches))


class _BrownOutMonitor:
    """A context manager that polls boards' ports and reads their consoles in a thread.

    symptoms: board -> the sign of a brown-out that it showed.
    """

    def __init__(
        self, boards: Sequence[str], is_enumerated: Callable[[str], bool], port_for_board: Callable[[str], str]
    ) -> None:
        self._boards = boards
        self._is_enumerated = is_enumerated
        self._port_for_board = port_for_board
        self._present_boards: set[str] = set()
        self._console_fds: dict[str, int] = {}
        self._console_tails: dict[str, bytes] = {}
        self.symptoms: dict[str, str] = {}
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._poll_until_stopped, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stopped.set()
        self._thread.join()

    def _poll_until_stopped(self) -> None:
        while not self._stopped.wait(POLL_INTERVAL_S):
            for board in self._boards:
                self._poll_board(board)
        for board in list(self._console_fds):
            self._close_console(board)

    def _poll_board(self, board: str) -> None:
        if self._is_enumerated(board):
            self._present_boards.add(board)
            self._read_console(board)
        elif board in self._present_boards:
            self._present_boards.discard(board)
            self.symptoms[board] = "dropped off the bus"
            self._close_console(board)

    def _read_console(self, board: str) -> None:
        try:
            if board not in self._console_fds:
                self._console_fds[board] = os.open(
                    self._port_for_board(board), os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK
                )
            data = os.read(self._console_fds[board], 4096)
        except BlockingIOError:
            return
        except OSError:  # the port is disappearing, which the next poll will record
            self._close_console(board)
            return
        self._console_tails[board] = (self._console_tails.get(board, b"") + data)[-4096:]
        if BROWN_OUT_PATTERN.search(self._console_tails[board]):
            self.symptoms.setdefault(board, "reported a brown-out on its console")
        self._console_tails[board] = self._console_tails[board][-CONSOLE_TAIL_BYTES:]

    def _close_console(self, board: str) -> None:
        console_fd = self._console_fds.pop(board, None)
        if console_fd is not None:
            os.close(console_fd)


def qualification_path(rig_file: str) -> Path:
    return path_beside(rig_file, ".qualified.json")


def write_qualification(rig_file: str, findings: Sequence[OutletFinding], messages_per_s: float | None = None) -> Path:
    """Saves the findings, and the gateway's capacity if known. Boards that were not tried keep their earlier ones."""
    path = qualification_path(rig_file)
    try:
        earlier_findings = read_saved_findings(rig_file)
    except RigError:
        earlier_findings = {}
    document = {
        "rig": Path(rig_file).name,
        "qualified_utc": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "boards": earlier_findings | {finding.board: asdict(finding) for finding in findings},
        **({} if messages_per_s is None else {CAPACITY_KEY: round(messages_per_s)}),
    }
    write_text(path, json.dumps(document, indent=2) + "\n")
    return path


def require_proven_outlets(plan: Plan, rig: Rig) -> None:
    """Raises RigError if the plan may cut the power of a board whose outlet could not be proven."""
    unproven_reasons = unproven_outlets(rig.source)
    for fault in plan.faults:
        if KINDS[fault.kind].group != "power" and KINDS[fault.kind].power_effect != POWERS_OFF:
            continue
        for board in fault.boards or tuple(board.name for board in plan.boards):  # or chosen during the run
            if board in unproven_reasons:
                raise RigError(
                    f"fault {fault.id} ({fault.kind}) may cut the power of {board}, whose outlet could not be proven "
                    f"({unproven_reasons[board]}); use another outlet and run `brownout rig qualify` again, or pass "
                    "--trust-switches and get `unknown`"
                )


def unproven_outlets(rig_file: str) -> dict[str, str]:
    """board -> why its outlet must not be used, according to the last `rig qualify`; empty if that never ran."""
    return {
        board: f"{entry['verdict']}: {entry['detail']}"
        for board, entry in read_saved_findings(rig_file).items()
        if entry["verdict"] not in USABLE_VERDICTS
    }


def boards_with_self_powered_ports(rig_file: str) -> set[str]:
    """The boards whose ports stayed while they had no power."""
    return {board for board, entry in read_saved_findings(rig_file).items() if entry.get("port_stays")}


def saved_benchmark_times(rig_file: str) -> dict[str, float]:
    """board -> its benchmark time in the last `rig qualify`, for the boards that reported one."""
    return {
        board: float(entry["work_us"]) for board, entry in read_saved_findings(rig_file).items() if entry.get("work_us")
    }


def saved_hardware_times(rig: Rig, boards: Sequence[str]) -> tuple[float, dict[str, SwitchTime]]:
    """What the last `rig qualify` measured of these boards: (the longest boot in seconds, each one's switch)."""
    entries = {board: entry for board, entry in read_saved_findings(rig.source).items() if board in boards}
    stagger_s = rig.safety.stagger_s if rig.safety else 0.0
    return max((entry.get("boot_ms") or 0.0 for entry in entries.values()), default=0.0) / 1000, {
        board: SwitchTime(rig.board(board).outlet.rpartition("/")[0], entry["switch_ms"] / 1000 + stagger_s)
        for board, entry in entries.items()
        if entry.get("switch_ms")
    }


def read_saved_capacity(rig_file: str) -> float | None:
    """How many messages a second the gateway carried in the last `rig qualify`; None if that was not measured."""
    if not read_saved_findings(rig_file):
        return None
    capacity = json.loads(qualification_path(rig_file).read_text(encoding="utf-8")).get(CAPACITY_KEY)
    return float(capacity) if isinstance(capacity, int | float) and capacity > 0 else None


def read_saved_findings(rig_file: str) -> dict[str, Any]:
    """board -> its entry in the result of the last `rig qualify`."""
    try:
        boards: dict[str, Any] = json.loads(qualification_path(rig_file).read_text(encoding="utf-8"))["boards"]
        if not all(isinstance(entry["verdict"], str) and isinstance(entry["detail"], str) for entry in boards.values()):
            raise ValueError("a board without a verdict")
        return boards
    except FileNotFoundError:
        return {}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise RigError(
            f"{qualification_path(rig_file)} cannot be read ({error}); brownout rig qualify writes it again"
        ) from None
