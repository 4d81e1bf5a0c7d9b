"""A host that is killed leaves the beginning of a run. Whatever moment that was, no sound board is accused for it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest
from brownout import verdicts
from brownout.checkers.analysis.run.run import Run
from brownout.history.types import BoardEvent, History, Operation, Outcome
from brownout.labs.simulated.runs import Simulated
from history_builder import booted_builder

NS_PER_MS = 1_000_000
WRITE_BUFFER_MS = 20  # events gather that long before they are written (history/writer.py)
END_OF_RUN_KEYS = ("finished", "healed_ns", "ended_ns")  # what the manifest has only of a run that came to its end


def truncated_history(history: History, at_ns: int, startup_delay_ns: int) -> History:
    """What is on the disk when the host dies at `at_ns`, after a start that took `startup_delay_ns` longer."""

    def delay_event(original: BoardEvent) -> BoardEvent:
        return replace(original, received_ns=original.received_ns + startup_delay_ns)

    def delay_operation(original: Operation) -> Operation:
        delayed = replace(original, invoked_ns=original.invoked_ns + startup_delay_ns, gave_up_ns=None)
        if original.finished_ns is None or original.finished_ns > at_ns:
            return replace(delayed, finished_ns=None, outcome=Outcome.INFO, result=None, status=None, height=None)
        return replace(delayed, finished_ns=original.finished_ns + startup_delay_ns)

    manifest = {key: value for key, value in history.manifest.items() if key not in END_OF_RUN_KEYS}
    manifest["boot_times_ns"] = {
        board: {boot: boot_ns and boot_ns + startup_delay_ns for boot, boot_ns in times_ns.items()}
        for board, times_ns in manifest["boot_times_ns"].items()
    }
    return History(
        [delay_operation(original) for original in history.operations if original.invoked_ns <= at_ns],
        [
            delay_event(original)
            for original in history.events
            if original.received_ns <= at_ns - WRITE_BUFFER_MS * NS_PER_MS
        ],
        [
            replace(
                original, at_ns=original.at_ns + startup_delay_ns, planned_ns=original.planned_ns + startup_delay_ns
            )
            for original in history.faults
            if original.at_ns <= at_ns
        ],
        [],
        manifest | {"finished": False},
        history.plan,
    )


@pytest.mark.rest
@pytest.mark.parametrize(
    "name", ["chips", *(pytest.param(name, marks=pytest.mark.long) for name in ("blackout", "demo", "split-brain"))]
)
def test_truncated_valid_run_is_never_invalid(name: str, simulated_run: Callable[..., Simulated]) -> None:
    history = simulated_run(name).history
    start_ns, ended_ns = history.manifest["began_ns"], history.manifest["ended_ns"]
    rng = Random(name)
    for at_ns in [start_ns, start_ns + 700 * NS_PER_MS, *(rng.randrange(start_ns, ended_ns) for _ in range(6))]:
        for startup_delay_ns in (0, 60_000 * NS_PER_MS):  # a busy machine takes a minute to flash
            verdict = verdicts.check_history(truncated_history(history, at_ns, startup_delay_ns))
            failed_checks = [check for check in verdict["checks"] if check["verdict"] == "invalid"]
            assert not failed_checks, (at_ns, startup_delay_ns, failed_checks)
            assert verdict["verdict"] == "unknown"


def test_unfinished_run_ends_at_last_recorded_time() -> None:
    """A transfer that nobody had confirmed counted as done for a read that came after the last event."""
    builder = booted_builder()
    history = builder.history()
    invoked_ns = max(event.received_ns for event in history.events) + 5 * NS_PER_MS
    read = Operation(1, 1, 1, "balance", "k8", None, None, "b1", invoked_ns)
    truncated = replace(history, operations=[read], manifest={"roster": history.manifest["roster"]})
    assert Run(truncated).ended_ns == invoked_ns
