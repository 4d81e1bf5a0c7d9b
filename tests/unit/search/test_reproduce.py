"""Carrying a simulated failure over to a rig, for bugs that need instants."""

from dataclasses import replace

import pytest
from brownout import load_rig, plan, read_campaign
from brownout.checkers import is_check_violated
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.toml_format import format_campaign
from brownout.contracts import Support
from brownout.execution.recording.tap import RecordedSimNode
from brownout.labs.simulated.network import NetworkNoise
from brownout.labs.simulated.rig_model import RigModel
from brownout.labs.virtual.switches import describe_rule
from brownout.on_gateway.links.rule import LinkRule
from brownout.on_gateway.links.rules import RuleBook
from brownout.protocols.registry import MESSAGE_IDS
from brownout.runner import run as run_campaign
from brownout.search.calibrate import format_saved_delays
from brownout.search.shrink.failure_oracle import violated_checks
from brownout.search.shrink.reproduce.model_oracle import ModelOracle
from brownout.search.shrink.reproduce.needs import PRECISION, find_needed_speed
from brownout.search.shrink.reproduce.rig_times import model_rig
from brownout.search.shrink.shrink import shrink_run
from brownout.shrinking.explicit import FailedRun
from brownout.subjects.protocols.published_bugs import list_published_bugs, write_protocol
from brownout_node.core.errors import JournalError
from patched_firmware import copy_firmware_with_bug, run_with_firmware
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim

VIRTUAL_RIG = load_rig("virtual")
QUICK_BOARDS = "sim = { boot_ms = 5.0, connect_ms = 10.25, latency_ms = 0.501, switch_ms = 0.0 }\n"
ENDING = """workload = { is_brief = true, until_served = true }
checks = { operations_at_least = 0, allow_idle_faults = true, file = "check.py" }
"""
# Bug -> a check, and a campaign that violates it only with these very instants.
EXACT_FAILURES = {
    "decision-not-logged": ("invariants", """
        campaign = { name = "exact", duration_s = 0.6, voters = 3, protocols = ["two_phase.py"] }
        chance.seed = 1
        operation = [{ at_s = 0.3, operation = "put", key = "k0", boards = ["b1"] }]
        fault = [
          { kind = "split", at_s = 0.306, for_s = 0.02, groups = [["b1"], ["b2", "b3"]] },
          { kind = "reset", at_s = 0.31, select = ["b1"] },
        ]"""),
    "late-rejection-panics": ("crashes", """
        campaign = { name = "exact", duration_s = 0.5, voters = 3, protocols = ["raft.py"] }
        chance.seed = 2
        timing = { tick_ms = 40, resend_ms = 80 }
        protocol.raft = { election_ms = 100, heartbeat_ms = 20 }
        operation = [{ at_s = 0.299, operation = "put", key = "k0", boards = ["b3"] }]
        fault = [
          { kind = "split", at_s = 0.131, for_s = 0.078, groups = [["b3"], ["b1", "b2"]] },
          { kind = "duplicate", at_s = 0.139, for_s = 0.01, kinds = ["raft_append"], to = ["b3"], late_ms = 269 },
          { kind = "split", at_s = 0.209, for_s = 0.2, groups = [["b2"], ["b1", "b3"]] },
          { kind = "duplicate", at_s = 0.294, for_s = 0.01, kinds = ["raft_append"], to = ["b3"], late_ms = 34 },
          { kind = "duplicate", at_s = 0.329, for_s = 0.01, kinds = ["raft_appended"], to = ["b2"], late_ms = 81 },
        ]"""),
}  # fmt: skip


def read_with_protocol(folder, bug_name, text, **options):
    write_protocol(next(bug for bug in list_published_bugs() if bug.name == bug_name), folder, **options)
    (folder / "script.toml").write_text(text)
    return read_campaign(folder / "script.toml")


def read_exact_failure(folder, bug_name):
    check, text = EXACT_FAILURES[bug_name]
    return check, read_with_protocol(folder, bug_name, QUICK_BOARDS + ENDING + text)


def run_on_model(campaign, seeds):
    return [RigModel().simulate(plan(campaign, SIM_RIG, seed), SIM_RIG) for seed in seeds]


def record_failure(campaign, check, seed=1):
    history = run_on_sim(campaign, seed).history
    return FailedRun(dict(history.plan), NetworkNoise(), history, (check,))


@pytest.mark.long
@pytest.mark.parametrize("bug_name", EXACT_FAILURES)
def test_restated_failure_needs_no_instants_and_passes_once_mended(bug_name, tmp_path):
    check, exact = read_exact_failure(tmp_path, bug_name)
    assert not all(check in violated_checks(run) for run in run_on_model(replace(exact, chance={}, sim={}), range(3)))

    result = shrink_run(record_failure(exact, check), SIM_RIG, target=VIRTUAL_RIG)
    text = format_campaign(result.campaign, is_compact=True)
    faulty = read_with_protocol(tmp_path, bug_name, text)
    assert not (result.needs or faulty.chance or faulty.sim or list_ineffective_settings(faulty, rig=VIRTUAL_RIG))
    assert all(check in violated_checks(run) for run in run_on_model(faulty, range(1000, 1010)))
    assert check in violated_checks(run_on_sim(faulty))
    mended = read_with_protocol(tmp_path, bug_name, text, is_planted=False)
    assert {run.verdict for run in run_on_model(mended, range(3))} == {"valid"}


def test_proxy_of_a_bench_learns_the_messages_that_a_rule_names(tmp_path):
    read_exact_failure(tmp_path, "decision-not-logged")
    rule = LinkRule("f01.1", "drop", ("b1",), ("b2",), ("two_phase_done",))
    book = RuleBook(["b1", "b2"], {250: (250, "two_phase_done", "")})  # as an earlier run has left it
    book.apply(book.parse_rules([describe_rule(rule)]))
    for kind, is_dropped in ((MESSAGE_IDS["two_phase_done"], True), (250, False)):
        assert bool(book.evaluate_message("b1", "b2", bytes([0x86, 1, 1, 1, 1, 1, 24, kind]), 8, 0.0)) == is_dropped


@pytest.mark.long
def test_result_uses_only_the_faults_of_the_rig(tmp_path):
    check, exact = read_exact_failure(tmp_path, "decision-not-logged")
    rig = replace(VIRTUAL_RIG, support={**VIRTUAL_RIG.support, "reset": Support.ABSENT})
    result = shrink_run(record_failure(exact, check), SIM_RIG, target=rig)
    assert not result.needs and plan(result.campaign, rig, 1).steps

    rig = replace(VIRTUAL_RIG, support={**VIRTUAL_RIG.support, "cut": Support.ABSENT})
    result = shrink_run(record_failure(exact, check), SIM_RIG, target=rig)
    assert not result.needs and {step.power for step in plan(result.campaign, rig, 1).steps} == {None, "reset"}
    assert check in violated_checks(run_on_sim(result.campaign))

    rig = replace(rig, support={**rig.support, "reset": Support.ABSENT, "cycle": Support.ABSENT})
    result = shrink_run(record_failure(exact, check), SIM_RIG, target=rig)
    assert result.needs.startswith("faults that this rig lacks") and result.campaign.chance


@pytest.mark.long
def test_each_campaign_on_the_way_repeats_its_failure(tmp_path):
    """Whichever of them a time limit or Ctrl-C leaves in the file."""
    check, exact = read_exact_failure(tmp_path, "decision-not-logged")
    lucky = replace(exact, chance={}, sim={"switch_ms": 0.1})
    failing_seeds = [seed for seed in range(10) if check in violated_checks(run_on_sim(lucky, seed))]
    assert 0 < len(failing_seeds) < 10
    texts = []
    run = record_failure(lucky, check, failing_seeds[0])
    shrink_run(run, SIM_RIG, on_smallest=lambda campaign, _check: texts.append(format_campaign(campaign)))
    assert len(texts) > 2
    for seed, text in enumerate(texts):
        assert check in violated_checks(run_on_sim(read_with_protocol(tmp_path, "decision-not-logged", text), seed))


@pytest.mark.parametrize("bound_ms", [8, 80, 400])
def test_needed_boot_time_is_close_below_the_true_bound(bound_ms):
    class QuickBootOracle(ModelOracle):
        def _simulate(self, _campaign, _seed):
            return self.model.boot_ms[1] + self.model.connect_ms[1] <= bound_ms

    phrase = find_needed_speed(QuickBootOracle(SIM_RIG, "", [], target=VIRTUAL_RIG, model=RigModel()), ["a draft"])
    assert bound_ms / PRECISION <= float(phrase.removeprefix("a boot within ").removesuffix(" ms")) <= 1.05 * bound_ms


def test_model_has_the_calibrated_latency(tmp_path):
    rig = replace(VIRTUAL_RIG, source=str(tmp_path / "rig.toml"))
    path, text = format_saved_delays(rig.source, replace(SIM_RIG.place, latency_ms=(20.0, 40.0)))
    path.write_text(text)
    assert model_rig(rig).hop_ms == (21.0, 45.0)


@pytest.mark.long
def test_loss_that_only_trial_boots_see_is_not_promised_for_boards(tmp_path):
    firmware = copy_firmware_with_bug(tmp_path / "firmware", "merged-item-not-persisted")
    (tmp_path / "calm.toml").write_text(
        'campaign = { name = "calm", duration_s = 0.5, voters = 3, protocols = ["gossip"] }\n'
        'operation = [{ at_s = 0.1, operation = "write", key = "g1" }]\n'
    )
    assert (
        run_with_firmware(firmware, "run", "calm.toml", "--rig", "sim", "--seed", "1", folder=tmp_path).returncode == 1
    )
    assert "what a board would forget" in run_with_firmware(None, "shrink", "--rig", "virtual", folder=tmp_path).stdout
    assert read_campaign(tmp_path / "minimal.toml").chance


def test_result_draws_no_warning_after_the_first_step(tmp_path):
    check, exact = read_exact_failure(tmp_path, "decision-not-logged")
    run = record_failure(replace(exact, timing={**exact.timing, "gossip_period_ms": 770}), check)
    warnings = []

    def stop_at_second_campaign(campaign, _check):
        warnings.append(list_ineffective_settings(campaign, asks_micropython=False))
        if len(warnings) == 2:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        shrink_run(run, SIM_RIG, on_smallest=stop_at_second_campaign)
    assert warnings[0] and not warnings[1]


@pytest.mark.rest
def test_saved_run_stays_the_same_if_the_recorder_cannot_read_a_journal(tmp_path, monkeypatch):
    """The recorder reads every value at a boot, also one that the firmware never asks for."""
    text = '[campaign]\nname = "c"\nduration_s = 1\nvoters = 3\n[[fault]]\nkind = "cycle"\nat_s = 0.3\n'
    campaign, take_snapshot, boots = parse_campaign_text(text), RecordedSimNode.snapshot, []
    expected_hash = run_campaign(campaign, SIM_RIG, 1, tmp_path).document["trace_hash"]

    def fail_after_restart(node, *arguments):
        boots.append(node)
        if len(boots) > 3:
            raise JournalError("unreadable")
        return take_snapshot(node, *arguments)

    monkeypatch.setattr(RecordedSimNode, "snapshot", fail_after_restart)
    assert run_campaign(campaign, SIM_RIG, 1, tmp_path).document["trace_hash"] == expected_hash
    assert len(boots) > 3


@pytest.mark.parametrize("bug_name", EXACT_FAILURES)
def test_one_check_alone_gives_what_it_gives_among_all(bug_name, tmp_path):
    run = run_on_sim(read_exact_failure(tmp_path, bug_name)[1])
    names = [*(check.name for check in run.found), "no such check"]
    assert [name for name in names if is_check_violated(run.history, name)] == violated_checks(run) != []
