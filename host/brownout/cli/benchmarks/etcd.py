"""Measures the built-in firmware beside etcd, on five virtual boards under the same load and faults, in real time.

It runs the campaign that `brownout new server` writes, and takes its figures from what `brownout compare` reads. It
must not compute a figure of its own.
"""

from __future__ import annotations

import math
import shutil
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...checkers.analysis.timeline.run_index import timing_setting
from ...config.campaign.file import Campaign
from ...config.campaign.settings import apply_settings
from ...config.rig.file import load_rig
from ...errors import RigError
from ...measuring.comparing.groups import FOLDER, Trial, read_groups
from ...measuring.comparing.run_summary import summarise_runs
from ...measuring.comparing.servers_beside_log import CALM_WRITE, LOG_CATCH_UP
from ...measuring.metrics.metric_table import name_kind_metric
from ...output.report.convergence import NO_VALUE, format_figure, format_number
from ...runner import run
from ...subjects.servers.catch_up import MARKER_INTERVAL_S
from ...subjects.servers.scaffold import CLIENT, COMPARISON, START_SCRIPT, create_starter_server
from ...util.toml_reader import TomlTable
from .measurements import Measurement
from .workbench import Workbench

SEEDS = range(1, 6)
OURS = "ours"
EQUAL_WITHIN_MS = 25
# Each etcd -> its heartbeat interval and its election timeout, in ms.
ETCD_TIMERS_MS = {"default etcd": (100, 1000), "quick etcd": (50, 400)}
OUR_TIMERS = ("propose_timeout_ms", "vote_timeout_ms", "resend_ms", "probe_period_ms", "suspicion_ms")
PACKAGE_BY_PROGRAM = {"etcd": "etcd-server", "nft": "nftables", "ip": "iproute2"}
# Each kind of fault in the campaign -> what it is there.
FAULT_NAMES = {
    "cut": "a cut of the leader",
    "cycle": "a cut of a follower",
    "isolate": "an isolation of the leader",
    "split": "a split",
    "blackout": "a blackout",
}
LIMITS = (
    "Our clients and boards talk through a broker, and those of etcd directly. Our boards are MicroPython processes"
    " whose flash is a file that is never synced; etcd syncs to a disk. Only etcd gets further requests: its catch-up"
    f" is found by reading every {MARKER_INTERVAL_S * 1000:.0f} ms, and includes its start, while ours begins after"
    " boot and join. The seed draws the sides of the split, so it may spare etcd's leader. Reads, throughput, memory"
    " and radios are left out"
)

Median = Mapping[str, Any]  # as `summarise_runs` returns it


def measure(workbench: Workbench, seeds: Sequence[int] = SEEDS) -> list[Measurement]:
    if missing := [program for program in PACKAGE_BY_PROGRAM if shutil.which(program) is None]:
        packages = " ".join(PACKAGE_BY_PROGRAM[program] for program in missing)
        note = f"not measured, since {missing[0]} is not installed; try `sudo apt install {packages}`"
        return [Measurement("the firmware beside etcd", None, "ms", 1.0, 0, note=note)]
    folder = workbench.folder / "etcd"
    create_starter_server(folder)
    campaigns, rig = make_campaigns(folder), load_rig("virtual")

    # The sides take turns, so that a machine which gets busier favours none of them.
    for seed in seeds:
        for side, campaign in campaigns.items():
            workbench.progress(f"{side}, seed {seed}", 0, 1)
            if run(campaign, rig, seed, folder / side).verdict == "invalid":
                raise RigError(f"the run of {side} is invalid for seed {seed}")
    groups = read_groups([folder / side for side in campaigns], FOLDER, workbench.progress)
    return compare_sides({side: groups.trials[str(folder / side)] for side in campaigns})


def make_campaigns(folder: Path) -> dict[str, Campaign]:
    """Side -> its campaign. folder: one that has the files of `brownout new server`."""
    document = TomlTable.read(folder / COMPARISON)
    campaigns = {}
    for side, (heartbeat_ms, election_ms) in ETCD_TIMERS_MS.items():
        start = f"./{START_SCRIPT} --heartbeat-interval {heartbeat_ms} --election-timeout {election_ms}"
        settings = {"server.start": start, "server.client": CLIENT, "server.leader": "is_leader"}
        campaigns[side] = apply_settings(document, settings)
    return {**campaigns, OURS: apply_settings(document, {})}


def compare_sides(trials: Mapping[str, Sequence[Trial]]) -> list[Measurement]:
    """One row for each figure: ours beside that of the quicker etcd. Its note has those of all three."""
    rows = [_compare_figure("baseline write", CALM_WRITE, trials, more=_describe_method(trials))]
    for kind, fault in FAULT_NAMES.items():
        downtime = name_kind_metric("onset_downtime_ms", kind)
        rows.append(_compare_figure(f"downtime during {fault}", downtime, trials, allows_errors=True))
        if kind == "blackout":  # no board can answer during it, and so none misses anything
            continue
        rows.append(_compare_figure(f"write during {fault}", name_kind_metric("fault_write_ms", kind), trials))
        rows.append(_compare_figure(f"catch-up after {fault}", name_kind_metric(LOG_CATCH_UP, kind), trials))
    return rows


def _compare_figure(
    name: str, metric: str, trials: Mapping[str, Sequence[Trial]], *, allows_errors: bool = False, more: str = ""
) -> Measurement:
    """allows_errors: the target is etcd's figure plus the errors of both, instead of etcd's figure."""
    medians: dict[str, Median] = {}
    descriptions = []
    for side in (OURS, *ETCD_TIMERS_MS):
        figures = [trial.figures["", metric] for trial in trials[side] if ("", metric) in trial.figures]
        if figures:
            medians[side] = summarise_runs(figures)
            descriptions.append(f"{side} {_describe_median(medians[side], [figure.value for figure in figures])}")
        else:
            descriptions.append(f"{side} {NO_VALUE}")
    note = "; ".join(descriptions) + more

    quicker = min(medians.keys() - {OURS}, key=lambda side: (medians[side]["median"], side), default=None)
    if OURS not in medians or quicker is None:
        return Measurement(name, None, "ms", 1.0, 0, note=note)
    ours, theirs = medians[OURS], medians[quicker]
    fields: dict[str, Any] = {"samples": ours["count"], "note": note}
    target = 1.0
    if allows_errors:
        target = round(theirs["median"] + ours.get("error_ms", 0.0) + theirs.get("error_ms", 0.0), 1)
        fields |= {"measure": "value", "note": f"{_say_who_is_ahead(ours, theirs, quicker)}: {note}"}
    row = Measurement.from_values(name, ours["median"], "ms", target, (quicker, theirs["median"]), **fields)
    winner, loser = (ours, theirs) if row.meets_target else (theirs, ours)
    return replace(row, is_undecided=_may_be_overtaken(winner, loser))


def _may_be_overtaken(leading: Median, trailing: Median) -> bool:
    """Whether a lead may be false, because the shorter time is only a lower bound or the longer one an upper bound."""
    return bool(leading["more_than"] or trailing.get("at_most"))


def _say_who_is_ahead(ours: Median, theirs: Median, their_name: str) -> str:
    if any("error_ms" not in median or median["more_than"] for median in (ours, theirs)):
        return "not known who is ahead"
    distance_ms, error_ms = abs(ours["median"] - theirs["median"]), ours["error_ms"] + theirs["error_ms"]
    if distance_ms > error_ms:
        leading, trailing = sorted((ours, theirs), key=lambda median: median["median"])
        name = OURS if leading is ours else their_name
        return "not known who is ahead" if _may_be_overtaken(leading, trailing) else f"{name} is ahead"
    return f"within {max(EQUAL_WITHIN_MS, math.ceil(distance_ms + error_ms))} ms of each other"


def _describe_median(median: Median, values_ms: Sequence[float]) -> str:
    """The median of the runs with its marks and its error, and the least and the most of them."""
    text = format_figure(median, "median", 2)
    return f"{text} ms ({format_number(min(values_ms), 2)} to {format_number(max(values_ms), 2)})"


def _describe_method(trials: Mapping[str, Sequence[Trial]]) -> str:
    """The verdicts, the timers of each side, and what the comparison leaves out."""
    verdicts = Counter(verdict for side in trials.values() for trial in side for verdict in trial.verdicts)
    verdicts_text = ", ".join(f"{count} {verdict}" for verdict, count in verdicts.items())
    our_timers = ", ".join(f"{name} {timing_setting({}, name)}" for name in OUR_TIMERS)
    their_timers = "; ".join(
        f"{side} has heartbeats every {heartbeat_ms} ms, and an election timeout of {election_ms} ms"
        for side, (heartbeat_ms, election_ms) in ETCD_TIMERS_MS.items()
    )
    timers = f"Our timers are {our_timers}, and voters give up sooner on an absent one; {their_timers}"
    return f". Runs: {verdicts_text}. {timers}. {LIMITS}"
