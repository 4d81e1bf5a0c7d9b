"""A [network] whose delays vary: they follow the stated distribution, and overtake each other only if it says so."""

import math
from itertools import pairwise
from statistics import NormalDist

import brownout
import pytest
from brownout.config.campaign.network import Network
from brownout.history.folder import load_history
from brownout.on_gateway.links.rules import RuleBook
from sim_runner import parse_campaign_text, run_on_sim

# Board 1 sends its time on each tick, and board 2 reports its own on arrival.
PROTOCOL = """
MESSAGES = ((200, "probe_sent", "at_ms:u"),)
EVENTS = ((200, "probe_arrived", "sent_ms:u"),)
class Probe:
    kinds, operations = (200,), ()
    def __init__(self, node, stored):
        self.node = node
    def on_tick(self):
        if self.node.board == 1:
            self.node.send(2, 200, (self.node.now_ms,))
    def on_message(self, source, kind, fields):
        self.node.emit(200, fields)
PROTOCOL = Probe
"""
CAMPAIGN = """
campaign = {{ name = "probe", duration_s = 8, boards = 2, protocols = ["probe.py"] }}
timing = {{ tick_ms = 20 }}
network = {{ delay_ms = 400, jitter_ms = {jitter_ms}, distribution = "{name}", overtaking = {overtaking} }}
"""
# Name -> (jitter_ms, the share of the delays up to so many ms)
DISTRIBUTIONS = {
    "uniform": (600, lambda ms: min(1, max(0, (ms - 400) / 600))),
    "exponential": (300, lambda ms: max(0, 1 - math.exp(-(ms - 400) / 300))),
    "normal": (130, NormalDist(400, 130).cdf),
}


def make_campaign(folder, name, overtaking="true"):
    (folder / "probe.py").write_text(PROTOCOL)
    text = CAMPAIGN.format(name=name, jitter_ms=DISTRIBUTIONS[name][0], overtaking=overtaking)
    return parse_campaign_text(text, str(folder / "c.toml"))


def measure_distance(delays_ms, name):
    """Kolmogorov and Smirnov's, from the stated distribution."""
    assert len(delays_ms) > 200
    shares = map(DISTRIBUTIONS[name][1], sorted(delays_ms))
    return max(abs(share - (index + 0.5) / len(delays_ms)) for index, share in enumerate(shares))


def list_delays_ms(history):
    """Of the messages that left early enough for all to arrive."""
    run = brownout.Run(history)
    zero_ns, arrivals = run.times.happened_ns(run.last_boot("b1").start), run.of("probe_arrived")
    first_ms = min(event.fields["sent_ms"] for event in arrivals)
    return [
        (run.times.happened_ns(event) - zero_ns) / 1e6 - event.fields["sent_ms"]
        for event in arrivals
        if event.fields["sent_ms"] < first_ms + 6500
    ]


def count_overtakings(history):
    sent_ms = [event.fields["sent_ms"] for event in brownout.Run(history).of("probe_arrived")]
    return sum(later < earlier for earlier, later in pairwise(sent_ms))


@pytest.mark.parametrize("name", DISTRIBUTIONS)
def test_simulated_delays_follow_the_distribution(tmp_path, name):
    history = run_on_sim(make_campaign(tmp_path, name)).history
    assert measure_distance(list_delays_ms(history), name) < 0.1
    assert count_overtakings(history) > 50


def test_messages_keep_their_order_by_default(tmp_path):
    assert count_overtakings(run_on_sim(make_campaign(tmp_path, "exponential", "false")).history) == 0


@pytest.mark.parametrize("name", DISTRIBUTIONS)
def test_rules_of_a_proxy_draw_the_same_distribution(name):
    network, rules = Network(delay_ms=400, jitter_ms=DISTRIBUTIONS[name][0], distribution=name), RuleBook("ab", {})
    rules.apply(rules.parse_rules(rule.to_json() for rule in network.link_rules("ab")))
    delays_ms = [1000 * rules.evaluate_message("a", "b", b"", 0, 0.0).delay_s for _ in range(2000)]
    assert measure_distance(delays_ms, name) < 0.04


@pytest.mark.long
@pytest.mark.system
@pytest.mark.parametrize("overtaking", ["true", "false"])
def test_delays_on_virtual_boards(tmp_path, overtaking):
    result = brownout.run(make_campaign(tmp_path, "exponential", overtaking), brownout.load_rig("virtual"), 1, tmp_path)
    history = load_history(result.folder)
    if overtaking == "true":
        assert measure_distance(list_delays_ms(history), "exponential") < 0.2  # a busy machine adds to each delay
    assert (count_overtakings(history) > 0) == (overtaking == "true")
