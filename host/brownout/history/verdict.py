"""The keys and types of verdict.json, which `--json` prints too. In memory it is a plain dictionary."""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

from .evidence_types import Evidence, NoteEvidence

CAMPAIGN_CLOCK = "campaign"  # the `clock` of a verdict whose times count from the start of the campaign
NOT_TRIED = "not tried"  # a result in an OutageRow
LEFT_STEPS_KEY = "left_steps"  # a metric of `order`: the `number` of the step that boards left, `detail` and `remedy`


class FindingFields(TypedDict, total=False):
    """What code may ask of a finding. What is not known is empty; earlier releases stored none of these."""

    kind: str  # of a violation: a FindingKind
    board: str  # the one that broke the rule
    peers: list[str]  # those with which it is compared, such as a board that was ahead
    rule: str  # tells the findings of one check apart; see Rule
    cause: str  # the usual one, in words
    remedy: str
    fault: str  # the id of the fault from which its sentence counts the time
    acquittal: str  # why the outage before it is not to blame


class FindingDocument(FindingFields):
    detail: str
    evidence: list[NoteEvidence]  # only boards and times
    happened: NotRequired[str]  # the detail without cause and remedy, if it has those
    outage: NotRequired[str]  # the kind of outage in whose trial it was found
    place: NotRequired[str]  # where the user's program waits or has died, in words


class FirstFinding(TypedDict, total=False):
    """When and where a check first failed. `board`, `boot` and `sequence` locate its last event."""

    detail: str
    at_s: float
    board: str
    boot: int
    sequence: int
    proof: list[Evidence]


class FirstViolation(TypedDict):
    check: str
    kind: NotRequired[str]
    at_s: float | None
    detail: str
    when: str  # its relation to `faults`, in words
    faults: list[str]
    outage: NotRequired[str]
    folder: NotRequired[str]  # of the trial of that outage


class CheckDocument(TypedDict):
    name: str
    verdict: str
    tested: bool
    detail: str
    evidence: list[Evidence]
    metrics: dict[str, Any]
    measures: NotRequired[dict[str, Any]]
    kind: NotRequired[str]  # of its earliest violation
    remedy: NotRequired[str]  # what to do, if it is unknown
    kinds: NotRequired[list[str]]  # of all its violations
    finding_count: NotRequired[int]
    rules_out_loss: NotRequired[bool]  # it would have seen lost data, and saw none
    warnings: NotRequired[list[str]]  # about a user's check file; the verdict's `notes` repeat them
    demands: NotRequired[dict[str, bool]]  # what the campaign has asked of it, and whether that was tested
    earliest: NotRequired[FindingFields]  # its earliest violation
    first: NotRequired[FirstFinding]  # the time and the proof of its earliest finding, if that has a time
    findings: NotRequired[list[FindingDocument]]  # all of them, if each is an incident of its own


class OutageRow(TypedDict):
    """The result for one kind of outage; own_firmware's KindResult explains the fields."""

    outage: str
    result: str
    detail: str
    back_after_s: float | None
    waited_s: float | None
    is_computed: bool
    has_ended: bool
    folder: str
    cause: NotRequired[str]
    remedy: NotRequired[str]


class VerdictDocument(TypedDict):
    verdict: str
    campaign: str | None
    seed: int | None
    rung: str | None  # the kind of rig: sim, chip, virtual or bench
    checks: list[CheckDocument]
    first: FirstViolation | None  # the earliest violation
    metrics: dict[str, Any]
    coverage: dict[str, Any]
    clock: str  # what its times count from; in earlier releases this key is missing, and times are as recorded
    judged: NotRequired[dict[str, Any]]  # how much of the run was judged
    mishaps: NotRequired[list[dict[str, Any]]]
    notes: NotRequired[list[str]]  # sentences that the terminal and the report show
    micropython: NotRequired[str]  # the release for which it holds, if virtual boards ran a project
    trace_hash: NotRequired[str]  # of a simulated run
    pieces: NotRequired[int]  # in how many pieces a long run was judged
    outages: NotRequired[list[OutageRow]]  # of an outage test, like `provisions`
    provisions: NotRequired[list[dict[str, Any]]]
