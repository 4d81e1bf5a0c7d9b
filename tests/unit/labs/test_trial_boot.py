"""The simulator's trial boots name what a restart would lose, and leave the run as it is."""

import pytest
from brownout.labs.simulated import trial_boot
from brownout.labs.simulated.factories import BoardFactories
from brownout.protocols.registry import PROTOCOLS
from brownout_node.core import schema
from brownout_node.core.node import Node
from brownout_node.storage import journal
from sim_runner import find_check, parse_campaign_text, run_on_sim

CAMPAIGN = '[campaign]\nname = "c"\nduration_s = 1\nvoters = 3\nprotocols = {}\n'


@pytest.mark.rest
def test_state_that_is_not_stored_is_invalid_without_a_restart():
    class BrokenNode(Node):
        def persist(self, key, value):
            if self.board != 2 or not schema.JOURNAL_SESSION <= key < schema.JOURNAL_SESSION + schema.MAX_SESSIONS:
                super().persist(key, value)

    campaign = parse_campaign_text(CAMPAIGN.format(["vote"]))
    assert run_on_sim(campaign).verdict == "valid"
    run = run_on_sim(campaign, parts=lambda _config: BoardFactories(node=BrokenNode))
    detail = find_check(run, "examination")["detail"]
    assert detail.startswith("b2 would not keep its state through a restart; vote, sessions, at 1")
    assert detail.endswith("but nothing after a boot from its journal")


@pytest.mark.rest
def test_every_kept_part_can_be_read():
    """A trial passes over a part that it cannot read, so a renamed attribute would go unnoticed."""
    nodes = []

    class NotedNode(Node):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            nodes.append(self)

    for name, parts in trial_boot.KEPT_STATE.items():
        protocols = {"breaker": ["vote"], "byzantine": ["adversary"]}.get(name, []) + [name]
        campaign = parse_campaign_text(CAMPAIGN.format(protocols))
        run_on_sim(campaign, parts=lambda _config: BoardFactories(node=NotedNode), traced=False, examined=False)
        protocol = nodes[-1].protocol(PROTOCOLS[name].acts_as)
        unreadable_parts = []
        for part, read in parts.items():
            try:
                read(protocol)
            except (AttributeError, LookupError, TypeError, ValueError):
                unreadable_parts.append(part)
        assert unreadable_parts == [], name


@pytest.mark.rest
def test_trials_do_not_change_the_run(monkeypatch):
    text = CAMPAIGN.format(["vote"]).replace("duration_s = 1", "duration_s = 3")
    campaign = parse_campaign_text(text + '[bounds]\nlog_entries = 2\n[[fault]]\nkind = "cut"\nat_s = 0.2\nfor_s = 1\n')
    tried = run_on_sim(campaign)
    assert any(event.kind == "caught_up" for event in tried.history.events)
    monkeypatch.setattr(trial_boot, "MAX_TRIED_BOARDS", 0)
    assert run_on_sim(campaign).trace_hash == tried.trace_hash


@pytest.mark.long
def test_torn_write_that_would_count_at_the_boot_after_next_is_invalid(monkeypatch):
    """The board catches up and overwrites the torn records, so only a trial right after its boot can see them."""
    load = "[workload]\nclients = 31\noperations_per_s = 300\nkeys = 16\n"
    delay = '[[fault]]\nkind = "delay"\nselect = "all"\nms = 30\nat_s = 0.1\nfor_s = 0.8\n'
    cut = '[[fault]]\nkind = "cut_mid_write"\nselect = "all"\noperation = {}\nat_s = 0.5\nfor_s = 0.1\n'
    # The cut has to hit a later page of a decision. Which write that is depends on the timing of the vote.
    campaigns = [parse_campaign_text(CAMPAIGN.format(["vote"]) + load + delay + cut.format(nth)) for nth in range(1, 7)]
    walk_records = journal.Journal._walk_records

    def walk_past_beginnings(self, sequence):
        return (record for record in walk_records(self, sequence) if record[0] != journal._BEGIN)

    def shows_loss(campaign):
        return "would not keep its state through a restart" in find_check(run_on_sim(campaign), "examination")["detail"]

    with monkeypatch.context() as patch:
        patch.setattr(journal.Journal, "_walk_records", walk_past_beginnings)
        campaign = next(filter(shows_loss, campaigns))
    assert run_on_sim(campaign).verdict == "valid"


def test_protocol_that_another_replaces_is_not_tried():
    assert run_on_sim(parse_campaign_text(CAMPAIGN.format(["vote", "stake"]))).verdict == "valid"
