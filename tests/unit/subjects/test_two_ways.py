"""Two ways to run or judge the same thing give one verdict, and the same figures. Each seed draws another case."""

from dataclasses import replace
from random import Random

import brownout
import pytest
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.steps import move_steps
from brownout.history.folder import load_history
from brownout.subjects.own_firmware.checks.trial_metrics import COMBINERS_BY_CHECK
from brownout.subjects.own_firmware.lab.inputs import iter_due_inputs
from brownout.subjects.own_firmware.lab.trials import select_outage, split_into_trials
from brownout.verdicts import check_history
from brownout.verdicts.streaming.stored import judge_in_pieces
from long_campaigns import iter_differences, look_out
from peak_protocol import write_peak
from sim_runner import SIM_RIG, run_on_sim
from thoroughness import quick_or_long

SEEDS = range(quick_or_long(4, 40))
# A door bell that stores how often it was rung. BUG says when a press makes it crash.
BELL = """
import machine, network, os, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
has_restarted = "rings" in os.listdir()
rings = int(open("rings").read()) if has_restarted else 0
print("found rings", rings)
def save():
    with open("rings", "w") as file:
        file.write(str(rings))
save()
button = machine.Pin(0, machine.Pin.IN, machine.Pin.PULL_UP)
while True:
    print("alive")
    time.sleep_ms(250)
    if not button.value():
        rings += 1
        assert not (BUG == "without Wi-Fi" and not wlan.isconnected())
        assert not (BUG == "after a restart" and has_restarted)
        if BUG != "forgets":
            save()
        print("promised rings", rings)
"""
BUGS = ("without Wi-Fi", "none", "forgets", "after a restart")
RATE = """
from brownout import Findings
def check(run):
    findings = Findings("rate")
    findings.measure("delivered_percent", 100, "%", "higher")
    findings.measure("faults", len(run.outages), combine="sum")
    return findings.check("measured")
"""


def write_bell(folder, steps, duration_s, inputs="", bug="none"):
    (folder / "main.py").write_text(f"BUG = {bug!r}{BELL}")
    (folder / "rate.py").write_text(RATE)
    (folder / "bell.toml").write_text(f"""
{steps}
campaign = {{ name = "bell", duration_s = {duration_s}, boards = 1 }}
checks = {{ file = "rate.py" }}
[under_test]
program = "main.py"
board = "esp32"
works = {{ line = "^alive" }}
every_s = 1
back_within_s = 10
inputs = [{inputs}]
""")
    return brownout.read_campaign(folder / "bell.toml")


def draw_bell(folder, seed):
    """Three outages. Presses come before them, late in a loss of Wi-Fi, or once the board has recovered."""
    random = Random(seed)
    kinds = random.sample(["cycle", "roaming", random.choice(["cycle", "roaming"])], 3)
    faults, inside_s, outside_s = [], [], [8]
    for kind, at_s in zip(kinds, (10, 40, 70), strict=True):
        faults.append(f'{{ kind = "{kind}", at_s = {at_s}, for_s = {16 if kind == "roaming" else 2}, select = "all" }}')
        inside_s += [at_s + 14] * (kind == "roaming")
        outside_s.append(at_s + random.randint(26, 28))
    times_s = sorted([random.choice(inside_s), *random.sample(outside_s, random.randint(0, 2))])
    inputs = ", ".join(f"{{ at_s = {at_s}, pin = 0 }}" for at_s in times_s)
    return write_bell(folder, f"fault = [{', '.join(faults)}]", 100, inputs, BUGS[seed % len(BUGS)])


def draw_peak(folder, seed, gap_s=2):
    """A script in which a request precedes and follows each fault. Odd seeds have the bug."""
    random, faults, requests = Random(seed), [], []
    for number in range(1, 4):
        kind, board = random.choice(["cycle", "cycle", "isolate"]), random.choice(["b1", "b2", "b3"])
        faults.append(f'{{ kind = "{kind}", at_s = {number * gap_s}, for_s = 0.5, select = ["{board}"] }}')
    for number in range(1, 5):
        requests.append(f'{{ at_s = {number * gap_s - 0.5}, operation = "bump", key = "a" }}')
    steps = f"fault = [{', '.join(faults)}]\noperation = [{', '.join(requests)}]\n"
    steps += f'wait = [{{ at_s = {gap_s + 0.5}, until = "up" }}]'
    return write_peak(folder, forgets=seed % 2, steps=steps, duration_s=4 * gap_s)


def index_checks(document):
    return {check["name"]: check for check in document["checks"]}


def list_verdicts(document):
    return {name: (check["verdict"], check["tested"]) for name, check in index_checks(document).items()}


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_campaign_whole_by_kind_and_outage_by_outage(seed, tmp_path):
    def judge(campaign):
        return brownout.run(campaign, SIM_RIG, seed, tmp_path / "runs").document

    campaign = draw_bell(tmp_path, seed)
    whole = judge(campaign)
    by_kind = judge(replace(campaign, under_test=replace(campaign.under_test, by_kind=True)))
    assert whole["verdict"] == by_kind["verdict"], (list_verdicts(whole), list_verdicts(by_kind))
    if BUGS[seed % len(BUGS)] == "without Wi-Fi":
        assert whole["verdict"] == "invalid"
    for trial in split_into_trials(campaign):
        alone = judge(select_outage(campaign, trial.kind))
        (row,) = [row for row in by_kind["outages"] if row["outage"] == trial.kind]
        assert row in alone["outages"]
        assert alone["verdict"] == row["result"]

    ours, theirs = index_checks(whole), index_checks(by_kind)
    assert ours.pop("rate")["measures"] == theirs.pop("rate")["measures"]
    assert ours["faults"]["metrics"] == theirs["faults"]["metrics"]
    assert "more kind" in theirs["faults"]["detail"]
    if whole["verdict"] == "valid":
        for name in ("outages", "survived", "power", "network", "longest_outage_s"):
            assert ours["comes back"]["metrics"][name] == theirs["comes back"]["metrics"][name]
    for name, check in theirs.items():
        assert {*check["metrics"]} <= {*COMBINERS_BY_CHECK.get(name, ()), *check.get("measures", ())}


@pytest.mark.repeats(keep=2)
@pytest.mark.rest
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("draw", [draw_peak, draw_bell])
def test_setting_in_the_rig_and_in_the_campaign(draw, seed, tmp_path):
    random, campaign = Random(seed), draw(tmp_path, seed)
    name = ("switch_ms", "latency_ms", "erase_ms", "boot_ms", "program_ms", "work_ms", "connect_ms")[seed % 7]
    value = float(random.randint(20, 60))
    times = {name: (value, value) if name == "latency_ms" else value}
    results = []
    for one, rig in (replace(campaign, sim=times), SIM_RIG), (campaign, SIM_RIG.with_place(**times)):
        history = brownout.simulate(brownout.plan(one, rig, seed), rig).history
        warnings = list_ineffective_settings(one, rig=rig, asks_micropython=False)
        results.append((check_history(history), history.faults, warnings))
    assert results[0] == results[1]
    is_unused = draw is draw_bell and name not in ("switch_ms", "latency_ms", "boot_ms")
    assert any(name in warning for warning in warnings) == is_unused


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("draw", [draw_peak, draw_bell])
def test_all_steps_a_minute_later(draw, seed, tmp_path):
    campaign = draw(tmp_path, seed)
    early = check_history(run_on_sim(campaign, seed).history)
    late = check_history(run_on_sim(move_steps(campaign, lambda at_s: at_s + 60), seed).history)
    assert list_verdicts(early) == list_verdicts(late)
    assert index_checks(early)["faults"]["metrics"] == index_checks(late)["faults"]["metrics"]
    if early["first"]:
        assert late["first"]["at_s"] - early["first"]["at_s"] == pytest.approx(60, abs=1)


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_run_judged_live_whole_and_in_pieces(seed, tmp_path):
    result = brownout.run(draw_peak(tmp_path, seed, gap_s=25), SIM_RIG, seed, tmp_path / "runs")
    whole = check_history(load_history(result.folder))
    pieced = judge_in_pieces(result.folder, should_cut=lambda _window, _share: True)
    assert pieced.pop("pieces") > 1
    assert list(iter_differences(whole, result.document)) == []
    for path, _whole_value, value in iter_differences(whole, pieced):
        assert (path.rpartition(".")[2], value) == ("first_operation_s", None)  # that request came after the piece
    told = {entry["check"] for entry in look_out(result.folder) if entry["type"] == "violation"}
    assert told == {check["name"] for check in whole["checks"] if check["verdict"] == "invalid"}


@pytest.mark.rest
@pytest.mark.parametrize("boot_ms", [4000, 150])
def test_same_faults_and_wait_for_a_protocol_and_a_project(boot_ms, tmp_path):
    steps = f"""
    fault = [{{ kind = "cycle", at_s = 1, for_s = 1, select = ["b1"] }}]
    wait = [{{ at_s = 2, until = "up", within_s = 0.1 }}]
    sim = {{ boot_ms = {boot_ms} }}
    """
    runs = [
        run_on_sim(one) for one in (write_peak(tmp_path, steps=steps, duration_s=3), write_bell(tmp_path, steps, 3))
    ]
    assert runs[0].history.manifest["script"] == runs[1].history.manifest["script"]
    assert [run.verdict for run in runs] == ["valid", "valid"]


def list_inputs_during_faults(campaign, kind):
    """For each fault of that kind: how long after its beginning each input comes, and with which text."""
    inputs, met = campaign.under_test.inputs, []
    for fault in [fault for fault in campaign.faults if fault.kind == kind]:
        met.append(set())
        for due in iter_due_inputs(inputs, campaign.faults, campaign.duration_s):
            texts, after_s = inputs[due.index_in_campaign].text, round(due.at_s - fault.at_s, 2)
            if 0 <= after_s < fault.for_s:
                met[-1].add((after_s, texts[(due.number - 1) % len(texts)]))
    return met


def test_repeating_inputs_meet_a_fault_in_its_trial_as_in_the_whole_campaign(tmp_path):
    for seed in range(25):
        random, faults, inputs = Random(seed), [], []
        for number, kind in enumerate(random.sample(["cycle", "roaming"] * 2, 4)):
            at_s = 10 + 100 * number + random.randint(0, 30)
            faults.append(f'{{ kind = "{kind}", at_s = {at_s}, for_s = 16, select = "all" }}')
        for _ in range(random.randint(1, 2)):
            start = random.choice(["", f"at_s = {random.randint(0, 300)},"])
            texts = ["on", "off", "dim"][: random.randint(1, 3)]
            inputs.append(f"{{ {start} every_s = {random.choice([0.7, 3, 25, 75])}, text = {texts} }}")
        campaign = write_bell(tmp_path, f"fault = [{', '.join(faults)}]", 420, ", ".join(inputs))
        for trial in split_into_trials(campaign):
            kind = trial.campaign.faults[0].kind
            assert list_inputs_during_faults(trial.campaign, kind) == list_inputs_during_faults(campaign, kind), seed


@pytest.mark.long
def test_repeating_press_without_wifi_is_found_by_kind(tmp_path):
    faults = """fault = [{ kind = "cycle", at_s = 10, for_s = 2, select = "all" },
        { kind = "roaming", at_s = 60, for_s = 20, select = "all" }]"""
    campaign = write_bell(tmp_path, faults, 100, "{ every_s = 75, pin = 0 }", "without Wi-Fi")
    by_kind = replace(campaign, under_test=replace(campaign.under_test, by_kind=True))
    for one in campaign, by_kind:
        assert brownout.run(one, SIM_RIG, 1, tmp_path / "runs").document["verdict"] == "invalid"
