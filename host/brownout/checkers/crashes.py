"""Checks that the firmware never crashes, going by the tracebacks and panics on the boards' consoles.

Boards restart by themselves, so a crash could otherwise go unnoticed. Running out of memory is excused while a fault
fills the heap, and gives `unknown` if it was an ESP32's Wi-Fi that ran out. A board that degrades, enters safe mode
or is restarted by its watchdog without a fault to explain it has failed too, and so has one that starts twice with the
same boot number.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ..config.faults.kinds import SUPPLY, TRAP, kinds_where
from ..history.finding_kinds import FindingKind, Rule
from ..history.types import Check
from .analysis.run.run import Run
from .analysis.run.verdict_part import VerdictPart
from .analysis.timeline.mishaps import MishapKind
from .analysis.timeline.unplanned import DEGRADING_KINDS, SELF_RECOVERY_GRACE_NS
from .evidence import Findings

WRONG = (
    "a board's firmware crashed with a traceback, a native panic or a hard fault, even before the campaign began. "
    "Or, without a fault to explain it, the board was restarted by its watchdog, reported failing flash or a lack "
    "of memory, or started twice with the same boot number. The result is `unknown` if a board lacks the memory for "
    "Wi-Fi, or uses [hardware that is not emulated](../guides/chips.md#what-is-emulated)"
)
RESUME_GRACE_NS = 2_000_000_000  # a suspended process may fail this long after it resumes: its waits were interrupted
LASTING_DAMAGE_KINDS = kinds_where(lambda kind: kind.damages_flash)
MEMORY_KINDS = frozenset(kinds_where(lambda kind: kind.group == "memory"))
HOLDING_KINDS = kinds_where(lambda kind: kind.handler in (SUPPLY, TRAP))
PIO = "PIO"
OUT_OF_MEMORY_MARKERS = ("MemoryError", "no memory")
WIFI_MEMORY_ERROR = re.compile(r"no memory for (Wi-Fi: \d+ bytes left)")  # firmware/brownout_node/shell.py
FREE_MEMORY_HINT = (
    'to free memory, load fewer protocols, use its cable instead of Wi-Fi (mesh = "serial"), or use an image'
    " with the firmware frozen in"
)


def check(run: Run) -> Check:
    findings = Findings("crashes", run.piece, kind=FindingKind.CRASH)
    seen_errors: set[tuple[str, str]] = set()
    subject = VerdictPart.of(run.subject)
    crashes, subject_caveats = subject.select_crashes(run)
    for crash in sorted(crashes, key=lambda crash: crash["at_ns"]):
        board, at_ns = crash["board"], crash["at_ns"]
        if not run.piece.has(at_ns):
            continue
        is_out_of_memory = any(marker in crash["error"] for marker in OUT_OF_MEMORY_MARKERS)
        if is_out_of_memory and run.stretches.is_excused(board, at_ns - SELF_RECOVERY_GRACE_NS, at_ns, MEMORY_KINDS):
            continue
        # A chip may do anything at a low voltage, and a board that a trap has halted does not feed its watchdog.
        if crash.get("is_native") and _is_held_down(run, board, at_ns):
            continue
        entry = {"board": board, "at_s": round(at_ns / 1e9, 6), "error": crash["error"], "trace": crash["trace"]}
        is_new = (board, crash["error"]) not in seen_errors  # a board that restarts may hit the same error repeatedly
        seen_errors.add((board, crash["error"]))
        if wifi_match := WIFI_MEMORY_ERROR.search(crash["error"]):
            findings.open(
                f"{board} ran out of memory for {wifi_match[1]}, at {run.moment(at_ns)}; {FREE_MEMORY_HINT}", entry
            )
            continue
        if run.stretches.is_excused(board, at_ns - RESUME_GRACE_NS, at_ns, (MishapKind.BOARD_SUSPENDED,)):
            findings.open(f"{board} was suspended, which may explain {crash['error']}, at {run.moment(at_ns)}", entry)
            continue
        detail = f"{subject.describe_crash(crash)}, at {run.moment(at_ns)}"
        # The report of an outage run marks each crash in its timeline.
        repeat_evidence = [{**entry, "trace": ""}] if subject.lists_every_finding else []
        findings.wrong(
            detail,
            *([entry] if is_new else repeat_evidence),
            board=board,
            rule=Rule.HANG if crash.get("is_hang") else crash["error"],
        )
    _report_unexplained_failures(run, findings)
    _report_watchdog_resets(run, findings)
    _report_repeated_boots(run, findings)
    missing_peripherals = _find_missing_peripherals(run)
    caveat = f"it used hardware that is not emulated: {', '.join(missing_peripherals)}" if missing_peripherals else ""
    # PIO mostly drives lights; a program that waits for it fails other checks.
    if set(missing_peripherals) - {PIO} and run.piece.is_last:
        findings.open(f"the firmware may behave differently on a real chip; {caveat}")
    has_console = not run.subject.is_seen_from_outside or any(run.of("line"))
    result = findings.check("no board crashed") if has_console else findings.not_tested("no board printed anything")
    detail = result.detail if caveat in result.detail else f"{result.detail}; {caveat}"
    return replace(result, detail=detail + subject_caveats)


def _is_held_down(run: Run, board: str, at_ns: int) -> bool:
    for fault in run.stretches.excuses(board, at_ns, at_ns, HOLDING_KINDS):
        is_halt = any(record.evidence.get("action") == "halt" for record in fault.records)
        if is_halt or fault.cause != "trap":
            return True
    return False


def _report_watchdog_resets(run: Run, findings: Findings) -> None:
    for incident in run.unplanned if run.watches_boards else ():
        if incident.watchdog and run.piece.has(incident.until_ns):
            detail = f"the watchdog of {incident.board} restarted it at {run.moment(incident.until_ns)}"
            findings.wrong(f"{detail} ({incident.watchdog})", *incident.evidence, board=incident.board, rule="watchdog")


def _report_unexplained_failures(run: Run, findings: Findings) -> None:
    """Reports a board that degraded or entered safe mode, although no fault had touched its flash, heap or supply."""
    for event in run.piece.select(run.of("degraded", "safe_mode")):
        reason, at_ns = event.fields["reason"], event.received_ns
        from_ns = min(at_ns, run.life_of(event).done_ns(event)) - SELF_RECOVERY_GRACE_NS
        is_explained = run.stretches.is_excused(event.board, from_ns, at_ns, DEGRADING_KINDS)
        # Damage to the flash may be found much later.
        is_explained |= run.stretches.is_excused(event.board, 0, at_ns, LASTING_DAMAGE_KINDS)
        if is_explained or WIFI_MEMORY_ERROR.search(reason):  # the latter ends in a crash, which is reported
            continue
        what = "stopped taking part" if event.kind == "degraded" else "entered safe mode"
        findings.wrong(
            f"{event.board} {what} at {run.moment(run.times.happened_ns(event))}, and no fault explains that: {reason}",
            event,
            rule=event.kind,
        )


def _report_repeated_boots(run: Run, findings: Findings) -> None:
    """A board stores its boot number before it reports anything, so only a fault of its flash excuses a repetition."""
    for repeat in run.manifest.repeated_boots:
        board, at_ns = repeat["board"], repeat["at_ns"]
        if run.piece.has(at_ns) and not run.stretches.is_excused(board, 0, at_ns, DEGRADING_KINDS - MEMORY_KINDS):
            findings.wrong(
                f"{describe_repeated_boot(run, repeat)}, so it had not kept its count of boots",
                {
                    "board": board,
                    "at_s": round(at_ns / 1e9, 6),
                    "note": f"started with boot number {repeat['boot']} again",
                },
                rule="repeated boot",
            )


def describe_repeated_boot(run: Run, repeat: Mapping[str, Any]) -> str:
    return f"{repeat['board']} started with boot number {repeat['boot']} again at {run.moment(repeat['at_ns'])}"


def _find_missing_peripherals(run: Run) -> list[str]:
    """The peripherals that a program used and the emulator lacks."""
    chips = run.manifest.chips
    return sorted({peripheral for chip in chips.values() for peripheral in chip["lacks"]})
