"""Finds a board that held its connection before an outage, and afterwards keeps giving up one after the other.

A board that connects for each report does that all the time, and is not meant.
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import groupby

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.excuses import FAULTS
from ....checkers.evidence import Findings
from ....history.types import BoardEvent, MqttEventKind
from .causes import advise
from .uptime import NETWORK, POWER, event_time_ns, sorted_board_events

MIN_CLOSES_IN_A_ROW = 3
HELD_FACTOR = 1.5  # before the outage it held a connection at least this much longer
MIN_HELD_S = 3.0  # a shorter connection may be that of one slow report
MAX_SWITCH_DELAY_NS = 2_000_000_000  # a power cut closes the connection before the switch reports it


def report_restless_connections(run: Run, board: str, findings: Findings) -> None:
    kinds = (MqttEventKind.LOGIN, MqttEventKind.CLOSED, MqttEventKind.CUT, NETWORK, POWER)
    held_s, login_ns, has_had_outage = 0.0, None, False
    events = sorted(sorted_board_events(run, board, *kinds), key=event_time_ns)
    calm_periods: list[list[BoardEvent]] = [[]]  # the closes in each; it ends with the event that ended it, if any
    power_times_ns = [event_time_ns(event) for event in events if event.kind == POWER]
    for event in events:
        at_ns = event_time_ns(event)
        if event.kind == MqttEventKind.LOGIN:
            login_ns = at_ns if event.fields["accepted"] else login_ns
        elif event.kind != MqttEventKind.CLOSED:
            if login_ns is not None and not has_had_outage:
                held_s = max(held_s, (at_ns - login_ns) / 1e9)
            login_ns, has_had_outage = None, event.kind != POWER
            calm_periods[-1].append(event)
            calm_periods.append([])
        # A fault is recorded as healed only when its slowest board is back, which excuses no other board.
        elif has_had_outage and all(
            at_ns > fault.in_place[1] for fault in run.stretches.excuses(board, at_ns, at_ns, FAULTS)
        ):
            calm_periods[-1].append(event)
        else:
            login_ns = None
            is_cut = bisect_left(power_times_ns, at_ns) < bisect_left(power_times_ns, at_ns + MAX_SWITCH_DELAY_NS)
            if is_cut and not has_had_outage:
                held_s = max(held_s, event.fields["age_s"])
    for period in calm_periods if held_s >= MIN_HELD_S else ():
        ended_ns = event_time_ns(period.pop()) if period and period[-1].kind != MqttEventKind.CLOSED else run.ended_ns
        runs = groupby(reversed(period), key=lambda close: HELD_FACTOR * close.fields["age_s"] < held_s)
        is_short, last_closes = next(runs, (False, iter(())))
        closes = list(last_closes)[::-1]
        if not is_short or len(closes) < MIN_CLOSES_IN_A_ROW:
            continue
        from_ns, last_ns = event_time_ns(closes[0]), event_time_ns(closes[-1])
        if ended_ns - last_ns > HELD_FACTOR * (last_ns - from_ns) / (len(closes) - 1):
            continue  # it settled
        longest_s = max(close.fields["age_s"] for close in closes)
        detail = (
            f"{board} kept reconnecting after the outage was over, from {run.moment(from_ns)}: {len(closes)}"
            f" connections in a row ended within {longest_s:.1f} s, although an earlier one lasted {held_s:.0f} s"
        )
        if 2 * run.fair_ns(from_ns, last_ns, board) < last_ns - from_ns:
            findings.open(f"{detail}; the machine was too slow to say", *closes[:1])
        else:
            findings.wrong(
                detail + advise("a reconnect does not reset its ping timeout", "reset it after every connect"),
                *closes[:MIN_CLOSES_IN_A_ROW],
            )
        return
