"""A stored run of an earlier release gets the corrected figures, which agree with its raw events."""

import json
import subprocess
from pathlib import Path
from statistics import median

import pytest
from brownout.history.folder import load_history
from brownout.output.report.formats import render_report


def recompute_figures(folder):
    """By the boards' clocks: (each update's ms until all boards that are on have it, each fault's catch-up)."""
    history = load_history(folder)
    numbers = {name: number for number, name, _ in history.manifest["roster"]}
    boots_ns = {}  # a boot began no later than any of its events allows
    for event in history.events:
        began_ns = event.received_ns - event.now_ms * 10**6
        boots_ns[event.board, event.boot] = min(began_ns, boots_ns.get((event.board, event.boot), began_ns))

    def date_event(event):
        return boots_ns[event.board, event.boot] + event.now_ms * 10**6

    arrivals = [
        (
            date_event(event),
            event.board,
            event.fields["key"],
            (event.fields["stamp"], event.fields.get("writer", numbers[event.board])),
        )
        for event in history.received("written", "merged")
    ]
    stages = {(record.id, str(record.stage)): record for record in history.faults}
    dark = [
        (record.boards, stages[name, "proven" if record.kind == "cut_mid_write" else "applied"].at_ns, record.at_ns)
        for (name, stage), record in stages.items()
        if stage == "healed" and record.kind in ("cut", "cut_mid_write")
    ]

    def time_until_held_ms(from_ns, updates):
        held_ns = {
            board: max(
                min(at for at, *row in arrivals if row[:2] == [board, key] and row[2] >= version)
                for key, version in updates
            )
            for board in numbers
        }
        for at_ns in sorted({from_ns, *held_ns.values(), *(off_ns for _, off_ns, _ in dark)}):
            off = {board for boards, off_ns, on_ns in dark if off_ns <= at_ns < on_ns for board in boards}
            if at_ns >= from_ns and all(held_ns[board] <= at_ns for board in numbers.keys() - off):
                return (at_ns - from_ns) / 1e6
        return None

    spreads = [
        time_until_held_ms(date_event(event), [(event.fields["key"], (event.fields["stamp"], numbers[event.board]))])
        for event in history.received("written")
    ]
    heals_ns = {name: record.at_ns for (name, stage), record in stages.items() if stage == "healed"}
    return spreads, {
        name: time_until_held_ms(at_ns, {(key, version) for at, _, key, version in arrivals if at <= at_ns})
        for name, at_ns in heals_ns.items()
    }


@pytest.mark.rest
def test_stored_virtual_run_gets_figures_that_match_its_events(tmp_path):
    subprocess.run(["tar", "-xzf", Path(__file__).parent / "data" / "run-demo-1.tar.gz"], cwd=tmp_path, check=True)
    report = json.loads(render_report(tmp_path / "demo-1", "json"))
    spreads_ms, catch_ups_ms = recompute_figures(tmp_path / "demo-1")
    spread, bound_ms = (
        report["metrics"]["overall"]["spread_ms"],
        2 * max(clock["bound_ms"] or 0 for clock in report["analysis"]["clocks"]),
    )
    assert bound_ms < 15
    assert spread["count"] == len(spreads_ms) > 50
    assert (spread["p50"], spread["max"]) == pytest.approx((median(spreads_ms), max(spreads_ms)), abs=bound_ms)
    reported_ms = {row["fault"]: row["catch_up"]["store"]["ms"] for row in report["analysis"]["faults"]}
    assert reported_ms == pytest.approx(catch_ups_ms, abs=bound_ms)
