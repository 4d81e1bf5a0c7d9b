"""Runs a campaign together with the short search of its protocol or application, which gives it the check `search`.

In the simulator the search follows the run, and is needless if that has failed. On a rig in real time it comes first,
so that no night is spent on a bug that seconds would find.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .. import runner
from ..config.campaign.file import Campaign
from ..config.rig.file import Rig, load_rig
from ..contracts import Progress, quiet
from ..execution.recording.rerun_command import command_for_run
from ..history.search_record import COUNTEREXAMPLE_FOLDER, SearchRecord
from ..history.types import NOT_TESTED, Verdict
from ..protocols.registry import custom_protocols
from ..runner.judging import add_search_record
from ..util.plurals import format_count, join_names
from . import search_memory

if TYPE_CHECKING:
    from .short_search import SearchOutcome

RUN_HAS_FAILED = SearchRecord(status=NOT_TESTED, detail="the run itself has found a violation")
BOARDS_NOT_STARTED = "the search has found this in the simulator, so no board was started; --no-search starts them"
FAULT_WORDS = {
    "reset": "restarts",
    "split": "partitions",
    "drop": "losses",
    "hold": "delays",
    "duplicate": "duplicates",
}
APPLICATION_FAULT_WORDS = {
    **dict.fromkeys(("cut", "blackout", "cut_mid_write"), "power cuts"),
    "one_way": "partitions",
    "delay": "delays",
}


def is_search_due(campaign: Campaign) -> bool:
    """A campaign with `expects`, operations or steps aims at one case, and one without faults only measures."""
    is_aimed = bool(campaign.expects or campaign.steps or campaign.workload.operations)
    if (under_test := campaign.under_test) is not None:
        is_aimed = is_aimed or bool(under_test.on_time or under_test.only or campaign.chance or campaign.waits)
        has_own_code = under_test.is_application and not campaign.subject.why_not_simulated
    else:
        has_own_code = campaign.program is None and bool(custom_protocols(campaign.protocols))
    return campaign.checks.search and has_own_code and bool(campaign.kinds) and not is_aimed


def search_for_run(campaign: Campaign, rig: Rig, progress: Progress) -> SearchOutcome:
    """rig: a simulated one. The searches are imported late, since most runs recall their result."""
    if campaign.under_test is not None:
        from .application_search import search_application

        return search_application(campaign, rig, progress)
    from .short_search import search_briefly

    return search_briefly(campaign, rig, progress)


class SearchedCampaign:
    """A campaign for which a search is due. However often it is run, it is searched once."""

    def __init__(self, campaign: Campaign) -> None:
        self._campaign = campaign
        self._searched = campaign.as_written or campaign  # `--for` does not change what the protocol has to do
        self._outcome: SearchOutcome | None = None
        self._progress: Progress = quiet

    def run(self, rig: Rig, seed: int, out: Path, *, progress: Progress = quiet, **options: Any) -> runner.RunResult:
        """Takes the arguments of `runner.run`."""
        self._progress = progress
        if not rig.place.imports_firmware and self._record is None:
            result = self._run_counterexample(out, name="")
            return add_search_record(result.folder, self._describe_find(result) | {"note": BOARDS_NOT_STARTED})

        def search(folder: Path, has_run_failed: bool) -> SearchRecord:
            if has_run_failed and rig.place.imports_firmware:
                return RUN_HAS_FAILED
            return self._record or self._describe_find(self._run_counterexample(folder, COUNTEREXAMPLE_FOLDER))

        return runner.run(self._campaign, rig, seed, out, progress=progress, search=search, **options)

    @cached_property
    def _record(self) -> SearchRecord | None:
        """Searches, unless the result is remembered. None if it has found a violation."""
        try:
            memory = search_memory.locate_memory(self._searched)
            if (record := search_memory.recall(memory)) is not None:
                return record
            self._outcome = search_for_run(self._searched, load_rig("sim"), self._progress)
        except Exception as error:  # the run must get its own verdict, whatever goes wrong here
            return SearchRecord(status=NOT_TESTED, detail=f"the search has failed: {type(error).__name__}: {error}")
        if self._outcome.counterexample is not None:
            return None
        record = _describe_pass(self._searched, self._outcome)
        search_memory.remember(memory, record)
        return record

    def _run_counterexample(self, out: Path, name: str) -> runner.RunResult:
        assert self._outcome is not None and self._outcome.counterexample is not None
        campaign, seed = self._outcome.counterexample.campaign, self._outcome.seed
        return runner.run(campaign, load_rig("sim"), seed, out, name=name, is_counterexample=True)

    def _describe_find(self, result: runner.RunResult) -> SearchRecord:
        assert self._outcome is not None and self._outcome.counterexample is not None
        if (first := result.document.get("first")) is None:
            return SearchRecord(status=NOT_TESTED, detail="it has found a violation, which did not recur")
        detail = f"{first['check']} fails in a short run that the search has found: {first['detail']}"
        record = SearchRecord(
            status=str(Verdict.INVALID),
            detail=f"{detail}; to repeat it: {command_for_run(result.folder, relative=True)}",
            kind=first.get("kind", ""),
            metrics=_count_effort(self._outcome),
        )
        if note := _describe_foreign_kinds(self._searched, self._outcome.counterexample.needed_kinds):
            record["note"] = note
        return record


def _count_effort(outcome: SearchOutcome) -> dict[str, int]:
    run_count = outcome.rollout_count + outcome.attack_count
    return {"runs": run_count, "steps": outcome.step_count, "boards": outcome.board_count}


def _describe_pass(campaign: Campaign, outcome: SearchOutcome) -> SearchRecord:
    from .assumptions import list_excluded_kinds
    from .full_journals import describe_filling

    if not outcome.has_judged:
        reasons = [f"it has left out {what}, since {reason}" for what, reason in outcome.left_out.items()]
        return SearchRecord(status=NOT_TESTED, detail="; ".join(reasons) or "none of its runs could be judged")
    effort = _count_effort(outcome)
    faults = [word for kind, word in FAULT_WORDS.items() if kind not in list_excluded_kinds(campaign)]
    faults = faults if outcome.board_count > 1 else [word for word in faults if word == FAULT_WORDS["reset"]]
    if campaign.under_test is not None:
        words = (FAULT_WORDS.get(kind) or APPLICATION_FAULT_WORDS.get(kind, kind) for kind in outcome.fault_kinds)
        faults = sorted(set(words))
    runs = f"{effort['runs']:,} short runs of {format_count(outcome.board_count, 'board')}"
    parts = [f"no violation in {runs}" + (f" with {join_names(faults)}" if faults else "")]
    if outcome.filling_requests:
        parts.append(describe_filling(outcome.filling_requests))
    if outcome.exceeded_sizes:
        parts.append(f"more keys or longer values than the campaign's do not fit {outcome.exceeded_sizes}")
    parts.append(f"to search longer: {shlex.join(['brownout', 'explore', campaign.source])}")
    return SearchRecord(status=str(Verdict.VALID), detail="; ".join(parts), metrics=effort)


def _describe_foreign_kinds(campaign: Campaign, needed_kinds: Sequence[str]) -> str:
    from .assumptions import list_foreign_kinds

    if not (kinds := list_foreign_kinds(campaign, needed_kinds)):
        return ""
    setting = ", ".join(f'"{kind}"' for kind in (*campaign.explore_without, *kinds))
    return (
        f"the search has used {join_names(kinds)}, which the campaign lacks; if your boards never meet that,"
        f" set explore_without = [{setting}] in [campaign]"
    )
