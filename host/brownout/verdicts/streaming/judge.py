"""Runs the checks and figures on one piece of a run after another, and puts their results together.

    horizon          from                   until            now
       |-- look back --|------- the piece -----|-- look ahead --|

A piece is judged only once all its faults are over and the time limits after them have passed. So events that a fault
held up have arrived, and where the run is cut changes no result.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ...checkers import check_to_json, run_checks
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.interval_index import find_end_excluding_ns
from ...checkers.analysis.timeline.unplanned import SELF_RECOVERY_GRACE_NS
from ...checkers.convergence import pair_bound_ns
from ...checkers.lagging import catch_up_bound_ns
from ...checkers.membership import detection_bound_ns, revival_bound_ns
from ...checkers.merging import check_from_json, merge_checks
from ...config.campaign.record_size import WINDOW_EVENTS, WINDOW_FAULTS
from ...execution.survivors import LOST_BOARDS_KEY, NO_QUORUM_KEY
from ...history.absences import ABSENCES_KEY, EQUIPMENT_FAILURES_KEY, LAB_FAILURE_KEY, read_absences
from ...history.gc_tuning import disable_gc
from ...history.host_lag import HOST_LAG_KEY, PERIOD_KEYS
from ...history.piece import FOREVER_NS, Piece
from ...history.stored_plan import StoredPlan
from ...history.types import EXAMINATION_KEY, IN_PROGRESS_KEY, Gap, History, Verdict
from ...history.verdict import FirstViolation
from .. import build_verdict
from .window import RunWindow

SLACK_NS = 3_000_000_000
MAX_RESEND_NS = 8_000_000_000  # a board whose events go unacknowledged sends them again at least this often
# What a manifest says only about the end of a run.
END_KEYS = ("reason", "damage", "digests", "not_begun", "trace_hash", IN_PROGRESS_KEY, LOST_BOARDS_KEY, NO_QUORUM_KEY)
VERDICTS_BY_RANK = (Verdict.VALID, Verdict.UNKNOWN, Verdict.INVALID)


class PieceCutter:
    """Makes the pieces of a run. Add what was recorded to `window`, and keep `manifest` and `gaps` up to date."""

    def __init__(self, manifest: Mapping[str, Any], plan: Mapping[str, Any], gaps: Sequence[Gap] = ()) -> None:
        self.window = RunWindow(plan)
        self.manifest, self.gaps = manifest, gaps
        self.judged_until_ns = -FOREVER_NS
        self._totals: dict[str, Any] = {}
        limits = Run(History([], [], [], [], manifest, {**plan, "faults": []}))
        timeout_ns = round(StoredPlan.from_json(plan).workload.operation_timeout_s * 1e9)
        self._look_ahead_ns = SLACK_NS + max(limits.converge_ns, limits.progress_ns, timeout_ns, MAX_RESEND_NS)
        self._look_back_ns = SLACK_NS + max(
            self._look_ahead_ns,
            limits.progress_ns + timeout_ns,
            catch_up_bound_ns(limits),
            pair_bound_ns(limits),
            revival_bound_ns(limits),
            2 * detection_bound_ns(limits),
            SELF_RECOVERY_GRACE_NS,
        )

    def _build_history(self, until_ns: int, now_ns: int) -> History:
        """The next piece; with FOREVER_NS, the last."""
        has_faults_to_come = until_ns < FOREVER_NS and self.window.has_faults_to_come
        piece = Piece(self.judged_until_ns, until_ns, has_faults_to_come, self._totals)
        manifest = _select_delays(self.manifest, self.window.past.horizon_ns, now_ns)
        if not piece.is_last:
            manifest = {key: value for key, value in manifest.items() if key not in END_KEYS}
            manifest |= {"finished": False, "healed_ns": now_ns, "ended_ns": now_ns}
            if EXAMINATION_KEY in manifest:
                manifest[EXAMINATION_KEY] = {key: manifest[EXAMINATION_KEY][key] for key in ("cluster", "is_due")}
        return self.window.build_history(manifest, self.gaps, piece)

    def _find_horizon_ns(self, from_ns: int) -> int:
        """From when the piece that begins then needs the record: with its faults, and the events that they held up."""
        start_ns = self._start_of_trouble_ns
        # A deadline does not count the time of a mishap, so it may have begun that much earlier.
        failures = (row for row in self.manifest.get("surroundings", ()) if row["what"] != "recorder")
        mirrored_failures = [(-row["until_ns"], -row["from_ns"]) for row in failures]
        earliest_ns = -find_end_excluding_ns(-start_ns(from_ns), self._look_back_ns, mirrored_failures)
        return min(earliest_ns, start_ns(from_ns - self._look_ahead_ns) - SLACK_NS)

    def _start_of_trouble_ns(self, at_ns: int) -> int:
        """When the oldest fault or mishap began that was not over by then; that time itself if there was none.

        A mishap holds up events as a fault does. A board that stays away is over once the run has noticed that.
        """
        failures = self.manifest.get("surroundings", ())
        periods = [(row["from_ns"], row["until_ns"]) for row in failures if row["what"] != "recorder"]
        periods += [(absence.from_ns, absence.noticed_ns) for absence in read_absences(self.manifest)]
        starts_ns = (from_ns for from_ns, until_ns in periods if from_ns <= at_ns <= until_ns)
        return self.window.start_of_faults_ns(min(starts_ns, default=at_ns))


def _select_delays(manifest: Mapping[str, Any], from_ns: int, until_ns: int) -> dict[str, Any]:
    """A copy that lists only those delays and mishaps that touch this period, as they were known at its end."""
    selected = dict(manifest)
    for key, name in (("processor", "spells"), *((HOST_LAG_KEY, name) for name in PERIOD_KEYS)):
        if name in (manifest.get(key) or ()):
            periods = [period for period in manifest[key][name] if period[1] >= from_ns and period[0] <= until_ns]
            selected[key] = {**selected[key], name: periods}
    failures = manifest.get("surroundings", ())
    selected["surroundings"] = [row for row in failures if row["until_ns"] >= from_ns and row["from_ns"] <= until_ns]
    for key in manifest.keys() & {ABSENCES_KEY, EQUIPMENT_FAILURES_KEY}:
        selected[key] = [
            {**row, "until_ns": row["until_ns"] if (row["until_ns"] or FOREVER_NS) <= until_ns else None}
            for row in manifest[key]
            if row["from_ns"] <= until_ns and (row["until_ns"] or FOREVER_NS) >= from_ns
        ]
    if manifest.get(LAB_FAILURE_KEY, {}).get("from_ns", -FOREVER_NS) > until_ns:
        del selected[LAB_FAILURE_KEY]
    return selected


def is_piece_full(window: RunWindow, piece_share: float) -> bool:
    """piece_share: of the window's time. The margins are judged twice, so they may be at most half of it."""
    return (window.size >= WINDOW_EVENTS or len(window.faults) >= WINDOW_FAULTS) and piece_share >= 0.5


class Judge(PieceCutter):
    """Gives the verdict. `document` is verdict.json as of the last piece; its distributions come only at the end."""

    def __init__(
        self,
        manifest: Mapping[str, Any],
        plan: Mapping[str, Any],
        gaps: Sequence[Gap] = (),
        should_cut: Callable[[RunWindow, float], bool] = is_piece_full,
    ) -> None:
        super().__init__(manifest, plan, gaps)
        self.document: dict[str, Any] = {"checks": [], "first": None}
        self.piece_count = 0
        self._should_cut = should_cut

    def advance_to(self, now_ns: int) -> bool:
        """The window has all that was recorded by then. Judges a piece if one is due, and returns whether it did."""
        until_ns = self._start_of_trouble_ns(now_ns - self._look_ahead_ns) - SLACK_NS
        length_ns = until_ns - max(self.manifest.get("began_ns", 0), self.judged_until_ns)
        if length_ns <= 0 or now_ns >= self.manifest.get("healed_ns", FOREVER_NS):
            return False
        window_ns = now_ns - max(self.manifest.get("began_ns", 0), self.window.past.horizon_ns)
        if not self._should_cut(self.window, length_ns / window_ns):
            return False
        with disable_gc():
            self.window.trim(self._judge_piece(until_ns, now_ns), self._find_horizon_ns(until_ns))
            gc.collect()  # the index of a piece has cycles; outside this block, Python would first collect by itself
        return True

    @disable_gc()
    def finish(self) -> Run:
        """Judges the rest, and returns its index."""
        return self._judge_piece(FOREVER_NS, FOREVER_NS)

    def _judge_piece(self, until_ns: int, now_ns: int) -> Run:
        run = Run(self._build_history(until_ns, now_ns))
        document = build_verdict(run.history, run_checks(run.history, run), run)
        self.document = join_verdicts(self.document, document)
        self.piece_count += 1
        self._totals, self.judged_until_ns = self._totals | run.piece.totals, until_ns
        return run


def join_verdicts(earlier: Mapping[str, Any], later: Mapping[str, Any]) -> dict[str, Any]:
    """The later one has the counts and figures of both, and the open questions; this adds the earlier violations."""
    earlier_checks = {check["name"]: check for check in earlier["checks"]}
    checks = [_join_checks(earlier_checks.pop(check["name"], check), check) for check in later["checks"]]
    checks += earlier_checks.values()
    verdict = max((check["verdict"] for check in checks), key=VERDICTS_BY_RANK.index)
    return {**later, "verdict": verdict, "checks": checks, "first": choose_first(earlier["first"], later["first"])}


def choose_first(*violations: FirstViolation | None) -> FirstViolation | None:
    dated = filter(None, violations)
    return min(dated, key=lambda first: float("inf") if first["at_s"] is None else first["at_s"], default=None)


def _join_checks(earlier: Mapping[str, Any], later: Mapping[str, Any]) -> Mapping[str, Any]:
    # The later result repeats all of an earlier one, except for a worse verdict or its violations.
    is_worse = VERDICTS_BY_RANK.index(earlier["verdict"]) > VERDICTS_BY_RANK.index(later["verdict"])
    if earlier is later or not (is_worse or earlier["verdict"] == Verdict.INVALID):
        return later
    parts = [replace(check_from_json(earlier), metrics={}, measures={}), check_from_json(later)]
    return check_to_json(merge_checks(parts, {}))
