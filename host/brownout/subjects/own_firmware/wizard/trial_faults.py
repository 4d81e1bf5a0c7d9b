"""Parts the boards of `new outage` and takes their network away, to see which of their signs of work go on."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from ....config.rig.health_checks import HTTP, TOPIC, HealthCheckSpec
from ....on_gateway.links.rule import LinkRule
from ....on_gateway.links.rules import HOST
from ....util.patterns import TimeLimitedPattern
from ..projects.chip_table import CHIPS
from .listening import OutputCapture
from .suggestions import MAX_LOCAL_PERIOD_S, MIN_OFFLINE_LINES, Suggestion
from .survey import Survey
from .surveyor import VISIT_TIMEOUT_MS
from .trial_labs import TrialLab

OFFLINE_RULE = "offline"
MAX_AWAITED_PERIOD_S = 60.0
MARGIN_S = 1.0
PEER_TIMEOUT_S = 10.0  # by then, a board has noticed that its peers are gone
LONE_START_S = 15.0  # by then, a board that does not wait for its peers has started


def create_capture(lab: TrialLab) -> OutputCapture:
    def read_clock_s() -> float:
        return lab.clock.now_ns() / 1e9

    return OutputCapture({name: [] for name in lab.names}, started_s=read_clock_s(), read_clock_s=read_clock_s)


def _ignore_line(_board: str, _text: str) -> None:
    pass


class TrialFaults:
    """Takes over the lab's lines, and adds what it finds to `capture`. signs: those that recur without a fault."""

    def __init__(self, lab: TrialLab, survey: Survey, capture: OutputCapture, signs: Sequence[Suggestion]) -> None:
        # A rare sign is waited for only if it is the best that its board has.
        best_signs = {board: sign for sign in reversed(signs) for board in sign.periods_s}.values()
        signs = [sign for sign in signs if sign in best_signs or max(sign.periods_s.values()) <= MAX_AWAITED_PERIOD_S]
        self._lab, self._survey, self._capture, self._signs = lab, survey, capture, signs
        self._period_s = max((period_s for sign in signs for period_s in sign.periods_s.values()), default=0.0)

    def listen_apart(self) -> None:
        """Finds the signs that a board shows only while it hears the others."""
        if not (self._signs and self._survey.is_cluster):
            return
        with self._applying(self._list_parting_rules()):
            self._note_missing_signs(settle_s=self._period_s + PEER_TIMEOUT_S)
        self._lab.clock.sleep(PEER_TIMEOUT_S)

    def start_apart(self) -> None:
        """Finds the signs and values that a board shows only once it has found the others. The boards must be off."""
        lab, pages = self._lab, self._survey.pages
        if not self._survey.is_cluster:
            return
        with self._applying(self._list_parting_rules()):
            start = create_capture(lab)
            lab.on_line = start.on_console_line
            lab.switches.power.on(lab.names)
            if self._signs or pages:
                self._note_missing_signs(settle_s=LONE_START_S)
            elif lab.is_simulated:
                lab.clock.sleep(LONE_START_S)
            later = self._capture.parted_lines[-1] if self._signs or pages else {}
            self._capture.lone_lines = {board: lines + later.get(board, []) for board, lines in start.lines.items()}
            for board, page in pages.items():
                if lab.request("visit", board, str(page.port), str(VISIT_TIMEOUT_MS), page.path)["error"]:
                    self._note_dependent_sign(board, (HTTP, page.url))

    def listen_without_network(self) -> None:
        """Finds the lines that go on."""
        local_signs = [sign for sign in self._signs if sign.may_show_local_work]
        all_periods_s = (period_s for sign in local_signs for period_s in sign.periods_s.values())
        period_s = max((period_s for period_s in all_periods_s if period_s <= MAX_LOCAL_PERIOD_S), default=0)
        has_wifi = any(activity.joins_router for activity in self._survey.activities.values())
        if not period_s or not (self._capture.clients or has_wifi):
            return
        settle_s = period_s + has_wifi * max(chip.notice_s for chip in CHIPS.values())
        with self._applying([LinkRule(OFFLINE_RULE, "reset", tuple(self._lab.names), (HOST,))]):
            offline = self._listen(settle_s, MIN_OFFLINE_LINES * period_s + MARGIN_S)
        self._capture.offline_lines = {board: [text for _, text in lines] for board, lines in offline.lines.items()}

    def _list_parting_rules(self) -> list[LinkRule]:
        names = self._lab.names
        return [LinkRule(name, "drop", (name,), tuple(sorted({*names} - {name}))) for name in names]

    @contextmanager
    def _applying(self, rules: list[LinkRule]) -> Iterator[None]:
        self._lab.on_line = _ignore_line
        self._lab.switches.link.apply(rules)
        yield
        self._lab.switches.link.clear([rule.id for rule in rules])

    def _listen(self, settle_s: float, listen_s: float) -> OutputCapture:
        """A round of work that began before the fault may still end as usual, so the first `settle_s` do not count."""
        lab = self._lab
        lab.clock.sleep(settle_s)
        lab.request("link", "events")
        capture = create_capture(lab)
        lab.on_line = capture.on_console_line
        lab.clock.sleep(listen_s)
        lab.on_line = _ignore_line
        capture.on_link_events(lab.request("link", "events"))
        return capture

    def _note_missing_signs(self, settle_s: float) -> None:
        apart = self._listen(settle_s, 2 * self._period_s + MARGIN_S)
        self._capture.parted_lines.append(apart.lines)
        for sign in self._signs:
            for board in sign.periods_s:
                if not (sign.is_answer or sign.needs_requests or _is_shown(sign, board, apart)):
                    self._note_dependent_sign(board, sign.health_check)

    def _note_dependent_sign(self, board: str, sign: HealthCheckSpec) -> None:
        self._capture.dependent_signs.setdefault(board, set()).add(sign)


def _is_shown(sign: Suggestion, board: str, capture: OutputCapture) -> bool:
    kind, text = sign.health_check
    if kind == TOPIC:
        topics = capture.clients[board].topics if board in capture.clients else []
        return any(topic == text.replace("{board}", sign.topic_names[board]) for _, topic in topics)
    pattern = TimeLimitedPattern(text)
    return any(pattern.search(line) for _, line in capture.lines[board])
