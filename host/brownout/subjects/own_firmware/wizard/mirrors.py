"""Finds in a survey what one board shows and others follow, such as a remote's switch and a lamp's LED.

Two things mirror each other if they had matching values whenever the boards had come to rest after an input.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import pairwise, permutations
from typing import NamedTuple

from ....config.campaign.shared_state import BoardInput, StateSign
from ....config.rig.health_checks import LINE, MAX_PATTERN_LENGTH
from .cluster_suggestions import iter_value_patterns
from .survey import FLAG, OUTPUT, VARIABLE, Survey

MIN_CHANGES = 2  # a single one may be chance, unless it is of the same output
KINDS = (OUTPUT, FLAG, LINE)  # the best first; a line is often not printed after a restart
VALUE_GROUP = "(?P<value>"


class Series(NamedTuple):
    """name: an expression, or the pattern of a line. values: one for each of the survey's `presses`."""

    board: str
    kind: str
    name: str
    values: tuple[str | None, ...]

    @property
    def changes(self) -> set[int]:
        return {index for index, (before, after) in enumerate(pairwise(self.values), 1) if before != after}


class Mirror(NamedTuple):
    sign: StateSign
    description: str
    inputs: tuple[BoardInput, ...]


def find_mirror(survey: Survey) -> Mirror | None:
    all_series = [series for series in _iter_series(survey, KINDS) if series.changes]
    variables = list(_iter_series(survey, [VARIABLE]))
    pairs = sorted(permutations(all_series, 2), key=lambda pair: _rank(*pair))
    for source, follower in pairs:
        inputs = survey.choose_inputs_for(source.changes)
        is_driven = any(source.board in entry.boards for entry in inputs)
        if not is_driven or follower.board == source.board or follower.kind == FLAG:
            continue
        if len(source.changes) < MIN_CHANGES and (source.kind, source.name) != (OUTPUT, follower.name):
            continue
        followers = {one.board for one in all_series if one._replace(board=follower.board) == follower}
        boards = tuple(board for board in survey.activities if board in {source.board, *followers})
        for own, other in [*_iter_variables_behind(variables, source, follower), (source, follower)]:
            if sign := _join_signs(own, other, boards if len(boards) < len(survey.activities) else ()):
                return Mirror(sign, f"{own.name} of {own.board}, and {other.name} of {other.board}", inputs)
    return None


def _iter_variables_behind(
    variables: list[Series], source: Series, follower: Series
) -> Iterator[tuple[Series, Series]]:
    """A line that only an input brings is missing after a restart, while the variable behind it can always be read."""
    if source.kind == LINE and source.values[0] is None:
        for own, other in permutations(variables, 2):
            if _is_behind(own, source) and _is_behind(other, follower):
                yield own, other


def _is_behind(variable: Series, line: Series) -> bool:
    pairs = zip(variable.values, line.values, strict=True)
    return variable.board == line.board and all(shown in (None, value) for value, shown in pairs)


def _rank(source: Series, follower: Series) -> tuple[int, bool, str, str]:
    return KINDS.index(source.kind), source.name != follower.name, source.name, follower.name


def _iter_series(survey: Survey, kinds: Collection[str]) -> Iterator[Series]:
    """Leaves out what changes while nobody touches the boards."""
    last_values: dict[tuple[str, str, str], dict[int, str]] = {}  # by board, kind and name, and then by press
    restless = set()
    for one in (one for one in survey.sightings if one.kind in kinds):
        for name, value in iter_value_patterns(one.text) if one.kind == LINE else [(one.name, one.text)]:
            by_press = last_values.setdefault((one.source, one.kind, name), {})
            if one.press == 0 and by_press.get(0, value) != value:
                restless.add((one.source, one.kind, name))
            by_press[max(0, one.press)] = value
    for key, by_press in last_values.items():
        values = [by_press.get(0)]
        for press in range(1, len(survey.presses)):
            values.append(by_press.get(press, values[-1]))
        if key not in restless:
            yield Series(*key, tuple(values))


def _join_signs(source: Series, follower: Series, boards: tuple[str, ...]) -> StateSign | None:
    """One sign that has the same value on both boards; None if they do not mirror each other."""
    if LINE in (source.kind, follower.kind):
        pattern = _join_patterns(source, follower)
        return StateSign(line=pattern, boards=boards) if 0 < len(pattern) <= MAX_PATTERN_LENGTH else None
    if None in (*source.values, *follower.values):
        return None
    expression = follower.name
    if source.values != follower.values:
        # An LED may be lit at a low level, or have a colour for "on".
        pairs = set(zip(source.values, follower.values, strict=True))
        if {*source.values} != {"0", "1"} or not len(pairs) == len({*follower.values}) == 2:
            return None
        expression = f"int({follower.name} == {dict(pairs)['1']})"
    if expression != source.name:
        expression = f"{source.name} if '{{board}}' == '{source.board}' else {expression}"
    return StateSign(expression=expression, boards=boards)


def _join_patterns(source: Series, follower: Series) -> str:
    """For lines that show the same values after different words. Empty if these are no such lines."""
    start, _, end = source.name.partition(VALUE_GROUP)
    other_start, _, other_end = follower.name.partition(VALUE_GROUP)
    if (source.kind, source.values, end) != (follower.kind, follower.values, other_end):
        return ""
    return source.name if start == other_start else f"(?:{start}|{other_start}){VALUE_GROUP}{end}"
