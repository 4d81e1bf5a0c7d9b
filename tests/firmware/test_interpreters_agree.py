"""What simulated boards were given on CPython gives the same bytes, step by step, on MicroPython.

Whole runs under faults are simulated and recorded (tests/support/board_transcripts.py), then each board's
inputs are given to the same firmware under the boards' interpreter (rungs_replay.py), which compares every output,
every digest and every flash operation. What is not the same must be told, with its step.
"""

from __future__ import annotations

import struct
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cache
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from board_transcripts import OUTCOME_CUT, TranscriptRecorder
from brownout.config.campaign.file import load_campaign, parse_campaign
from brownout.config.campaign.planner import Plan, plan
from brownout.config.campaign.workload import PlannedOperation, WorkloadPlan
from brownout.config.rig.file import load_rig
from brownout.history.types import Outcome
from brownout.labs.simulated.runs import simulate
from brownout.search.seed_runs import plan_seed
from brownout.util.toml_reader import TomlTable
from patched_firmware import apply_board_layout, copy_and_patch_firmware, copy_firmware_with_bug
from thoroughness import IS_LONG_RUN, quick_or_long

pytestmark = pytest.mark.rest

REPLAY_SCRIPT = Path(__file__).with_name("rungs_replay.py")
FIRMWARE = REPLAY_SCRIPT.parent.parent.parent / "firmware"
RIG = load_rig("sim")


class TranscriptItem(NamedTuple):
    payload_offset: int
    number: int
    steps: int  # so far, this one included
    tag: str
    payload: bytes


def parse_transcript_items(data: bytes) -> Iterator[TranscriptItem]:
    offset = number = step_count = 0
    while offset < len(data):
        size = struct.unpack_from("<I", data, offset + 1)[0]
        tag = chr(data[offset])
        number += 1
        step_count += tag == "Y"
        yield TranscriptItem(offset + 5, number, step_count, tag, data[offset + 5 : offset + 5 + size])
        offset += 5 + size


def recorded_transcripts(name: str, seed: int, randomized: bool) -> dict[str, bytes]:
    """Board -> its transcript, of a shipped campaign as it is, or as the swarm draws it: short, in bad weather."""
    return record_run(name, seed, randomized)[0]


@cache
def record_run(name: str, seed: int, randomized: bool) -> tuple[dict[str, bytes], str]:
    recorder = TranscriptRecorder()
    campaign = load_campaign(name)
    run_plan, noise = plan_seed(campaign, RIG, seed) if randomized else (plan(campaign, RIG, seed), None)
    run = simulate(run_plan, RIG, weather=noise, parts=recorder.create_recording_factories)
    return {name: bytes(transcript.items) for name, transcript in recorder.transcripts.items()}, run.trace_hash


ReplayRunner = Callable[..., tuple[int, list[str]]]


@pytest.fixture
def replay(micropython: str, tmp_path: Path) -> ReplayRunner:
    """replay(transcripts) -> exit code and lines, under MicroPython or another interpreter, by that firmware."""

    default_firmware = apply_board_layout(copy_and_patch_firmware(tmp_path / "ours"))

    def run(
        transcripts: dict[str, bytes], *, interpreter: tuple[str, ...] = (), firmware: Path = default_firmware
    ) -> tuple[int, list[str]]:
        for name, data in transcripts.items():
            (tmp_path / name).write_bytes(data)
        argv = [*(interpreter or (micropython, "-X", "heapsize=16m")), str(REPLAY_SCRIPT), str(firmware), *transcripts]
        result = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
        assert result.stdout, result.stderr
        return result.returncode, result.stdout.splitlines()

    return run


SHORT_RUN = ("torn-write", 7, True)
RECORDED_RUNS = [
    ("blackout", 1 if IS_LONG_RUN else 2, not IS_LONG_RUN),
    *([("split-brain", 2, False)] if IS_LONG_RUN else []),
    SHORT_RUN,
    ("wiped-voter", 7, True),
    ("breaker", 16, True),
    ("lifeguard", 15, True),
    ("hand-over", 14, True),
]


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("name", "seed", "randomized"), RECORDED_RUNS, ids=[row[0] for row in RECORDED_RUNS])
def test_micropython_replay_matches_simulation(name: str, seed: int, randomized: bool, replay: ReplayRunner) -> None:
    transcripts = recorded_transcripts(name, seed, randomized)
    exit_code, lines = replay(transcripts)
    assert [line for line in lines if " same: " not in line] == []
    assert exit_code == 0 and len(lines) == len(transcripts)
    for line, data in zip(lines, transcripts.values(), strict=True):
        tags = [item.tag for item in parse_transcript_items(data)]
        assert f"{len(tags)} items, {tags.count('Y')} steps, " in line
        assert f"{tags.count('A')} appends" in line and tags.count("A") > 20
    assert (
        sum(tag == "R" for data in transcripts.values() for tag in (item.tag for item in parse_transcript_items(data)))
        > 800
    )


# Shipped campaign -> what its clients ask here: operation -> values, malformed and non-ASCII ones among them.
WORKLOAD_VALUES = {
    "demo": {"put": "a b ü", "get": "", "cas": "a b", "write": "a b ü", "delete": "", "read": ""},
    "mirror": {
        "increment": "7 -3 x",
        "add": "a b ü",
        "remove": "a b ü",
        "assign": "day night",
        "count": "",
        "members": "",
    },
    "work": {"post": "p q r s t"},
    "sampling": {"choose": "red green blue", "chosen": ""},
    "byzantine": {"bput": "a b ü", "bget": ""},
    "stake": {"bond": "1 3 8 x", "unbond": "1 2 5", "put": "a b ü", "get": ""},
    "commit": {"transfer": "k1:5 k2:20 k3:90 ü:1 x k4:1 k5:30 k6:9", "balance": ""},
}
WORKLOAD_VALUES["commit-non-blocking"] = WORKLOAD_VALUES["commit"]
FAULT_DURATION_S = quick_or_long(6, 16)
WEIGHTS = (1, 2, 1, 1, 0)  # of the boards of `demo`


def fault_scenario_plan(name: str) -> Plan:
    """The protocols of a shipped campaign under loss, reboots, a wiped journal and each behaviour of an adversary."""
    faults: list[dict[str, Any]] = [{"kind": "loss", "percent": 10, "at_s": 0, "for_s": FAULT_DURATION_S}]
    faults += [{"kind": "cycle", "select": [f"b{second}"], "at_s": second, "for_s": 0.2} for second in (1, 2, 4)]
    if not name.startswith("commit"):
        faults.append({"kind": "wipe", "select": ["b3"], "at_s": 3, "for_s": 0.2})
    if name == "byzantine":
        adversary_kinds = ("silent", "equivocate", "lie", "replay_old", "delay_votes", "corrupt")
        faults += [{"kind": kind, "at_s": second, "for_s": 0.9} for second, kind in enumerate(adversary_kinds)]
    random, operations = Random(1), []
    for number in range(20 * (FAULT_DURATION_S + 1)):
        operation, values = random.choice(list(WORKLOAD_VALUES[name].items()))
        key = f"{'' if name == 'stake' else 'k'}{random.randrange(8)}"  # stakes are named by boards
        value = random.choice(values.split() or [None])
        operations.append(PlannedOperation(number / 20, 1 + number % 30, operation, key, value))
    bundled = load_campaign(name)
    campaign_table = {
        "name": name,
        "duration_s": FAULT_DURATION_S + 1,
        "voters": 5,
        "protocols": list(bundled.protocols),
    }
    campaign = parse_campaign(TomlTable({"campaign": campaign_table, "fault": faults}, name))
    workload = WorkloadPlan(clients=30, operations=tuple(operations))
    run_plan = plan(replace(campaign, options=bundled.options, workload=workload), RIG, 1)
    if name != "demo":
        return run_plan
    boards = zip(run_plan.boards, WEIGHTS, strict=True)
    return replace(run_plan, boards=tuple(replace(board, weight=weight) for board, weight in boards))


@pytest.mark.parametrize("name", [name for name in WORKLOAD_VALUES if IS_LONG_RUN or name != "commit-non-blocking"])
@pytest.mark.repeats(keep=1)
def test_protocols_replay_identically_with_short_names(name: str, replay: ReplayRunner, flashed_firmware: Path) -> None:
    recorder = TranscriptRecorder()
    run = simulate(fault_scenario_plan(name), RIG, parts=recorder.create_recording_factories)
    # Listed operations end before the last heal, which leaves liveness unknown for some protocols.
    assert [check for check in run.found if check.verdict != "valid" and "was tried after" not in check.detail] == []
    assert sum(operation.outcome is Outcome.OK for operation in run.history.operations) > 4 * FAULT_DURATION_S
    transcripts = {board: bytes(transcript.items) for board, transcript in recorder.transcripts.items()}
    exit_code, lines = replay(transcripts, firmware=flashed_firmware)
    assert exit_code == 0 and len(lines) == 5, lines


def test_recorded_runs_cover_all_item_tags() -> None:
    """Else that they agree would say less than it seems to."""
    tags: set[str] = set()
    boot_count = cut_count = 0
    for run in RECORDED_RUNS:
        for data in recorded_transcripts(*run).values():
            items = list(parse_transcript_items(data))
            tags |= {item.tag for item in items}
            boot_count += sum(item.tag == "B" for item in items)
            cut_count += sum(item.tag == "P" and item.payload[20:21] == OUTCOME_CUT for item in items)
    assert tags >= set("COAMBHRTDYPZW")
    assert boot_count > 30 and cut_count > 0


def test_recording_preserves_trace_hash() -> None:
    name, seed, _ = SHORT_RUN
    run_plan, noise = plan_seed(load_campaign(name), RIG, seed)
    assert simulate(run_plan, RIG, weather=noise).trace_hash == record_run(*SHORT_RUN)[1]


# What is not the same is told, with its step.


def transcript_with_flipped_bit(name: str, data: bytes, item: TranscriptItem, offset: int) -> dict[str, bytes]:
    corrupted = bytearray(data)
    corrupted[item.payload_offset + offset] ^= 1
    return {name: bytes(corrupted)}


@pytest.fixture(scope="module")
def board_transcript() -> tuple[str, bytes, list[TranscriptItem]]:
    """A board of a short run, its transcript, and that in items."""
    name, data = next(iter(recorded_transcripts(*SHORT_RUN).items()))
    return name, data, list(parse_transcript_items(data))


def test_flipped_input_bit_is_reported_with_step(
    board_transcript: tuple[str, bytes, list[TranscriptItem]], replay: ReplayRunner
) -> None:
    name, data, items = board_transcript
    received = [item for item in items if item.tag == "R"]
    for item in (received[len(received) // 3], received[-len(received) // 3]):
        step = item.steps + 1
        now_ms, source = struct.unpack_from("<qi", item.payload)
        # the first byte of the message tells that it is one of ours
        corrupted = transcript_with_flipped_bit(name, data, item, 13)
        for interpreter in ((), (sys.executable,)):
            exit_code, lines = replay(corrupted, interpreter=interpreter)
            assert exit_code == 1
            assert lines[0].startswith(f"{name} differs: item ") and f", step {step}, after a " in lines[0], lines
            assert "the output differs" in lines[0]
            assert str(now_ms) in lines[0] or str(source) in lines[0]


@pytest.mark.parametrize(("tag", "offset", "message"), [("Y", 0, "the output differs"), ("P", 12, "a program of ")])
def test_flipped_output_bit_is_reported_with_step(
    tag: str, offset: int, message: str, board_transcript: tuple[str, bytes, list[TranscriptItem]], replay: ReplayRunner
) -> None:
    name, data, items = board_transcript
    # An output that is stored is told once it has been, some items later.
    outputs = [item for item, next_item in pairwise(items) if item.tag == tag and (tag != "Y" or next_item.tag != "A")]
    item = outputs[len(outputs) // 2]
    exit_code, lines = replay(transcript_with_flipped_bit(name, data, item, offset))
    assert exit_code == 1
    assert lines[0].startswith(f"{name} differs: item {item.number}, step {item.steps}, after ")
    assert message in lines[0]


def test_unrecorded_append_is_reported(
    board_transcript: tuple[str, bytes, list[TranscriptItem]], replay: ReplayRunner
) -> None:
    name, data, items = board_transcript
    # An append may also begin with an erase.
    appends = [item for item, after in zip(items, items[1:], strict=False) if (item.tag, after.tag) == ("A", "P")]
    item = appends[len(appends) // 2]
    exit_code, lines = replay({name: data[: item.payload_offset - 5] + data[item.payload_offset :]})
    assert exit_code == 1
    assert lines[0].startswith(f"{name} differs: item {item.number}, step {item.steps}, after ")
    assert lines[0].endswith("the recording has P, which did not happen")


def test_mutated_firmware_is_reported(replay: ReplayRunner, tmp_path: Path) -> None:
    mutant = copy_firmware_with_bug(tmp_path / "firmware", "votes-sent-once")
    transcripts = recorded_transcripts(*SHORT_RUN)  # not every board has had to send a vote again
    exit_code, lines = replay(transcripts, firmware=mutant)
    assert exit_code == 1 and any("the output differs" in line for line in lines)
    assert replay(transcripts)[0] == 0
