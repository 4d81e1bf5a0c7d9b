"""The outage checks against devices whose truth is known, under random faults and with imperfect consoles.

To look into a failing case: `device_rig.run_outage_case(SEED)` returns its history and its checks.
To count the outcomes of further seeds: `PYTHONPATH=tests/support python THIS_FILE FIRST_SEED COUNT`.
"""

from __future__ import annotations

import sys
from collections import Counter
from dataclasses import replace
from random import Random

import pytest
from brownout.checkers import find_rows, run_rows
from brownout.checkers.analysis.run.run import Run
from brownout.config.campaign.file import FaultSpec
from brownout.config.campaign.planner import plan
from brownout.config.campaign.under_test import UnderTest
from brownout.config.faults.outage_kinds import name_outage
from brownout.history.types import NOTHING_TO_ACT_ON
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.subjects.own_firmware.checks.kind_results import summarise_outages
from brownout.subjects.own_firmware.lab.session import OutageSession
from device_model import BUGS
from device_rig import (
    HEALTH_CHECKS,
    DeviceRig,
    generate_firmware,
    judge_outage_run,
    load_bundled_campaign,
    load_virtual_rig,
    run_outage_case,
)
from thoroughness import quick_or_long

SHARD_COUNT = 4  # so that several workers share the cases
CASE_COUNT = quick_or_long(2000, 20_000)  # 100,000 take about one CPU hour
# Combinations that are rare.
RARE_SEEDS = (1563, 2678, 5287, 17625, 50705, 52177, 53088, 53585, 203089, 205064, 218251, 218628, 218635,
              224223, 224456, 237899, 242273, 255021, 256515, 262411, 265524, 403348, 404591)  # fmt: skip


def overlaps_other_fault(fault_record, records):
    """Whether another fault was in place at some time while this one was."""
    spans = {}
    for record in records:
        spans[record.id] = (spans.get(record.id, (record.at_ns,))[0], record.at_ns)
    from_ns, until_ns = spans.pop(fault_record.id)
    return any(span[0] <= until_ns and span[1] >= from_ns for span in spans.values())


def find_checks_without_evidence(case):
    """The checks that even a perfect observer could not pass for a sound device, given this rig and this plan."""
    devices, records, names = case.rig.devices.values(), case.history.faults, set()
    if case.rig.has_failed or any(
        record.stage == "unproven" and overlaps_other_fault(record, records) for record in records
    ):  # such as a reset of a board that another fault keeps off
        names |= {"faults", "comes back", "remembers"}
    if case.rig.has_failed and case.rig.defect == "stuck switch":  # the boot that would find the command never comes
        names.add("retained")
    if any(device.console.has_lost_lines for device in devices):
        names |= {"telemetry", "remembers", "comes back", "works alone", "still listens"}
        names |= {"faults"} if case.rig.has_missed_too_often else set()  # a lost sign of work looks like a miss
    if not any(device.has_reloaded for device in devices) or any(device.has_unobserved_write for device in devices):
        names.add("remembers")
    # The plan is random, so it may lack the outage that would test a key such as `alone`.
    run = Run(case.history)
    if case.verdict == "unknown":
        checks = run_rows(find_rows(run), run)
        names |= {check.name for check in checks if not check.tested}
        listening = next(check for check in checks if check.name == "still listens")
        if listening.verdict == "valid" and not listening.metrics["outages"]:  # it has tested only subscriptions
            names.add("still listens")
        if any(check.detail.startswith("`staggered` went untested: no two boards") for check in case.checks):
            names.add("reconnects")
    return names


def describe_verdict_error(case):
    if case.has_shown_bug and case.verdict == "valid":
        return f"a device that {case.bug} is valid"
    records = case.history.faults  # a power_flap is proven by a boot, which may be that of another fault
    # A cut in a write needs no switch, so it may do the work of a stuck one.
    masking_kinds = ("power_flap", "cut_mid_write") if case.rig.defect == "stuck switch" else ("power_flap",)
    may_pass = any(record.kind in masking_kinds and overlaps_other_fault(record, records) for record in records)
    if case.rig.has_failed and case.verdict == "valid" and not may_pass:
        return f"a run with a {case.rig.defect} is valid"
    excused = find_checks_without_evidence(case)
    for check in () if case.bug else case.checks:
        if check.verdict == "invalid" or (check.verdict == "unknown" and check.name not in excused):
            return f"a sound device is {check.verdict} in `{check.name}`: {check.detail}"
    metrics = next(check for check in case.checks if check.name == "comes back").metrics
    disruptions = [disruption for device in case.rig.devices.values() for disruption in device.disruptions]
    for kind in {"power", "network"} - {kind for _, _, kind in disruptions}:
        if metrics[kind]:
            return f"counts a {kind} outage that never happened"
    if metrics["longest_outage_s"] > max(map(find_longest_outage_s, case.rig.devices.values())) + 0.1:
        return f"no outage lasted {metrics['longest_outage_s']} s"
    return describe_row_error(case) if case.rig.under_test.only and records else None


def describe_row_error(case):
    """A trial's row has its verdict, and the time until its device really worked again."""
    rows = [row for row in summarise_outages(Run(case.history), case.checks) if row["result"] != "not tried"]
    proofs = [record for record in case.history.faults if record.stage == "proven"]
    writes = (proof.evidence.get(board, {}).get("wrote", True) for proof in proofs for board in proof.boards)
    if (case.rig.under_test.only, case.verdict) == ("power cut in a write", "valid") and not any(writes):
        return f"no cut met a write, but the trial has the rows {rows}" if rows else None
    # An outage is acquitted of what came before it. A later one of the same trial may still be in doubt.
    if case.verdict == "invalid" and all(row["result"] == "unknown" for row in rows):
        failed_s = min(device.misbehaved_s for device in case.rig.devices.values() if device.has_misbehaved)
        return None if failed_s * 1e9 < case.history.faults[0].at_ns else "its outage was acquitted, but came first"
    (row,) = rows
    if (row["outage"], row["result"]) != (case.rig.under_test.only, case.verdict):
        return f"a trial that is {case.verdict} has the row {row}"
    device, *others = case.rig.devices.values()
    is_simple = not (others or case.planted_bug or device.firmware.startup_pause_s or len(case.rig.plan.faults) > 1)
    if is_simple and case.verdict == "valid" and device.firmware.health_check == "topic":
        restored_s = max(until_s for _, until_s, kind in device.disruptions if kind in ("power", "network"))
        true_s = min(at_s for at_s in device.heartbeats_s if at_s >= restored_s) - restored_s
        if not -0.011 < row["back_after_s"] - true_s < 0.011 + case.rig.switch_delay_s:
            return f"it was back after {true_s:.2f} s, not {row['back_after_s']}"
    return None


def find_longest_outage_s(device):
    longest_s = from_s = until_s = 0.0
    for start_s, end_s, kind in sorted(device.disruptions):
        if kind == "network":
            from_s, until_s = start_s if start_s > until_s else from_s, max(until_s, end_s)
            longest_s = max(longest_s, until_s - from_s)
    return longest_s


def judge_without_demands(case):
    """What the checks found. A random plan often lacks the outage that a key asks for, which is not their doing."""
    run = Run(case.history)
    if case.verdict == "unknown" and all(check.verdict == "valid" for check in run_rows(find_rows(run), run)):
        return "valid"
    return case.verdict


def classify_case(case):
    """Every class is held to a verdict, except "unseen bug": one that struck where no observer had to notice it."""
    if not case.planted_bug:
        return "sound, faulty rig" if case.rig.defect else "sound"
    return "shown bug" if case.has_shown_bug else "unseen bug" if case.bug else "dormant bug"


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("shard", range(SHARD_COUNT))
def test_verdicts_match_ground_truth(shard):
    errors_by_seed, outcomes, classes = {}, Counter(), Counter()
    for seed in range(shard, CASE_COUNT, SHARD_COUNT):
        case = run_outage_case(seed)
        if error := describe_verdict_error(case):
            errors_by_seed[seed] = error
        classes[classify_case(case)] += 1
        # `unknown` is often right on a faulty rig, and always if a fault found nothing to act on.
        has_idle_fault = any(NOTHING_TO_ACT_ON in record.evidence for record in case.history.faults)
        if case.has_shown_bug or not (case.bug or case.rig.defect or has_idle_fault):
            outcomes[case.bug or "sound", case.verdict if case.bug else judge_without_demands(case)] += 1
    assert not errors_by_seed
    # The model has to exercise the checks, and `unknown` must not be their way out.
    assert outcomes["sound", "valid"] > 15 * outcomes["sound", "unknown"]
    assert classes["shown bug"] > 2 * classes["unseen bug"]
    detected_count = sum(outcomes[bug, "invalid"] for bug in BUGS)
    assert detected_count > 10 * sum(outcomes[bug, "unknown"] for bug in BUGS if bug != "reboots")
    assert sum(outcomes[bug, "invalid"] + outcomes[bug, "unknown"] > 0 for bug in BUGS) >= len(BUGS) - 3


@pytest.mark.parametrize("seed", RARE_SEEDS)
def test_rare_cases_match_ground_truth(seed):
    assert describe_verdict_error(run_outage_case(seed)) is None


def test_power_cut_after_the_logins_does_not_hide_lockstep():
    firmware = replace(generate_firmware(Random(1)), bug="retries in lockstep", session="", backs_off=False)
    under_test = UnderTest(HEALTH_CHECKS[firmware.health_check], every_s=firmware.every_s, staggered=True)
    faults = (
        FaultSpec("fault", "broker_kill", 11.0, 7.7),
        FaultSpec("fault", "blackout", 30.0, 1.0, select="all"),
    )
    campaign = replace(load_bundled_campaign(), voters=4, under_test=under_test, faults=faults, duration_s=42)
    case = judge_outage_run(1, DeviceRig(plan(campaign, load_virtual_rig(), 1), [firmware] * 4, Random(1), ""))
    assert describe_verdict_error(case) is None
    assert [check.name for check in case.checks if check.verdict == "invalid"] == ["reconnects"]


def test_slow_switch_does_not_shorten_boot_without_broker():
    firmware = generate_firmware(Random(1))
    under_test = UnderTest(HEALTH_CHECKS[firmware.health_check], every_s=firmware.every_s)
    faults = (FaultSpec("fault", "broker_kill", 1.0, 5.0), FaultSpec("fault", "blackout", 1.0, 1.0, select="all"))
    campaign = replace(load_bundled_campaign(), voters=1, under_test=under_test, faults=faults, duration_s=7)
    run_plan = plan(campaign, load_virtual_rig(), 1)
    rig = DeviceRig(run_plan, [firmware], Random(1), "")
    rig.switch_delay_s = 3.0
    OutageSession(run_plan, rig.rig, InMemoryRunRecorder(run_plan), rig).run()
    ends_s = {kind: until_s for _from_s, until_s, kind in rig.devices["b1"].disruptions}
    assert ends_s["network"] - ends_s["power"] >= 0.99  # the planned 4 s count from the command, which takes 3


def run_trial(kind, faults, switch_delay_s=0.0, **firmware_options):
    firmware = replace(
        generate_firmware(Random(1)), session="", backs_off=False, restarts_to_reconnect=False, **firmware_options
    )
    under_test = UnderTest(HEALTH_CHECKS[firmware.health_check], every_s=firmware.every_s, back_within_s=30, only=kind)
    campaign = replace(load_bundled_campaign(), voters=1, under_test=under_test, faults=faults, duration_s=34)
    rig = DeviceRig(plan(campaign, load_virtual_rig(), 1), [firmware], Random(1), "")
    rig.switch_delay_s = switch_delay_s
    return judge_outage_run(1, rig)


@pytest.mark.parametrize("switch_delay_s", [0.0, 0.5])
@pytest.mark.parametrize("kind", ["broker_kill", "broker_off"])
def test_outage_at_boot_begins_once_the_power_is_off(kind, switch_delay_s):
    faults = (FaultSpec("fault", kind, 1.0, 9.0), FaultSpec("fault", "blackout", 1.0, 2.0, select="all"))
    events = run_trial(name_outage(faults), faults, switch_delay_s).history.events
    changes = [event.kind for event in events if event.kind in ("power", "network")]
    assert changes[-4:] == ["power", "network", "power", "network"]


@pytest.mark.parametrize(("retry_s", "outage_s"), [(1.0, 30), (14.0, 150), (25.0, 180)])
def test_end_of_a_trial_does_not_shorten_its_long_outage(retry_s, outage_s):
    """The device waits from a half to all of `retry_s` between its tries."""
    fault = FaultSpec("fault", "broker_refuse", 1.0, 30.0, parameters={"tries": 15, "reason": "unavailable"})
    case = run_trial("long outage", (fault,), retry_s=retry_s)
    assert find_longest_outage_s(case.rig.devices["b1"]) == pytest.approx(outage_s, rel=0.2)


@pytest.mark.parametrize("boot_s", [0.5, 2.0, 4.0, 6.5, 9.0])
def test_slow_boot_does_not_hide_an_obeyed_command(boot_s):
    command = FaultSpec("fault", "retained_command", 1.0, 8.0, select="all", parameters={"topic": "go", "text": "1"})
    faults = (command, FaultSpec("fault", "blackout", 1.0, 1.0, select="all"))
    case = run_trial(
        "retained command", faults, boot_s=boot_s, has_banner=True, answer="echo", bug="obeys retained commands"
    )
    assert next(check.verdict for check in case.checks if check.name == "retained") == (
        "invalid" if boot_s < 3 else "unknown"
    )


def print_outcomes(first_seed, count):
    outcomes = Counter()
    for case in map(run_outage_case, range(first_seed, first_seed + count)):
        if error := describe_verdict_error(case):
            print(f"seed {case.seed}: {error}", flush=True)
        outcomes[classify_case(case), "wrong" if error else case.verdict] += 1
    for (name, verdict), case_count in sorted(outcomes.items()):
        print(f"{name:20}{verdict:10}{case_count:7}")


if __name__ == "__main__":
    print_outcomes(*map(int, sys.argv[1:]))
