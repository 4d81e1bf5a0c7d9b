"""Checks sampling.py: no two boards accept different values for a key, and each accepted value was requested.

Agreement is only probabilistic and rests on `beta` polls in a row, so accepting after fewer is a violation even if all
boards agree. The check also bounds the chance that any board accepts a value that at most `minority` of the others
prefer. The chance that one poll finds `alpha` of `k` boards with that value is hypergeometric, and the bound is the
union bound for `beta` such results in a row, over all polls that the boards reported.
"""

import math
from collections import defaultdict

from brownout import BoardEvent, Check, Findings, Run, format_count, last_boot_digests

PLACE = 130
REQUEST_OPERATIONS = ("choose",)


def check(run: Run) -> Check:
    findings = Findings("sampling")
    accepted = _check_accepted_events(run, findings)
    _check_values_were_requested(run, accepted, findings)
    _check_client_answers(run, accepted, findings)
    _check_all_boards_accepted(run, accepted, findings)
    bound = _error_probability_bound(run, findings)
    findings.metrics["keys_accepted"] = len(accepted)
    if not accepted:
        return findings.not_tested("no value was accepted")
    return findings.check(
        f"one value was accepted of each of {len(accepted)} keys; a board that accepts what fewer than half of the"
        f" others prefer: at most {bound:.2g} a run"
    )


def hypergeometric_tail(population: int, holder_count: int, k: int, alpha: int) -> float:
    """Returns the chance that at least `alpha` of `k` draws without replacement are among the holders."""
    combinations = sum(
        math.comb(holder_count, hits) * math.comb(population - holder_count, k - hits) for hits in range(alpha, k + 1)
    )
    return combinations / math.comb(population, k)


def sampling_options(run: Run) -> dict[str, int]:
    """Returns the campaign's options, or the protocol's defaults for those that it does not set."""
    return {name: run.option("sampling", name) for name in ("k", "alpha", "beta")}


def _error_probability_bound(run: Run, findings: Findings) -> float:
    parameters = sampling_options(run)
    peer_count = len(run.boards) - 1
    if peer_count < 1:
        return 0.0
    k = min(parameters["k"], peer_count)
    alpha = -(-parameters["alpha"] * k // parameters["k"])
    minority_size = (peer_count - 1) // 2
    poll_count = sum(event.fields["polls"] for event in run.of("accepted"))
    bound = min(1.0, poll_count * hypergeometric_tail(peer_count, minority_size, k, alpha) ** parameters["beta"])
    findings.metrics |= {"polls": poll_count, "minority": minority_size, "error_bound": bound}
    return bound


def _check_accepted_events(run: Run, findings: Findings) -> dict[str, list[BoardEvent]]:
    """Checks the `accepted` events and returns them by key. After losing its journal, a board must accept the same."""
    accepted: dict[str, list[BoardEvent]] = defaultdict(list)
    for event in run.of("accepted"):
        accepted[event.fields["key"]].append(event)
    is_single_board = len(run.boards) < 2  # a single board has no peers to poll
    beta = sampling_options(run)["beta"]
    for _, events in sorted(accepted.items()):
        for event in events:
            conclusive_polls = event.fields["polls"] - event.fields.get("unclear", 0)
            if conclusive_polls < beta and not is_single_board:
                description = f"{conclusive_polls} polls with an outcome; it takes {beta} in a row"
                findings.wrong(f"{_describe_acceptance(event)} after {description}", event)
            elif (row := event.fields["polls"] - event.fields.get("since", 1) + 1) < beta and not is_single_board:
                findings.wrong(f"{_describe_acceptance(event)} after {row} polls in a row; it takes {beta}", event)
        values = {event.fields["value"] for event in events}
        if len(values) > 1:
            differing = next(event for event in events if event.fields["value"] != events[0].fields["value"])
            conflict = f"{differing.board} accepted {differing.fields['value']!r}"
            findings.wrong(f"{_describe_acceptance(events[0])}, {conflict}", events[0], differing)
    return accepted


def _describe_acceptance(event: BoardEvent) -> str:
    return f"{event.board} accepted {event.fields['value']!r} for key {event.fields['key']!r}"


def _check_values_were_requested(run: Run, accepted: dict[str, list[BoardEvent]], findings: Findings) -> None:
    requested: dict[str, set[str | None]] = defaultdict(set)
    for operation in run.history.operations:
        if operation.operation in REQUEST_OPERATIONS:
            requested[operation.key].add(operation.value)
    for key, events in accepted.items():
        for event in events:
            if event.fields["value"] not in requested[key]:
                findings.wrong(f"{_describe_acceptance(event)}, which nobody asked for", event)


def _check_client_answers(run: Run, accepted: dict[str, list[BoardEvent]], findings: Findings) -> None:
    """Checks that the answers to clients match the accepted values."""
    for operation in run.history.operations:
        answer = (
            operation.result
            if operation.operation in ("choose", "chosen") and operation.status in ("ok", "mismatch")
            else None
        )
        values = {event.fields["value"] for event in accepted.get(operation.key, ())}
        if answer is not None and values and answer not in values:
            findings.wrong(
                f"a client was told {answer!r} for key {operation.key!r}, which no board accepted", operation
            )
        if operation.status == "ok" and operation.operation == "choose" and answer != operation.value:
            findings.wrong(f"a client asked for {operation.value!r} and was told ok with {answer!r}", operation)


def _check_all_boards_accepted(run: Run, accepted: dict[str, list[BoardEvent]], findings: Findings) -> None:
    """Checks that every running board has each key accepted by the last heal or one bound before the end."""
    cutoff_ns = max(run.healed_ns, run.ended_ns - run.converge_ns)
    waited_ns = run.ended_ns - cutoff_ns
    due_keys = {key for key, events in accepted.items() if min(event.received_ns for event in events) <= cutoff_ns}
    for board in run.live_boards():
        boots = run.boots[board]
        last_wipe = max((boot.order for boot in boots if boot.lost_journal), default=0)
        boot_numbers = {boot.number for boot in boots if boot.order >= last_wipe}
        missing = sorted(
            key
            for key in due_keys
            if not any(event.board == board and event.boot in boot_numbers for event in accepted[key])
        )
        if missing and not _digest_counts_all_keys(run, board, accepted):
            description = f"{format_count(len(missing), 'key')}, {missing[0]!r} first"
            detail = f"{board} has not accepted {description}, {waited_ns / 1e9:.1f} s after"
            findings.overdue(
                run,
                cutoff_ns,
                run.converge_ns,
                detail,
                accepted[missing[0]][0],
                setting="converge_within_s",
                board=board,
                peers=[accepted[missing[0]][0].board],
            )


def _digest_counts_all_keys(run: Run, board: str, accepted: dict[str, list[BoardEvent]]) -> bool:
    """Whether the board's last digest counts all keys. A power cut may have lost the event but not the value."""
    digests = last_boot_digests(run, board, "sampling")
    return bool(digests) and digests[-1].fields["count"] >= len(accepted)
