"""The quick loop alone finds a bug by each sort of rule, and accuses no sound twin."""

import pytest
from brownout.search.quick import chances, endings
from brownout.search.quick.clients import Request
from brownout.search.quick.search import QuickSearch
from brownout.search.quick.steps import write_campaign
from quick_searches import EVENTS, NOT_STORED, list_failed_checks, search_quickly, write_desk, write_example, write_own
from sim_runner import SIM_RIG
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

STEP_COUNT = 60_000
COPIES_COUNT = ("if not rows:", "if not rows or operation == 200:")
ASKS_ONCE = ("self.node.send(1, ASK, self.waiting[client])\n\n    def observe", "pass\n\n    def observe")
DEAF_AFTER_BOOT = (
    "        if kind == ASK:",
    "        if kind == ANSWER and self.node.boot > 1:\n            return\n        if kind == ASK:",
)
DEAD_AFTER_BOOTS = ("    def _serve(self, client, request, operation, value):\n", """\
    def _serve(self, client, request, operation, value):
        if self.node.boot > 2 and self.done:
            return client, request, schema.BUSY, None
""")  # fmt: skip
ALWAYS = "def always(boards, before):\n    assert boards['b1']['done'] >= before['b1']['done']\n"
REMEMBERING = """\
highest = []
def always(boards, before):
    highest.append(max([boards['b1']['done'], *highest[-1:]]))
    assert boards['b1']['done'] == highest[-1]
"""
EVENTUALLY = """\
def eventually(boards):
    assert 'b1' not in boards or not any(board['waiting'] for board in boards.values())
"""
ACKNOWLEDGED = """\
def check(run):
    results = [one.result for one in run.acknowledged(['desk_next'])]
    assert len(set(results)) == len(results)
"""
# Each case has the model, its operations, the user's check, the bug, and the check that has to find it.
CASES = {
    "always": ("", ("next",), ALWAYS, NOT_STORED, "invariants"),
    "unique": ("unique", ("next",), "", NOT_STORED, "unique"),
    "always with variables": ("", ("next",), REMEMBERING, NOT_STORED, "invariants"),
    "eventually": ("", ("next",), EVENTUALLY, ASKS_ONCE, "eventually"),
    "acknowledged": ("", ("next",), ACKNOWLEDGED, NOT_STORED, "check"),
    "events": ("", ("next",), EVENTS, NOT_STORED, "desk_served"),
    "counter, lost": ("counter", ("add", "read"), "", NOT_STORED, "counter"),
    "counter, twice": ("counter", ("add", "read"), "", COPIES_COUNT, "counter"),
    "mutex": ("mutex", ("acquire", "release"), "", NOT_STORED, "mutex"),
    "a board ignores its clients": ("", ("next",), "", DEAF_AFTER_BOOT, "answers"),
    "an operation dies": ("", ("next",), "", DEAD_AFTER_BOOTS, "liveness"),
}


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("case", CASES)
def test_each_sort_of_rule_finds_its_bug(tmp_path, case):
    model, meanings, check, bug, expected = CASES[case]
    find = search_quickly(write_desk(tmp_path, model, meanings, bug, check=check), STEP_COUNT)
    assert expected in list_failed_checks(find)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("case", CASES)
def test_sound_twin_raises_no_suspicion(tmp_path, case):
    model, meanings, check, _bug, _expected = CASES[case]
    search = QuickSearch(write_desk(tmp_path, model, meanings, check=check), SIM_RIG, 1)
    with search.running():
        assert not any(search.find_suspect() for _rollout in range(quick_or_long(60, 600)))
    assert search.rollouts.rules.left_out == {}


def test_check_that_asks_for_faults_is_left_out_and_accuses_nobody(tmp_path):
    check = """\
def check(run):
    for one in run.history.operations:
        assert one.outcome == 'ok' or run.disturbed(one.board, 0, run.ended_ns)
"""
    search = QuickSearch(write_desk(tmp_path, "", ("next",), check=check), SIM_RIG, 1)
    find = search.run(30_000)
    assert (find.campaign, find.left_out) == (None, {"check.py": "it asks for run.disturbed"})
    assert search.cluster.executed_call_count < 15_000


SLOW_RETRY = ("        if self.node.now_ms % 200 < 50:\n", "        if self.node.random('retry').below(32) == 0:\n")


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [1, 2, 3, 4])
def test_stall_counts_only_if_it_recurs_with_other_random_numbers(tmp_path, monkeypatch, seed):
    """Boards ask again at random, and now and then miss their deadline by chance."""
    campaign = write_desk(tmp_path, "", ("next",), SLOW_RETRY, check=EVENTUALLY)
    with monkeypatch.context() as patch:
        patch.setattr(endings, "FURTHER_TRIES", 0)
        hasty = QuickSearch(campaign, SIM_RIG, seed)
        with hasty.running():
            assert any(hasty.find_suspect() for _rollout in range(1000))

    # The same seed makes the same rollouts, up to that stall.
    search = QuickSearch(campaign, SIM_RIG, seed)
    with search.running():
        assert not any(search.find_suspect() for _rollout in range(hasty.rollouts.moments.rollout_count))


@pytest.mark.parametrize("excluded", ["reset", "duplicate", "hold", "drop", "split"])
def test_rollouts_keep_to_what_the_campaign_assumes(tmp_path, excluded):
    also = ', "split"' if excluded == "drop" else ', "drop"' if excluded == "split" else ""
    campaign = write_own(tmp_path, "every_part", campaign=f'explore_without = ["{excluded}"{also}]')
    seen = list_faults_of_rollouts(campaign)
    assert seen == {"reset", "duplicate", "hold", "loss"} - {"loss" if also else excluded}


def list_faults_of_rollouts(campaign):
    search, seen = QuickSearch(campaign, SIM_RIG, 1), set()
    with search.running():
        for _rollout in range(40):
            assert search.find_suspect() is None
            seen |= list_faults(search.cluster)
    return seen


def list_faults(cluster):
    """Replays the last rollout, and says what has happened to its boards and messages."""
    trail, under_way, seen, arrived, newest = cluster.trail, set(cluster.queue), set(), set(), {}
    cluster.on_step = None
    cluster.begin(cluster.setting)
    for entry in trail:
        if isinstance(entry, int):
            seen.add("reset")
        elif entry is not None and not isinstance(entry, Request):
            index = cluster.past[entry[1]].index(entry)
            if entry in arrived:
                seen.add("duplicate")
            if entry[4] != cluster.now_ms or index < newest.get(entry[:2], 0):
                seen.add("hold")
            arrived.add(entry)
            newest[entry[:2]] = max(index, newest.get(entry[:2], 0))
        cluster.replay([entry])
    is_any_lost = any(letter not in arrived | under_way for past in cluster.past for letter in past)
    return seen | ({"loss"} if is_any_lost else set())


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(1, 7))
def test_older_twin_costs_no_message_where_none_may_be_lost(tmp_path, monkeypatch, seed):
    """Flooding sends nothing again, so any loss shows."""
    monkeypatch.setattr(chances, "STALE_ANSWERS", (1,))
    search = QuickSearch(write_example(tmp_path, "broadcast"), SIM_RIG, seed)
    with search.running():
        assert not any(search.find_suspect() for _rollout in range(300))


def test_steps_only_delay_messages_where_none_may_be_lost(tmp_path):
    search = QuickSearch(write_example(tmp_path, "broadcast"), SIM_RIG, 1)
    cluster, links = search.cluster, []
    with search.running():
        for _rollout in range(40):
            search.find_suspect()
            suspect = endings.Suspect("digests", cluster.trail, tuple(cluster.queue), [cluster.boards])
            cluster.queue.clear()
            links += write_campaign(cluster, suspect).leading.link
    assert links and not any(link.lost_for_ms for link in links)
