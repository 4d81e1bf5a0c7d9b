"""Finds starts, reset reasons and crashes in the lines of one board's console.

    console = ConsoleParser()
    console.feed("rst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)", 7)
      ->  [BootStart(7), ResetReason(7, "SW_CPU_RESET", "software", power_fits=False)]

systems.py lists what each system prints; this file interprets sequences of lines. A boot loader and its application
count as one start, and a report of an earlier crash is not a crash. Must not depend on the time, or on the host's
actions except through `expect_restart`.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from . import systems
from .lines import FIRST_BOOT_OUTPUT
from .systems import APPLICATION, LOADER, ROM, SOFT_RESTART, SYSTEM, SYSTEM_PATTERNS
from .tracebacks import TRACEBACK_HEADER, TracebackFinder

MAY_HAVE_CRASHED = "may have crashed"  # begins the message of a crash that only addresses suggest
NEW_CRASH_GAP_LINES = 10  # after this many lines without a crash message, the next such message is a new crash
REPEAT_GAP_LINES = 3  # the same limit, for a repeat of the same message
LOOKBACK_LINES = 12  # how many lines before a start are searched for addresses
CONFIRMATION_LINES = 5  # how many lines after a suspicious word are searched for addresses
MIN_CRASH_ADDRESSES = 4  # this many addresses, in lines that the board does not normally print, suggest a crash
MAX_MATCH_LENGTH = 500  # characters of a line for the expressions whose time grows with the square of its length


@dataclass(frozen=True)
class BootStart:
    """The board started or restarted."""

    line: int


@dataclass(frozen=True)
class ResetReason:
    """The reset reason that a board printed. power_fits: whether a power cut could produce this reason.

    precedes_start: the reason was printed before the start, by a chip that detected its voltage falling.
    """

    line: int
    text: str
    kind: str  # a key of systems.RESET_KINDS, or "" if the word is not recognised
    power_fits: bool
    precedes_start: bool = False


@dataclass(frozen=True)
class ConsoleCrash:
    line: int
    message: str
    traceback: str = field(default="", compare=False)  # if it is one of Python


ConsoleFinding = BootStart | ResetReason | ConsoleCrash

_RESET_KIND_PATTERNS = {kind: re.compile(text, re.IGNORECASE) for kind, text in systems.RESET_KINDS.items()}
_START_PATTERNS = tuple(
    (stage, re.compile(f" ?(?:{text})")) for system in SYSTEM_PATTERNS for stage, text in system.start_patterns
)
_CRASH_PATTERNS = tuple(
    re.compile(rf"\s*+{system.crash_prefix}(?:{'|'.join(system.crash_patterns)})")
    for system in SYSTEM_PATTERNS
    if system.crash_patterns
)
# A crash can interrupt a line of the program's output. In mid-line, these count only if addresses follow.
_MID_LINE_CRASH = re.compile(
    r"Guru Meditation Error|abort\(\) was called at PC|\*\*\*ERROR\*\*\* A stack|assert failed: |Exception \(\d+\):"
    r"|Soft WDT reset|\*{3} PANIC \*{3}|\*{5} [A-Z]+ FAULT \*{5}|ZEPHYR FATAL ERROR"
)
# Words from fault handlers that systems.py does not list. They count as a crash if registers or addresses follow. If
# the line holds nothing else, it is enough that a start or silence follows.
_FAULT_WORDS = (
    r"(?:(?:hard|bus|usage|mem(?:ory)? ?manage(?:ment)?)[ _]?fault|stack[ _]overflow|kernel panic"
    r"|unhandled (?:exception|interrupt|trap)|assert\w*[ _]fail\w*)"
)
_SUSPICIOUS_WORDS = re.compile(
    rf".{{0,40}}?\b(?:{_FAULT_WORDS}|(?:fatal error|exception|panic|fault)\b)", re.IGNORECASE
)
_FAULT_ALONE = re.compile(rf"\W{{0,8}}(?:\w+:? )?{_FAULT_WORDS}(?:[ _]handler)?(?:\W{{0,8}}$|: )", re.IGNORECASE)
_EARLIER_CRASH_MENTION = re.compile(
    r"\b(?:previous|last|earlier|stored|saved|recorded)\b.*\b(?:crash|panic|exception|fault|run|boot|core ?dump)"
    r"|\b(?:crash|panic|exception|fault|core ?dump)\b.*\b(?:previous|last|earlier|stored|saved|found)\b",
    re.IGNORECASE,
)
# Lines without any of these words need no further checks.
_CRASH_HINT_WORDS = (
    *("fault", "panic", "exception", "overflow", "assert", "fatal", "crash", "abort", "wdt", "unhandled"),
    *("core", "run", "boot"),
)
_ADDRESS = re.compile(r"(?<![\w-])(?:0x)?[\da-fA-F]{8}(?![\w-])")
_REGISTER_DUMP = re.compile(
    r"\s*+(?:Core +\d+ )?(?:register dump|Backtrace\b|Stack (?:memory|dump)|Call [Tt]race|Rebooting|>>>stack|ctx: )"
    r"|(?:\S{1,20}\s+){0,2}?\W{0,4}(?:pc|lr|x?psr|mepc|epc1?|mcause|cfsr|hfsr|r\d\d?)"
    r"(?:\s*[:=]\s*(?:0x)?[\da-f]{6,}|\s+(?:0x)?[\da-f]{8})\b",
    re.IGNORECASE,
)


def classify_reset_reason(reason_text: str) -> str:
    """Classifies a reset reason as a key of systems.RESET_KINDS. Returns "" if it is not recognised."""
    return next((kind for kind, expression in _RESET_KIND_PATTERNS.items() if expression.search(reason_text)), "")


def could_be_power_loss(reason_text: str) -> bool:
    """Whether a power loss could produce this reset reason, judging by the word alone."""
    return classify_reset_reason(reason_text) not in ("software", "watchdog", "deep-sleep", "crash")


def is_start_line(text: str) -> bool:
    """Whether this line is only printed at startup."""
    return _parse_start_line(text) is not None


def is_crash_line(text: str) -> bool:
    """Whether this line alone shows a crash, or begins a traceback."""
    return text.startswith(TRACEBACK_HEADER) or any(p.match(text, 0, MAX_MATCH_LENGTH) for p in _CRASH_PATTERNS)


def _parse_start_line(text: str) -> tuple[int, str] | None:
    """For a startup line, returns its stage (such as ROM or LOADER) and the reset reason in it."""
    for stage, pattern in _START_PATTERNS:
        if match := pattern.match(text):
            return stage, match.groupdict().get("reason") or ""
    return None


class ConsoleParser:
    """Interprets one board's console. is_custom_start(text): whether the application prints this at every start."""

    def __init__(self, is_custom_start: Callable[[str], object] = lambda _text: False) -> None:
        self._is_custom_start = is_custom_start
        self._traceback_finder = TracebackFinder()
        self._traceback_line = 0
        self._boot_stage = SOFT_RESTART  # the stage that the current start has reached
        self._first_boot_line = ""  # the first line of that start
        self._rom_reason = ""  # the last reset reason that the ROM printed
        self._has_rom_failed_to_read = False  # since it printed that reason
        # An early ESP32 whose flash is slow at power-on is reset by its ROM's watchdog, and reports that as the cause.
        self.has_rom_retried_at_power_on = False  # in the current start
        self._application_line_count = 0  # application lines since the last startup line
        self._is_in_loader = False  # a boot loader is printing, so the next banner is the application's
        self._saw_low_voltage = False  # low voltage was reported, which explains the next start
        self._started_after_low_voltage = False
        self._is_in_reason_list = False  # a list of reasons follows, one per line
        # that list includes power, so its other reasons may be left over from earlier resets
        self._reason_list_has_power = False
        self._crash_messages: set[str] = set()  # the messages of the current crash
        self._has_only_tracebacks = False  # among those messages
        self._possibly_earlier_crash: ConsoleCrash | None = None  # a crash message that may refer to an earlier crash
        self._lines_since_crash = NEW_CRASH_GAP_LINES  # lines since then
        self._earlier_crash_lines_left = 0  # lines in which crash messages refer to an earlier crash
        self._suspected_crash: ConsoleCrash | None = None
        self._lines_since_suspicion = 0  # lines since then
        self._is_clear_fault = False  # its wording is so clear that a following start, or silence, confirms it
        self._is_start_expected = False  # the host has caused the next start
        # (shape, address count) of recent lines
        self._recent_line_shapes: deque[tuple[str, int]] = deque(maxlen=LOOKBACK_LINES)
        self._normal_line_shapes: set[str] = set()  # shapes of lines whose addresses are normal output

    def expect_restart(self) -> None:
        """Notes that the host cut the power or reset the board, so the next output is from an expected new start."""
        self._boot_stage, self._first_boot_line, self._application_line_count, self._is_in_loader = (
            SOFT_RESTART,
            "",
            0,
            False,
        )
        self._saw_low_voltage = self._started_after_low_voltage = self._is_start_expected = True
        self.has_rom_retried_at_power_on = False
        self._reset_crash_state()

    def feed(self, text: str, line: int = 0) -> list[ConsoleFinding]:
        """Returns the findings in this line, and any that it confirms in earlier lines."""
        self._has_rom_failed_to_read |= text.startswith("flash read err")
        findings = self._detect_boot_start(text, line)
        findings += self._detect_reset_reasons(text, line)
        if systems.LOW_VOLTAGE.match(text):
            self._saw_low_voltage = True
            findings.append(ResetReason(line, text.strip(), "brown-out", True, True))
        elif not findings and not systems.ROM_LINES.match(text):
            findings += self._detect_crash(text, line)
        return findings

    def finish(self) -> list[ConsoleFinding]:
        """Returns the findings at the end of the log, since a board may have halted right after a fault message."""
        return self._confirm_suspected_crash() if self._is_clear_fault and not self._lines_since_suspicion else []

    # Starts.

    def _detect_boot_start(self, text: str, line: int) -> list[ConsoleFinding]:
        stage_and_reason = _parse_start_line(text)
        is_custom = stage_and_reason is None and bool(self._is_custom_start(text))
        if is_custom:
            stage_and_reason = APPLICATION, ""
        if stage_and_reason is None:
            if (
                systems.BOOT_LOADER_LINES.search(text)
                and self._boot_stage >= LOADER
                and self._application_line_count < REPEAT_GAP_LINES
            ):
                self._is_in_loader = True
            elif not systems.ROM_LINES.match(text):
                self._application_line_count += 1
                self._saw_low_voltage = self._saw_low_voltage and self._application_line_count < LOOKBACK_LINES
                self._is_in_loader = self._is_in_loader and self._application_line_count < LOOKBACK_LINES
            return []
        stage, reason_text = stage_and_reason
        is_same_start = self._is_same_boot_line(stage, text, reason_text)
        findings: list[ConsoleFinding] = []
        if not is_same_start:
            findings = [
                *self._detect_unreported_crash(
                    line, is_first_boot_line=is_custom or FIRST_BOOT_OUTPUT.match(text) is not None
                ),
                BootStart(line),
            ]
            self._started_after_low_voltage, self._saw_low_voltage = self._saw_low_voltage, False
            self._boot_stage, self._first_boot_line = stage, text
            self.has_rom_retried_at_power_on = False
            self._reset_crash_state()
        elif stage == self._boot_stage:
            self._first_boot_line = ""  # a third one would be another start
        is_first_output = not self._application_line_count
        self._boot_stage, self._application_line_count = max(stage, self._boot_stage), 0
        self._is_in_loader = stage == LOADER
        if stage == ROM and reason_text:
            follows_power_on = is_same_start and classify_reset_reason(self._rom_reason) in ("power", "brown-out")
            is_retry = follows_power_on or self._has_rom_failed_to_read or self._started_after_low_voltage
            self.has_rom_retried_at_power_on = is_retry and "RTCWDT_RTC" in reason_text
            self._has_rom_failed_to_read = False
        self._rom_reason = reason_text if stage == ROM else self._rom_reason
        if reason_text:
            findings.append(
                self._build_reset_reason(
                    reason_text,
                    line,
                    is_first_output=is_first_output and (is_same_start or self._started_after_low_voltage or line <= 5),
                )
            )
        return findings

    def _is_same_boot_line(self, stage: int, text: str, reason_text: str) -> bool:
        """Whether this line continues the current start, as opposed to beginning a new one."""
        if stage == SOFT_RESTART or self._boot_stage == SOFT_RESTART:
            return False
        if stage > self._boot_stage or (stage == SYSTEM and self._is_in_loader):
            return True
        if self._application_line_count:
            return False
        if stage == ROM:  # an ESP32's flash may be slow at power-on, and opening the port resets some chips
            is_repeated = "RTCWDT_RTC" in self._rom_reason and not self._started_after_low_voltage
            return classify_reset_reason(reason_text) == "usb" or ("RTCWDT_RTC" in reason_text and not is_repeated)
        return text == self._first_boot_line  # a silent boot loader and its application print the same banner

    # Reasons.

    def _detect_reset_reasons(self, text: str, line: int) -> list[ConsoleFinding]:
        if self._is_in_reason_list:
            list_item = systems.RESET_REASON_ITEM.match(text)
            self._is_in_reason_list = list_item is not None
            if list_item is None:
                return []
            reason = self._build_reset_reason(list_item["reason"], line)
            self._reason_list_has_power |= reason.kind in ("power", "brown-out")
            return [replace(reason, power_fits=reason.power_fits or self._reason_list_has_power)]
        if "ause" not in text and "eason" not in text:
            return []
        match = systems.RESET_REASON_LINE.match(text)
        if match is None:
            return []
        self._is_in_reason_list, self._reason_list_has_power = match["reason"] is None, False
        return [] if self._is_in_reason_list else [self._build_reset_reason(match["reason"], line)]

    def _build_reset_reason(self, reason_text: str, line: int, *, is_first_output: bool = False) -> ResetReason:
        kind = classify_reset_reason(reason_text)
        if kind == "software" and self._started_after_low_voltage:
            kind = "brown-out"  # the chip reset itself because of low voltage
        return ResetReason(
            line, reason_text, kind, self.is_consistent_with_power_loss(reason_text, is_first_output=is_first_output)
        )

    def is_consistent_with_power_loss(self, reason_text: str, *, is_first_output: bool = False) -> bool:
        """Whether a power loss could have caused the start for which the board reports this reason.

        is_first_output: only the chip itself has printed anything since power-on.
        """
        if classify_reset_reason(reason_text) == "software":
            return self._started_after_low_voltage
        if self.has_rom_retried_at_power_on and classify_reset_reason(reason_text) == "watchdog":
            return True
        return could_be_power_loss(reason_text) or (is_first_output and "RTCWDT_RTC" in reason_text)

    # Crashes.

    def _detect_crash(self, text: str, line: int) -> list[ConsoleFinding]:
        traceback = self._detect_traceback(text, line)
        crash_match = next(
            (match for pattern in _CRASH_PATTERNS if (match := pattern.match(text, 0, MAX_MATCH_LENGTH))), None
        )
        address_count = len(_ADDRESS.findall(text)) or int(_REGISTER_DUMP.match(text) is not None)
        self._record_line_shape(text, address_count)
        if traceback:
            return self._report_crash_once(*traceback, is_traceback=True)
        if crash_match is not None:
            return self._report_crash_once(ConsoleCrash(line, text.strip()))
        if address_count:
            self._earlier_crash_lines_left = (
                max(self._earlier_crash_lines_left, 2) if self._earlier_crash_lines_left else 0
            )
            return self._confirm_suspected_crash() if _REGISTER_DUMP.match(text) or address_count > 2 else []
        self._lines_since_crash += 1
        self._lines_since_suspicion += 1
        self._earlier_crash_lines_left = max(0, self._earlier_crash_lines_left - 1)
        if self._lines_since_suspicion >= CONFIRMATION_LINES:
            self._suspected_crash = None
        if not any(hint in text.lower() for hint in _CRASH_HINT_WORDS):
            return []
        if _EARLIER_CRASH_MENTION.search(text, 0, MAX_MATCH_LENGTH):
            self._earlier_crash_lines_left = 3
        elif not self._earlier_crash_lines_left and (
            self._lines_since_crash >= REPEAT_GAP_LINES or self._has_only_tracebacks
        ):
            suspicious_match = _MID_LINE_CRASH.search(text) or _SUSPICIOUS_WORDS.match(text)
            if suspicious_match is not None:
                self._suspected_crash, self._lines_since_suspicion = (
                    ConsoleCrash(line, text[suspicious_match.start() :].strip()),
                    0,
                )
                self._is_clear_fault = _FAULT_ALONE.match(text) is not None
        return []

    def _detect_traceback(self, text: str, line: int) -> tuple[ConsoleCrash] | None:
        if "Traceback (most recent call last)" in text:
            self._traceback_line = line
        if (traceback := self._traceback_finder.feed(text)) is None:
            return None
        return (ConsoleCrash(self._traceback_line or line, *traceback),)

    def _report_crash_once(self, crash: ConsoleCrash, *, is_traceback: bool = False) -> list[ConsoleFinding]:
        """Reports a crash once, although it usually prints several messages.

        The program may have caught and logged a traceback, so a crash of another kind after it is a new one.
        """
        message_shape = re.sub(r"\d+", "0", crash.message)
        is_new = self._lines_since_crash >= (
            REPEAT_GAP_LINES if message_shape in self._crash_messages else NEW_CRASH_GAP_LINES
        )
        is_new |= self._has_only_tracebacks and not is_traceback
        self._has_only_tracebacks = is_traceback and (is_new or self._has_only_tracebacks)
        self._crash_messages = {message_shape} if is_new else self._crash_messages | {message_shape}
        self._lines_since_crash, self._suspected_crash = 0, None
        if self._earlier_crash_lines_left:
            self._earlier_crash_lines_left = 3
            self._possibly_earlier_crash = crash if is_new else self._possibly_earlier_crash
            return []
        return [crash] if is_new else []

    def _confirm_suspected_crash(self) -> list[ConsoleFinding]:
        """Confirms the suspected crash, because addresses or a start have followed it."""
        if self._suspected_crash is None:
            return []
        return self._report_crash_once(self._suspected_crash)

    def _record_line_shape(self, text: str, address_count: int) -> None:
        """Remembers which lines with addresses are part of this board's normal output."""
        if (
            len(self._recent_line_shapes) == LOOKBACK_LINES
            and self._recent_line_shapes[0][1]
            and len(self._normal_line_shapes) < 200
        ):
            self._normal_line_shapes.add(self._recent_line_shapes[0][0])
        self._recent_line_shapes.append((re.sub(r"[\da-fA-F]+", "0", text) if address_count else "", address_count))

    def _detect_unreported_crash(self, line: int, *, is_first_boot_line: bool) -> list[ConsoleFinding]:
        """Searches the last lines before an unplanned start for a crash that has not been reported yet.

        Lines of a start other than its very first may follow addresses printed by a boot loader.
        """
        unusual_indexes = [
            index
            for index, (shape, address_count) in enumerate(self._recent_line_shapes)
            if address_count and shape not in self._normal_line_shapes
        ]
        if self._is_start_expected:
            self._is_start_expected = False
            self._normal_line_shapes |= {self._recent_line_shapes[index][0] for index in unusual_indexes}
            return []
        if self._crash_messages and self._lines_since_crash < NEW_CRASH_GAP_LINES:
            return (
                [self._possibly_earlier_crash]
                if self._possibly_earlier_crash is not None and self._lines_since_crash < REPEAT_GAP_LINES
                else []
            )
        if self._is_clear_fault and self._lines_since_suspicion < REPEAT_GAP_LINES:
            return self._confirm_suspected_crash()
        total_address_count = sum(self._recent_line_shapes[index][1] for index in unusual_indexes)
        if (
            not is_first_boot_line
            or total_address_count < MIN_CRASH_ADDRESSES
            or unusual_indexes[-1] < len(self._recent_line_shapes) - REPEAT_GAP_LINES
        ):
            return []
        return [
            ConsoleCrash(
                max(0, line - len(self._recent_line_shapes) + unusual_indexes[0]),
                f"{MAY_HAVE_CRASHED}: {total_address_count} addresses, then a start",
            )
        ]

    def _reset_crash_state(self) -> None:
        self._earlier_crash_lines_left, self._lines_since_crash = 0, NEW_CRASH_GAP_LINES
        self._crash_messages = set()
        self._possibly_earlier_crash = self._suspected_crash = None
        self._is_clear_fault = self._has_only_tracebacks = False
        self._recent_line_shapes.clear()
