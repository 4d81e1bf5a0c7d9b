"""A run as it happens: what is read of a folder that grows, what those who look on are told, and who may switch."""

from __future__ import annotations

import asyncio
import copy
import json
import os
import random
import re
import subprocess
import sys
import time
from dataclasses import asdict
from datetime import datetime
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from brownout import plan
from brownout.cli import main
from brownout.config.faults.kinds import KINDS as FAULT_KINDS
from brownout.errors import UsageError
from brownout.history.types import FaultStage
from brownout.output.live import guard, metrics
from brownout.output.live.app import WebApp
from brownout.output.live.comparing import manifest_grouping_keys
from brownout.output.live.follow import JsonLinesTail, RunFollower
from brownout.output.live.run_registry import MAX_RUNS_PER_PAGE, RunRegistry
from brownout.output.live.state import LiveState
from brownout.output.live.terminal import render_dashboard, watch_run
from brownout.output.live.time_series import TimeSeries
from brownout.output.live.viewer_queue import ViewerQueue
from brownout.protocols.registry import EVENTS, PROTOCOLS
from brownout.util.atomic_write import write_text
from brownout.verdicts import check_run_folder
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import HistoryBuilder, booted_builder, event_matcher
from live_runs import LiveRunWriter, merge_live_update
from prometheus_client.parser import text_string_to_metric_families
from rich.console import Console
from sim_runner import SIM_RIG, parse_campaign_text
from starlette.requests import Request

CUT_RECORD = {
    "id": "f01",
    "kind": "cut",
    "stage": "applied",
    "planned_ns": 0,
    "boards": ["b2"],
    "support": "",
    "evidence": {},
}


def snapshot_copy(live_state: LiveState) -> dict[str, Any]:
    """A copy, as a client has it."""
    return json.loads(json.dumps(live_state.snapshot()))


def follow_to_end(folder: Path) -> RunFollower:
    follower = RunFollower(folder)
    while follower.poll():
        pass
    follower.poll()
    return follower


def parse_server_sent_events(data: bytes) -> list[tuple[str, dict[str, Any]]]:
    """Server-sent events, decoded."""
    events = []
    for block in data.decode().split("\n\n"):
        fields = dict(line.split(": ", 1) for line in block.split("\n") if ": " in line and not line.startswith(":"))
        if "event" in fields:
            events.append((fields["event"], json.loads(fields["data"])))
    return events


# Reading.


def test_tail_reads_complete_lines_of_growing_file(tmp_path: Path) -> None:
    path = tmp_path / "events.jsonl"
    tail = JsonLinesTail(path)
    assert tail.read_new_lines() == ([], False)
    with path.open("ab", buffering=0) as file:
        file.write(b'{"a": 1}\n{"a":')
        assert tail.read_new_lines() == ([{"a": 1}], False)
        file.write(b" 2")
        assert tail.read_new_lines() == ([], False)
        path.unlink()
        file.write(b"}\nnot json\n[1]\n")
        assert tail.read_new_lines() == ([{"a": 2}], False)
    assert tail.corrupt_line_count == 1
    tail.close()


def test_live_state_matches_finished_run(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=80)
    history = builder.history()
    follower = follow_to_end(write_run_folder(history, tmp_path))
    live_state = follower.state
    heights = {event.fields["height"] for event in history.events if event.kind == "decided"}
    assert live_state.totals["decisions"] == len(heights)
    assert live_state.totals["received"] == len(history.events) and live_state.totals["missing"] == 0
    assert live_state.totals["operations"] == len(history.operations)
    assert live_state.totals["ok"] == sum(operation.outcome == "ok" for operation in history.operations)
    assert live_state.run["violations"] == []
    assert sum(point["decisions"] for point in live_state.time_series.points.values()) == len(heights)
    assert {fault_id: fault["stage"] for fault_id, fault in live_state.faults.items()} == {
        fault_id: [record.stage for record in history.faults if record.id == fault_id][-1]
        for fault_id in {record.id for record in history.faults}
    }
    for name in builder.board_names():
        boot_events = [event for event in history.events if event.board == name and event.kind == "boot"]
        assert live_state.boards[name]["boot"] == boot_events[-1].boot and live_state.boards[name]["state"] == "up"


def test_merged_changes_equal_fresh_snapshot(tmp_path: Path) -> None:
    """Whatever the pieces in which a run is read."""
    builder = build_eventful_history(operation_count=60)
    writer = LiveRunWriter(tmp_path, builder)
    history, rng = builder.history(), random.Random(3)
    follower = RunFollower(writer.path)
    follower.poll()
    follower.state.pop_changes()
    merged = snapshot_copy(follower.state)
    events, faults = list(history.events), list(history.faults)
    events.sort(key=lambda event: event.received_ns)
    while events or faults:
        count = rng.randrange(1, 40)
        writer.folder.append_events(events[:count])
        writer.folder.flush()
        del events[:count]
        if faults:
            writer.folder.append_fault(faults.pop(0))
        client = ViewerQueue(asyncio.new_event_loop())
        follower.subscribe(client)
        follower.poll()
        for _name, change in parse_server_sent_events(b"".join(client._messages)):
            merge_live_update(merged, copy.deepcopy(change))
        follower.unsubscribe(client)
        client._loop.close()
    fresh = snapshot_copy(follower.state)
    for name in ("boards", "faults", "votes", "links", "digests", "lines", "curves", "conflicts", "news", "run"):
        assert merged[name] == fresh[name], name
    follower.close()


def test_cut_board_shows_off_until_boot(tmp_path: Path) -> None:
    builder = booted_builder()
    writer = LiveRunWriter(tmp_path, builder)
    writer.folder.append_events(builder.events)  # with the written times, which those of the faults follow
    writer.folder.flush()
    follower = follow_to_end(writer.path)
    board_state = lambda: follower.state.boards["b2"]["state"]  # noqa: E731
    assert board_state() == "up"
    for stage in ("planned", "applied"):
        builder.record_fault("f01", "cut", stage, "b2")
        writer.folder.append_fault(builder.faults[-1])
        follower.poll()
        assert board_state() == ("off" if stage == "applied" else "up")
    event_count = len(builder.events)
    builder.boot("b2")
    writer.folder.append_events(builder.events[event_count:])
    writer.folder.flush()
    follower.poll()
    assert board_state() == "up" and follower.state.boards["b2"]["boot"] == 2
    follower.close()
    # Read afterwards, faults and events come in another order.
    assert follow_to_end(writer.path).state.boards["b2"]["state"] == "up"


@pytest.mark.parametrize("kind", ["isolate", "roaming"])
def test_cut_links_are_shown_by_pair(tmp_path: Path, kind) -> None:
    builder = booted_builder()
    entry = {"id": "f01", "kind": kind, "at_s": 1.0, "for_s": 1.0, "boards": ["b2"], "select": None, "when": None}
    writer = LiveRunWriter(tmp_path, builder, plan={"faults": [{**entry, "parameters": {}}], "duration_s": 5.0})
    writer.receive_events(builder.events)
    follower = follow_to_end(writer.path)
    assert follower.state.faults["f01"]["stage"] == "to come" and follower.state.links == []
    for stage in ("planned", "applied"):
        builder.record_fault("f01", kind, stage, "b2")
        writer.folder.append_fault(builder.faults[-1])
    follower.poll()
    pairs = {(link["from"], link["to"]) for link in follower.state.links}
    others = ("b1", "b3", "host")
    assert pairs == {("b2", other) for other in others} | {(other, "b2") for other in others}
    builder.record_fault("f01", kind, "healed", "b2")
    writer.folder.append_fault(builder.faults[-1])
    follower.poll()
    assert follower.state.links == [] and follower.state.faults["f01"]["stage"] == "healed"
    follower.close()


@pytest.mark.parametrize(
    ("kind", "keys", "cut_off"),
    [("bridge", 'between = ["a", "b"]', ["b1b3", "b2b3"]), ("uplink", 'site = "a", select = ["b1"]', ["b1b2", "b1b3"])],
)
def test_fault_of_sites_cuts_the_links_of_the_current_routes(kind: str, keys: str, cut_off: list[str]) -> None:
    campaign = parse_campaign_text(f"""
        campaign = {{ name = "c", duration_s = 5, voters = 3 }}
        sites.boards = {{ a = ["b1", "b2"], b = ["b3"] }}
        fault = [{{ kind = "{kind}", at_s = 1, for_s = 1, {keys} }}]
    """)
    live_state = LiveState("sites")
    live_state.on_manifest({"roster": [[number, f"b{number}", 1] for number in (1, 2, 3)]})
    live_state.on_plan(plan(campaign, SIM_RIG, 1).to_document())
    record = {"id": "f01", "kind": kind, "stage": "applied", "at_ns": 10**9, "planned_ns": 0, "boards": ["b1"]}
    live_state.on_fault({**record, "support": "physical", "evidence": {}})
    assert sorted("".join(sorted((link["from"], link["to"]))) for link in live_state.links) == sorted(cut_off * 2)
    header = {"board": "b1", "boot": 1, "sequence": 1, "now_ms": 1, "stamp": 1, "received_ns": 10**9}
    live_state.on_event({**header, "kind": "rerouted", "fields": {"to": "b"}, "channel": "serial"})
    assert ("b1", "b3") not in [(link["from"], link["to"]) for link in live_state.links]


VALUE_BY_TYPE = {"u": 1, "i": 0, "o": True, "k": "gossip", "t": "text", "v": None, "d": "ab" * 8, "b": "00"}


def test_every_event_and_fault_kind_is_handled() -> None:
    """Those of all protocols, and faults whose plan says nothing of links between boards."""
    PROTOCOLS.load_all()
    live_state = LiveState("all")
    for sequence, (_number, name, spec) in enumerate(EVENTS.values(), 1):
        columns = (column.partition(":") for column in spec.split())
        fields = {column: VALUE_BY_TYPE[kind] for column, _, kind in columns}
        header = {"board": "b1", "boot": 1, "sequence": sequence, "now_ms": 1, "stamp": 1, "received_ns": 10**9}
        live_state.on_event({**header, "kind": name, "fields": fields, "channel": "serial"})
    assert live_state.totals["received"] == len(EVENTS) > 30
    live_state.on_plan({"faults": [{"id": kind, "kind": kind, "at_s": 1.0} for kind in FAULT_KINDS]})
    for kind in FAULT_KINDS:
        for stage in FaultStage:
            record = {"id": kind, "kind": kind, "stage": stage, "at_ns": 10**9, "planned_ns": 0, "boards": ["b1"]}
            live_state.on_fault({**record, "support": "physical", "evidence": {}})
    assert {fault["stage"] for fault in live_state.faults.values()} == {"healed"}


def test_voting_note_follows_active_protocol() -> None:
    """Its boot event speaks of the voted log; what it may do in its own it tells with its first tick."""
    builder = HistoryBuilder(1)
    builder.boot(may_vote=False)
    (boot,) = builder.events
    voting_right_event = {"kind": "byzantine_standing", "sequence": boot.sequence + 1}
    for protocols, may_vote, note in (
        (["vote"], True, "may not vote"),
        (["byzantine"], True, ""),
        (["byzantine"], False, "may not vote"),
    ):
        live_state = LiveState()
        live_state.on_plan({"protocols": protocols})
        live_state.on_event(asdict(boot))
        if protocols == ["byzantine"]:
            live_state.on_event(
                {**asdict(boot), **voting_right_event, "fields": {"may_vote": may_vote, "next_height": 8}}
            )
            assert live_state.boards["b1"]["height"] == 7
        assert live_state.boards["b1"]["note"] == note


def test_overwritten_events_are_shown_once(tmp_path):
    builder = build_eventful_history(operation_count=60)
    builder.emit("b1", "lost_events", first=9, last=20)
    builder.drop_events(lambda event: event.board == "b1" and event.boot == 1 and 9 <= event.sequence < 16)
    console = Console(file=StringIO(), width=200)
    console.print(render_dashboard(200, follow_to_end(write_run_folder(builder.history(), tmp_path)).state))
    assert " 7 lost or late" in console.file.getvalue()


def test_findings_come_from_the_judge_and_missing_events_are_counted(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=60)
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    history = builder.history()
    history.events.remove(next(event for event in history.events if event.board == "b1" and event.sequence == 9))
    folder = write_run_folder(history, tmp_path)
    assert follow_to_end(folder).state.run["violations"] == []
    check_run_folder(folder)
    live_state = follow_to_end(folder).state
    (violation,) = live_state.run["violations"]
    assert violation["detail"] == "height 20 was decided differently: b1 A, b4 B" == live_state.news[-1]["text"]
    assert live_state.totals["missing"] == 1
    snapshot = snapshot_copy(live_state)
    (conflict,) = snapshot["conflicts"]
    assert (conflict["who"], snapshot["totals"]["conflicts"]) == ("b4", 1)
    assert conflict["text"].startswith("height 20 was decided differently")
    assert conflict["at_ns"] == live_state.news[-1]["at_ns"]


def test_newest_event_is_sent_once(tmp_path: Path) -> None:
    """A page takes its delay by it; told again with what clients do meanwhile, it would count as late."""
    builder = booted_builder()
    builder.run_operation("put", "k1", "v1")
    writer = LiveRunWriter(tmp_path, builder)
    follower = RunFollower(writer.path)
    writer.receive_events(builder.events)
    follower.poll()
    updates: list[dict[str, Any]] = []
    pop_changes = follower.state.pop_changes
    writer.folder.append_operation_invoke(builder.operations[0])
    follower._take_lines(follower._merge_new_lines())
    updates.append(pop_changes() or {})
    builder.run_operation("put", "k1", "v2")
    writer.receive_events(builder.events[-1:])
    follower._take_lines(follower._merge_new_lines())
    updates.append(pop_changes() or {})
    assert [("totals" in change, "newest" in change) for change in updates] == [(True, False), (True, True)]
    follower.close()


def test_duplicate_events_count_once(tmp_path: Path) -> None:
    builder = booted_builder()
    writer = LiveRunWriter(tmp_path, builder)
    writer.receive_events(builder.events)
    writer.receive_events(reversed(builder.events))
    assert follow_to_end(writer.path).state.totals["received"] == len(builder.events)


@pytest.mark.rest
def test_live_state_size_is_bounded() -> None:
    live_state = LiveState("long")
    event = {"board": "b1", "boot": 1, "stamp": 0, "channel": "serial", "kind": "decided"}
    sizes = []
    for number in range(1, 10_001):
        line = {**event, "sequence": number, "now_ms": number, "received_ns": number * 500_000_000}
        live_state.on_event({**line, "fields": {"height": number, "round": 0, "value_id": "a", "weight": 3}})
        if number % 5_000 == 0:
            sizes.append(len(json.dumps(live_state.snapshot())))
    assert live_state.totals["decisions"] == 10_000
    assert sizes[1] < sizes[0] * 1.1 and sizes[1] < 300_000


def test_late_values_update_their_second() -> None:
    series = TimeSeries()
    series.record_digest_count(1_000_000_000, 2)
    series.advance_to(4_500_000_000)
    series.pop_changes()
    series.record_latency(2_100_000_000, "operation_ms", 8.0)
    series.record_latency(2_200_000_000, "operation_ms", 10.0)
    series.record_digest_count(3_000_000_000, 5)
    changed = {point["second"]: point for point in series.pop_changes()}
    assert sorted(changed) == [2, 3, 4]
    assert changed[2]["operation_ms"] == 9.0 and changed[2]["digests"] == 2 and changed[4]["digests"] == 5


def test_run_state_follows_folder(tmp_path: Path) -> None:
    builder = booted_builder()
    writer = LiveRunWriter(tmp_path, builder)
    follower = RunFollower(writer.path)
    follower.poll()
    assert follower.state.run["state"] == "running" and not follower.has_ended
    writer.receive_events(builder.events)
    writer.finish("invalid")
    follower.poll()
    follower.poll()
    assert follower.has_ended and follower.state.run["state"] == "ended"
    assert follower.state.run["verdict"] == "invalid"
    assert follower.state.totals["received"] == len(builder.events)
    # A host that was killed leaves a folder that says nothing of its end.
    dead_process = subprocess.Popen([sys.executable, "-c", ""])
    dead_process.wait()
    abandoned_run = LiveRunWriter(tmp_path, builder)
    abandoned_run.folder.write_manifest({**abandoned_run.manifest, "host_pid": dead_process.pid})
    assert follow_to_end(abandoned_run.path).state.run["state"] == "abandoned"


def test_unreadable_folder_is_reported(tmp_path: Path) -> None:
    builder = booted_builder()
    writer = LiveRunWriter(tmp_path, builder)
    writer.receive_events(builder.events)
    with (writer.path / "events.jsonl").open("ab") as file:
        file.write(b'{"board": "b1", "received_ns": 1}\n')
    follower = RunFollower(writer.path)
    follower.start()
    deadline = time.monotonic() + 5
    while not follower.has_ended and time.monotonic() < deadline:
        time.sleep(0.01)
    assert follower.state.run["state"] == "unreadable" and "boot" in follower.state.run["reason"]
    follower.close()


def test_follower_measures_read_lag(tmp_path: Path) -> None:
    builder = booted_builder()
    writer = LiveRunWriter(tmp_path, builder)
    follower = RunFollower(writer.path)
    follower.poll()
    received_events = writer.receive_events(builder.events)
    read_ns = time.monotonic_ns()
    follower.poll()
    min_lag_s = (read_ns - writer.started_ns - received_events[0].received_ns) / 1e9
    assert min_lag_s <= follower.lag_s < min_lag_s + 1.0
    follower.close()


# Those who look on.


def test_slow_client_buffer_is_bounded_and_resets() -> None:
    async def scenario() -> None:
        client = ViewerQueue(asyncio.get_running_loop(), max_messages=3)
        for number in range(3):
            client.enqueue(b"%d" % number)
        assert await client.wait_for_messages(1) == b"012"
        for _ in range(100_000):
            client.enqueue(b"x" * 100)
        assert client.has_lagged and len(client._messages) == 0
        assert await client.wait_for_messages(0.01) is None
        client.reset()
        client.enqueue(b"new")
        assert await client.wait_for_messages(1) == b"new"

    asyncio.run(scenario())


def test_registry_lists_runs_and_follows_active_one(tmp_path: Path) -> None:
    past_run = write_run_folder(build_eventful_history(operation_count=20).history(), tmp_path)
    registry = RunRegistry(tmp_path)
    (row,) = registry.run_rows()
    assert row["name"] == past_run.name and not row["going"] and registry.newest_follower().folder == past_run
    builder = booted_builder()
    writer = LiveRunWriter(tmp_path, builder, "going")
    rows = {row["name"]: row for row in registry.run_rows()}
    follower = registry.newest_follower()
    assert rows[writer.path.name]["going"] and follower is not None and follower.folder == writer.path
    for name in ("../elsewhere", "nothing", ""):
        with pytest.raises(UsageError):
            registry.get_follower(name)
    assert RunRegistry(tmp_path, only_pid=os.getpid() + 1).newest_follower() is None
    registry.close()


def test_run_table_paginates_and_refreshes_verdicts(tmp_path: Path) -> None:
    for number in range(MAX_RUNS_PER_PAGE + 1):
        folder = tmp_path / f"run-{number:04}"
        folder.mkdir()
        (folder / "manifest.json").write_text(json.dumps({"campaign": "x", "seed": number, "finished": True}))
    registry = RunRegistry(tmp_path)
    assert [row["seed"] for row in registry.run_rows()] == list(range(MAX_RUNS_PER_PAGE, -1, -1))
    for verdict in ("valid", "invalid"):
        write_text(tmp_path / "run-0000" / "verdict.json", json.dumps({"verdict": verdict, "checks": []}))
        assert registry.run_rows()[-1]["verdict"] == registry.run_rows()[-1]["verdict"] == verdict
    app = WebApp(registry)
    for query, first_run, link_offset in (
        ("", MAX_RUNS_PER_PAGE, MAX_RUNS_PER_PAGE),
        (f"from={MAX_RUNS_PER_PAGE}", 0, 0),
        ("from=x", MAX_RUNS_PER_PAGE, MAX_RUNS_PER_PAGE),
    ):
        scope = {"type": "http", "method": "GET", "path": "/", "headers": [], "query_string": query.encode()}
        text = bytes(asyncio.run(app.serve_run_list(Request(scope))).body).decode()
        assert f'data-run="run-{first_run:04}"' in text and f"of {MAX_RUNS_PER_PAGE + 1}" in text
        assert re.findall(r'href="/\?from=(\d+)"', text) == [str(link_offset)]


def test_only_distinguishing_keys_are_offered_for_grouping() -> None:
    """None of what every run has to itself, and none that some run lacks: comparing by it is refused."""
    runs = [
        {
            "campaign": "demo" if number < 2 else "blackout",
            "host_pid": number % 2,
            "boot_times_ns": {"b5": {"3": number % 2}},
            "seed": number,
            "timing": {"gossip_period_ms": 100 + 100 * (number % 2), **({"probe_ms": 5} if number else {})},
            "protocols": ["vote"],
            "rig": "sim",
        }
        for number in range(4)
    ]
    two_value_groups = {"campaign": {"blackout": 2, "demo": 2}, "timing.gossip_period_ms": {"100": 2, "200": 2}}
    assert manifest_grouping_keys(runs) == {**two_value_groups, "seed": {str(number): 1 for number in range(4)}}
    assert manifest_grouping_keys(runs[:1]) == manifest_grouping_keys([]) == {}


def test_times_are_relative_to_campaign_start() -> None:
    """What came before it begins has no place in the curves, neither of a page that looked on nor of one that joins."""
    builder = booted_builder()
    live_state = LiveState()
    live_state.on_manifest(builder.history().manifest)
    live_state.on_event({**asdict(builder.events[0]), "received_ns": 7_200_000_000})
    assert max(live_state.time_series.points) == 7
    merged = snapshot_copy(live_state)
    live_state.pop_changes()
    live_state.on_manifest({"began_ns": 7_500_000_000})
    live_state.on_fault({**CUT_RECORD, "at_ns": 9_700_000_000})
    merge_live_update(merged, live_state.pop_changes() or {})
    assert [point["second"] for point in merged["curves"]] == list(live_state.time_series.points) == [0, 1, 2]
    page = StringIO()
    Console(file=page, width=150).print(render_dashboard(150, live_state))
    assert "2.200 s" in page.getvalue() and "9.700 s" not in page.getvalue()


# Who may switch.

TOKEN = "right"
VALID_HEADERS = {"host": "127.0.0.1:8600", "origin": "http://127.0.0.1:8600", "authorization": "Bearer right"}


@pytest.mark.parametrize(
    ("method", "header_overrides", "status"),
    [
        ("POST", {}, None),
        ("POST", {"host": "[::1]:8600", "origin": "http://[::1]:8600"}, None),
        ("POST", {"host": "localhost:1", "origin": "http://localhost:1"}, None),
        ("GET", {}, 405),
        ("PUT", {}, 405),
        ("POST", {"authorization": None}, 403),
        ("POST", {"authorization": "Bearer wrong"}, 403),
        ("POST", {"authorization": "Bearer "}, 403),
        ("POST", {"authorization": "right"}, 403),
        ("POST", {"authorization": "Bearer right "}, 403),
        ("POST", {"authorization": "Bearer r\u00edght"}, 403),
        ("POST", {"origin": None}, 403),
        ("POST", {"origin": "null"}, 403),
        ("POST", {"origin": "http://127.0.0.1:9999"}, 403),
        ("POST", {"origin": "https://127.0.0.1:8600"}, 403),
        ("POST", {"origin": "http://evil.example"}, 403),
        ("POST", {"host": "evil.example", "origin": "http://evil.example"}, 403),
        ("POST", {"host": "127.0.0.1.evil.example", "origin": "http://127.0.0.1.evil.example"}, 403),
        ("POST", {"host": None, "origin": "http://None"}, 403),
    ],
)
def test_control_requires_token_origin_and_host(
    method: str, header_overrides: dict[str, Any], status: int | None
) -> None:
    headers = {key: value for key, value in {**VALID_HEADERS, **header_overrides}.items() if value is not None}
    rejection = guard.control_request_rejection(method, headers, TOKEN)
    assert (rejection and rejection[0]) == status
    assert rejection is None or TOKEN not in rejection[1].split()


def test_tokens_are_long_and_unique() -> None:
    tokens = {guard.new_token() for _ in range(100)}
    assert len(tokens) == 100 and all(len(token) >= 43 for token in tokens)


# Metrics and the terminal.


def test_metrics_parse_as_prometheus_text(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=60)
    history = builder.history()
    awkward_name = 'a "quoted"\\ and\nbroken'
    history.manifest = {**history.manifest, "campaign": awkward_name, "seed": 7}
    folder = write_run_folder(history, tmp_path / "odd").rename(tmp_path / "run")
    text = metrics.render_metrics([follow_to_end(folder)]).decode()
    samples: dict[tuple[str, str], float] = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            assert sample.labels["campaign"] == awkward_name and sample.labels["run"] == "run"
            other_labels = ",".join(
                value for key, value in sample.labels.items() if key not in ("run", "campaign", "seed")
            )
            samples[sample.name, other_labels] = sample.value
    heights = {event.fields["height"] for event in history.events if event.kind == "decided"}
    assert samples["brownout_decisions_total", ""] == len(heights)
    assert samples["brownout_events_received_total", ""] == len(history.events)
    assert samples["brownout_boards", "up"] == len(builder.board_names())
    assert samples["brownout_run_going", ""] == 0
    assert samples["brownout_faults", "healed"] == len({record.id for record in history.faults})
    buckets = {
        other_labels: value
        for (name, other_labels), value in samples.items()
        if name.endswith("latency_seconds_bucket")
    }
    counts = [buckets[bound] for bound in sorted(buckets, key=float)]
    assert counts == sorted(counts) and counts[-1] == samples["brownout_decision_latency_seconds_count", ""] > 0


def test_terminal_view_shows_run(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=60)
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    folder = write_run_folder(builder.history(), tmp_path)
    check_run_folder(folder)
    page = StringIO()
    watch_run(RunFollower(folder), Console(file=page, width=150), once=True)
    for expected in ("INVALID", "5 of 5 boards up", "height 20 was decided differently", "f02", "blackout", "voter"):
        assert expected in page.getvalue(), expected
    lines = StringIO()
    watch_run(RunFollower(folder), Console(file=lines, width=150))
    assert "fault applied" in lines.getvalue() and "violation" in lines.getvalue()


def test_invalid_live_arguments_are_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for argv, message in (
        (["watch", str(tmp_path)], "no run to watch"),
        (["serve", str(tmp_path), "--control"], "must be used together"),
        (["serve", __file__], "not a folder"),
        (["serve", str(tmp_path), "--bind", "192.0.2.1"], "cannot serve"),
        (["run", "demo", "--rig", "sim", "--live-port", "8601"], "only with --live"),
    ):
        assert main(argv) == 2
        assert message in capsys.readouterr().err


@pytest.mark.rest
def test_missing_live_extra_gives_install_hint(tmp_path: Path) -> None:
    """In a process where starlette cannot be imported."""
    program = "import sys; sys.modules['starlette'] = None; from brownout.cli import main; sys.exit(main())"
    for argv in (["serve", str(tmp_path)], ["run", "demo", "--rig", "sim", "--live", "--out", str(tmp_path)]):
        result = subprocess.run([sys.executable, "-c", program, *argv], capture_output=True, text=True, timeout=60)
        assert result.returncode == 4
        assert "pip install 'brownout[live]'" in result.stderr and "Traceback" not in result.stderr
    assert list(tmp_path.iterdir()) == [], "nothing has begun"


@pytest.mark.parametrize(("duration_s", "is_long"), [(599, False), (600, True)])
@pytest.mark.parametrize("is_plan_first", [False, True])
def test_long_run_has_the_clock_of_its_report(duration_s, is_long, is_plan_first):
    state, started = LiveState(), datetime(2026, 3, 4, 1, 2, 3).astimezone()
    steps = [
        lambda: state.on_manifest({"started_utc": started.isoformat(), "began_ns": 2_000_000_000}),
        lambda: state.on_plan({"duration_s": duration_s, "faults": []}),
    ]
    for step in reversed(steps) if is_plan_first else steps:
        step()
    assert state.run["zero_of_day_s"] == (3725 if is_long else None)
