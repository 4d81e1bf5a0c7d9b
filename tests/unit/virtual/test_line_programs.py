"""Programs that speak JSON lines run in real time, too: a cut ends their processes, and what they stored stays."""

from __future__ import annotations

import json
import os
from collections import defaultdict
from pathlib import Path
from typing import Any

import pytest
from brownout import load_rig, read_campaign, run
from brownout.util.resources import sample_node_programs

pytestmark = [pytest.mark.rest, pytest.mark.system]

OPERATION_COUNT = 64  # in a run of any length; the program retries each for ever, so a long backlog would swamp it


def run_shell_program(folder: Path, script: str, tables: str = "", duration_s: float = 1.6) -> dict[str, Any]:
    """What comes of three boards that run a shell's script, through a cut of one and a blackout."""
    path = folder / "lines.toml"
    path.write_text(f"""
[campaign]
name = "lines"
duration_s = {duration_s}
voters = 3
[program]
run = {json.dumps(["sh", "-c", script])}
[workload]
model = "lin-kv"
operations_per_s = {OPERATION_COUNT / duration_s}
operation_timeout_s = 1
full_s = {duration_s}
further_round = false
[[fault]]
kind = "cut"
select = ["b1"]
at_s = 0.5
for_s = 0.2
[[fault]]
kind = "blackout"
at_s = 1.1
for_s = 0.2
{tables}
""")
    return run(read_campaign(path), load_rig("virtual"), 1, folder / "runs").document


def test_cut_kills_process_and_preserves_store(tmp_path: Path) -> None:
    boot_log = tmp_path / "lives"
    report = run_shell_program(
        tmp_path, f"echo $PWD $$ >> {boot_log}; exec python3 {sample_node_programs()['registers.py']}"
    )
    assert report["verdict"] == "valid", report["checks"]
    checks = {check["name"]: check["detail"] for check in report["checks"]}
    assert checks["faults"].startswith("2 faults applied, proven and healed")
    assert not checks["durability"].startswith("no ")
    pids_by_board = defaultdict(list)
    for line in boot_log.read_text().splitlines():
        folder, _, pid = line.rpartition(" ")
        pids_by_board[Path(folder).name].append(int(pid))
    assert {board: len(pids) for board, pids in pids_by_board.items()} == {"b1": 3, "b2": 2, "b3": 2}
    for pid in sum(pids_by_board.values(), []):
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


def test_exiting_program_is_reported_with_stderr(tmp_path: Path) -> None:
    script = f"echo no more, thank you >&2; exit 3 {'# whatever else ' * 200}"
    report = run_shell_program(tmp_path, script, "[checks]\nprogress_within_s = 0.5\nconverge_within_s = 0.5")
    crashes = next(check for check in report["checks"] if check["name"] == "crashes")
    assert report["verdict"] == crashes["verdict"] == "invalid"
    assert "ended with exit code 3; its last output: no more, thank you" in crashes["detail"]


def test_suspended_computer_is_reported(tmp_path: Path, monkeypatch) -> None:
    marker = tmp_path / "second-boot"
    monkeypatch.setattr(
        "brownout.hardware.transport.host_lag._total_suspended_ns", lambda: marker.exists() * 60 * 10**9
    )
    script = f"case $PWD in */b2) [ -e {marker}.next ] && touch {marker}; touch {marker}.next;; esac"
    report = run_shell_program(tmp_path, f"{script}; exec python3 {sample_node_programs()['registers.py']}")
    assert report["verdict"] == "unknown", report["checks"]
    assert "asleep for 60 s" in json.dumps(report["checks"])


def test_suspended_program_is_reported_and_not_blamed(tmp_path: Path) -> None:
    marker = tmp_path / "was-suspended"
    suspend = "(sleep 2; kill -CONT $$) & kill -STOP $$;"
    # Its first boot ends in the blackout. The second one, in the same folder, suspends itself.
    script = f"case $PWD in */b2) [ -e {marker} ] && {{ {suspend} }}; touch {marker};; esac"
    # A standstill leaves only those faults unjudged that it overlaps. The blackout may be over by then; this is not.
    split = '[[fault]]\nkind = "split"\ngroups = [["b2"], ["b1", "b3"]]\nat_s = 1.4\nfor_s = 3'
    report = run_shell_program(tmp_path, f"{script}; exec python3 {sample_node_programs()['registers.py']}", split, 4.5)
    assert report["verdict"] == "unknown", report["checks"]
    assert "b2 was at a standstill from" in json.dumps(report["checks"])
