"""Checks atomic commit: a transfer takes effect once on both boards or not at all, and the total money is constant.

The evidence is the shards' events about their accounts, the decisions of coordinators and the log, and the clients'
answers and reads. Each change increments an account's version. Events lost in a power cut leave a gap in the versions,
which the unreported transfers must fill exactly. Anything that depends on a board that lost its journal is not judged.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from brownout import (
    BoardEvent,
    Check,
    FindingKind,
    Findings,
    Operation,
    Outcome,
    Run,
    RunningMaximum,
    operation,
    parse_transfer,
    step,
)
from brownout_node.core import schema

PLACE = 140
TransactionId = tuple[int, int]  # coordinator and number
RequestId = tuple[int, int]  # client and request


@dataclass
class TransactionEvents:
    """The recorded events of one transaction."""

    commits: list[BoardEvent] = field(default_factory=list)
    aborts: list[BoardEvent] = field(default_factory=list)
    applied: list[BoardEvent] = field(default_factory=list)
    request: RequestId | None = None


@dataclass
class ClientTransfer:
    """A client's transfer and what was recorded about it."""

    client_operation: Operation
    account_changes: dict[str, int]
    committed_ns: int | None = None  # an upper bound on when it was committed
    transaction_ids: set[TransactionId] = field(default_factory=set)
    versions: dict[str, int] = field(default_factory=dict)

    @property
    def is_committed(self) -> bool:
        return self.committed_ns is not None


@dataclass
class AccountHistory:
    """balances: version -> (balance, evidence). changes: version -> the event that reported it."""

    balances: dict[int, tuple[int, dict[str, Any]]] = field(default_factory=dict)
    changes: dict[int, BoardEvent] = field(default_factory=dict)
    last_read: Operation | None = None  # the read that began last


def check(run: Run) -> Check:
    findings = Findings("commit")
    transactions = _collect_transactions(run)
    transfers = _collect_transfers(run)
    wiped_boards = [board for board in run.boots if any(boot.lost_journal for boot in run.boots[board])]
    _check_atomicity(run, transactions, findings)
    _check_commits_match_requests(transactions, transfers, findings)
    _check_transfer_answers(transfers, findings)
    accounts = _collect_and_check_accounts(run, transfers, findings)
    money_text = "the money is all there"
    if wiped_boards:
        money_text = f"{', '.join(wiped_boards)} lost the journal, and with it the accounts"
        if not run.has_examination:  # otherwise the check `answers` judges the other accounts
            findings.open(money_text)
    else:
        for key, account in sorted(accounts.items()):
            _check_balance_history(run, key, account, transfers, findings)
        if run.lost_boards:
            money_text = f"the money cannot be counted without {', '.join(sorted(run.lost_boards))}"
        else:
            _check_money_is_conserved(run, findings)
    _check_blocked_shards(run, transactions, [*wiped_boards, *run.lost_boards], findings)
    committed_count = sum(transfer.is_committed for transfer in transfers.values())
    findings.metrics["transfers_committed"] = committed_count
    findings.metrics["transactions_aborted"] = sum(
        not transaction.commits and bool(transaction.aborts) for transaction in transactions.values()
    )
    blocked_s, max_blocked_s = findings.metrics["blocked_ms"] / 1000, findings.metrics["blocked_longest_ms"] / 1000
    if not transactions:
        return findings.not_tested("there were no transactions")
    return findings.check(
        f"{committed_count} transfers are done on both sides or on none, and {money_text};"
        " shards were blocked"
        f" {findings.metrics['blocked']} times, {blocked_s:.2f} s in all, {max_blocked_s:.2f} s at most"
    )


def initial_balance(run: Run) -> int:
    """Returns the opening balance of every account."""
    return run.option("commit", "initial")


# Collecting the evidence.


def _collect_transactions(run: Run) -> dict[TransactionId, TransactionEvents]:
    transactions: dict[TransactionId, TransactionEvents] = defaultdict(TransactionEvents)
    for event in run.of("commit_prepared", "commit_applied", "commit_aborted", "commit_decided", "commit_resolved"):
        fields = event.fields
        transaction = transactions[fields.get("coordinator", run.ids[event.board]), fields["number"]]
        if fields.get("client"):
            transaction.request = (fields["client"], fields["request"])
        if event.kind == "commit_applied":
            transaction.applied.append(event)
        if event.kind == "commit_applied" or fields.get("commit") is True:
            transaction.commits.append(event)
        elif event.kind == "commit_aborted" or fields.get("commit") is False:
            transaction.aborts.append(event)
    for event in run.of("applied"):
        tokens = (event.fields["value"] or "").split()
        key_parts = event.fields["key"].split("/")
        is_internal = schema.FIRST_OWN <= event.fields["client"] <= schema.LAST_OWN
        if is_internal and tokens and tokens[0] != "0" and event.fields["status"] == schema.OK:
            transaction = transactions[int(key_parts[1]), int(tokens[0])]
            (transaction.aborts if tokens[1] == "abort" else transaction.commits).append(event)
    return transactions


def _collect_transfers(run: Run) -> dict[RequestId, ClientTransfer]:
    transfers = {}
    for client_operation in run.history.operations:
        if target := parse_transfer(client_operation):
            account_changes = {client_operation.key: -target[1], target[0]: target[1]}
            transfers[client_operation.client, client_operation.request] = ClientTransfer(
                client_operation, account_changes
            )
    return transfers


# Each transaction.


def _check_atomicity(run: Run, transactions: dict[TransactionId, TransactionEvents], findings: Findings) -> None:
    """Checks that all boards and the log agree on each outcome, and that no transaction is applied twice."""
    for (coordinator, number), transaction in sorted(transactions.items()):
        description = f"transaction {number} of {run.names.get(coordinator, coordinator)}"
        if transaction.commits and transaction.aborts:
            commit_event, abort_event = transaction.commits[0], transaction.aborts[0]
            findings.wrong(
                f"{description} was committed by {commit_event.board} and aborted by {abort_event.board}",
                commit_event,
                abort_event,
            )
        first_applied: dict[str, BoardEvent] = {}
        for event in transaction.applied:
            earlier = first_applied.setdefault(event.fields["key"], event)
            if earlier is not event:
                findings.wrong(f"{event.board} applied {description} twice", earlier, event)


def _check_commits_match_requests(
    transactions: dict[TransactionId, TransactionEvents], transfers: dict[RequestId, ClientTransfer], findings: Findings
) -> None:
    """Checks that each commit matches a client's request, and that no request was committed by two transactions."""
    for transaction_id, transaction in sorted(transactions.items()):
        if transaction.request is None or not transaction.commits:
            continue
        transfer = transfers.get(transaction.request)
        if transfer is None:
            findings.wrong(
                f"client {transaction.request[0]} never asked for what was committed", transaction.commits[0]
            )
            continue
        transfer.transaction_ids.add(transaction_id)
        committed_ns = min(event.received_ns for event in transaction.commits)
        transfer.committed_ns = min(committed_ns, transfer.committed_ns or committed_ns)
        for event in transaction.applied:
            key, change = event.fields["key"], event.fields["change"]
            transfer.versions[key] = event.fields["version"]
            if transfer.account_changes.get(key) != change:
                detail = f"{event.board} changed {key!r} by {change}; that is not what was asked"
                findings.wrong(detail, transfer.client_operation, event)
        if len(transfer.transaction_ids) > 1:
            evidence = [step(transactions[other].commits[0]) for other in sorted(transfer.transaction_ids)]
            detail = f"request {transaction.request[1]} of client {transaction.request[0]} was committed more than once"
            findings.wrong(detail, transfer.client_operation, *evidence)


def _check_transfer_answers(transfers: dict[RequestId, ClientTransfer], findings: Findings) -> None:
    """Treats a transfer answered `ok` as committed, and checks that one with a definite failure was not."""
    for transfer in transfers.values():
        client_operation = transfer.client_operation
        if client_operation.outcome is Outcome.FAIL and transfer.is_committed:
            findings.wrong(
                f"client {client_operation.client} got the answer {client_operation.status} for a committed transfer",
                client_operation,
            )
        elif client_operation.outcome is Outcome.OK and client_operation.finished_ns is not None:
            transfer.committed_ns = min(
                client_operation.finished_ns, transfer.committed_ns or client_operation.finished_ns
            )
    findings.metrics["transfers_answered"] = sum(
        transfer.client_operation.outcome is Outcome.OK for transfer in transfers.values()
    )


# Each account.


def _collect_and_check_accounts(
    run: Run, transfers: dict[RequestId, ClientTransfer], findings: Findings
) -> dict[str, AccountHistory]:
    accounts: dict[str, AccountHistory] = defaultdict(AccountHistory)
    opening_balance: tuple[int, dict[str, Any]] = (initial_balance(run), {"note": "the initial balance"})
    for transfer in transfers.values():
        for key in transfer.account_changes:
            accounts[key].balances[0] = opening_balance
    for event in run.of("commit_applied"):
        fields = event.fields
        account = accounts[fields["key"]]
        account.balances.setdefault(0, opening_balance)
        earlier = account.changes.setdefault(fields["version"], event)
        if earlier is not event:
            detail = f"change {fields['version']} of {fields['key']!r} was made twice: the first is lost"
            findings.wrong(detail, earlier, event)
        account.balances[fields["version"]] = (fields["balance"], step(event))
    min_versions = _min_readable_versions(transfers)
    for read in run.history.operations:
        if read.operation != "balance" or read.outcome is not Outcome.OK:
            continue
        account = accounts[read.key]
        account.balances.setdefault(0, opening_balance)
        balance, version = int(read.result or 0), read.height or 0
        recorded = account.balances.setdefault(version, (balance, operation(read)))
        if recorded[0] != balance:
            detail = f"the balance of {read.key!r} was read as {balance}, but was {recorded[0]} after change {version}"
            findings.wrong(detail, recorded[1], read)
        if read.key in min_versions and min_versions[read.key].highest_until(read.invoked_ns - 1) > version:
            _report_stale_read(read, version, transfers, findings)
        if account.last_read is None or account.last_read.invoked_ns < read.invoked_ns:
            account.last_read = read
    return accounts


def _min_readable_versions(transfers: dict[RequestId, ClientTransfer]) -> dict[str, RunningMaximum]:
    """Returns, for each account, the lowest version that a read may see, given the transfers answered by then."""
    answered_versions: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for transfer in transfers.values():
        if transfer.client_operation.outcome is Outcome.OK and transfer.client_operation.finished_ns is not None:
            for key, version in transfer.versions.items():
                answered_versions[key].append((transfer.client_operation.finished_ns, version))
    return {key: RunningMaximum(changes) for key, changes in answered_versions.items()}


def _report_stale_read(
    read: Operation, version: int, transfers: dict[RequestId, ClientTransfer], findings: Findings
) -> None:
    """Reports the first transfer that this read missed, although it was answered before the read began."""
    for transfer in transfers.values():
        client_operation = transfer.client_operation
        answered_before_read = (
            client_operation.outcome is Outcome.OK
            and client_operation.finished_ns is not None
            and client_operation.finished_ns < read.invoked_ns
        )
        if answered_before_read and transfer.versions.get(read.key, 0) > version:
            findings.wrong(
                f"a read of {read.key!r} missed a transfer that had been answered",
                client_operation,
                read,
                kind=FindingKind.STALE,
            )
            return


def _check_balance_history(
    run: Run, key: str, account: AccountHistory, transfers: dict[RequestId, ClientTransfer], findings: Findings
) -> None:
    """Checks that each balance is the previous one plus the change, and that unreported transfers fill any gaps."""
    unreported_count = unreported_sum = 0
    versions = sorted(account.balances)
    for before, after in pairwise(versions):
        change_event = account.changes.get(after)
        missing_version_count = after - before - (change_event is not None)
        change = (
            account.balances[after][0]
            - account.balances[before][0]
            - (change_event.fields["change"] if change_event else 0)
        )
        if not missing_version_count and change:
            detail = f"the balance of {key!r} moved by {change:+d}, which change {after} does not account for"
            findings.wrong(detail, account.balances[before][1], account.balances[after][1])
            return
        unreported_count += missing_version_count
        unreported_sum += change if missing_version_count else 0
    last_version = versions[-1]
    read = account.last_read
    committed: list[ClientTransfer] = []
    in_doubt: list[ClientTransfer] = []
    for transfer in transfers.values():
        if (
            key not in transfer.account_changes
            or key in transfer.versions
            or transfer.client_operation.outcome is Outcome.FAIL
        ):
            continue
        if (
            read is not None
            and read.height == last_version
            and (transfer.committed_ns or run.ended_ns) < read.invoked_ns
        ):
            committed.append(transfer)
        else:
            in_doubt.append(transfer)
    if (unreported_count, unreported_sum) not in _possible_change_totals(committed, in_doubt, key, unreported_count):
        unreported_text = f"{unreported_count} unreported changes add up to {unreported_sum:+d}"
        candidates_text = f"there are {len(committed)} committed transfers and {len(in_doubt)} in doubt"
        evidence = [transfer.client_operation for transfer in committed[:4]]
        detail = f"the balance of {key!r} cannot be derived: {unreported_text}; {candidates_text}"
        findings.wrong(detail, account.balances[last_version][1], *evidence)


def _possible_change_totals(
    committed: Iterable[ClientTransfer], in_doubt: Iterable[ClientTransfer], key: str, max_count: int
) -> set[tuple[int, int]]:
    """Returns each possible (count, total change) for an account, from all `committed` and any `in_doubt` transfers."""
    changes = [transfer.account_changes[key] for transfer in committed]
    sums = {(len(changes), sum(changes))}
    for transfer in in_doubt:
        sums |= {(count + 1, amount + transfer.account_changes[key]) for count, amount in sums if count < max_count}
    return sums


# All accounts together.


def _check_money_is_conserved(run: Run, findings: Findings) -> None:
    """Checks that the final balances on all boards add up to the opening balances."""
    opening_balance = initial_balance(run)
    total_money = account_count = 0
    evidence = []
    for board in run.boards:
        boot = run.last_boot(board)
        shard_events = [event for event in boot.events if event.kind == "commit_shard"] if boot is not None else []
        if boot is None or not shard_events or run.is_dark_at_end(board):
            findings.open(f"{board} did not report its final balances")
            return
        fields = shard_events[-1].fields
        later_events = [event for event in boot.events if event.sequence > shard_events[-1].sequence]
        if _ends_in_doubt(shard_events[-1], later_events):
            return  # a transfer may be half applied; _check_blocked_shards decides whether that is a violation
        later_changes = [event for event in later_events if event.kind == "commit_applied"]
        total_money += fields["total"] + sum(event.fields["change"] for event in later_changes)
        new_account_count = sum(event.fields["version"] == 1 for event in later_changes)
        total_money += new_account_count * opening_balance
        account_count += fields["accounts"] + new_account_count
        evidence.append(step(shard_events[-1]))
    findings.metrics["accounts"] = account_count
    findings.metrics["money"] = total_money
    if total_money != opening_balance * account_count:
        description = (
            f"{abs(total_money - opening_balance * account_count)} of money was"
            f" {'made' if total_money > opening_balance * account_count else 'lost'}"
        )
        findings.wrong(f"{description}: {account_count} accounts hold {total_money} at the end", *evidence)


def _ends_in_doubt(shard_event: BoardEvent, later_events: Iterable[BoardEvent]) -> bool:
    """Whether the board's events show that it still had prepared transactions at the end."""
    prepared = set()
    for event in later_events:
        transaction_id = (event.fields.get("coordinator"), event.fields.get("number"))
        if event.kind == "commit_prepared":
            prepared.add(transaction_id)
        elif event.kind in ("commit_aborted", "commit_applied"):
            prepared.discard(transaction_id)
    return bool(prepared or shard_event.fields["prepared"])


def _check_blocked_shards(
    run: Run, transactions: dict[TransactionId, TransactionEvents], forgetful_boards: list[str], findings: Findings
) -> None:
    """Measures how long shards were in doubt, and checks that none still is once the bound after the faults is over.

    forgetful_boards: coordinators that can never tell an outcome, since they or their journals are lost.
    """
    blocked_ms: Counter[tuple[str, TransactionId]] = Counter()
    for board, boots in run.boots.items():
        for boot in boots:
            unresolved: dict[TransactionId, BoardEvent] = {}
            for event in boot.events:
                transaction_id = (event.fields.get("coordinator", 0), event.fields.get("number", 0))
                if event.kind == "commit_blocked":
                    unresolved[transaction_id] = event
                elif event.kind == "commit_resolved":
                    unresolved.pop(transaction_id, None)
                    blocked_ms[board, transaction_id] += event.fields["blocked_ms"]
            for transaction_id, event in unresolved.items():
                blocked_ms[board, transaction_id] += event.fields["blocked_ms"] + boot.events[-1].now_ms - event.now_ms
                is_running_at_end = boot is boots[-1] and not run.is_dark_at_end(board)
                if is_running_at_end and run.names.get(transaction_id[0]) not in forgetful_boards:
                    _report_still_in_doubt(run, event, transactions.get(transaction_id, TransactionEvents()), findings)
    findings.metrics["blocked"] = len(blocked_ms)
    findings.metrics["blocked_ms"] = sum(blocked_ms.values())
    findings.metrics["blocked_longest_ms"] = max(blocked_ms.values(), default=0)


def _report_still_in_doubt(run: Run, event: BoardEvent, transaction: TransactionEvents, findings: Findings) -> None:
    since_ns = max(event.received_ns, run.healed_ns)
    if run.option("commit", "non_blocking") and run.lacks_quorum:
        # The log has rightly stopped, so the board need only know an outcome that its own copy of the log holds.
        learned_ns = [
            decision.received_ns
            for decision in transaction.commits + transaction.aborts
            if (decision.kind, decision.board, decision.boot) == ("applied", event.board, event.boot)
        ]
        if not learned_ns:
            return
        since_ns = max(since_ns, min(learned_ns))
    detail = f"{event.board} is still in doubt about transaction {event.fields['number']} at the end"
    if run.finished and run.seen_ns(since_ns, run.ended_ns) >= run.converge_ns:
        findings.wrong(
            f"{detail}, {(run.ended_ns - since_ns) / 1e9:.1f} s after the faults", event, kind=FindingKind.LATE
        )
    elif run.finished and run.is_dark_at_end(run.names.get(event.fields["coordinator"], "")):
        findings.open(f"{detail}, and its coordinator is without power", event)
