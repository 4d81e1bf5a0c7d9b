"""What themes do to boards: within the time that a run has for faults, and in the order that makes them worth it."""

from random import Random

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.rig.file import load_rig
from brownout.search import fault_patterns, themes
from brownout.search.one_seed import try_seed
from brownout.search.swarm import draw_swarm_run

pytestmark = pytest.mark.rest

BOARD_NAMES = ("b1", "b2", "b3")
PATTERNS = {
    "merges": fault_patterns.merge_faults,
    "torn steps": fault_patterns.torn_step_faults,
}


@pytest.mark.parametrize("name", PATTERNS)
def test_pattern_faults_end_within_fault_window(name: str) -> None:
    for seed in range(200):
        random = Random(seed)
        fault_window_s = random.uniform(1.3, 4.0)
        faults = PATTERNS[name](BOARD_NAMES, fault_window_s, random)
        assert faults
        assert all(0 < fault.at_s < fault.at_s + fault.for_s <= fault_window_s + 0.001 for fault in faults)


@pytest.mark.parametrize("name", ["demo", "mirror"])
def test_correct_firmware_survives_all_themes(name: str) -> None:
    """Also small stores that fill up on both sides of a split, which takes the options of a protocol."""
    campaign, rig = load_campaign(name), load_rig("sim")
    seed_by_theme: dict[str, int] = {}
    for seed in range(40):
        theme = themes.choose_theme(campaign, seed, Random(f"rarities {campaign.name}:{seed}")).name
        if theme in (
            themes.ADVERSARY_THEME,
            themes.TORN_STEPS_THEME,
            themes.MERGES_THEME,
        ):
            seed_by_theme.setdefault(theme, seed)
    assert len(seed_by_theme) == 3
    for seed in seed_by_theme.values():
        assert try_seed(campaign, rig, seed).verdict == "valid"
    row_limits = {draw_swarm_run(campaign, seed).campaign.options.get("mirror", {}).get("rows") for seed in range(40)}
    assert row_limits == ({4, 96} if name == "mirror" else {None})
