"""The checker of atomic commit: a true story of transfers, and each with its own thing gone wrong."""

import pytest
from brownout.checkers import validity
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_commit as commit
from brownout.history.types import Check, Operation, Outcome, Verdict
from brownout_node.core import schema
from history_builder import HistoryBuilder, assert_invalid, assert_valid, event_matcher

SHARD_BY_ACCOUNT = {"ada": "b2", "bob": "b3", "cy": "b2"}


class BankWorld(HistoryBuilder):
    """Three boards: b1 coordinates, b2 and b3 have accounts of 100 each."""

    def __init__(self) -> None:
        super().__init__(3)
        self.accounts: dict[str, tuple[int, int]] = {}  # balance and version
        self.last_number = 0
        self.boot()

    def emit_prepared(self, operation: Operation, number: int, *keys: str) -> None:
        target, amount = (operation.value or "").split(":")
        request_fields = {
            "client": operation.client,
            "request": operation.request,
            "source": operation.key,
            "target": target,
        }
        for key in keys:
            self.emit(
                SHARD_BY_ACCOUNT[key],
                "commit_prepared",
                coordinator=1,
                number=number,
                amount=int(amount),
                **request_fields,
            )

    def apply_change(self, operation: Operation, number: int, key: str, change: int, is_reported: bool = True) -> None:
        balance, version = self.accounts.get(key, (100, 0))
        self.accounts[key] = (balance + change, version + 1)
        fields = {"client": operation.client, "request": operation.request, "key": key, "change": change}
        fields |= {"balance": balance + change, "version": version + 1}
        if is_reported:
            self.emit(SHARD_BY_ACCOUNT[key], "commit_applied", coordinator=1, number=number, **fields)

    def commit_transfer(self, source: str, target: str, amount: int, unreported: tuple[str, ...] = ()) -> Operation:
        """One that is committed and answered; `unreported` accounts change, and the record does not say so."""
        operation = self.invoke_operation("transfer", source, f"{target}:{amount}")
        self.last_number += 1
        self.emit_prepared(operation, self.last_number, source, target)
        self.emit_decided(operation, self.last_number, True)
        self.complete_operation(operation, "ok", None, 0)
        self.apply_change(operation, self.last_number, source, -amount, source not in unreported)
        self.apply_change(operation, self.last_number, target, amount, target not in unreported)
        return operation

    def emit_decided(self, operation: Operation, number: int, commits: bool) -> None:
        request = {"client": operation.client, "request": operation.request}
        self.emit("b1", "commit_decided", number=number, commit=commits, **request)

    def abort_transfer(self, source: str, target: str, amount: int) -> Operation:
        operation = self.invoke_operation("transfer", source, f"{target}:{amount}")
        self.last_number += 1
        self.emit_prepared(operation, self.last_number, source)
        self.emit_decided(operation, self.last_number, False)
        self.emit(SHARD_BY_ACCOUNT[source], "commit_aborted", coordinator=1, number=self.last_number)
        self.complete_operation(operation, "busy", None, 0)
        operation.outcome = Outcome.FAIL
        return operation

    def read_balance(self, key: str, balance: int | None = None, version: int | None = None) -> Operation:
        operation = self.invoke_operation("balance", key)
        actual = self.accounts.get(key, (100, 0))
        self.complete_operation(
            operation, "ok", str(actual[0] if balance is None else balance), actual[1] if version is None else version
        )
        return operation

    def report_totals(self, **totals: int) -> None:
        """All say what they hold, or another sum where a test says so; and the accounts are read."""
        for board in self.boards:
            balances = [value[0] for key, value in self.accounts.items() if SHARD_BY_ACCOUNT[key] == board]
            total = totals.get(board, sum(balances))
            self.emit(board, "commit_shard", total=total, accounts=len(balances), prepared=0)
        self.advance_time(10.0)


def bank_with_transfers() -> BankWorld:
    bank = BankWorld()
    bank.commit_transfer("ada", "bob", 30)
    bank.abort_transfer("bob", "ada", 5)
    bank.commit_transfer("bob", "ada", 10)
    bank.read_balance("ada")
    return bank


def run_checker(bank: HistoryBuilder, **options: int) -> Check:
    history = bank.history()
    history.plan["options"] = {"commit": options} if options else {}
    return commit.check(Run(history))


def assert_valid_after_settling(bank: BankWorld, **totals: int) -> Check:
    bank.report_totals(**totals)
    return assert_valid(run_checker(bank))


def assert_violation(bank: BankWorld, *expected_texts: str, **totals: int) -> Check:
    bank.report_totals(**totals)
    return assert_invalid(run_checker(bank), *expected_texts)


def test_correct_transfers_are_valid_and_counted() -> None:
    bank = bank_with_transfers()
    check = assert_valid_after_settling(bank)
    assert check.metrics["transfers_committed"] == check.metrics["transfers_answered"] == 2
    assert check.metrics["transactions_aborted"] == 1
    assert (check.metrics["accounts"], check.metrics["money"]) == (2, 200)
    assert run_checker(bank, initial=50).verdict is Verdict.INVALID


def test_commit_aborted_by_one_shard_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.emit("b3", "commit_aborted", coordinator=1, number=1)
    assert_violation(bank, "transaction 1 of b1 was committed by", "aborted by b3")


def test_conflicting_coordinator_decisions_are_invalid() -> None:
    bank = bank_with_transfers()
    bank.emit("b1", "commit_decided", number=3, commit=False, client=0, request=0)
    assert_violation(bank, "transaction 3 of b1", "aborted by b1")


def test_log_contradicting_coordinator_is_invalid() -> None:
    bank = bank_with_transfers()
    for height, value, verdict in ((1, "1 commit 2 3", Verdict.VALID), (2, "2 commit 2 3", Verdict.INVALID)):
        command = {"client": schema.FIRST_OWN + 1, "request": height, "operation": schema.CAS, "key": "txn/1/0"}
        outcome = {"value": value, "expected": None, "status": schema.OK, "result": None}
        bank.emit("b2", "applied", height=height, **command, **outcome)
        assert validity.check(Run(bank.history())).verdict is Verdict.VALID
        bank.report_totals()
        assert run_checker(bank).verdict is verdict


def test_half_applied_transfer_is_invalid() -> None:
    bank = BankWorld()
    bank.commit_transfer("ada", "bob", 30, unreported=("bob",))
    bank.accounts["bob"] = (100, 0)
    assert_violation(bank, "of money was lost")


def test_committed_transfer_missing_from_read_is_invalid() -> None:
    bank = BankWorld()
    bank.commit_transfer("ada", "bob", 30, unreported=("bob",))
    bank.read_balance("bob", 100, 0)
    assert_violation(bank, "'bob' cannot be derived")


def test_created_or_lost_money_is_invalid() -> None:
    assert_violation(bank_with_transfers(), "30 of money was made", b3=150)
    assert_violation(bank_with_transfers(), "20 of money was lost", b2=60)


def test_open_transfer_skips_money_total() -> None:
    bank = bank_with_transfers()
    bank.report_totals()
    operation = bank.invoke_operation("transfer", "ada", "bob:7")
    bank.emit_prepared(operation, 9, "ada", "bob")
    bank.apply_change(operation, 9, "ada", -7)
    assert "money" not in run_checker(bank).metrics


def test_transaction_applied_twice_is_invalid() -> None:
    bank = bank_with_transfers()
    operation = bank.operations[0]
    bank.apply_change(operation, 1, "ada", -30)
    assert_violation(bank, "b2 applied transaction 1 of b1 twice")


def test_request_committed_twice_is_invalid() -> None:
    bank = bank_with_transfers()
    operation = bank.operations[0]
    bank.apply_change(operation, 7, "ada", -30)
    bank.apply_change(operation, 7, "bob", 30)
    assert_violation(bank, "request 1 of client 1000 was committed more than once")


def test_unrequested_change_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.alter_events(event_matcher("b2", "commit_applied", number=1), change=-40)
    assert_violation(bank, "changed 'ada' by -40")
    bank = bank_with_transfers()
    bank.alter_events(lambda event: event.fields.get("number") == 1 and "client" in event.fields, client=77)
    assert_violation(bank, "client 77 never asked")


def test_unexplained_balance_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.alter_events(event_matcher("b3", "commit_applied", number=3), balance=140)
    assert_violation(bank, "'bob' moved by +20, which change 2 does not account for")


def test_duplicate_version_is_lost_change() -> None:
    bank = bank_with_transfers()
    bank.accounts["ada"] = (100, 0)
    bank.commit_transfer("ada", "bob", 1)
    assert_violation(bank, "change 1 of 'ada' was made twice")


@pytest.mark.parametrize(("balance", "version"), [(70, 2), (81, 2), (95, 0)])
def test_read_of_wrong_balance_is_invalid(balance: int, version: int) -> None:
    bank = bank_with_transfers()
    bank.read_balance("ada", balance, version)
    assert_violation(bank, "the balance of 'ada' was read as")


def test_stale_read_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.read_balance("ada", 70, 1)
    assert_violation(bank, "missed a transfer that had been answered")


def test_failure_answer_for_committed_transfer_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.operations[0].outcome = Outcome.FAIL
    bank.operations[0].status = "mismatch"
    assert_violation(bank, "got the answer mismatch for a committed transfer")


def test_lost_acknowledged_transfer_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.complete_operation(bank.invoke_operation("transfer", "ada", "bob:3"), "ok", None, 0)
    bank.read_balance("ada")
    assert_violation(bank, "'ada' cannot be derived: 0 unreported changes")


def test_unreported_change_must_match_committed_transfer() -> None:
    for balance, verdict in ((60, Verdict.VALID), (65, Verdict.INVALID)):
        bank = bank_with_transfers()
        bank.commit_transfer("ada", "bob", 20, unreported=("ada",))
        bank.accounts["ada"] = (balance, bank.accounts["ada"][1])
        bank.read_balance("ada")
        bank.report_totals()
        assert run_checker(bank).verdict is verdict


def test_indeterminate_transfer_allows_either_outcome() -> None:
    for balance, version, verdict in ((80, 2, Verdict.VALID), (75, 3, Verdict.VALID), (75, 2, Verdict.INVALID)):
        bank = bank_with_transfers()
        bank.invoke_operation("transfer", "ada", "bob:5").outcome = Outcome.INFO
        bank.advance_time(1.0)
        bank.read_balance("ada", balance, version)
        moved = 5 * (version == 3)
        bank.report_totals(b2=80 - moved, b3=120 + moved)
        assert run_checker(bank).verdict is verdict, (balance, version)


def test_shard_staying_in_doubt_is_invalid() -> None:
    bank = bank_with_transfers()
    bank.emit("b2", "commit_blocked", coordinator=1, number=8, blocked_ms=600)
    assert_violation(bank, "b2 is still in doubt about transaction 8")


@pytest.mark.parametrize(("learner", "verdict"), [("b2", Verdict.INVALID), ("b3", Verdict.VALID)])
def test_stopped_log_excuses_doubt_only_on_a_board_that_lacks_the_outcome(learner: str, verdict: Verdict) -> None:
    bank = bank_with_transfers()
    bank.manifest["no_quorum"] = True
    bank.emit("b2", "commit_blocked", coordinator=1, number=8, blocked_ms=600)
    command = {"client": schema.FIRST_OWN + 1, "request": 1, "operation": schema.CAS, "key": "txn/1/0"}
    bank.emit(learner, "applied", height=1, **command, value="8 abort", expected=None, status=schema.OK, result=None)
    bank.report_totals()
    assert run_checker(bank, non_blocking=1).verdict is verdict


def test_blocked_time_is_summed() -> None:
    bank = bank_with_transfers()
    for number, board, blocked_ms in ((8, "b2", 4000), (8, "b3", 700)):
        bank.emit(board, "commit_blocked", coordinator=1, number=number, blocked_ms=600)
        bank.emit(board, "commit_resolved", coordinator=1, number=number, commit=False, blocked_ms=blocked_ms)
    check = assert_valid_after_settling(bank)
    assert check.metrics["blocked"] == 2
    assert check.metrics["blocked_ms"] == 4700 and check.metrics["blocked_longest_ms"] == 4000
    assert "2 times, 4.70 s in all, 4.00 s at most" in check.detail


def test_lost_journal_makes_verdict_unknown() -> None:
    bank = bank_with_transfers()
    bank.cut_power("f01", "b3", kind="wipe", journal=1)
    bank.emit("b2", "commit_blocked", coordinator=3, number=8, blocked_ms=600)
    bank.report_totals()
    check = run_checker(bank)
    assert check.verdict is Verdict.UNKNOWN and "b3 lost the journal" in check.detail


def test_missing_shard_totals_make_verdict_unknown() -> None:
    bank = bank_with_transfers()
    bank.report_totals()
    bank.drop_events(event_matcher("b3", "commit_shard"))
    assert run_checker(bank).verdict is Verdict.UNKNOWN
