"""Lists the excuses that may keep a board from being blamed, but must not let it pass.

Either the boards could still have worked meanwhile, though more slowly, or they may have caused the trouble themselves.
second_opinion.py runs the checks with each of these and without it. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from ....history.finding_kinds import Remedy
from ....history.host_lag import BRIEF_STANDSTILLS_KEY, HOST_LAG_KEY, LATE_KEY, Flood, read_floods
from ....history.path_delays import PATH_DELAYS_KEY
from ..stats.interval_index import duration_excluding_ns
from ..timeline.mishaps import convert_slow_path
from ..timeline.run_index import RunIndex

Document = Mapping[str, Any]
GATEWAY_FLOOD_MESSAGES_PER_S = 1500  # into its proxy and out of it


class DoubtfulExcuse(NamedTuple):
    """remove: returns a manifest without it. explain: names it for people, beside a finding of that time.

    is_record_sound: it has hidden nothing, so a check that passes without the excuse has passed.
    """

    remove: Callable[[Document], Document]
    explain: Callable[[int], str]
    remedy: Remedy
    is_record_sound: bool


def list_doubtful_excuses(run: RunIndex) -> list[DoubtfulExcuse]:
    excuses = []
    if run.slow_ns:
        remedy = Remedy.RELIEVE_GATEWAY if run.slow_paths else Remedy.FREE_THE_HOST
        excuses.append(DoubtfulExcuse(_remove_slow_times, partial(_explain_slow_time, run), remedy, True))
    if floods := _find_harmful_floods(run):
        remove, explain = partial(_remove_flooded_failures, floods), partial(_explain_flood, run, floods)
        excuses.append(DoubtfulExcuse(remove, explain, Remedy.SEND_LESS, False))
    if run.starved_ns:
        text = "the host was too slow, so the boards may not be at fault"
        excuses.append(DoubtfulExcuse(_remove_starvation, lambda _at_ns: text, Remedy.FREE_THE_HOST, False))
    return excuses


def _remove_starvation(manifest: Document) -> Document:
    return {**manifest, "processor": {"spells": []}}


# A slow gateway, and brief standstills of the host.


def _remove_slow_times(manifest: Document) -> Document:
    host_lag = {**manifest.get(HOST_LAG_KEY, {}), BRIEF_STANDSTILLS_KEY: []}
    return {**manifest, PATH_DELAYS_KEY: [], HOST_LAG_KEY: host_lag}


def _explain_slow_time(run: RunIndex, at_ns: int) -> str:
    """Names the last one that began before that time."""
    causes = [(period.from_ns, convert_slow_path(run, period).detail) for period in run.slow_paths]
    for from_ns, until_ns in run.brief_standstills_ns:
        causes.append((from_ns, f"this computer stalled from {run.moment(from_ns)} to {run.moment(until_ns)}"))
    _, text = max((cause for cause in causes if cause[0] <= at_ns), default=min(causes))
    return f"{text}, which may explain this"


# Failures of the surroundings during which the boards flooded them.


def _find_harmful_floods(run: RunIndex) -> list[Flood]:
    """The floods that may have made the host late, or kept a broker or a gateway's programs from answering."""
    floods = read_floods(run.history.manifest)
    for period in run.slow_paths:
        if (period.messages_per_s or 0) >= GATEWAY_FLOOD_MESSAGES_PER_S:
            message_count = round((period.messages_per_s or 0) * (period.until_ns - period.from_ns) / 1e9)
            floods.append(Flood(period.from_ns, period.until_ns, message_count))
    troubles = [*run.late_ns, *((failure.from_ns, failure.until_ns) for failure in run.failures)]
    flooded = [trouble for trouble in troubles if _is_flooded(floods, *trouble)]
    return [flood for flood in floods if any(flood.from_ns < end and start < flood.until_ns for start, end in flooded)]


def _is_flooded(floods: Sequence[Flood], from_ns: int, until_ns: int) -> bool:
    """A part that was stopped from outside passes nothing on meanwhile, and what has piled up is soon delivered."""
    return 2 * duration_excluding_ns(from_ns, until_ns, (flood[:2] for flood in floods)) < until_ns - from_ns


def _remove_flooded_failures(floods: Sequence[Flood], manifest: Document) -> Document:
    failures = [
        failure
        for failure in manifest.get("surroundings", ())
        if not _is_flooded(floods, failure["from_ns"], failure["until_ns"])
    ]
    host_lag = manifest.get(HOST_LAG_KEY, {})
    late_periods = [period for period in host_lag.get(LATE_KEY, ()) if not _is_flooded(floods, *period)]
    return {**manifest, "surroundings": failures, HOST_LAG_KEY: {**host_lag, LATE_KEY: late_periods}}


def _explain_flood(run: RunIndex, floods: Sequence[Flood], at_ns: int) -> str:
    flood = max((flood for flood in floods if flood.from_ns <= at_ns), default=min(floods))
    rate = flood.messages * 1e9 / max(1, flood.until_ns - flood.from_ns)
    return (
        f"the boards sent {rate:,.0f} messages a second from {run.moment(flood.from_ns)} to"
        f" {run.moment(flood.until_ns)}, so they may have caused the infrastructure failure that would explain this"
    )
