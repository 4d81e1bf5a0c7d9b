"""A machine without time for virtual boards says so, and a board that does not get ready is named with what it said."""

from __future__ import annotations

import os
import shutil
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from brownout import runner
from brownout.config.campaign.file import read_campaign
from brownout.config.rig.file import load_rig
from brownout.labs.watched_rig import WatchedRig
from brownout_virtual.bench.namespaces import processes
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench
from virtual_lab_helpers import HostSerialPort, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]
BOARDS = ("b1", "b2", "b3")


@pytest.mark.needs("/proc/self/schedstat")
def test_lab_records_cpu_starvation(tmp_path: Path) -> None:
    """Three boards that compute without end share one processor: each waits for two thirds of the time at least."""
    lab = start_lab(tmp_path / "lab", *BOARDS)
    ports = [HostSerialPort(lab.directory / "serial" / board) for board in BOARDS]
    try:
        processor = min(os.sched_getaffinity(0))
        for board, port in zip(BOARDS, ports, strict=True):
            os.sched_setaffinity(lab.power_state(board)["pid"], {processor})
            port.write(b"\r")
            port.read_until(b">>> ")
            port.write(b"exec('while True: pass')\r")

        def is_starvation_recorded() -> bool:
            intervals = lab.labctl_json("status")["state"]["processor"]["spells"]
            return any(percent >= 60 and until_ns - from_ns > 1e9 for from_ns, until_ns, percent in intervals)

        wait_until(is_starvation_recorded, "the lab notes that its boards wait")
    finally:
        for port in ports:
            port.close()
        lab.close()


@pytest.mark.long
@pytest.mark.needs("/proc/self/schedstat")
@pytest.mark.needs("mosquitto")
@pytest.mark.needs("nft")
def test_run_learns_that_boards_of_mock_bench_starve(tmp_path: Path) -> None:
    """As above. What the bench has measured is in the entries for the run's manifest, on the run's clock."""
    with NamespaceBench(tmp_path, {"east": list(BOARDS)}) as bench, ExitStack() as stack:
        for board in BOARDS:
            for pid in processes(bench.namespace(board)):
                os.sched_setaffinity(pid, {min(os.sched_getaffinity(0))})
            port = stack.enter_context(closing(HostSerialPort(Path(bench.rig.board(board).port))))
            port.write(b"\r")
            port.read_until(b">>> ")
            port.write(b"exec('while True: pass')\r")
        rig = stack.enter_context(WatchedRig(bench.rig, [], directory=tmp_path / "run", cluster=1))

        def is_starvation_recorded() -> bool:
            intervals = rig.describe_surroundings().get("processor", {}).get("spells", ())
            return any(percent >= 60 and 1e9 < until_ns <= rig.now_ns() for _from_ns, until_ns, percent in intervals)

        wait_until(is_starvation_recorded, "the run learns that its boards wait")


@pytest.mark.long
def test_startup_crash_is_reported_with_log(tmp_path: Path, root: Path) -> None:
    firmware = tmp_path / "firmware"
    shutil.copytree(root / "firmware", firmware, ignore=shutil.ignore_patterns("__pycache__"))
    shell_file = firmware / "brownout_node" / "shell.py"
    shell_file.write_text(
        shell_file.read_text(encoding="utf-8") + "\nraise ValueError('a part is missing')\n", encoding="utf-8"
    )
    campaign_file = tmp_path / "short.toml"
    campaign_file.write_text('[campaign]\nname = "short"\nduration_s = 1.0\nvoters = 2\n', encoding="utf-8")
    campaign = read_campaign(campaign_file)
    result = runner.run(campaign, load_rig("virtual"), 1, tmp_path / "runs", firmware=firmware)
    assert result.verdict == "invalid"
    assert (result.folder / "report.html").exists()
    crashes_check, telemetry_check = result.document["checks"]
    assert (crashes_check["name"], crashes_check["verdict"]) == ("crashes", "invalid")
    assert "ended with ValueError: a part is missing (shell.mpy:" in crashes_check["detail"]
    assert crashes_check["evidence"][0]["trace"].startswith("Traceback (most recent call last):\n")
    assert telemetry_check["verdict"] == "unknown"
    assert telemetry_check["detail"].startswith(
        "the run never began: board b1 has power, but its firmware exited before it"
    )
    evidence_lines = [entry["said"] for entry in telemetry_check["evidence"]]
    assert evidence_lines[0] == f"{result.folder / 'serial' / 'b1.log'} ends with:"
    assert "ValueError: a part is missing" in evidence_lines
    assert any(line.startswith("this machine has a load of ") for line in evidence_lines)
    assert evidence_lines[-1] == "the firmware has exited: fix the error in the log, then run it again"
