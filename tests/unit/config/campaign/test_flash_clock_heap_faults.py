"""Faults of flash and clock in the simulator: what boards make of them, and that a wrong plan is refused."""

from __future__ import annotations

from dataclasses import replace

import cbor2
import pytest
from brownout.checkers import crashes
from brownout.checkers.analysis.run.run import Run
from brownout.config.campaign.file import Campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.execution.faults.flash_clock_heap import BLOCK_BYTES, choose_bit_flips
from brownout.labs.simulated.flash import SimFlash
from brownout.labs.simulated.runs import simulate
from brownout.labs.weak_supply import FlashErrorRates
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.errors import JournalError
from brownout_node.core.node import Node
from brownout_node.degraded import Degraded
from brownout_node.storage.journal import Journal, format_genesis
from sim_runner import parse_campaign_text, parse_schedule, without_further_round

SIM_RIG = load_rig("sim")


def campaign_with_fault(fault: str) -> Campaign:
    text = f"[campaign]\nname = 'x'\ndescription = 'x'\nduration_s = 10\nvoters = 3\n[[fault]]\n{fault}"
    return parse_campaign_text(text, "x.toml")


def flash_with_journal(block_count: int) -> SimFlash:
    flash = SimFlash()
    format_genesis(flash, 1, 1)
    journal = Journal(flash)
    journal.open()
    number = 0
    first_sequence = journal._sequence  # the only way to know which block is written to
    while journal._sequence < first_sequence + block_count:
        number += 1
        journal.append([(schema.JOURNAL_LOG + number % 8, bytes([number & 255]) * 200)])
    return flash


def block_headers(flash: SimFlash) -> list[bytes]:
    return [bytes(flash.data[offset : offset + 16]) for offset in range(0, len(flash.data), BLOCK_BYTES)]


@pytest.mark.parametrize("flip_count", [1, 16])
@pytest.mark.parametrize("seed", range(8))
def test_bit_rot_is_detected_at_next_boot(seed: int, flip_count: int) -> None:
    flash = flash_with_journal(6)
    headers = block_headers(flash)
    flips = choose_bit_flips(headers, flip_count, seed)
    assert flips == choose_bit_flips(headers, flip_count, seed)
    assert len({position for position, _bit in flips}) == len(flips) == flip_count
    for position, bit in flips:
        flash.flip_bit(position, bit)
    journal = Journal(flash)
    journal.open()
    assert journal.condition == schema.JOURNAL_INVALID
    assert journal.keys(0, 1 << 28) == []


def test_single_bit_flip_can_hit_record_body() -> None:
    headers = block_headers(flash_with_journal(6))
    offsets = {position % BLOCK_BYTES for seed in range(32) for position, _bit in choose_bit_flips(headers, 1, seed)}
    assert any(offset >= 18 for offset in offsets)
    assert not any(offset < 16 for offset in offsets)


def test_active_block_alone_gets_no_bit_flips() -> None:
    flash = SimFlash()
    format_genesis(flash, 1, 1)
    assert choose_bit_flips(block_headers(flash), 16, 1) == []


def test_abandoned_blocks_get_no_bit_flips() -> None:
    flash = flash_with_journal(6)
    for position, bit in choose_bit_flips(block_headers(flash), 1, 1):
        flash.flip_bit(position, bit)
    Journal(flash).open()  # begins anew, far above what is left of the old log
    journal = Journal(flash)
    journal.open()
    journal.append([(schema.JOURNAL_LOG, b"new")])
    assert choose_bit_flips(block_headers(flash), 16, 1) == []


def test_undetectably_small_drift_is_rejected() -> None:
    small_drift = campaign_with_fault("kind = 'drift'\nppm = 100\nat_s = 1\nfor_s = 2")
    with pytest.raises(
        UsageError, match=r"fault\[0\].ppm: 100 comes to 0 ms in 2.0 s, too little to measure; allowed: 25001 or"
    ):
        plan(small_drift, SIM_RIG, 1)


def test_bit_flips_are_deterministic_per_seed() -> None:
    bitrot = campaign_with_fault("kind = 'bitrot'\nat_s = 1\nfor_s = 1")
    first, repeated, other = (plan(bitrot, SIM_RIG, seed).faults[0].parameters["draw"] for seed in (1, 1, 2))
    assert first == repeated != other


def test_open_journal_refuses_to_return_corrupt_record() -> None:
    flash = flash_with_journal(3)
    journal = Journal(flash)
    journal.open()
    key = schema.JOURNAL_GENESIS  # in the oldest block
    assert journal.get(key) is not None
    flash.flip_bit(journal._index[key] >> 10, 3)
    with pytest.raises(JournalError, match="damaged: block"):
        journal.get(key)
    with pytest.raises(JournalError, match="a write failed"):
        journal.append([(key, b"new")])
    journal.open()
    assert journal.condition == schema.JOURNAL_INVALID


@pytest.mark.parametrize("failure_mode", ["full", "fails", "sticks"])
def test_failed_write_raises_and_keeps_old_value(failure_mode: str) -> None:
    flash = flash_with_journal(1)
    journal = Journal(flash)
    journal.open()
    before = {key: journal.get(key) for key in journal.keys(0, 1 << 28)}
    flash.fail_operations(failure_mode, frozenset(range(32)), 0)
    with pytest.raises(JournalError):
        journal.append([(schema.JOURNAL_LOG, b"never")])
    assert flash.failed_operation_count == 1
    journal.open()  # what is there can be read all the same
    assert {key: journal.get(key) for key in journal.keys(0, 1 << 28)} == before
    flash.fail_operations("", frozenset(), 0)
    journal.open()
    journal.append([(schema.JOURNAL_LOG, b"at last")])
    assert journal.get(schema.JOURNAL_LOG) == b"at last"


@pytest.mark.rest
def test_board_degrades_and_recovers_under_memory_pressure() -> None:
    fault = "kind = 'pressure'\nselect = ['b2']\nat_s = 1\nfor_s = 2"
    run = simulate(plan(without_further_round(campaign_with_fault(fault)), SIM_RIG, 3), SIM_RIG)
    assert run.verdict == "valid"
    degraded_events = [event for event in run.history.events if event.kind == "degraded"]
    assert [(event.board, event.boot, event.fields["reason"]) for event in degraded_events] == [("b2", 1, "memory")]
    released_ns = next(record.at_ns for record in run.history.faults if record.stage == "proven")
    boots = [event for event in run.history.events if event.kind == "boot" and event.board == "b2"]
    assert [event.boot for event in boots] == [1, 2]
    assert boots[1].received_ns > released_ns  # it waited for room, and did not start into the pressure
    statuses = {operation.status for operation in run.history.operations}
    assert "busy" in statuses


@pytest.mark.rest
def test_memory_pressure_is_deterministic_per_seed() -> None:
    pressure = replace(campaign_with_fault("kind = 'pressure'\nselect = ['b2']\nat_s = 1\nfor_s = 2"), duration_s=4.0)
    first, repeated, other = (simulate(plan(pressure, SIM_RIG, seed), SIM_RIG).trace_hash for seed in (1, 1, 2))
    assert first == repeated != other


def make_degraded_board(error: Exception) -> tuple[Degraded, Journal, SimFlash]:
    flash = SimFlash()
    format_genesis(flash, 7, 1)
    journal = Journal(flash)
    journal.open()
    config = Config({"cluster": 7, "board": 1, "name": "b1", "bed": "bed", "roster": [[1, "b1", 1]], "seed": 1})
    node = Node(config, journal, ("test", "1", bytes(8), "power"))
    ready = node.take_ready()
    assert ready is not None
    journal.append(ready[0])
    return Degraded(node, journal, error, 5, lambda: False), journal, flash


@pytest.mark.parametrize(
    ("error", "status"),
    [(JournalError("flash: 28"), schema.FULL), (MemoryError(), schema.BUSY)],
    ids=["flash", "memory"],
)
def test_degraded_board_reports_reason_and_rejects_clients(error: Exception, status: int) -> None:
    board, _journal, _flash = make_degraded_board(error)
    fields = (9, schema.PUT, "k", "v", None)
    board.receive(schema.HOST, codec.encode_message(7, 1001, 1, 1, schema.COMMAND, fields), 50)
    board.receive(2, codec.encode_message(7, 2, 1, 1, schema.FETCH, (1,)), 51)
    board.receive(schema.HOST, b"rubbish", 52)
    records, messages, events = board.take_ready()
    assert records == []
    [(recipient, data)] = messages
    reply = codec.decode_message(data)
    assert (recipient, reply[4], reply[5][:3]) == (1001, schema.REPLY, (1001, 9, status))
    [event] = [cbor2.loads(data) for data in events]
    assert event[1] == 6  # its number follows the last that left
    assert event[4:] == [schema.DEGRADED, str(error) or "memory"]
    assert board.take_ready() is None


def test_degraded_board_restarts_once_flash_is_writable() -> None:
    board, journal, flash = make_degraded_board(JournalError("flash: 28"))
    flash.fail_operations("full", frozenset(range(32)), 0)
    for now_ms in (500, 1000, 2500):
        board.tick(now_ms)
        assert not board.over
    assert flash.failed_operation_count == 2
    flash.fail_operations("", frozenset(), 0)
    board.tick(3500)
    assert board.over
    journal.open()
    assert codec.unpack("u", journal.get(schema.JOURNAL_BOOT)) == (1,)  # no boot was counted for trying


@pytest.mark.parametrize("failure_mode", ["full", "fails", "sticks"])
def test_board_rejoins_within_a_second_after_long_flash_failure(failure_mode: str) -> None:
    board, _journal, flash = make_degraded_board(JournalError("flash: 28"))
    flash.fail_operations(failure_mode, frozenset(range(32)), 0)
    for now_ms in range(0, 100_000, 500):
        board.tick(now_ms)
    assert not board.over
    flash.fail_operations("", frozenset(), 0)
    board.tick(100_500)
    assert board.over


def test_flash_tests_that_use_up_pages_become_rare() -> None:
    board, journal, flash = make_degraded_board(JournalError("flash damaged"))
    flash.error_rates = FlashErrorRates(0, 8, 0)
    for now_ms in range(0, 600_000, 1000):
        board.tick(now_ms)
    assert not board.over
    assert flash.program_count < 60  # a test and a mark for each torn page
    flash.error_rates = None
    journal.open()
    assert journal.condition == schema.JOURNAL_VALID


def test_degraded_timestamps_stay_below_durable_ceiling() -> None:
    flash = SimFlash()
    format_genesis(flash, 7, 1)
    journal = Journal(flash)
    journal.open()
    config = Config({"cluster": 7, "board": 1, "name": "b1", "bed": "bed", "roster": [[1, "b1", 1]], "seed": 1})
    node = Node(config, journal, ("test", "1", bytes(8), "power"))
    ready = node.take_ready()
    assert ready is not None
    journal.append(ready[0])
    node.tick(100_000)  # beyond what the durable ceiling covers: the clock asks for a higher one
    node.emit(schema.CONNECTED, ("mqtt",))
    board = Degraded(node, journal, JournalError("flash: 28"), 5, lambda: False)
    _records, _messages, [event] = board.take_ready()
    packed = journal.get(schema.JOURNAL_CLOCK)
    assert cbor2.loads(event)[3] <= codec.unpack("u", packed)[0]


def test_skew_lasts_until_the_clock_runs_again() -> None:
    campaign = campaign_with_fault("kind = 'skew'\nselect = ['b1']\nms = 12000\nat_s = 1\nfor_s = 1")
    light_load = replace(campaign.workload, operations_per_s=3.0, rumours_per_s=2.0)
    run = simulate(plan(replace(campaign, duration_s=2.0, workload=light_load), SIM_RIG, 2), SIM_RIG)
    at_s = {record.stage: record.at_ns / 1e9 for record in run.history.faults}
    assert at_s["healed"] - at_s["proven"] == pytest.approx(12.0, abs=1.0)
    assert (run.history.plan["duration_s"], run.verdict) == (14.0, "valid")


def test_paused_board_does_nothing_and_then_catches_up() -> None:
    overlapping = "[[fault]]\nkind = 'pause'\nselect = ['b1']\nat_s = 2\nfor_s = 1"
    campaign = campaign_with_fault(f"kind = 'pause'\nselect = ['b1']\nat_s = 1\nfor_s = 5\n{overlapping}")
    run = simulate(plan(replace(campaign, duration_s=6.0), SIM_RIG, 2), SIM_RIG)
    at_ns = {record.stage: record.at_ns for record in run.history.faults if record.id == "f01"}
    assert at_ns["healed"] - at_ns["applied"] == pytest.approx(5e9)
    reporting_boards = {
        event.board for event in run.history.events if at_ns["proven"] < event.received_ns < at_ns["healed"]
    }
    assert reporting_boards == {"b2", "b3"}
    assert {event.boot for event in run.history.events} == {1}
    assert run.verdict == "valid"


def test_board_that_degrades_without_a_fault_is_invalid() -> None:
    campaign = campaign_with_fault("kind = 'full'\nselect = ['b2']\nat_s = 0.5\nfor_s = 1")
    history = simulate(plan(replace(campaign, duration_s=2.0), SIM_RIG, 1), SIM_RIG).history
    assert crashes.check(Run(history)).verdict == "valid"
    history.faults = [  # as a slow host records them
        replace(record, at_ns=record.at_ns + 900_000_000 * (record.stage != "planned")) for record in history.faults
    ]
    assert crashes.check(Run(history)).verdict == "valid"
    history.faults = [replace(record, boards=("b3",)) for record in history.faults]
    check = crashes.check(Run(history))
    assert check.verdict == "invalid"
    assert check.detail.startswith("b2 stopped taking part at 0.") and "no fault explains that: flash" in check.detail


@pytest.mark.rest
def test_restart_during_a_fault_does_not_prove_its_heal() -> None:
    campaign = parse_schedule(
        "[campaign]\nname = 'w'\nduration_s = 14\nvoters = 3\n"
        "[[fault]]\nkind = 'worn'\nselect = ['b1']\nsectors = 1\nat_s = 2\nfor_s = 10"
    )
    history = simulate(plan(campaign, SIM_RIG, 1), SIM_RIG).history
    degraded_boots = [event.boot for event in history.events if event.kind == "degraded"]
    assert len(degraded_boots) > 1
    assert history.faults[-1].evidence["b1"]["boot"] == degraded_boots[-1] + 1
