"""In real time too, a catch-up is the protocol's own delay, and a protocol that never repairs is invalid."""

import drawn_heals
import pytest
from brownout import load_rig, run
from known_repairs import Repair, find_median, is_within_error
from sim_runner import parse_campaign_text

pytestmark = [pytest.mark.system, pytest.mark.long]
TICK_MS = 50
BUSY_MACHINE_MS = 1000


@pytest.mark.parametrize(("delay_ms", "kind"), [(700, "isolate"), (2000, "cut"), (0, "split")])
def test_catch_up_on_virtual_boards(delay_ms, kind, tmp_path):
    repair = Repair(delay_ms, 5, "around_faults_per_s = 2.5", kind)
    text = repair.format_campaign("quiet_heals = 1", fault_count=3 if delay_ms else 1, tick_ms=TICK_MS)
    result = run(parse_campaign_text(text), load_rig("virtual"), 1, tmp_path)
    assert (result.verdict == "invalid") == (not delay_ms)
    if delay_ms:
        median = find_median(result.document["metrics"]["faults"], "store catch-up")
        print(repair, median)
        assert is_within_error(median, delay_ms - TICK_MS, delay_ms + 2 * TICK_MS + BUSY_MACHINE_MS)


@pytest.mark.parametrize("way", drawn_heals.WAYS)
def test_both_heals_on_virtual_boards(way, tmp_path):
    cut = '[[fault]]\nkind = "cut"\nselect = "one"\nat_s = 1\nfor_s = 2\n'
    campaign = parse_campaign_text(drawn_heals.format_campaign(way, duration_s=4) + cut)
    verdict = run(campaign, load_rig("virtual"), 1, tmp_path).verdict
    assert verdict != ("invalid" if way in (drawn_heals.SOUND, drawn_heals.READINGS) else "valid")
    print(way, verdict)
