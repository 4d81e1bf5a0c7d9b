"""Shows users what a board printed when it did not do what a step expected.

    output = read_board_output(b"... The filesystem appears to be corrupted ...")
    output.explain("board b1 gives no prompt")  ->  that sentence, the trouble, and the few lines that show it

Every command that waits for a board quotes it through this module, so the lines are always few, cannot control a
terminal, and hold no passwords. history/consoles recognises the troubles. Must not talk to a board.

A board is judged by where it ends up: the starts that failed before one that has succeeded are no trouble.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from brownout_node.transport.serial import HostDecoder

from ...history.consoles import failures, symptoms, systems
from ...history.consoles.lines import ConsoleLineReader
from ...history.consoles.parser import (
    BootStart,
    ConsoleCrash,
    ConsoleFinding,
    ConsoleParser,
    ResetReason,
    is_crash_line,
)
from ...history.consoles.tracebacks import TRACEBACK_HEADER
from ...util.terminal_escape import escape_for_terminal
from ..gateway.debug_log import MASK, mask_secrets

MAX_OUTPUT_BYTES = 32_768  # how much of a board's output is worth keeping: several rounds of a boot loop
MAX_QUOTED_LINES, MAX_QUOTED_CHARACTERS = 6, 200
CONTEXT_LINES = 2  # before and after the line that shows a trouble
MIN_SECRET_CHARACTERS = 4  # masking a shorter password would make any text unreadable, and show what it is
QUOTE_INDENT = "  "
MAKES_FILE_SYSTEM = "Performing initial setup"  # MicroPython's words at its first start on an ESP32

_MICROPYTHON_FILE_DAMAGE = re.compile(r"(?:The |FAT )?[Ff]ilesystem appears to be corrupted")
_MICROPYTHON_BANNER = re.compile(r"MicroPython \S.{0,100}? on \d{4}-\d\d-\d\d;")
_ERROR_LINE = re.compile(rf"E {systems.ESP_TIME} ")
_SPOKEN_PASSWORD = re.compile(r"(\b(?:pass(?:word|wd|phrase)|psk)(?: is)? +)(?![=:])\S+", re.IGNORECASE)
_PROMPT_ALONE = re.compile(r"[>. ]*|OK|raw REPL; CTRL-B to exit")
# The flasher reads files in base64, and config.json has passwords.
_BASE64_LINE = re.compile(r"(?:[A-Za-z0-9+/]{4}){3,}|(?:[A-Za-z0-9+/]{4})*[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=")


class Trouble(Enum):
    """What a board's output shows. Each value completes a sentence that begins with the board."""

    DAMAGED_FILES = "says that its file system is corrupted"
    BROWN_OUT_LOOP = "keeps restarting for lack of voltage"
    BOOT_LOOP = "keeps restarting"
    NO_PROGRAM = "finds no program that it can start"
    BOOT_LOADER = "waits in its boot loader"
    CRASH = "has crashed"
    BROWN_OUT = "has had too little voltage"
    OTHER_FAILURE = "reports a failure"


# With these, a board will not work until somebody does something about it.
LASTING_TROUBLES = (
    Trouble.DAMAGED_FILES,
    Trouble.BROWN_OUT_LOOP,
    Trouble.BOOT_LOOP,
    Trouble.NO_PROGRAM,
    Trouble.BOOT_LOADER,
)


@dataclass(frozen=True)
class BoardOutput:
    """lines: those that show the trouble, or else the last ones. They are safe to print.

    may_be_looping: the board has failed or restarted by itself, so listening for longer may show a boot loop.
    may_recover: only one attempt to load its program has failed, and the ROM will make another.
    is_starting: its last line is one of those that come before the program's own.
    """

    lines: tuple[str, ...] = ()
    trouble: Trouble | None = None
    may_be_looping: bool = False
    may_recover: bool = False
    is_starting: bool = False

    @property
    def has_lasting_trouble(self) -> bool:
        return self.trouble in LASTING_TROUBLES

    @property
    def is_worth_more_listening(self) -> bool:
        return self.may_recover or (self.may_be_looping and not self.has_lasting_trouble)

    @property
    def is_blank_chip(self) -> bool:
        return self.trouble in (Trouble.NO_PROGRAM, Trouble.BOOT_LOADER)

    def explain(self, problem: str, remedy: str = "") -> str:
        """Returns the problem, followed by what the board printed and the remedy."""
        if not self.lines:
            return f"{_end_sentence(problem)} {remedy}" if remedy else problem
        introduction = f"It {self.trouble.value}, and printed:" if self.trouble else "It last printed:"
        heading = f"{_end_sentence(problem)} {introduction}"
        return "\n".join([heading, *(QUOTE_INDENT + line for line in self.lines), *filter(None, [remedy])])


def _end_sentence(text: str) -> str:
    return text if text.endswith((".", "?")) else f"{text}."


def join_problems(problems: Sequence[str]) -> str:
    """Joins the messages about several boards. If one of them quotes its board, each begins a new line."""
    return ("\n" if any("\n" in problem for problem in problems) else "; ").join(problems)


def list_passwords(*tables: Mapping[str, Any] | None) -> list[str]:
    """The passwords in tables such as a rig's [wifi], for the `secrets` of this module's functions."""
    return [str(table["password"]) for table in tables if table and table.get("password")]


def make_line_safe(line: str, secrets: Sequence[str] = ()) -> str:
    """Masks these secrets and whatever looks like one, escapes control characters, and shortens the line."""
    for secret in secrets:
        if len(secret) >= MIN_SECRET_CHARACTERS:
            line = line.replace(secret, MASK)
    line = escape_for_terminal(_SPOKEN_PASSWORD.sub(rf"\1{MASK}", mask_secrets(line)))
    return line if len(line) <= MAX_QUOTED_CHARACTERS else f"{line[:MAX_QUOTED_CHARACTERS]}..."


def read_board_output(data: bytes, secrets: Sequence[str] = ()) -> BoardOutput:
    """Interprets the bytes of a console. The frames of Brownout's firmware are left out."""
    pieces = list(HostDecoder().feed(data))
    if any(is_frame and piece for is_frame, piece in pieces):
        data = b"".join(piece for is_frame, piece in pieces if not is_frame)
    reader = ConsoleLineReader()
    # A line that is still arriving may end in the middle of a password, which could then not be recognised.
    lines = reader.feed(data) or reader.flush_partial_line()
    return read_console_lines([line for line in lines if not _BASE64_LINE.fullmatch(line)], secrets)


def read_console_lines(lines: Sequence[str], secrets: Sequence[str] = ()) -> BoardOutput:
    """Interprets the lines of a console, and chooses those that matter."""
    lines = [line for line in lines if not _PROMPT_ALONE.fullmatch(line)]
    parser, finder = ConsoleParser(), failures.LogFailureFinder()
    findings: list[ConsoleFinding] = []
    for number, line in enumerate(lines, 1):
        new_findings = parser.feed(line, number)
        finder.feed(line, number, None, new_findings)
        findings += new_findings
    findings += [*parser.finish(), *finder.reported_crashes()]

    trouble, line_number = _find_trouble(lines, findings, finder.find_failures())
    if trouble is not None and (start_index := _find_successful_start(lines, findings, trouble)):
        return read_console_lines(lines[start_index:], secrets)
    if trouble is None:
        chosen_lines = list(dict.fromkeys(reversed(lines)))[: CONTEXT_LINES + 1][::-1]
    else:
        chosen_lines = _choose_lines_around(lines, line_number - 1, findings)
    has_reset_itself = any(isinstance(finding, ResetReason) and finding.kind == "software" for finding in findings)
    has_restarted = sum(isinstance(finding, BootStart) for finding in findings) > 1
    has_logged_error = bool(lines) and _ERROR_LINE.match(lines[-1]) is not None
    return BoardOutput(
        tuple(make_line_safe(line, secrets) for line in chosen_lines),
        trouble,
        may_be_looping=trouble is not None or has_reset_itself or has_restarted or has_logged_error,
        may_recover=trouble is Trouble.NO_PROGRAM and _count_failed_attempts(lines) == 1,
        is_starting=bool(lines) and (_is_routine_boot_line(lines[-1]) or lines[-1] == MAKES_FILE_SYSTEM),
    )


def _find_successful_start(lines: Sequence[str], findings: Sequence[ConsoleFinding], trouble: Trouble) -> int:
    """The index of the line from which the board has got past this trouble, or 0 if it has not."""
    # After Ctrl-C, a board with damaged files gives a prompt too.
    if trouble not in LASTING_TROUBLES or trouble is Trouble.DAMAGED_FILES:
        return 0
    start_indexes = [finding.line - 1 for finding in findings if isinstance(finding, BootStart)]

    # A board that restarts again after its banner is in a loop all the same.
    banner_index = next((index for index, line in enumerate(lines) if _MICROPYTHON_BANNER.match(line)), 0)
    if banner_index and all(
        index <= banner_index or _MICROPYTHON_BANNER.match(lines[index]) for index in start_indexes
    ):
        return banner_index

    # Other firmware has no prompt. It has been found if a later start has printed what no boot loader prints.
    if trouble in (Trouble.NO_PROGRAM, Trouble.BOOT_LOADER) and start_indexes:
        rom_indexes = [index for index, line in enumerate(lines) if line.startswith("rst:")]
        attempt_index = max([start_indexes[-1], *rom_indexes])
        last_boot = lines[attempt_index:]
        has_failed = any(symptoms.BOOT_ERROR.match(line) or symptoms.DOWNLOAD_MODE.match(line) for line in last_boot)
        # Noise may have spoilt the ROM's last line, but no ROM prints a log.
        is_loaded = any(symptoms.BOOT_PROGRESS.match(line) or symptoms.LOG_LINE.match(line) for line in last_boot)
        has_only_rom_failed = all(systems.ROM_LINES.match(line) for line in lines if symptoms.BOOT_ERROR.match(line))
        if is_loaded and not has_failed and (has_only_rom_failed or not _is_routine_boot_line(last_boot[-1])):
            return attempt_index
    return 0


def _count_failed_attempts(lines: Sequence[str]) -> int:
    """How many of a ROM's attempts to load a program have printed an error. Each begins with its reset reason."""
    attempt, failed_attempts = 0, set()
    for line in lines:
        attempt += line.startswith("rst:")
        if symptoms.BOOT_ERROR.match(line):
            failed_attempts.add(attempt)
    return len(failed_attempts)


def _find_trouble(
    lines: Sequence[str], findings: Sequence[ConsoleFinding], log_failures: Sequence[failures.LogFailure]
) -> tuple[Trouble | None, int]:
    """Returns the gravest trouble, and the number of the line that shows its cause."""
    for number, line in enumerate(lines, 1):
        if _MICROPYTHON_FILE_DAMAGE.match(line):
            return Trouble.DAMAGED_FILES, number

    certain_lines = {failure.kind: failure.line for failure in log_failures if failure.is_certain}
    starts = [finding.line for finding in findings if isinstance(finding, BootStart)]
    crashes = sorted(finding.line for finding in findings if isinstance(finding, ConsoleCrash))
    brown_outs = [
        finding.line for finding in findings if isinstance(finding, ResetReason) and finding.kind == "brown-out"
    ]
    if failures.BROWN_OUT_LOOP in certain_lines and brown_outs:
        return Trouble.BROWN_OUT_LOOP, brown_outs[0]
    if failures.BOOT_FAILURE in certain_lines:
        return Trouble.NO_PROGRAM, certain_lines[failures.BOOT_FAILURE]

    # The output may begin in the middle of a crash report, so a crash after a start is the better one to show.
    crashes = [number for number in crashes if starts and number > starts[0]] or crashes
    crashed_boots = {sum(start <= number for start in starts) for number in crashes}
    if failures.BOOT_LOOP in certain_lines or len(crashed_boots) >= failures.MIN_LOOP_BOOTS:
        if crashes:
            return Trouble.BOOT_LOOP, crashes[0]
        # Without a crash, the cause is among the last words of a boot that was heard from start to end.
        return Trouble.BOOT_LOOP, starts[-1] - 1 if len(starts) > 1 else certain_lines[failures.BOOT_LOOP]

    for failure in log_failures:
        if failure.kind == failures.BOOT_FAILURE and symptoms.DOWNLOAD_MODE.match(failure.description):
            return Trouble.BOOT_LOADER, failure.line
    if crashes:
        return Trouble.CRASH, crashes[0]
    if brown_outs:
        return Trouble.BROWN_OUT, brown_outs[0]
    return (Trouble.OTHER_FAILURE, min(certain_lines.values())) if certain_lines else (None, 0)


def _choose_lines_around(lines: Sequence[str], index: int, findings: Sequence[ConsoleFinding]) -> list[str]:
    """Chooses the line at this index, its neighbours in the same boot, and the errors that this boot logged before."""
    start_indexes = [finding.line - 1 for finding in findings if isinstance(finding, BootStart)]
    boot_start = max((start for start in start_indexes if start <= index), default=0)
    boot_end = min((start for start in start_indexes if start > index), default=len(lines))

    # A traceback says what went wrong in its last line.
    if lines[index].startswith(TRACEBACK_HEADER):
        index = next((later for later in range(index + 1, boot_end) if not lines[later].startswith(" ")), index)

    # After MicroPython's preface, a later line names the crash. The advice between the two is left out.
    if lines[index].startswith(systems.CRASH_PREFACE):
        following = range(index + 1, min(boot_end, index + 1 + systems.PREFACE_LINES))
        if naming_index := next((later for later in following if is_crash_line(lines[later])), 0):
            lines_without_preface = [*lines[boot_start:index], *lines[naming_index:boot_end]]
            return _choose_lines_around(lines_without_preface, index - boot_start, ())

    # What a chip's ROM prints at every start says nothing, unless there is nothing else but the reason for the reset.
    candidates = [other for other in range(boot_start, boot_end) if not _is_routine_boot_line(lines[other])]
    if not candidates:
        return [lines[boot_start]]
    before = [other for other in candidates if other < index]
    errors = [other for other in before if _ERROR_LINE.match(lines[other])]
    from_index = [other for other in candidates if other >= index]
    chosen = sorted({*errors[:1], *before[-CONTEXT_LINES:], *from_index[: CONTEXT_LINES + 1]})
    return list(dict.fromkeys(lines[other] for other in chosen))[:MAX_QUOTED_LINES]


def _is_routine_boot_line(line: str) -> bool:
    if symptoms.BOOT_ERROR.match(line) or symptoms.DOWNLOAD_MODE.match(line) or _ERROR_LINE.match(line):
        return False
    if line.startswith("rst:"):
        return "WDT" not in line and "BROWN" not in line
    return bool(systems.ROM_LINES.match(line.lstrip()) or symptoms.LOADER_LINE.match(line))
