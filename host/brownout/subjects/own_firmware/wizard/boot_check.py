"""Has the answers of `new outage` tried in a run without faults, and changes them until each board shows its work.

A campaign that fails this would fail whatever the outage. Must not depend on how that run is carried out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from ....config.campaign.file import Campaign, load_campaign
from ....config.campaign.under_test import UnderTest
from ....config.rig.health_checks import HealthCheckSpec
from ....errors import RigError
from .command_topics import PromptFunction
from .listening import OutputCapture
from .wizard import Interview, PatternOptions, interview_user

MAX_SIGNS = 4  # that are tried, one after the other
MIN_DURATION_S = 1.0  # a run also waits for a sign of work before this time, and for one after it
REQUEST_COUNT = 3  # the run lasts for this many test messages, which may stop a sign


@dataclass(frozen=True)
class BootOutcome:
    """has_started: some board has worked. silent_boards: if so, those that have not, or did not go on."""

    has_started: bool
    problem: str = ""
    silent_boards: frozenset[str] = frozenset()

    @classmethod
    def from_checks(cls, checks: Iterable[Mapping[str, Any]]) -> BootOutcome:
        """checks: as verdict.json lists them."""
        violated = (check for check in checks if (check["name"], check["verdict"]) == ("comes back", "invalid"))
        findings = [finding for check in violated for finding in check.get("findings", ())]
        problem = findings[0].get("happened", findings[0]["detail"]) if findings else ""
        return cls(True, problem, frozenset(finding["board"] for finding in findings))

    def list_failed_boards(self, interview: Interview) -> list[str]:
        """A board without any sign was expected to fail."""
        return [board for board in interview.signs if board in self.silent_boards or not self.has_started]


BootTrier = Callable[[UnderTest], BootOutcome]


def plan_boot(under_test: UnderTest, board_count: int) -> Campaign:
    duration_s = max(MIN_DURATION_S, REQUEST_COUNT * under_test.ask.every_s if under_test.ask else 0.0)
    return replace(load_campaign("outage"), voters=board_count, under_test=under_test, faults=(), duration_s=duration_s)


def interview_until_it_boots(
    capture: OutputCapture,
    options: PatternOptions,
    prompt: PromptFunction,
    try_boot: BootTrier,
    notify: Callable[[str], None],
) -> Interview:
    """The user is asked once. Raises RigError if the campaign starts with none of the boards' signs."""
    answers: dict[tuple[str, ...], str] = {}

    def ask_and_remember(question: str, choices: Mapping[str, str], default: str) -> str:
        answer = answers[question, *choices.values()] = prompt(question, choices, default)
        return answer

    def recall(question: str, choices: Mapping[str, str], default: str) -> str:
        return answers.pop((question, *choices.values()), default)

    first = interview = interview_user(capture, options, ask_and_remember)
    given_answers = dict(answers)
    failed_signs: set[HealthCheckSpec] = set()
    failures: list[tuple[Interview, BootOutcome]] = []
    for _ in range(MAX_SIGNS):
        for variant in _iter_variants(interview, capture):
            outcome = try_boot(variant.under_test)
            if not outcome.list_failed_boards(variant):
                if failures:
                    notify(
                        f"note      in a run without faults, {failures[0][1].problem}; {_tell_change(first, variant)}"
                    )
                return variant
            failures.append((variant, outcome))

        signs = [interview.signs[board] for board in outcome.list_failed_boards(interview)]
        if any(sign.is_typed for sign in signs):
            notify(f"warning: in a run without faults, {failures[0][1].problem}")
            return first
        failed_signs.update(sign.health_check for sign in signs)
        answers = dict(given_answers)
        try:
            interview = interview_user(capture, options, recall, failed_signs)
        except RigError:  # no sign is left
            break

    # A program that stops by itself fails with any sign. Its run will say so.
    for interview, outcome in failures:
        if outcome.has_started:
            notify(f"warning: in a run without faults, {outcome.problem}")
            return interview
    raise RigError(f"the campaign is not written, since it cannot start: {failures[0][1].problem}")


def _iter_variants(interview: Interview, capture: OutputCapture) -> Iterator[Interview]:
    """The test messages may stop a sign of the board's own. Or a sign may need them, though that was not seen."""
    yield interview
    under_test = interview.under_test
    if any(sign.is_answer for sign in interview.signs.values()):
        return
    if under_test.ask is not None:
        yield replace(interview, under_test=replace(under_test, ask=None))
    elif capture.request is not None:
        yield replace(interview, under_test=replace(under_test, ask=capture.request))


def _tell_change(first: Interview, chosen: Interview) -> str:
    signs = [sign.example for board, sign in chosen.signs.items() if sign != first.signs.get(board)]
    if signs:
        return f"the health signal is now {' and '.join(map(repr, dict.fromkeys(signs)))}"
    return "the campaign now sends its test messages" if chosen.under_test.ask else "the campaign now sends nothing"
