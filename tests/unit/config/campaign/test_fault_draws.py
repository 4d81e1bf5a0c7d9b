"""With one seed, a shorter run is the beginning of a longer one, and a campaign as written keeps its plans."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from random import Random

import pytest
from brownout import load_campaign, load_rig
from brownout.config.campaign.fit import fit_campaign_to_rig, with_duration
from brownout.config.campaign.planner import plan
from brownout.execution.recording import rerun_command
from cli_runner import run_brownout

MIXED = """
[campaign]
name = "mixed"
duration_s = 40
[nemesis]
kinds = ["cut", "split", "isolate", "loss", "cycle"]
every_s = [2.0, 6.0]
for_s = [0.5, 9.0]
[churn]
up_s = 60
down_s = 1
select = "minority"
[[fault]]
kind = "cut"
select = "one"
at_s = 3
jitter_s = 2
for_s = 25
[[fault]]
kind = "split"
shape = "halves"
at_s = 8
jitter_s = 1
for_s = 1
"""


def list_faults(campaign, seed):
    """Without their ids, and without the length of churn's outages, which the end of a run cuts short."""
    rig = load_rig("sim")
    faults = plan(fit_campaign_to_rig(campaign, rig)[0], rig, seed).faults
    return [replace(fault, id="", for_s=0) for fault in faults], faults


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("name", ["soak", "split-brain", "mixed"])
def test_shorter_run_begins_the_longer_one(name, tmp_path) -> None:
    (tmp_path / "mixed.toml").write_text(MIXED)
    campaign = load_campaign(str(tmp_path / "mixed.toml") if name == "mixed" else name)
    for seed in range(30):
        random = Random(seed)
        durations_s = sorted([campaign.duration_s, *(random.uniform(0.2, 5) * campaign.duration_s for _ in range(3))])
        longest, with_lengths = list_faults(with_duration(campaign, durations_s[-1]), seed)
        for duration_s in durations_s:
            shorter, _ = list_faults(with_duration(campaign, duration_s), seed)
            assert all(fault in longest for fault in shorter)
            # Only faults near the end may be missing: those that do not fit, and the nemesis's next ones.
            missing = [full for fault, full in zip(longest, with_lengths, strict=True) if fault not in shorter]
            assert all(fault.at_s + fault.for_s > duration_s - 9 for fault in missing)
        assert list_faults(with_duration(campaign, campaign.duration_s), seed) == list_faults(campaign, seed)


def test_campaign_as_written_keeps_the_plan_of_its_release() -> None:
    """These are the faults that commit 8a2835cd planned."""
    rig = load_rig("sim")
    soak = load_campaign("soak")
    campaign = replace(soak, duration_s=75.0, nemesis=replace(soak.nemesis, spares_one_board=False))
    planned = [plan(campaign, rig, seed).faults for seed in (1, 3)]
    assert [[(fault.kind, fault.at_s, *fault.boards) for fault in faults] for faults in planned] == [
        [
            ("loss", 15.421, "b1", "b2", "b3", "b4", "b5"),
            ("cut", 31.388, "b1", "b5"),
            ("cut", 44.957, "b4"),
            ("loss", 60.85, "b1", "b2", "b3", "b4", "b5"),
        ],
        [
            ("cut", 16.141, "b1"),
            ("cut", 31.978, "b1"),
            ("cut", 48.105, "b4"),
            ("split", 61.773, "b1", "b2", "b3", "b4", "b5"),
        ],
    ]


@pytest.mark.long
def test_printed_command_repeats_a_run_of_another_duration(tmp_path) -> None:
    (tmp_path / "mixed.toml").write_text(MIXED)
    arguments = ("--rig", "sim", "--seed", "3", "--for", "12s", "--set", "workload.operations_per_s=1")
    run_brownout("run", "mixed.toml", *arguments, "--out", "first", folder=tmp_path)
    (first,) = (tmp_path / "first").iterdir()
    run_brownout(*shlex.split(rerun_command.command_for_run(first))[1:], "--out", "second", folder=tmp_path)
    (second,) = (tmp_path / "second").iterdir()
    plans = [json.loads((run / "plan.json").read_text()) for run in (first, second)]
    assert plans[0]["faults"] and plans[0] == plans[1]


def test_leader_selects_the_proposer(tmp_path) -> None:
    text = '[campaign]\nname = "x"\nduration_s = 5\n[[fault]]\nkind = "cut"\nselect = "leader"\nat_s = 1\nfor_s = 1\n'
    (tmp_path / "leader.toml").write_text(text)
    assert plan(load_campaign(str(tmp_path / "leader.toml")), load_rig("sim"), 1).faults[0].select == "proposer"
