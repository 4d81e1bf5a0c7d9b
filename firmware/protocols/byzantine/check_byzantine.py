"""What byzantine.py promises among honest boards: one log, of what clients asked; and who contradicted whom.

A board counts as malicious for the whole run once it says that it turned, or a fault turned it; what it tells of itself
then counts for nothing but evidence against it. Every accusation of an honest board is a failed check: it was framed,
or it is not honest. Must not ask whether the malicious boards were few enough: with too many of them a violation is
what this check is there to find.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import islice
from typing import Any

from brownout.analysis.run import Run
from brownout.checkers.agreement import applied_by_height, compare
from brownout.checkers.evidence import Findings, agree, step
from brownout.faults.kinds import MALICE
from brownout.history.types import BoardEvent, Check, FaultStage
from brownout.protocols.registry import OPERATIONS

from . import check_byzantine_answers, check_byzantine_steps

PLACE = 90
EVIDENCE_AT_MOST = 8  # of contradictions by malicious boards
VOTED = "byzantine_voted"
CONTENT = ("origin", "client", "request", "operation", "key", "value", "status", "result")
Place = tuple[str, int, int, int]  # board, height, view, phase


def check(run: Run) -> Check:
    findings = Findings("byzantine")
    malicious = turned(run)
    honest = [board for board in run.boards if board not in malicious]
    decided = _told(run, "byzantine_decided", honest)
    what = "height {} was decided differently by honest boards"
    heights = agree(findings, decided, "value_id", what, lambda height: islice(run.at_height(height, VOTED), 24))
    check_byzantine_steps.judge(run, honest, findings)
    states = (event for event in _told(run, "digest", honest) if event.fields["protocol"] == "byzantine")
    agree(findings, states, "digest", "honest boards' state at height {} differs")
    lives = applied_by_height(run, honest, "byzantine_applied")
    compare(lives, CONTENT, findings)
    _asked_for(run, honest, findings)
    check_byzantine_answers.judge(run, honest, lives, findings)
    proofs = _contradictions(run, malicious, findings)
    _caught_up(run, honest, findings)
    weight = sum(run.weights[board] for board in malicious)
    findings.metrics |= {
        "byzantine_heights": heights,
        "malicious_boards": sorted(malicious),
        "malicious_weight": weight,
        "contradictions": len(proofs),
        "acted": _acted(run),
    }
    told = f"{heights} heights, every honest board decided the same at each"
    if malicious:
        told += f"; malicious: {', '.join(sorted(malicious))}, {weight} of {run.total_weight} by weight"
        told += f", {len(proofs)} contradictions of theirs seen"
    result = findings.check(told)
    if 3 * weight >= run.total_weight:
        detail = f"{result.detail}; {weight} of {run.total_weight} by weight were malicious, a third or more, of whom"
        result = replace(result, detail=f"{detail} nothing is promised")
    return result if result.evidence else replace(result, evidence=proofs[:EVIDENCE_AT_MOST])


def turned(run: Run) -> frozenset[str]:
    """The boards that were malicious at any time, by their own word or because a fault made them so."""
    said = {event.board for event in run.of("adversary") if event.fields["behaviour"]}
    made = {
        board
        for record in run.history.faults
        if record.kind in MALICE and record.stage is not FaultStage.PLANNED
        for board in record.boards
    }
    return frozenset(said | made)


def _acted(run: Run) -> dict[str, int]:
    """How many messages malicious boards tampered with, by kind of malice, by their own word when they turned again."""
    acted: Counter[str] = Counter()
    behaves: dict[tuple[str, int], int] = {}
    for event in run.of("adversary"):
        life = (event.board, event.boot)
        before = behaves.get(life, 0)
        if before and event.fields.get("acted"):
            acted[MALICE[before - 1]] += event.fields["acted"]
        behaves[life] = event.fields["behaviour"]
    return dict(acted)


def _told(run: Run, kind: str, boards: Iterable[str]) -> list[BoardEvent]:
    wanted = set(boards)
    return [event for event in run.of(kind) if event.board in wanted]


def _asked_for(run: Run, honest: list[str], findings: Findings) -> None:
    """What is applied in the name of an honest board's client, that client asked for; and it is applied once."""
    asked = {(item.client, item.request): item for item in run.history.operations}
    first: dict[tuple[Any, ...], BoardEvent] = {}
    invented = 0
    for event in _told(run, "byzantine_applied", honest):
        fields = event.fields
        name = (fields["client"], fields["request"])
        item = asked.get(name)
        origin = run.names.get(fields["origin"])
        same = item is not None and (
            (OPERATIONS.get(fields["operation"]), fields["key"], fields["value"])
            == (item.operation, item.key, item.value)
        )
        if not same and origin in honest:
            what = f"what no client asked of {origin}: client {name[0]}'s request {name[1]}"
            findings.wrong(f"{event.board} applied at height {fields['height']} {what}", item, event)
        invented += not same
        # A read that is asked of several boards is one of each of them, and so is what malicious ones say was asked.
        of = origin if origin not in honest or OPERATIONS.get(fields["operation"]) == "bget" else None
        earlier = first.setdefault((event.board, of, *name), event)
        if earlier is not event and (earlier.fields["height"] != fields["height"] or earlier.boot == event.boot):
            findings.wrong(f"{event.board} applied client {name[0]}'s request {name[1]} twice", earlier, event)
    findings.metrics["commands_invented"] = invented


def _contradictions(run: Run, malicious: frozenset[str], findings: Findings) -> list[Mapping[str, Any]]:
    """Who said two things that exclude each other: to one board, to two, or to a board and in its own record."""
    said: dict[Place, dict[Any, dict[str, Any]]] = defaultdict(dict)
    for kind, own_phase in (("byzantine_voted", None), ("byzantine_proposed", 0)):
        for event in run.of(kind):
            fields = event.fields
            phase = fields["phase"] if own_phase is None else own_phase
            said[event.board, fields["height"], fields["view"], phase][fields["value_id"]] = step(event)
    for event in run.of("byzantine_heard", "contradiction"):
        fields = event.fields
        sender = run.names.get(fields["board"], f"board {fields['board']}")
        if event.board in malicious:
            continue
        place = (sender, fields["height"], fields["view"], fields["phase"])
        for name in ("value_id", "first", "second"):
            if name in fields:
                said[place].setdefault(fields[name], step(event))
    proofs: list[Mapping[str, Any]] = []
    for place in sorted(said):
        if len(said[place]) < 2:
            continue
        told = [said[place][value_id] for value_id in sorted(said[place], key=str)]
        twice = f"said two things for {check_byzantine_steps.named(*place[1:])}"
        proofs += [{"contradiction": f"{place[0]} {twice}", "told": told}]
        if place[0] not in malicious:
            findings.wrong(f"{place[0]} is honest, and {twice}", *told)
    return proofs


def _caught_up(run: Run, honest: list[str], findings: Findings) -> None:
    """What an honest board decided a bound ago, or by the last heal, every honest voter that runs has by the end."""
    mark_ns = max(run.healed_ns, run.ended_ns - run.progress_ns)
    kinds = ("byzantine_decided", "byzantine_standing", "byzantine_caught_up")
    told = [event for kind in kinds for event in _told(run, kind, honest)]
    target = max(
        (check_byzantine_steps.height_after(event) for event in told if event.received_ns <= mark_ns), default=0
    )
    for board in honest:
        boot = run.last_boot(board)
        if not run.weights[board] or run.is_dark_at_end(board) or boot is None:
            continue
        reached = max((check_byzantine_steps.height_after(event) for event in boot.events), default=0)
        if reached < target:
            detail = f"{board} is at height {reached} at the end, and {target} had been reached"
            findings.overdue(run, mark_ns, run.progress_ns, detail, step(boot.events[-1], "its last event"))
