"""Says which events are proposals, votes and decisions. Each protocol has one such table, used by all diagrams.

A row is (event, step, subject, round, value):
  step     "proposal", "decision", or the name of a vote; "{field}" in it is replaced by that field's value
  subject  the fields that together identify what is decided; `teller` means the number of the reporting board
  round    the field that counts the attempts at one subject, or ""
  value    the field with the value, or "=word" if the event implies it; `teller` if it is the reporting board itself
A user's protocol defines these rows as VOTES. They are parsed from the source text, so that viewing a run executes none
of the protocol's code. Must not judge a run.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any

from ..errors import UsageError

PROPOSAL = "proposal"
DECISION = "decision"
REPORTER = "teller"
HEIGHT_SUBJECT = ("height",)  # the subject of a log, whose heights follow each other
MAX_VOTE_NAMES = 6  # the number of distinct vote names that diagrams have room for
VoteRows = tuple[tuple[str, str, str, str, str], ...]

NAME_PATTERN = r"[a-z][a-z0-9_]*"
# Patterns for the five parts of a row. Text that matches is safe to put into a query unescaped.
COLUMN_PATTERNS = (
    NAME_PATTERN,
    rf"[a-z][a-z0-9_ -]*(\{{{NAME_PATTERN}\}})?",
    rf"{NAME_PATTERN}( {NAME_PATTERN})*",
    rf"({NAME_PATTERN})?",
    rf"=?{NAME_PATTERN}",
)


@dataclass(frozen=True)
class VoteStep:
    """The role of one kind of event in the decisions of `protocol`."""

    protocol: str
    event: str
    name: str
    subject: tuple[str, ...]
    round: str
    value: str

    @cached_property
    def name_prefix(self) -> str:
        """The step's name without its trailing "{field}"."""
        return self.name.partition("{")[0]

    @cached_property
    def name_suffix_field(self) -> str | None:
        return self.name.partition("{")[2].removesuffix("}") or None

    @cached_property
    def is_vote(self) -> bool:
        return self.name not in (PROPOSAL, DECISION)

    def event_step_name(self, fields: Mapping[str, Any]) -> str:
        return (
            self.name if self.name_suffix_field is None else f"{self.name_prefix}{fields.get(self.name_suffix_field)}"
        )

    def event_subject(self, fields: Mapping[str, Any], reporter: Any) -> tuple[Any, ...]:
        if len(self.subject) == 1 and self.subject[0] != REPORTER:  # the fast path: this runs for every vote of a run
            return (fields.get(self.subject[0]),)
        return tuple(reporter if name == REPORTER else fields.get(name) for name in self.subject)

    def event_value(self, fields: Mapping[str, Any], board: str | None = None) -> str | None:
        """The value voted for, as text; None for a nil vote. board: the name of the reporting board."""
        value = board if self.value == REPORTER else fields.get(self.value)
        if value is None:
            return self.value[1:] if self.value[0] == "=" else None
        if isinstance(value, bool):
            return "yes" if value else "no"
        return str(value)


def step_sql_expressions(steps: Mapping[str, VoteStep]) -> tuple[str, str]:
    """Returns SQL for (the list of events, the name of an event's step), for a table with `kind` and `fields`."""
    cases = [
        f"WHEN '{event}' THEN '{step.name_prefix}'"
        + (f" || (fields->>'{step.name_suffix_field}')" if step.name_suffix_field else "")
        for event, step in steps.items()
    ]
    kinds = ", ".join(f"'{event}'" for event in steps)
    return kinds or "''", f"CASE kind {' '.join(cases)} END" if cases else "''"


def ordered_vote_names(steps: Iterable[VoteStep], seen_names: Iterable[str]) -> list[str]:
    """Vote names in the order of the rows, "vote 2" after "vote 1". Names with a "{field}" appear only if seen."""
    vote_steps = [step for step in steps if step.is_vote]
    fixed_names = [step.name for step in vote_steps if step.name_suffix_field is None]
    prefix_positions = {step.name_prefix: position for position, step in enumerate(vote_steps)}

    def sort_key(name: str) -> tuple[int, int, str]:
        row_position = max(
            (len(prefix), position) for prefix, position in prefix_positions.items() if name.startswith(prefix)
        )[1]
        return row_position, len(name), name

    return sorted({*fixed_names, *seen_names}, key=sort_key)[:MAX_VOTE_NAMES]


class _NameEraser(ast.NodeTransformer):
    """Replaces names with None. Rows refer to their numbers by name, and those numbers are not needed here."""

    def visit_Name(self, node: ast.Name) -> ast.Constant:
        return ast.Constant(None)


def parse_literal_assignments(file: str, source: str, *names: str) -> dict[str, tuple[int, Any]]:
    """Returns {name: (line, value)} for those `names` that `source` assigns at the top level, without running it."""
    try:
        body = ast.parse(source).body
    except (SyntaxError, ValueError, RecursionError) as error:
        raise UsageError(f"{file}: {names[0]} cannot be read: {error}") from error
    assignments: dict[str, tuple[int, Any]] = {}
    for node in (node for node in body if isinstance(node, ast.Assign)):
        for target in node.targets:
            if isinstance(target, ast.Name) and target.id in names and target.id not in assignments:
                try:
                    assignments[target.id] = node.lineno, ast.literal_eval(_NameEraser().visit(node.value))
                except ValueError as error:
                    location = f"{file}:{node.lineno}: {target.id}"
                    raise UsageError(f"{location}: use only literals; it is parsed, not executed") from error
    return assignments


@lru_cache(16)  # a search asks for each of its seeds
def parse_vote_rows(file: str, source: str) -> VoteRows:
    """Returns the rows of VOTES in `source`, the text of `file`. Raises UsageError if they are malformed."""
    return validate_row_format(file, *parse_literal_assignments(file, source, "VOTES").get("VOTES", (0, ())))


def validate_row_format(file: str, line: int, rows: Any) -> VoteRows:
    """Returns `rows` as a tuple. Raises UsageError if a row is malformed."""
    for row in rows if isinstance(rows, tuple) else (rows,):
        is_row = (
            isinstance(row, tuple) and len(row) == len(COLUMN_PATTERNS) and all(isinstance(text, str) for text in row)
        )
        if not (is_row and all(map(re.fullmatch, COLUMN_PATTERNS, row))):
            shape = '("event", "step", "subject", "round", "value")'
            raise UsageError(f"{file}:{line}: VOTES: {row!r} is not a valid row; a row is {shape}")
    return tuple(rows)


def validate_row_references(location: str, rows: VoteRows, events: Mapping[str, str]) -> None:
    """Raises UsageError if a row names an event or a field that does not exist. events: name -> fields."""
    for event, name, subject, round, value in rows:
        if event not in events:
            raise UsageError(f"{location}: VOTES: there is no event {event!r}; add it to EVENTS")
        step = VoteStep("", event, name, tuple(subject.split()), round, value)
        fields = {field.partition(":")[0] for field in events[event].split()}
        referenced_fields = {
            *step.subject,
            step.name_suffix_field or "",
            round,
            "" if value.startswith("=") else value,
        } - {"", REPORTER}
        if not referenced_fields <= fields:
            raise UsageError(
                f"{location}: VOTES: {event} has no field {min(referenced_fields - fields)!r}; it has {events[event]}"
            )
