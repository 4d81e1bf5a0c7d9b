"""Reports what the protocols' `observe` returns, whenever it changes. The simulator reads that itself instead.

An event OBSERVED has the observation as the text of a Python dictionary, and the number of changes since the last
report. A value that does not fit is written as `...`. If `observe` is at fault, the text is "!" and the complaint.
A report that had to wait ends with "#" and a hexadecimal mask of the values that changed meanwhile, by sorted name.
The text is the same on every Python, so that a replay gives the same events.

The host can also fetch the whole observation, page by page; see state_pages.py.
"""

from .core import const, schema
from .hooks import FETCH_STATE, OBSERVED, STATE_PAGE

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
        self._copy_number = None
        self._pages = None  # of the copy that the host is fetching
        node.handle(FETCH_STATE, self._on_fetch)

    def report(self):
        """Called after each input. A change that exceeds the rate is reported at a later one."""
        try:
            text = self._read_text()
        except MemoryError:  # a large state must not stop a board that would have worked unobserved
            text = b"..."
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

    def _on_fetch(self, source, kind, fields):
        if source < schema.FIRST_CLIENT:
            return
        copy_number, page = fields
        complaint = b""
        if not page and copy_number != self._copy_number:
            complaint = self._copy_state(copy_number)
        data = self._pages.take(page) if copy_number == self._copy_number else None
        if data is None:
            self._node.emit(STATE_PAGE, (copy_number, page, 0, complaint))
        else:
            self._node.emit(STATE_PAGE, (copy_number, page, self._pages.count, data))

    def _copy_state(self, copy_number):
        """Returns a complaint, which is empty if it has worked."""
        self._pages = self._copy_number = None
        try:
            from .state_pages import Pages

            values = self._read_values()
            if type(values) is bytes:
                return values[1:]
            self._pages = Pages(values)
        except (MemoryError, RuntimeError):  # the latter: the stack is too small for its depth
            return b"memory"
        except TypeError as error:
            return str(error).encode()[:MAX_VALUE_BYTES]
        self._copy_number = copy_number
        return b""

    def _read_values(self):
        """The observations of all protocols in one dictionary, or else "!" and a complaint."""
        values = {}
        effect_count = self._count_effects()
        for protocol in self.protocols:
            observation = protocol.observe()
            if type(observation) is not dict or [name for name in observation if type(name) is not str]:
                return b"!did not return a dictionary of names and values"
            if len(self.protocols) == 1:
                values = observation  # a copy would need a large block of memory
            else:
                values.update(observation)
        return values if self._count_effects() == effect_count else b"!has an effect"

    def _read_text(self):
        parts = self._parts = []
        values = self._read_values()
        if type(values) is bytes:
            return values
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
