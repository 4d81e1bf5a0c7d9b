r"""Turns the bytes of a board's console into clean lines of text, whatever firmware wrote them.

    reader = ConsoleLineReader()
    reader.feed(b"\x1b[0;32mI (12) store: saved 4\x1b[0m\r\nI (30) sto")  ->  ["I (12) store: saved 4"]
    reader.flush_partial_line()  # its power was cut                      ->  [PartialLine("I (30) sto")]

Must not depend on the meaning of a line, or on the time.
"""

from __future__ import annotations

import re

MAX_LINE_BYTES = 4096  # the most bytes that are buffered without a line ending
TORN_LINE_MARK = b"\x18"  # ASCII CAN: a virtual lab ends a line with it that the board did not finish

# Besides CR and LF, a line ends at any sequence that repositions the cursor or clears the line or the screen.
LINE_ENDINGS = re.compile(rb"[\r\n]+|\x1b\[[\d;]*[ABEFGHdf]|\x1b\[[12]K|\x1b\[[23]J|\x1bc")
# Terminal escape sequences, such as window titles and colours, including one that has only partly arrived.
ESCAPE_SEQUENCES = (
    r"\x1b(?:\][^\x07\x1b]*(?:\x07|\x1b\\|$)|[P^_][^\x1b]*(?:\x1b\\|$)|\[[0-?]*[ -/]*(?:[@-~]|$)|[ -/]*[0-~]?)"
)
TERMINAL_TOKENS = re.compile(rf"(?P<back>\x1b\[(?P<count>\d*)D|\x08)|{ESCAPE_SEQUENCES}|(?P<text>[^\x1b\x08]+)")
# When a board restarts, or briefly uses another baud rate, garbage bytes appear before the first text.
LEADING_NOISE = re.compile(
    r"^[\x01-\x06\x0e-\x1f\x7f\udc80-\udcff]+(?:.{0,3}[\x01-\x06\x0e-\x1f\x7f\udc80-\udcff]+)*(?=.)"
)
CONTROL_CHARACTERS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f]")
# A shell prompt in front of other output. A prompt that is alone on its line is kept.
PROMPT = re.compile(
    r"^(?:>>> (?!ZEPHYR)"  # MicroPython, CircuitPython
    r"|[\w@.-]+:[~/](?!/)[\w/.-]*[$#] "  # Zephyr, Linux
    r"|(?:nsh|ch|esp\d*\w*|[Cc]ontiki|mynewt|shell|uart|\d+ compat)> "  # NuttX, ChibiOS, ESP-IDF, ...
    r"|msh ?[\w/.-]*>"  # RT-Thread
    r"|>(?!>) ?)+(?=[^\s>])"  # RIOT, Espruino, Lua
)
# The first output of a chip or system. If a reset interrupted a line, this follows directly on the partial line.
FIRST_BOOT_OUTPUT = re.compile(
    r" ?ets [A-Z][a-z]{2} [ \d]\d \d{4}[ ,]|ESP-ROM:\w|rst:0x[\da-f]+ \("  # ESP8266, ESP32
    r"|(?<!\*)\*{3,5} Booting .*\*{3}|(?:main|kernel_init)\(\): This is RIOT!"  # Zephyr, RIOT
)


class TrimmedLine(str):
    """A line that may have lost a prompt before its text, and blanks after it."""

    prompt = blanks = ""


class PartialLine(TrimmedLine):
    """A line whose end has not arrived, and may never. It is displayed, but does not count as a promise."""


def restore_printed_text(line: str) -> str:
    """The line as a terminal shows it."""
    return f"{line.prompt}{line}{line.blanks}" if isinstance(line, TrimmedLine) else str(line)


class ConsoleLineReader:
    """Splits the output of one port into lines. It never returns an empty line."""

    def __init__(self) -> None:
        self._buffer = b""
        self._already_returned = b""  # the part of the unfinished line that `take_new_partial_line` has returned

    def feed(self, data: bytes) -> list[str]:
        """Adds bytes, and returns the lines that they complete."""
        *complete_lines, self._buffer = LINE_ENDINGS.split(self._buffer + data)
        if len(self._buffer) > MAX_LINE_BYTES:
            return [
                line for raw_line in complete_lines for line in clean_raw_line(raw_line)
            ] + self.flush_partial_line()
        return [line for raw_line in complete_lines for line in clean_raw_line(raw_line)]

    def take_new_partial_line(self) -> list[str]:
        """Returns the unfinished line, such as a question. Call it when the port has been quiet for a while.

        The text is returned only once. When the line ends, `feed` returns all of it.
        """
        if self._buffer == self._already_returned:
            return []
        self._already_returned = self._buffer
        return clean_raw_line(self._buffer, PartialLine)

    def flush_partial_line(self) -> list[str]:
        """Ends the current line, because the board has lost power, was reset or has disappeared."""
        data, self._buffer = self._buffer, b""
        is_new, self._already_returned = data != self._already_returned, b""
        return clean_raw_line(data, PartialLine) if is_new else []

    @property
    def unfinished_line(self) -> str:
        """The unfinished line, such as a prompt."""
        return apply_escape_sequences(self._buffer.decode(errors="surrogateescape")).encode(errors="replace").decode()


def clean_raw_line(raw_line: bytes, line_type: type[TrimmedLine] = TrimmedLine) -> list[str]:
    """Cleans one raw line. Returns nothing, one line, or a partial line and the startup line that interrupted it."""
    if raw_line.endswith(TORN_LINE_MARK):
        return clean_raw_line(raw_line.rstrip(TORN_LINE_MARK), PartialLine)
    text = apply_escape_sequences(raw_line.decode(errors="surrogateescape"))
    text = CONTROL_CHARACTERS.sub("", LEADING_NOISE.sub("", text))
    prompt = match[0] if (match := PROMPT.match(text)) else ""
    text = text[len(prompt) :].encode(errors="surrogateescape").decode(errors="backslashreplace")
    if (boot_match := FIRST_BOOT_OUTPUT.search(text.rstrip(), 1)) is not None:
        interrupted, startup = text[: boot_match.start()], text[boot_match.start() :]
        return [*_trim_line(prompt, interrupted, PartialLine), *_trim_line("", startup, line_type)]
    return _trim_line(prompt, text, line_type)


def _trim_line(prompt: str, text: str, line_type: type[TrimmedLine]) -> list[str]:
    line = line_type(text.rstrip())
    line.prompt, line.blanks = prompt, text[len(line) :]
    return [line] if line else []


def apply_escape_sequences(text: str) -> str:
    """Returns the text that a terminal would display after processing the escape sequences and backspaces."""
    text = text.replace("\0", "")
    if "\x1b" not in text and "\x08" not in text:
        return text
    characters: list[str] = []
    for token in TERMINAL_TOKENS.finditer(text):
        if token["back"]:  # a shell moves the cursor back to overwrite its prompt
            del characters[-int(token["count"] or 1) :]
        elif token["text"]:
            characters += token["text"]
    return "".join(characters)
