"""Which outages `brownout new outage` plans, and how they are split into trials."""

from __future__ import annotations

from dataclasses import replace

import pytest
from brownout import load_rig
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.under_test import UnderTest
from brownout.config.faults.outage_kinds import CLOSING_KINDS, OUTAGE_KINDS, group_into_outages, name_outage
from brownout.errors import UsageError
from brownout.history.types import Check, Verdict
from brownout.on_gateway.devices import lwip
from brownout.subjects.own_firmware.checks.kind_results import KindResult, build_outage_rows
from brownout.subjects.own_firmware.checks.provisions import build_provision_rows
from brownout.subjects.own_firmware.lab.trials import select_outage, split_into_trials
from brownout.subjects.own_firmware.wizard.field_outages import FaultTargets
from brownout.subjects.own_firmware.wizard.wizard import build_campaign


def plan_campaign(*, night=False, **device):
    support = load_rig("virtual").support
    targets = FaultTargets(["b1"], ["b1"], ["b1"], support, 1.5, True, ("set", "1"), has_uplink_switch=True, **device)
    return build_campaign(UnderTest(("topic", "lux"), every_s=3 * targets.period_s), targets, night=night)


@pytest.mark.rest
@pytest.mark.parametrize("period_s", [1.0, 60.0, 600.0])
@pytest.mark.parametrize("keep_alive_s", [0, 15, 3600])
def test_every_kind_is_tried_however_slow_the_device(keep_alive_s, period_s, tmp_path):
    campaign = plan_campaign(keep_alive_s=keep_alive_s, period_s=period_s, writes_flash=True)
    trials = split_into_trials(campaign)
    assert {trial.kind for trial in trials} == {*OUTAGE_KINDS, *CLOSING_KINDS, "uptime"}
    assert sum(len(trial.campaign.faults) for trial in trials) == len(campaign.faults)
    for trial in trials:
        (tmp_path / "trial.toml").write_text(format_campaign(trial.campaign))
        faults = load_campaign(str(tmp_path / "trial.toml")).faults
        assert {*map(name_outage, group_into_outages(faults))} == {trial.kind}
        assert faults[0].at_s == campaign.faults[0].at_s


@pytest.mark.parametrize("keep_alive_s", [2, 10, 15])
def test_endless_reconnects_have_time_to_show(keep_alive_s):
    (trial,) = split_into_trials(select_outage(plan_campaign(keep_alive_s=keep_alive_s), "connection dropped silently"))
    (fault,) = trial.campaign.faults
    assert fault.at_s > 2 * keep_alive_s
    assert trial.campaign.duration_s - fault.at_s > 5 * keep_alive_s


@pytest.mark.parametrize(("options", "for_s"), [({}, 30), ({"night": True}, 300), ({"long_outage_s": 600.0}, 600)])
def test_long_outage_follows_the_options(options, for_s):
    assert [fault.for_s for fault in plan_campaign(**options).faults if "tries" in fault.parameters] == [for_s]


def test_sleeping_device_cannot_sleep_through_every_outage():
    campaign = plan_campaign(period_s=150.0, holds_connection=False)
    assert max(fault.for_s for fault in campaign.faults if fault.kind == "broker_kill") > 150
    assert [*campaign.under_test.not_applicable] == ["many reconnects"]


def test_broker_that_returns_first_is_no_outage_at_boot():
    *_, power_first, broker_first = map(name_outage, group_into_outages(load_campaign("outage").faults))
    assert (power_first, broker_first) == ("broker stopped at boot", "power cut")


def test_unknown_outage_is_refused_with_a_hint():
    with pytest.raises(UsageError, match="did you mean 'power cut'"):
        split_into_trials(select_outage(plan_campaign(), "power-cut"))


def test_declared_keep_alive_buys_no_time():
    under_test = replace(plan_campaign().under_test, notice_within_s=120.0)
    assert {under_test.time_to_notice_s(keep_alive_s) for keep_alive_s in (0, 4, 301, 3600)} == {120}


def test_retransmissions_have_the_measured_times_of_lwip():
    assert [int(lwip.time_to_retransmission_s(outage_s)) for outage_s in (30, 120)] == [16, 70]
    assert round(lwip.GIVES_UP_AFTER_S / 60) == 19


@pytest.mark.parametrize("missing", [None, *OUTAGE_KINDS])
def test_provision_is_shown_only_with_every_kind(missing):
    results = [KindResult(kind, "valid") for kind in OUTAGE_KINDS if kind != missing]
    checks = [Check("comes back", Verdict.VALID, "", metrics={"power": 1, "network": 1})]
    rows = build_provision_rows(checks, build_outage_rows(results, UnderTest(("topic", "lux"))))
    assert rows[0]["shown"] == (missing is None)
