"""Checks that no restart loses an acknowledged update of a user's protocol, as its boards report them with `holds`.

Boards may need time to get an update back, as from a log that they apply again. So only the end of the run is judged,
and the run waits for that. A later version of the same key takes the place of an update.
"""

from __future__ import annotations

from copy import deepcopy

from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import Check
from ..util.plurals import format_count
from .analysis.holdings.kept_updates import AcknowledgedUpdate, KeptUpdates
from .analysis.run.run import Run
from .dead_operations import list_unfit_boards
from .evidence import Findings, step

WRONG = (
    "after a restart, an acknowledged update that your protocol reported with `holds` "
    "[is on no board](../reference/rules.md#lost-updates), nor is a later version"
)
STATE_KEY = f"{STATE_PREFIX}updates"
REMEDY = (
    "persist an update before you acknowledge it, and report it with `holds` at each boot; if the protocol drops"
    ' updates by design, add "forgets": True to its ABOUT'
)


def check(run: Run) -> Check:
    findings = Findings("updates", run.piece, kind=FindingKind.LOST)
    kept: KeptUpdates = deepcopy(run.piece.earlier_totals.get(STATE_KEY, KeptUpdates()))
    kept.add_piece(run)
    unfit_boards = list_unfit_boards(run)
    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, kept)
    if not (run.piece.is_last and run.finished):
        return findings.not_tested("only the end of a run shows what the boards have kept")
    if not kept.restart_count:
        return findings.not_tested("no board restarted")
    if unfit_boards:
        return findings.not_tested("a board or its journal was lost, and may have had the only copy of an update")
    if not (acknowledged := kept.list_acknowledged()):
        return findings.not_tested("no board reported an acknowledged update with `holds`")

    if lost := kept.list_lost(kept.repeated_kinds):
        healed_ns = max(run.last_heal_ns, run.led_until_ns)
        if run.gapped or run.seen_ns(healed_ns, run.ended_ns) < run.converge_ns:
            return findings.not_tested("events are missing, or the boards lacked the time to get their updates back")
        _report_loss(run, kept, lost, findings)
    restarts, keys = format_count(kept.restart_count, "restart"), format_count(len(acknowledged), "key")
    return findings.check(f"after {restarts}, the boards still hold the last acknowledged update of {keys}")


def _report_loss(run: Run, kept: KeptUpdates, lost: list[AcknowledgedUpdate], findings: Findings) -> None:
    update = min(lost, key=lambda update: update.event.received_ns)
    board = kept.boards[update.event.board]
    assert board.boot_event is not None
    version = board.list_versions(kept.repeated_kinds).get(update.key)
    present = "nothing of it" if version is None else f"version {version[0]}"
    others = f"; the same goes for {format_count(len(lost) - 1, 'more key')}" if len(lost) > 1 else ""
    findings.wrong(
        f"version {update.version[0]} of {update.key!r} was acknowledged at {run.moment(update.request.ended_ns)}, and"
        f" is on no board in the end: since its restart, {update.event.board} holds {present}{others}",
        update.request,
        update.event,
        step(board.boot_event, "it starts without that update"),
        board=update.event.board,
        remedy=REMEDY,
    )
