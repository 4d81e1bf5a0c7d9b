"""An event under a board's name that cannot be its own costs a sound run no accusation: it is refused, or a gap."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random

import cbor2
import duckdb
import pytest
from brownout.cli import main
from brownout.config.campaign.planner import plan
from brownout.hardware.transport.events import EventError, decode_events
from brownout.history.events import EventArrivalTracker
from brownout.history.examination import split_off_examination, whole_history
from brownout.history.folder import EVENTS, RunFolder, load_history, sort_events
from brownout.history.outliers import GAP_REASON, remove_outliers
from brownout.history.piece import Piece
from brownout.history.reader import Recorded
from brownout.history.types import BoardEvent, Gap, History
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.protocols.registry import EVENTS as ROWS
from brownout.verdicts import check_history
from brownout.verdicts.streaming.window import RunWindow
from sim_runner import SIM_RIG, parse_campaign_text, parse_schedule, run_on_sim
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

CAMPAIGN_TOML = """
[campaign]
name = "a-short-cut"
duration_s = 2.0
voters = 3

[workload]
clients = 2
operations_per_s = 10.0

[[fault]]
kind = "cut"
select = ["b2"]
at_s = 0.7
for_s = 0.5
"""
SCHEMA_BY_KIND = {row[1]: (number, row[2]) for number, row in ROWS.items()}
FORGERY_COUNT = quick_or_long(8, 40)  # of each kind; a run is judged for each


@pytest.fixture(scope="module")
def valid_run(tmp_path_factory: pytest.TempPathFactory, run_folder: Callable[[str, Path], Path]) -> Path:
    folder = tmp_path_factory.mktemp("sound")
    (folder / "a-short-cut.toml").write_text(CAMPAIGN_TOML, encoding="utf-8")
    return run_folder(str(folder / "a-short-cut.toml"), folder / "runs")


def encode_event(event: BoardEvent, **overrides: int) -> bytes:
    """The event as a board sends it, with other numbers in its header."""
    kind_number, columns = SCHEMA_BY_KIND[event.kind]
    header = [overrides.get(name, getattr(event, name)) for name in ("boot", "sequence", "now_ms", "stamp")]
    values = []
    for column in columns.split():
        name, _, type_code = column.partition(":")
        value = event.fields[name]
        values.append(bytes.fromhex(value) if type_code in "db" and value is not None else value)
    return cbor2.dumps([*header, kind_number, *values])


def history_with_forged_event(history: History, board: str, data: bytes, position: int) -> History:
    """What the host records of the run if somebody publishes that in the midst of it."""
    tracker = EventArrivalTracker()
    arrived: list[BoardEvent] = []
    for index, event in enumerate(sorted(history.events, key=lambda event: event.received_ns)):
        if index == position:
            arrived += tracker.add_events(board, decode_events(data), "mqtt", event.received_ns)
        raw_event = (event.boot, event.sequence, event.now_ms, event.stamp, event.kind, event.fields)
        arrived += tracker.add_events(event.board, [raw_event], event.channel, event.received_ns)
    events, gaps = remove_outliers(sort_events(arrived))
    return History(
        history.operations, events, history.faults, [*tracker.find_gaps(), *gaps], history.manifest, history.plan
    )


OUTLIER_GENERATORS: dict[str, Callable[[BoardEvent, Random], int]] = {
    "boot": lambda event, rng: event.boot + rng.choice((3, 100, 2**20, 2**28 + 5, 2**31, 2**62)),
    "sequence": lambda event, rng: event.sequence + rng.choice((2_000, 10**6, 2**31, 2**62)),
    "now_ms": lambda event, rng: event.now_ms + rng.choice((10**6, 2**31, 2**41, 2**62)),
    "stamp": lambda event, rng: event.stamp + rng.choice((2**40, 2**53, 2**62)),
}


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("header_field", OUTLIER_GENERATORS)
def test_outlier_header_causes_no_violation(valid_run: Path, header_field: str) -> None:
    history = load_history(valid_run)
    assert check_history(history)["verdict"] == "valid"
    rng = Random(header_field)
    verdicts = set()
    for _ in range(FORGERY_COUNT):
        event = rng.choice(history.events)
        data = encode_event(event, **{header_field: OUTLIER_GENERATORS[header_field](event, rng)})
        try:
            decode_events(data)
        except EventError:
            verdicts.add("malformed")
            continue
        result = check_history(
            history_with_forged_event(history, event.board, data, rng.randrange(len(history.events)))
        )
        violations = [check["detail"] for check in result["checks"] if check["verdict"] == "invalid"]
        assert not violations, (event, data.hex())
        verdicts.add(result["verdict"])
    assert "unknown" in verdicts


def test_early_event_with_a_huge_number_keeps_the_examination_out_of_the_load(valid_run: Path) -> None:
    history = load_history(valid_run)
    whole = whole_history(history)
    last = history.examination.events[-1]
    forged = replace(last, sequence=2**60, now_ms=1, received_ns=1)
    assert split_off_examination(replace(whole, events=sort_events([*whole.events, forged]))).events == history.events


def events_with_stamps(*stamps: int, boot: int = 1) -> list[BoardEvent]:
    return [
        BoardEvent(
            "b1", boot, sequence, sequence, stamp, "boot" if sequence == 1 else "connected", {}, sequence, "mqtt"
        )
        for sequence, stamp in enumerate(stamps, start=1)
    ]


def test_backwards_clock_stays_in_record() -> None:
    backwards = events_with_stamps(1, 2, 9, 3, 4, 5)[:2] + events_with_stamps(1, 2, 9, 10, 3, 4)[2:]
    assert remove_outliers(backwards) == (backwards, [])
    kept_events, gaps = remove_outliers(events_with_stamps(1, 2, 9, 3, 4))
    assert [event.stamp for event in kept_events] == [1, 2, 3, 4]
    assert [(gap.first, gap.last, gap.reason) for gap in gaps] == [(3, 3, GAP_REASON)]


@pytest.mark.parametrize(("rung", "kept_stamps"), [("sim", [3, 4, 1, 5]), ("chip", [3, 4, 5]), ("bench", [3, 4, 5])])
def test_memory_folder_and_pieces_keep_the_same_events(tmp_path: Path, rung: str, kept_stamps: list[int]) -> None:
    """Only the simulator is known to deliver nothing but a board's own events, so there the checks see the odd one."""
    events, manifest = events_with_stamps(3, 4, 1, 5), {"rung": rung}
    in_memory = InMemoryRunRecorder(plan(parse_campaign_text(CAMPAIGN_TOML), SIM_RIG, 1))
    for record in (in_memory, RunFolder(tmp_path)):
        record.append_events(events)
        record.finish(manifest)
    window = RunWindow({})
    window.add(Recorded(events, [], []))
    for history in (in_memory.history(), load_history(tmp_path), window.build_history(manifest, [], Piece())):
        assert [event.stamp for event in history.events] == kept_stamps
        assert len(history.gaps) == len(events) - len(kept_stamps)


def test_boot_with_only_boot_event_is_kept() -> None:
    events = [*events_with_stamps(1, 2, 3), *events_with_stamps(10, boot=2), *events_with_stamps(20, 21, boot=3)]
    assert remove_outliers(events) == (events, [])


@pytest.mark.parametrize(
    "now_ms", [2**63 - 1, -1, *(pytest.param(other, marks=pytest.mark.long) for other in (2**62, 2**53))]
)
def test_impossible_clock_still_allows_verdict_and_report(
    valid_run: Path, tmp_path: Path, now_ms: int, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "run"
    folder.mkdir()
    for path in valid_run.iterdir():
        if path.is_file() and path.name != "report.html":
            (folder / path.name).write_bytes(path.read_bytes())
    with duckdb.connect() as connection:
        connection.execute("CREATE TABLE told AS SELECT * FROM read_parquet(?)", [str(folder / EVENTS)])
        connection.execute("UPDATE told SET now_ms = ? WHERE board = 'b1' AND sequence = 20", [now_ms])
        connection.execute(f"COPY told TO '{folder / EVENTS}' (FORMAT parquet)")
    manifest = json.loads((folder / "manifest.json").read_text(encoding="utf-8"))
    del manifest["files"]  # as the run would have left it
    (folder / "manifest.json").write_text(json.dumps(manifest), encoding="utf-8")
    assert main(["check", str(folder)]) == 3
    assert "events left out, as the clock of their board is impossible: 1" in capsys.readouterr().out
    assert main(["report", str(folder)]) == 0
    assert main(["export", str(folder), "--format", "perfetto", "--out", str(tmp_path / "trace.json")]) == 0


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_boots_heard_only_over_mqtt_before_wipes_are_valid(seed: int) -> None:
    """On a bench, a board may restart while its port is lent to the prompt that wipes it."""
    wipes = "".join(f'[[fault]]\nkind = "wipe"\nselect = ["b2"]\nat_s = {at_s}\n' for at_s in (1, 4, 7))
    text = '[campaign]\nname = "wipes"\nduration_s = 9\nvoters = 3\n[workload]\noperations_per_s = 5\n' + wipes
    history = run_on_sim(parse_schedule(text), seed, checked=False).history
    *last_events, _ = {event.boot: event for event in history.events if event.board == "b2"}.values()
    connected = next(event for event in history.events if event.board == "b2" and event.kind == "connected")
    connected = replace(connected, sequence=5, now_ms=0, channel="mqtt")
    # Each restart comes once its wipe has begun. An earlier one would be unexplained, and the run unknown.
    wipes_ns = [record.at_ns for record in history.faults if record.stage == "applied"]
    lone_events = [
        replace(connected, boot=last.boot + 1, stamp=last.stamp + 2**32, received_ns=wipe_ns + 1)
        for last, wipe_ns in zip(last_events, wipes_ns, strict=True)
    ]
    events, gaps = remove_outliers(sort_events([*history.events, *lone_events]))
    assert (len(lone_events), gaps) == (3, [])
    gaps = [Gap("b2", event.boot, 0, 0, "its boot event never arrived") for event in lone_events]
    assert check_history(replace(history, events=events, gaps=gaps))["verdict"] == "valid"

    stale_events = [replace(event, stamp=1) for event in lone_events]
    assert len(remove_outliers(sort_events([*history.events, *stale_events]))[1]) == 3


@pytest.mark.parametrize(("connected_ms", "gap_count"), [(109, 0), (90, 1), (900_000, 1)])
@pytest.mark.parametrize("later_count", [1, 2])
def test_connection_may_be_dated_after_the_events_that_follow_it(connected_ms, gap_count, later_count):
    """Those have the time of the last step."""
    times = [("boot", 0), ("decided", 100), ("connected", connected_ms), *[("rerouted", 100)] * later_count]
    times += [("decided", 120), ("decided", 130)]
    events = [
        BoardEvent("b1", 1, number, now_ms, number, kind, {}, 0, "serial")
        for number, (kind, now_ms) in enumerate(times, 1)
    ]
    assert len(remove_outliers(events)[1]) == gap_count
