"""Checks byzantine.py: honest boards agree on one log of commands that clients requested. Also lists contradictions.

A board counts as malicious for the whole run if it reports that it turned malicious, or if a fault turned it. Its own
events then count only as evidence against it. Any accusation of an honest board fails the check, because the board was
either framed or is not honest. The check must not depend on the malicious boards being few enough: if there are too
many, it should find the resulting violation.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import islice
from typing import Any

from brownout import (
    BYZANTINE_KINDS,
    OPERATIONS,
    BoardEvent,
    Check,
    FaultStage,
    Findings,
    Run,
    check_field_agreement,
    compare_applied_commands,
    group_applied_by_height,
    step,
)

from . import check_byzantine_answers, check_byzantine_steps

PLACE = 90
MAX_EVIDENCE = 8  # contradictions by malicious boards
VOTED = "byzantine_voted"
COMMAND_FIELDS = ("origin", "client", "request", "operation", "key", "value", "status", "result")
StatementKey = tuple[str, int, int, int]  # board, height, view, phase


def check(run: Run) -> Check:
    findings = Findings("byzantine")
    malicious = malicious_boards(run)
    honest_boards = [board for board in run.boards if board not in malicious]
    decided_events = _events_from_boards(run, "byzantine_decided", honest_boards)
    message = "height {} was decided differently by honest boards"
    height_count = check_field_agreement(
        findings, decided_events, "value_id", message, lambda height: islice(run.at_height(height, VOTED), 24)
    )
    check_byzantine_steps.check_steps(run, honest_boards, findings)
    digests = (
        event for event in _events_from_boards(run, "digest", honest_boards) if event.fields["protocol"] == "byzantine"
    )
    check_field_agreement(findings, digests, "digest", "honest boards' state at height {} differs")
    applied = group_applied_by_height(run, honest_boards, "byzantine_applied")
    compare_applied_commands(applied, COMMAND_FIELDS, findings)
    _check_commands_were_requested(run, honest_boards, findings)
    check_byzantine_answers.check_answers(run, honest_boards, applied, findings)
    contradictions = _find_contradictions(run, malicious, findings)
    _check_voters_caught_up(run, honest_boards, findings)
    malicious_weight = sum(run.weights[board] for board in malicious)
    findings.metrics |= {
        "byzantine_heights": height_count,
        "malicious_boards": sorted(malicious),
        "malicious_weight": malicious_weight,
        "contradictions": len(contradictions),
        "acted": _count_tampered_messages(run),
    }
    summary = f"{height_count} heights, every honest board decided the same at each"
    if malicious:
        summary += f"; malicious: {', '.join(sorted(malicious))}, {malicious_weight} of {run.total_weight} by weight"
        summary += f", {len(contradictions)} contradictions of theirs seen"
    result = findings.check(summary) if height_count else findings.not_tested("no honest board decided anything")
    if 3 * malicious_weight >= run.total_weight:
        detail = (
            f"{result.detail}; {malicious_weight} of {run.total_weight} by weight were malicious, a third or more, so"
        )
        result = replace(result, detail=f"{detail} nothing is promised")
    return result if result.evidence else replace(result, evidence=contradictions[:MAX_EVIDENCE])


def malicious_boards(run: Run) -> frozenset[str]:
    """Returns the boards that were ever malicious, according to their own events or to the faults."""
    self_reported = {event.board for event in run.of("adversary") if event.fields["behaviour"]}
    turned_by_faults = {
        board
        for record in run.history.faults
        if record.kind in BYZANTINE_KINDS and record.stage is not FaultStage.PLANNED
        for board in record.boards
    }
    return frozenset(self_reported | turned_by_faults)


def _count_tampered_messages(run: Run) -> dict[str, int]:
    """Counts tampered messages by kind of malice. Boards report the count when their behaviour next changes."""
    counts: Counter[str] = Counter()
    behaviour_by_boot: dict[tuple[str, int], int] = {}
    for event in run.of("adversary"):
        boot_key = (event.board, event.boot)
        previous_behaviour = behaviour_by_boot.get(boot_key, 0)
        if previous_behaviour and event.fields.get("acted"):
            counts[BYZANTINE_KINDS[previous_behaviour - 1]] += event.fields["acted"]
        behaviour_by_boot[boot_key] = event.fields["behaviour"]
    return dict(counts)


def _events_from_boards(run: Run, kind: str, boards: Iterable[str]) -> list[BoardEvent]:
    board_set = set(boards)
    return [event for event in run.of(kind) if event.board in board_set]


def _check_commands_were_requested(run: Run, honest_boards: list[str], findings: Findings) -> None:
    """Checks that each command applied for an honest board's client was requested by it, and applied only once."""
    requests = {(operation.client, operation.request): operation for operation in run.history.operations}
    first_applied: dict[tuple[Any, ...], BoardEvent] = {}
    forged_count = 0
    for event in _events_from_boards(run, "byzantine_applied", honest_boards):
        fields = event.fields
        request_id = (fields["client"], fields["request"])
        operation = requests.get(request_id)
        origin = run.names.get(fields["origin"])
        matches_request = operation is not None and (
            (OPERATIONS.get(fields["operation"]), fields["key"], fields["value"])
            == (operation.operation, operation.key, operation.value)
        )
        if not matches_request and origin in honest_boards:
            description = f"a command that no client sent to {origin}: client {request_id[0]}'s request {request_id[1]}"
            findings.wrong(
                f"{event.board} applied at height {fields['height']} {description}", operation, event, board=event.board
            )
        forged_count += not matches_request
        # Reads sent to several boards, and commands from malicious origins, may be applied once for each origin.
        distinct_origin = (
            origin if origin not in honest_boards or OPERATIONS.get(fields["operation"]) == "bget" else None
        )
        earlier = first_applied.setdefault((event.board, distinct_origin, *request_id), event)
        if earlier is not event and (earlier.fields["height"] != fields["height"] or earlier.boot == event.boot):
            findings.wrong(
                f"{event.board} applied client {request_id[0]}'s request {request_id[1]} twice", earlier, event
            )
    findings.metrics["commands_invented"] = forged_count


def _find_contradictions(run: Run, malicious: frozenset[str], findings: Findings) -> list[Mapping[str, Any]]:
    """Finds boards that made two conflicting statements, according to honest recipients or their own events."""
    statements: dict[StatementKey, dict[Any, dict[str, Any]]] = defaultdict(dict)
    for kind, fixed_phase in (("byzantine_voted", None), ("byzantine_proposed", 0)):
        for event in run.of(kind):
            fields = event.fields
            phase = fields["phase"] if fixed_phase is None else fixed_phase
            statements[event.board, fields["height"], fields["view"], phase][fields["value_id"]] = step(event)
    for event in run.of("byzantine_heard", "contradiction"):
        fields = event.fields
        sender = run.names.get(fields["board"], f"board {fields['board']}")
        if event.board in malicious:
            continue
        key = (sender, fields["height"], fields["view"], fields["phase"])
        for name in ("value_id", "first", "second"):
            if name in fields:
                statements[key].setdefault(fields[name], step(event))
    contradictions: list[Mapping[str, Any]] = []
    for key in sorted(statements):
        if len(statements[key]) < 2:
            continue
        conflicting = [statements[key][value_id] for value_id in sorted(statements[key], key=str)]
        description = f"said two things for {check_byzantine_steps.describe_step(*key[1:])}"
        contradictions += [{"contradiction": f"{key[0]} {description}", "told": conflicting}]
        if key[0] not in malicious:
            findings.wrong(f"{key[0]} is honest, but {description}", *conflicting, board=key[0])
    return contradictions


def _check_voters_caught_up(run: Run, honest_boards: list[str], findings: Findings) -> None:
    """Checks that running honest voters end with all decisions up to the last heal or one bound before the end."""
    cutoff_ns = max(run.healed_ns, run.ended_ns - run.progress_ns)
    kinds = ("byzantine_decided", "byzantine_standing", "byzantine_caught_up")
    height_events = [event for kind in kinds for event in _events_from_boards(run, kind, honest_boards)]
    target_height = max(
        (
            check_byzantine_steps.next_height_after_event(event)
            for event in height_events
            if event.received_ns <= cutoff_ns
        ),
        default=0,
    )
    for board in honest_boards:
        boot = run.last_boot(board)
        if not run.weights[board] or run.is_dark_at_end(board) or boot is None:
            continue
        reached_height = max((check_byzantine_steps.next_height_after_event(event) for event in boot.events), default=0)
        if reached_height < target_height:
            detail = f"{board} is at height {reached_height} at the end, but {target_height} had been reached"
            findings.overdue(
                run,
                cutoff_ns,
                run.progress_ns,
                detail,
                step(boot.events[-1], "its last event"),
                setting="progress_within_s",
            )
