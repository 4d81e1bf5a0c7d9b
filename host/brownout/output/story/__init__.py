"""Tells a run's first violation as a story: one sentence, the faults that led to it, and the steps that prove it.

The terminal, the report's picture and Markdown all show this one story. It is made from the verdict, the fault records
and, if the run has them, its causes. So it works for every check, a user's too, and costs the same for a night.
Must not judge.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ...checkers.analysis.run.first_violation import rank_violation
from ...history import stored_sentences
from ...history.causes import Causes, ShrunkSteps, ToldStep
from ...history.documents import read_manifest, read_plan, read_verdict
from ...history.evidence_types import OFFENCE_KEY, EvidenceType, evidence_type
from ...history.finding_kinds import FindingKind, Remedy
from ...history.folder import PLAN, TRIALS_KEY, read_faults
from ...history.search_record import SEARCH_CHECK, find_counterexample
from ...history.types import DEGRADATION_CHECK, History
from ...history.verdict import FindingFields, VerdictDocument
from .causes import add_path, build_last_changes, describe_enough_faults, read_causes, tell_fault
from .clock import RunClock
from .faults import FaultSpan, find_fault_before, list_cited_spans, list_fault_spans
from .field_log import FieldLog
from .shrunk import RunFinding, build_shrunk_steps, build_told_step
from .steps import Role, Step, build_fault_steps, build_step, describe_limit, order_steps
from .words import ShortNames

KIND_TITLES = {
    FindingKind.CRASH: "crash",
    FindingKind.LOST: "lost data",
    FindingKind.CONTRADICTION: "contradiction",
    FindingKind.STALE: "stale answer",
    FindingKind.REFUSAL: "no service",
    FindingKind.LATE: "missed deadline",
}
# If the time limit of one of these checks runs out, the boards still differ.
COMPARING_CHECKS = ("agreement", "digests", "final_values", "gossip")
OWN_STEPS_HEADING = "the campaign's steps, as simulated boards take them"
ACTIONS_HEADING = "what the boards did, without routine messages"
MAX_SMALL_CAMPAIGN_FAULTS = 8  # so many fit one screen
MAX_REPORTED_RESTARTS = 3  # of those that changed an observed value, in a run without a trace
MAX_CITED_FAULTS = 2  # besides the one before the violation


@dataclass(frozen=True)
class Story:
    check: str
    sentence: str  # the rule that was broken, and by whom
    when: str  # its relation to the faults; empty if the violation has no time
    at_s: float | None
    board: str  # the one that took the offending step; empty if no board did
    named_boards: Sequence[str]  # the offending one, and those with which the finding compares it
    fault: FaultSpan | None
    steps: Sequence[Step]
    proof: Sequence[Mapping[str, Any]]  # the evidence from which the steps are made
    later_checks: Sequence[str]  # the others that failed, the earliest first
    names: ShortNames
    clock: RunClock
    kind: FindingKind | None = None  # None for a verdict of an earlier release
    losing_checks: Sequence[str] = ()  # the failed checks, this one included, that have found lost data
    outage: str = ""  # in an outage test with a trial for each kind: the one that failed
    rules_out_loss: bool = False  # a check that would have seen lost data has seen none
    finding: FindingFields = field(default_factory=FindingFields)
    has_all_faults: bool = False  # its steps have every fault that led to the violation
    heading: str = ""  # a sentence before the steps, on what is enough to break the rule; empty if that is not known
    is_shrunk: bool = False  # its steps are those of a shorter run that breaks the same rule
    is_cut_short: bool = False  # the search for those steps has used up its time
    run_offence: Step | None = None  # then this is the offending step of the run itself
    subfolder: str = ""  # of the run that it tells, if that is the counterexample of the run's search
    board_on_rig: str = ""  # what the rig calls `board`, if the story uses the names of the user's files

    @property
    def title(self) -> str:
        """`lost data`, `contradiction`, or `missed deadline, but no lost data was found`."""
        if self.kind is None:
            return ""
        if self.check == DEGRADATION_CHECK:
            return "degradation over the run"
        if self.kind is FindingKind.LOST:
            return KIND_TITLES[self.kind]
        title = KIND_TITLES[self.kind]
        has_recovered = self.finding.get("remedy") == Remedy.RAISE_LIMIT
        if self.kind is FindingKind.LATE and self.check in COMPARING_CHECKS and not has_recovered:
            title = "boards disagree"
        if self.losing_checks:
            return f"{title}, and {self.losing_checks[0]} found lost data"
        return title + (", but no lost data was found" if self.rules_out_loss else "")

    @property
    def fault_ids(self) -> set[str]:
        return {step.fault.id for step in self.steps if step.fault}

    @property
    def knows_needed_faults(self) -> bool:
        """Then a fault that it does not name may have been seen to be needless."""
        return self.is_shrunk or self.has_all_faults

    @property
    def headline(self) -> str:
        names_fault = self.finding.get("fault")  # then the sentence says when itself
        if names_fault or self.finding.get("acquittal") or not self.when:
            return self.sentence
        return f"{self.sentence}; {self.when}"


def read_story(verdict: VerdictDocument, folder: Path | None) -> Story | None:
    """None if no check failed. Without the run's folder, the story lacks its faults."""
    if not any(check["verdict"] == "invalid" for check in verdict["checks"]):
        return None
    if folder is None:
        return tell_story(verdict, History([], [], [], [], {}, {}))

    if (story := read_story_of_search(verdict, folder)) is not None:
        return story

    # The faults of an outage test are in the folder of the trial that failed.
    first: Mapping[str, Any] = verdict.get("first") or {}
    trials = [trial["folder"] for trial in read_manifest(folder).get(TRIALS_KEY, ())]
    source = folder / first["folder"] if first.get("folder") in trials else folder
    source = source if (source / PLAN).exists() else folder
    plan = read_plan(source) if (source / PLAN).exists() else {}
    return tell_story(verdict, History([], [], read_faults(source), [], read_manifest(source), plan), folder)


def read_story_of_search(verdict: VerdictDocument, folder: Path) -> Story | None:
    """The story of the counterexample, if the run has failed only by its search."""
    first, counterexample = verdict.get("first"), find_counterexample(folder)
    if first is None or first["check"] != SEARCH_CHECK or counterexample is None:
        return None
    if (story := read_story(read_verdict(counterexample), counterexample)) is None:
        return None
    heading = story.heading.replace(OWN_STEPS_HEADING, "these steps break the rule")
    heading = "; ".join(filter(None, ("found by the search, not by the campaign's faults", heading)))
    return replace(story, subfolder=counterexample.name, heading=heading)


def tell_story(verdict: VerdictDocument, history: History, folder: Path | None = None) -> Story | None:
    """None if no check failed. history: needs no events and no operations. folder: the run's, for its causes."""
    failed = sorted((check for check in verdict["checks"] if check["verdict"] == "invalid"), key=rank_violation)
    failed = [check for check in failed if check["name"] != SEARCH_CHECK or not folder]  # that is another run's story
    if not failed:
        return None
    summary: Mapping[str, Any] = verdict.get("first") or {}
    check = next((check for check in failed if check["name"] == summary.get("check")), failed[0])
    story = _tell_proof(check, summary, history)

    causes = read_causes(folder)
    if causes is not None and (causes["check"], causes["at_s"]) != (story.check, story.at_s):
        causes = None  # the run has been judged again since, with another result
    if causes is not None and causes.get("is_cut_short"):
        story = replace(story, is_cut_short=True)
        causes = causes if "shrunk" in causes or "is_traced" in causes else None  # earlier releases kept nothing else
    if causes is not None and "shrunk" in causes:
        story = _tell_shrunk_steps(story, history, causes["shrunk"])
    elif causes is not None and "actions" in causes:
        story = _tell_actions(story, history, causes["actions"])
    else:
        story = _add_faults(story, history, causes)
        if causes is not None:
            last_changes = build_last_changes(causes, history.board_names())
            story = replace(story, steps=[*add_path(story.steps, causes), *last_changes])

    return replace(
        _retell_in_own_names(_prepare_for_reading(story, history), FieldLog(history)),
        later_checks=[other["name"] for other in failed if other is not check],
        losing_checks=[one["name"] for one in failed if FindingKind.LOST in one.get("kinds", [one.get("kind")])],
        rules_out_loss=any(other.get("rules_out_loss") for other in verdict["checks"]),
    )


def _tell_proof(check: Mapping[str, Any], summary: Mapping[str, Any], history: History) -> Story:
    """The story as far as the check itself tells it. summary: the verdict's `first`."""
    first, board_names = check.get("first") or {}, history.board_names()
    sentence = str(summary.get("detail") or first.get("detail") or check["detail"])
    proof: Sequence[Mapping[str, Any]] = first.get("proof") or _guess_proof(check)
    if (finding := check.get("earliest")) is None:
        proof = stored_sentences.mark_offences(proof)
        finding = stored_sentences.read_finding(sentence, proof, board_names.values())
    steps = [build_step(entry, board_names) for entry in proof if evidence_type(entry) is not EvidenceType.FAULT]
    return Story(
        check=check["name"],
        sentence=sentence,
        when=str(summary.get("when") or ""),
        at_s=first.get("at_s"),
        board=finding["board"],
        named_boards=[name for name in (finding["board"], *finding["peers"]) if name],
        fault=None,
        steps=_mark_offence(steps, finding["board"], finding["peers"]),
        proof=proof,
        later_checks=(),
        names=ShortNames([], board_names),
        clock=RunClock.for_run(history.manifest, history.plan),
        kind=FindingKind(check["kind"]) if "kind" in check else None,
        outage=summary.get("outage", ""),
        finding=finding,
    )


def _retell_in_own_names(story: Story, log: FieldLog) -> Story:
    """Gives the boards their own names, and adds to each fault its line and its times in the user's file."""
    if not (log.own_names or log.citations):
        return story
    boards = {story.board, *(board for step in story.steps for board in step.boards)}
    legend = ", ".join(f"{own} is {name}" for name, own in log.own_names.items() if name in boards)
    return replace(
        story,
        sentence=log.rename_in(story.sentence),
        when=log.rename_in(story.when) + (log.cite_fault(story.fault) if story.when else ""),
        heading="; ".join(filter(None, (story.heading, legend))),
        board=log.own_names.get(story.board, story.board),
        board_on_rig=story.board,
        named_boards=log.rename(story.named_boards),
        steps=[log.retell_step(step) for step in story.steps],
    )


def _tell_shrunk_steps(story: Story, history: History, shrunk: ShrunkSteps) -> Story:
    """The sentence is that of the run, and the steps are the fewest that were found to break the same rule."""
    offence = next((step for step in story.steps if step.is_offence and step.at_s is not None), None)
    if history.plan.get("steps"):
        story, heading = replace(story, when=""), OWN_STEPS_HEADING
    else:
        # Among many faults, the last one before the violation says little.
        has_few_faults = len(list_fault_spans(history)) <= MAX_SMALL_CAMPAIGN_FAULTS
        story = _relate_to_needed_fault(story, history, shrunk) if has_few_faults else replace(story, when="")
        others = "no other message arrives" + (" until the boards run freely" if shrunk["ending"] else "")
        others = "other messages change nothing" if shrunk.get("has_needless_arrivals") else others
        heading = f"these steps alone break the same rule; {others}"
        if shrunk.get("has_other_arrivals"):
            heading = "these steps break the same rule, with other messages that are not shown"
    if line_count := shrunk.get("abridged_from"):
        heading = f"of {line_count} steps that break the same rule, these are the last faults and changes"
    if shrunk["board_count"] < len(history.board_names()):
        heading = f"on {shrunk['board_count']} boards instead of {len(history.board_names())}, {heading}"
    finding = RunFinding(story.sentence, story.board, story.at_s, story.clock)
    steps = build_shrunk_steps(shrunk, finding, history.board_names(), FieldLog(history).cite_origin)
    return replace(story, steps=steps, is_shrunk=True, heading=heading, run_offence=offence)


def _tell_actions(story: Story, history: History, actions: Sequence[ToldStep]) -> Story:
    """What an application's boards did in the run itself, with the faults in between."""
    steps = [build_told_step(action, 1, lambda _origin: "") for action in actions]
    until_s = max([story.at_s or 0.0, *(step.last_s for step in steps)])
    for span in list_fault_spans(history):
        if span.from_s <= until_s and not span.takes_power:
            start, *end = build_fault_steps(span, until_s)
            delay_ms = history.planned_faults().get(span.id, {}).get("parameters", {}).get("ms")
            steps += [replace(start, text=f"{start.text}, by {delay_ms:g} ms") if delay_ms else start, *end]
    boards, sentence = tuple(filter(None, [story.board])), story.sentence.removeprefix(f"{story.board} ")
    offence = Step(Role.EVENT, until_s, boards, sentence, "breaks the rule", is_offence=True)
    steps = [*sorted(steps, key=lambda step: step.first_s), offence]
    return replace(story, steps=steps, is_shrunk=True, heading=ACTIONS_HEADING, when="")


def _relate_to_needed_fault(story: Story, history: History, shrunk: ShrunkSteps) -> Story:
    """The headline names only a fault of which the shrunk steps have kept something."""
    spans = list_fault_spans(history)
    if story.at_s is None or not spans:
        # The network's random losses are no planned fault, but `without any fault` would deny them.
        return replace(story, when="") if any("origin" in step for step in shrunk["steps"]) else story
    log = FieldLog(history)
    origins = [log.find_fault(step["origin"]) for step in shrunk["steps"] if "origin" in step]
    needed = [span for span in spans if span in origins or span.kind in shrunk.get("lasting_kinds", ())]
    fault, when = _relate_to_fault(needed, story.steps, story.at_s, story.board, story.named_boards)
    return replace(story, fault=fault, when="" if fault is None else when)


def _add_faults(story: Story, history: History, causes: Causes | None) -> Story:
    """Adds the faults that a trace has found, or else those that are near. A small campaign shows its others too."""
    spans = list_cited_spans(story.proof) if TRIALS_KEY in history.manifest else list_fault_spans(history)
    if (at_s := story.at_s) is None or not spans:
        return story
    fault, when = _relate_to_fault(spans, story.steps, at_s, story.board, story.named_boards)
    story = replace(story, fault=fault, when=when)
    is_traced = causes is not None and causes.get("is_traced", True)
    if causes is not None and is_traced:
        story = _add_traced_faults(story, spans, causes)
    else:
        story = _add_nearby_faults(story, spans, causes, at_s)

    if causes is not None and "enough" in causes:  # the others have been seen to be needless
        return story

    # A longer script may have been shrunk too, and only a trace could tell which of its faults matter.
    is_script = bool(history.plan.get("workload", {}).get("operations") or history.plan.get("waits"))
    if len(spans) > MAX_SMALL_CAMPAIGN_FAULTS and (is_traced or not is_script):
        return story
    shown_ids = story.fault_ids
    others = [span for span in spans if span.from_s <= at_s and span.id not in shown_ids]
    asides = [replace(tell_fault(span, causes, story.board, at_s, story.clock), is_aside=True) for span in others]
    return replace(story, steps=[*story.steps, *asides])


def _add_traced_faults(story: Story, spans: Sequence[FaultSpan], causes: Causes) -> Story:
    at_s = causes["at_s"]
    causing = [span for span in spans if span.id in causes["faults"] and span.from_s <= at_s]
    # The steps say more than the last fault would, which may not even be among them.
    if story.fault is not None and causing != [story.fault]:
        story = replace(story, fault=None, when="")
    steps = [*story.steps, *(tell_fault(span, causes, story.board, at_s, story.clock) for span in causing)]
    return replace(story, steps=steps, has_all_faults=True, heading=describe_enough_faults(spans, causes))


def _add_nearby_faults(story: Story, spans: Sequence[FaultSpan], causes: Causes | None, at_s: float) -> Story:
    """Adds the fault before the violation, those within the proof, and restarts that changed what a board reported."""
    cited_ids = [entry["fault"] for entry in story.proof if evidence_type(entry) is EvidenceType.FAULT]
    steps = _tell_faults(spans, story.fault, [*cited_ids, *_list_restarts(spans, story.steps)], story.steps, at_s)
    restarts = [span for span in spans if causes and span.id in causes["faults"][:MAX_REPORTED_RESTARTS]]
    steps = [step for step in steps if step.fault and all(step.fault.id != span.id for span in restarts)]
    steps += [tell_fault(span, causes, story.board, at_s, story.clock) for span in restarts]
    if restarts and story.fault not in restarts:  # the last fault would draw the eye away from them
        story = replace(story, fault=None, when="")
    return replace(story, steps=[*story.steps, *steps])


def _prepare_for_reading(story: Story, history: History) -> Story:
    """Puts the steps in order, and writes hashes as letters and the moments of a long run as times of day."""
    steps = list(story.steps) if story.is_shrunk else order_steps(story.steps)
    sentence = story.clock.restate_moments(story.sentence)
    names = ShortNames([sentence, *(step.text for step in steps)], history.board_names())
    shorten = names.shorten
    steps = [replace(one, text=shorten(one.text), brief=shorten(one.brief)) for one in steps]
    steps = [replace(one, label=shorten(one.label), answer=shorten(one.answer)) for one in steps]
    return replace(story, sentence=shorten(sentence), steps=steps, names=names)


def _guess_proof(check: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """For verdicts of earlier releases, and for a user's check that makes its own result.

    Their evidence is that of all findings. What concerns another height or key than the first finding, or came after
    it, is left out.
    """
    entries, first = [entry for entry in check["evidence"] if isinstance(entry, Mapping)], check.get("first") or {}
    if "sequence" not in first or check["detail"] == first["detail"]:
        return entries
    location = [(key, first[key]) for key in ("board", "boot", "sequence")]
    last = next((entry for entry in entries if all(entry.get(key) == value for key, value in location)), None)
    if last is None:
        return []
    return [
        entry
        for entry in entries
        if (entry.get("at_s") or entry.get("invoked_s") or 0) <= last["at_s"]
        and all(entry[key] == last[key] for key in ("height", "key") if key in entry and key in last)
    ]


def _mark_offence(steps: Sequence[Step], board: str, peers: Sequence[str]) -> list[Step]:
    """Marks the step that breaks the rule, and those of a board that was ahead."""

    def rank(step: Step) -> tuple[bool, bool, bool, float]:
        return step.role is Role.DEADLINE, bool(step.entry.get(OFFENCE_KEY)), board in step.boards, step.last_s

    # Of steps at the same time, the first in the proof is the one that the check was looking at.
    candidates = (step for step in steps if board in step.boards or not (board and step.boards))
    offence = max(candidates, key=rank, default=None)
    if offence is None or offence.role is not Role.DEADLINE or not board:
        return [replace(step, is_offence=step is offence) for step in steps]

    # A deadline belongs to no board, but the story has to show who missed it.
    missed = replace(offence, boards=(board,), text=f"missed {describe_limit(offence.entry)}", is_offence=True)
    return [
        missed if step is offence else replace(step, is_ahead=step.is_event and not set(peers).isdisjoint(step.boards))
        for step in steps
    ]


def _relate_to_fault(
    spans: Sequence[FaultSpan], steps: Sequence[Step], at_s: float, board: str, named_boards: Sequence[str]
) -> tuple[FaultSpan | None, str]:
    """The fault that most likely led to the violation, and words such as `0.4 s after f02 split ended`."""
    # A missed deadline is related to the moment when the delay began, since its cause lies before that.
    began_s = _find_start_of_delay(steps, board)
    cause_s = at_s if began_s is None else began_s
    boards = {*named_boards, *(name for step in steps for name in step.boards)}
    fault = find_fault_before(spans, cause_s, board, boards, _has_rebooted(steps, board))
    when = "before the first fault" if fault is None else _end_at_boot(fault, steps).relate_to(cause_s)
    if began_s is None:
        return fault, when
    is_own_step = any(step.first_s == began_s and board in step.boards for step in steps)
    return fault, f"{'this' if is_own_step else 'the limit'} began {when}"


def _find_start_of_delay(steps: Sequence[Step], board: str) -> float | None:
    """For a missed deadline: the late board's last step before the time limit began. None for other violations."""
    deadline = next((step for step in steps if step.role is Role.DEADLINE), None)
    if deadline is None:
        return None
    since_s = round(deadline.first_s - float(deadline.entry["limit_s"]), 6)
    own_steps = (step for step in steps if board in step.boards and step.is_event)
    return max((step.first_s for step in own_steps if step.first_s <= since_s), default=since_s)


def _has_rebooted(steps: Sequence[Step], board: str) -> bool:
    """Whether the proof shows the board in two boots, or at the start of a later one."""
    events = [step.entry for step in steps if board in step.boards and step.is_event]
    is_later_boot = any(event["step"] == "boot" and event.get("boot") != 1 for event in events)
    return is_later_boot or len({event.get("boot") for event in events}) > 1


def _list_restarts(spans: Sequence[FaultSpan], steps: Sequence[Step]) -> list[str]:
    """The ids of the faults that restarted a board between two of its steps in the proof."""
    ids = []
    for span in (span for span in spans if span.restarts_boards):
        for board in span.boards:
            times_s = [step.at_s for step in steps if board in step.boards and step.is_event and step.at_s is not None]
            if times_s and min(times_s) < span.from_s < max(times_s):
                ids.append(span.id)
    return ids


def _end_at_boot(span: FaultSpan, steps: Sequence[Step]) -> FaultSpan:
    """A power cut is recorded as healed once its boards are back. One that a step shows running had power by then."""
    signs_s = [
        step.at_s
        for step in steps
        if step.entry.get("step") == "boot" and step.at_s is not None and step.boards[0] in span.boards
    ]
    signs_s = [at_s for at_s in signs_s if span.takes_power and span.is_active_at(at_s)]
    return replace(span, until_s=min(signs_s)) if signs_s else span


def _tell_faults(
    spans: Sequence[FaultSpan], fault: FaultSpan | None, cited_ids: Sequence[str], proof: Sequence[Step], at_s: float
) -> list[Step]:
    """The steps of the fault before the violation, and of those that the check cites."""
    cited = [span for span in spans if span.id in cited_ids and span is not fault][-MAX_CITED_FAULTS:]
    until_s = max([at_s, *(step.last_s for step in proof if step.at_s is not None)])
    steps = []
    for span in filter(None, (*cited, fault)):
        ended = _end_at_boot(span, proof)
        start, *end = build_fault_steps(ended, until_s)
        steps += [start, *end] if ended is span else [start]  # otherwise the boot tells its end
    return steps
