"""Campaigns on emulated chips. They need an image of MicroPython: see test_emulated_micropython.py."""

from __future__ import annotations

import json
import os
import random
from dataclasses import replace
from pathlib import Path

import pytest
from brownout import runner
from brownout.cli import main
from brownout.config.campaign.file import Campaign, load_campaign
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.execution.session import RunSession
from brownout.hardware.flashing.memory_limits import SHARED_LIMITS
from brownout.history.folder import load_history
from brownout.labs.kinds import open_testbed
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout_node.transport import serial
from patched_firmware import copy_firmware_with_bug, run_with_firmware
from unplanned_failures import (
    TimedActions,
    assert_crash_is_reported,
    assert_power_losses_are_reported,
    copy_crashing_firmware,
    simulate_unplanned_failures,
)

IMAGE_VARIABLE = "BROWNOUT_IMAGE"
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(IMAGE_VARIABLE not in os.environ, reason=f"{IMAGE_VARIABLE} names no image"),
]


def shortened_campaign(name: str) -> Campaign:
    """Three boards, and the first fault."""
    campaign = load_campaign(name)
    return replace(campaign, voters=3, duration_s=3.0, faults=campaign.faults[:1])


@pytest.mark.parametrize("name", ["blackout", "torn-write"])
def test_campaign_is_valid_and_deterministic(tmp_path: Path, name: str) -> None:
    rig = load_rig("chip").with_image(Path(os.environ[IMAGE_VARIABLE]))
    results = [runner.run(shortened_campaign(name), rig, 1, tmp_path / str(number)) for number in range(2)]
    first, second = (result.document for result in results)
    assert first["verdict"] == "valid", [check for check in first["checks"] if check["verdict"] != "valid"]
    assert first["trace_hash"] == second["trace_hash"]


def test_chips_run_with_the_limits_of_a_flashed_pico_and_replay(tmp_path: Path) -> None:
    rig = load_rig("chip").with_image(Path(os.environ[IMAGE_VARIABLE]))
    runner.run(shortened_campaign("blackout"), rig, 1, tmp_path)
    (manifest_path,) = tmp_path.rglob("manifest.json")
    limits_by_board = json.loads(manifest_path.read_text())["memory_limits"]
    assert sorted(limits_by_board) == ["b1", "b2", "b3"]
    for limits in limits_by_board.values():
        assert limits["cached_rows"] and set(limits).isdisjoint(SHARED_LIMITS)
    assert main(["replay", str(manifest_path.parent)]) == 0


@pytest.mark.parametrize("seed", range(2))
def test_stack_suffices_for_decisions_that_read_the_journal(tmp_path: Path, seed: int) -> None:
    """There are more clients than sessions, and rows drop out of the cache. Long values take the longest way."""
    draw = random.Random(seed)
    tables = ['[campaign]\nname = "deep"\nduration_s = 5\nvoters = 1\n[workload]\n[bounds]\nsessions = 30\n']
    for number in range(60):
        operation = "put" if number < 36 else draw.choice(("put", "get", "get"))
        key = str(number if number < 36 else draw.randrange(36)).ljust(32, "k")
        tables.append(f'[[operation]]\nat_s = {0.07 * number:.2f}\nclient = {1 + number % 31}\nboards = ["b1"]')
        tables.append(f'operation = "{operation}"\nkey = "{key}"')
        if operation == "put":
            tables.append(f'value = "{str(number).ljust(64, "v")}"')
    (tmp_path / "deep.toml").write_text("\n".join(tables))
    rig = load_rig("chip").with_image(Path(os.environ[IMAGE_VARIABLE]))
    history = load_history(runner.run(load_campaign(str(tmp_path / "deep.toml")), rig, seed, tmp_path / "runs").folder)
    assert [event.kind for event in history.events if event.kind in ("boot", "safe_mode", "degraded")] == ["boot"]
    assert len({event.fields["client"] for event in history.events if event.kind == "applied"}) > 30


def test_explore_finds_known_bug_on_chips(tmp_path: Path) -> None:
    """A quorum that is one short shows in any run: a board decides alone."""
    args = [
        "explore",
        "split-brain",
        "--seeds",
        "1..3",
        "--rig",
        "chip",
        "--image",
        os.environ[IMAGE_VARIABLE],
        "--json",
    ]
    completed = run_with_firmware(
        copy_firmware_with_bug(tmp_path / "firmware", "quorum-off-by-one"), *args, folder=tmp_path
    )
    assert completed.returncode == 1, completed.stderr
    (violation,) = json.loads(completed.stdout)["violations"]
    assert "voting" in violation["violated"]
    assert "--rig chip" in violation["replay"] and f"--image {os.environ[IMAGE_VARIABLE]}" in violation["replay"]


def test_unplanned_failures_report_board_and_time(tmp_path: Path) -> None:
    rig = load_rig("chip").with_image(Path(os.environ[IMAGE_VARIABLE]))
    verdict_json = simulate_unplanned_failures(rig, tmp_path, copy_crashing_firmware(tmp_path / "firmware"))
    assert_crash_is_reported(verdict_json)
    assert_power_losses_are_reported(
        verdict_json, slowdown=fit_campaign_to_rig(shortened_campaign("blackout"), rig)[0].duration_s / 3.0
    )


@pytest.mark.parametrize("sent_bytes", [2, 4, 9], ids=["in the length", "after the length", "in the frame"])
def test_pico_goes_on_when_its_link_breaks_in_a_frame(tmp_path: Path, sent_bytes: int) -> None:
    """The link carries nothing for longer than the watchdog waits. Then the rest of the frame comes after all."""
    rig = load_rig("chip").with_image(Path(os.environ[IMAGE_VARIABLE]))
    campaign = replace(load_campaign("chips"), duration_s=12.0, faults=())
    run_plan = plan(campaign, rig, 1)
    testbed = open_testbed(run_plan, rig, tmp_path)
    board, frame = testbed.world.boards["b3"], serial.encode_to_board(bytes((serial.CLIENT,)) + bytes(40))
    silences_ns = []

    def break_link() -> None:
        board._pending_input += frame[:sent_bytes]
        board._queue_frame = lambda _payload: None
        testbed.world.lockstep.wake(board, testbed.engine.now_ns)

    def measure_silence() -> None:
        silences_ns.append(testbed.engine.now_ns - board.last_output_ns)

    def mend_link() -> None:
        board._pending_input += frame[sent_bytes:]
        del board._queue_frame

    record = InMemoryRunRecorder(run_plan)
    actions = TimedActions((1, break_link), (7, measure_silence), (10.5, mend_link))
    RunSession(run_plan, rig, record, testbed, actions).run()
    events = [event for event in record.history().events if event.board == "b3"]
    assert silences_ns[0] < 3e9
    assert [event.kind for event in events].count("boot") == 1
    assert events[-1].received_ns > record.history().manifest["began_ns"] + 10.5e9
    assert "decided" in {event.kind for event in events[len(events) // 2 :]}, "it hears its peers again"
