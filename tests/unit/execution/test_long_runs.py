"""Runs with many faults, and runs that are judged while they go on."""

import csv
import json
import os
import random
import shutil
import statistics

import pytest
from brownout import load_rig, read_campaign, run
from brownout.execution.faults.injector import MAX_WAITING_FAULTS, FaultInjector
from brownout.history.examination import whole_history
from brownout.history.folder import load_history
from brownout.history.writer import encode_event_lines
from brownout.output.report.convergence import fault_kind_table, format_ms
from cli_runner import run_brownout

pytestmark = pytest.mark.rest

CAMPAIGN = """
[campaign]
name = "many"
duration_s = 52
voters = 3
[workload]
operations_per_s = 5
rumours_per_s = 4
quiet_heals = 1
[timing]
catch_up_early = 0
[nemesis]
kinds = ["cut", "split", "isolate"]
every_s = [1.7, 1.8]
for_s = [0.3, 0.6]
"""


@pytest.fixture(scope="module")
def task_counts():
    """How many faults had a task, each time that one got its own."""
    return []


@pytest.fixture(scope="module")
def result(tmp_path_factory, task_counts):
    folder = tmp_path_factory.mktemp("many")
    (folder / "many.toml").write_text(CAMPAIGN)
    schedule_fault = FaultInjector.schedule_fault

    def schedule_and_count(injector, fault):
        schedule_fault(injector, fault)
        task_counts.append(sum(task.is_alive() for task in injector._tasks))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FaultInjector, "schedule_fault", schedule_and_count)
        return run(read_campaign(folder / "many.toml"), load_rig("sim"), 1, folder)


def test_only_the_next_faults_have_a_task(result, task_counts):
    assert len(task_counts) == len(result.document["metrics"]["faults"]) > MAX_WAITING_FAULTS + 8
    assert max(task_counts) <= MAX_WAITING_FAULTS + 3


def test_worst_faults_come_first_and_all_are_in_the_csv(result):
    faults = result.document["metrics"]["faults"]
    with (result.folder / "faults.csv").open() as file:
        lines = {line["fault"]: line for line in csv.DictReader(file)}
    assert list(lines) == [fault["fault"] for fault in faults]
    for fault in faults:
        outage = fault["during"]["outage"]["log"]
        assert lines[fault["fault"]]["log_downtime_ms"] == (str(outage["ms"]) if outage else "")
    times_ms = {
        fault: float(line["recovery_cut_short_after_ms"] or line["recovery_ms"])
        for fault, line in lines.items()
        if line["recovery_state"] in ("measured", "cut_short")
    }
    output = run_brownout("check", str(result.folder), "--all-checks").stdout
    printed = [line.split()[0] for line in output.splitlines() if line]
    worst_ms = sorted(times_ms.values(), reverse=True)[:10]
    assert [times_ms[word] for word in printed if word in lines] == worst_ms * 2, "in each of the two tables"


def test_each_kind_has_its_median_and_worst(result):
    faults = result.document["metrics"]["faults"]
    rows = {row[0]: row[1:] for row in fault_kind_table(faults).rows}
    for kind in ("cut", "split", "isolate"):
        catch_ups = [(fault["catch_up"]["store"], fault["states"]) for fault in faults if fault["kind"] == kind]
        values_ms = [
            catch_up.get("cut_short_after_ms", catch_up["ms"])
            for catch_up, states in catch_ups
            if states["store_catch_up"] != "nothing"
        ]
        count, median, p99, worst, *_ = (cell.strip("> ?") for cell in rows[f"{kind}: store catch-up"])
        assert count == f"{len(values_ms)} of {len(catch_ups)}"
        assert (median, p99, worst) == (format_ms(statistics.median(values_ms)), "–", format_ms(max(values_ms)))


def write_run_so_far(finished, folder, events_until_ns, others_until_ns):
    """As a reader finds a run that is going on: it reads operations and faults a little later than events."""
    folder.mkdir()
    shutil.copy(finished / "plan.json", folder)
    events = whole_history(load_history(finished)).events
    text = encode_event_lines([event for event in events if event.received_ns <= events_until_ns])
    (folder / "events.jsonl").write_bytes(text + b'{"board":"b1","bo')
    for name, key in (("history.jsonl", "time_ns"), ("faults.jsonl", "at_ns")):
        lines = (finished / name).read_text().splitlines(keepends=True)
        (folder / name).write_text("".join(line for line in lines if (json.loads(line)[key] or 0) <= others_until_ns))
    manifest = json.loads((finished / "manifest.json").read_text())
    for key in ("ended_ns", "healed_ns", "crashes", "checksums", "operations"):
        manifest.pop(key, None)
    manifest["examination"] = {key: manifest["examination"][key] for key in ("cluster", "is_due")}
    (folder / "manifest.json").write_text(json.dumps(manifest | {"finished": False, "host_pid": os.getpid()}))


@pytest.mark.repeats(keep=5)
@pytest.mark.parametrize("seed", range(8))
def test_sound_run_in_progress_is_never_invalid_and_gets_no_verdict(result, tmp_path, seed):
    draw = random.Random(seed)
    until_ns = draw.randrange(2 * 10**9, 25 * 10**9)
    write_run_so_far(result.folder, tmp_path / "run", until_ns, until_ns + draw.randrange(3 * 10**9))
    document = json.loads(run_brownout("check", str(tmp_path / "run"), "--json", code=3).stdout)
    details = {check["name"]: check["detail"] for check in document["checks"]}
    assert details["telemetry"].startswith("the run is still going; these checks cover it until")
    assert "never" not in details["faults"]
    assert "damaged" not in json.dumps(details)
    if seed == 0:
        run_brownout("report", str(tmp_path / "run"), code=0)
    assert not (tmp_path / "run" / "verdict.json").exists()
