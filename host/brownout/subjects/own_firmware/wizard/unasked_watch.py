"""Watches fresh boards that are sent nothing, to learn what they do by themselves. Must not ask questions."""

from __future__ import annotations

from .control_watch import BUDGET_SHARE, LATE_STEPS, LOOK_GROWTH, MAX_WATCH_S, is_half_full, may_report_later
from .listening import OutputCapture
from .suggestions import build_suggestions
from .trial_faults import create_capture
from .trial_labs import TrialLab
from .unasked import list_own_signs

POLL_INTERVAL_S = 1.0
MIN_WATCH_S = 5.0
PERIODS_TO_RECUR = 2.5
HOURLY_WATCH_S = 7500.0  # a board that has shown something once, and nothing since, may do so every hour


def watch_unasked(lab: TrialLab, asked: OutputCapture, *, is_patient: bool) -> OutputCapture:
    """asked: what the boards did with test messages. is_patient: simulated time may pass until a late report comes."""
    capture = create_capture(lab)
    capture.powered_s = capture.elapsed_s
    capture.start_times_s.append(capture.powered_s)
    lab.on_line = capture.on_console_line
    lab.switches.power.on(lab.names)

    def listen() -> None:
        lab.clock.sleep(POLL_INTERVAL_S)
        capture.on_link_events(lab.request("link", "events"))

    # Each sign that came with the messages gets the time to show that it also comes without them.
    needed_s = _find_needed_time_s(asked)
    while capture.uptime_s < needed_s and not is_half_full(capture):
        listen()

    reserve_s, last_late_step = (1 - BUDGET_SHARE) * lab.read_budget_s(), lab.count_steps() + LATE_STEPS
    while is_patient and lab.is_simulated and _may_show_more(capture, has_steps=lab.count_steps() < last_late_step):
        next_look_s = LOOK_GROWTH * capture.uptime_s
        while capture.uptime_s < next_look_s and lab.read_budget_s() >= reserve_s:
            listen()
        if lab.read_budget_s() < reserve_s or is_half_full(capture):
            break
    capture.record_end_time()
    return capture


def _find_needed_time_s(asked: OutputCapture) -> float:
    signs = build_suggestions(asked.lines, asked.clients, asked.start_times_s, asked.ended_s)
    times_s = [sign.delay_s + PERIODS_TO_RECUR * period_s for sign in signs for period_s in sign.periods_s.values()]
    return min(max([MIN_WATCH_S, *times_s]), asked.heard_until_s - (asked.powered_s or 0.0))


def _may_show_more(capture: OutputCapture, *, has_steps: bool) -> bool:
    """has_steps: whether the simulator may still work for a board that has a sign already."""
    signs = [sign for sign in list_own_signs(capture, capture.elapsed_s) if not sign.mentions_failure]
    working_boards = {board for sign in signs for board in sign.periods_s}
    is_report_due = may_report_later(capture, signs)
    if working_boards >= {*capture.lines}:
        return has_steps and is_report_due and capture.uptime_s < MAX_WATCH_S
    return capture.uptime_s < (HOURLY_WATCH_S if is_report_due and has_steps else MAX_WATCH_S)
