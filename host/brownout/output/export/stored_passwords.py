"""Masks, for a bundle, the passwords that a run of an earlier release has left in its folder. Changes no run."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Any

from ...history import table_files
from ...history.documents import read_manifest
from ...history.folder import EVENTS_LIVE, REPORT, convert_events_to_parquet
from ...history.integrity import EVENTS, FAULTS, MANIFEST, VERDICT, translate_read_errors
from ...history.password_search import find_passwords, list_environment_passwords
from ...history.passwords import TEXT_FIELDS, mask_passwords, mask_record, mask_text

MAX_RIG_FILE_BYTES = 1 << 20


def list_known_passwords(run: Path, project_files: dict[str, bytes]) -> set[str]:
    """Those of the run's project, of its rig file if that is still there, and of the environment."""
    rig_file = Path(read_manifest(run).get("rig_file") or "")
    has_rig_file = rig_file.is_file() and rig_file.stat().st_size <= MAX_RIG_FILE_BYTES
    rig_files = {"rig.toml": rig_file.read_bytes()} if has_rig_file else {}
    return find_passwords(project_files | rig_files) | list_environment_passwords()


def select_shown_passwords(paths: Iterable[Path], passwords: Collection[str]) -> set[str]:
    """Those that boards have printed or published. paths: a run's files."""
    shown: set[str] = set()
    for path in paths if any(passwords) else ():
        if path.name in (EVENTS, EVENTS_LIVE) or path.suffix == ".log":
            data = _read_event_lines(path) if path.name == EVENTS else path.read_bytes()
            shown |= {password for password in passwords if mask_passwords(data, [password]) != data}
    return shown


def mask_run_file(path: Path, passwords: Collection[str]) -> bytes:
    """The contents of one file of a run, without these passwords."""
    data = path.read_bytes()
    if not passwords:
        return data
    if path.name in (EVENTS, EVENTS_LIVE):
        return _mask_events(path, passwords)
    if path.name == REPORT or path.suffix == ".log":
        return mask_passwords(data, passwords)
    if path.name in (MANIFEST, VERDICT):
        return _mask_json(data, passwords, indent=1)
    if path.name == FAULTS:
        return b"".join(_mask_json(line, passwords) for line in data.splitlines(keepends=True))
    return data


def _mask_json(data: bytes, passwords: Collection[str], indent: int | None = None) -> bytes:
    """Leaves keys and single words alone, since a password may equal one of Brownout's own."""

    def mask(value: Any, key: str) -> Any:
        if isinstance(value, dict):
            return {name: mask(item, name) for name, item in value.items()}
        if isinstance(value, list):
            return [mask(item, key) for item in value]
        is_text = isinstance(value, str) and (key in TEXT_FIELDS or not value.isalpha())
        return mask_text(value, passwords) if is_text else value

    if mask_passwords(data, passwords) == data:
        return data
    try:
        return json.dumps(mask(json.loads(data), ""), indent=indent).encode() + b"\n"
    except ValueError:  # the torn last line of a killed run
        return mask_passwords(data, passwords)


def _mask_events(path: Path, passwords: Collection[str]) -> bytes:
    with tempfile.TemporaryDirectory() as name:
        lines_path = Path(name, EVENTS_LIVE)
        lines_path.write_bytes(_read_event_lines(path) if path.name == EVENTS else path.read_bytes())
        mask_record(lines_path, (), passwords)
        if path.name == EVENTS:
            convert_events_to_parquet(Path(name))
        return Path(name, path.name).read_bytes()


def _read_event_lines(table: Path) -> bytes:
    with tempfile.TemporaryDirectory() as name, table_files.connect_to_shared_database() as connection:
        lines_path, query = Path(name, EVENTS_LIVE), f"SELECT * FROM {table_files.read_parquet_sql(table)}"
        with translate_read_errors(table):
            connection.execute(table_files.copy_to_file_sql(query, lines_path, "FORMAT json"))
        return lines_path.read_bytes()
