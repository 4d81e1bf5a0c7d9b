"""Checks a board's answers while its breaker is open.

A refused write must not take effect, and a stale read must return what the log held at the height that it names. The
log is rebuilt from the heights that some boot reported completely. Whether the breaker should have been open is not
checked here.
"""

from brownout import OPERATIONS, STATUS_NAMES, BoardEvent, FindingKind, Findings, Operation, Outcome, Run, rebuild_log

WRITE_OPERATIONS = ("put", "cas")
STAKE_KEY_PREFIX = "stake/"  # registers that bonds write


def check_answers(run: Run, findings: Findings) -> None:
    _check_refused_writes(run, findings)
    findings.metrics["stale_reads_compared"] = _check_stale_reads(run, findings)


def _check_refused_writes(run: Run, findings: Findings) -> None:
    """Checks that no refused write was applied. Clients record `fail` only if the only board they asked refused."""
    refused = {
        (operation.client, operation.request): operation
        for operation in run.history.operations
        if operation.outcome is Outcome.FAIL and operation.status == "refused"
    }
    if not refused:
        return
    for event in run.of("applied"):
        operation = refused.get((event.fields["client"], event.fields["request"]))
        if operation is not None and STATUS_NAMES.get(event.fields["status"]) == "ok":
            description = f"{event.board} applied it at height {event.fields['height']}"
            findings.wrong(
                f"client {operation.client} was refused a {operation.operation}, but {description}", operation, event
            )
            return


def _check_stale_reads(run: Run, findings: Findings) -> int:
    """Compares stale reads with the log, as far as it is recorded without gaps. Returns the number compared."""
    reads = [
        operation
        for operation in run.history.operations
        if operation.status == "stale"
        and operation.height is not None
        and not operation.key.startswith(STAKE_KEY_PREFIX)
    ]
    if not reads:
        return 0
    log = rebuild_log(run)
    latest_writes: dict[str, BoardEvent] = {}  # key -> its latest write
    compared_count = height = 0
    for read in sorted(reads, key=_reply_height):
        while height < _reply_height(read) and height + 1 in log:
            height += 1
            for event in log[height].applied:
                if OPERATIONS.get(event.fields["operation"]) in WRITE_OPERATIONS and not event.fields["status"]:
                    latest_writes[event.fields["key"]] = event
        if height < _reply_height(read):
            break
        compared_count += 1
        last_write = latest_writes.get(read.key)
        if (None if last_write is None else last_write.fields["value"]) != read.result:
            description = f"{read.result!r} as the value of {read.key!r} at height {read.height}"
            findings.wrong(
                f"{read.answered or read.board} answered {description}, but the log held a different value",
                last_write,
                read,
                kind=FindingKind.STALE,
            )
    return compared_count


def _reply_height(operation: Operation) -> int:
    return operation.height or 0
