"""Learns the pace of a user's code from short trial runs: how long it waits, and which of its options are times.

Each trial is calm at first, and then cuts one board off, since some timers are set only when an answer is missing.
Each process makes a trial once. Must not know any particular protocol.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from statistics import median

from ..config.campaign.file import Campaign, FaultSpec
from ..config.campaign.planner import plan
from ..config.rig.file import load_rig
from ..errors import RigError, UsageError
from ..labs.simulated.runs import simulate
from ..protocols.user_code import discard_prints
from .waits import WaitLog

ProtocolOptions = Mapping[str, Mapping[str, int]]

TRIAL_VOTERS = 3
TRIAL_S = 1.0  # of the first trial; a second is longer if the waits call for that
TRIAL_WAITS = 6  # it lasts for so many of the longest wait
TRIAL_OPERATIONS = 10
TRIAL_TIMING = {"tick_ms": 20, "resend_ms": 20}  # short, so that these are not taken for the protocol's own times
MIN_WAITS_IN_CAMPAIGN = 3  # what does not fit so often into the campaign is housekeeping, and no timeout
MAX_WAIT_FACTOR = 10  # a wait comes from a time in milliseconds only if it is at most so many times that option

logs_by_trial: dict[object, WaitLog] = {}


def make_calm_trial(campaign: Campaign, options: ProtocolOptions, duration_s: float, operation_count: int) -> Campaign:
    """A few boards with these options on a perfect network, without faults and without the user's check."""
    load = campaign.workload
    workload = replace(
        load,
        operations=(),
        operations_per_s=operation_count / duration_s,
        full_s=duration_s,
        quiet_s=0.0,
        is_brief=True,
    )
    checks = replace(campaign.checks, progress_within_s=duration_s, converge_within_s=duration_s)
    sources = {file: text for file, text in campaign.sources.items() if file != campaign.checker}
    trial = replace(campaign, options=options, workload=workload, checks=checks, duration_s=duration_s)
    trial = replace(trial, voters=min(TRIAL_VOTERS, campaign.voters), learners=0, serial_only=0, names=())
    trial = replace(trial, checker=None, sources=sources, chance={})
    return replace(trial, faults=(), waits=(), nemesis=None, churn=None, network=None, sites=None, as_written=None)


def _run_trial(campaign: Campaign, options: ProtocolOptions, duration_s: float) -> WaitLog:
    settings = campaign.protocols, campaign.program, campaign.voters, campaign.timing, campaign.sim, campaign.workload
    key = (*campaign.sources.values(), repr((settings, options, duration_s)))
    if key not in logs_by_trial:
        half_s = round(duration_s / 2, 3)
        faults = (FaultSpec("trial", "isolate", half_s, half_s, select=("b1",)),)
        trial = make_calm_trial(campaign, options, duration_s, TRIAL_OPERATIONS)
        trial = replace(trial, faults=faults, timing={**TRIAL_TIMING, **campaign.timing})
        rig, log = load_rig("sim"), WaitLog(trial.sources)
        # Code that does not start with these options is reported by the run that needs them.
        with suppress(RigError, UsageError), discard_prints():
            simulate(plan(trial, rig, 1), rig, parts=log.make_factories, traced=False, checked=False, examined=False)
        logs_by_trial[key] = log
    return logs_by_trial[key]


def _list_usual_waits_ms(campaign: Campaign, log: WaitLog) -> list[int]:
    return [ms for ms in log.usual_waits_ms if ms * MIN_WAITS_IN_CAMPAIGN <= 1000 * campaign.duration_s]


def _choose_trial_length_s(campaign: Campaign, options: ProtocolOptions) -> float:
    waits_ms = _list_usual_waits_ms(campaign, _run_trial(campaign, options, TRIAL_S))
    return max(TRIAL_S, TRIAL_WAITS * max(waits_ms, default=0) / 1e3)


def observe_waits_ms(campaign: Campaign, options: ProtocolOptions) -> list[int]:
    """The waits of the user's protocols with these options, the longest first. A program shows none."""
    if campaign.program is not None:
        return []
    return _list_usual_waits_ms(campaign, _run_trial(campaign, options, _choose_trial_length_s(campaign, options)))


def observe_period_ms(campaign: Campaign) -> int:
    """How often a board sends something by itself; 0 if none did so twice. For code that shows no waits."""
    log = _run_trial(campaign, campaign.options, min(campaign.duration_s, TRIAL_WAITS * TRIAL_S))
    return round(median(log.pauses_ms or [0]))


def is_time_option(campaign: Campaign, protocol: str, option: str, value: int, other_value: int) -> bool:
    """Whether the first thing that another value changes is the length of a wait, of about the option's size."""
    options = {**campaign.options, protocol: {**campaign.options.get(protocol, {}), option: other_value}}
    duration_s = _choose_trial_length_s(campaign, campaign.options)
    logs = (_run_trial(campaign, each, duration_s) for each in (campaign.options, options))
    for usual, changed in zip(*(log.waits for log in logs), strict=False):
        if usual != changed:
            is_of_its_size = max(usual.ms, changed.ms) <= MAX_WAIT_FACTOR * max(value, other_value)
            return bool(usual.place == changed.place and is_of_its_size)
    return False
