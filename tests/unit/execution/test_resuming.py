"""A run whose disk fails, or whose host loses its power and its unsynced writes, is resumed and judged rightly."""

import gzip
import json
from random import Random
from types import SimpleNamespace

import pytest
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.history.checkpoint import read_checkpoint
from brownout.history.documents import read_manifest
from brownout.history.folder import read_events, read_faults, read_operations, sort_events
from brownout.history.reopening import mend_tentatively, undo_closing
from brownout.verdicts import check_run_folder
from brownout.verdicts.streaming.stored import judge_in_pieces
from brownout_node.core import codec
from brownout_node.core.register import Register
from night_bench import read_files
from simulated_breaks import ERROR, FULL, POWER_CUT, drive_bench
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


SHORT_NIGHT = """
fault = [
    { kind = "cut", select = ["b2"], at_s = 1, for_s = 0.5 },
    { kind = "split", shape = "halves", at_s = 3, for_s = 0.5 },
]
[campaign]
name = "night"
duration_s = 5
voters = 3
[workload]
operations_per_s = 3
rumours_per_s = 2
"""
FAILURES = (FULL, ERROR, POWER_CUT)
SLICE_COUNT = 24


def break_night(folder, seed, while_off=lambda: None, text=NIGHT, at_s=None):
    """Cuts the host's power, and resumes. Every fourth seed breaks off in the closing examination."""
    random = Random(seed)

    def scenario(bench):
        def is_examining():
            return bench.runs.exists() and "from_ns" in read_manifest(bench.folder)["examination"]

        def cut_in_examination():
            bench.testbed.clock.sleep(12)
            while not is_examining():
                bench.testbed.clock.sleep(0.02)
            written_count = bench.disk.step_counts["history.jsonl", "write"]
            bench.disk.fail_at("history.jsonl", "write", written_count + random.randint(1, 60), POWER_CUT)

        if seed % 4 == 3:
            bench.testbed.clock.start(cut_in_examination, "cuts the power")
        else:
            bench.break_at(at_s or random.uniform(1, 14))
        bench.testbed.while_off = while_off
        assert bench.run_until_break(resume=True)
        return bench.run(resume=True).folder

    return drive_bench(folder, text, seed, scenario)


def count_disk_steps(folder):
    def scenario(bench):
        assert bench.run(resume=True).verdict == "valid"
        return bench.disk.step_counts

    folder.mkdir()
    return drive_bench(folder, SHORT_NIGHT, 1, scenario)


def assert_sound_after_failure(folder, file, step, number, how):
    """Only the break itself may keep the run from being valid."""

    def scenario(bench):
        bench.disk.fail_at(file, step, number, how)
        if bench.run_until_break(resume=True) is not None:
            bench.run(resume=True)
        return json.loads((bench.folder / "verdict.json").read_text())

    folder.mkdir()
    # Events are written by a thread of their own, in which the simulation cannot be stopped for a copy.
    how = FULL if (file, step, how) == ("events.jsonl", "write", POWER_CUT) else how
    document = drive_bench(folder, SHORT_NIGHT, 1, scenario)
    doubts = {check["name"]: check["detail"] for check in document["checks"] if check["verdict"] != "valid"}
    assert document["verdict"] != "invalid" and set(doubts) <= {"faults"}, (file, step, number, how, doubts)


@pytest.mark.rest
def test_disk_may_fail_at_any_kind_of_step(tmp_path):
    random = Random(1)
    for (file, step), count in sorted(count_disk_steps(tmp_path / "unbroken").items()):
        number, how = random.randint(1, count), random.choice(FAILURES)
        assert_sound_after_failure(tmp_path / f"{file} {step}", file, step, number, how)


@pytest.mark.rest
def test_failed_checkpoint_does_not_fail_the_examination(tmp_path):
    last_number = count_disk_steps(tmp_path / "unbroken")["plan.json", "sync"] - 1
    assert_sound_after_failure(tmp_path / "broken", "plan.json", "sync", last_number, ERROR)


@pytest.mark.long
@pytest.mark.parametrize("first", range(SLICE_COUNT))
def test_disk_may_fail_at_each_step_in_turn(tmp_path, first):
    counts = sorted(count_disk_steps(tmp_path / "unbroken").items())
    steps = [(file, step, number) for (file, step), count in counts for number in range(1, count + 1)]
    random = Random(first)
    for index in range(first, len(steps), SLICE_COUNT):
        assert_sound_after_failure(tmp_path / str(index), *steps[index], random.choice(FAILURES))


@pytest.mark.parametrize(("how", "resume"), [(POWER_CUT, True), (FULL, True), (FULL, False), (ERROR, False)])
def test_no_request_leaves_without_its_line(tmp_path, how, resume):
    def scenario(bench):
        sent, connect = set(), bench.testbed.connect

        def connect_and_watch(*arguments):
            connection = connect(*arguments)

            def publish(topic, payload, qos):
                _cluster, client, _boot, _sequence, _kind, fields = codec.decode_message(payload)
                sent.add((client, fields[0]))
                return connection.publish(topic, payload, qos)

            return SimpleNamespace(publish=publish, close=connection.close)

        bench.testbed.connect_clients = connect_and_watch
        bench.disk.loses_all_unsynced = True
        bench.break_at(0.7, how)
        assert "cannot be saved" in str(bench.run_until_break(resume=resume))
        return sent, {(one.client, one.request) for one in read_operations(bench.folder, [])}

    sent, recorded = drive_bench(tmp_path, SHORT_NIGHT.replace("per_s = 3", "per_s = 50"), 1, scenario)
    assert len(sent) > 10 and sent <= recorded


def test_campaign_goes_on_where_it_broke_off(tmp_path):
    def scenario(bench):
        bench.break_at(2.8)
        bench.run_until_break(resume=True)
        broken_s = read_checkpoint(bench.folder).campaign_s
        bench.disk.fail_at("faults.jsonl", "write", bench.disk.step_counts["faults.jsonl", "write"] + 2, FULL)
        bench.run_until_break(resume=True)
        (resume,) = read_manifest(bench.folder)["resumes"]
        (second_fault,) = (one for one in read_faults(bench.folder) if one.id == "f02")
        return broken_s, (second_fault.at_ns - resume["until_ns"]) / SECOND

    broken_s, wait_s = drive_bench(tmp_path, SHORT_NIGHT.replace("for_s = 0.5", "for_s = 0.2"), 1, scenario)
    assert broken_s == pytest.approx(2) and wait_s == pytest.approx(3 - broken_s, abs=0.05)


@pytest.mark.parametrize("resume", [False, True])
def test_folders_need_not_be_synced(tmp_path, resume):
    def scenario(bench):
        bench.disk.syncs_folders = False
        return bench.run(resume=resume).verdict

    assert drive_bench(tmp_path, SHORT_NIGHT, 1, scenario) == "valid"


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(40))
def test_sound_firmware_is_valid_after_a_break(tmp_path, seed):
    folder = break_night(tmp_path, seed)
    run_plan = make_plan(NIGHT, seed)
    in_pieces = judge_in_pieces(folder, should_cut=lambda _window, _share: True)
    for document in check_run_folder(folder), in_pieces:
        assert not [check["detail"] for check in document["checks"] if check["verdict"] != "valid"]
        assert document["judged"]["of_faults"] == len(run_plan.faults) + len(run_plan.further_faults)
        assert ["resumed" in mishap["text"] for mishap in document["mishaps"]] == [True]


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [0, 2, 3, 5, 6, 7])
def test_write_from_before_the_break_is_still_owed(tmp_path, monkeypatch, seed):
    def load_without_values(register, *arguments, load=Register.__init__):
        load(register, *arguments)
        register.values.clear()

    def forget_registers_at_next_boot():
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
    folder = break_night(tmp_path, 1, text=NIGHT.replace("at_s = 4, for_s = 1", "at_s = 3, for_s = 3.5"), at_s=5.5)
    rows = check_run_folder(folder)["metrics"]["faults"]
    assert [row["during"]["outage"]["log"]["uncertain"] for row in rows] == [row is rows[1] for row in rows]
