"""The part of the check `faults` that concerns what is never healed: the campaign's network, and lost boards."""

from __future__ import annotations

from ..config.campaign.network import LISTED, NETWORK_KEY, abbreviate_boards
from ..history.finding_kinds import Remedy
from .analysis.run.run import Run
from .analysis.timeline.run_index import POWER_OFF_KINDS
from .evidence import Findings

MIN_CHANCE = 1e-8  # links that lose no message, although that is less likely than this, do not work


def prove_network(run: Run, findings: Findings) -> str:
    """Reports a network that did not hold. Otherwise returns what it did to messages, as the end of a sentence."""
    if NETWORK_KEY not in run.history.plan or not run.finished:
        return ""
    effects, network = run.history.manifest.get(NETWORK_KEY, {"error": "its links were not counted"}), run.network
    findings.metrics[NETWORK_KEY] = effects
    losses = filter(None, (network.loss_percent, *(link.loss_percent for link in network.links)))
    problem = effects.get("error")
    if not problem and not effects["lost"] and (1 - min(losses, default=0) / 100) ** effects["spared"] < MIN_CHANCE:
        problem = f"its lossy links lost none of {effects['spared']} messages"
    if problem:
        findings.open(f"the network could not be proven: {problem}", remedy=Remedy.CHECK_SWITCHES)
        return ""
    counts = ", ".join(f"{name} {effects[name]}" for name in ("blocked", "delayed", "lost") if effects[name])
    name = "network" if network.topology in (LISTED, "random") else network.topology
    return f"; the links of the {name} were as planned to the end" + (f" (messages {counts})" if counts else "")


def describe_survivors(run: Run, findings: Findings) -> str:
    """Says whose final state is judged, as the end of a sentence."""
    if not run.lost_boards:
        return ""
    cuts = (outage for outage in run.outages if outage.kind in POWER_OFF_KINDS and run.is_lasting(outage.fault))
    cut_off = run.lost_boards.difference(*(cut.boards for cut in cuts), (absence.board for absence in run.absences))
    survivor_count = findings.metrics["survivors"] = len(run.boards) - len(run.lost_boards)
    if not survivor_count:
        findings.open("no board survived, so no final state can be judged")
    names = abbreviate_boards([board for board in run.boards if board in cut_off])
    return f"; the final state is judged on {survivor_count} of {len(run.boards)} boards" + (
        f", and not on {names}, which had no path to them" if cut_off else ""
    )
