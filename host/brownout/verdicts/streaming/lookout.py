"""Runs the judge's checks on the last few seconds of a run that is going on, to report a violation at once.

It does not wait for a fault to end, as the judge does. Instead it asks whether the record is complete so far. While a
board's events are held up, it reports only violations that no further event could undo, and looks at the same time
again later. The table of checks says which those are. Its findings are news, not the verdict.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Any

from ...checkers import check_to_json, run_checks, run_rows
from ...checkers.analysis.run.first_violation import (
    describe_affected_boards,
    describe_first_violation,
    violation_time_s,
)
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.boots import Boot, Outage
from ...checkers.analysis.timeline.excuses import FAULTS
from ...checkers.analysis.timeline.mishaps import STALL_KINDS
from ...checkers.convergence import last_heard_ns
from ...checkers.second_opinion import run_excusing_surroundings
from ...config.campaign.check_table import RUN_HEALTH_CHECKS, CheckRow, Holds, Needs, select_rows
from ...config.campaign.record_size import WINDOW_EVENTS, can_judge_in_pieces, has_lasting_faults
from ...config.campaign.workload import AFTERMATH_S
from ...history.gc_tuning import disable_gc
from ...history.piece import STATE_PREFIX, Piece
from ...history.types import DELIVERY_NS, Check, FaultStage, Verdict
from ...measuring.metrics.fault_summary import pick_headline_figures
from ...measuring.metrics.figures import DURING, RunFigures
from ...protocols.operations import LOG_OPERATIONS
from .decay_news import DecayNews
from .judge import MAX_RESEND_NS, SLACK_NS, PieceCutter
from .mishap_news import MishapNews

MAX_WAIT_NS = 60_000_000_000  # for events that are held up; after that, it leaves that time to the judge
MIN_GROWTH = 1.1  # a check that needs the whole run looks again when the record has grown by this factor


class Lookout(PieceCutter):
    def __init__(self, manifest: Mapping[str, Any], plan: Mapping[str, Any]) -> None:
        super().__init__(manifest, plan)
        self._rows = select_rows(plan, {"crashes": (), **manifest}, LOG_OPERATIONS)
        self._whole_run_rows = [
            row for row in self._rows if row.needs is not Needs.PIECE and row.holds is not Holds.AT_END
        ]
        self._can_judge_in_pieces = can_judge_in_pieces(plan)
        self._whole_run_event_count = 0  # when those last looked
        self._has_lasting_faults = has_lasting_faults(plan)
        self._waiting_since_ns: int | None = None  # the end of the first look that has found the record incomplete
        self._reported_checks: set[str] = set()
        self._reported_faults: set[str] = set()
        self._mishap_news = MishapNews()
        self._decay_news = DecayNews()

    @property
    def may_forget(self) -> bool:
        return self._can_judge_in_pieces and not self._whole_run_rows

    @property
    def waiting_checks(self) -> list[str]:
        """The checks of the system under test that say nothing until the run has ended."""

        def is_waiting(row: CheckRow) -> bool:
            has_look = row.needs is Needs.PIECE or row in self._whole_run_rows
            return (
                not has_look
                or row.holds is Holds.AT_END
                or (self._has_lasting_faults and row.holds is not Holds.AT_ONCE)
            )

        return [row.name for row in self._rows if is_waiting(row) and row.name not in RUN_HEALTH_CHECKS]

    def look(self, now_ns: int, knows_surroundings: bool = True) -> list[dict[str, Any]]:
        """Returns the news: each check's first violation, mishaps, decays, and the figures of each fault that is over.

        knows_surroundings: the manifest lists all delays of host and lab until now, which may excuse the boards.
        """
        with disable_gc():
            news = self._look_at_piece(now_ns - DELIVERY_NS, now_ns, knows_surroundings)
        gc.collect(0)  # the index of a piece has cycles
        return sorted(news, key=lambda entry: entry["at_s"])

    def _look_at_piece(self, until_ns: int, now_ns: int, knows_surroundings: bool) -> list[dict[str, Any]]:
        history = self._build_history(until_ns, now_ns)
        piece = replace(history.piece, reopened_from_ns=history.past.horizon_ns + SLACK_NS)
        full_run = Run(replace(history, piece=piece))
        run = _end_boots_at_holes(full_run)
        silent_boards = [board for board in run.boards if last_heard_ns(run, board) < until_ns]
        is_complete = run is full_run and not any(_may_be_held_up(run, board) for board in silent_boards)
        is_complete &= all(records[-1].stage is not FaultStage.PLANNED for records in self.window.faults.values())
        is_settled = is_complete and knows_surroundings and not self._has_lasting_faults
        trusted = {Holds.AT_ONCE}
        if is_settled and all(outage.from_ns > run.past.horizon_ns for outage in run.outages_in_piece):
            trusted |= {Holds.IF_COMPLETE} if silent_boards else {Holds.IF_COMPLETE, Holds.IF_ALL_HEARD}
        trusted_names = {row.name for row in self._rows if row.holds in trusted}
        checks = run_checks(run.history, run)
        final_checks = [check for check in checks if check.name in trusted_names]
        final_checks += self._check_whole_run(run) if Holds.IF_COMPLETE in trusted else ()
        violated = [
            check
            for check in final_checks
            if check.verdict is Verdict.INVALID and check.name not in self._reported_checks
        ]
        self._reported_checks.update(check.name for check in violated)
        news = [*describe_violations(run, run.times.convert_times(list(map(check_to_json, violated))))]
        if self._waiting_since_ns is None:
            self._waiting_since_ns = max(until_ns, run.zero_ns)
        is_overdue = until_ns - self._waiting_since_ns > MAX_WAIT_NS
        news += self._describe_faults(run, is_overdue) if is_complete or is_overdue else ()
        news += self._mishap_news.report(run, checks, is_final=is_settled or is_overdue)
        if is_settled or is_overdue:
            news += self._decay_news.report(run)
            self._totals |= {name: total for name, total in run.piece.totals.items() if name.startswith(STATE_PREFIX)}
            self.judged_until_ns, self._waiting_since_ns = until_ns, None
            self._forget_before(full_run, until_ns)
        return news

    def _check_whole_run(self, run: Run) -> list[Check]:
        """Runs the checks that need all that has happened so far, as on a run that was interrupted now."""
        event_count = len(self.window.events)
        if self._can_judge_in_pieces and event_count > WINDOW_EVENTS:
            self._whole_run_rows = []  # memory has to stay flat, so a user's check waits for the end from now on
        if not self._whole_run_rows or event_count < MIN_GROWTH * self._whole_run_event_count:
            return []
        self._whole_run_event_count = event_count
        whole_run = Run(replace(run.history, piece=Piece()))
        return run_excusing_surroundings(whole_run, partial(run_rows, self._whole_run_rows))

    def _forget_before(self, run: Run, from_ns: int) -> None:
        if self.may_forget:
            is_full = self.window.size > WINDOW_EVENTS // 2  # under a long fault; looks have to stay quick
            self.window.trim(run, from_ns - self._look_back_ns if is_full else self._find_horizon_ns(from_ns))
            self._reported_faults &= self.window.faults.keys()

    def _describe_faults(self, run: Run, is_overdue: bool) -> Iterator[dict[str, Any]]:
        outages = [
            outage
            for outage in run.outages
            if outage.fault not in self._reported_faults and (outage.until_ns or run.ended_ns) < run.piece.until_ns
            if is_overdue or _is_aftermath_over(run, outage)
        ]
        for outage, row in zip(outages, RunFigures(run, outages).fault_rows(DURING) if outages else (), strict=True):
            catch_ups = row["catch_up"]["store"], row["catch_up"]["log"]
            has_caught_up = not any(catch_up and catch_up["more_than"] for catch_up in catch_ups)
            has_caught_up &= not (row["join"] and row["join"]["more_than"])
            if has_caught_up or is_overdue or run.ended_ns - run.undone_ns(outage) > self._look_ahead_ns:
                self._reported_faults.add(outage.fault)
                planned = run.planned_faults.get(outage.fault, {})
                is_all_known = outage.from_ns > run.past.horizon_ns
                yield {
                    "type": "fault",
                    "at_s": round(run.since_s(run.date_end(outage).at_ns), 3),
                    "fault": outage.fault,
                    "kind": outage.kind,
                    "boards": describe_affected_boards(planned, outage.applied.boards, len(run.boards)),
                    "is_further": outage.fault in run.further_ids,
                    "waiting_checks": self.waiting_checks,
                    "is_proven": outage.fault in run.effective,
                    "is_judged": not run.timeline.mishaps_touching(outage.fault),
                    **(pick_headline_figures(row) if is_all_known else {}),
                }


def describe_violations(run: Run, checks: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """The news of these checks of verdict.json, the earliest first."""
    for check in sorted(checks, key=violation_time_s):
        if (first := describe_first_violation(lambda: run, [check])) is not None:
            at_s = run.since_s(run.ended_ns) if first["at_s"] is None else first["at_s"]
            yield {"type": "violation", **first, "at_s": at_s, "board": check.get("first", {}).get("board")}


def _is_aftermath_over(run: Run, outage: Outage) -> bool:
    """Until then, an outage may still begin that counts as the fault's downtime."""
    healed_ns = run.date_end(outage).at_ns
    has_next_begun = any(other.from_ns > healed_ns for other in run.outages)
    return has_next_begun or run.ended_ns - healed_ns > AFTERMATH_S * 1e9


def _may_be_held_up(run: Run, board: str) -> bool:
    """Whether a silent board may have events that it could not deliver."""
    from_ns = max(last_heard_ns(run, board), run.ended_ns - MAX_RESEND_NS)
    is_disturbed = run.stretches.is_excused(board, from_ns, run.ended_ns, (*FAULTS, *STALL_KINDS))
    return is_disturbed and not run.is_dark_at_end(board)


def _find_recent_hole(run: Run, boot: Boot) -> int | None:
    """The number of the first event that later ones have overtaken, and that may still come."""
    lost = [
        range(gap.first, gap.last + 1) for gap in run.history.gaps if (gap.board, gap.boot) == (boot.board, boot.number)
    ]
    for before, after in () if boot.is_whole else pairwise(boot.recent_events):
        if after.sequence > before.sequence + 1 and run.piece.has(after.received_ns):
            for sequence in range(before.sequence + 1, after.sequence):
                if sequence not in boot.left_out and not any(sequence in span for span in lost):
                    return sequence
    return None


def _end_boots_at_holes(run: Run) -> Run:
    """The run without the events that follow such a hole. To the checks, that looks like a tail still on its way."""
    last_boots = (boots[-1] for boots in run.boots.values())
    holes = {(boot.board, boot.number): hole for boot in last_boots if (hole := _find_recent_hole(run, boot))}
    if not holes:
        return run
    events = [event for event in run.history.events if event.sequence < holes.get((event.board, event.boot), 2**63)]
    return Run(replace(run.history, events=events))
