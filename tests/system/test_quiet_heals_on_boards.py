"""In real time too, a catch-up is the protocol's own delay, and a protocol that never repairs is invalid."""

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
