"""A failure shrinks to a few steps, boards follow them, and no list of steps convicts sound code."""

import json
import shlex
import shutil
from dataclasses import replace
from functools import partial
from itertools import chain, repeat
from pathlib import Path
from random import Random
from types import SimpleNamespace

import brownout
import pytest
from brownout.cli import main
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.led_steps import TORN, Step
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.history.types import Check, Verdict
from brownout.labs.simulated.network import NetworkNoise
from brownout.search.seed_runs import plan_seed
from brownout.search.shrink.failure_oracle import violated_checks
from brownout.search.shrink.shrink import shrink_run
from brownout.shrinking.endings import Draft, iter_drafts
from brownout.shrinking.explicit import FailedRun
from brownout.shrinking.recording import Recording
from brownout.shrinking.shrinker import ENDING_SEEDS, shrink_steps
from brownout.shrinking.trials import BrokenRule, Failure, StepTrials
from brownout.subjects.protocols.published_bugs import list_published_bugs, write_protocol
from sim_runner import SIM_RIG, find_check, run_on_sim

pytestmark = pytest.mark.rest

VIRTUAL_RIG = brownout.load_rig("virtual")
SOUND = "", ""
COUNTS_FROM_ARRIVAL = "fields[1] + HELD_MS - node.now_ms", "HELD_MS"
TICKET = """
campaign = { name = "ticket", duration_s = 6.0, voters = 4, protocols = ["ticket.py"] }
workload = { until_served = true }
checks = { file = "check_ticket.py", converge_within_s = 2.0, operations_at_least = 0 }
operation = [{ at_s = 1.0, operation = "draw", key = "k0", boards = ["b2"] }]
"""
# Bug -> its protocol, the change that plants it, and a campaign that shows it, unless that is the protocol's own.
BUGS = {
    "late grant": ("lease", COUNTS_FROM_ARRIVAL, None),
    "violation for one hop": ("ticket", ("self._hand_out(min(", "self._hand_out(max("), TICKET),
    "backup stays ahead": (
        "ticket",
        ("self.number_epoch < self.epoch or ", ""),
        TICKET + 'fault = [{ kind = "split", groups = [["b2"], ["b1", "b3", "b4"]], at_s = 0.9, for_s = 1.0 }]',
    ),
    "no repair beside a cut": (
        "ticket",
        ("self._copy()\n            if not", "self._alive(3) and self._copy()\n            if not"),
        TICKET + """fault = [
          { kind = "drop", kinds = ["copy"], at_s = 0.9, for_s = 0.3 },
          { kind = "cut", select = ["b3"], at_s = 0.3, for_s = 5.5 },
        ]""",
    ),
}  # fmt: skip
LATE_GRANT = """step = [
  { wait_ms = 250 },
  { board = "b1", gets = "lease_ask", sender = "b2" },
  { wait_ms = 250 },
  { board = "b1", gets = "lease_ask", sender = "b3" },
  { board = "b3", gets = "lease_grant", sender = "b1" },
  { board = "b2", gets = "lease_grant", sender = "b1" },
]
campaign = { name = "lease", duration_s = 0.2, voters = 3, protocols = ["lease.py"] }
checks = { file = "check_lease.py" }
"""


def write_campaign(folder, protocol, change=SOUND, text=None):
    shutil.copytree(Path(__file__).with_name(protocol), folder, dirs_exist_ok=True)
    source = (folder / f"{protocol}.py").read_text(encoding="utf-8")
    assert change[0] in source
    (folder / f"{protocol}.py").write_text(source.replace(*change), encoding="utf-8")
    if text is not None:
        (folder / f"{protocol}.toml").write_text(text, encoding="utf-8")
    return brownout.read_campaign(folder / f"{protocol}.toml")


def shrink_for_boards(campaign):
    run = run_on_sim(campaign)
    failed = FailedRun(dict(run.history.plan), NetworkNoise(), run.history, tuple(violated_checks(run)))
    result = shrink_run(failed, SIM_RIG, target=VIRTUAL_RIG)
    return result, format_campaign(result.campaign, is_compact=True)


def record_steps(run_plan, noise=None):
    """The recording of a run, and a campaign with the steps of its faults' time."""
    recording = Recording(run_plan, SIM_RIG, noise)
    campaign = next(iter_drafts(recording, Check("any", Verdict.INVALID, ""))).campaign
    return recording, replace(campaign, steps=tuple(recording.list_steps(recording.run.history.manifest["healed_ns"])))


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("bug", BUGS)
def test_failure_shrinks_to_few_steps_that_pass_once_mended(tmp_path, bug):
    protocol, change, text = BUGS[bug]
    result, text = shrink_for_boards(write_campaign(tmp_path, protocol, change, text))
    faulty = write_campaign(tmp_path, protocol, change, text)
    assert 0 < len(faulty.steps) <= 12
    assert not (result.needs or faulty.chance or faulty.sim or list_ineffective_settings(faulty, rig=VIRTUAL_RIG))
    assert all(result.check in violated_checks(run_on_sim(faulty, seed)) for seed in (11, 12))
    assert run_on_sim(write_campaign(tmp_path, protocol, SOUND, text)).verdict == "valid"


@pytest.mark.long
@pytest.mark.system
@pytest.mark.parametrize("bug", BUGS)
def test_virtual_boards_follow_the_steps(tmp_path, bug):
    protocol, change, text = BUGS[bug]
    result, text = shrink_for_boards(write_campaign(tmp_path, protocol, change, text))
    faulty = brownout.run(write_campaign(tmp_path, protocol, change, text), VIRTUAL_RIG, 1, tmp_path / "runs")
    assert result.check in [check["name"] for check in faulty.document["checks"] if check["verdict"] == "invalid"]
    assert main(["replay", str(faulty.folder)]) == 0
    mended = brownout.run(write_campaign(tmp_path, protocol, SOUND, text), VIRTUAL_RIG, 2, tmp_path / "runs")
    assert mended.verdict == "valid"


@pytest.mark.parametrize("seed", range(10))
def test_result_keeps_the_steps_that_only_some_endings_need(tmp_path, seed):
    steps = tuple(Step(board="b1", request="put", key=f"k{label}", label=label) for label in range(16))
    needed_by_seed = dict(zip(ENDING_SEEDS, Random(seed).choices(steps, k=len(ENDING_SEEDS)), strict=True))

    class ModelTrials(StepTrials):
        def run(self, campaign, seed=1, **_options):
            is_merely_slow = steps[0] in campaign.steps and campaign.checks != draft.campaign.checks
            fails = needed_by_seed[seed] in campaign.steps or is_merely_slow
            return Failure(SimpleNamespace(taken=campaign.steps), None, None) if fails else None

    draft = Draft(replace(write_campaign(tmp_path, "lease"), steps=steps), needs_ending=True)
    result = shrink_steps([draft], ModelTrials(SIM_RIG, BrokenRule("any", "", "", "b1")))
    assert set(result.campaign.steps) == set(needed_by_seed.values())
    assert result.campaign.checks == draft.campaign.checks

    # A time limit leaves more steps, but the result still fails with every seed.
    for allowed_count in (5, 20, 60):
        is_late = chain(repeat(False, allowed_count), repeat(True))
        trials = ModelTrials(SIM_RIG, BrokenRule("any", "", "", "b1"), is_out_of_time=partial(next, is_late))
        assert set(shrink_steps([draft], trials).campaign.steps) >= set(needed_by_seed.values())


def load_sound_campaign(folder, name):
    if name in ("lease", "ticket"):
        return write_campaign(folder, name)
    if bug := next((bug for bug in list_published_bugs() if bug.protocol == name), None):
        write_protocol(bug, folder, is_planted=False)
        return brownout.read_campaign(folder / "campaign.toml")
    return brownout.load_campaign(name)


def draw_sublist(steps, random):
    """What the shrinker may make of a list: it leaves out stretches and single steps, and moves time between waits."""
    start, end = sorted(random.choices(range(len(steps)), k=2))
    kept_share = random.choice((0.3, 0.7, 0.95))
    kept = [step for step in (*steps[:start], *steps[end:]) if random.random() < kept_share][:600]
    waits = [step for step in kept if step.wait_ms is not None]
    longer = {step.label for step in random.sample(waits, min(3, len(waits)))}
    return tuple(replace(step, wait_ms=random.uniform(0, 600)) if step.label in longer else step for step in kept)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3, 4))])
@pytest.mark.parametrize("name", ["lease", "ticket", "raft", "two_phase", "orset", "blackout"])
def test_no_list_of_steps_convicts_sound_code(tmp_path, name, seed):
    _recording, campaign = record_steps(*plan_seed(load_sound_campaign(tmp_path, name), SIM_RIG, seed))
    random = Random(seed)
    for _ in range(20 if name == "lease" else 4):
        run = run_on_sim(replace(campaign, steps=draw_sublist(campaign.steps, random)))
        for check in run.found:
            # A list may keep a power cut and lose the steps that made it possible. That is rightly a doubt.
            has_idle_cut = check.name == "order" and "never struck" in check.detail
            assert check.verdict == ("unknown" if has_idle_cut else "valid"), (check.name, check.detail)


@pytest.mark.parametrize("off_ms", [0, 300])
def test_time_for_which_the_clocks_were_held_is_not_charged_to_the_boards(tmp_path, off_ms):
    (tmp_path / "slow.toml").write_text(f"""
        step = [
          {{ board = "b3", power = "off" }}, {{ wait_ms = {off_ms} }},
          {{ board = "b3", power = "on" }}, {{ wait_ms = 600 }},
        ]
        campaign = {{ name = "slow", duration_s = 0.5, voters = 3, protocols = ["membership", "gossip"] }}
        timing = {{ probe_period_ms = 100, probe_timeout_ms = 40, suspicion_ms = 400, tick_ms = 20 }}
        sim = {{ switch_ms = 5000 }}
    """)
    check = find_check(run_on_sim(brownout.read_campaign(tmp_path / "slow.toml")), "membership")
    assert check["verdict"] == "valid", check["detail"]


def test_such_lists_do_convict_a_faulty_lease(tmp_path):
    _recording, campaign = record_steps(brownout.plan(write_campaign(tmp_path, "lease"), SIM_RIG, 1))
    faulty, random = (
        replace(campaign, sources=write_campaign(tmp_path, "lease", COUNTS_FROM_ARRIVAL).sources),
        Random(1),
    )
    runs = (run_on_sim(replace(faulty, steps=draw_sublist(campaign.steps, random))) for _ in range(20))
    assert any(run.verdict == "invalid" for run in runs)


def test_recorded_steps_repeat_the_run_with_its_torn_write(tmp_path):
    fault = 'fault = [{ kind = "cut_mid_write", select = ["b2"], at_s = 0.9, for_s = 1.0 }]'
    campaign = write_campaign(tmp_path, "ticket", SOUND, TICKET + fault)
    recording, campaign = record_steps(brownout.plan(campaign, SIM_RIG, 1))
    led = run_on_sim(campaign)
    assert [step.power for step in campaign.steps if step.power] == [TORN, "on"]
    assert (led.verdict, find_check(led, "faults")["metrics"]["proven"]) == ("valid", 1)
    assert find_check(led, "order")["metrics"]["skipped_steps"] == 0
    promotions = [
        [(event.board, event.fields) for event in run.history.events if event.kind == "promoted"]
        for run in (recording.run, led)
    ]
    assert promotions[0] == promotions[1] != []


def test_no_message_is_late_if_the_campaign_assumes_that(tmp_path):
    campaign = write_campaign(tmp_path, "lease", COUNTS_FROM_ARRIVAL, LATE_GRANT)
    rule = BrokenRule.of(next(check for check in run_on_sim(campaign).found if check.verdict == "invalid"))
    assert StepTrials(SIM_RIG, rule).run(campaign)
    assert not StepTrials(SIM_RIG, rule).run(replace(campaign, explore_without=("hold",)))
    assert not StepTrials(SIM_RIG, rule._replace(board="b3")).run(campaign)


def test_no_message_is_lost_if_the_campaign_assumes_that(tmp_path):
    campaign = write_campaign(tmp_path, "lease", COUNTS_FROM_ARRIVAL, LATE_GRANT)
    campaign = replace(campaign, steps=campaign.steps[:-1])
    assert run_on_sim(campaign).verdict == "valid"
    assert run_on_sim(replace(campaign, explore_without=("drop",))).verdict == "invalid"


def test_run_with_steps_tells_them_and_offers_a_replay_of_the_offence(tmp_path, capsys):
    write_campaign(tmp_path, "lease", COUNTS_FROM_ARRIVAL, LATE_GRANT)
    assert main(["run", str(tmp_path / "lease.toml"), "--rig", "sim", "--out", str(tmp_path / "runs")]) == 1
    output = capsys.readouterr().out
    assert "from b1: holds False → True" in output
    arguments = shlex.split(output.partition("brownout replay")[2].splitlines()[0])
    assert main(["replay", *arguments, "--json"]) == 0
    position = json.loads(capsys.readouterr().out)
    assert (position["board"], position["now_ms"], position["state"]["lease"]["holds"]) == ("b2", 500, True)


@pytest.mark.long
@pytest.mark.parametrize("rig", ["sim", pytest.param("virtual", marks=pytest.mark.system)])
def test_replay_has_the_steps_before_a_power_cut(tmp_path, capsys, rig):
    restart = '{ board = "b2", power = "off" }, { board = "b3", power = "reset" }, { wait_ms = 300 }]\ncampaign'
    campaign = write_campaign(tmp_path, "lease", COUNTS_FROM_ARRIVAL, LATE_GRANT.replace("]\ncampaign", restart))
    folder = str(brownout.run(campaign, brownout.load_rig(rig), 1, tmp_path / "runs").folder)
    assert main(["replay", folder, "--json"]) == 0
    replay = json.loads(capsys.readouterr().out)
    assert replay["violated"] == ["invariants"]
    assert [boot["board"] for boot in replay["boots"] if boot["boot"] == 2 and boot["replayed"] > 5] == ["b2", "b3"]
    assert main(["replay", folder, "--board", "b2", "--break", "lease.holds", "--json"]) == 0
    position = json.loads(capsys.readouterr().out)
    assert (position["boot"], position["now_ms"]) == (1, 500)
    assert position["at_s"] >= 0.5


def test_step_whose_message_never_comes_is_named(tmp_path):
    campaign = write_campaign(tmp_path, "lease", SOUND, LATE_GRANT)
    steps = Step(wait_ms=1), Step(board="b2", gets="lease_grant", sender="b3")
    order = find_check(run_on_sim(replace(campaign, steps=steps)), "order")
    assert order["verdict"] == "unknown" and "number 2 of 2: b2 got no lease_grant from b3" in order["detail"]


@pytest.mark.parametrize(
    ("step", "words"),
    [
        ('board = "b1"', "exactly one thing"),
        ('board = "b1", gets = "lease_ask"', "sender"),
        ('board = "b1", gets = "lease_asks", sender = "b2"', "lease_ask"),
        ('board = "b9", power = "off"', "unknown board"),
        ("wait_ms = 1, older = 2", "older"),
    ],
)
def test_wrong_step_is_refused(tmp_path, step, words):
    with pytest.raises(UsageError, match=words):
        brownout.plan(write_campaign(tmp_path, "lease", SOUND, LATE_GRANT.replace("wait_ms = 250", step)), SIM_RIG, 1)
