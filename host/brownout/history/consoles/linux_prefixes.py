"""Removes what journalctl, dmesg and syslog put before a message, in any of their formats and languages."""

from __future__ import annotations

import json
import re
from contextlib import suppress

_CLOCK = r"\d\d:\d\d:\d\d[\d.,]*(?:Z|[+-]\d\d:?\d\d)?"
# Up to four words in any language, such as `Thu 2026-03-05`, `févr. 05` or ` 3月 05`, and the time.
_DATE_AND_TIME = rf"(?:<\d+>)? ?(?:(?:[^\s\[\]]{{1,16}} +){{1,4}}?|\d{{4}}-\d\d-\d\dT){_CLOCK}"
_MONTH = r"(?:[^\[\]\d:]{1,24}|[^\[\]\d:]{0,8}\d\d?[^\[\]\d:./-]{0,8}|\d\d?-[^\[\]\d:]{1,8})"  # `Thg 3`, `3-р сар`
_UPTIME = r"\[ *\d+\.\d+(?: <[ \d.]+[* ]?>)?[ *]*\]"
_WRITER = r"(?:kernel|[\w.@()/:\\-]{1,128}\[\d+\])"
_WORD = r"(?:[\w.+-]{1,64}|\(none\)) "  # a time zone, a year, the host, or BusyBox's `user.err`
_FACILITY = r"(?:kern|user|daemon|auth|authpriv|syslog|cron|local\d)"
SYSLOG_PREFIX = re.compile(
    rf"(?:(?P<stamp>{_DATE_AND_TIME}) (?:(?:{_WORD}){{0,3}}?{_WRITER}|(?:{_WORD}){{0,2}}?{_FACILITY}\.\w+ [\w.-]+)"
    rf"|(?P<seconds>{_UPTIME}|1\d{{9}}\.\d+) (?:{_WORD})?{_WRITER}): "
    r"(?!segfault at |unhandled )"  # the kernel's own words about a process
)
DMESG_PREFIX = re.compile(
    rf"(?:{_FACILITY} *: *\w+ *: |<\d+>)?"  # -x, -r
    rf"(?P<stamp>{_UPTIME}|\[ *\+\d+\.\d{{6}}\]|\[< *\d+\.\d{{6}}>\]"  # -H, -d
    rf"|\[{_MONTH} ?\d\d? \d\d:\d\d\]"  # -H
    r"|\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d,\d{6}[+-]\d\d:?\d\d"  # --time-format iso
    rf"|\[(?:[^\s\[\]]{{1,24}} +){{3,6}}{_CLOCK} \d{{4}}(?: <[ \d.]+>)?\]) "  # -T
    rf"|{_FACILITY} *: *\w+ *: "
)
# The line of an entry that has its message, in the formats verbose, export and json-pretty, and in `dmesg -J`.
MESSAGE_FIELD = re.compile(r' {0,4}MESSAGE=|\s*"(?:MESSAGE" |msg"): (?P<quoted>".*"),?$')
KERNEL_UPTIME = re.compile(r"\[ *\d+\.\d{6}\] ")
_COLOUR = re.compile(r"\x1b\[[\d;]*m")


def split_linux_prefix(raw_line: str) -> tuple[str, str] | None:
    """Returns the message and its timestamp, or None if the line is not from a Linux log."""
    line = _COLOUR.sub("", raw_line)
    if '"__CURSOR"' in line and '"MESSAGE"' in line:  # json, json-seq, json-sse
        with suppress(ValueError, KeyError, TypeError):
            entry = json.loads(line[line.index("{") :])
            message = entry["MESSAGE"]  # a list of bytes if it is not printable
            text = message if isinstance(message, str) else bytes(message or ()).decode(errors="replace")
            return text, f"{int(entry.get('__REALTIME_TIMESTAMP', 0)) / 1e6:.6f}"
    if field := MESSAGE_FIELD.match(line):
        with suppress(ValueError):
            return json.loads(field["quoted"]) if field["quoted"] else line[field.end() :], ""
    if prefix := SYSLOG_PREFIX.match(line):
        message = line[prefix.end() :]
        uptime = KERNEL_UPTIME.match(message)
        return message[uptime.end() if uptime else 0 :], prefix["stamp"] or prefix["seconds"]
    if (prefix := DMESG_PREFIX.match(line)) and not KERNEL_UPTIME.match(raw_line):  # that is a timestamp like others
        stamp = prefix["stamp"] or ""
        return line[prefix.end() :], "" if "+" in stamp or stamp.startswith("[<") else stamp
    return None
