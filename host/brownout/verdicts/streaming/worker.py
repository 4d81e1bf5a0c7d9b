"""A process that judges a run while its host records it. It reads only the folder, so it cannot delay the run.

    python -m brownout.verdicts.streaming.worker lookout|judge FOLDER

Both append their news to news.jsonl. The judge also writes verdict.json, once the host has closed the run and said so
on its standard input. Either ends as soon as that input does.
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
from ...history.types import Gap
from .judge import Judge
from .lookout import DELIVERY_NS, Lookout
from .stored import STEP_NS, finish_judging, is_long_run

POLL_INTERVAL_S = 0.1
MAX_REST_S = 2.0  # after a look, the lookout rests twice as long as it worked, up to this
MAX_EVENTS_PER_LOOK = WINDOW_EVENTS // 4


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


def keep_lookout(folder: Path, is_closed: threading.Event) -> None:
    manifest, plan = read_manifest_and_plan(folder)
    now_ns = began_ns = manifest["began_ns"]
    reader, lookout = RecordReader(folder, began_ns, is_growing=True), Lookout(manifest, plan)
    for progress in _iter_progress(folder, is_closed):
        lookout.manifest, lookout.gaps = manifest | progress.facts, progress.gaps
        started_s, event_count = time.process_time(), 0
        while now_ns < progress.recorded_ns:
            now_ns = min(now_ns + STEP_NS, progress.recorded_ns)
            lookout.window.add(recorded := reader.read_until(now_ns))
            event_count += max(len(recorded.events), len(recorded.operations))
            if now_ns == progress.recorded_ns or (lookout.may_forget and event_count >= MAX_EVENTS_PER_LOOK):
                news, event_count = lookout.look(now_ns, progress.surveyed_ns >= now_ns - DELIVERY_NS), 0
                judged_s = (now_ns - DELIVERY_NS - began_ns) / 1e9
                news.append({"type": "judged", "at_s": judged_s, "waiting_checks": lookout.waiting_checks})
                _append_news(folder, news)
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
    os.nice({"lookout": 2, "judge": 10}[role])
    with raise_gc_threshold():
        {"lookout": keep_lookout, "judge": judge_while_recorded}[role](Path(folder), is_closed)


if __name__ == "__main__":
    main(*sys.argv[1:])
