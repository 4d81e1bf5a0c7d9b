"""Checks that a retained command, which comes again with each subscription, does not restart a board over and over."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....config.faults.kinds import kinds_where
from ....history.finding_kinds import FindingKind
from ....history.types import BoardEvent, Check, MqttEventKind
from ....util.plurals import format_times
from .causes import advise
from .starved_boots import TOO_SLOW
from .uptime import POWER, event_time_ns, find_deep_sleep_wakes, sorted_board_events, under_test_config

WRONG = "a retained command restarted a board again each time that it subscribed"
RESTART_WINDOW_NS = 10_000_000_000  # a restart this soon after a command is put down to it
MIN_RESTARTS_IN_A_ROW = 2  # a board may obey once, if it then clears the command
SUBSCRIBES_WITHIN_NS = 1_000_000_000  # after a login
COMMAND_KINDS = frozenset(kinds_where(lambda kind: kind.leaves_command))


def check(run: Run) -> Check:
    findings = Findings("retained")
    delivery_count = 0
    for board in run.boards:
        outcomes = list(_find_delivery_outcomes(run, board))
        delivery_count += len(outcomes)
        for has_restarted, group in groupby(outcomes, key=lambda outcome: outcome[1]):
            deliveries = [delivery for delivery, _has_restarted in group]
            if has_restarted and len(deliveries) >= MIN_RESTARTS_IN_A_ROW:
                findings.wrong(
                    f"{board} restarted {len(deliveries)} times in a row, each time after the retained command on"
                    f" {deliveries[0].fields['topic']}, from {run.moment(event_time_ns(deliveries[0]))}"
                    + advise("it obeys retained commands", "ignore them, or clear each before obeying it"),
                    *deliveries[:MIN_RESTARTS_IN_A_ROW],
                    kind=FindingKind.CRASH,
                )
        for detail in _describe_early_removals(run, board, outcomes):
            findings.open(detail, {"board": board})
    findings.metrics["deliveries"] = delivery_count
    if not delivery_count and not findings.unknown:
        return findings.not_tested("no board found a retained command when it subscribed")
    count_text = format_times(delivery_count)
    return findings.check(f"a board found a retained command {count_text}, and none kept restarting")


def _describe_early_removals(run: Run, board: str, outcomes: list[tuple[BoardEvent, bool]]) -> Iterator[str]:
    """A board that was still starting when the command was removed has not shown what it does with it."""
    for fault in (fault for fault in run.outages if fault.kind in COMMAND_KINDS and board in fault.boards):
        period = range(fault.from_ns, fault.until_ns or run.ended_ns)
        is_late = run.was_late(period.start, period.stop)
        restarts = {
            event_time_ns(event): has_restarted for event, has_restarted in outcomes if event_time_ns(event) in period
        }
        if not (is_late or under_test_config(run).is_trial) or [*restarts.values()] not in ([], [True]):
            continue
        events = [
            event
            for event in sorted_board_events(run, board, POWER, MqttEventKind.LOGIN)
            if event_time_ns(event) in period
        ]
        starts_ns = [*restarts, *(event.received_ns for event in events if event.kind == POWER)]
        logins_ns = [event_time_ns(event) for event in events if event.kind != POWER]
        if starts_ns and not any(
            at_ns > max(starts_ns) and run.fair_ns(at_ns, period.stop) >= SUBSCRIBES_WITHIN_NS for at_ns in logins_ns
        ):
            reason = TOO_SLOW if is_late else "the fault's `for_s` is too short to say whether"
            yield f"{reason} {board} keeps obeying the retained command, which was removed at {run.moment(period.stop)}"


def _find_delivery_outcomes(run: Run, board: str) -> Iterator[tuple[BoardEvent, bool]]:
    """Yields each boot's last delivery of a retained command, and whether the board then restarted by itself."""
    deep_sleep_wakes = find_deep_sleep_wakes(run)
    delivery: BoardEvent | None = None
    awaits_boot = False  # without a banner, the boot after a power cut may be noticed only after the delivery
    for event in sorted(sorted_board_events(run, board, MqttEventKind.DELIVERY, "boot", POWER), key=event_time_ns):
        if event.kind == MqttEventKind.DELIVERY:
            if event.fields["retained"]:
                delivery = event
            elif delivery is not None and event.fields["topic"] == delivery.fields["topic"]:
                yield delivery, False  # a restart after this obeys the new command
                delivery = None
            continue
        is_boot_after_cut, awaits_boot = awaits_boot and event.kind == "boot", event.kind == POWER
        if delivery is not None and not is_boot_after_cut:
            is_own_restart = event.kind == "boot" and (board, event.boot) not in deep_sleep_wakes
            yield delivery, is_own_restart and event.received_ns - event_time_ns(delivery) <= RESTART_WINDOW_NS
            delivery = None
    if delivery is not None:
        yield delivery, False
