"""A shrunk file has no longer silence or power cut than its run, so it fails with the bug and passes once fixed."""

import re
import shutil
from dataclasses import replace
from itertools import count, permutations
from pathlib import Path
from random import Random

import brownout
import pytest
from brownout.config.campaign.led_steps import Leading, LinkLimits, Step
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.labs.simulated.network import NetworkNoise
from brownout.output.story import read_story
from brownout.output.story.faults import list_fault_spans
from brownout.search.shrink.failure_oracle import violated_checks
from brownout.search.shrink.fault_lengths import has_longer_faults
from brownout.search.shrink.reproduce.drafts import iter_drafts
from brownout.search.shrink.shrink import shrink_run
from brownout.shrinking.absences import list_off_spans
from brownout.shrinking.explicit import FailedRun
from brownout.shrinking.recording import Recording
from brownout.shrinking.trials import BrokenRule, StepTrials
from sim_runner import SIM_RIG, find_check, run_on_sim

pytestmark = pytest.mark.rest

FOLDER = Path(__file__).with_name("timeouts")
VIRTUAL_RIG = brownout.load_rig("virtual")
KINDS = ("cut", "reset", "isolate", "split", "one_way", "loss", "delay", "drop", "hold")


def write_campaign(folder, name, text, **constants):
    shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
    source = (FOLDER / f"{name}.py").read_text(encoding="utf-8")
    for constant, value in constants.items():
        source = re.sub(rf"(?m)^{constant} = .*", f"{constant} = {value!r}", source)
    (folder / f"{name}.py").write_text(source, encoding="utf-8")
    (folder / "campaign.toml").write_text(text, encoding="utf-8")
    return brownout.read_campaign(folder / "campaign.toml")


def format_text(name, faults, duration_s, board_count=2):
    return f"""
        fault = [{", ".join(faults)}]
        campaign = {{ name = "c", duration_s = {duration_s:.2f}, voters = {board_count}, protocols = ["{name}.py"] }}
        timing = {{ tick_ms = 200 }}
        workload = {{ clients = 0, is_brief = true }}
        checks = {{ file = "check_{name}.py", converge_within_s = 0.5, allow_idle_faults = true }}
    """


def draw_fault(random, boards, at_s, for_s, message):
    """Returns it as TOML, with the links that it can hit."""
    kind, (one, other, *rest) = random.choice(KINDS), random.sample(boards, len(boards))
    keys = {
        "split": f"groups = {[[one], [other, *rest]]}",
        "one_way": f"from = {[one]}, to = {[other]}",
        "drop": f"from = {[one]}, to = {[other]}, kinds = {[message]}",
        "hold": f"from = {[one]}, to = {[other]}",
        "loss": f"select = {[one]}, percent = {random.choice((30, 60))}",
        "delay": f"select = {[one]}, ms = {random.choice((40, 200, 350))}",
    }.get(kind, f"select = {[one]}")
    links = {f"{sender}>{receiver}" for sender, receiver in permutations(boards, 2) if one in (sender, receiver)}
    links = set() if kind in ("cut", "reset") else {f"{one}>{other}"} if "from" in keys else links
    length = "" if kind == "reset" else f", for_s = {for_s:.2f}"
    return f'{{ kind = "{kind}", at_s = {at_s:.2f}{length}, {keys} }}', links


def draw_case(folder, seed):
    """Draws until the protocol fails with its bug, and survives the same faults without it."""
    for attempt in count():
        random = Random(f"{seed} {attempt}")
        name = "copy_cat" if seed % 10 == 9 else "guard"
        boards = ["b1", "b2", "b3"][: 3 if name == "copy_cat" else random.choice((2, 2, 3))]
        constants = {
            "WAITS_FOR": ("each", "any", "echo", "beat among chatter")[seed % 4],
            "BEAT_MS": random.choice((100, 130)),
            "TIMEOUT_MS": random.randrange(700, 1200, 50),
        }
        faults, links, at_s, end_s = [], set(), 0.1, 0.0
        for _ in range(random.randint(1, 3)):
            at_s, for_s = at_s + random.uniform(0.2, 0.7), random.uniform(0.1, 0.8 * constants["TIMEOUT_MS"] / 1000)
            fault, own_links = draw_fault(
                random, boards, at_s, for_s, "guard_beat" if name == "guard" else "copy_share"
            )
            faults, links, end_s = [*faults, fault], links | own_links, max(end_s, at_s + for_s)
        text = format_text(name, faults, end_s + constants["TIMEOUT_MS"] / 1000 + 0.3, len(boards))
        bug = random.choice(("restart", "gap", "suspicion"))
        if run_on_sim(write_campaign(folder, name, text, **constants), seed, traced=False).verdict != "valid":
            continue
        run = run_on_sim(write_campaign(folder, name, text, **constants, BUG=bug), seed, traced=False)
        if run.verdict == "invalid":
            return name, constants, bug, run, links
    raise AssertionError


def shrink(run, target=VIRTUAL_RIG, **options):
    failed = FailedRun(dict(run.history.plan), NetworkNoise(), run.history, tuple(violated_checks(run)))
    return shrink_run(failed, SIM_RIG, target=target, **options)


def require_stated_count(campaign, result, seed):
    """Runs the file with ten further seeds. Returns whether it has failed with all of them."""
    runs = [run_on_sim(campaign, 7000 + 10 * seed + offset, traced=False) for offset in range(10)]
    failure_count = sum(result.check in violated_checks(run) for run in runs)
    if result.fresh_runs["violated"] == result.fresh_runs["runs"]:
        assert failure_count == 10
    else:  # three standard deviations of ten runs are at most 4.7
        assert abs(failure_count - 10 * result.rate) < 5 and (campaign.repeat > 1 or not result.rate)
    return failure_count == 10


@pytest.mark.long
def test_nine_files_in_ten_always_fail(tmp_path):
    always_count = 0
    for seed in range(200, 220):
        name, constants, bug, run, _links = draw_case(tmp_path, seed)
        result = shrink(run, target=None, prefers_steps=True)
        campaign = write_campaign(tmp_path, name, format_campaign(result.campaign), **constants, BUG=bug)
        always_count += require_stated_count(campaign, result, seed)
    assert always_count >= 18


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 200))])
def test_result_fails_with_the_bug_and_passes_once_fixed(tmp_path, seed):
    name, constants, bug, run, faulty_links = draw_case(tmp_path, seed)
    result = shrink(run)
    text = format_campaign(result.campaign, is_compact=True)
    story = f"{run.history.plan['faults']}\n{constants} {bug}\n{text}"
    assert run_on_sim(write_campaign(tmp_path, name, text, **constants, BUG=bug), seed + 1).verdict == "invalid", story
    assert run_on_sim(write_campaign(tmp_path, name, text, **constants), seed + 1).verdict == "valid", story

    require_stated_count(write_campaign(tmp_path, name, text, **constants, BUG=bug), result, seed)
    assert bool(result.campaign.steps) != result.lacks_steps
    assert {link for step in result.campaign.steps for link in step.faulty_links} <= faulty_links, story
    for board, spans in list_off_spans(result.campaign.steps).items():
        # A cut is recorded as healed once its board is back.
        cuts = [span for span in list_fault_spans(run.history) if span.restarts_boards and board in span.boards]
        assert (
            sum(end - start for start, end in spans) / 1e9 <= sum(span.until_s - span.from_s for span in cuts) + 0.001
        )


def wait(time_ms, *links):
    return Step(wait_ms=time_ms, faulty_links=links)


OFF, ON = Step(board="b1", power="off"), Step(board="b1", power="on")
CUT = '{ kind = "cut", select = ["b1"], at_s = 0.3, for_s = 0.3 }'
ONE_WAY = '{ kind = "one_way", from = ["b1"], to = ["b2"], at_s = 1.2, for_s = 0.5 }'
OTHER_WAY = '{ kind = "one_way", from = ["b2"], to = ["b1"], at_s = 2.2, for_s = 0.5 }'


@pytest.mark.parametrize(("steps", "is_covered"), [
    ((OFF, wait(400), ON, wait(300), wait(400, "b1>b2"), wait(300), wait(400, "b2>b1")), True),
    ((OFF, wait(700), ON), False),
    ((OFF, wait(400), ON, OFF, wait(400), ON), False),
    ((Step(board="b2", power="off"), wait(100)), False),
    ((wait(800, "b1>b2"),), False),
    ((wait(400, "b1>b2"), OFF, wait(400), ON), False),
    ((wait(450, "b1>b2"), wait(450, "b2>b1")), False),
])  # fmt: skip
def test_steps_that_lengthen_or_join_faults_do_not_count(tmp_path, steps, is_covered):
    campaign = write_campaign(tmp_path, "guard", format_text("guard", [CUT, ONE_WAY, OTHER_WAY], 3))
    recording = Recording(brownout.plan(campaign, SIM_RIG, 1), SIM_RIG, None)
    # This protocol stops by itself, so each list of steps breaks its rule.
    hasty = write_campaign(tmp_path, "guard", format_text("guard", [], 0.5), TIMEOUT_MS=20)
    hasty = replace(hasty, steps=(wait(150), *steps), leading=replace(recording.measure_leading(), link=()))
    rule = BrokenRule.of(next(check for check in run_on_sim(hasty).found if check.verdict == "invalid"))
    assert StepTrials(SIM_RIG, rule).run(hasty, has_ending=False)
    trials = StepTrials(SIM_RIG, rule, absences=recording.measure_absences())
    assert bool(trials.run(hasty, has_ending=False)) == is_covered


@pytest.mark.parametrize(("limits", "link", "verdict"), [
    ((), "b1>b2", "invalid"),
    ((LinkLimits("b1>b2", lost_for_ms=500),), "b1>b2", "valid"),
    ((LinkLimits("b1>b2", lost_for_ms=500, arrive_within_ms=500),), "b1>b2", "invalid"),
    ((LinkLimits("b1>b2", arrive_within_ms=500),), "b1>b2", "valid"),
])  # fmt: skip
def test_faulty_link_loses_and_delays_as_its_limits_say(tmp_path, limits, link, verdict):
    campaign = write_campaign(tmp_path, "guard", format_text("guard", [], 0.5))
    campaign = replace(campaign, steps=(wait(150), wait(1500, link)), leading=Leading(link=limits))
    assert run_on_sim(write_campaign(tmp_path, "guard", format_campaign(campaign))).verdict == verdict


@pytest.mark.parametrize(("link", "words"), [("b1-b2", "such as"), ("b1>b9", "unknown board")])
def test_wrong_link_is_refused(tmp_path, link, words):
    text = f'step = [{{ wait_ms = 1, faulty_links = ["{link}"] }}]\n' + format_text("guard", [], 0.5)
    with pytest.raises(UsageError, match=words):
        brownout.plan(write_campaign(tmp_path, "guard", text), SIM_RIG, 1)


@pytest.mark.long
def test_campaign_of_faults_is_not_stretched_beyond_its_run(tmp_path):
    original = write_campaign(tmp_path, "guard", format_text("guard", [CUT], 2), BUG="restart")
    result = shrink(run_on_sim(original), target=None).campaign
    assert [fault.for_s <= 0.3 for fault in result.faults] == [True]
    assert run_on_sim(write_campaign(tmp_path, "guard", format_campaign(result))).verdict == "valid"


@pytest.mark.parametrize(("faults", "is_longer"), [
    ([CUT.replace("for_s = 0.3", "for_s = 0.2"), ONE_WAY.replace("1.2", "0.1")], False),
    ([CUT.replace("for_s = 0.3", "for_s = 0.4")], True),
    ([CUT, CUT.replace("at_s = 0.3", "at_s = 0.5")], True),
    ([CUT.replace("b1", "b2")], True),
    (['{ kind = "isolate", select = ["b1"], at_s = 1, for_s = 0.2 }'], True),
])  # fmt: skip
def test_longer_faults_are_noticed(tmp_path, faults, is_longer):
    original = write_campaign(tmp_path, "guard", format_text("guard", [CUT, ONE_WAY], 3))
    assert has_longer_faults(write_campaign(tmp_path, "guard", format_text("guard", faults, 3)), original) == is_longer


@pytest.mark.parametrize("seed", range(10))
def test_script_for_slower_boards_stretches_no_fault_of_a_built_in_protocol(tmp_path, seed):
    random, boards = Random(seed), ["b1", "b2", "b3"]
    faults = [draw_fault(random, boards, at_s, random.uniform(0.1, 0.8), "proposal")[0] for at_s in (0.2, 1.2)]
    text = f'fault = [{", ".join(faults)}]\ncampaign = {{ name = "c", duration_s = 2.5, voters = 3 }}'
    original = write_campaign(tmp_path, "guard", text)
    drafts = list(iter_drafts(original, [], seed))
    assert any(draft.timing.get("tick_ms") for draft in drafts)
    for draft in drafts:
        # A slow clock silences nothing.
        without_drift = replace(draft, faults=tuple(fault for fault in draft.faults if fault.kind != "drift"))
        assert not has_longer_faults(without_drift, original)


def test_failure_that_steps_cannot_show_stays_a_campaign_of_faults(tmp_path):
    pause = '{ kind = "pause", select = ["b1"], at_s = 0.3, for_s = 0.5 }'
    result = shrink(run_on_sim(write_campaign(tmp_path, "guard", format_text("guard", [pause], 2), BUG="suspicion")))
    assert result.lacks_steps and not result.campaign.steps
    assert [(fault.kind, fault.for_s <= 0.5) for fault in result.campaign.faults] == [("pause", True)]


@pytest.mark.parametrize("rig", ["sim", pytest.param("virtual", marks=[pytest.mark.system, pytest.mark.long])])
def test_changed_timer_is_noticed_beside_a_quicker_one(tmp_path, rig):
    campaign = write_campaign(tmp_path, "guard", format_text("guard", [ONE_WAY], 3), BUG="gap")
    text = format_campaign(shrink(run_on_sim(campaign)).campaign, is_compact=True)
    run = brownout.run(
        write_campaign(tmp_path, "guard", text, BUG="gap", TIMEOUT_MS=60_000),
        brownout.load_rig(rig),
        1,
        tmp_path / "runs",
    )
    (order,) = [check for check in run.document["checks"] if check["name"] == "order"]
    assert run.verdict == "valid" and "the boards diverged from the steps" in order["metrics"]["left_steps"]["detail"]


def test_file_of_an_earlier_release_says_that_it_cannot_notice_such_a_timer(tmp_path):
    campaign = write_campaign(tmp_path, "guard", format_text("guard", [ONE_WAY], 3), BUG="gap")
    text = format_campaign(shrink(run_on_sim(campaign)).campaign, is_compact=True)
    earlier_text = re.sub(r'(did = "....)....', r"\1", text)
    failing = run_on_sim(write_campaign(tmp_path, "guard", earlier_text, BUG="gap"))
    assert failing.verdict == "invalid" and "left_steps" not in find_check(failing, "order")["metrics"]
    passing = run_on_sim(write_campaign(tmp_path, "guard", earlier_text, BUG="gap", TIMEOUT_MS=60_000))
    assert passing.verdict == "valid" and "diverged" in find_check(passing, "order")["metrics"]["left_steps"]["detail"]


@pytest.mark.parametrize("beat_count", [8, 12])
def test_heartbeats_are_told_in_one_line(tmp_path, beat_count):
    text = format_text("guard", [], 0.5)
    campaign = write_campaign(tmp_path, "guard", text, BEAT_MS=100)
    beats = [
        (wait(100), *(Step(board=one, gets="guard_beat", sender=other) for one, other in permutations(("b1", "b2"))))
    ]
    steps = (wait(50), *(step for beat in beats * beat_count for step in beat), wait(1500, "b1>b2"))
    campaign = replace(campaign, steps=steps, leading=Leading(arrive_within_ms=120))
    run = brownout.run(campaign, SIM_RIG, 1, tmp_path / "runs")
    rounds, *others = read_story(run.document, run.folder).steps
    assert f"{beat_count} × timer 'beat' of b1 and b2" in rounds.text
    assert f"{beat_count} × guard_beat from b2 to b1" in rounds.text
    assert len(others) <= 7
