"""Finds the failures in a saved log that are not crashes: boot loops, watchdog resets, damaged file systems.

It also finds crashes that a board reports only after its restart. A log does not say what was done to the board, so
what could also be somebody's doing is reported as uncertain. Runs must not use this: they know what they did.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise

from . import symptoms, systems
from .lines import PartialLine
from .parser import BootStart, ConsoleCrash, ConsoleFinding, ResetReason, is_start_line

BOOT_LOOP, BROWN_OUT_LOOP, BOOT_FAILURE = "boot loop", "brown-out loop", "boot failure"
WATCHDOG, FILE_SYSTEM, STORAGE = "watchdog", "file system", "storage"
UNKNOWN_PREFIX = "prefix"
SUMMARY_BY_FAILURE_KIND = {
    BOOT_LOOP: "boot loop",
    BROWN_OUT_LOOP: "brown-out loop",
    BOOT_FAILURE: "failure to boot",
    WATCHDOG: "watchdog reset",
    FILE_SYSTEM: "damaged file system",
    STORAGE: "storage error",
    symptoms.OUT_OF_MEMORY: "process killed for lack of memory",
    symptoms.SERVICE_WATCHDOG: "service killed by its watchdog",
    symptoms.RESTART_LOOP: "service in a restart loop",
    symptoms.EMERGENCY_MODE: "emergency mode",
    UNKNOWN_PREFIX: "findings behind a prefix that is not understood",
}

EXTERNAL_RESET_KINDS = ("power", "usb")  # kinds of reset that may come in quick succession from outside
MIN_LOOP_BOOTS = 3
MIN_POWER_CYCLES = 5  # identical boots after which a loop is suspected, although each began with power-on or a button
MIN_SERVICE_RESTARTS = 5
MAX_LOOP_LINES = 200  # a boot that prints more, or lasts longer, is not part of a loop
MAX_LOOP_S = 120.0
RESTART_NOTICE_LINES = 5  # how many lines before a restart may announce it

_NUMBER_PATTERN = re.compile(r"(?:0x)?[\da-fA-F]*\d[\da-fA-F]*")
_UPTIME_PATTERN = re.compile(r"[EWIDV] \((\d{1,12})\) ")  # ESP-IDF, in milliseconds


@dataclass(frozen=True)
class LogFailure:
    """is_certain: False if a sound board can print the same, depending on what was done to it."""

    line: int
    kind: str
    description: str
    is_certain: bool = True


@dataclass
class LoggedBoot:
    """The part of a log from one start to the next."""

    line: int
    is_first: bool = False  # the first since the log began or the board was flashed, so its flash may be blank
    follows_crash: bool = False  # the log already shows what ended the boot before
    reasons: list[ResetReason] = field(default_factory=list)
    application_lines: list[str] = field(default_factory=list)  # at most MAX_LOOP_LINES + 1, with numbers masked
    duration_s: float = 0.0
    has_crashed: bool = False
    has_brown_out: bool = False
    has_formatted: bool = False
    is_flashed: bool = False
    failures: dict[str, LogFailure] = field(default_factory=dict)  # the first of each kind
    mount_failure: LogFailure | None = None
    crash_report: ConsoleCrash | None = None
    failed_services: set[str] = field(default_factory=set)  # those that have not been restarted yet
    service_restarts_s: dict[str, list[float]] = field(default_factory=dict)  # after failures, by `duration_s`

    @property
    def is_short(self) -> bool:
        return len(self.application_lines) <= MAX_LOOP_LINES and self.duration_s <= MAX_LOOP_S

    @property
    def is_self_restart(self) -> bool:
        """Whether the board says that it restarted by itself."""
        return any(reason.kind in ("software", "brown-out") for reason in self.reasons[:1])

    def is_prefix_of(self, other: LoggedBoot) -> bool:
        """Whether the other boot printed all that this one has. The last line may be incomplete."""
        return "\n".join(other.application_lines).startswith("\n".join(self.application_lines))

    def got_as_far_as(self, other: LoggedBoot) -> bool:
        """Whether both boots got equally far."""
        lines, other_lines = self.application_lines, other.application_lines
        return other.is_short and (lines[-1:] == other_lines[-1:] or set(lines) == set(other_lines))


class LogFailureFinder:
    """Collects one log's boots, line by line."""

    def __init__(self) -> None:
        self._boots = [LoggedBoot(1, is_first=True)]
        self._has_board_output = False  # a start, or any line that is not the terminal's own
        self._last_time_s: float | None = None
        self._banner_line = 0  # of a start that has not printed its reset reason yet
        self._is_rom_loading = False  # the last line was the ROM's, about a part of the boot loader

    def feed(self, text: str, line_number: int, time_s: float | None, findings: Sequence[ConsoleFinding]) -> None:
        """Adds a line. time_s: its timestamp, if it has one. findings: what ConsoleParser found in it."""
        self._update_boot_duration(text, time_s)
        for finding in findings:
            self._add_finding(finding)
        boot = self._boots[-1]
        self._record_symptoms(boot, text, line_number)
        self._record_service_restarts(boot, text, line_number)
        self._banner_line = line_number if symptoms.ROM_BANNER.match(text) else 0
        if (
            self._banner_line
            and self._is_rom_loading
            and not any(reason.kind in EXTERNAL_RESET_KINDS for reason in boot.reasons)
        ):
            boot.failures.setdefault(
                BOOT_FAILURE, LogFailure(line_number, BOOT_FAILURE, "the ROM restarts while it loads")
            )
        self._is_rom_loading = symptoms.ROM_LOADING.match(text) is not None
        is_loader_line = systems.ROM_LINES.match(text.lstrip()) or symptoms.LOADER_LINE.match(text)
        if len(boot.application_lines) > MAX_LOOP_LINES or is_loader_line or isinstance(text, PartialLine):
            return
        if not is_start_line(text) and not systems.BOOT_LOADER_LINES.search(text):
            boot.application_lines.append(_NUMBER_PATTERN.sub("0", text[:200]))
            self._has_board_output = self._has_board_output or not symptoms.TERMINAL_LINE.match(text[:200])

    def _update_boot_duration(self, text: str, time_s: float | None) -> None:
        if time_s is None and (uptime := _UPTIME_PATTERN.match(text)):
            time_s = int(uptime[1]) / 1000
        if time_s is not None:
            if self._last_time_s is not None:
                # a board's own clock restarts with it
                self._boots[-1].duration_s += max(0.0, time_s - self._last_time_s)
            self._last_time_s = time_s

    def _add_finding(self, finding: ConsoleFinding) -> None:
        boot = self._boots[-1]
        if isinstance(finding, BootStart):
            self._start_boot(finding.line)
        elif isinstance(finding, ConsoleCrash):
            boot.has_crashed = True
        elif not finding.precedes_start:
            # Early ESP32s reset themselves like this at power-on, which may have been just before the log began.
            if not (boot.is_first and not boot.reasons and "RTCWDT_RTC" in finding.text):
                boot.reasons.append(finding)
        elif "Brownout detector" in finding.text:  # the chip resets after this message, even if its ROM is silent
            if boot.has_brown_out:
                self._start_boot(finding.line)
            self._boots[-1].has_brown_out = True

    def _start_boot(self, line_number: int) -> None:
        previous = self._boots[-1]
        # A log may begin in the middle of a boot. That is a boot too, so the next one is not the first.
        has_run = self._has_board_output and bool(previous.application_lines)
        is_first = previous.is_flashed or (previous.is_first and not has_run)
        self._boots.append(LoggedBoot(line_number, is_first, follows_crash=previous.has_crashed))
        self._has_board_output = True

    @staticmethod
    def _record_symptoms(boot: LoggedBoot, text: str, line_number: int) -> None:
        def add_failure(kind: str, *, is_certain: bool = True) -> None:
            boot.failures.setdefault(kind, LogFailure(line_number, kind, text.strip(), is_certain))

        if symptoms.FLASHED.match(text):
            boot.is_flashed = True
        if symptoms.BOOT_ERROR.match(text):
            add_failure(BOOT_FAILURE)
        elif symptoms.DOWNLOAD_MODE.match(text):
            add_failure(BOOT_FAILURE, is_certain=False)
        elif symptoms.BOOT_PROGRESS.match(text):
            boot.failures.pop(BOOT_FAILURE, None)
        elif symptoms.BOOT_LOOP.match(text):
            add_failure(BOOT_LOOP)
        elif symptoms.FILE_SYSTEM_DAMAGE.match(text):
            add_failure(FILE_SYSTEM)
        elif symptoms.STORAGE_ERROR.match(text):
            add_failure(STORAGE)
        elif symptoms.MOUNT_FAILURE.match(text):
            boot.mount_failure = boot.mount_failure or LogFailure(
                line_number, FILE_SYSTEM, text.strip(), not boot.is_first
            )
        elif symptoms.CRASH_REPORT.match(text):
            boot.crash_report = boot.crash_report or ConsoleCrash(line_number, text.strip())
        elif kind := next((kind for kind, table in symptoms.SERVICE_FAILURES.items() if table.match(text)), ""):
            add_failure(kind)
        if boot.mount_failure is not None and symptoms.FORMATTING.search(text):
            boot.has_formatted = True

    def _record_service_restarts(self, boot: LoggedBoot, text: str, line_number: int) -> None:
        if failed := symptoms.SERVICE_FAILED.match(text):
            boot.failed_services.add(failed["unit"])
        elif (restart := symptoms.SERVICE_RESTARTS.match(text)) and restart["unit"] in boot.failed_services:
            boot.failed_services.remove(unit := restart["unit"])
            times_s = [*boot.service_restarts_s.get(unit, ()), boot.duration_s][-MIN_SERVICE_RESTARTS:]
            boot.service_restarts_s[unit] = times_s
            if len(times_s) == MIN_SERVICE_RESTARTS and all(b - a <= MAX_LOOP_S for a, b in pairwise(times_s)):
                description = f"{unit} failed and was restarted {MIN_SERVICE_RESTARTS} times in a row"
                failure = LogFailure(line_number, symptoms.RESTART_LOOP, description, self._last_time_s is not None)
                boot.failures.setdefault(symptoms.RESTART_LOOP, failure)

    def reported_crashes(self) -> Iterator[ConsoleCrash]:
        """Yields the crashes that the log shows only by what the board said after its restart."""
        for boot in self._boots:
            if not boot.follows_crash:
                if boot.crash_report is not None:
                    yield boot.crash_report
                elif (reason := _failure_reset_reason(boot, "crash")) is not None:
                    yield ConsoleCrash(reason.line, f"before this start: {reason.text}")

    def find_failures(self) -> list[LogFailure]:
        boots = self._boots
        if self._banner_line:  # the log ends as a boot begins, presumably for the same reason as the one before
            boots = [*boots, LoggedBoot(self._banner_line, reasons=boots[-1].reasons)]
        failures = list(_find_boot_loops(boots))
        for boot in self._boots:
            # A board that waited to be flashed and then started has not failed.
            failures += [failure for failure in boot.failures.values() if failure.is_certain or boot is self._boots[-1]]
            if boot.mount_failure is not None and not (boot.is_first and boot.has_formatted):
                failures.append(boot.mount_failure)
            is_explained = boot.follows_crash or boot.crash_report is not None or BOOT_FAILURE in boot.failures
            if not is_explained and (reason := _failure_reset_reason(boot, "watchdog")) is not None:
                failures.append(LogFailure(reason.line, WATCHDOG, f"reset by {reason.text}"))
        return sorted(failures, key=lambda failure: failure.line)


def _failure_reset_reason(boot: LoggedBoot, kind: str) -> ResetReason | None:
    """Returns the boot's reset reason if it is of this kind, and cannot be an effect of power or a leftover."""
    if any(reason.kind in ("power", "brown-out") for reason in boot.reasons):
        return None
    reasons = (reason for reason in boot.reasons if reason.kind == kind and not reason.power_fits)
    return next((reason for reason in reasons if not symptoms.HARMLESS_REASON.search(reason.text)), None)


@dataclass(frozen=True)
class BootLoopRule:
    """What a series of similar restarts means, once it has `min_boots` boots."""

    kind: str
    description: str
    is_certain: bool = True
    min_boots: int = MIN_LOOP_BOOTS


BROWN_OUTS = BootLoopRule(BROWN_OUT_LOOP, "end with low voltage")
SELF_RESTARTS = BootLoopRule(BOOT_LOOP, "get equally far, and the board restarts itself")
BANNERS_ONLY = BootLoopRule(BOOT_LOOP, "show no output of the application")
BROWN_OUTS_THEN_POWER_ON = BootLoopRule(
    BROWN_OUT_LOOP, "end with low voltage, as they may if somebody cut the power", False
)
UNEXPLAINED_RESTARTS = BootLoopRule(BOOT_LOOP, "print the same lines, as they may if somebody reset the board", False)
POWER_CYCLES = BootLoopRule(BOOT_LOOP, UNEXPLAINED_RESTARTS.description, False, MIN_POWER_CYCLES)


def _classify_restart(boot: LoggedBoot, next_boot: LoggedBoot) -> BootLoopRule | None:
    """Returns the kind of loop that this restart can be part of, if any."""
    # An ESP8266 reports its reset pin after any restart, also its own.
    reasons = [reason for reason in next_boot.reasons if reason.kind and reason.text != "rst cause:2"]
    reset_kind = reasons[0].kind if reasons else ""
    last_output = "\n".join(boot.application_lines[-RESTART_NOTICE_LINES:])
    if not boot.is_short or boot.is_flashed:
        return None
    if boot.has_brown_out or reset_kind == "brown-out":
        return BROWN_OUTS_THEN_POWER_ON if reset_kind == "power" else BROWN_OUTS
    if reset_kind in ("deep-sleep", "usb") or any(reason.text == "soft reboot" for reason in reasons):
        return None
    if boot.has_crashed or reset_kind in ("software", "watchdog", "crash"):
        return None if symptoms.INTENDED_RESTART.search(last_output) else SELF_RESTARTS
    if symptoms.GOING_TO_SLEEP.search(last_output) or symptoms.INTENDED_RESTART.search(last_output):
        return None
    if not reset_kind and symptoms.SELF_RESTART.search("".join(boot.application_lines[-1:])):
        return SELF_RESTARTS
    if not boot.application_lines:
        return UNEXPLAINED_RESTARTS if next_boot.reasons else BANNERS_ONLY
    return POWER_CYCLES if reset_kind else UNEXPLAINED_RESTARTS


def _is_repeated_boot(rule: BootLoopRule, boot: LoggedBoot, next_boot: LoggedBoot) -> bool:
    """Whether the following boot goes the same way. The less the rule proves, the closer the match must be."""
    if rule.kind == BROWN_OUT_LOOP:
        return True
    return boot.got_as_far_as(next_boot) if rule.is_certain else boot.application_lines == next_boot.application_lines


def _find_boot_loops(boots: Sequence[LoggedBoot]) -> Iterator[LogFailure]:
    def is_cut_off(boot: LoggedBoot, next_boot: LoggedBoot) -> bool:
        """Whether the log ends before the following boot has got any further."""
        return next_boot is boots[-1] and next_boot.is_prefix_of(boot)

    def loop_rule_for(pair: tuple[LoggedBoot, LoggedBoot]) -> BootLoopRule | None:
        rule = _classify_restart(*pair)
        return rule if rule is not None and (_is_repeated_boot(rule, *pair) or is_cut_off(*pair)) else None

    if not boots[0].application_lines:
        boots = boots[1:]  # the log begins with a start
    for rule, group in groupby(pairwise(boots), loop_rule_for):
        if rule is None:
            continue
        pairs = list(group)
        first, last = pairs[0][0], pairs[-1][1]
        boot_count = len(pairs) + (rule.kind != BROWN_OUT_LOOP or last.has_brown_out)
        if boot_count >= rule.min_boots:
            yield LogFailure(first.line, rule.kind, f"{boot_count} boots in a row {rule.description}", rule.is_certain)
        elif rule.is_certain and pairs[-1][0].is_self_restart and is_cut_off(*pairs[-1]):
            yield LogFailure(first.line, rule.kind, "the board restarts twice, and gets no further in this log", False)
