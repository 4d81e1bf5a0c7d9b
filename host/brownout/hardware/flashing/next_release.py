"""Builds a mock next release of the firmware to test upgrades. Messages get extra fields, and one kind is new.

It is made by exact replacements in this release's source, so that an upgrade during a campaign flashes a build that
really differs, on the wire too. Simulated boards share one firmware, so there `convert_to_next_format` rewrites their
messages instead. Must not change what a board decides.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from brownout_node.core.schema import MAX_MESSAGE

from ...errors import RigError
from ...util import resources

RELEASE = 2
EXTRA_FIELDS = b"\x02\x64next"  # RELEASE and a string, in CBOR; appended to each message

# (file in brownout_node, text in this release, text in the next release)
SOURCE_REPLACEMENTS = (
    (
        "core/codec.py",
        ", (schema.VERSION, cluster, source, boot, sequence, kind) + tuple(fields))\n",
        ", (schema.VERSION, cluster, source, boot, sequence, kind) + tuple(fields))\n"
        "    if len(data) <= schema.MAX_MESSAGE - 6:\n"
        '        data = bytes([data[0] + 2]) + data[1:] + b"\\x02\\x64next"\n',
    ),
    (
        "core/node.py",
        "        for protocol in self.protocols:\n            protocol.on_tick()\n",
        "        for protocol in self.protocols:\n            protocol.on_tick()\n"
        "        if now_ms - self._told_ms >= 500:\n"
        "            self._told_ms = now_ms\n"
        "            self.send(schema.ALL, 199, (2,))\n",
    ),
    (
        "core/node.py",
        "        self._handlers = {}",
        "        self._told_ms = 0\n        self._handlers = {199: lambda source, kind, fields: None}",
    ),
    ("core/schema.py", '    (PING, "ping", ', '    (199, "release", "number:u"),\n    (PING, "ping", '),
)


def write_next_release(folder: Path, source: Path | None = None) -> Path:
    """Writes the next release into `folder` and returns `folder`. source: the firmware, if not the bundled one."""
    shutil.copytree(source or resources.firmware_directory(), folder)
    package = folder / "brownout_node"
    if not package.is_dir():
        shutil.copytree(resources.firmware_package_directory(), package)
    for name, old, new in SOURCE_REPLACEMENTS:
        path = package / name
        text = path.read_text(encoding="utf-8")
        if text.count(old) != 1:
            raise RigError(f"{path}: cannot build the next release: {old.strip()[:60]!r} must occur exactly once")
        path.write_text(text.replace(old, new), encoding="utf-8")
    return folder


def convert_to_next_format(data: bytes) -> bytes:
    """Converts a message to the next release's format. A message with no room for more fields is left unchanged."""
    if len(data) > MAX_MESSAGE - len(EXTRA_FIELDS):
        return data
    return bytes([data[0] + 2]) + data[1:] + EXTRA_FIELDS
