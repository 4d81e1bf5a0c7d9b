"""A rule fails only if it was seen to fail when it was due, whichever check asks."""

from itertools import groupby
from random import Random

import pytest
from brownout.checkers.time_limits import Outcome, Spell, judge_spells
from cluster_script import COLOUR, ROLES, ClusterScript

RESULTS = {"+": True, "-": False, "?": None}


def test_judge_agrees_with_a_model_of_single_ticks():
    for seed in range(500):
        random = Random(seed)
        ticks, limit = "".join(random.choice("++-?") * random.randint(1, 6) for _ in range(4)), random.randint(1, 8)
        spells = []
        for tick, group in groupby(ticks):
            start = spells[-1].until_ns if spells else 0
            spells.append(Spell(start, start + len([*group]), RESULTS[tick]))
        due = ticks[limit:]
        for may_relapse, fails in ((False, "-" in due), (True, due[:1] == "-" or "-" * (limit + 1) in due)):
            expected = Outcome.HELD if due.count("+") >= due.count("?") else Outcome.UNSEEN
            expected = Outcome.FAILED if fails else expected
            ruling = judge_spells(spells, (0, len(ticks)), limit, may_relapse=may_relapse)
            assert ruling.outcome is (expected if due else Outcome.NOT_DUE), seed


@pytest.mark.parametrize(
    ("gap", "keeps_printing", "verdict"),
    [
        ((1, 2), True, "invalid"),
        ((16, 18), True, "invalid"),
        ((16, 27), True, "unknown"),
        ((1, 2), False, "invalid"),
        ((13, 14), False, "unknown"),
    ],
)
def test_gap_in_a_console_excuses_leaders_and_states_alike(gap, keeps_printing, verdict):
    """b2 takes the lead and another colour in a split, and keeps both. They are due at 17 s."""
    script = ClusterScript(board_count=2, state=COLOUR, **ROLES).split(4, 12, "b1", "b2")
    script.say(0, "b1", "leading", "colour red").say(0, "b2", "following", "colour red")
    for at_s in range(6, 30 if keeps_printing else 7):
        if not gap[0] <= at_s <= gap[1]:
            script.say(at_s, "b2", "leading", "colour blue")
    script.add_fault("unplug", *gap, ["b2"])
    assert [script.judge(name)[0] for name in ("agreement", "one leader")] == [verdict, verdict]
