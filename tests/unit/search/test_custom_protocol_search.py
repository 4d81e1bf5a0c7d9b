"""What a search draws for somebody's own protocol: near what its file says, and never beyond what the campaign says."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.config.campaign.file import Campaign, read_campaign
from brownout.search.custom_protocols import option_ranges
from brownout.search.swarm import draw_swarm_run
from brownout.subjects.protocols.examples import create_example

SEEDS = range(60)


@pytest.fixture
def raft_campaign_path(tmp_path: Path) -> Path:
    create_example("raft", tmp_path / "raft")
    return tmp_path / "raft" / "raft.toml"


def sample_campaigns(campaign: Campaign) -> list[Campaign]:
    return [draw_swarm_run(campaign, seed).campaign for seed in SEEDS]


@pytest.mark.rest
def test_sampled_options_stay_in_range(raft_campaign_path: Path) -> None:
    sampled_options = [campaign.options["raft"] for campaign in sample_campaigns(read_campaign(raft_campaign_path))]
    for option, default, minimum, maximum in option_ranges("raft"):
        values = {options[option] for options in sampled_options}
        assert all(minimum <= value <= maximum for value in values)
        assert values == {1000} if option == "entries" else default in values and len(values) > 1, option
    # one is a part of the other
    assert {options["election_ms"] / options["heartbeat_ms"] for options in sampled_options} == {5}


def test_explicit_campaign_settings_are_preserved(raft_campaign_path: Path) -> None:
    text = raft_campaign_path.read_text(encoding="utf-8").replace("[checks]", "[checks]\nprogress_within_s = 17.0")
    text += "\n[checks.ranges]\nk0 = [1, 9]\n\n[timing]\ntick_ms = 33\nresend_ms = 77\n\n[bounds]\nstore_keys = 41\n"
    raft_campaign_path.write_text(text, encoding="utf-8")
    for campaign in sample_campaigns(read_campaign(raft_campaign_path)):
        assert (campaign.checks.progress_within_s, campaign.checks.ranges) == (17.0, {"k0": (1, 9)})
        assert [campaign.timing[name] for name in ("tick_ms", "resend_ms", "store_keys")] == [33, 77, 41]


@pytest.mark.rest
def test_slow_protocol_gets_longer_runs(raft_campaign_path: Path) -> None:
    default_durations_s = [campaign.duration_s for campaign in sample_campaigns(read_campaign(raft_campaign_path))]
    raft_campaign_path.write_text(
        raft_campaign_path.read_text(encoding="utf-8").replace("entries = 1000", "entries = 1000\nelection_ms = 2000")
    )
    slow_durations_s = [campaign.duration_s for campaign in sample_campaigns(read_campaign(raft_campaign_path))]
    assert sum(slow_durations_s) > 1.5 * sum(default_durations_s)
