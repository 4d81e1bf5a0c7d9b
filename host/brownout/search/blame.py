"""Says whether a violation is due only to the settings that a search has drawn for a user's protocol."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from ..config.campaign.file import Campaign
from ..config.campaign.planner import plan
from ..config.rig.file import Rig
from ..history.finding_kinds import FindingKind, Remedy, Rule
from ..history.types import Verdict
from ..labs.simulated.runs import Simulated, simulate
from .custom_protocols import ProtocolOptions, custom_protocol_names, list_option_values, list_time_options


def are_settings_to_blame(pinned: Campaign, drawn: Campaign, simulated: Simulated, rig: Rig, seed: int) -> bool:
    """Whether the boards were merely slow, or fail without any fault unless they have the user's settings."""
    failed = {check.name: check for check in simulated.found if check.verdict is Verdict.INVALID}

    def fails_when_calm(options: ProtocolOptions, timing: Mapping[str, int]) -> bool:
        calm = replace(drawn, faults=(), churn=None, options=options, timing=timing)
        checks = simulate(plan(calm, rig, seed), rig, traced=False).found
        return any(check.name in failed and check.verdict is Verdict.INVALID for check in checks)

    if all((check.earliest or {}).get("remedy") == Remedy.RAISE_LIMIT for check in failed.values()):
        return True
    # A low limit within its declared range may hold boards up, but it never excuses a crash or a wrong result.
    options = dict(pinned.options)
    if any(check.kind not in (FindingKind.LATE, FindingKind.REFUSAL) for check in failed.values()):
        for name in custom_protocol_names(pinned):
            own_values = list_option_values(pinned, name)
            times = {option: own_values[option] for option in list_time_options(pinned, name)}
            options[name] = {**drawn.options.get(name, {}), **times}
    return fails_when_calm(drawn.options, drawn.timing) and not fails_when_calm(options, pinned.timing)


def shows_hang(simulated: Simulated) -> bool:
    """Such a run takes seconds, so a search does not repeat it."""
    return any(finding.get("rule") == Rule.HANG for check in simulated.found for finding in check.findings)
