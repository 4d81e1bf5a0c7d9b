"""A process that judges a run while its host records it. It reads only the folder, so it cannot delay the run.

    python -m brownout.verdicts.streaming.worker lookout|sparse-lookout|judge FOLDER

All append their news to news.jsonl. The judge also writes verdict.json, once the host has closed the run and said so
on its standard input. Each ends as soon as that input does.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from ...config.campaign.record_size import WINDOW_EVENTS
from ...history.absences import read_absences
from ...history.folder import RunFolder, read_gaps, read_manifest_and_plan
from ...history.gc_tuning import raise_gc_threshold
from ...history.host_lag import read_brief_standstills
from ...history.in_progress import NEWS, RunProgress, read_progress
from ...history.path_delays import read_path_delays
from ...history.reader import RecordReader
from ...history.types import DELIVERY_NS, Gap
from .judge import Judge
from .lookout import Lookout
from .stored import STEP_NS, finish_judging, is_long_run

POLL_INTERVAL_S = 0.1
MAX_REST_S = 2.0  # after a look, the lookout rests twice as long as it worked, up to this
MAX_EVENTS_PER_LOOK = WINDOW_EVENTS // 4
MAX_SPARSE_STEP_NS, MAX_FAULT_WAIT_NS = 120_000_000_000, 60_000_000_000  # of simulated time
MAX_SPARSE_PAUSE_S = 15.0  # of real time, for a slow simulation


def _iter_progress(folder: Path, is_closed: threading.Event) -> Iterator[RunProgress]:
    """Yields each time that the host has recorded more."""
    recorded_ns = 0
    while not is_closed.wait(POLL_INTERVAL_S):
        if (progress := read_progress(folder)) is not None and progress.recorded_ns > recorded_ns:
            recorded_ns = progress.recorded_ns
            yield progress


def _append_news(folder: Path, news: Iterable[Mapping[str, Any]]) -> None:
    with (folder / NEWS).open("ab", buffering=0) as file:
        file.write("".join(json.dumps(entry) + "\n" for entry in news).encode())


class SparsePace:
    """Says when to look at a simulated run, which records a minute within seconds.

    Each look judges some time before its own again, so few long looks cost far less than many short ones.
    """

    def __init__(self, began_ns: int) -> None:
        self._began_ns = self._looked_ns = began_ns
        self._looked_s = time.monotonic()

    def is_look_due(self, lookout: Lookout, now_ns: int) -> bool:
        """The steps double from look to look, so that an early violation is told early."""
        step_ns = min(self._looked_ns - self._began_ns, MAX_SPARSE_STEP_NS)
        is_due = now_ns - self._looked_ns >= step_ns or time.monotonic() - self._looked_s >= MAX_SPARSE_PAUSE_S

        # While a fault holds up events, a look would have to be repeated.
        settled_ns = now_ns - DELIVERY_NS
        is_between_faults = lookout.window.start_of_faults_ns(settled_ns) == settled_ns
        is_between_faults &= lookout.window.start_of_faults_ns(now_ns) == now_ns
        is_overdue = now_ns - self._looked_ns >= step_ns + MAX_FAULT_WAIT_NS
        return (is_due and is_between_faults) or is_overdue

    def note_look(self, now_ns: int) -> None:
        self._looked_ns, self._looked_s = now_ns, time.monotonic()


def keep_lookout(folder: Path, is_closed: threading.Event, is_sparse: bool = False) -> None:
    manifest, plan = read_manifest_and_plan(folder)
    now_ns = began_ns = manifest["began_ns"]
    reader, lookout = RecordReader(folder, began_ns, is_growing=True), Lookout(manifest, plan)
    pace, event_count = SparsePace(began_ns), 0
    for progress in _iter_progress(folder, is_closed):
        lookout.manifest, lookout.gaps = manifest | progress.facts, progress.gaps
        started_s = time.process_time()
        while now_ns < progress.recorded_ns:
            now_ns = min(now_ns + STEP_NS, progress.recorded_ns)
            lookout.window.add(recorded := reader.read_until(now_ns))
            event_count += max(len(recorded.events), len(recorded.operations))
            is_due = pace.is_look_due(lookout, now_ns) if is_sparse else now_ns == progress.recorded_ns
            if is_due or (lookout.may_forget and event_count >= MAX_EVENTS_PER_LOOK):
                news, event_count = lookout.look(now_ns, progress.surveyed_ns >= now_ns - DELIVERY_NS), 0
                judged_s = (now_ns - DELIVERY_NS - began_ns) / 1e9
                news.append({"type": "judged", "at_s": judged_s, "waiting_checks": lookout.waiting_checks})
                _append_news(folder, news)
                pace.note_look(now_ns)
        rest_s = 2 * (time.process_time() - started_s)
        is_closed.wait(min(MAX_REST_S, rest_s) if lookout.may_forget else rest_s)  # otherwise each look takes longer


def _list_earlier_troubles(
    manifest: Mapping[str, Any], gaps: Sequence[Gap], until_ns: int, last_sequences: Mapping[tuple[str, int], int]
) -> list[object]:
    """What the verdict on the time before `until_ns` depends on, besides the record itself."""
    starts_ns = (
        [spell[0] for spell in (manifest.get("processor") or {}).get("spells", ())],
        [period[0] for period in manifest.get("host_lag", {}).get("late_ns", ())],
        [from_ns for from_ns, _until_ns in read_brief_standstills(manifest)],
        [period.from_ns for period in read_path_delays(manifest) if period.is_slow],
        [failure["from_ns"] for failure in manifest.get("surroundings", ())],
        [crash["at_ns"] for crash in manifest.get("crashes", ())],
        [absence.from_ns for absence in read_absences(manifest)],
    )
    earlier_gaps = {gap for gap in gaps if gap.last < last_sequences.get((gap.board, gap.boot), 0)}
    return [earlier_gaps, *(sum(at_ns < until_ns for at_ns in times_ns) for times_ns in starts_ns)]


def judge_while_recorded(folder: Path, is_closed: threading.Event) -> None:
    """Writes no verdict if the host learns of a trouble only after its time was judged; the host then starts over."""
    manifest, plan = read_manifest_and_plan(folder)
    now_ns = manifest["began_ns"]
    reader, judge = RecordReader(folder, now_ns, is_growing=True), Judge(manifest, plan)
    last_sequences: dict[tuple[str, int], int] = {}
    is_outdated = False

    def advance(new_manifest: Mapping[str, Any], gaps: Sequence[Gap], until_ns: int) -> None:
        nonlocal now_ns, is_outdated
        known, actual = (
            _list_earlier_troubles(*facts, judge.judged_until_ns, last_sequences)
            for facts in ((judge.manifest, judge.gaps), (new_manifest, gaps))
        )
        is_outdated |= known != actual
        judge.manifest, judge.gaps = new_manifest, gaps
        while now_ns + STEP_NS <= until_ns:
            now_ns += STEP_NS
            judge.window.add(reader.read_until(now_ns))
            events, earlier_first = judge.window.events, judge.document["first"]
            if judge.advance_to(now_ns):
                judged = (event for event in events if event.received_ns < judge.judged_until_ns)
                last_sequences.update(((event.board, event.boot), event.sequence) for event in judged)
                if (first := judge.document["first"]) != earlier_first:
                    at_s = first["at_s"] or (now_ns - manifest["began_ns"]) / 1e9
                    _append_news(folder, [{"type": "violation", **first, "at_s": at_s}])

    for progress in _iter_progress(folder, is_closed):
        advance(manifest | progress.facts, progress.gaps, progress.surveyed_ns)
    final_manifest, _ = read_manifest_and_plan(folder)
    advance(final_manifest, read_gaps(folder, reader.damage), final_manifest["ended_ns"])
    if not is_outdated and is_long_run(folder):
        RunFolder(folder).write_verdict(finish_judging(folder, plan, judge, reader))


def main(role: str, folder: str) -> None:
    is_closed = threading.Event()

    def follow_host() -> None:
        while os.read(0, 1):
            is_closed.set()
        os._exit(0)

    threading.Thread(target=follow_host, daemon=True).start()
    os.nice(10 if role == "judge" else 2)
    with raise_gc_threshold():
        if role == "judge":
            judge_while_recorded(Path(folder), is_closed)
        else:
            keep_lookout(Path(folder), is_closed, is_sparse=role == "sparse-lookout")


if __name__ == "__main__":
    main(*sys.argv[1:])
