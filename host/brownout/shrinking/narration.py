"""Tells what the boards do in a short list of steps, for the story of a violation. Must not judge, print or write."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from itertools import groupby

from ..checkers import evidence
from ..config.campaign.led_steps import OFF, ON, RESET, TORN
from ..execution.steps.leader import NS_PER_MS
from ..execution.steps.post import Letter
from ..history.causes import ToldStep
from ..history.types import History
from ..output.story import words
from ..protocols.hooks import STARTED_EVENT
from ..protocols.registry import PROTOCOLS
from ..util.plurals import join_names
from ..util.value_changes import describe_value_changes, format_value
from . import abridging
from .hidden_steps import IGNORED, list_futile_messages, remark_on_ignored_messages, remark_on_postponed_timers
from .input_words import describe_action, describe_content
from .missed_messages import Gap, MissedMessages
from .rounds import describe_net_changes, describe_rounds
from .stored_words import describe_contents, describe_writes
from .told_steps import join_alike, make_plain_step
from .violation import Violation
from .watch import InputWatch, Line

ROUTINE_EVENTS = ("boot", "connected", "digest", "metrics", "rejected", "update_held", "submitted", STARTED_EVENT)
MAX_EVENTS = 2  # of one line
MAX_ALIKE_LINES = 3  # a change that comes more often by itself is told once for each row of such changes
MAX_LATER_LINES = 40  # after the steps; of more, the middle is left out
ORDER_S = 1e-6  # steps at one time are this far apart in the story, so that sorting keeps their order


class Narrator(InputWatch):
    """Call `tell` after the trial that it has watched, and then `tell_ending` if that had one."""

    is_about_last_state = False  # `tell` has found that no step breaks the rule, although the check cites one

    def tell(
        self,
        history: History,
        violation: Violation,
        run_times_s: Mapping[int, float],
        *,
        find_needed: Callable[[list[Line]], list[Line]],
        max_lines: int,
    ) -> list[ToldStep]:
        """run_times_s: by the label of a step, its time in the failed run.

        find_needed: says which of these lines, whose messages have arrived by themselves, must not be left out.
        max_lines: a longer story is abridged, and `abridged_from` then says how long it was.
        """
        self._history, self._violation, self._run_times_s = history, violation, run_times_s
        self._state_names -= self._built_in_names  # built-in protocols say in their events what they do
        self._repeats: dict[int, list[Line]] = {}  # by the id of a line: the earlier ones that it stands for
        self._events = {(event.board, event.boot, event.sequence): event for event in history.events}
        self._end_at_violation()
        lines_with_values = (line for line in self.lines + self._ending_lines if not line.turn.step.power)
        self._varying_names = {name for line in lines_with_values for name in self.list_own_changes(line)}
        has_ending, boards = violation.in_ending_s is not None, violation.boards
        self._missed = MissedMessages(self.leader, self._campaign.leading, self.ended_ns, has_ending=has_ending)
        gaps = self._missed.list_gaps()
        remark_on_ignored_messages(self.lines + self._ending_lines, gaps, boards, self._is_own)
        remark_on_postponed_timers(self.lines + self._ending_lines, boards)

        for line in find_needed(self._list_untold_arrivals()):
            line.is_needed = True
        self.has_untold_arrivals = bool(self._list_untold_arrivals())
        lines = self._fold_routine(self._select_lines())
        told = self._tell_entries(self._add_gaps(lines, gaps))
        self.abridged_from = len(told) if len(told) > max_lines else 0
        if not self.abridged_from:
            return told
        lines = abridging.select_lines(lines, boards, self._find_sort_of_change, self._is_cited)
        return self._tell_entries(self._add_gaps(lines, abridging.select_gaps(gaps, boards)))

    def _end_at_violation(self) -> None:
        """Finds the line that has broken the rule, if one has, and leaves out what came after it."""
        violation, self.ended_ns = self._violation, self.leader.now_ns
        if violation.in_ending_s is not None:
            self._ending_lines = self._list_ending_lines(violation.boards, violation.in_ending_s)
            self._breaking_line = violation.find_line_in_ending(self._ending_lines)
            self._ending_lines = _cut_after(self._ending_lines, self._breaking_line)
            return
        self._ending_lines, self._breaking_line = [], violation.find_line(self.lines)
        if self._breaking_line is None:
            return
        # A check of the last state may cite a request that was handled rightly. The cause then comes after that.
        earlier_lines = _cut_after(self.lines, self._breaking_line)
        has_later_effects = any(map(self._has_effect, self.lines[len(earlier_lines) :]))
        is_of_other_board = violation.rule.board not in ("", self._breaking_line.turn.board)
        self.is_about_last_state = not violation.is_certain_at_once and (has_later_effects or is_of_other_board)
        if self.is_about_last_state:
            self._breaking_line = None
        else:
            self.lines, self.ended_ns = earlier_lines, self._breaking_line.at_ns

    def _list_untold_arrivals(self) -> list[Line]:
        told_ids = set(map(id, self._list_lines_worth_telling()))
        return [line for line in self.lines if line.turn.is_unnamed and id(line) not in told_ids]

    def _add_gaps(self, lines: Sequence[Line], gaps: Sequence[Gap]) -> list[Line | Gap]:
        """A gap is told right after the turn in which its first message was sent."""
        line_ids, gaps_by_letter = set(map(id, lines)), {gap.letters[0]: gap for gap in gaps}
        entries: list[Line | Gap] = []
        for line in self.lines:
            if id(line) in line_ids:
                entries.append(line)
            entries += filter(None, map(gaps_by_letter.get, line.turn.sent))
        return entries

    def _tell_entries(self, entries: Sequence[Line | Gap]) -> list[ToldStep]:
        counts = Counter[Hashable]()
        for entry in entries:
            if isinstance(entry, Line):
                counts[self._find_sort_of_round(entry)] += self._count_turns(entry)
        del counts[None]

        def is_in_round(entry: Line | Gap) -> bool:
            return isinstance(entry, Line) and counts[self._find_sort_of_round(entry)] > MAX_ALIKE_LINES

        told: list[ToldStep] = []
        sent_s: dict[Letter, float] = {}
        for is_round, grouped in groupby(entries, key=is_in_round):
            group = list(grouped)
            lines = [entry for entry in group if isinstance(entry, Line)]
            if is_round and self._is_worth_folding(lines):
                told.append(self._tell_rounds(lines, len(told)))
                continue
            for entry in group:
                if isinstance(entry, Gap):
                    told.append(self._tell_gap(entry, len(told)))
                else:
                    told.append(self._tell_line(entry, len(told), sent_s))
                    sent_s |= dict.fromkeys(entry.turn.sent, told[-1]["at_s"])
        return join_alike(told)

    def _is_worth_folding(self, lines: Sequence[Line]) -> bool:
        """One message to several boards takes only one line anyway, which also has its fields."""
        kinds = {line.turn.received.kind if line.turn.received else line.timers for line in lines}
        return len(kinds) > 1 or len(set(map(self._find_sort_of_round, lines))) < len(lines)

    def _count_turns(self, line: Line) -> int:
        return 1 + len(self._repeats.get(id(line), ()))

    def _find_sort_of_round(self, line: Line) -> Hashable:
        """What a timer, or a timely message, shares with its repetitions. None unless it is of little consequence."""
        letter, step = line.turn.received, line.turn.step
        is_timer = letter is None and step.wait_ms is not None
        is_message = letter is not None and not line.timers and not self._missed.measure_delay_ms(letter)
        if not (is_timer or is_message):
            return None
        is_out_of_order = not line.turn.is_unnamed and (step.again or step.older)
        has_output = line.stop or line.answered or line.remarks or line.turn.stored or self._list_events(line)
        # A protocol that observes nothing does not say which of its values matter, so all of them do.
        important_names = self._observed_names or self._state_names
        if is_out_of_order or has_output or self._is_cited(line) or not important_names.isdisjoint(line.changed_names):
            return None
        # A heartbeat that changes a further value than the others is no repetition of them.
        names = tuple(name for name in line.changed_names if name in self._state_names)
        return (letter.link, letter.kind, names) if letter else (line.turn.board, line.timers, names)

    def _tell_rounds(self, lines: Sequence[Line], index: int) -> ToldStep:
        first_ns = min(self._repeats.get(id(line), [line])[0].at_ns for line in lines)
        rounds = describe_rounds(lines, [self._count_turns(line) for line in lines])
        action = f"the usual rounds since {first_ns / 1e9:.3f} s ({rounds})"
        told = make_plain_step([], lines[-1].at_ns / 1e9 + index * ORDER_S, "the usual rounds", action)
        told["effects"] = describe_net_changes(lines, self._varying_names)
        return told

    def _find_sort_of_change(self, line: Line) -> Hashable:
        """What alike changes have in common, whoever has sent their message. None if the line changes nothing."""
        events = tuple(self._events[key].kind for key in self._list_events(line))
        if not (events or self._has_effect(line) or self.list_own_changes(line)):
            return None
        names = tuple(name for name in line.changed_names if name in (self._observed_names or self._state_names))
        trigger = line.turn.received.kind if line.turn.received else line.turn.step.request
        return line.turn.board, trigger, names, frozenset(events)

    def _list_ending_lines(self, boards: Collection[str], until_s: float) -> list[Line]:
        """Also gives them the times of the story."""
        released_ns = self._injector.steps_record["released_ns"] or 0
        for line in self.later_lines:
            line.at_ns = self.leader.now_ns + max(0, line.at_ns - released_ns)
        own_lines = (line for line in self.later_lines if line.turn.board in boards)
        lines = [line for line in own_lines if line.at_ns <= until_s * 1e9 + NS_PER_MS]
        for line in lines:  # the violation's time is rounded, and must not come before its cause
            line.at_ns = round(min(line.at_ns, until_s * 1e9))
        return lines

    def tell_ending(self) -> list[ToldStep]:
        """Each change of the failing boards after the steps, up to the violation."""
        changes = [line for line in self._ending_lines if self._has_effect(line) or self.list_own_changes(line)]
        if self._violation.is_at_end:  # so long a time has many changes of no consequence, such as those of timers
            changes = [line for line in changes if self._list_events(line) or self._describe_writes(line)]
        lines = self._fold_routine(changes)
        told = self._tell_entries(lines)
        for step in told:  # only the arrivals were watched
            step["sent_s"] = step["at_s"] if step["sources"] else None
        if (omitted_count := len(told) - MAX_LATER_LINES) <= 1:
            return told
        half, text = MAX_LATER_LINES // 2, f"{omitted_count} further changes follow"
        omission = make_plain_step([], told[half]["at_s"], text, text)
        return [*told[:half], omission, *told[-half:]]

    def tell_futile_messages(self) -> list[ToldStep]:
        """What boards that have missed a deadline after the steps were still getting by then."""
        until_s, names = self._violation.in_ending_s, self._observed_names | self._state_names
        if until_s is None or not self._violation.has_deadline:
            return []
        lines = [line for line in self.later_lines if line.at_ns <= until_s * 1e9]
        if self._own_protocols and self._campaign.program is None:
            lines = [line for line in lines if line.turn.received and self._is_own(line.turn.received)]
        told, halfway_ns = [], (self.ended_ns + until_s * 1e9) / 2
        is_watched = bool(self._own_protocols and names)
        for letters in list_futile_messages(lines, halfway_ns, self._violation.boards, names, is_watched):
            label, receivers = f"keeps getting {letters[0].kind}", sorted(letter.receiver for letter in letters)
            action = label + self._describe_content(letters[0])
            told.append(make_plain_step(receivers, lines[-1].at_ns / 1e9, label, action))
            told[-1].update({"sources": [letters[0].sender], "sent_s": told[-1]["at_s"]})
            told[-1]["effects"] = IGNORED if names else ""  # a program may show no values
        return told

    def _tell_line(self, line: Line, index: int, sent_s: Mapping[Letter, float]) -> ToldStep:
        label, action = self._describe_action(line)
        letter, step = line.turn.received, line.turn.step
        told = ToldStep(
            boards=[line.turn.board],
            at_s=line.at_ns / 1e9 + index * ORDER_S,
            label=label,
            action=action + self._describe_repeats(line),
            effects="; ".join(self._iter_effects(line)),
            sources=[letter.sender] if letter else [],
            sent_s=sent_s.get(letter, letter.sent_ns / 1e9) if letter else None,
            is_fault=bool(line.stop or (not line.turn.is_unnamed and (step.power or step.again or step.older))),
        )
        if step.power and step.label in self._run_times_s:
            told["origin"] = {"at_s": self._run_times_s[step.label], "boards": [line.turn.board], "is_power": True}
        if (step.drift_ppm or step.ahead_ms) and not line.turn.is_unnamed:
            told["is_fault"] = True
            if (at_s := self._run_times_s.get(step.label)) is not None:
                told["origin"] = {"at_s": at_s, "boards": [line.turn.board], "is_power": False, "is_clock": True}
        if line is self._breaking_line:
            told["is_offence"] = True
        return told

    def _tell_gap(self, gap: Gap, index: int) -> ToldStep:
        label, text = self._missed.describe(gap, self._describe_content)
        told = make_plain_step([gap.receiver], gap.from_ns / 1e9 + index * ORDER_S, label, text)
        told["is_fault"] = True
        if not gap.is_off and (at_s := self._run_times_s.get(gap.letters[0].sent_in)) is not None:
            told["origin"] = {"at_s": at_s, "boards": [gap.receiver, *gap.senders], "is_power": False}
        return told

    def _fold_routine(self, lines: list[Line]) -> list[Line]:
        """A counter that goes up with each beacon would bury the story. Between two other lines it gets only one."""
        sorts = {id(line): self._find_routine_sort(line) for line in lines}
        counts = Counter(filter(None, sorts.values()))
        folded: list[Line] = []
        for is_routine, group in groupby(lines, key=lambda line: counts[sorts[id(line)]] > MAX_ALIKE_LINES):
            if not is_routine:
                folded += group
                continue
            latest: dict[Hashable, Line] = {}
            for line in group:
                if (earlier := latest.pop(sorts[id(line)], None)) is not None:
                    self._merge_into(line, earlier)
                latest[sorts[id(line)]] = line
            folded += latest.values()
        return folded

    def _find_routine_sort(self, line: Line) -> Hashable:
        """What lines must share to be folded. None if a step names this one, or it does more than change values."""
        turn = line.turn
        is_named = not turn.is_unnamed and turn.step.wait_ms is None
        if line.stop or line.answered or line.remarks or self._is_cited(line) or is_named:
            return None
        message = turn.received and (turn.received.kind, turn.received.sender)
        names = tuple(name for name in line.changed_names if name in self._observed_names | self._state_names)
        return turn.board, message, turn.step.request if message is None else None, line.timers, names

    def _merge_into(self, line: Line, earlier: Line) -> None:
        self._repeats[id(line)] = [*self._repeats.get(id(earlier), ()), earlier, *self._repeats.get(id(line), ())]
        # A value that goes to and fro would seem not to have changed, so it keeps its last change.
        line.old = line.old | {
            name: earlier.old[name] for name in earlier.changed_names if earlier.old[name] != line.new.get(name)
        }
        line.events = earlier.events + line.events

    def _select_lines(self) -> list[Line]:
        selected: list[Line] = []
        for line in self._list_lines_worth_telling():
            last = selected[-1] if selected else None
            if last is None or last.turn.board != line.turn.board:
                selected.append(line)
            elif line.turn.step.power == ON and last.turn.step.power == OFF and last.at_ns == line.at_ns:
                selected[-1] = line  # a power cut is told with the boot that follows it at once
            elif _is_repetition(last, line):
                self._merge_into(line, last)
                selected[-1] = line
            else:
                selected.append(line)
        return selected

    def _list_lines_worth_telling(self) -> list[Line]:
        """Most ticks do nothing, or only send what nobody gets, and most messages that no step names change nothing."""
        lines = []
        self._told_letters: set[Letter] = set()
        involved_boards = set(self._violation.boards)  # those whose present state can still have a part in the failure
        for line in reversed(self.lines):
            turn = line.turn
            is_heard = not self._told_letters.isdisjoint(turn.sent)
            if is_heard:
                involved_boards.add(turn.board)
            if turn.step.board is not None and turn.step.late_ms is None and not turn.is_unnamed:
                is_told = turn.step.power != TORN or self._is_cited(line)
            elif turn.is_unnamed:
                is_told = self._has_effect(line) or is_heard or line.is_needed
            elif turn.board in involved_boards and self.list_own_changes(line):
                is_told = True
            else:  # a message that a tick only repeats needs no line of its own, since its delivery names it
                is_told = self._has_effect(line) or (is_heard and bool(self._list_events(line)))
            if is_told:
                lines.append(line)
                involved_boards.add(turn.board)
                self._told_letters.update(filter(None, [turn.received]))
        return lines[::-1]

    def _is_cited(self, line: Line) -> bool:
        return line is self._breaking_line or self._violation.cites_event_of(line)

    def _has_effect(self, line: Line) -> bool:
        """Whether it is told without a trial."""
        is_cited = self._is_cited(line)
        has_changed = not (self._observed_names | self._state_names).isdisjoint(line.changed_names)
        return bool(
            line.stop or line.answered or line.remarks or is_cited or has_changed or self._describe_writes(line)
        )

    def _describe_writes(self, line: Line) -> str:
        return describe_writes(line.turn.stored, is_program=self._campaign.program is not None)

    def _describe_action(self, line: Line) -> tuple[str, str]:
        if (letter := line.turn.received) is None:
            return describe_action(line)
        return describe_action(line, self._describe_content(letter), self._missed.measure_delay_ms(letter))

    def _describe_repeats(self, line: Line) -> str:
        repeats = self._repeats.get(id(line))
        return f" ({len(repeats) + 1} times since {repeats[0].at_ns / 1e9:.3f} s)" if repeats else ""

    def _describe_content(self, letter: Letter) -> str:
        is_own = self._is_own(letter)
        return describe_content(letter, self._history.board_names(), is_own=is_own) if letter.kind else ""

    def _is_own(self, letter: Letter) -> bool:
        return any(letter.kind in PROTOCOLS[name].handled_messages for name in self._own_protocols)

    def _iter_effects(self, line: Line) -> Iterator[str]:
        names = self.list_own_changes(line)
        is_boot = line.turn.step.power in (ON, RESET)
        if is_boot and (self._own_protocols or self._campaign.program is not None):
            yield describe_contents(line.journal, is_program=self._campaign.program is not None)
        if is_boot:  # what a restart takes away is often not observed
            names += [name for name in line.changed_names if name in self._built_in_names and "._" not in name]
        if names:
            yield describe_value_changes(self._name_codes(line.old, names), self._name_codes(line.new, names))
        if is_boot:
            state_names = (self._observed_names | self._varying_names).difference(names)
            if kept := [f"{name} {format_value(value)}" for name, value in line.new.items() if name in state_names]:
                yield "has " + ", ".join(kept)
        events = self._list_events(line)
        cited = [event for event in events if event in self._violation.events]
        is_explained = names and (self._own_protocols or self._campaign.program is not None)
        for event in cited or ([] if is_explained else events[-MAX_EVENTS:]):
            yield words.describe_event(evidence.step(self._events[event]), self._history.board_names())
        if writes := self._describe_writes(line):
            yield writes
        heard = [letter.kind for letter in line.turn.sent if letter in self._told_letters]
        if heard and line.turn.received is None and line.turn.step.request is None:
            yield f"sends {join_names(list(dict.fromkeys(heard)))}"
        for entry in map(evidence.operation, line.answered):
            yield f"answers {entry['operation']} {entry['key']} with {words.describe_answer(entry)}"
        yield from line.remarks
        if line.stop:
            yield line.stop

    def _name_codes(self, state: Mapping[str, object], names: list[str]) -> dict[str, object]:
        """These parts of a board's state. A built-in protocol keeps the same codes there as in its events."""
        values = {name: state[name] for name in names}
        for name in self._built_in_names.intersection(names):
            protocol, _, field = name.partition(".")
            values[name] = words.name_codes({"step": protocol, field: state[name]}, self._history.board_names())[field]
        return values

    def _list_events(self, line: Line) -> list[tuple[str, int, int]]:
        keys = [(line.turn.board, *event) for event in line.events]
        arrived = [key for key in keys if key in self._events]
        return [key for key in arrived if key in self._violation.events or self._events[key].kind not in ROUTINE_EVENTS]


def _cut_after(lines: list[Line], last: Line | None) -> list[Line]:
    count = next((count for count, line in enumerate(lines, 1) if line is last), len(lines))
    return lines[:count]


def _is_repetition(last: Line, line: Line) -> bool:
    """Whether a tick or a timer has only gone on counting, as it did the last time."""
    for one in (last, line):
        if one.turn.step.wait_ms is None or one.turn.received or one.turn.stored or one.answered or one.stop:
            return False
        if one.remarks or any(letter.delivered_ns is not None for letter in one.turn.sent):
            return False
    return (last.timers, last.changed_names) == (line.timers, line.changed_names)
