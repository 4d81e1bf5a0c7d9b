"""Restating a simulated failure for a rig: its phases, its filters, and the whole way for bugs that need instants."""

from dataclasses import replace
from itertools import permutations, product
from pathlib import Path
from random import Random

import pytest
from brownout import load_rig, plan, read_campaign
from brownout.checkers import is_check_violated
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.toml_format import format_campaign
from brownout.contracts import Support
from brownout.labs.simulated.network import NetworkNoise
from brownout.labs.virtual.switches import describe_rule
from brownout.on_gateway.links.rule import LinkRule
from brownout.on_gateway.links.rules import RuleBook
from brownout.protocols.registry import MESSAGE_IDS
from brownout.search.calibrate import format_saved_delays
from brownout.search.explicit import FailedRun
from brownout.search.failure_oracle import FailureOracle, violated_checks
from brownout.search.reproduce.aim import aim_at_rig
from brownout.search.reproduce.cover import cover_channels
from brownout.search.reproduce.drafts import SLOWDOWNS, STYLES, iter_drafts
from brownout.search.reproduce.model_oracle import ModelOracle, ModelRun
from brownout.search.reproduce.needs import PRECISION, find_needed_speed
from brownout.search.reproduce.phases import DROP, HOLD, PASS, divide_into_phases
from brownout.search.reproduce.rig_model import RigModel, model_rig
from brownout.search.reproduce.trace import Channel, TracedMessage
from brownout.search.shrink import shrink_run
from brownout.subjects.protocols.published_bugs import list_published_bugs, write_protocol
from patched_firmware import copy_firmware_with_bug, run_with_firmware
from sim_runner import SIM_RIG, run_on_sim

VIRTUAL_RIG = load_rig("virtual")
CHANNELS = [Channel(*pair, kind) for pair in permutations(("b1", "b2", "b3"), 2) for kind in ("ask", "tell")]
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


@pytest.mark.parametrize("seed", range(20))
def test_phases_give_each_message_its_fate(seed):
    random, messages, free_from_ns = Random(seed), [], {}
    for sent_ns in sorted(random.sample(range(1, 300), 80)):
        channel = random.choice(CHANNELS)
        if sent_ns > free_from_ns.get(channel, 0):
            free_from_ns[channel] = sent_ns + random.randint(1, 9)
            delivered_ns = free_from_ns[channel] if random.random() < 0.8 else None
            messages.append(TracedMessage(channel, str(sent_ns).encode(), sent_ns, delivered_ns))
    steps_ns = random.sample(range(1, 300), 3)
    phases = divide_into_phases(messages, steps_ns, 400)
    assert set(steps_ns) <= {phase.from_ns for phase in phases}
    for message in messages:
        last_ns = message.delivered_ns or message.sent_ns
        crossed = [phase for phase in phases if phase.from_ns <= last_ns and message.sent_ns < phase.until_ns]
        expected_fates = [HOLD] * (len(crossed) - 1) + [PASS if message.delivered_ns else DROP]
        assert [phase.fates[message.channel] for phase in crossed] == expected_fates


@pytest.mark.parametrize("seed", range(20))
def test_filters_match_all_needed_and_nothing_forbidden(seed):
    random = Random(seed)
    forbidden = {channel: random.getrandbits(8) & random.getrandbits(8) for channel in CHANNELS}
    needed = {channel: random.getrandbits(8) & ~forbidden[channel] for channel in CHANNELS}
    matched = {cell for message_filter in cover_channels(needed, forbidden) for cell in product(*message_filter)}
    for channel, phase in product(CHANNELS, range(8)):
        assert needed[channel] >> phase & 1 <= ((*channel, phase) in matched) <= 1 - (forbidden[channel] >> phase & 1)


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


@pytest.mark.parametrize("bug_name", EXACT_FAILURES)
def test_restated_failure_needs_no_instants_and_passes_once_mended(bug_name, tmp_path):
    check, exact = read_exact_failure(tmp_path, bug_name)
    assert not all(check in violated_checks(run) for run in run_on_model(replace(exact, chance={}, sim={}), range(3)))

    aim = aim_at_rig(exact, FailureOracle(SIM_RIG, check, [1]), VIRTUAL_RIG, lambda _stage, _size: None)
    text = format_campaign(aim.campaign, is_compact=True)
    faulty = read_with_protocol(tmp_path, bug_name, text)
    assert not (aim.needs or faulty.chance or faulty.sim or list_ineffective_settings(faulty, rig=VIRTUAL_RIG))
    assert len(faulty.faults) <= len(exact.faults) + 2
    failures = [check in violated_checks(run) for run in run_on_model(faulty, range(1000, 1010))]
    assert sum(failures) / 10 == pytest.approx(aim.rate, abs=0.11)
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
            return ModelRun(self.model.boot_ms[1] + self.model.connect_ms[1] <= bound_ms)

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
def test_saved_run_repeats_a_find_whose_journal_has_an_unreadable_value(tmp_path):
    firmware = copy_firmware_with_bug(tmp_path / "firmware", "torn-transaction-accepted")
    campaign = str(Path(__file__).parents[2] / "mutants" / "campaigns" / "big-batches.toml")
    for options in (("--seeds", "14-14", "--jobs", "1"), ("--seed", "14")):
        assert run_with_firmware(firmware, "explore", campaign, *options, folder=tmp_path).returncode == 1


@pytest.mark.parametrize("bug_name", EXACT_FAILURES)
def test_one_check_alone_gives_what_it_gives_among_all(bug_name, tmp_path):
    run = run_on_sim(read_exact_failure(tmp_path, bug_name)[1])
    names = [*(check.name for check in run.found), "no such check"]
    assert [name for name in names if is_check_violated(run.history, name)] == violated_checks(run) != []


def test_script_that_has_failed_is_tried_on_slower_boards_next(tmp_path):
    class NamingRestatement:
        def write_script(self, campaign, slowdown, style):
            return replace(campaign, description=(self, style, slowdown))

    exact, restatements = read_exact_failure(tmp_path, "decision-not-logged")[1], [NamingRestatement() for _ in "abc"]
    failing = restatements[2], STYLES[4], 5.0
    drafts = iter_drafts(exact, restatements, [], 1, lambda draft: float(draft.description == failing))
    recipes = [draft.description for draft in drafts if draft.description]
    assert recipes[recipes.index(failing) :][1:3] == [(*failing[:2], 15.0), (*failing[:2], 50.0)]
    assert len(set(recipes)) == len(recipes) == 3 * len(STYLES) * len(SLOWDOWNS)
