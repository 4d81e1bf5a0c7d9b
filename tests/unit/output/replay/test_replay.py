"""Recorded runs are replayed: the same where nothing else happened, and told with board and step where it did."""

from __future__ import annotations

import gzip
import io
import json
import shutil
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from brownout.cli import main
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.execution.recording import contents, recording, stream, tap
from brownout.execution.session import RunSession
from brownout.history.folder import RunFolder, load_history
from brownout.labs.simulated.factories import BoardFactories
from brownout.labs.simulated.testbed import SimTestbed
from brownout.output.replay import verdict
from brownout.output.replay.engine import BootReplayResult, RunReplay
from brownout.output.replay.explain import explain_first_difference
from brownout.output.replay.stepper import ReplayStepper, should_break
from brownout_node.core import codec, recorder, schema
from brownout_node.core.config import Config
from brownout_node.storage.journal import crc32
from hypothesis import given, settings
from hypothesis import strategies as st

pytestmark = pytest.mark.rest

RIG = load_rig("sim")
CAMPAIGN_TOML = """
[campaign]
name = "twice-dark"
duration_s = 6.0
voters = 3
[workload]
further_round = false
clients = 3
operations_per_s = 25.0
[[fault]]
kind = "blackout"
at_s = 1.0
for_s = 0.5
[[fault]]
kind = "blackout"
at_s = 4.3
for_s = 0.5
stagger_s = 0.15
[checks]
progress_within_s = 4.0
converge_within_s = 4.0
"""


def write_two_blackout_campaign(folder: Path) -> str:
    path = folder / "twice-dark.toml"
    path.write_text(CAMPAIGN_TOML, encoding="utf-8")
    return str(path)


@pytest.fixture(scope="module")
def recorded_run(tmp_path_factory: pytest.TempPathFactory, run_folder: Callable[[str, Path], Path]) -> Path:
    """A run in which every board loses power twice."""
    folder = tmp_path_factory.mktemp("dark")
    return run_folder(write_two_blackout_campaign(folder), folder / "runs")


def record_run_with_node_class(folder: Path, node_class: Callable[..., Any]) -> Path:
    """The same run, recorded, whose boards have that node instead of tap.RecordedSimNode."""
    run_plan = plan(load_campaign(write_two_blackout_campaign(folder)), RIG, 1)
    run = RunFolder.create(folder, "twice-dark", 1)
    run.write_plan(run_plan.to_document())
    writer = tap.RecordingWriter(run.path, lambda: 0, by_events=False)

    def make_factories(board_config: Mapping[str, Any]) -> BoardFactories:
        writer.add_board(board_config)
        return BoardFactories(
            node=lambda config, journal, about, entropy: node_class(writer, config, journal, about, entropy)
        )

    RunSession(run_plan, RIG, run, SimTestbed(run_plan, RIG, factories=make_factories)).run()
    writer.close()
    return remove_checksums(run.path)


def checksum_targets_by_name(node: recorder.RecordedNode) -> dict[str, Any]:
    return {getattr(target, "name", "clock"): target for target in node.targets()}


def replay_boots(folder: Path) -> list[BootReplayResult]:
    return RunReplay(recording.read_recording(folder)).run()


def copy_run(run: Path, folder: Path) -> Path:
    """The same run, to be changed: without the checksums of what it left."""
    for file in [*run.glob("*.*"), *run.glob("flight/*")]:
        (folder / file.relative_to(run)).parent.mkdir(exist_ok=True)
        (folder / file.relative_to(run)).write_bytes(file.read_bytes())
    return remove_checksums(folder)


def remove_checksums(folder: Path) -> Path:
    """Of what the run left, which is to be something else."""
    manifest = json.loads((folder / "manifest.json").read_text())
    manifest.pop("files", None)
    (folder / "manifest.json").write_text(json.dumps(manifest))
    return folder


# The same.


def test_run_with_power_cuts_replays_faithfully(recorded_run: Path) -> None:
    loaded = recording.read_recording(recorded_run)
    replay = RunReplay(loaded)
    results = replay.run()
    assert len(results) == 9 and {result.board for result in results} == {"b1", "b2", "b3"}
    for result in results:
        assert (result.difference, result.why) == (None, None)
        assert result.replayed == result.steps > 100
        assert result.inputs > 0.9 * result.steps
        assert 0 <= result.last_ms - result.recorded_ms < 600, "the recorder waits no longer than a quarter second"
    report = verdict.replay_summary(loaded, replay, results)
    assert report["replay"] == "faithful" and report["violated"] == []
    replayed_event_count = sum(
        len(events) for board in replay.boards.values() for events in board.events_by_boot.values()
    )
    assert replayed_event_count > 0.9 * len(loaded.history.events) > 1000
    stream_bytes = sum(len(boot.stream) for board in loaded.boards.values() for boot in board.boots)
    assert stream_bytes / report["inputs"] <= 10


def test_cli_text_and_json_report_faithful(recorded_run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(recorded_run), "--own-firmware"]) == 0
    output = capsys.readouterr().out
    assert "faithful: " in output and "on 3 boards" in output
    assert main(["replay", str(recorded_run), "--own-firmware", "--json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["steps"] == report["replayed"] > 2500
    assert f"faithful: {report['replayed']} of {report['steps']} steps" in output
    for board, line in zip(report["boards"], output.splitlines()[1:], strict=False):
        steps = [boot["steps"] for boot in report["boots"] if boot["board"] == board]
        assert line.split() == [board, str(len(steps)), str(sum(steps)), "of", str(sum(steps)), "same"]


def test_board_state_is_printed_without_internal_fields(recorded_run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", "--break", "'decided' in events"]) == 0
    position, inputs, events, *fields = capsys.readouterr().out.splitlines()
    assert position.startswith("b3 at ") and "a message from board" in inputs and "decided" in events
    assert "  vote.round = 0" in fields and not any("._" in line for line in fields)


def test_wifi_without_password_does_not_break_replay(recorded_run: Path, tmp_path: Path) -> None:
    """A run's folder keeps it so, and no board may be told of it so."""
    folder = copy_run(recorded_run, tmp_path)
    path = folder / "flight" / "boards.json"
    boards_json = json.loads(path.read_text())
    for board in boards_json["boards"].values():
        board["wifi"] = {"ssid": "attic", "address": "192.0.2.5/24"}
    path.write_text(json.dumps(boards_json))
    assert main(["replay", str(folder), "--own-firmware"]) == 0
    assert main(["report", str(folder), "--format", "md"]) == 0


def test_boards_without_recording_are_skipped(
    recorded_run: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = copy_run(recorded_run, tmp_path)
    path = folder / "flight" / "boards.json"
    boards_json = json.loads(path.read_text())
    boards_json["boards"]["b1"]["flight"] = 0
    path.write_text(json.dumps(boards_json))
    assert main(["replay", str(folder), "--own-firmware"]) == 0
    assert "on 2 boards" in capsys.readouterr().out
    for board in boards_json["boards"].values():
        board["flight"] = 0
    path.write_text(json.dumps(boards_json))
    assert main(["replay", str(folder), "--own-firmware"]) == 2
    assert "flight = true" in capsys.readouterr().err


# Not the same.


@pytest.mark.parametrize(
    ("protocol", "field"),
    [
        ("register", "floor"),
        pytest.param("gossip", "_state_hash", marks=pytest.mark.long),
        pytest.param("membership", "_ping_number", marks=pytest.mark.long),
        pytest.param("clock", "_base_ms", marks=pytest.mark.long),
    ],
)
def test_ram_bit_flip_is_located(protocol: str, field: str, tmp_path: Path) -> None:
    class BitFlippingNode(tap.RecordedSimNode):
        """Its board 3 is hit in its second boot, between two ticks."""

        def tick(self, now_ms: int) -> None:
            if (self.board, self.boot) == (3, 2) and now_ms >= 500 and not getattr(BitFlippingNode, "hit", False):
                BitFlippingNode.hit = True  # type: ignore[attr-defined]
                target = {**checksum_targets_by_name(self), "register": self.protocol("vote").register}[protocol]
                setattr(target, field, getattr(target, field) ^ 4)
            super().tick(now_ms)

    folder = record_run_with_node_class(tmp_path, BitFlippingNode)
    loaded = recording.read_recording(folder)
    results = RunReplay(loaded).run()
    explain_first_difference(loaded, results)
    differences = [result.difference for result in results if result.difference is not None]
    assert {difference.board for difference in differences} == {"b3"}
    first = min(differences, key=lambda difference: difference.step)
    assert first.boot == 2
    assert [main(["replay", str(folder), "--own-firmware", "--board", board]) for board in ("b2", "b3")] == [0, 1]
    first_boot_steps = next(result.steps for result in results if (result.board, result.boot) == ("b3", 1))
    record = loaded.boards["b3"].boots[1]
    flip_step = (
        next(number for number, entries in enumerate(record.steps) if entries[-1].now_ms >= 500) + first_boot_steps + 1
    )
    assert flip_step <= first.step and first.since < first.step
    assert first.what == "what it received, stored and sent" or first.since <= flip_step
    assert first.recorded != first.replayed
    # Only the register's flip has changed no other field by the next checksum; gossip's has started a repair, for one.
    assert first.found is not None or protocol != "register"
    assert first.found is None or f"{field} was " in first.found
    assert any(name.endswith(field) for fields in first.state.values() for name in fields)
    assert first.now_ms < 500 + 4 * 8 * 50 + 300


@pytest.mark.parametrize("change", [{"kind": "entered"}, {"now_ms": 1}, {"fields": {"height": 0}}, {"fields": {}}])
def test_altered_event_is_reported(recorded_run: Path, change: dict[str, Any]) -> None:
    loaded = recording.read_recording(recorded_run)
    boot = loaded.boards["b2"].boots[0]
    original = next(event for event in boot.events.values() if event.kind == "decided")
    fields = {**original.fields, **change["fields"]} if change.get("fields") else change.get("fields", original.fields)
    boot.events[original.sequence] = replace(original, **{**change, "fields": fields})
    diverged = [result for result in RunReplay(loaded).run() if result.difference is not None]
    assert [(result.board, result.boot) for result in diverged] == [("b2", boot.number)]
    assert diverged[0].difference is not None and diverged[0].difference.what == f"event {original.sequence}"


def test_lost_write_is_reported_at_next_boot(tmp_path: Path) -> None:
    class WriteLosingNode(tap.RecordedSimNode):
        """Board 3 finds another value of one key whenever it boots again."""

        def __init__(self, flight: Any, config: Any, stored: Any, about: Any, entropy: int) -> None:
            if config.board == 3 and len(stored.keys(0, 1 << 28)) > 20:
                stored.lied = True
            super().__init__(flight, config, stored, about, entropy)

        def snapshot(self, stored: Any, entropy: int) -> bytearray:
            if not hasattr(stored, "lied"):
                return super().snapshot(stored, entropy)
            get, recent = stored.get, stored.recent
            stored.recent = lambda pages: [key for key in recent(pages) if key != 18]
            stored.get = lambda key: b"old" if key == 18 else get(key)
            snapshot_bytes = super().snapshot(stored, entropy)
            del stored.get, stored.recent
            return snapshot_bytes

    results = [
        result for result in replay_boots(record_run_with_node_class(tmp_path, WriteLosingNode)) if result.board == "b3"
    ]
    assert results[1].why is not None and "journal at boot differs from what the previous boot stored" in results[1].why
    assert results[1].replayed == 0 and results[0].replayed == results[0].steps


def test_missing_recording_chunk_gives_unknown(
    recorded_run: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = copy_run(recorded_run, tmp_path)
    records = list(tap.read_tap(recorded_run))
    chunk_indexes = [index for index, record in enumerate(records) if record.kind == tap.CHUNK and record.board == 2]
    dropped_index = chunk_indexes[len(chunk_indexes) // 2]
    rewrite_tap(folder, [record for index, record in enumerate(records) if index != dropped_index])
    results = replay_boots(folder)
    assert [result.board for result in results if result.why is not None] == ["b2"]
    assert main(["replay", str(folder), "--own-firmware"]) == 3
    output = capsys.readouterr().out
    assert "pieces of its recording are missing" in output and "unknown" in output


def test_only_unreproducible_missing_messages_are_reported(recorded_run: Path, tmp_path: Path) -> None:
    records = list(tap.read_tap(recorded_run))
    early = [record for record in records if record.kind == tap.MESSAGE and record.board and record.at_ns < 900_000_000]
    assert len(early) > 50
    rewrite_tap(copy_run(recorded_run, tmp_path), [record for record in records if record not in early])
    assert {(result.difference, result.why) for result in replay_boots(tmp_path)} == {(None, None)}
    host_messages = [record for record in records if record.kind == tap.MESSAGE and record.board == 0]
    late_request = host_messages[len(host_messages) * 9 // 10]  # after the power cuts, so that its board got it
    rewrite_tap(tmp_path, [record for record in records if record is not late_request])
    reasons = [result.why for result in replay_boots(tmp_path) if result.why is not None]
    assert len(reasons) == 1 and "was not captured by the host" in reasons[0]


def rewrite_tap(folder: Path, records: list[tap.TapRecord]) -> None:
    (folder / "flight" / tap.TAP_FILE).unlink()
    writer = tap.RecordingWriter(folder, lambda: 0, by_events=False)
    for record in records:
        if record.kind == tap.MESSAGE:
            writer.record_message(record.board, record.data)
        else:
            writer.record_chunk(record.board, *tap.unpack_chunk(record))
    writer.close()


def test_truncated_tap_yields_complete_records(recorded_run: Path, tmp_path: Path) -> None:
    folder = copy_run(recorded_run, tmp_path)
    file = folder / "flight" / tap.TAP_FILE
    record_count = len(list(tap.read_tap(recorded_run)))
    raw = gzip.decompress(file.read_bytes())
    file.write_bytes(gzip.compress(raw)[:-2000])
    assert 0 < len(list(tap.read_tap(folder))) < record_count
    assert main(["replay", str(folder), "--own-firmware"]) == 3, "what is missing may have been anything"


def test_run_without_recording_is_rejected(
    recorded_run: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["replay", str(tmp_path)]) == 2
    assert "only runs that were recorded can be replayed" in capsys.readouterr().err
    assert main(["replay", str(recorded_run), "--own-firmware", "--until", "3s"]) == 2
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b9"]) == 2
    with pytest.raises(UsageError, match="b9"):
        ReplayStepper(recording.read_recording(recorded_run), "b9")


def test_interrupted_run_without_plan_is_rejected(recorded_run: Path, tmp_path: Path) -> None:
    copy = shutil.copytree(recorded_run, tmp_path / "copy")
    (copy / "plan.json").unlink()
    manifest = json.loads((copy / "manifest.json").read_text())
    (copy / "manifest.json").write_text(json.dumps({**manifest, "finished": False}))
    with pytest.raises(UsageError, match="plan.json is needed"):
        recording.read_recording(copy)


# Following one board.


def test_stepper_shows_the_shells_events_as_the_board_reported_them(recorded_run: Path) -> None:
    kinds = ("boot", "connected")
    stepper, shown = ReplayStepper(recording.read_recording(recorded_run), "b3"), []
    while stepper.step_forward() and len(shown) < 2:
        shown += [event for event in stepper.expression_namespace()["reported"] if event["kind"] in kinds]
    events = load_history(recorded_run).events
    recorded = [{"kind": event.kind, **event.fields} for event in events if event.board == "b3" and event.kind in kinds]
    assert len(shown) == 2 and all(event in recorded for event in shown)


def test_stepper_seeks_by_time_and_expression(recorded_run: Path) -> None:
    stepper = ReplayStepper(recording.read_recording(recorded_run), "b3")
    assert stepper.go_to_time(3.5) and stepper.at_s is not None and 3.4 < stepper.at_s <= 3.5
    step, state = stepper.step, stepper.board_state()
    assert stepper.step_forward() and stepper.step_back()
    assert (stepper.step, stepper.board_state()) == (step, state)
    assert stepper.run_until_change("'decided' in events")
    assert stepper.step > step and "decided" in stepper.expression_namespace()["events"]
    height = stepper.expression_namespace()["vote"].register.next_height
    assert stepper.run_until_change("vote.register.next_height")
    assert stepper.expression_namespace()["vote"].register.next_height == height + 1
    step = stepper.step
    assert stepper.run_until_change("step") and stepper.step == step + 1
    assert not stepper.run_until_change("vote.register.next_height < 0")


def test_cli_shows_last_state_without_a_stop(recorded_run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", "--json"]) == 0
    report = json.loads(capsys.readouterr().out)
    assert report["now_ms"] > 0 and "vote" in report["state"]


@pytest.mark.parametrize("move", ["step", "goto 9999999", "until 9999s", "break step < 0"])
def test_prompt_keeps_last_state_past_the_end(recorded_run, capsys, monkeypatch, move):
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{move}\nprint ['has state', now_ms > 0]\nquit\n"))
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", "--interactive"]) == 0
    assert "['has state', True]" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--until 999s", "the recording ended"),
        ("--break step<0", "the recording ended"),
        ("--break step>100 --until 0.01s", "came after --until"),
    ],
)
def test_cli_shows_state_and_reason_if_the_stop_is_missed(recorded_run, capsys, options, reason):
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", *options.split()]) == 3
    output = capsys.readouterr().out
    assert reason in output and "vote" in output and "None ms" not in output


def test_cli_stops_at_break_expression(recorded_run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", "--break", "vote.locked", "--json"]) == 0
    )
    report = json.loads(capsys.readouterr().out)
    assert report["reached"] and report["state"]["vote"]["locked"] is not None
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", "--break", "vote.locked == 5"]) == 3
    assert main(["replay", str(recorded_run), "--own-firmware", "--board", "b3", "--break", "vote.nothing"]) == 2
    assert "available names: membership, gossip, vote" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("before", "value", "should_stop"), [(False, True, True), (True, False, False), (None, b"x", True), (1, 1, False)]
)
def test_break_triggers_on_value_change(before: Any, value: Any, should_stop: bool) -> None:
    assert should_break(before, value) is should_stop


# The bytes.


def test_messages_are_referenced_compactly_by_sequence(recorded_run: Path) -> None:
    loaded = recording.read_recording(recorded_run)
    boots = [boot for board in loaded.boards.values() for boot in board.boots]
    receptions = [
        entry for boot in boots for entries in boot.steps for entry in entries if entry.kind == stream.RECEIVED
    ]
    from_boards = [entry for entry in receptions if entry.source != schema.HOST]
    by_sequence_count = sum(entry.sequence_delta > 0 for entry in from_boards)
    assert 0.9 * len(from_boards) < by_sequence_count < len(from_boards), "and the first of each boot is not"
    sent_bytes = sum(len(record.data) for record in tap.read_tap(recorded_run) if record.kind == tap.MESSAGE)
    received_bytes = sum(
        len(data)
        for boot in boots
        for resolver in [contents.MessageResolver(loaded.contents)]
        for entries in boot.steps
        for entry, data in zip(entries, resolver.resolve_payloads(entries), strict=True)
        if entry.kind == stream.RECEIVED
    )
    assert sum(len(boot.stream) for boot in boots) < 0.13 * (sent_bytes + received_bytes), (
        "each boot tells what it starts from"
    )


def message_header(boot: int, sequence: int) -> bytes:
    """As far as a header; what a message holds is no matter of its name."""
    return codec.pack("uuuuu", (schema.VERSION, 7, 2, boot, sequence))


def received_entry(*, sequence_delta: int = 0, data: bytes = b"") -> stream.StreamEntry:
    return stream.StreamEntry(
        stream.RECEIVED, 0, 0, 2, 0 if sequence_delta else crc32(data), sequence_delta=sequence_delta
    )


def test_reused_sequence_resolves_after_last_received() -> None:
    store = contents.MessageStore()
    boots = [[message_header(300, sequence) + bytes([boot]) for sequence in (1, 2, 3)] for boot in (1, 2)]
    for boot in boots:
        for data in boot:
            store.add(2, data)
    resolver = contents.MessageResolver(store)
    assert (
        resolver.resolve_payloads([received_entry(data=boots[0][0]), received_entry(sequence_delta=1)]) == boots[0][:2]
    )
    assert resolver.resolve_payloads([received_entry(data=boots[1][0])]) + resolver.resolve_payloads(
        [received_entry(sequence_delta=2)]
    ) == [boots[1][0], boots[1][2]]


def test_step_with_missing_message_can_be_retried() -> None:
    store = contents.MessageStore()
    first, second, third = (message_header(1, sequence) for sequence in (70_000, 70_001, 70_003))
    store.add(2, first)
    store.add(2, third)
    resolver = contents.MessageResolver(store)
    assert resolver.resolve_payloads([received_entry(data=first)]) == [first]
    step = [received_entry(sequence_delta=1), received_entry(sequence_delta=2)]
    with pytest.raises(contents.MissingMessageError):
        resolver.resolve_payloads(step)
    store.add(2, second)
    assert resolver.resolve_payloads(step) == [second, third]


@given(st.binary(max_size=20))
def test_malformed_messages_are_still_stored(data: bytes) -> None:
    store = contents.MessageStore()
    store.add(2, data)
    message = store.find_by_crc(2, crc32(data))
    assert message is not None and message.data == data


def test_adversary_disables_references_by_sequence() -> None:
    roster = {"roster": [[1, "b1", 1], [9, "b9", 1]]}
    board_config = {"cluster": 1, "board": 1, "name": "b1", "bed": "t", "seed": 1, "mesh": "serial", **roster}
    assert recorder.width_of(Config({**board_config, "protocols": ["vote"]})) == 10
    assert recorder.width_of(Config({**board_config, "protocols": ["vote", "adversary"]})) == 0


@given(st.binary(max_size=60))
@settings(max_examples=60)
def test_stream_parser_accepts_arbitrary_bytes(data: bytes) -> None:
    for entries in stream.parse_steps(data, 6):
        assert all(entry.end_offset <= len(data) for entry in entries)


@given(st.lists(st.integers(0, 1 << 40), max_size=4))
@settings(max_examples=30)
def test_varints_round_trip(numbers: list[int]) -> None:
    out = bytearray()
    for number in numbers:
        recorder.put_number(out, number)
    reader = stream._StreamReader(bytes(out))
    assert [reader.read_varint() for _ in numbers] == numbers


def test_checksum_covers_state_but_not_functions() -> None:
    class StateHolder:
        pass

    def make_holder(**fields: Any) -> Any:
        holder = StateHolder()
        vars(holder).update(fields)
        return holder

    base = make_holder(a=1, b={2: b"x", 1: [None, "y"]}, c=make_holder(d=True))
    checksums = {recorder.fold((base,), 0, [])}
    for other in (
        make_holder(a=2, b={2: b"x", 1: [None, "y"]}, c=make_holder(d=True)),
        make_holder(a=1, b={2: b"z", 1: [None, "y"]}, c=make_holder(d=True)),
        make_holder(a=1, b={2: b"x", 1: [None, "y"]}, c=make_holder(d=False)),
        make_holder(a=1, b={2: b"x", 1: ["y", None]}, c=make_holder(d=True)),
    ):
        crc = recorder.fold((other,), 0, [])
        assert crc not in checksums
        checksums.add(crc)
    base.a = 1
    reordered = make_holder(c=base.c, b={1: [None, "y"], 2: b"x"}, a=1)
    assert recorder.fold((base,), 0, []) == recorder.fold((reordered,), 0, [])
    assert recorder.fold((len,), 7, []) == 7
