"""A crash, a pulled plug and a hub that takes other boards along, on virtual boards and on a bench of namespaces.

In `make test` simulated boards show it, in test_unplanned.py.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from bench_failures import inject_bench_failure
from brownout.config.campaign.file import read_campaign
from brownout.config.rig.file import load_rig, read_rig
from brownout.runner import run
from namespace_bench import NamespaceBench
from unplanned_failures import (
    CAMPAIGN,
    CUT_AT_S,
    REPLUG_AT_S,
    UNPLUG_AT_S,
    TimedActions,
    assert_crash_is_reported,
    assert_power_losses_are_reported,
    copy_crashing_firmware,
)

pytestmark = [pytest.mark.system, pytest.mark.long]


def test_unplanned_failures_are_reported_on_virtual_boards(tmp_path: Path) -> None:
    def switch_power(action: str, *boards: str) -> None:
        (labctl,) = tmp_path.glob("runs/*/lab/bin/labctl")
        subprocess.run([labctl, "power", action, *boards], check=True, capture_output=True)

    schedule = TimedActions(
        (UNPLUG_AT_S, lambda: switch_power("off", "b3")),
        (REPLUG_AT_S, lambda: switch_power("on", "b3")),
        (CUT_AT_S, lambda: switch_power("off", "b1", "b3")),
        (CUT_AT_S + 1, lambda: switch_power("on", "b1", "b3")),
    )
    (tmp_path / "unplanned.toml").write_text(CAMPAIGN)
    campaign, crashing_firmware = (
        read_campaign(tmp_path / "unplanned.toml"),
        copy_crashing_firmware(tmp_path / "firmware"),
    )
    verdict = run(
        campaign, load_rig("virtual"), 1, tmp_path / "runs", firmware=crashing_firmware, progress=schedule
    ).document
    assert_crash_is_reported(verdict)
    assert_power_losses_are_reported(verdict)


def test_unplanned_failures_are_reported_on_bench(tmp_path: Path) -> None:
    with NamespaceBench(tmp_path / "bench", {"east": ["b1", "b2", "b3"]}) as bench:
        schedule = TimedActions(
            (UNPLUG_AT_S, lambda: inject_bench_failure(bench, "east", "plug", "out", "b3")),
            (REPLUG_AT_S, lambda: inject_bench_failure(bench, "east", "plug", "in", "b3")),
            (REPLUG_AT_S, lambda: inject_bench_failure(bench, "east", "gang")),
        )
        (tmp_path / "unplanned.toml").write_text(CAMPAIGN)
        campaign, crashing_firmware = (
            read_campaign(tmp_path / "unplanned.toml"),
            copy_crashing_firmware(tmp_path / "firmware"),
        )
        rig = read_rig(bench.folder / "rig.toml")
        verdict = run(
            campaign, rig, 1, tmp_path / "runs", firmware=crashing_firmware, progress=schedule, force=True
        ).document
        assert_crash_is_reported(verdict)
        assert_power_losses_are_reported(verdict, cut_count=2)  # the hub is still ganged in the further round
