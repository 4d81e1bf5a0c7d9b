"""Compares the boards' final states in a user's own protocols, by their digests.

Correct boards may differ: a register that a majority keeps can be stale on the rest. So a difference is a violation
only if the protocol declares that all boards converge.
"""

from __future__ import annotations

from collections import Counter

from ..config.campaign.network import abbreviate_boards
from ..consistency.workloads.model import end_time_ns
from ..history.types import Check
from ..subjects.programs.protocol import PROGRAM
from .analysis.divergence import Divergence
from .analysis.run import Run
from .evidence import Findings

WRONG = (
    "your own protocol or program declares that all boards reach the same state, but the hashes (digests) of their "
    "states still differ `converge_within_s` after the last write or fault"
)


def check(run: Run) -> Check:
    findings = Findings("digests")
    quiet_since_ns = max([run.healed_ns, *map(end_time_ns, run.history.operations)])
    summaries = []
    for protocol, final_state in run.history.manifest["digests"].items():
        digests = final_state["boards"]
        if not digests:
            findings.open("no board gave a digest, so their states cannot be compared")
            continue
        state_label = "state" if protocol == PROGRAM else f"state of {protocol}"
        (common_digest, _), *_ = Counter(digests.values()).most_common(1)
        reference_board, *matching_boards = (board for board in sorted(digests) if digests[board] == common_digest)
        divergent_boards = [board for board in sorted(digests) if digests[board] != common_digest]
        if not divergent_boards:
            summaries.append(f"{1 + len(matching_boards)} boards hold the same {state_label}")
            if final_state["same"]:
                _check_quiet_time(run, findings, protocol, state_label)
                _check_deadline(run, findings, protocol, state_label)
            continue
        detail = (
            f"{abbreviate_boards(divergent_boards)} hold{'s' * (len(divergent_boards) == 1)}"
            f" a different {state_label} from {reference_board}"
        )
        if final_state["same"]:
            evidence = [
                {"board": board, "protocol": protocol, "digest": digests[board]}
                for board in (reference_board, *divergent_boards)
            ]
            findings.overdue(run, quiet_since_ns, run.converge_ns, detail, *evidence)
        summaries.append(f"{detail}, which the protocol allows")
    is_tested = any(
        final_state["same"] and len(final_state["boards"]) > 1
        for final_state in run.history.manifest["digests"].values()
    )
    return findings.check("; ".join(summaries)) if is_tested else findings.not_tested("; ".join(summaries))


def _check_quiet_time(run: Run, findings: Findings, protocol: str, state_label: str) -> None:
    """Checks that the boards agreed during the load's quiet time. The writes after it may repair what they missed."""
    workload, meter = run.history.plan.get("workload", {}), run.own_state(protocol)
    if meter is None or not run.finished or not workload.get("full_s") or not workload.get("quiet_s"):
        return
    until_ns = run.zero_ns + int((workload["full_s"] + workload["quiet_s"]) * 1e9)
    from_ns = until_ns - run.converge_ns
    is_quiet = workload["quiet_s"] * 1e9 >= run.converge_ns and not any(run.outages_in(from_ns, until_ns))
    is_changing = any(from_ns < update.at_ns < until_ns for update in meter.holdings.updates)
    divergence = Divergence(meter.holdings, run.timeline.without(run.lost_boards), run.ended_ns)
    if not is_quiet or is_changing or divergence.is_blind(from_ns, until_ns):
        return
    if any(start_ns <= from_ns and until_ns <= end_ns for start_ns, end_ns in divergence.periods_ns):
        detail = f"the boards did not reach the same {state_label} in {run.converge_ns / 1e9:g} s"
        detail += f" without load or faults, from {run.moment(from_ns)}"
        findings.overdue(run, from_ns, run.converge_ns, detail, until_ns=until_ns)


def _check_deadline(run: Run, findings: Findings, protocol: str, state_label: str) -> None:
    """Checks when the boards came to agree. Under load their digests need never be equal."""
    meter = run.own_state(protocol)
    if meter is None or not run.finished:
        return
    writes_ns = (end_time_ns(operation) for operation in run.history.operations if operation.value is not None)
    quiet_since_ns = max([run.last_heal_ns, *writes_ns, *(update.at_ns for update in meter.holdings.updates[-1:])])
    divergence = Divergence(meter.holdings, run.timeline.without(run.lost_boards), run.ended_ns)
    # A state that goes on changing by itself may differ again and again: the first agreement counts.
    agreed_ns = next(
        (until_ns for from_ns, until_ns in divergence.periods_ns if from_ns <= quiet_since_ns < until_ns),
        quiet_since_ns,
    )
    elapsed_s = (agreed_ns - quiet_since_ns) / 1e9
    findings.metrics["converged_after_s"] = round(elapsed_s, 3)
    if agreed_ns - quiet_since_ns > run.converge_ns and not divergence.is_blind(quiet_since_ns, agreed_ns):
        detail = f"the boards reached the same {state_label} {elapsed_s:.2f} s after the last change or heal"
        detail += f"; the limit is {run.converge_ns / 1e9:g} s"
        findings.overdue(run, quiet_since_ns, run.converge_ns, detail, until_ns=agreed_ns)
