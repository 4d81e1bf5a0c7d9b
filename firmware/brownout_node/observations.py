"""Reports what the protocols' `observe` returns, whenever it changes. The simulator reads that itself instead.

An event OBSERVED has the observation as the text of a Python dictionary, and the number of changes since the last
report. A value that does not fit is written as `...`. If `observe` is at fault, the text is "!" and the complaint.
A report that had to wait ends with "#" and a hexadecimal mask of the values that changed meanwhile, by sorted name.
The text is the same on every Python, so that a replay gives the same events.
"""

from .core import const
from .hooks import OBSERVED

MAX_VALUE_BYTES = const(100)
MAX_TEXT_BYTES = const(380)
REPORT_INTERVAL_MS = const(50)  # on average
BURST_REPORTS = const(10)  # so many may follow each other at once
LAST_MASK_BIT = const(29)  # it also stands for all later names
ALL_NAMES = const(0x3FFFFFFF)
WITH_MASKS = const(2)  # in the option `brownout_observe`; recordings of earlier releases have 1, and no masks
_ESCAPES = (("\\", "\\\\"), ("'", "\\'"), ("\n", "\\n"), ("\r", "\\r"), ("\0", "\\x00"))


def describe(value, room):
    """A plain value as a Python literal in UTF-8; None if that takes more than `room` bytes. Raises TypeError."""
    kind = type(value)
    if value is None or kind is bool or kind is int:
        text = str(value).encode()
    elif kind is float:
        text = ("%.6g" % value).encode()
    elif kind not in (str, bytes, bytearray, tuple, list, dict, set, frozenset):
        raise TypeError("returned a value of type %s" % kind.__name__)
    elif len(value) > room:
        return None
    elif kind is str:
        for character, escape in _ESCAPES:
            value = value.replace(character, escape)
        text = ("'" + value + "'").encode()
    elif kind is bytes or kind is bytearray:
        text = ("b'" + "".join(["\\x%02x" % byte for byte in value]) + "'").encode()
    else:
        text = _describe_container(value, room)
    return text if text is not None and len(text) <= room else None


def _describe_container(container, room):
    kind = type(container)
    parts = []
    for item in container:
        part = describe(item, room)
        if part is not None and kind is dict:
            value = describe(container[item], room)
            part = value and part + b":" + value
        if part is None:
            return None
        room -= len(part) + 1
        parts.append(part)
    if kind is tuple:
        return b"(" + b",".join(parts) + (b",)" if len(parts) == 1 else b")")
    if kind is list:
        return b"[" + b",".join(parts) + b"]"
    return b"{" + b",".join(sorted(parts)) + b"}" if parts or kind is dict else b"set()"


class Reporter:
    """`protocols`: those whose `observe` is read."""

    def __init__(self, node):
        self.protocols = []
        self._node = node
        self._text = None
        self._parts = self._reported_parts = ()  # of the text: one for each name
        self._waiting_mask = 0
        self._sends_masks = WITH_MASKS in node.config.options["brownout_observe"].values()
        self._change_count = 0  # since the last report
        self._spent_until_ms = 0  # each report uses up REPORT_INTERVAL_MS, and may borrow them from the future

    def report(self):
        """Called after each input. A change that exceeds the rate is reported at a later one."""
        text = self._read_text()
        if text != self._text:
            self._text = text
            self._change_count += 1
        now_ms = self._node.now_ms
        if self._change_count and self._spent_until_ms < now_ms + BURST_REPORTS * REPORT_INTERVAL_MS:
            self._spent_until_ms = max(self._spent_until_ms, now_ms) + REPORT_INTERVAL_MS
            if self._waiting_mask:
                text += ("#%x" % self._waiting_mask).encode()
            self._node.emit(OBSERVED, (self._change_count, text))
            self._change_count = self._waiting_mask = 0
            self._reported_parts = self._parts
        elif self._change_count and self._sends_masks:
            self._waiting_mask |= self._find_changed_values()

    def _find_changed_values(self):
        if len(self._parts) != len(self._reported_parts):
            return ALL_NAMES
        mask = 0
        for index, part in enumerate(self._parts):
            if part != self._reported_parts[index]:
                mask |= 1 << min(index, LAST_MASK_BIT)
        return mask

    def _count_effects(self):
        node = self._node
        return len(node._records) + len(node._messages) + len(node._events)

    def _read_text(self):
        values = {}
        parts = self._parts = []
        effect_count = self._count_effects()
        for protocol in self.protocols:
            observation = protocol.observe()
            if type(observation) is not dict or [name for name in observation if type(name) is not str]:
                return b"!did not return a dictionary of names and values"
            values.update(observation)
        if self._count_effects() != effect_count:
            return b"!has an effect"
        names = sorted(values)
        # Every name is listed, with `...` at least. The values take what room is left, in the order of their names.
        room = MAX_TEXT_BYTES - sum([len(name.encode()) + 7 for name in names])
        if room < 0:
            return b"..."
        for name in names:
            try:
                text = describe(values[name], min(room + 3, MAX_VALUE_BYTES)) or b"..."
            except TypeError as error:
                return ("!%s" % error).encode()
            room -= len(text) - 3
            parts.append(describe(name, MAX_TEXT_BYTES) + b":" + text)
        for index, name in enumerate(names if self._sends_masks else ()):  # larger values get the room that remains
            if parts[index].endswith(b":..."):
                try:
                    text = describe(values[name], room + 3) or b"..."
                except TypeError as error:
                    return ("!%s" % error).encode()
                room -= len(text) - 3
                parts[index] = parts[index][:-3] + text
        return b"{" + b",".join(parts) + b"}"
