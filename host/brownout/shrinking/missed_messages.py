"""Says which messages have not reached a board during a list of steps, for the story of a violation. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from ..config.campaign.led_steps import Leading
from ..execution.steps.leader import NS_PER_MS, Leader
from ..execution.steps.post import Letter
from ..util.plurals import format_count, join_names
from .absences import USUAL_TRANSIT_MS, list_off_spans

MAX_GAPS = 3  # of one link; more are told in one line
MAX_KINDS = MAX_SENDERS = 3  # that one line tells apart


@dataclass
class Gap:
    """A time in which one board got nothing from these senders. It begins when the first of `letters` was sent."""

    letters: list[Letter]
    is_off: bool  # the receiver had no power
    until_ns: int = 0
    sent_count: int = 0  # if it stands for several gaps: of all messages in its time

    @property
    def from_ns(self) -> int:
        return self.letters[0].sent_ns

    @property
    def receiver(self) -> str:
        return self.letters[0].receiver

    @property
    def senders(self) -> list[str]:
        return sorted({letter.sender for letter in self.letters}, key=lambda name: (len(name), name))


class MissedMessages:
    """The gaps in what the boards got from this leader. has_ending: the boards ran freely afterwards."""

    def __init__(self, leader: Leader, leading: Leading | None, end_ns: int, *, has_ending: bool) -> None:
        self._letters, self._end_ns = [letter for letter in leader.post.letters if letter.sent_ns <= end_ns], end_ns
        self._usual_ns = round((leading.arrive_within_ms if leading else USUAL_TRANSIT_MS) * NS_PER_MS)
        self._off_spans = list_off_spans(leader.taken)
        self._under_way = set(leader.under_way)
        if not has_ending:  # what was sent at the last moment has had no chance yet
            self._under_way.update(one for one in self._letters if one.sent_ns + self._usual_ns > self._end_ns)
        self._arrivals: dict[str, list[tuple[int, str]]] = defaultdict(list)  # by receiver: times and senders
        for letter in self._letters:
            if letter.delivered_ns is not None:
                self._arrivals[letter.receiver].append((letter.delivered_ns, letter.sender))

    def measure_delay_ms(self, letter: Letter) -> int:
        """How long a late message took, or had taken by the end of the steps. 0 for any other."""
        if letter.delivered_ns is None and letter not in self._under_way:
            return 0
        transit_ns = (self._end_ns if letter.delivered_ns is None else letter.delivered_ns) - letter.sent_ns
        return round(transit_ns / NS_PER_MS) if transit_ns > self._usual_ns else 0

    def list_gaps(self) -> list[Gap]:
        letters_by_link: dict[str, list[Letter]] = defaultdict(list)
        for letter in self._letters:
            letters_by_link[letter.link].append(letter)
        gaps = [gap for letters in letters_by_link.values() for gap in self._list_gaps_of_link(letters)]
        joined: list[Gap] = []
        for gap in sorted(gaps, key=lambda gap: gap.letters[0].index):
            earlier = next((one for one in reversed(joined) if self._can_join(one, gap)), None)
            if earlier is None:
                joined.append(gap)
            else:
                earlier.letters = sorted(earlier.letters + gap.letters, key=lambda letter: letter.index)
                earlier.until_ns = min(earlier.until_ns, gap.until_ns)
        return joined

    def _list_gaps_of_link(self, letters: Sequence[Letter]) -> list[Gap]:
        gaps: list[Gap] = []
        was_late = False
        for letter in letters:
            is_late = self.measure_delay_ms(letter) > 0
            if is_late or (letter.delivered_ns is None and letter not in self._under_way):
                is_off = not is_late and self._is_receiver_off(letter)
                if gaps and letter.sent_ns < gaps[-1].until_ns and gaps[-1].is_off == is_off:
                    gaps[-1].letters.append(letter)
                elif not (is_late and was_late):  # a steady delay leaves a gap only at its beginning
                    gaps.append(Gap([letter], is_off, self._find_next_arrival_ns(letter)))
            was_late = is_late
        if len(on_link := [gap for gap in gaps if not gap.is_off]) <= MAX_GAPS:
            return gaps
        missed = [letter for gap in on_link for letter in gap.letters]
        sent_count = sum(missed[0].index <= letter.index <= missed[-1].index for letter in letters)
        return [Gap(missed, False, missed[-1].sent_ns, sent_count), *(gap for gap in gaps if gap.is_off)]

    def _is_receiver_off(self, letter: Letter) -> bool:
        spans = self._off_spans.get(letter.receiver, ())
        return any(off_ns - self._usual_ns <= letter.sent_ns < boot_ns for off_ns, boot_ns in spans)

    def _find_next_arrival_ns(self, letter: Letter) -> int:
        arrivals = self._arrivals[letter.receiver]
        later_ns = (at_ns for at_ns, sender in arrivals if sender == letter.sender and at_ns > letter.sent_ns)
        return min(later_ns, default=self._end_ns + 1)

    def _list_heard(self, receiver: str, from_ns: int, until_ns: int) -> set[str]:
        return {sender for at_ns, sender in self._arrivals[receiver] if from_ns < at_ns < until_ns}

    def _can_join(self, earlier: Gap, gap: Gap) -> bool:
        """Whether one time covers what both have missed, and has no message from any of their senders."""
        if (earlier.receiver, earlier.is_off) != (gap.receiver, gap.is_off) or earlier.sent_count or gap.sent_count:
            return False
        until_ns = min(earlier.until_ns, gap.until_ns)
        heard = self._list_heard(gap.receiver, earlier.from_ns, until_ns)
        return max(earlier.letters[-1].sent_ns, gap.letters[-1].sent_ns) < until_ns and heard.isdisjoint(gap.senders)

    def describe(self, gap: Gap, describe_content: Callable[[Letter], str]) -> tuple[str, str]:
        """In a word or two, and in full, such as `hears nobody until 1.200 s, and misses 4 × beacon from b1`."""
        senders, until = join_names(gap.senders), f"until {min(gap.until_ns, self._end_ns) / 1e9:.3f} s"
        late = [letter for letter in gap.letters if self.measure_delay_ms(letter)]
        lost = [letter for letter in gap.letters if not self.measure_delay_ms(letter)]
        parts = [f"misses {_describe_by_sender(lost, describe_content)}"] if lost else []
        parts += [f"is kept waiting for {_describe_by_sender(late, describe_content)}"] if late else []
        text, label = ", and ".join(parts), f"{'misses' if lost else 'waits for'} {gap.letters[0].kind}"
        if gap.is_off:
            return label, f"{text}, since it is off by then"
        if all(letter.is_too_early for letter in gap.letters):
            return label, f"{text}, since the network is not up yet after a boot"
        if gap.sent_count:
            return label, f"{text}, of {format_count(gap.sent_count, 'message')} {until}"
        if gap.letters[-1].sent_ns == gap.from_ns and not late:
            return label, text
        if len(gap.senders) > 1 and not self._list_heard(gap.receiver, gap.from_ns, gap.until_ns):
            return "hears nobody", f"hears nobody {until}, and {text}"
        if len(gap.senders) == 1:
            text = text.replace(f" from {senders}", "")
        return label, f"hears nothing from {senders} {until}, and {text}"


def _describe_by_sender(letters: Sequence[Letter], describe_content: Callable[[Letter], str]) -> str:
    """Senders whose messages are alike are named together."""
    letters_by_sender: dict[str, list[Letter]] = defaultdict(list)
    for letter in sorted(letters, key=lambda letter: (len(letter.sender), letter.sender)):
        letters_by_sender[letter.sender].append(letter)
    senders_by_text: dict[str, list[str]] = defaultdict(list)
    for sender, own_letters in letters_by_sender.items():
        senders_by_text[_describe_letters(own_letters, describe_content)].append(sender)
    if len(senders_by_text) > MAX_SENDERS:
        return f"{_describe_letters(letters, describe_content)} from {join_names(list(letters_by_sender))}"
    return ", and ".join(
        f"{text} from {'each of ' if len(senders) > 1 else ''}{join_names(senders)}"
        for text, senders in senders_by_text.items()
    )


def _describe_letters(letters: Sequence[Letter], describe_content: Callable[[Letter], str]) -> str:
    letters_by_kind: dict[str, list[Letter]] = defaultdict(list)
    for letter in letters:
        letters_by_kind[letter.kind].append(letter)
    # A rare message is more likely to matter than one that is repeated anyway.
    groups = sorted(letters_by_kind.values(), key=len)
    texts = list(_iter_kinds(groups[:MAX_KINDS], describe_content))
    if other_count := sum(map(len, groups[MAX_KINDS:])):
        texts.append(format_count(other_count, "other message"))
    return join_names(texts)


def _iter_kinds(groups: Sequence[Sequence[Letter]], describe_content: Callable[[Letter], str]) -> Iterator[str]:
    """Such as `3 × beacon(epoch 1) to (epoch 2)`, with the fields of the first and of the last."""
    for letters in groups:
        first, last = describe_content(letters[0]), describe_content(letters[-1])
        count = f"{len(letters)} × " if len(letters) > 1 else ""
        yield f"{count}{letters[0].kind}{first}" + ("" if last == first else f" to {last.strip()}")
