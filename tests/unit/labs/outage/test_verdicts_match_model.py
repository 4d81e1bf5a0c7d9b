"""The outage checks against devices whose truth is known, under random faults and with imperfect consoles.

To look into a failing case: `device_rig.run_outage_case(SEED)` returns its history and its checks.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

import pytest
from brownout.config.campaign.file import FaultSpec
from brownout.config.campaign.planner import plan
from brownout.config.campaign.under_test import UnderTest
from brownout.labs.outage.session import OutageSession
from brownout.labs.simulated.runs import InMemoryRunRecorder
from device_model import BUGS
from device_rig import (
    HEALTH_CHECKS,
    DeviceRig,
    generate_firmware,
    load_bundled_campaign,
    load_virtual_rig,
    run_outage_case,
)
from thoroughness import quick_or_long

SHARD_COUNT = 4  # so that several workers share the cases
CASE_COUNT = quick_or_long(2000, 20_000)  # 100,000 take 45 CPU minutes
# Combinations that the first 2,000 lack.
RARE_SEEDS = (6849, 10580, 18094, 24318, 25418, 25566, 50186, 54972, 55933, 57739, 60038, 71600, 72056)


def overlaps_other_fault(unproven_record, records):
    """Whether another fault was in place at some time while this one was."""
    spans = {}
    for record in records:
        spans[record.id] = (spans.get(record.id, (record.at_ns,))[0], record.at_ns)
    from_ns, until_ns = spans.pop(unproven_record.id)
    return any(span[0] <= until_ns and span[1] >= from_ns for span in spans.values())


def lacks_evidence(case):
    """Whether the rig or the plan left even a perfect observer unable to tell that a sound device is sound."""
    devices = case.rig.devices.values()
    if case.rig.defect in ("leaky link", "stuck switch") or any(device.console.has_lost_lines for device in devices):
        return True
    if any(
        record.stage == "unproven" and overlaps_other_fault(record, case.history.faults)
        for record in case.history.faults
    ):
        return True  # such as a reset of a board that another fault keeps off
    only_remembers_failed = [check.name for check in case.checks if check.verdict != "valid"] == ["remembers"]
    has_no_comparison = not any(device.has_reloaded for device in devices)
    return only_remembers_failed and (has_no_comparison or any(device.has_unobserved_write for device in devices))


def describe_verdict_error(case):
    if case.has_shown_bug and case.verdict == "valid":
        return f"a device that {case.bug} is valid"
    if not case.bug and (case.verdict == "invalid" or (case.verdict == "unknown" and not lacks_evidence(case))):
        return (
            f"a sound device is {case.verdict}: {[check.detail for check in case.checks if check.verdict != 'valid']}"
        )
    recovery = next(check for check in case.checks if check.name == "comes back")
    outage_kinds = {kind for device in case.rig.devices.values() for _, _, kind in device.disruptions}
    return next((f"counts a {kind} outage that never happened" for kind in ("power", "network")
                 if recovery.metrics[kind] and kind not in outage_kinds), None)  # fmt: skip


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("shard", range(SHARD_COUNT))
def test_verdicts_match_ground_truth(shard):
    errors_by_seed, outcomes = {}, Counter()
    for seed in range(shard, CASE_COUNT, SHARD_COUNT):
        case = run_outage_case(seed)
        if error := describe_verdict_error(case):
            errors_by_seed[seed] = error
        if case.has_shown_bug or not case.bug:
            outcomes[case.bug or "sound", case.verdict] += 1
    assert not errors_by_seed
    # The model has to exercise the checks, and `unknown` must not be their way out.
    assert outcomes["sound", "valid"] > 4 * outcomes["sound", "unknown"]
    detected_count = sum(outcomes[bug, "invalid"] for bug in BUGS)
    assert detected_count > 10 * sum(outcomes[bug, "unknown"] for bug in BUGS if bug != "reboots")
    assert sum(outcomes[bug, "invalid"] + outcomes[bug, "unknown"] > 0 for bug in BUGS) >= len(BUGS) - 3


@pytest.mark.parametrize("seed", RARE_SEEDS)
def test_rare_cases_match_ground_truth(seed):
    assert describe_verdict_error(run_outage_case(seed)) is None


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
