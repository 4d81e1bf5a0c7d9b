"""A failure's story says what kind it is, and its steps prove it: for published bugs, and for broken operations."""

import pytest
from broken_operations import ANSWERS_WRONGLY, DOES_NOTHING, REFUSES, REFUSES_BUT_ACTS, Case, run_case
from brownout.subjects.protocols.published_bugs import PROOF_FILE, list_published_bugs, write_protocol
from brownout_node.core.gossip import Gossip
from sim_runner import find_check, parse_campaign_text, run_on_sim
from true_stories import require_true_story

# The kind of the first violation in the proof of a bug, and whether any check finds lost data.
KINDS = {
    "votes-counted-twice": ("contradiction", False),
    "acknowledges-own-tail": ("crash", False),
    "older-snapshot-installed": ("late", False),
    "locks-outlive-coordinator": ("refusal", False),
}


@pytest.mark.repeats(keep=9)
@pytest.mark.rest
@pytest.mark.parametrize("bug", list_published_bugs(), ids=lambda bug: bug.name)
def test_story_of_a_published_bug(tmp_path, bug):
    write_protocol(bug, tmp_path, has_invariants=False)
    run = run_on_sim(tmp_path / PROOF_FILE, traced=False)
    story = require_true_story(run.document, run.history)
    if bug.name in KINDS:
        assert (story.kind, bool(story.losing_checks)) == KINDS[bug.name]


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("defect", [DOES_NOTHING, ANSWERS_WRONGLY, REFUSES, REFUSES_BUT_ACTS])
@pytest.mark.parametrize("operation", ["put", "get", "cas"])
def test_story_of_a_broken_operation(operation, defect):
    run = run_case(Case("vote", operation, defect, "one"))
    assert require_true_story(run.document, run.history) is not None


LATE_CAMPAIGN = """
fault = [{ kind = "split", groups = [["b1", "b2"], ["b3"]], at_s = 1, for_s = 4.5 }]
[campaign]
name = "slow"
duration_s = 6
voters = 3
protocols = ["gossip"]
[workload]
rumours_per_s = 3
quiet_heals = 0
[checks]
converge_within_s = 3
"""


def test_board_that_is_only_late_has_lost_nothing(monkeypatch):
    start = Gossip.__init__

    def start_slowly(gossip, node, stored):
        node.config.sync_period_ms *= 30
        node.config.catch_up_early = 0
        start(gossip, node, stored)

    monkeypatch.setattr(Gossip, "__init__", start_slowly)
    run = run_on_sim(parse_campaign_text(LATE_CAMPAIGN))
    story = require_true_story(run.document, run.history)
    assert (story.kind, story.board, story.losing_checks) == ("late", "b3", [])
    assert story.steps[-1].text == "missed the limit of 3 s (converge_within_s)" and story.at_s >= 5.5 + 3
    assert find_check(run, "durability")["kind"] == "late"
    assert story.when.startswith("the limit began right after f01 split")
