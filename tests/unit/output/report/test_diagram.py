"""The diagram's data: every event, what followed from what, evidence kept where stories are left out, small pages."""

from __future__ import annotations

import base64
import json
import zlib
from dataclasses import replace
from itertools import accumulate
from pathlib import Path
from typing import Any

import pytest
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.output.report import write_report
from brownout.output.report.diagram import build_diagram_data, pack_for_embedding
from eventful_runs import build_eventful_history, write_run_folder

EVIDENCE = {"step": "decided", "board": "b1", "boot": 1, "sequence": 40, "at_s": 1.0}


def diagram_data(folder: Path, evidence: list[dict[str, Any]], **limits: int) -> dict[str, Any]:
    with RunDatabase(folder) as database:
        return build_diagram_data(database, evidence, **limits)


def test_diagram_orders_events_and_links_causes(tmp_path: Path) -> None:
    diagram = diagram_data(write_run_folder(build_eventful_history(operation_count=60).history(), tmp_path), [EVIDENCE])
    assert diagram["one_in"] == 1 and len(diagram["at_us"]) == diagram["count"] > 300
    assert min(diagram["at_us"]) >= 0, "not in order"
    assert list(accumulate(diagram["at_us"]))[-1] <= diagram["ended_us"]
    kinds = [diagram["kinds"][kind] for kind in diagram["kind"]]
    pairs = list(zip(diagram["links"][::2], diagram["links"][1::2], strict=True))
    assert {(kinds[cause], kinds[effect]) for cause, effect in pairs} == {
        ("written", "merged"),
        ("proposed", "prevoted"),
        ("proposed", "precommitted"),
    }
    assert all(diagram["board"][cause] != diagram["board"][effect] for cause, effect in pairs)
    assert len(diagram["evidence"]) == 1 and diagram["sequence"][diagram["evidence"][0]] == 40
    assert {fault["kind"] for fault in diagram["faults"]} >= {"cut", "blackout"}
    assert json.loads(zlib.decompress(base64.b64decode(pack_for_embedding(diagram)))) == diagram


def test_thinning_keeps_boots_and_evidence(tmp_path: Path) -> None:
    folder = write_run_folder(build_eventful_history(operation_count=60).history(), tmp_path)
    full, thinned = diagram_data(folder, [EVIDENCE]), diagram_data(folder, [EVIDENCE], max_events=100)
    boot_counts = [sum(diagram["kinds"][kind] == "boot" for kind in diagram["kind"]) for diagram in (full, thinned)]
    assert thinned["one_in"] == -(-full["count"] // 100) and boot_counts[0] == boot_counts[1] > 0
    assert len(thinned["at_us"]) < len(full["at_us"]) / 2
    assert len(thinned["evidence"]) == 1 and len(diagram_data(folder, [], max_events=100)["evidence"]) == 0


@pytest.mark.rest
@pytest.mark.parametrize("kind_count", [1, 3, 300])
def test_thinning_of_own_events_covers_the_whole_run(tmp_path, kind_count):
    builder = build_eventful_history(operation_count=4)
    template = builder.events[-1]
    for number in range(3000):
        builder.advance_time(0.01)
        last = builder.emit(template.board, template.kind, **template.fields)
        builder.events[-1] = replace(last, kind=f"own_{number % kind_count}", fields={"height": 1})
    evidence = {**EVIDENCE, "board": last.board, "boot": last.boot, "sequence": last.sequence}
    diagram = diagram_data(write_run_folder(builder.history(), tmp_path), [evidence], max_events=300)
    assert len(diagram["evidence"]) == 1 and len(diagram["at_us"]) <= 600
    assert sum(sequence > last.sequence - 1000 for sequence in diagram["sequence"]) > 50


@pytest.mark.long
def test_hundred_board_report_is_under_five_megabytes(tmp_path: Path) -> None:
    history = build_eventful_history(voter_count=7, learner_count=93, operation_count=60).history()
    report = write_report(write_run_folder(history, tmp_path))
    assert len(history.events) > 5_000
    assert report.stat().st_size < 5_000_000
