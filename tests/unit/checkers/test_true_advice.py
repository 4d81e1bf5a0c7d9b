"""Advice is given only where it helps. Each test follows the advice, or sees that following it would not help."""

import json
import re
from pathlib import Path

import brownout
import pytest
from brownout.history.finding_kinds import Remedy
from sim_runner import find_check, parse_campaign_text, run_on_sim

pytestmark = pytest.mark.rest

FOLDER = Path(__file__).with_name("advised")


def run_own_protocol(folder, name, text, **constants):
    source = (FOLDER / f"{name}.py").read_text(encoding="utf-8")
    for constant, value in constants.items():
        source = re.sub(rf"(?m)^{constant} = .*", f"{constant} = {value!r}", source)
    (folder / f"{name}.py").write_text(source, encoding="utf-8")
    (folder / "campaign.toml").write_text(text, encoding="utf-8")
    return run_on_sim(brownout.read_campaign(folder / "campaign.toml"))


def check_faults(tables, seed=1, duration_s=8):
    text = f'campaign = {{ name = "reset", duration_s = {duration_s}, voters = 3 }}\n{tables}'
    return find_check(run_on_sim(parse_campaign_text(text), seed), "faults")


def test_random_faults_that_overlap_are_to_be_spaced():
    nemesis = 'nemesis = {{ kinds = ["cut", "reset"], every_s = {}, for_s = [3, 4] }}'.format
    assert check_faults(nemesis([0.5, 1]), seed=3)["remedy"] == Remedy.SEPARATE_FAULTS
    spaced = check_faults(nemesis([4.5, 5]), seed=3, duration_s=20)
    assert spaced["verdict"] == "valid" and spaced["metrics"]["proven"] >= 3


@pytest.mark.parametrize("keys", ['kind = "reset"', 'kind = "pause", for_s = 0.5'])
def test_fault_on_a_board_that_is_off_is_to_begin_later(keys):
    cut = '{ kind = "cut", select = ["b1"], at_s = 0.5, for_s = 1.5 }'
    early, late = (f'fault = [{cut}, {{ {keys}, select = ["b1"], at_s = {at_s} }}]' for at_s in (1, 3))
    assert check_faults(early, duration_s=4)["remedy"] == Remedy.SEPARATE_FAULTS
    assert check_faults(late, duration_s=4)["verdict"] == "valid"


def test_fault_that_meets_no_message_is_to_last_longer_or_get_load():
    def drop(for_s, rate):
        fault = f'fault = [{{ kind = "drop", kinds = ["proposal"], at_s = 1, for_s = {for_s} }}]'
        return check_faults(f"{fault}\nworkload = {{ operations_per_s = {rate}, quiet_heals = 0 }}", duration_s=4)

    assert drop(0.05, 2)["remedy"] == Remedy.LONGER_FAULT
    assert drop(2.5, 2)["verdict"] == drop(0.05, 100)["verdict"] == "valid"


@pytest.mark.parametrize(("stalls_until_ms", "stalls_on_ms", "is_advised"), [
    (60_000, 0, True),
    (4000, 0, False),  # it works again without b3
    (60_000, 4000, False),  # it needs too long after that board's return
])  # fmt: skip
def test_weaker_promise_is_advised_only_for_work_that_resumes_with_the_board(
    tmp_path, stalls_until_ms, stalls_on_ms, is_advised
):
    def run(needs):
        text = f"""
            campaign = {{ name = "c", duration_s = 14, voters = 3, protocols = ["waiter.py"] }}
            workload = {{ mix = {{ put = 1, get = 1 }} }}
            checks = {{ progress_within_s = 2, progress_needs = "{needs}" }}
            fault = [{{ kind = "cut", select = ["b3"], at_s = 1, for_s = 7 }}]
        """
        return run_own_protocol(tmp_path, "waiter", text, STALLS_UNTIL_MS=stalls_until_ms, STALLS_ON_MS=stalls_on_ms)

    check = find_check(run("majority"), "majority")
    assert check["verdict"] == "invalid" and ("progress_needs = " in json.dumps(check)) == is_advised
    if stalls_until_ms > 7000:
        assert (run("all").verdict != "invalid") == is_advised


@pytest.mark.parametrize(("writes_s", "wipes_s", "lost_count"), [
    ((0.5, 1.5), (3, 7), 0),
    ((0.5, 1.5), (3, 3), 1),
    ((0.5, 5), (3, 3), 1),
])  # fmt: skip
def test_overwritten_write_is_not_lost(writes_s, wipes_s, lost_count):
    write = '{{ at_s = {0}, operation = "write", key = "k", value = "v{0}", boards = ["b1"] }}'.format
    wipes = (f'{{ kind = "wipe", select = ["b{number}"], at_s = {at_s} }}' for number, at_s in enumerate(wipes_s, 1))
    campaign = parse_campaign_text(f"""
        campaign = {{ name = "c", duration_s = 12, voters = 2, protocols = ["membership", "gossip"] }}
        checks = {{ operations_at_least = 1 }}
        operation = [{", ".join(map(write, writes_s))}]
        fault = [{", ".join(wipes)}]
    """)
    check = find_check(run_on_sim(campaign), "durability")
    assert check["verdict"] == "valid" and check["metrics"].get("lost_with_journals", 0) == lost_count


@pytest.mark.parametrize(("constants", "verdict"), [
    ({}, "valid"),
    ({"REPORTS_AT_BOOT": False}, "valid"),
    ({"STORES": False}, "invalid"),
])  # fmt: skip
def test_forgotten_holds_is_told_from_a_forgotten_update(tmp_path, constants, verdict):
    request = '{{ at_s = {}, operation = "raise", key = "k", boards = ["b1"] }}'.format
    text = f"""
        campaign = {{ name = "c", duration_s = 7, voters = 3, protocols = ["notch.py"] }}
        checks = {{ converge_within_s = 2, operations_at_least = 0 }}
        operation = [{request(0.5)}, {request(6)}]
        fault = [{{ kind = "reset", select = ["b3"], at_s = 1 }}, {{ kind = "reset", select = ["b3"], at_s = 2 }}]
    """
    assert find_check(run_own_protocol(tmp_path, "notch", text, **constants), "digests")["verdict"] == verdict
