"""Draws the story of a violation as a small sequence diagram: a lane for each board concerned, with time going down.

Rows keep the order of time, but not its scale, so that a millisecond and a minute are equally easy to read. The number
of a row is that of its step in the list beside the picture. Must not judge.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from markupsafe import Markup

from ...history.finding_kinds import FindingKind
from ..story import Story
from ..story.causes import SAME_STEP_S
from ..story.steps import FAULT_ROLES, Role, Step, find_contradicted_step, format_elapsed
from . import svg
from .timelines import fault_css_class

WIDTH, LEFT, RIGHT = 460, 30, 8
TOP, ROW_HEIGHT, FAULT_ROW_HEIGHT = 52, 36, 22
MAX_STEPS, MAX_BOARDS = 10, 7
MAX_CAUSAL_STEPS = 16  # of a story that has every fault that matters
LETTER_WIDTH = 7.5  # with DejaVu Sans, the widest of the usual fonts
CLIENTS = "clients"
BAR_WIDTH = 7


class Row(NamedTuple):
    """An operation has two rows: its request and its answer."""

    at_s: float
    is_answer: bool
    step_index: int


def draw_story(story: Story, steps: Sequence[Step]) -> Markup | None:
    """steps: those of the story that the page lists. None if none of them belongs to a board."""
    picture = StoryPicture(story, steps)
    return picture.draw() if picture.lane_x else None


class StoryPicture:
    def __init__(self, story: Story, steps: Sequence[Step]) -> None:
        self._story, self._steps = story, steps
        rows = [Row(step.first_s, False, i) for i, step in enumerate(steps)]
        rows += [Row(step.until_s, True, index) for index, step in enumerate(steps) if step.until_s is not None]
        self._row_y: dict[tuple[int, bool], int] = {}
        y, follows_fault = TOP, False
        for row in sorted(rows):
            step = steps[row.step_index]
            # A fault's label is above its line, so faults that follow each other need less room.
            if follows_fault and step.role in FAULT_ROLES:
                y -= ROW_HEIGHT - FAULT_ROW_HEIGHT
            follows_fault = step.role in FAULT_ROLES
            self._row_y[row.step_index, row.is_answer] = y
            has_label_below = step.role is Role.DEADLINE or (step.role is Role.EVENT and step.is_offence)
            y += ROW_HEIGHT + (ROW_HEIGHT // 2 if has_label_below else 0)
        self._bottom = y - 8
        lanes = [CLIENTS] * any(step.role is Role.OPERATION for step in steps) + self._choose_boards()
        self._lane_width = (WIDTH - LEFT - RIGHT) / max(1, len(lanes))
        self.lane_x = {name: round(LEFT + self._lane_width * (place + 0.5), 1) for place, name in enumerate(lanes)}

    def _choose_boards(self) -> list[str]:
        """The offender, the others in the proof, and then those that the sentence or a small fault names."""
        proof = [name for step in reversed(self._steps) if step.cause or not step.fault for name in step.boards]
        proof += [step.cause["source"] for step in self._steps if step.cause and step.cause["is_copy"]]
        hit = [name for step in self._steps if step.fault and len(step.fault.boards) <= 2 for name in step.fault.boards]
        boards = list(dict.fromkeys(filter(None, (self._story.board, *proof, *self._story.named_boards, *hit))))
        return sorted(boards[:MAX_BOARDS], key=lambda name: (len(name), name))

    def draw(self) -> Markup:
        shapes, labels = [], []
        for name, x in self.lane_x.items():
            shapes.append(svg.line(x, 26, x, self._bottom, "lane"))
            labels.append(svg.text(x, 17, name, "name guilty" if name == self._story.board else "name", "middle"))
        for index, step in enumerate(self._steps):
            y = self._row_y[index, False]
            labels.append(svg.text(18, y + 4, index + 1, "offence" if step.is_offence else "", "end"))
            draw_step = {
                Role.EVENT: self._draw_event,
                Role.OPERATION: self._draw_operation,
                Role.FAULT_START: self._draw_fault,
                Role.FAULT_END: self._draw_fault_end,
                Role.DEADLINE: self._draw_deadline,
            }[step.role]
            for part in draw_step(index, step, y):
                (labels if part.startswith("<text") else shapes).append(part)
        height = self._bottom + 4
        for part in self._draw_missing_order():
            (labels if part.startswith("<text") else shapes).append(part)
            height = self._bottom + ROW_HEIGHT
        template = Markup('<svg class="picture" viewBox="0 0 {} {}" role="img" aria-label="{}">{}</svg>')
        title = "Sequence diagram of the steps that are listed beside it"
        return template.format(WIDTH, height, title, Markup("").join([*shapes, *labels]))

    def _positions(self, step: Step) -> list[float]:
        return [self.lane_x[name] for name in step.boards if name in self.lane_x]

    def _draw_event(self, index: int, step: Step, y: float) -> Iterator[Markup]:
        style, positions = "offence" if step.is_offence else "step", self._positions(step)
        for x in positions:
            yield Markup('<circle cx="{}" cy="{}" r="{}" class="{}"/>').format(
                x, y, 7 if step.is_offence else 4.5, style
            )
        if step.is_offence and positions:  # arrows come from above
            yield _label_centred(positions[0], y + 21, step.label, style)
        else:
            label_y: float = y + 7 if step.cause and step.cause["source"] else y  # below the head of its arrow
            yield _label_beside(positions or [LEFT], label_y, step.label, "fault" if step.fault else style)
        if step.cause is not None:
            for x in positions if step.cause["source"] in self.lane_x else ():
                yield _arrow(self.lane_x[step.cause["source"]], self._sending_y(index), x, y, "message")
            return
        sources = [(earlier, self._row_y[i, False]) for i, earlier in enumerate(self._steps[:index])]
        arrows = [(earlier, from_y, name) for earlier, from_y in sources if (name := _name_message(earlier, step))]
        kind = "message"
        if (
            step.is_offence and step.at_s is not None and not (arrows or self._story.is_shrunk)
        ):  # then it is at odds with an earlier step, which the arrow points out
            earlier_events = [
                (one, from_y)
                for one, from_y in sources
                if one.role is Role.EVENT and one.at_s is not None and not (one.cause or one.is_aside)
            ]
            arrows = [(one, from_y, _name_difference(one, step)) for one, from_y in earlier_events[-1:]]
            kind = "earlier"
        is_labelled = False
        for earlier, from_y, name in arrows if positions else ():
            for from_x in self._positions(earlier):
                if from_x == positions[0] and kind == "message":
                    continue
                yield _arrow(from_x, from_y, positions[0], y, kind)
                if not is_labelled:
                    # Labels of steps are on the rows, so that of an arrow goes between two rows.
                    label_y = y - ROW_HEIGHT / 2
                    label_x = from_x + (positions[0] - from_x) * (label_y - from_y) / (y - from_y)
                    yield _label_beside([label_x], label_y, name, "arrow")
                    is_labelled = True

    def _sending_y(self, index: int) -> float:
        """Where the message of this step was sent: on the row of that step if it is shown, or else between two rows."""
        cause = self._steps[index].cause
        assert cause is not None and cause["sent_s"] is not None
        row = next((i for i, one in enumerate(self._steps[:index]) if one.first_s >= cause["sent_s"]), index)
        return self._row_y[row, False] - (0 if self._steps[row].at_s == cause["sent_s"] else ROW_HEIGHT / 2)

    def _draw_operation(self, index: int, step: Step, y: float) -> Iterator[Markup]:
        """A bar for as long as the client waited. Operations that overlap on one board stand side by side."""
        style, clients_x = "offence" if step.is_offence else "step", self.lane_x[CLIENTS]
        open_count = sum(
            earlier.role is Role.OPERATION and earlier.boards == step.boards and self._end_y(i) > y
            for i, earlier in enumerate(self._steps[:index])
        )
        x, end_y = (self._positions(step) or [WIDTH - RIGHT])[0] + (BAR_WIDTH + 3) * open_count, self._end_y(index)
        yield svg.rectangle(x - BAR_WIDTH / 2, y, BAR_WIDTH, end_y - y, f"{style} waiting", step.text, 2)
        yield _arrow(clients_x, y, x, y, "message")
        request = step.label if step.until_s is not None else f"{step.label}: no answer"
        yield _label_above(clients_x, y, request, style)
        if step.until_s is not None:
            yield _arrow(x, end_y, clients_x, end_y, "offence" if step.is_offence else "message")
            yield _label_above(clients_x, end_y, f"{step.answer} (answer to {index + 1})", style)

    def _draw_missing_order(self) -> Iterator[Markup]:
        """Shows why no order explains an outdated answer: its request began after a newer value was certain."""
        steps = self._steps
        offence = next((index for index, step in enumerate(steps) if step.is_offence), None)
        newer = next(iter(find_contradicted_step(steps)), None)
        if offence is None or newer is None or self._story.kind not in (FindingKind.STALE, FindingKind.LOST):
            return
        if steps[offence].role is not Role.OPERATION or self._end_y(newer) >= self._row_y[offence, False]:
            return
        for from_x, to_x in zip(self._positions(steps[newer]), self._positions(steps[offence]), strict=False):
            beside = 2 * BAR_WIDTH
            yield _arrow(from_x + beside, self._end_y(newer), to_x + beside, self._row_y[offence, False], "earlier")
        reason = f"{offence + 1} began after {newer + 1} had ended, yet lacks its value"
        yield _label_centred(WIDTH / 2, self._bottom + 22, reason, "offence")

    def _end_y(self, index: int) -> float:
        return self._row_y.get((index, True), self._bottom)

    def _draw_fault(self, index: int, step: Step, y: float) -> Iterator[Markup]:
        """Shades the lanes that the fault hit, until it ends or, after a power cut, until the board boots."""
        fault = step.fault
        assert fault is not None
        hit = [name for name in self.lane_x if name != CLIENTS and (name in fault.boards or not fault.boards)]
        for name in hit:
            ends_y = (
                self._row_y[i, False]
                for i, later in enumerate(self._steps[index + 1 :], start=index + 1)
                if (later.role is Role.FAULT_END and later.fault and later.fault.id == fault.id)
                or (fault.takes_power and name in later.boards and later.is_event)
                or (fault.until_s is not None and later.first_s >= fault.until_s - SAME_STEP_S)
            )
            width = min(self._lane_width - 6, 64)
            style = f"shade {fault_css_class(fault.kind)}"
            yield svg.rectangle(
                self.lane_x[name] - width / 2, y, width, next(ends_y, self._bottom) - y, style, fault.name, 3
            )
        yield svg.line(LEFT, y, WIDTH - RIGHT, y, "drop")
        yield _label_above(LEFT, y, f"{fault.name}: {fault.targets}" if fault.targets else fault.name, "fault")

    def _draw_fault_end(self, _index: int, step: Step, y: float) -> Iterator[Markup]:
        yield svg.line(LEFT, y, WIDTH - RIGHT, y, "drop")
        yield _label_above(LEFT, y, step.label, "fault")

    def _draw_deadline(self, index: int, step: Step, y: float) -> Iterator[Markup]:
        """A line across all lanes, and an arrow from a board that was ahead to the one that lagged."""
        yield svg.line(LEFT, y, WIDTH - RIGHT, y, "break")
        laggard, label = self._story.board, " ".join([*step.boards, step.text])
        for x in self._positions(step):
            yield Markup('<circle cx="{}" cy="{}" r="7" class="offence"/>').format(x, y)
        ahead = [(i, one) for i, one in enumerate(self._steps[:index]) if one.is_ahead and self._positions(one)]
        for leader_index, leader in ahead[-1:] if laggard in self.lane_x else ():
            leader_x = self._positions(leader)[0]
            yield _arrow(leader_x, self._row_y[leader_index, False], self.lane_x[laggard], y, "earlier")
            lag = format_elapsed(step.first_s - leader.first_s)
            label = f"at the limit, {laggard} lags {lag} behind {leader.boards[0]}"
        yield _label_centred(WIDTH / 2, y + 21, label, "offence")


def _name_message(earlier: Step, later: Step) -> str:
    """What must have gone from one step to another, on another board; empty if the two are not related."""
    sent, got = earlier.entry, later.entry
    if earlier.role is not Role.EVENT or "step" not in sent or "step" not in got or sent["step"] == got["step"]:
        return ""
    if sent["step"] == "written" and got["step"] == "merged":
        return f"update of {got.get('key')}" if sent.get("stamp") == got.get("stamp") else ""
    is_same_value = sent.get("value_id") is not None and all(
        sent.get(field) == got.get(field) for field in ("value_id", "height")
    )
    name = {"proposed": "proposal", "prevoted": "prevote", "precommitted": "precommit"}.get(sent["step"], "vote")
    return f"{name} for {earlier.label.rpartition(' ')[2]}" if is_same_value and later.is_offence else ""


def _name_difference(earlier: Step, later: Step) -> str:
    return f"{format_elapsed((later.at_s or 0) - (earlier.at_s or 0))} later"


def _arrow(from_x: float, from_y: float, to_x: float, to_y: float, style: str) -> Markup:
    """It stops short of its target, whose mark is there."""
    length = max(1.0, ((to_x - from_x) ** 2 + (to_y - from_y) ** 2) ** 0.5)
    along_x, along_y = (to_x - from_x) / length, (to_y - from_y) / length
    gap = 4 if from_y == to_y else 9
    tip_x, tip_y = to_x - gap * along_x, to_y - gap * along_y
    barbs = [(tip_x - 8 * along_x + side * along_y, tip_y - 8 * along_y - side * along_x) for side in (3.5, -3.5)]
    head = "M{:.1f} {:.1f}L{:.1f} {:.1f}L{:.1f} {:.1f}".format(*barbs[0], tip_x, tip_y, *barbs[1])
    shaft = f"M{from_x:.1f} {from_y:.1f}L{tip_x:.1f} {tip_y:.1f}"
    return Markup('<path d="{}" class="arrow {}"/><path d="{}" class="head {}"/>').format(shaft, style, head, style)


def _clip_label(label: str, room: float) -> str:
    length = int(room / LETTER_WIDTH)
    return label if len(label) <= length else label[: max(1, length - 1)] + "…"


def _label_beside(positions: Sequence[float], y: float, label: str, style: str) -> Markup:
    """To the right of the marks if it fits there, otherwise on the side that has more room."""
    needed, right_room, left_room = len(label) * LETTER_WIDTH, WIDTH - max(positions) - 12, min(positions) - LEFT - 6
    if needed <= right_room:
        return svg.text(round(max(positions) + 12, 1), y + 4, label, style)
    if needed <= left_room:
        return svg.text(round(min(positions) - 12, 1), y + 4, label, style, "end")
    return _label_centred((min(positions) + max(positions)) / 2, y - 9, label, style)


def _label_centred(x: float, y: float, label: str, style: str) -> Markup:
    """As near to x as the picture's edges allow."""
    label = _clip_label(label, WIDTH - LEFT)
    half = len(label) * LETTER_WIDTH / 2
    return svg.text(round(min(max(x, LEFT + half), WIDTH - half), 1), y, label, style, "middle")


def _label_above(x: float, y: float, label: str, style: str) -> Markup:
    return svg.text(x + 6, y - 6, _clip_label(label, WIDTH - x - 6), style)
