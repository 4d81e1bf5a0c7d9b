"""`re` of a Pico W, whose matches also have `groups`, `span`, `start` and `end` (ports/rp2/mpconfigport.h)."""

import re
import struct

import uctypes

# The interpreter knows where each group is, but does not tell. In extmod/modre.c, a match consists of its type, the
# number of its groups and its text, followed by the addresses at which each group starts and ends.
_HEAD = "PiP"


def _read_memory(layout, address):
    return struct.unpack(layout, uctypes.bytes_at(address, struct.calcsize(layout)))


class _Match:
    def __init__(self, found, text):
        self._found, self._text, self.group = found, text, found.group

    def groups(self):
        count = _read_memory(_HEAD, id(self._found))[1]
        return tuple(map(self.group, range(1, count)))

    def span(self, index=0):
        group = self.group(index)
        if group is None:
            return -1, -1
        start_address = _read_memory("P", id(self._found) + struct.calcsize(_HEAD + "PP" * index))[0]
        start = start_address - uctypes.addressof(self._text)
        if isinstance(self._text, str):  # a character may have several bytes
            start = len(str(memoryview(self._text)[:start], "utf-8"))
        return start, start + len(group)

    def start(self, index=0):
        return self.span(index)[0]

    def end(self, index=0):
        return self.span(index)[1]


class _Pattern:
    def __init__(self, compiled):
        self._compiled, self.split = compiled, compiled.split

    def match(self, text, *limits):
        found = self._compiled.match(text, *limits)
        return found and _Match(found, text)

    def search(self, text, *limits):
        found = self._compiled.search(text, *limits)
        return found and _Match(found, text)

    def sub(self, replacement, text, *options):
        if callable(replacement):
            return self._compiled.sub(lambda found: replacement(_Match(found, text)), text, *options)
        return self._compiled.sub(replacement, text, *options)


def compile(pattern, *flags):
    return pattern if isinstance(pattern, _Pattern) else _Pattern(re.compile(pattern, *flags))


def match(pattern, text, *flags):
    return compile(pattern).match(text)


def search(pattern, text, *flags):
    return compile(pattern).search(text)


def sub(pattern, *arguments):
    return compile(pattern).sub(*arguments)
