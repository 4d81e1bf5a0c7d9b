"""A bench that fails in mid-campaign ends in a verdict, or in exit 4 and a sentence; nothing stays cut off or dark.

`test_bench_failures_long.py` has the slower ways to fail (`make long`).
"""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path
from tempfile import NamedTemporaryFile

import pytest
from bench_failures import (
    BOARDS_BY_GATEWAY,
    active_link_faults,
    call_after_delay,
    inject_bench_failure,
    powered_off_boards,
    run_with_bench_failure,
)
from cli_runner import run_brownout
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench, bench_fixture

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("faketime")]

bench = bench_fixture(BOARDS_BY_GATEWAY, movable_clocks=True)


def test_gateway_clock_moves_without_the_semaphores_of_other_processes(bench: NamespaceBench) -> None:
    """libfaketime keeps them in /dev/shm, and one that a killed process left there can make sshd let nobody in."""
    with NamedTemporaryFile(dir="/dev/shm") as leftover, closing(bench.open_lab()) as lab:
        east = lab.gateways["east"]
        assert Path(leftover.name).name not in east.run(["ls", "/dev/shm"]).stdout
        inject_bench_failure(bench, "east", "clock", "+3600")
        try:
            wait_until(lambda: int(east.run(["date", "+%s"]).stdout) > time.time() + 3500, "its clock is ahead")
        finally:
            inject_bench_failure(bench, "east", "clock", "+0")


@pytest.mark.long
def test_harmless_gateway_failures_keep_run_valid(bench: NamespaceBench, tmp_path: Path) -> None:
    """Leases count from the gateway's boot, what runs there writes nothing, and a stable name finds the new device."""

    def inject_harmless_failures() -> None:
        inject_bench_failure(bench, "east", "clock", "+3600")
        inject_bench_failure(bench, "west", "clock", "-3600")
        inject_bench_failure(bench, "west", "disk", "full")
        inject_bench_failure(bench, "east", "rename", "b1", "b1")

    def check_setup_on_full_disk() -> None:
        try:
            program = bench.folder / "gateways" / "west" / "bin" / "brownout-serial"
            lab = bench.open_lab()
            lab.gateways["west"].run(["sh", "-c", 'echo "# of another release" >> "$1"', "sh", str(program)])
            lab.close()
            setup_result = run_brownout("rig", "setup-gateway", "--rig", str(bench.folder / "rig.toml"))
            assert setup_result.returncode == 4
            assert "gateway west" in setup_result.stderr
            assert "No space left on device" in setup_result.stderr
            assert "free some" in setup_result.stderr
        finally:
            inject_bench_failure(bench, "west", "disk", "free")
            for gateway in BOARDS_BY_GATEWAY:
                inject_bench_failure(bench, gateway, "clock", "+0")

    outcome = run_with_bench_failure(bench, tmp_path, inject_harmless_failures, check_setup_on_full_disk)
    assert outcome.exit_code == 0, (outcome.stdout, outcome.stderr)
    assert "VALID (campaign hurt, seed 1)" in outcome.stdout
    assert (powered_off_boards(bench), active_link_faults(bench)) == ([], [])


@pytest.mark.long
def test_rebooted_gateway_is_healed_on_return(bench: NamespaceBench, tmp_path: Path) -> None:
    """Its partition went with it, and the board that it had switched off gets its power again from the same run."""

    def reboot_gateway() -> None:
        inject_bench_failure(bench, "west", "reboot", "off")
        call_after_delay(2.0, lambda: inject_bench_failure(bench, "west", "reboot", "on"))

    outcome = run_with_bench_failure(bench, tmp_path, reboot_gateway, lambda: None)
    # 4 where it was away when something was to be undone
    assert outcome.exit_code in (3, 4), (outcome.stdout, outcome.stderr)
    assert "gateway west" in outcome.failure_reason
    assert "restart" in outcome.failure_reason or "is the gateway on" in outcome.failure_reason
    assert (powered_off_boards(bench), active_link_faults(bench)) == ([], [])
    assert "nothing to heal" in run_brownout("heal", str(outcome.folder)).stdout
