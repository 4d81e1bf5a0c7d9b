"""Makes one of each kind of JSON document that Brownout prints or stores, and lists its keys.

To record a release's keys, unpack that commit somewhere, and run

    PYTHONPATH=OLD/host:OLD/firmware:OLD/testbed python tests/support/json_documents.py > tests/released/data/keys.json
"""

from __future__ import annotations

import json
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from brownout.output.live.follow import RunFollower
from cli_runner import CliSession, run_in_process

SAMPLES = Path(__file__).parents[1] / "released" / "data" / "acd5c3a"
Documents = Iterator[tuple[str, Any]]

SOUND = """
[campaign]
name = "sound"
boards = 3
duration_s = 3.6

[[fault]]
kind = "cut"
select = ["b1"]
at_s = 0.5
for_s = 0.5

[[fault]]
kind = "isolate"
select = ["b2"]
at_s = 2.1
for_s = 0.8
"""
LATE = """
[campaign]
name = "late"
boards = 3
duration_s = 90  # too long to be shrunk, so its causes are the last changes

[timing]
notice_absence = 0

[workload]
further_round = false

[checks]
progress_within_s = 0.1
converge_within_s = 0.1

[[fault]]
kind = "cut"
select = "one"
at_s = 1
for_s = 1.5
"""
FAILING = """
[campaign]
name = "never"
boards = 2
duration_s = 1
protocols = ["vote"]

[workload]
operations_per_s = 2

[[fault]]
kind = "cut"
select = ["b1"]
at_s = 0.2
for_s = 0.2

[checks]
file = "check_never.py"
"""
FAILING_CHECK = """
from brownout import Findings

def check(run):
    findings = Findings("never")
    for event in run.of("boot"):
        if event.boot > 1 and event.received_ns < run.healed_ns:
            findings.wrong("a board has booted again", event)
    return findings.check("")
"""
FORGETFUL_PROGRAM = """
test -s "$1/count" && echo "found count $(cat "$1/count")"
echo 1 > "$1/count"
echo "promised count 1"
"""


def list_keys(value: Any, path: str = "") -> set[str]:
    """The path of each key, such as `.checks[gossip].first.board`. Names of boards and faults, and numbers, are `*`."""
    if isinstance(value, dict):
        paths = {key: f"{path}.{re.sub(r'^[bf]?[0-9]+$', '*', key)}" for key in value}
        return set(paths.values()).union(*(list_keys(value[key], paths[key]) for key in value))
    if isinstance(value, list):
        is_checks = path.endswith(".checks")
        return set().union(
            *(list_keys(item, f"{path}[{item['name'] if is_checks and 'name' in item else ''}]") for item in value)
        )
    return set()


def run_json(folder: Path, *args: str) -> Any:
    completed = run_in_process(*args, "--json", folder=folder, XDG_STATE_HOME=str(folder / "state"))
    assert completed.returncode in (0, 1, 3), (args, completed.stderr)
    return json.loads(completed.stdout)


def read_files(label: str, folder: Path) -> Documents:
    for file in sorted(folder.glob("*.json")):
        document = json.loads(file.read_text())
        if "rung" in document:
            document.pop("firmware", None)  # a run's manifest has this key only if PYTHONPATH names the firmware
        yield f"{label} {file.name}", document
    for file in sorted(folder.glob("*.jsonl")):
        yield f"{label} {file.name}", [json.loads(line) for line in file.read_text().splitlines()]


def describe_stored_run(label: str, run: Path) -> Documents:
    yield f"{label} check", run_json(run.parent, "check", str(run))
    yield f"{label} report", json.loads(run_in_process("report", str(run), "--format", "json").stdout)
    follower = RunFollower(run)
    while follower.poll():
        pass
    yield f"{label} live", json.loads(json.dumps(follower.state.snapshot()))


def make_run(label: str, folder: Path, campaign: str) -> Documents:
    yield f"{label} run", run_json(folder, "run", campaign, "--rig", "sim", "--seed", "1", "--out", label)
    (run,) = (folder / label).glob("*-1")
    yield from read_files(label, run)
    yield from describe_stored_run(label, run)


def make_runs(folder: Path) -> Documents:
    for label, campaign in (("valid", SOUND), ("invalid", LATE)):
        (folder / f"{label}.toml").write_text(campaign)
        yield from make_run(label, folder, f"{label}.toml")
    (run,) = (folder / "valid").glob("*-1")
    yield "replay", run_json(folder, "replay", str(run))
    yield "runs", run_json(folder, "runs", "invalid")
    yield "runs by campaign", run_json(folder, "runs", "invalid", "--by-campaign")
    yield "compare runs", run_json(folder, "compare", "valid", "invalid", "--by", "campaign")
    yield "heal", run_json(folder, "heal", str(run))
    for args in ("campaign list", "campaign show blackout", "rig list", "rig show sim", "rig doctor sim"):
        yield args, run_json(folder, *args.split())


def make_searches(folder: Path) -> Documents:
    (folder / "late.toml").write_text(LATE)
    (folder / "sound.toml").write_text(SOUND)
    one_job = ("--jobs", "1", "--seeds", "1")
    yield "run of seeds", run_json(folder, "run", "sound.toml", "--rig", "sim", "--seeds", "1-2", "--out", "seeds")
    yield "valid explore", run_json(folder, "explore", "sound.toml", *one_job)
    yield "exhaustive", run_json(folder, "exhaustive", "--depth", "2")
    for label in ("sound", "late"):
        grid = ("--set", "timing.gossip_fanout=1,3", "--out", label)
        yield f"{label} sweep", run_json(folder, "sweep", f"{label}.toml", *grid, *one_job)
        study = next((folder / label).glob("**/study.json")).parent
        yield from read_files(f"{label} sweep", study)
        yield f"{label} sweep compared", run_json(folder, "compare", str(study))
    (folder / "check_never.py").write_text(FAILING_CHECK)
    (folder / "never.toml").write_text(FAILING)
    yield "invalid explore", run_json(folder, "explore", "never.toml", *one_job, "--out", "found")
    run_json(folder, "run", "never.toml", "--rig", "sim", "--seed", "1", "--out", "failed")
    yield "shrink", run_json(folder, "shrink", *map(str, (folder / "failed").glob("*-1")))


def make_other_subjects(folder: Path) -> Documents:
    shutil.copytree(SAMPLES / "counter", folder, dirs_exist_ok=True)
    yield from make_run("program", folder, "counter.toml")
    for label, archive in (("outage", "outage-1"), ("virtual", "demo-1")):
        shutil.unpack_archive(SAMPLES / f"run-{archive}.tar.gz", folder)
        yield from describe_stored_run(label, folder / archive)
    (folder / "save.sh").write_text(FORGETFUL_PROGRAM)
    yield "power-cuts", run_json(folder, "power-cuts", "--run", "sh save.sh {folder}", "--jobs", "1", "--out", "cuts")
    yield from read_files("power-cuts", next((folder / "cuts").glob("**/result.json")).parent)


def make_slow_documents(folder: Path) -> Documents:
    shutil.copytree(SAMPLES / "counter", folder, dirs_exist_ok=True)
    yield "test", run_json(folder, "test", "--bin", "python3 counter.py", "-w", "lin-kv", "--seeds", "1", "--jobs", "1")
    shutil.unpack_archive(SAMPLES / "run-demo-1.tar.gz", folder)
    yield "calibrate", run_json(folder, "calibrate", "demo-1", "--out", "calibrated.toml")


def make_lab_documents(folder: Path) -> Documents:
    session = CliSession(folder)
    yield "lab up", session.run_json("lab", "up", "--boards", "3", "--local-gateway")
    try:
        for args in (
            "lab status", "flash", "power state b1", "power off b1", "power on b1", "power cycle b1", "power reset b1",
            "link cut b1 b2 --for 0.1s", "link isolate b1 --for 0.1s", "link counts", "backup --out kept",
            "restore kept --discard-later",
        ):  # fmt: skip
            yield args, session.run_json(*args.split())
        yield from read_files("backup", folder / "kept")
    finally:
        session.run("lab", "down")


GROUPS = {
    "runs": make_runs,
    "searches": make_searches,
    "subjects": make_other_subjects,
    "lab": make_lab_documents,
    "slow": make_slow_documents,
}


def collect_keys(group: str, folder: Path) -> dict[str, list[str]]:
    return {name: sorted(list_keys(document)) for name, document in GROUPS[group](folder)}


if __name__ == "__main__":
    keys = {}
    for group in sys.argv[1:] or GROUPS:
        with tempfile.TemporaryDirectory() as folder:
            keys[group] = {name: "|".join(paths) for name, paths in collect_keys(group, Path(folder)).items()}
    print(json.dumps(keys, indent=1))
