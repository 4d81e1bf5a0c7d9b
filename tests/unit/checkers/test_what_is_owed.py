"""A fault excuses only what it touches: a harm is found whenever it is done, however the run is cut, and at once."""

from __future__ import annotations

import itertools
import re
from functools import partial
from random import Random

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.analysis.timeline.link_faults import HOST
from brownout.config.campaign.record_size import can_judge_in_pieces
from brownout.history.folder import load_history, read_manifest_and_plan
from brownout.labs.simulated.factories import BoardFactories
from brownout.verdicts import check_history
from brownout.verdicts.streaming.stored import judge_in_pieces
from brownout_node.core import schema
from brownout_node.core.node import Node
from long_campaigns import cut_at_random, look_out, record_run
from sim_runner import find_check, parse_campaign_text, run_on_sim
from timed_harms import all_timed_cases, make_factories, run_timed_case, write_campaign

# A pattern of cases -> why no client could tell them from sound firmware.
INDISTINGUISHABLE = {
    "sampling-chosen-stale-answer-other-down": "a chosen value never changes, and a board may take long to learn it",
    "commit-transfer-refusal-other-down": "a coordinator's slots may all wait for the board that is down",
    "work-post-silence-.*": "a post takes seconds, in which its client asks the other boards too",
    "work-post-refusal-(rebooted|long-run)": "enough posts were waiting to fill half a queue",
    "sampling-choose-silence-other-down": "one key is decided, and the board tells it to no client until late",
    "sampling-deafness-other-down": "a poll among four boards needs them all, so sound ones decide nothing either",
    "sampling-deafness-long-run": "all keys were decided before the harm began, so the board has nothing left to hear",
}
CASES = {str(case): case for case in all_timed_cases()}
QUICK_CASES = (
    "membership-keeps-dead-other-down",
    "membership-suspects-often-between",
    "membership-revives-absent-other-down",
    "gossip-deafness-other-down",
    "gossip-write-silence-other-down",
    "mirror-deafness-rebooted",
    "mirror-remove-lost-deletion-rebooted",
    "mirror-count-stale-answer-long-run",
    "byzantine-bget-silence-rebooted",
    "mirror-assign-lost-write-between",
    "vote-put-refusal-other-down",
    "commit-balance-refusal-other-down",
    "commit-deafness-between",
)
CUT_CASES = [name for name in CASES if re.fullmatch(r"(membership|gossip|vote)-.*long-run", name)]
QUICK_CUT_CASES = ("membership-keeps-dead-long-run", "gossip-read-stale-answer-long-run", "gossip-deafness-long-run")


def mark_long(names, quick_names, quick_marks=()):
    return [pytest.param(name, marks=quick_marks if name in quick_names else pytest.mark.long) for name in names]


def find_violations(document):
    return {check["name"] for check in document["checks"] if check["verdict"] == "invalid"}


def test_grid_has_the_cases_that_are_named_here():
    assert {*QUICK_CASES, *QUICK_CUT_CASES} <= CASES.keys()
    assert all(any(re.fullmatch(pattern, name) for name in CASES) for pattern in INDISTINGUISHABLE)


@pytest.mark.repeats(keep=2)
@pytest.mark.rest
@pytest.mark.parametrize("name", mark_long(CASES, QUICK_CASES))
def test_harm_is_invalid_whenever_it_is_done(name):
    is_excused = any(re.fullmatch(pattern, name) for pattern in INDISTINGUISHABLE)
    assert run_timed_case(CASES[name]).verdict == ("valid" if is_excused else "invalid")


@pytest.mark.long
@pytest.mark.parametrize("text", sorted({write_campaign(case) for case in CASES.values()}), ids=lambda _text: "grid")
def test_campaign_of_the_grid_is_valid_without_its_harm(text):
    assert run_on_sim(parse_campaign_text(text), traced=False).verdict == "valid"


@pytest.mark.parametrize("name", mark_long(CUT_CASES, QUICK_CUT_CASES, pytest.mark.rest))
@pytest.mark.repeats(keep=1)
def test_harm_is_found_in_pieces_and_announced(name, tmp_path):
    case = CASES[name]
    folder = record_run(write_campaign(case), 1, tmp_path, factories=partial(make_factories, case))
    # Chance alone may leave a run nearly whole, so every fifth step cuts too.
    is_drawn, steps = cut_at_random(name), itertools.count(1)
    whole = check_history(load_history(folder))
    pieced = judge_in_pieces(folder, should_cut=lambda *piece: next(steps) % 5 == 0 or is_drawn(*piece))
    assert pieced["pieces"] > 2
    assert find_violations(pieced) == find_violations(whole) != set()
    first = next(entry for entry in look_out(folder) if entry["type"] == "violation")
    assert first["check"] in find_violations(whole)
    assert first["found_s"] - whole["first"]["at_s"] < 10


class ForgetfulNode(Node):
    """Drops its gossip store after 130 s, as if all keys had been deleted."""

    def tick(self, now_ms):
        super().tick(now_ms)
        gossip = self.protocol("gossip")
        for key in sorted(gossip.items) if 130_000 < now_ms < 132_000 else ():
            gossip._purge_key(key)


@pytest.mark.long
def test_long_run_reads_the_keys_that_it_left_alone(tmp_path):
    text = '[campaign]\nname = "kept"\nduration_s = 220\nvoters = 2\nprotocols = ["gossip"]\n'
    text += "[workload]\nrumours_per_s = 0.3\n[timing]\ntick_ms = 50\n"
    folder = record_run(text, 1, tmp_path, factories=lambda _config: BoardFactories(node=ForgetfulNode))
    kept = [operation for operation in load_history(folder).operations if operation.key.startswith("kept")]
    assert [operation.operation for operation in kept[:5]] == ["write", "write", "delete", "read", "read"]
    document = judge_in_pieces(folder, should_cut=lambda _window, share: share > 0.1)
    durability = next(check for check in document["checks"] if check["name"] == "durability")
    assert any(entry.get("operation") == "read" and entry["key"] == "kept" for entry in durability["evidence"])


def test_deletion_that_was_not_stored_is_invalid():
    class BrokenNode(Node):
        def persist(self, key, value):
            if not getattr(self, "is_deleting", False) or not schema.JOURNAL_ITEM <= key < schema.JOURNAL_ITEM + 96:
                super().persist(key, value)

        def command(self, client, request, operation, *arguments):
            self.is_deleting = operation == schema.DELETE
            super().command(client, request, operation, *arguments)
            self.is_deleting = False

    text = """
    operation = [
        { at_s = 0.5, operation = "write", key = "gone", value = "secret", boards = ["b2"] },
        { at_s = 2.5, operation = "delete", key = "gone", boards = ["b1"] },
    ]
    fault = [
        { kind = "split", groups = [["b1"], ["b2", "b3"]], at_s = 1.5, for_s = 4 },
        { kind = "cycle", select = ["b1"], at_s = 3 },
    ]
    campaign = { name = "lost-delete", duration_s = 6, voters = 3, protocols = ["gossip"] }
    checks = { operations_at_least = 1 }
    """
    assert run_on_sim(parse_campaign_text(text)).verdict == "valid"
    run = run_on_sim(parse_campaign_text(text), parts=lambda _config: BoardFactories(node=BrokenNode))
    assert "with 'secret', although it had stored its deletion" in find_check(run, "durability")["detail"]


def test_store_that_once_held_many_keys_is_not_full():
    class BrokenNode(Node):
        keys = frozenset()

        def command(self, client, request, operation, key, *arguments):
            self.keys |= {key}
            if operation == schema.WRITE and key == "last" and len(self.keys) > self.config.store_keys:
                self.reply(client, request, schema.FULL, None, 0)
            else:
                super().command(client, request, operation, key, *arguments)

    steps = [(index / 10, name, f"k{index}") for index in range(8) for name in ("write", "delete")]
    text = '[campaign]\nname = "c"\nduration_s = 12\nvoters = 2\nprotocols = ["gossip"]\n[bounds]\nstore_keys = 8\n'
    for at_s, name, key in (*steps, (11, "write", "last")):
        text += f'[[operation]]\nat_s = {at_s}\noperation = "{name}"\nkey = "{key}"\nboards = ["b1"]\n'
    assert run_on_sim(parse_campaign_text(text)).verdict == "valid"
    run = run_on_sim(parse_campaign_text(text), parts=lambda _config: BoardFactories(node=BrokenNode))
    assert "answered write of 'last' with full" in find_check(run, "answers")["detail"]


@pytest.mark.rest
@pytest.mark.parametrize("protocol", ["vote", "gossip", "mirror", "sampling", "commit", "byzantine"])
def test_key_that_is_cut_short_is_invalid(protocol):
    class BrokenNode(Node):
        def command(self, client, request, operation, key, *arguments):
            super().command(client, request, operation, key.encode()[:31].decode(), *arguments)

    protocols = ["adversary"] * (protocol == "byzantine") + [protocol]
    text = f'[campaign]\nname = "c"\nduration_s = 1\nvoters = 4\nprotocols = {protocols}\n'
    run = run_on_sim(parse_campaign_text(text), parts=lambda _config: BoardFactories(node=BrokenNode), traced=False)
    assert run.verdict == "invalid"


def test_sparse_digests_do_not_delay_convergence():
    text = '[campaign]\nname = "c"\nduration_s = 4\nvoters = 3\nprotocols = ["mirror"]\n'
    text += '[timing]\ndigest_period_ms = 20000\n[[fault]]\nkind = "cut"\nat_s = 1.5\nfor_s = 1\n'
    assert run_on_sim(parse_campaign_text(text), traced=False).verdict == "valid"


@pytest.mark.parametrize("seed", range(3))
def test_stretches_are_what_the_faults_leave_untouched(seed):
    """Against the plan, at instants that are not near the beginning or the end of a fault."""
    random, boards = Random(seed), ["b1", "b2", "b3", "b4"]
    faults = [(random.choice(("cut", "isolate", "split")), random.choice(boards), 1 + 5 * n, 3) for n in range(4)]
    text = '[campaign]\nname = "c"\nduration_s = 21\nvoters = 4\nprotocols = ["membership"]\n'
    for kind, board, at_s, for_s in faults:
        others = [other for other in boards if other != board]
        selection = f"groups = {[[board], others]}" if kind == "split" else f"select = {[board]}"
        text += f'[[fault]]\nkind = "{kind}"\n{selection}\nat_s = {at_s}\nfor_s = {for_s}\n'
    run = Run(run_on_sim(parse_campaign_text(text), seed, traced=False, checked=False).history)
    for kind, board, at_s, for_s in faults:
        during_ns, after_ns = (run.zero_ns + int(time_s * 1e9) for time_s in (at_s + 1.5, at_s + for_s + 1.9))
        one, other = random.sample([name for name in boards if name != board], 2)

        def covers(stretches, at_ns):
            return any(from_ns <= at_ns < until_ns for from_ns, until_ns in stretches)

        assert covers(run.stretches.of_boards(one, other), during_ns)
        assert not covers(run.stretches.of_boards(one, board), during_ns)
        assert not covers(run.stretches.of_cluster, during_ns)
        assert covers(run.stretches.of_cluster, after_ns)
        is_reached = run.stretches.were_untouched([board], [(HOST, board)], during_ns, during_ns + 1)
        assert is_reached == (kind == "split")


FORK = """
[campaign]
name = "fork"
duration_s = 12
voters = 4
protocols = ["adversary", "byzantine"]
[workload]
clients = 4
operations_per_s = 6
mix = { bput = 3, bget = 1 }
[[fault]]
kind = "equivocate"
select = "beyond"
at_s = 0.5
for_s = 5
"""


@pytest.mark.rest
def test_check_of_optional_protocol_runs_during_the_run(tmp_path):
    folder = record_run(FORK, 1, tmp_path)
    assert not can_judge_in_pieces(read_manifest_and_plan(folder)[1])
    news = [entry for entry in look_out(folder, every_s=1) if entry["type"] == "violation"]
    assert "byzantine" in {entry["check"] for entry in news if entry["found_s"] <= 5}


@pytest.mark.parametrize("declaration", ["HOLDS_AT_ONCE = True", ""])
def test_own_check_runs_at_once_or_is_named_as_waiting(declaration, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "check_mine.py").write_text(
        f"from brownout import Findings\n{declaration}\n"
        "def check(run):\n    findings = Findings('mine')\n"
        "    for event in run.of('written'):\n        findings.wrong('somebody wrote', event)\n"
        "    return findings.check('nobody wrote')\n"
    )
    text = (
        '[campaign]\nname = "c"\nduration_s = 9\nvoters = 2\nprotocols = ["gossip"]\n[checks]\nfile = "check_mine.py"\n'
    )
    news = look_out(record_run(text + '[[fault]]\nkind = "isolate"\nat_s = 1\nfor_s = 0.5\n', 1, tmp_path), every_s=1)
    assert [entry["check"] for entry in news if entry["type"] == "violation"] == ["mine"] * bool(declaration)
    (waiting,) = (entry["waiting_checks"] for entry in news if entry["type"] == "fault")
    assert waiting == ["examination", "liveness", *["check_mine.py"] * (not declaration)]


def test_probes_that_another_board_answers_are_no_silence():
    text = '[campaign]\nname = "ordinary"\nduration_s = 45\nprotocols = ["commit"]\nvoters = 5\n'
    text += (
        '[workload]\noperations_per_s = 2.5\n[[fault]]\nkind = "link_flap"\nat_s = 23.61\nfor_s = 5\nselect = "one"\n'
    )
    assert run_on_sim(parse_campaign_text(text), 317, traced=False).verdict == "valid"
