"""Reads and writes a run's folder. It is written during the run, so that it is readable even if the host is killed.

Operations, faults, events and gaps are appended line by line without buffering, except that events wait a few
milliseconds (writer.py). Faults are synced to disk before they are applied, because healing after a crash reads them.
At the end the events become `events.parquet`. In an interrupted run, a torn last line is dropped and listed in the
manifest's `damage`. Must not judge anything, and alters data only to mask secrets.

    manifest.json  plan.json  verdict.json      documents, replaced as a whole by rename
    faults.jsonl   history.jsonl   gaps.jsonl   appended
    events.jsonl   ->   events.parquet          appended, then converted
"""

from __future__ import annotations

import json
import os
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import asdict, replace
from operator import attrgetter
from pathlib import Path
from typing import Any, BinaryIO

from ..errors import UsageError
from ..subject_table import find_subject
from ..util.atomic_write import replace_atomically, write_text
from . import integrity, table_files
from .documents import read_manifest, read_plan
from .examination import split_off_examination
from .gc_tuning import disable_gc
from .in_progress import end_at_last_event, is_run_in_progress, read_progress
from .integrity import EVENTS, FAULTS, GAPS, MANIFEST, OPERATIONS, PLAN, VERDICT, read_json_lines
from .outliers import select_genuine_events
from .stand_ins import PASSWORDS_KEY, StandIns
from .table_files import Connection
from .types import BOOT_SERIES_GAP, MAX_UPTIME_MS, BoardEvent, FaultRecord, FaultStage, Gap, History, Operation, Outcome
from .writer import EventWriter, encode_json

EVENTS_LIVE = "events.jsonl"
REPORT = "report.html"
# An outage test with `by_kind` is made of further runs, its trials: their folder, and their list in its manifest.
TRIALS_FOLDER, TRIALS_KEY = "outages", "trials"
RUN_FOLDER_KEY = "run_folder"  # added to such a manifest when it is loaded

# The columns of the events, in both events.jsonl and Parquet. `fields` is a JSON object.
EVENT_COLUMNS = {
    "board": "VARCHAR",
    "boot": "BIGINT",
    "sequence": "BIGINT",
    "now_ms": "BIGINT",
    "stamp": "BIGINT",
    "kind": "VARCHAR",
    "fields": "JSON",
    "received_ns": "BIGINT",
    "channel": "VARCHAR",
}
# later times overflow as nanoseconds; new runs never record any
VALID_TIME_SQL = f"now_ms BETWEEN 0 AND {MAX_UPTIME_MS}"
HAS_NULL_SQL = " OR ".join(f"{name} IS NULL" for name in EVENT_COLUMNS)  # DuckDB reads an unfit value as NULL
EVENT_BATCH_SIZE = 20_000
MAX_SORTED_BYTES = 32 << 20  # of events.jsonl; the table of a longer run keeps the order of arrival


# The fields of an operation's two lines, besides their times: at its invocation, and at its completion.
INVOKE_FIELDS = ("process", "client", "request", "operation", "key", "value", "expected", "board")
COMPLETION_FIELDS = ("board", "result", "status", "height", "answered")


class _JsonLinesAppender:
    """One JSON Lines file. Each append is a single unbuffered write.

    The first disk error is stored in `error`, and nothing more is written. The callers are threads of boards and
    clients, which could not handle the error, so RunFolder.confirm raises it.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.error: OSError | None = None
        self._lock = threading.Lock()
        self._file: BinaryIO | None = None

    def append(self, documents: Iterable[Any]) -> None:
        self.write("".join(encode_json(document) + "\n" for document in documents).encode())

    def write(self, data: bytes) -> None:
        if not data:
            return
        with self._lock:
            if self.error is not None:
                return
            try:
                if self._file is None:
                    self._file = self.path.open("ab", buffering=0)
                written_bytes = 0
                while written_bytes < len(data):  # a nearly full disk accepts only part of a write
                    written_bytes += self._file.write(data[written_bytes:])
            except OSError as error:
                self.error = error

    def sync(self) -> None:
        """Writes the lines so far to the disk. It takes no lock, so further lines need not wait for it."""
        try:
            with self.path.open("ab", buffering=0) as file:
                os.fsync(file.fileno())
        except OSError as error:
            self.error = self.error or error

    def close(self) -> None:
        with self._lock:
            if self._file is not None:
                self._file.close()
                self._file = None


def _create_unique_folder(parent_folder: Path, stem: str) -> Path:
    """Creates a folder with the first free name of STEM, STEM-2 ..., since two runs may begin in the same second."""
    for attempt in range(1, 1000):
        path = parent_folder / (stem if attempt == 1 else f"{stem}-{attempt}")
        try:
            path.mkdir()
        except FileExistsError:
            continue
        return path
    raise UsageError(f"{parent_folder / stem}: there are already a thousand runs with this name; choose another --out")


class RunFolder:
    """The folder of one run, while it is written. All methods may be called from any thread."""

    def __init__(self, path: Path, stand_ins: StandIns | None = None) -> None:
        self.path, self.stand_ins = path, stand_ins or StandIns.read(path)
        self._index_lock = threading.Lock()
        self._operations_file = _JsonLinesAppender(path / OPERATIONS)
        self._faults_file = _JsonLinesAppender(path / FAULTS)
        events_file = _JsonLinesAppender(path / EVENTS_LIVE)
        self._event_writer = EventWriter(lambda lines: events_file.write(self.stand_ins.mask_lines(lines, EVENTS_LIVE)))
        self._gaps_file = _JsonLinesAppender(path / GAPS)
        self._files = (self._operations_file, self._faults_file, self._gaps_file, events_file)
        # For each operation that has not ended: its index, and the time in its first line.
        self._open_operations: dict[tuple[int, int], tuple[int, int]] = {}
        self.operation_count = 0
        self._other_error: OSError | None = None

    @classmethod
    def create(
        cls, base: Path, campaign: str, seed: int, *, at: time.struct_time | None = None, name: str = ""
    ) -> RunFolder:
        """Creates a folder in `base`, by default named after the time (UTC), the campaign and the seed."""
        stem = name or f"{time.strftime('%Y%m%dT%H%M%SZ', at or time.gmtime())}-{campaign}-{seed}"
        table_files.require_readable_path(base)  # fail now, rather than record a run that cannot be read
        try:
            base.mkdir(parents=True, exist_ok=True)
            path = _create_unique_folder(base, stem)
            (path / "serial").mkdir()
        except OSError as error:
            raise UsageError(f"{base}: runs cannot be saved there ({error.strerror}); choose another --out") from error
        return cls(path)

    # Documents.

    def write_json(self, name: str, document: Mapping[str, Any]) -> Path:
        """Replaces one JSON document atomically: a reader sees either the old or the new one."""
        path = self.path / name
        write_text(path, json.dumps(self.stand_ins.mask(document), indent=1, ensure_ascii=False) + "\n")
        return path

    def write_manifest(self, manifest: Mapping[str, Any]) -> Path:
        self._learn_secrets(manifest)
        return self.write_json(MANIFEST, {key: value for key, value in manifest.items() if key != PASSWORDS_KEY})

    def write_plan(self, plan: Mapping[str, Any]) -> Path:
        return self.write_json(PLAN, plan)

    def write_verdict(self, verdict: Mapping[str, Any]) -> Path:
        return self.write_json(VERDICT, verdict)

    # Files that are appended to during the run.

    def append_operation_invoke(self, operation: Operation) -> int:
        """Records that an operation is about to be sent. Returns its index in this run."""
        with self._index_lock:
            index = self.operation_count
            self.operation_count += 1
            self._open_operations[operation.client, operation.request] = index, operation.invoked_ns
        request_fields = {name: getattr(operation, name) for name in INVOKE_FIELDS}
        if operation.planned_ns is not None:
            request_fields["planned_ns"] = operation.planned_ns
        if operation.purpose:
            request_fields["purpose"] = operation.purpose
        if operation.is_probe:
            request_fields["is_probe"] = True
        self._operations_file.append(
            [{"type": "invoke", "index": index, "time_ns": operation.invoked_ns, **request_fields}]
        )
        return index

    def append_operation_complete(self, operation: Operation) -> None:
        """Records the outcome of an invoked operation. Its `board` may have changed to the last one that was asked."""
        with self._index_lock:
            index, noted_ns = self._open_operations.pop((operation.client, operation.request))
        completion: dict[str, Any] = {"type": str(operation.outcome), "index": index, "time_ns": operation.finished_ns}
        if len(operation.tried) > 1:
            completion["tried"] = operation.tried
        if operation.invoked_ns != noted_ns:  # the request has left some time after its line was written
            completion |= {"sent_ns": operation.invoked_ns, "planned_ns": operation.planned_ns}
        if operation.repeated:
            completion["repeated"] = operation.repeated
        if operation.refused_by:
            completion["refused_by"] = operation.refused_by
        if operation.gave_up_ns is not None:
            completion["gave_up_ns"] = operation.gave_up_ns
        self._operations_file.append([completion | {name: getattr(operation, name) for name in COMPLETION_FIELDS}])

    def take_over_operations(self, count: int, unanswered: Mapping[int, Operation], at_ns: int) -> None:
        """Goes on after an earlier process's `count` operations. Gives up those, by index, that it has left open."""
        self.operation_count = count
        for index, operation in unanswered.items():
            self._open_operations[operation.client, operation.request] = index, operation.invoked_ns
            self.append_operation_complete(replace(operation, status="timeout", gave_up_ns=at_ns))

    def sync_operations(self) -> None:
        """If this fails, `confirm` says so."""
        self._operations_file.sync()

    def append_fault(self, record: FaultRecord, *, sync: bool = True) -> None:
        """Records one stage of a fault. sync: also on the disk, since a crash of the host could leave it in place."""
        self._faults_file.append([self.stand_ins.mask(asdict(record))])
        if sync:
            self._faults_file.sync()

    def create_line_files(self) -> None:
        """Creates the files that would otherwise appear with their first line."""
        for name in (OPERATIONS, FAULTS):
            (self.path / name).touch()

    def append_events(self, events: Sequence[BoardEvent]) -> None:
        """Appends a batch of decoded events. Duplicates are allowed, since readers drop them."""
        self._event_writer.append(events)

    def flush(self) -> None:
        """Waits until all appended events have been passed to the operating system."""
        self._event_writer.flush()

    def append_gap(self, gap: Gap) -> None:
        self._gaps_file.append([asdict(gap)])

    def note_error(self, error: OSError) -> None:
        """For those who write further parts of the record in a task of their own."""
        self._other_error = self._other_error or error

    def confirm(self) -> None:
        """Raises OSError if any write has failed, because a verdict would then rest on an incomplete record."""
        if self._other_error is not None:
            raise self._other_error
        for file in self._files:
            if file.error is not None:
                raise OSError(file.error.errno, file.error.strerror, str(file.path)) from file.error

    def finish(self, manifest: Mapping[str, Any], gaps: Iterable[Gap] = ()) -> None:
        """Closes the run: records the gaps, converts the events to Parquet, and finally writes the manifest."""
        for gap in gaps:
            self.append_gap(gap)
        self.close()
        self.confirm()
        self._learn_secrets(manifest)
        self.stand_ins.mask_files([*self.path.glob("*"), *self.path.glob("serial/*")])
        damage = convert_events_to_parquet(self.path, manifest.get("began_ns"))
        integrity_fields: dict[str, Any] = {}
        if manifest.get("finished"):
            integrity_fields = {
                "operations": self.operation_count,
                integrity.CHECKSUMS_KEY: integrity.folder_checksums(self.path),
            }
        damage_fields = {"damage": [*manifest.get("damage", ()), *damage]} if damage else {}
        self.write_manifest({**manifest, **integrity_fields, **damage_fields})

    def _learn_secrets(self, manifest: Mapping[str, Any]) -> None:
        """Boards may log in with a password that no file states, also in the run's trials."""
        places = dict.fromkeys(manifest.get(PASSWORDS_KEY, ()), "login")
        for trial in manifest.get(TRIALS_KEY, ()):
            places |= StandIns.read(self.path / trial["folder"]).places
        if places:
            self.stand_ins.add(places).save(self.path)

    def close(self) -> None:
        """Closes the files. Everything that was appended remains readable."""
        self._event_writer.close()
        for file in self._files:
            file.close()


# Reading.


@disable_gc()
def load_history(
    folder: Path,
    kinds: Sequence[str] | None = None,
    connection: Connection | None = None,
    *,
    include_recordings: bool = False,
) -> History:
    """Loads the history of a complete or interrupted run. Raises UsageError if the folder does not hold a run.

    kinds: load only events of these kinds, which helps if there are millions of others.
    connection: the caller's DuckDB connection, since opening one takes longer than reading a short run.
    include_recordings: recordings are most of real boards' data, and only a replay needs them.
    """
    manifest, plan = read_manifest_and_plan(folder)
    damage: list[str] = list(manifest.get("damage", ()))
    # Events come first: in a run that is still going, the cause of each is then in the files that are read later.
    event_damage: list[str] = []
    all_events = read_events(folder, event_damage, kinds, connection, include_recordings)
    operations = read_operations(folder, damage)
    if manifest.get("finished"):
        require_complete_run(folder, manifest, len(operations))
    faults, gaps = read_faults(folder, damage), read_gaps(folder, damage)
    is_in_progress = is_run_in_progress(manifest)
    if "ended_ns" not in manifest and (so_far := read_progress(folder)) is not None:  # also if its host was killed
        manifest, gaps = manifest | so_far.facts, so_far.gaps
    damage = [] if is_in_progress else damage + event_damage  # a last line may be half written
    events = sort_events(event for event in all_events if 0 <= event.now_ms <= MAX_UPTIME_MS)
    if len(events) < len(all_events):
        damage.append(integrity.describe_impossible_clocks(len(all_events) - len(events)))
    if kinds is None:
        events, outlier_gaps = select_genuine_events(events, manifest)
        gaps += outlier_gaps
    if damage:
        manifest = {**manifest, "damage": damage}
    if TRIALS_KEY in manifest:
        manifest = {**manifest, RUN_FOLDER_KEY: str(folder)}
    # Without this key, the run is in progress, or its host was killed.
    if "crashes" not in manifest and find_subject(plan).is_seen_from_outside:
        manifest = {**manifest, "crashes": [_crash_to_json(event) for event in events if event.kind == "crash"]}
    history = History(operations, events, faults, gaps, manifest, plan)
    return split_off_examination(end_at_last_event(history) if is_in_progress and kinds is None else history)


def load_unmasked_history(folder: Path) -> History:
    """The history with its secrets, as far as this user can put them back. It is for judging, not for showing."""
    stand_ins, history = StandIns.read(folder), load_history(folder)
    if not stand_ins.places:
        return history
    events = [stand_ins.restore(one) if stand_ins.may_have_stand_in(one) else one for one in history.events]
    rest = stand_ins.restore(replace(history, events=[]))
    return replace(rest, events=events)


def read_manifest_and_plan(folder: Path) -> tuple[dict[str, Any], dict[str, Any]]:
    """Raises UsageError if the folder holds no run, or a file does not match its checksum."""
    manifest = read_manifest(folder)
    if not manifest:
        raise UsageError(f"{folder / MANIFEST}: does not describe a run; copy it again")
    integrity.verify_checksums(folder, manifest)
    return manifest, read_plan(folder) if (folder / PLAN).exists() else {"faults": []}


def _crash_to_json(event: BoardEvent) -> dict[str, Any]:
    return {"board": event.board, "at_ns": event.received_ns, "error": event.fields["error"], "trace": ""}


def require_complete_run(folder: Path, manifest: Mapping[str, Any], operation_count: int) -> None:
    """Raises UsageError if a finished run lacks its plan or operations, which would cause confident, wrong verdicts."""
    if not (folder / PLAN).exists():
        raise UsageError(f"{folder}: its {PLAN} is missing, although the run wrote it; copy the whole folder")
    expected_count = manifest.get("operations", operation_count)
    if expected_count != operation_count:
        raise UsageError(f"{folder / OPERATIONS}: has {operation_count} of {expected_count} operations; copy it again")


def read_faults(folder: Path, damage: list[str] | None = None) -> list[FaultRecord]:
    """Reads only the fault records, as needed for healing after a crash. damage: collects notes on torn lines."""
    with integrity.translate_read_errors(folder / FAULTS):
        return [parse_fault(line) for line in read_json_lines(folder / FAULTS, [] if damage is None else damage)]


def parse_fault(line: Mapping[str, Any]) -> FaultRecord:
    return FaultRecord(**{**line, "stage": FaultStage(line["stage"]), "boards": tuple(line["boards"])})


def read_gaps(folder: Path, damage: list[str]) -> list[Gap]:
    with integrity.translate_read_errors(folder / GAPS):
        return [Gap(**line) for line in read_json_lines(folder / GAPS, damage)]


def read_operations(folder: Path, damage: list[str]) -> list[Operation]:
    operations: dict[int, Operation] = {}
    with integrity.translate_read_errors(folder / OPERATIONS):
        for line in read_json_lines(folder / OPERATIONS, damage):
            apply_operation_line(line, operations, damage)
    return list(operations.values())


def apply_operation_line(line: Mapping[str, Any], operations: dict[int, Operation], damage: list[str]) -> None:
    """Adds an operation under its index, or completes the one that is there."""
    if line["type"] == "invoke":
        operations[line["index"]] = Operation(
            **{name: line[name] for name in INVOKE_FIELDS},
            invoked_ns=line["time_ns"],
            planned_ns=line.get("planned_ns"),
            purpose=line.get("purpose", ""),
            is_probe=line.get("is_probe", False),
        )
        return
    operation = operations.get(line["index"])
    if operation is None:
        damage.append(f"{OPERATIONS}: operation {line['index']} completes without an invoke")
        return
    operation.outcome = Outcome(line["type"])
    operation.finished_ns, operation.gave_up_ns = line["time_ns"], line.get("gave_up_ns")
    if "sent_ns" in line:
        operation.invoked_ns, operation.planned_ns = line["sent_ns"], line["planned_ns"]
    operation.tried = list(line.get("tried", ()))
    operation.repeated = [(at_ns, board) for at_ns, board in line.get("repeated", ())]
    operation.refused_by = tuple(line.get("refused_by", ()))
    for name in COMPLETION_FIELDS:
        setattr(operation, name, line.get(name))  # older runs do not record `answered`


def read_events(
    folder: Path,
    damage: list[str],
    kinds: Sequence[str] | None,
    shared_connection: Connection | None = None,
    include_recordings: bool = False,
) -> list[BoardEvent]:
    """Reads the events of these kinds, or of all, in no particular order."""
    if (folder / EVENTS).exists():
        with (
            integrity.translate_read_errors(folder / EVENTS),
            nullcontext(shared_connection)
            if shared_connection is not None
            else table_files.connect_to_shared_database() as connection,
        ):
            clause, parameters = ("", []) if kinds is None else ("WHERE list_contains(?, kind)", [list(kinds)])
            return read_table_events(connection, folder, clause, parameters, include_recordings)
    interned = _InternCache()
    events: dict[tuple[str, int, int], BoardEvent] = {}
    with integrity.translate_read_errors(folder / EVENTS_LIVE):
        for line in read_json_lines(folder / EVENTS_LIVE, damage):
            if kinds is None or line["kind"] in kinds:
                events.setdefault((interned[line["board"]], line["boot"], line["sequence"]), BoardEvent(**line))
    return list(events.values())


def read_table_events(
    connection: Connection, folder: Path, clause: str, parameters: Sequence[Any] = (), include_recordings: bool = False
) -> list[BoardEvent]:
    """Reads the rows of events.parquet that an SQL clause selects."""
    _require_complete_parquet(folder / EVENTS)
    columns, interned = ", ".join(EVENT_COLUMNS), _InternCache()
    if not include_recordings:
        columns = columns.replace("fields", "CASE WHEN kind = 'flight' THEN '{}' ELSE fields END")
    query = f"SELECT {columns} FROM {table_files.read_parquet_sql(folder / EVENTS)} {clause}"
    rows = connection.execute(query, list(parameters))
    events: list[BoardEvent] = []
    while batch := rows.fetchmany(EVENT_BATCH_SIZE):
        events += _rows_to_events(batch, interned)
    return events


def count_events(folder: Path) -> int:
    """Until the run is closed, this includes the few that were recorded twice."""
    if not (folder / EVENTS).exists():
        return count_lines(folder / EVENTS_LIVE)
    with integrity.translate_read_errors(folder / EVENTS), table_files.connect_to_shared_database() as connection:
        _require_complete_parquet(folder / EVENTS)
        return _query_integer(connection, f"SELECT count(*) FROM {table_files.read_parquet_sql(folder / EVENTS)}")


def count_lines(path: Path) -> int:
    if not path.exists():
        return 0
    with integrity.translate_read_errors(path), path.open("rb") as file:
        return sum(chunk.count(b"\n") for chunk in iter(lambda: file.read(integrity.CHUNK_BYTES), b""))


class _InternCache(dict[Any, Any]):
    """Interns strings and numbers to save memory, since most values arrive again from several boards."""

    def __missing__(self, value: Any) -> Any:
        if len(self) >= EVENT_BATCH_SIZE:
            self.clear()
        self[value] = value
        return value


def _rows_to_events(rows: Sequence[tuple[Any, ...]], interned: _InternCache) -> Iterator[BoardEvent]:
    """Converts rows to events. All `fields` are parsed as one document, so that each key is stored only once."""
    documents = json.loads("[" + ",".join([row[6] for row in rows]) + "]")
    for (board, boot, sequence, now_ms, stamp, kind, _, received_ns, channel), fields in zip(
        rows, documents, strict=True
    ):
        for name, value in fields.items():
            if type(value) is str or type(value) is int:  # not True, which is equal to 1
                fields[name] = interned[value]
        yield BoardEvent(
            interned[board], boot, sequence, now_ms, stamp, interned[kind], fields, received_ns, interned[channel]
        )


def sort_events(events: Iterable[BoardEvent]) -> list[BoardEvent]:
    """Sorts events by board, then by order of boots, then by sequence."""
    by_board: dict[str, dict[int, list[BoardEvent]]] = {}
    for event in events:
        by_board.setdefault(event.board, {}).setdefault(event.boot, []).append(event)
    ordered: list[BoardEvent] = []
    for board in sorted(by_board, key=_natural_sort_key):
        events_by_boot = by_board[board]
        for boot in _order_boots(events_by_boot):
            ordered.extend(sorted(events_by_boot[boot], key=attrgetter("sequence")))
    return ordered


def _order_boots(events_by_boot: Mapping[int, list[BoardEvent]]) -> list[int]:
    """Orders a board's boots. They count up from 1, and from a much higher number whenever the board loses its journal.

    Arrival time alone would be misleading, because a fault may have delayed an event of an earlier boot.
    """
    series_list: list[list[int]] = []
    for boot in sorted(events_by_boot):
        if not series_list or boot - series_list[-1][-1] >= BOOT_SERIES_GAP:
            series_list.append([])
        series_list[-1].append(boot)

    def first_received_ns(series: list[int]) -> int:
        return min(event.received_ns for boot in series for event in events_by_boot[boot])

    if len(series_list) > 1:
        series_list.sort(key=first_received_ns)
    return [boot for series in series_list for boot in series]


def _natural_sort_key(name: str) -> tuple[str, int]:
    """A sort key that puts b2 before b10."""
    stem = name.rstrip("0123456789")
    return stem, int(name[len(stem) :] or 0)


# Events as a table.


def convert_events_to_parquet(folder: Path, began_ns: int | None = None) -> list[str]:
    """Converts events.jsonl to events.parquet, without duplicates. Returns notes on damaged data that was left out.

    events.jsonl is removed only after events.parquet has been read back with the same count, so a crash loses nothing.
    """
    live_path = folder / EVENTS_LIVE
    if (folder / EVENTS).exists() and not live_path.exists():
        return []
    damage: list[str] = []
    is_long = began_ns is not None and live_path.exists() and live_path.stat().st_size > MAX_SORTED_BYTES
    try:
        with (
            table_files.create_database(*table_files.FRUGAL_SETTINGS)
            if is_long
            else table_files.connect_to_shared_database() as connection,
            replace_atomically(folder / EVENTS) as draft_path,
        ):
            if is_long:
                query, expected_count = _select_in_order_of_arrival(connection, folder, began_ns or 0, damage)
            else:
                expected_count = _count_live_events(connection, folder, damage)
                query = f"SELECT * FROM ({_live_events_query(folder)}) ORDER BY board, received_ns, sequence"
            options = table_files.PARQUET_OPTIONS + f", ROW_GROUP_SIZE {EVENT_BATCH_SIZE}" * is_long
            connection.execute(table_files.copy_to_file_sql(query, draft_path, options))
            written_count = _query_integer(
                connection,
                f"SELECT count(*) FROM {table_files.read_parquet_sql(draft_path)} WHERE NOT ({HAS_NULL_SQL})",
            )
            if written_count != expected_count:
                raise _MissingEventsError(
                    f"{EVENTS_LIVE}: only {written_count} of its {expected_count} events could be turned into {EVENTS}"
                )
    except _MissingEventsError as error:  # the draft is gone
        return [*damage, str(error)]
    live_path.unlink(missing_ok=True)
    return damage


def _select_in_order_of_arrival(
    connection: Connection, folder: Path, began_ns: int, damage: list[str]
) -> tuple[str, int]:
    """A query that needs little memory for any number of events, and how many it has to return.

    Only events from before the campaign can be in the file twice.
    """
    lines_sql = table_files.read_json_lines_sql(folder / EVENTS_LIVE, EVENT_COLUMNS)
    connection.execute(
        f"CREATE TEMP TABLE early AS SELECT * FROM {lines_sql} WHERE received_ns <= {began_ns} OR {HAS_NULL_SQL}"
    )
    line_count = count_lines(folder / EVENTS_LIVE)
    if _query_integer(connection, f"SELECT count(*) FROM early WHERE {HAS_NULL_SQL}"):
        line_count = sum(1 for _line in read_json_lines(folder / EVENTS_LIVE, damage))
    early_sql = "early WHERE sequence IS NOT NULL"
    repeat_count = _query_integer(
        connection, f"SELECT count(*) - count(DISTINCT (board, boot, sequence)) FROM {early_sql}"
    )
    later_sql = f"SELECT * FROM {lines_sql} WHERE received_ns > {began_ns}"
    return (
        f"(SELECT DISTINCT ON (board, boot, sequence) * FROM {early_sql}) UNION ALL {later_sql}",
        line_count - repeat_count,
    )


class _MissingEventsError(Exception):
    """A table that was read back lacks events."""


def _count_live_events(connection: Connection, folder: Path, damage: list[str]) -> int:
    """Counts the events in events.jsonl. If DuckDB cannot read some lines, rereads it to list torn ones in `damage`."""
    lines_sql = table_files.read_json_lines_sql(folder / EVENTS_LIVE, EVENT_COLUMNS)
    unreadable_count = _query_integer(connection, f"SELECT count(*) FROM {lines_sql} WHERE {HAS_NULL_SQL}")
    if unreadable_count:
        return len(
            {(line["board"], line["boot"], line["sequence"]) for line in read_json_lines(folder / EVENTS_LIVE, damage)}
        )
    return _query_integer(connection, f"SELECT count(*) FROM (SELECT DISTINCT board, boot, sequence FROM {lines_sql})")


def _query_integer(connection: Connection, query: str) -> int:
    return int(connection.execute(query).fetchall()[0][0])


def _require_complete_parquet(path: Path) -> None:
    """Raises UsageError if a Parquet file is incomplete. DuckDB would report that with many different errors."""
    with path.open("rb") as file:
        magic = file.read(4)
        file.seek(max(0, path.stat().st_size - 4))
        if not magic == file.read(4) == b"PAR1":
            raise UsageError(f"{path}: damaged or incomplete; copy it again")


def create_events_view(connection: Connection, folder: Path, until_ns: int | None = None) -> None:
    """Creates a view `events` in `connection` over a folder's events, whether they are in Parquet or JSON Lines."""
    table = f"({_live_events_query(folder)})"
    if (folder / EVENTS).exists():
        _require_complete_parquet(folder / EVENTS)
        table = table_files.read_parquet_sql(folder / EVENTS)
    condition = VALID_TIME_SQL + ("" if until_ns is None else f" AND received_ns <= {int(until_ns)}")
    connection.execute(f"CREATE TEMP VIEW events AS SELECT * FROM {table} WHERE {condition}")


def _live_events_query(folder: Path) -> str:
    """Returns a query for the events in events.jsonl, without duplicates."""
    lines_sql = table_files.read_json_lines_sql(folder / EVENTS_LIVE, EVENT_COLUMNS)
    return f"SELECT DISTINCT ON (board, boot, sequence) * FROM {lines_sql} WHERE sequence IS NOT NULL"
