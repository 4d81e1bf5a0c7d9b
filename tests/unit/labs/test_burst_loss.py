"""Losses that last: which messages they take, and that they let single boards lock what others do not know."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from random import Random

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.labs.simulated.burst_loss import BurstLoss
from brownout.labs.simulated.runs import simulate
from brownout.on_gateway.links.rules import leading_message_integers, read_kind_and_height
from brownout.protocols.registry import MESSAGES
from brownout.search.swarm import draw_swarm_run
from brownout.search.themes import DISPUTES_THEME, choose_theme
from brownout_node.core import codec, schema
from hypothesis import given
from hypothesis import strategies as st

BOARDS = ("b1", "b2", "b3")
READ_HEADER = partial(read_kind_and_height, messages=MESSAGES)


def encode_message(kind, *fields, sequence=1):
    return codec.encode_message(7, 1, 1, sequence, kind, fields)


def encode_prevote(height, round, sequence=1):
    return encode_message(schema.PREVOTE, height, round, b"12345678", sequence=sequence)


@given(st.integers(0, 2**32), st.integers(0, 2**32), st.integers(0, 2**16))
def test_leading_numbers_are_read_from_message(height, round, sequence):
    assert leading_message_integers(encode_prevote(height, round, sequence), 3) == (schema.PREVOTE, height, round)
    # no more of them follow
    assert leading_message_integers(encode_prevote(height, round, sequence), 9) == (schema.PREVOTE, height, round)
    assert leading_message_integers(b"\xff", 3) == ()


def test_burst_drops_retransmissions_per_round():
    burst_loss = BurstLoss({"prevote": 50.0}, 0.0, 100.0, BOARDS, 1, READ_HEADER)
    lost_rounds = [round for round in range(100) if burst_loss.should_drop("b1", "b2", encode_prevote(1, round), 1000)]
    assert 30 < len(lost_rounds) < 70
    for round in range(100):
        assert burst_loss.should_drop("b1", "b2", encode_prevote(1, round, 99), 100_000_999) == (round in lost_rounds)
        assert not burst_loss.should_drop("b1", "b2", encode_prevote(1, round, 100), 100_001_000)
    assert not burst_loss.should_drop("b1", "b2", encode_message(schema.PRECOMMIT, 1, 0, None), 0)  # of another kind


def test_muted_voter_still_sends_proposal():
    burst_loss = BurstLoss({}, 100.0, 1.0, BOARDS, 1, READ_HEADER)
    mute_counts = defaultdict(int)
    for height in range(60):
        muted = [source for source in BOARDS if burst_loss.should_drop(source, "b9", encode_prevote(height, 0), 0)]
        assert muted == [
            source for source in BOARDS if burst_loss.should_drop(source, "b8", encode_prevote(height, 0, 2), 10**12)
        ]
        (muted_board,) = muted
        mute_counts[muted_board] += 1
        assert not burst_loss.should_drop(muted_board, "b9", encode_message(schema.PROPOSAL, height, 0, -1, b"x"), 0)
    assert min(mute_counts.values()) > 5


@pytest.mark.rest
def test_dispute_seeds_produce_conflicting_locks():
    rig, campaign, disputed_height_count = load_rig("sim"), load_campaign("split-brain"), 0
    seeds = [seed for seed in range(200) if choose_theme(campaign, seed, Random(seed)).name == DISPUTES_THEME]
    for seed in seeds[:8]:
        variant = draw_swarm_run(campaign, seed)
        run = simulate(plan(variant.campaign, rig, seed), rig, weather=variant.noise)
        assert run.verdict == "valid", run.document
        locked_values = defaultdict(set)
        for event in run.history.events:
            if event.kind == "precommitted" and event.fields["value_id"] is not None:
                locked_values[event.fields["height"]].add(event.fields["value_id"])
        disputed_height_count += sum(len(values) > 1 for values in locked_values.values())
    assert disputed_height_count >= 5  # single losses by pair come to less than one in ten runs


def test_some_dispute_seeds_delay_votes_past_the_timeouts():
    campaign = load_campaign("demo")
    seeds = [seed for seed in range(400) if choose_theme(campaign, seed, Random(seed)).name == DISPUTES_THEME]
    noises = [draw_swarm_run(campaign, seed).noise for seed in seeds]
    late = [noise for noise in noises if "precommit" in noise.lasting]
    assert len(noises) / 8 < len(late) < len(noises) / 2
    assert all(noise.spell_ms <= 50 and noise.unheard_percent <= 50 for noise in late)
