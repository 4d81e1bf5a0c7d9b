"""Checks that the files in a run's folder are complete, undamaged and from this run; a UsageError names any bad file.

The manifest of a finished run holds their checksums. Older runs have none, so only unreadable files are detected in
them. Must not depend on the meaning of a file.
"""

from __future__ import annotations

import json
import zipfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from ..errors import UsageError

MANIFEST = "manifest.json"
PLAN = "plan.json"
VERDICT = "verdict.json"
FAULTS = "faults.jsonl"
OPERATIONS = "history.jsonl"
GAPS = "gaps.jsonl"
POWER = "power.csv"  # the boards' power draw, if their supplies measure it
EVENTS = "events.parquet"
RECORD_FILES = (PLAN, OPERATIONS, FAULTS, GAPS, EVENTS)
FLIGHT_BOARDS, FLIGHT_TAP, FLIGHT_FIRMWARE = "flight/boards.json", "flight/tap.bin.gz", "flight/firmware.zip"
CHECKSUMS_KEY = "files"  # in the manifest: name -> checksum
CHUNK_BYTES = 1 << 20
MALFORMED_ERRORS = (LookupError, TypeError, ValueError, AttributeError, EOFError, zlib.error, zipfile.BadZipFile)


def folder_checksums(folder: Path) -> dict[str, str]:
    """Returns the checksum of each recorded file that exists, by name."""
    names = (*RECORD_FILES, POWER, FLIGHT_BOARDS, FLIGHT_TAP, FLIGHT_FIRMWARE)
    return {name: file_checksum(folder / name) for name in names if (folder / name).is_file()}


def file_checksum(path: Path) -> str:
    crc = 0
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            crc = zlib.crc32(chunk, crc)
    return f"{crc:08x}"


def verify_checksums(folder: Path, manifest: Mapping[str, Any], names: Iterable[str] = RECORD_FILES) -> None:
    """Raises UsageError if one of these files is missing or does not match its checksum in the manifest."""
    checksums = manifest.get(CHECKSUMS_KEY)
    if not manifest.get("finished") or not isinstance(checksums, dict):
        return
    for name in names:
        path = folder / name
        with translate_read_errors(path):
            if name in checksums and not path.exists():
                raise UsageError(f"{path}: is missing, although the run wrote it; copy the whole folder")
            if (
                path.exists()
                and (name in checksums or name in RECORD_FILES)
                and file_checksum(path) != checksums.get(name)
            ):
                raise UsageError(
                    f"{path}: does not match its checksum in {MANIFEST}: it is damaged or incomplete, or one of the"
                    " two is from another run; copy the whole folder again"
                )


@contextmanager
def translate_read_errors(path: Path) -> Iterator[None]:
    """Turns errors in the block into a UsageError that names the file."""
    try:
        yield
    except UsageError:
        raise
    except OSError as error:
        raise UsageError(f"{path}: cannot be read: {error.strerror or error}") from None
    except Exception as error:
        if not isinstance(error, MALFORMED_ERRORS) and not type(error).__module__.endswith("duckdb"):
            raise
        reason = f"it has no {error}" if isinstance(error, KeyError) else str(error).partition("\n")[0]
        raise UsageError(f"{path}: unexpected content ({reason}): it is damaged, or not from a run") from None


def read_json_object(folder: Path, name: str) -> dict[str, Any]:
    path = folder / name
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        raise UsageError(f"{folder}: not the folder of a run, it has no {name}") from None
    except NotADirectoryError:
        raise UsageError(f"{folder}: not a folder; give the folder of a run") from None
    except (OSError, ValueError) as error:
        raise UsageError(f"{path}: cannot be read as JSON: {error}") from None
    if not isinstance(document, dict):
        raise UsageError(f"{path}: must hold a JSON object, not {type(document).__name__}")
    return document


def read_json_lines(path: Path, damage: list[str]) -> Iterator[dict[str, Any]]:
    """Yields the records of a JSON Lines file. A line torn by a killed host is dropped, and noted in `damage`."""
    if not path.exists():
        return
    with path.open("rb") as file:
        yield from parse_json_lines(path.name, (line.removesuffix(b"\n") for line in file), damage)


def parse_json_lines(name: str, lines: Iterable[bytes], damage: list[str], start: int = 1) -> Iterator[dict[str, Any]]:
    """start: the number of the first of these lines in their file."""
    for line_number, line in enumerate(lines, start):
        if not line:
            continue
        try:
            document = json.loads(line)
        except ValueError:
            damage.append(f"{name} line {line_number} is torn: {len(line)} bytes dropped")
            continue
        yield document


def describe_impossible_clocks(event_count: int) -> str:
    return f"events left out, as the clock of their board is impossible: {event_count}"
