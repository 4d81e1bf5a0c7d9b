"""A simulated run whose host dies, and loses the unsynced ends of its files, is resumed and judged rightly."""

import gzip
import json
from random import Random

import pytest
from brownout.checkers import check_run_folder
from brownout.checkers.streaming.stored import judge_in_pieces
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.history.folder import read_events, sort_events
from brownout.history.reopening import mend_tentatively, undo_closing
from brownout.history.types import CLOSING
from brownout_node.core.register import Register
from night_bench import read_files
from simulated_breaks import simulate_break
from simulated_mishaps import SECOND, make_plan

NIGHT = """
fault = [
    { kind = "cut", select = ["b2"], at_s = 1, for_s = 1 },
    { kind = "split", shape = "halves", at_s = 4, for_s = 1 },
    { kind = "cut", select = ["b3"], at_s = 7, for_s = 1 },
    { kind = "split", shape = "halves", at_s = 10, for_s = 1 },
]
[campaign]
name = "night"
duration_s = 12
voters = 3
[workload]
operations_per_s = 3
rumours_per_s = 4
[checks]
unjudged_faults_percent = 50
"""


def break_night(folder, seed, **options):
    """Every fourth seed breaks off in the closing examination."""
    random = Random(seed)
    at_ns, closing_numbers = random.uniform(1, 14) * SECOND, iter(range(random.randrange(30), -1, -1))

    def is_fatal(operation):
        if seed % 4 == 3:
            return operation.purpose == CLOSING and not next(closing_numbers)
        return operation.invoked_ns > at_ns

    return simulate_break(make_plan(NIGHT, seed), folder, random, is_fatal, **options)


@pytest.mark.rest
@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("seed", range(40))
def test_sound_firmware_is_valid_after_a_break(tmp_path, seed):
    folder = break_night(tmp_path, seed)
    in_pieces = judge_in_pieces(folder, should_cut=lambda _window, _share: True)
    for document in check_run_folder(folder), in_pieces:
        assert not [check["detail"] for check in document["checks"] if check["verdict"] != "valid"]
        assert document["judged"]["of_faults"] == 4
        assert ["resumed" in mishap["text"] for mishap in document["mishaps"]] == [True]


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [0, 2, 3, 5, 6, 7])
def test_write_from_before_the_break_is_still_owed(tmp_path, monkeypatch, seed):
    def load_without_values(register, *arguments, load=Register.__init__):
        load(register, *arguments)
        register.values.clear()

    def forget_registers_at_next_boot(_testbed):
        monkeypatch.setattr(Register, "__init__", load_without_values)

    document = check_run_folder(break_night(tmp_path, seed, while_off=forget_registers_at_next_boot))
    assert document["verdict"] == "invalid"


@pytest.mark.rest
def test_closed_run_is_reopened_with_all_its_events(tmp_path):
    folder = break_night(tmp_path, 1)
    events = sort_events(read_events(folder, [], None))
    undo_closing(folder)
    assert not (folder / "events.parquet").exists() and sort_events(read_events(folder, [], None)) == events


@pytest.mark.parametrize("is_final", [False, True])
@pytest.mark.parametrize("seed", range(10))
def test_torn_ends_are_cut_off_or_put_back(tmp_path, seed, is_final):
    random, (lines, tap) = Random(seed), (tmp_path / "history.jsonl", tmp_path / "flight" / "tap.bin.gz")
    tap.parent.mkdir()
    units = {lines: b'{"index": 12345}\n', tap: gzip.compress(random.randbytes(40_000))}
    for path, unit in units.items():
        path.write_bytes(2 * unit + unit[: random.randrange(len(unit) - 4)] + bytes(random.choice((0, 99))))
    before = read_files(tmp_path)
    with mend_tentatively(tmp_path) as make_final:
        (tmp_path / "lab" / "inner").mkdir(parents=True)
        for path, unit in units.items():
            path.write_bytes(path.read_bytes() + unit)
        if is_final:
            make_final()
    if is_final:
        assert all(path.read_bytes() == 3 * unit for path, unit in units.items())
    else:
        assert read_files(tmp_path) == before


def test_erases_of_a_resumed_run_count_once(tmp_path):
    ledger = WearLedger(str(tmp_path / "rig.toml"), SafetySpec())
    for run_id, total in ("first", 5), ("first", 5), ("first", 8), ("second", 2):
        ledger.record_erases({"b1": total}, run_id)
    assert json.loads(ledger.path.read_text())["boards"]["b1"]["erased"] == 10


@pytest.mark.rest
def test_downtime_is_uncertain_only_for_the_fault_in_which_the_host_died(tmp_path):
    plan = make_plan(NIGHT.replace("at_s = 4, for_s = 1", "at_s = 3, for_s = 3.5"), 1)
    folder = simulate_break(plan, tmp_path, Random(1), lambda operation: operation.invoked_ns > 5.5 * SECOND)
    rows = check_run_folder(folder)["metrics"]["faults"]
    assert [row["during"]["outage"]["log"]["uncertain"] for row in rows] == [False, True, False, False]
