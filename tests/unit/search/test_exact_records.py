"""What lets a campaign be the exact record of a run: [chance], late copies, idle faults and `until_served`."""

import json
from dataclasses import replace

import pytest
from brownout import load_campaign, plan, simulate
from brownout.config.campaign.toml_format import format_campaign
from brownout.labs.simulated.factories import BoardFactories
from brownout.protocols.registry import MESSAGE_IDS
from brownout.search.seed_runs import plan_seed
from brownout.search.shrink.failure_oracle import FailureOracle
from brownout.search.shrink.shrink import _measure_size
from brownout.shrinking.explicit import FailedRun, make_exact_campaign
from brownout_node.core import codec
from brownout_node.core.node import Node
from sim_runner import SIM_RIG, find_check, parse_campaign_text, run_on_sim
from thoroughness import quick_or_long

HEAD = '[campaign]\nname = "record"\nduration_s = 1.5\nvoters = 3\nprotocols = ["vote"]\n'
ONE_PUT = '[[operation]]\nat_s = 0.2\noperation = "put"\nkey = "k0"\n'


def make_fault(kind, extra=""):
    return f'[[fault]]\nkind = "{kind}"\nat_s = 0.1\nfor_s = 0.3\nfrom = ["b1"]\nto = ["b2"]\n{extra}\n'


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("name", ["split-brain", "broker-loss"])
def test_exact_campaign_repeats_a_themed_run_with_any_seed(name):
    noisy_count = 0
    for seed in range(1, quick_or_long(6, 60)):
        run_plan, noise = plan_seed(load_campaign(name), SIM_RIG, seed)
        original = simulate(run_plan, SIM_RIG, weather=noise, checked=False)
        run = FailedRun(json.loads(json.dumps(run_plan.to_document())), noise, original.history, ())
        exact = parse_campaign_text(format_campaign(make_exact_campaign(run, run_plan)))
        assert simulate(plan(exact, SIM_RIG, 999), SIM_RIG, checked=False).trace_hash == original.trace_hash, seed
        noisy_count += not noise.is_disabled
    assert noisy_count


def test_late_copy_arrives_after_its_fault_although_the_original_was_dropped():
    def list_arrivals_ms(faults):
        arrivals_ms = []

        class ListeningNode(Node):
            def receive(self, source, data, now_ms):
                if (source, self.board) == (1, 2) and codec.decode_message(data)[4] == MESSAGE_IDS["precommit"]:
                    arrivals_ms.append(now_ms)
                super().receive(source, data, now_ms)

        campaign = parse_campaign_text(HEAD + ONE_PUT + faults)
        run_on_sim(campaign, parts=lambda _config: BoardFactories(node=ListeningNode), examined=False)
        return [at_ms for at_ms in arrivals_ms if at_ms < 1400]

    first_ms, *_others = list_arrivals_ms("")
    assert list_arrivals_ms(make_fault("drop")) == []
    copies_ms = list_arrivals_ms(make_fault("drop") + make_fault("duplicate", "late_ms = 700"))
    assert copies_ms[0] == pytest.approx(first_ms + 700, abs=1)


def test_idle_fault_leaves_a_run_open_unless_the_campaign_allows_it():
    campaign = parse_campaign_text(HEAD + make_fault("drop", 'kinds = ["state_page"]'))
    assert find_check(run_on_sim(campaign), "faults")["verdict"] == "unknown"
    allowed = find_check(
        run_on_sim(replace(campaign, checks=replace(campaign.checks, allow_idle_faults=True))), "faults"
    )
    assert allowed["verdict"] == "valid"
    assert "found nothing to act on" in allowed["detail"]


def test_clients_go_on_after_a_script_until_they_are_served():
    def describe_end(workload):
        history = run_on_sim(parse_campaign_text(HEAD + workload + ONE_PUT), examined=False).history
        healed_ns = history.manifest["healed_ns"]
        puts = [one.status for one in history.operations if one.operation == "put" and one.invoked_ns >= healed_ns]
        return puts[:1], history.manifest["ended_ns"] - healed_ns < 2e9

    assert describe_end("") == ([], False)
    assert describe_end("[workload]\nuntil_served = true\n") == (["ok"], True)


def test_size_of_a_record_counts_the_operations_of_its_random_load():
    campaign = parse_campaign_text(HEAD + "[chance]\nseed = 3\n")
    size = _measure_size(FailureOracle(SIM_RIG, "voting", [3]), campaign, 3)
    assert size["operations"] == len(run_on_sim(campaign).history.operations) > 0
