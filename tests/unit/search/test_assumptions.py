"""The search goes by a protocol's observed times, and keeps to what its campaign assumes."""

from dataclasses import replace

import pytest
from brownout import plan, read_campaign, simulate
from brownout.cli.explore import list_warnings
from brownout.search.adversary.attack import Attack
from brownout.search.custom_protocols import list_time_options, list_waits_ms
from brownout.search.explore import explore_seeds
from brownout.search.one_seed import try_seed
from brownout.search.seed_runs import UNREPEATED, draw_run_for_rig
from brownout.subjects.protocols.examples import create_example
from sim_runner import SIM_RIG
from small_election import write_election

pytestmark = pytest.mark.rest

HAS_LEADER = """
def eventually(boards, everyone):
    return 2 * len(boards) <= len(everyone) or sum(board["leads"] for board in boards.values()) == 1
"""
MUTE_SOURCE = """
OPTIONS = "pause:700:10:9000 size:50:1:900"


class Mute:
    kinds = operations = ()

    def __init__(self, node, stored):
        self.node, self.since = node, node.now_ms
        self.pause = node.config.options_of("poll", OPTIONS)["pause"]

    def on_tick(self):
        now = self.node.now_ms
        if CONDITION:
            self.since = now

    def observe(self):
        return {"term": 0, "voted": 0}


PROTOCOL = Mute
"""


def search(campaign, seed_count):
    result = explore_seeds(campaign, range(1, seed_count + 1), SIM_RIG, jobs=1, stop_at_first=False)
    assert not result.errors
    return result


def write_mute_protocol(folder, condition="False"):
    write_election(folder)
    (folder / "poll.py").write_text(MUTE_SOURCE.replace("CONDITION", condition), encoding="utf-8")
    return read_campaign(folder / "poll.toml")


@pytest.mark.long
def test_finds_do_not_depend_on_names_or_scale(tmp_path):
    spellings = [{}, {"unused": "keep_ms:600000:1000:3600000"}, {"option": "patience"}, {"scale": 10}]
    counts = [len(search(write_election(tmp_path, **spelling), 10).violations) for spelling in spellings]
    assert 0 < max(counts) <= 2 * min(counts), counts


@pytest.mark.parametrize(
    "condition", ["now >= self.since + self.pause", "now - self.since > self.pause", "self.since < now - self.pause"]
)
def test_waits_are_seen_without_timers(tmp_path, condition):
    campaign = write_mute_protocol(tmp_path, condition)
    assert (list_waits_ms(campaign, {}), list_time_options(campaign, "poll")) == ([700], ["pause"])


def test_finding_names_the_changed_settings(tmp_path):
    (find,) = explore_seeds(write_election(tmp_path), range(6, 30), SIM_RIG, jobs=1).violations
    assert "poll.patience_ms 300 → 60" in find.settings


def test_times_stay_long_beside_slow_links(tmp_path):
    result = search(write_election(tmp_path, is_sound=True, check=HAS_LEADER, more="[network]\ndelay_ms = 30"), 5)
    assert (result.verdict, result.redrawn, result.unknown) == ("valid", 0, [])


def test_settings_that_fail_without_a_fault_are_taken_back(tmp_path):
    campaign = write_election(tmp_path, is_sound=True, check=HAS_LEADER)
    source = campaign.sources["poll.py"].replace("< self.patience // 2", "< self.patience - 200")
    campaign = replace(campaign, sources={**campaign.sources, "poll.py": source})
    result = try_seed(campaign, SIM_RIG, 1)
    assert (result.verdict, result.is_redrawn) == ("valid", True)
    assert draw_run_for_rig(SIM_RIG, campaign, 1).campaign.options["poll"] == {"patience_ms": 300}


@pytest.mark.parametrize(("kind", "key", "size"), [("drift", "ppm", -90000), ("skew", "ms", 40), ("jump", "ms", 40)])
def test_clock_faults_act_in_attacks_and_their_records(tmp_path, kind, key, size):
    fault = f'[[fault]]\nkind = "{kind}"\n{key} = {size}\nat_s = 0.5\n' + "for_s = 2" * (kind != "jump")
    campaign, sizes = write_election(tmp_path, is_sound=True, more=fault), set()
    for seed in range(1, 4):
        attack = Attack(campaign, SIM_RIG, seed)
        attacked = attack.run().history
        repeated = simulate(plan(attack.campaign, SIM_RIG, seed), SIM_RIG, traced=False).history
        assert attacked.manifest["observed"] == repeated.manifest["observed"]
        sizes |= {fault.parameters[key] for fault in attack.campaign.faults if fault.kind == kind}
    assert sizes == {size}


def test_excluded_kinds_are_left_out(tmp_path):
    result = search(write_election(tmp_path, more='explore_without = ["reset", "duplicate"]'), 15)
    assert result.verdict == "valid"
    assert "split" in result.acted and not {"reset", "cut", "duplicate"} & {*result.acted}


def test_protocol_without_messages_is_searched_with_a_warning(tmp_path):
    result = search(replace(write_mute_protocol(tmp_path), explore_without=("reset",)), 10)
    assert "made no fault" in list_warnings(result)[0]


def test_listed_operations_get_verdicts(tmp_path):
    create_example("trickle", tmp_path / "trickle")
    campaign = read_campaign(tmp_path / "trickle" / "trickle.toml")
    assert [try_seed(campaign, SIM_RIG, seed).verdict for seed in (1, 5)] == ["valid", "valid"]


def test_violation_that_does_not_repeat_is_reported(tmp_path):
    (token := tmp_path / "token").touch()
    check = f"import os\ndef always(boards):\n if os.path.exists(p := {str(token)!r}): os.remove(p); assert 0, 'once'"
    result = try_seed(write_election(tmp_path, check=check), SIM_RIG, 3)
    assert (result.verdict, result.unknown) == ("unknown", (UNREPEATED,)) and result.detail.endswith("once")
