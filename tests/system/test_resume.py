"""`run --resume` on the mock bench, after the host's process has ended in every way."""

import os
import shutil
import signal
import subprocess
import sys
import time
from itertools import cycle, islice
from pathlib import Path
from random import Random
from types import SimpleNamespace

import brownout
import pytest
from bench_failures import inject_bench_failure
from brownout.execution.recording.recording import read_recording
from brownout.output.replay.engine import RunReplay
from campaign_process import count_faults
from cli_runner import BROWNOUT_ARGV, run_brownout
from namespace_bench import NamespaceBench, bench_fixture
from night_bench import Night, change_address, list_doubts, read_files
from sensor_bench import bench_with_sensors
from server_runs import format_small_campaign
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.system, pytest.mark.needs("sshd", "mosquitto"), pytest.mark.timeout(900)]
BOARDS = ["b1", "b2", "b3"]
bench = bench_fixture({"east": BOARDS})
CUT, SPLIT = 'kind = "cut", select = ["b2"]', 'kind = "split", shape = "halves"'
CHECKS = "[checks]\nunjudged_faults_percent = 50\n"


def format_faults(*kinds, every_s=5):
    return [f"{{ {kind}, at_s = {2 + number * every_s}, for_s = 2 }}" for number, kind in enumerate(kinds)]


def open_night(bench, folder, text, *options):
    (folder / "night.toml").write_text(text)
    return Night(bench, folder, folder / "night.toml", "--trust-switches", *options)


def format_night(*kinds):
    return f"""
        fault = [{", ".join(format_faults(*kinds))}]
        [campaign]
        name = "night"
        duration_s = {5 * len(kinds)}
        voters = 3
        [workload]
        operations_per_s = 3
        rumours_per_s = 2
        {CHECKS}"""


def assert_each_fault_is_counted(document, planned_count):
    """How many faults the further round adds depends on the heals that a break has spoiled."""
    rows = document["metrics"]["faults"]
    assert sum(not row.get("is_further") for row in rows) == planned_count
    assert document["judged"]["of_faults"] == len(rows) > planned_count


def assert_sound(night, break_count=1):
    document = night.wait_for_verdict()
    assert document["verdict"] != "invalid" and not list_doubts(document), night.output
    assert sum("resumed" in mishap["text"] for mishap in document.get("mishaps", ())) >= break_count
    assert not (night.folder / "resume").exists()
    return document


def wait_for_moment(night, moment, random):
    if moment == "resume":
        night.wait_until(lambda: "resuming" in night.output)
        time.sleep(random.uniform(0, 8))
    elif moment == "any":
        night.wait_until(lambda: "campaign night" in night.output)
        time.sleep(random.uniform(0, 4))
    else:
        night.wait_until(lambda: "campaign night" in night.output)
        count = count_faults(night.runs, "planned", moment)
        night.wait_until(lambda: count_faults(night.runs, "planned", moment) > count)
        time.sleep(random.uniform(0, 2))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(5))
def test_run_outlives_four_deaths_of_its_host(bench, tmp_path, seed):
    random = Random(seed)
    moments = random.sample(["cut", "split", "any"], 3)
    moments.insert(random.randint(1, 3), "resume")
    with open_night(bench, tmp_path, format_night(*[CUT, SPLIT] * 4), "--resume", "--seed", seed) as night:
        for moment in moments:
            wait_for_moment(night.start(), moment, random)
            night.kill()
            if random.random() < 0.5:
                night.lose_unsynced_ends(random)
        document = assert_sound(night.start(), break_count=3)
    assert_each_fault_is_counted(document, planned_count=8)
    boots = RunReplay(read_recording(night.folder)).run()
    assert not any(boot.difference for boot in boots)
    last_boots = {boot.board: boot for boot in boots}.values()  # no break has ended these

    # The recordings end one after the other, so a board's very last steps may take a message that nobody has recorded.
    assert all(0 < boot.steps - 5 <= boot.replayed for boot in last_boots), last_boots


@pytest.mark.rest
def test_interrupted_run_goes_on_in_its_folder(bench, tmp_path):
    with open_night(bench, tmp_path, format_night(CUT, CUT)) as night:
        night.start().wait_for_fault("f01", "proven")
        night.process.send_signal(signal.SIGINT)
        assert night.process.wait() == 130 and "to go on with it: brownout run" in night.output, night.output
        run_brownout("rig", "doctor", "--rig", bench.rig.source)  # It leaves the boards at their prompts.
        notify = f'echo "$BROWNOUT_FOUND" >> {tmp_path}/told'
        document = assert_sound(night.start("--resume", "--out", tmp_path / "elsewhere", "--notify", notify))
    assert not (tmp_path / "elsewhere").exists()
    assert "f01" in document["judged"]["unjudged_faults"]
    assert "resumed after a break" in (tmp_path / "told").read_text()
    assert "the run broke off" in (night.folder / "report.html").read_text()
    detail = next(check["detail"] for check in document["checks"] if check["name"] == "faults")
    assert "the run broke off" in detail and "No fault explains that the host was away" not in detail


@pytest.mark.long
def test_run_outlives_a_power_cut_and_a_new_address(bench, tmp_path):
    with open_night(bench, tmp_path, format_night(*[SPLIT] * 4), "--resume") as night:
        night.start().wait_for_fault("f01", "applied")
        night.kill()
        night.lose_unsynced_ends(Random(1))
        night.start().wait_for_fault("f02", "healed")
        change_address(night)
        document = night.wait_for_verdict()
    assert document["verdict"] != "invalid" and list_doubts(document).keys() <= {"faults"}, night.output
    assert sum("resumed" in mishap["text"] for mishap in document["mishaps"]) == 1 < len(document["mishaps"])
    assert_each_fault_is_counted(document, planned_count=4)
    assert "not healed" not in night.output, night.output


def measure_resume(night):
    """Resumes and kills. Returns (seconds, processor seconds, peak MiB) until the campaign went on."""
    started = time.monotonic()
    night.start().wait_until(lambda: "campaign night" in night.output)
    process = Path(f"/proc/{night.process.pid}")
    ticks = sum(map(int, (process / "stat").read_text().split()[13:15]))
    peak_kib = int((process / "status").read_text().split("VmHWM:")[1].split()[0])
    night.kill()
    return time.monotonic() - started, ticks / os.sysconf("SC_CLK_TCK"), peak_kib / 1024


@pytest.mark.long
def test_million_events_are_resumed_in_flat_memory(bench, tmp_path):
    """The record is padded with copies of its own events."""
    with open_night(bench, tmp_path, format_night(SPLIT, SPLIT, SPLIT), "--resume") as night:
        night.start().wait_for_fault("f01", "healed")
        night.kill()
        lines = (night.folder / "events.jsonl").read_bytes().splitlines(keepends=True)[:-1]
        figures = []
        for added_count in 250_000, 750_000:
            with (night.folder / "events.jsonl").open("ab") as file:
                file.writelines(islice(cycle(lines), added_count))
            figures.append(measure_resume(night))
        run_brownout("heal", str(night.folder), code=0)
    # It is the bench's last run, and unfinished, so the next test's --resume would go on with it.
    shutil.rmtree(night.folder)
    print(figures)
    assert figures[1][2] < 1.3 * figures[0][2]


def assert_refused(night, reason, *options):
    files = read_files(night.folder)
    assert night.start(*options).process.wait() == 2 and reason in " ".join(night.output.split()), night.output
    assert read_files(night.folder) == files


@pytest.mark.long
def test_refusals_leave_the_folder_as_it_was(bench, tmp_path):
    with open_night(bench, tmp_path, format_night(SPLIT, SPLIT, SPLIT), "--resume") as night:
        night.start().wait_for_fault("f01", "applied")
        first_process = night.process
        assert night.start().process.wait() == 4 and "still going" in night.output
        night.process = first_process
        night.kill()
        night.lose_unsynced_ends(Random(1))
        assert_refused(night, "it had no --for", "--for", "1m")
        edit = "with open('boot.py', 'a') as file: file.write('#')"
        port = bench.rig.board("b1").port
        subprocess.run([sys.executable, "-m", "mpremote", "connect", port, "resume", "exec", edit], check=True)
        assert_refused(night, "the firmware of b1 has changed (boot.py)")
        run_brownout("flash", "--rig", bench.rig.source, code=0)
        assert_refused(night, "has used the boards since")


@pytest.mark.long
def test_run_is_resumed_without_a_dead_board(tmp_path):
    text = format_night(CUT, CUT) + "lost_boards_at_most = 1"
    with NamespaceBench(tmp_path, {"east": BOARDS}) as bench, open_night(bench, tmp_path, text, "--resume") as night:
        night.start().wait_for_fault("f01", "proven")
        night.kill()
        run_brownout("heal", str(night.folder), code=0)
        inject_bench_failure(bench, "east", "die", "b3")
        assert assert_sound(night.start())["judged"]["lost_boards"] == ["b3"]


@pytest.mark.long
def test_write_that_is_lost_after_the_break_is_found_and_shrunk(bench, tmp_path):
    """Only the resume restarts boards, so each write that this firmware loses is from before the break."""
    firmware = shutil.copytree(Path(__file__).parents[2] / "firmware", tmp_path / "firmware")
    register = firmware / "brownout_node" / "core" / "register.py"
    register.write_text(register.read_text().replace("if base == self.base:", "if base is None:", 1))
    with open_night(bench, tmp_path, format_night(SPLIT, SPLIT), "--resume", "--firmware", firmware) as night:
        night.start().wait_for_fault("f02", "applied")
        night.kill()
        night.lose_unsynced_ends(Random(1))
        assert night.start().wait_for_verdict()["verdict"] == "invalid"
    for command, code in (["check"], 1), (["report"], 0), (["shrink", "--time-limit", "60s", "--out", "small.toml"], 1):
        assert subprocess.run([*BROWNOUT_ARGV, *command, night.folder], cwd=tmp_path).returncode == code
    small_text = (tmp_path / "small.toml").read_text()
    assert "blackout" in small_text or 'power = "off"' in small_text, "the break has become a fault or a step"


@pytest.mark.long
def test_own_protocol_is_resumed_at_a_desk(tmp_path, monkeypatch):
    """The desk's broker has died with the host, and nothing switches the boards' power."""
    monkeypatch.setenv("BROWNOUT_WIFI_PASSWORD", "password")
    shutil.copy(Path(brownout.__file__).parent / "subjects/bundled/examples/raft/raft.py", tmp_path)
    text = format_night(SPLIT, SPLIT).replace("voters = 3", 'voters = 3\nprotocols = ["raft.py"]')
    with start_lab(tmp_path / "boards", *BOARDS) as lab:
        ports = str(Path(lab.serial_port("b1")).parent)
        run_brownout("rig", "new", "--port", ports, "--wifi", "attic", code=0, folder=tmp_path)
        with (tmp_path / "rig.toml").open("a") as file:
            file.write('[broker]\nhost = "127.0.0.1"\n')
        desk = SimpleNamespace(folder=tmp_path, rig=brownout.load_rig(str(tmp_path / "rig.toml")))
        with open_night(desk, tmp_path, text.replace("rumours_per_s = 2", ""), "--resume") as night:
            night.start().wait_for_fault("f01", "applied")
            night.kill()
            assert_sound(night.start())
    assert "restarting b2\n" in night.output


SENSOR_NIGHT = f"""
    fault = [{", ".join(format_faults('kind = "broker_kill"', CUT, 'kind = "broker_kill"', CUT, every_s=8))}]
    [campaign]
    name = "night"
    duration_s = 30
    boards = 2
    {CHECKS}
    [under_test]
    works = {{ topic = "dev/{{board}}/reading" }}
    ask = {{ every_s = 1, text = "{{count}}", topic = "dev/{{board}}/set" }}
    every_s = 3
    back_within_s = 15
"""


@pytest.mark.long
def test_own_firmware_is_resumed(tmp_path):
    with (
        bench_with_sensors(tmp_path, {"b1": "none", "b2": "none"}) as bench,
        open_night(bench, tmp_path, SENSOR_NIGHT, "--resume") as night,
    ):
        night.start().wait_for_fault("f01", "applied")
        night.kill()
        night.start().wait_for_fault("f02", "applied")
        night.process.send_signal(signal.SIGINT)
        assert night.process.wait() == 130
        assert assert_sound(night.start(), break_count=2)["judged"]["of_faults"] == 4


@pytest.mark.long
def test_finished_trials_are_not_repeated(tmp_path):
    with (
        bench_with_sensors(tmp_path, {"b1": "none", "b2": "none"}) as bench,
        open_night(bench, tmp_path, SENSOR_NIGHT + "by_kind = true", "--resume") as night,
    ):
        night.start().wait_until(lambda: len(list(night.runs.glob("*/outages/*/faults.jsonl"))) == 2)
        night.kill()
        (finished,) = night.folder.glob("outages/*/verdict.json")
        files = read_files(finished.parent)
        assert_sound(night.start(), break_count=0)  # the trial with the break is repeated
    assert read_files(finished.parent) == files and len(list(night.folder.glob("outages/*"))) == 2


@pytest.mark.long
def test_servers_are_resumed_with_their_data(tmp_path):
    text = format_small_campaign(tmp_path, faults=format_faults(*[CUT] * 4), duration_s=20, limit_s=10)
    options = "--resume", "--set", "checks.unjudged_faults_percent=50"
    with (
        NamespaceBench(tmp_path / "lab", {"east": BOARDS}, computers=BOARDS) as bench,
        open_night(bench, tmp_path, text, *options) as night,
    ):
        for fault, ending in ("f01", signal.SIGKILL), ("f02", signal.SIGINT):
            night.start().wait_for_fault(fault, "applied")
            night.process.send_signal(ending)
            night.process.wait()
        assert_sound(night.start(), break_count=2)
