"""If only a leader serves, refusals by the other boards show no stall while nobody asks the leader."""

from random import Random

import pytest
from brownout import read_campaign
from sim_runner import run_on_sim

LIMIT_S = 4
PROTOCOL = """
from . import schema

OPERATIONS = ((200, "token", {{"value": None}}),)


class Leader:
    kinds, operations = (), (200,)

    def __init__(self, node, stored):
        self.node = node

    def on_tick(self):
        pass

    def on_command(self, client, request, operation, key, value, expected):
        now_ms = self.node.now_ms
        is_leading = self.node.board == 1 and not (1000 < now_ms < {back_ms} or 9500 < now_ms < 10500)
        self.node.reply(client, request, schema.OK if is_leading else schema.REFUSED, None, 0)


PROTOCOL = Leader
"""


def judge_progress(folder, stall_s, requests, faults=""):
    """The leader stalls at about 1 s, and briefly at 10 s. requests: when which board is asked."""
    (folder / "leader.py").write_text(PROTOCOL.format(back_ms=1000 + round(1000 * stall_s)))
    text = '[campaign]\nname = "leader"\nduration_s = 12\nvoters = 3\nprotocols = ["leader.py"]\n'
    text += f"{faults}[checks]\nprogress_within_s = {LIMIT_S}\n"
    for at_s, board in sorted([(0.1, "b1"), *requests, (11.5, "b1")]):
        text += f'[[operation]]\nat_s = {at_s}\nboards = ["{board}"]\noperation = "token"\nkey = "k"\n'
    (folder / "leader.toml").write_text(text)
    return next(check for check in run_on_sim(read_campaign(folder / "leader.toml")).found if check.name == "majority")


@pytest.mark.parametrize("seed", range(6))
def test_leader_that_was_back_in_time_is_not_accused(tmp_path, seed):
    random = Random(seed)
    stall_s = random.uniform(0.6, 0.9 * LIMIT_S)
    requests = [(1.2, "b1"), (round(0.7 + stall_s, 2), "b1")]
    requests += [(round(random.uniform(1.3, 11), 2), board) for board in ("b2", "b3") for _ in range(6)]
    assert judge_progress(tmp_path, stall_s, requests).verdict != "invalid"


def test_refusals_after_the_quorum_has_broken_up_do_not_count(tmp_path):
    split = '[[fault]]\nkind = "split"\ngroups = [["b1"], ["b2"], ["b3"]]\nat_s = 6\nfor_s = 3\n'
    requests = [(1.2, "b1"), (4, "b2"), (5, "b3"), (9.8, "b1"), (9.8, "b2"), (9.8, "b3")]
    assert judge_progress(tmp_path, 1, requests, split).verdict != "invalid"


def test_refusals_by_all_boards_past_the_limit_are_a_stall(tmp_path):
    requests = [(at_s + 0.2, board) for at_s in range(1, 11) for board in ("b1", "b2", "b3")]
    assert judge_progress(tmp_path, LIMIT_S + 2, requests).verdict == "invalid"
