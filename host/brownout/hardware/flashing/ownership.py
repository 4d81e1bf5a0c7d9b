"""Distinguishes Brownout's files on a board from the owner's by content, and picks backup names for the owner's.

The last line of Brownout's boot.py and main.py is a hash of the text above it. If the hash matches, the file is
unchanged since the flasher (of any release) wrote it. Brownout's config.json has one exact form. Every other file of
Brownout's has a name that begins with brownout_node. Must not talk to a board.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Collection, Mapping
from itertools import count

CONFIG_FILE = "config.json"
STARTUP_FILES = ("boot.py", "main.py", "boot.mpy", "main.mpy", CONFIG_FILE)  # names that the owner's files may have had
MAX_STARTUP_FILE_BYTES = 64 * 1024  # Brownout's versions of these files are never larger
HASH_LINE_PREFIX = b"# as brownout wrote it: "
# Brownout's boot.py and main.py from releases without that line: the first 16 hex digits of their SHA-256.
LEGACY_DIGESTS = frozenset(("ec38777efec6513b", "9a3ac89f30ce6135", "c1d509601f135203", "1a2810b944e2cade"))
REQUIRED_CONFIG_KEYS = frozenset(("cluster", "board", "bed", "roster"))
LEGACY_CA_FILE = "broker_ca.der"  # Brownout's only if Brownout's config.json names it, as that of earlier releases does
EDITED_MARK = "-ours"  # in the backup name of a file of Brownout's that somebody has edited


def encode_board_config(config: Mapping[str, object]) -> bytes:
    return (json.dumps(config, sort_keys=True, separators=(",", ":")) + "\n").encode()


def append_hash_line(text: bytes) -> bytes:
    """Appends the hash line to one of Brownout's programs."""
    terminated_text = text if text.endswith(b"\n") else text + b"\n"
    return terminated_text + HASH_LINE_PREFIX + _short_digest(terminated_text) + b"\n"


def is_brownout_file(path: str, data: bytes) -> bool:
    """True if this file, one of STARTUP_FILES, is Brownout's. A program that was edited since counts as the owner's."""
    if path == CONFIG_FILE:
        config = parse_board_config(data)
        return config.keys() >= REQUIRED_CONFIG_KEYS and data == encode_board_config(config)
    text, _, digest = data.rpartition(HASH_LINE_PREFIX)
    return digest.strip() == _short_digest(text) or _short_digest(data).decode() in LEGACY_DIGESTS


def parse_board_config(data: bytes) -> dict[str, object]:
    """Parses a board's config.json. Returns an empty dict if it is not a JSON object."""
    try:
        parsed = json.loads(data)
    except ValueError:
        return {}
    return parsed if isinstance(parsed, dict) else {}


def is_edited_copy(path: str, data: bytes, *, has_firmware: bool) -> bool:
    """True if this file, which is not as Brownout wrote it, began as Brownout's. has_firmware: its board has."""
    if path == CONFIG_FILE:
        return has_firmware and parse_board_config(data).keys() >= REQUIRED_CONFIG_KEYS
    return has_firmware and HASH_LINE_PREFIX in data


def unused_backup_name(path: str, existing_names: Collection[str], *, is_edited: bool) -> str:
    """Returns a free backup name, such as main.py.before or main.py.before2. is_edited: see `is_edited_copy`."""
    base_name = f"{path}.before{EDITED_MARK if is_edited else ''}"
    return next(
        candidate
        for number in count(1)
        if (candidate := f"{base_name}{number if number > 1 else ''}") not in existing_names
    )


def latest_backup_name(path: str, existing_names: Collection[str], read_file: Callable[[str], bytes]) -> str | None:
    """Returns the name of the latest backup of the owner's file at `path`.

    Earlier releases marked every file that mentions brownout_node as an edited copy, so the content of those decides.
    """

    def newest_first(suffix: str) -> list[str]:
        names = [name for name in existing_names if re.fullmatch(re.escape(path + suffix) + "[0-9]*", name)]
        return sorted(names, key=lambda name: (len(name), name), reverse=True)

    if plain_backups := newest_first(".before"):
        return plain_backups[0]
    marked_backups = newest_first(f".before{EDITED_MARK}")
    return next((name for name in marked_backups if not is_edited_copy(path, read_file(name), has_firmware=True)), None)


def _short_digest(data: bytes) -> bytes:
    return hashlib.sha256(data).hexdigest()[:16].encode()
