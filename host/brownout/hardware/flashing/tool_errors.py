"""Turns the output of esptool or picotool after a failure into its reason, and what to do about it."""

from __future__ import annotations

import re

BOOT_BUTTON_ADVICE = (
    "hold the board's BOOT button until the writing begins, or try another cable, since some carry only power"
)
SUPPLY_ADVICE = "try a shorter cable, or another USB socket: the board may get too little current"
ADVICE_BY_REASON = (  # the first that matches counts
    ("permission denied", "add your user to the group that owns the port, on Debian `dialout`, and log in again"),
    ("no such file", "is the board plugged in? `ls /dev/serial/by-id` lists the ports"),
    ("exclusively lock|resource busy|temporarily unavailable", "the port is busy: end the console or run that has it"),
    ("multiple access", "close any serial monitor that has the port open, and check the board's cable"),
    ("input/output error|no such device", "its port is gone; check its cable and its supply"),
    ("this chip is|wrong chip", "give --chip and the image of the chip that the board has"),
    ("no serial data|wrong boot mode|invalid head of packet|no sync reply|write timeout", BOOT_BUTTON_ADVICE),
    ("stream stopped|stopped responding|packet content|digest mismatch|md5|verification failed", SUPPLY_ADVICE),
    (
        "no accessible rp",  # picotool says the same if it may not open the board
        "hold the board's BOOTSEL button while you plug it in, then try again; if its drive is there already, install"
        " picotool's udev rules",
    ),
)
_FATAL_ERROR_PATTERN = re.compile(
    r"(?:fatal error occurred|serial exception error occurred|^ERROR): ", re.IGNORECASE | re.MULTILINE
)
_POINTER_PREFIXES = ("For troubleshooting", "Hint:", "Note:", "NOTE:")


def explain_tool_failure(stdout: str, stderr: str) -> str:
    output = stderr.strip() or stdout.strip() or "the tool gave no output"
    *before, after = _FATAL_ERROR_PATTERN.split(output)
    lines = [line.strip() for line in after.splitlines() if line.strip() and not line.startswith(_POINTER_PREFIXES)]
    reason = " ".join(lines if before else lines[-1:]).rstrip(".") or output
    # What went well before the error must not choose the advice.
    text = after if before else output
    advice = next((advice for pattern, advice in ADVICE_BY_REASON if re.search(pattern, text, re.IGNORECASE)), "")
    return f"{reason}; {advice}" if advice else reason
