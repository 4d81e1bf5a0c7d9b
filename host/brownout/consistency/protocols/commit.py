"""`commit`: accounts between which a transfer moves its amount at one instant, or not at all."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator
from hashlib import sha256
from itertools import count, islice

from ...history.types import Operation, Outcome
from .model import NEVER_NS, Circumstances, Cluster, Needs, ProtocolModel, Report, went_to_one_board
from .steps import (
    LONGEST_KEYS,
    MAX_AMOUNT,
    MAX_KEY_BYTES,
    SPARSE_AMOUNT,
    Examiner,
    Script,
    Step,
    has_status,
    is_answered,
    own_key,
    pick_filling_board,
    pick_limit_board,
    sample,
    send_malformed,
)
from .values import Tally, describe_range, parse_amount, parse_integer

MAX_ACCOUNTS = 64  # per board
MAX_PREPARED = 16
MAX_SESSIONS = 32
MAX_RECENT_TRANSFERS = 64
CONCURRENT_PAYERS = 5
EXAMINED_AMOUNT = 17
START_UP_RESENDS = 16  # in non-blocking mode a board first prepares the log, which may take this many times `resend_ms`


def parse_transfer(operation: Operation) -> tuple[str, int] | None:
    """Returns (receiving account, amount); None if this is no transfer that a board may make."""
    target, _, amount_text = (operation.value or "").rpartition(":")
    amount = parse_amount(amount_text)
    is_valid = operation.operation == "transfer" and 0 < len(target.encode()) <= MAX_KEY_BYTES
    return (target, amount) if is_valid and target != operation.key and amount is not None and amount > 0 else None


def _accounts_of(operation: Operation) -> set[str]:
    transfer = parse_transfer(operation)
    return {operation.key} if transfer is None else {operation.key, transfer[0]}


class CommitModel(ProtocolModel):
    name = "commit"
    operations = ("transfer", "balance")
    served_statuses = {"transfer": ("ok", "mismatch")}
    passes_requests_on = True

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self._options = cluster.options["commit"]
        self._accounts: dict[str, Tally] = defaultdict(lambda: Tally(self._options["initial"]))
        self._recent_transfers: deque[tuple[int, Operation]] = deque(maxlen=MAX_RECENT_TRANSFERS)  # with their ends
        self._first_request_ns: int | None = None
        # account -> board -> when the last transfer ended that it took part in, since which it may hold a lock there
        self._lock_holders: dict[str, dict[str, int]] = defaultdict(dict)

    def begin(self, operation: Operation) -> None:
        if self._first_request_ns is None:
            self._first_request_ns = operation.invoked_ns
        if transfer := parse_transfer(operation):
            self._accounts[operation.key].begin_change(operation, -transfer[1])
            self._accounts[transfer[0]].begin_change(operation, transfer[1])

    def end(self, operation: Operation) -> None:
        transfer = parse_transfer(operation)
        if self.is_served(operation):
            self._judge_result(operation, transfer)
            holders = self._lock_holders[operation.key]  # the account was free when this request came
            self._lock_holders[operation.key] = {
                board: at_ns for board, at_ns in holders.items() if at_ns >= operation.invoked_ns
            }
        if transfer is not None:
            for key in (operation.key, transfer[0]):
                self._accounts[key].end_change(operation, self.now_ns, self.horizon_ns)
                ended_ns = self.now_ns if operation.finished_ns and went_to_one_board(operation) else NEVER_NS
                for board in self._boards_of(operation):
                    self._lock_holders[key][board] = max(ended_ns, self._lock_holders[key].get(board, 0))
            self._recent_transfers.append((self.now_ns, operation))

    def _judge_result(self, operation: Operation, transfer: tuple[str, int] | None) -> None:
        account = self._accounts[operation.key]
        lowest, highest = account.bounds(operation)
        holding = f"the transfers leave {describe_range(lowest, highest)} in it"
        if operation.operation == "balance":
            balance = parse_integer(operation.result)
            if balance is None or balance < 0 or not account.can_be(balance, operation):
                self.wrong(operation, f"{operation.result!r}; {holding}")
        elif transfer is None:
            self.wrong(operation, f"{operation.status}, although {operation.value!r} is no transfer")
        elif highest < transfer[1] if operation.outcome is Outcome.OK else lowest >= transfer[1]:
            self.wrong(operation, f"{operation.status} for an amount of {transfer[1]}; {holding}")

    def is_queued(self, operation: Operation) -> bool:
        return False  # `busy` means a lock here

    def find_needs(self, operation: Operation) -> Needs | None:
        """A board that has lost its journal has lost its accounts, and may block others for good."""
        shards = tuple(self._shard_of(account) for account in sorted(_accounts_of(operation)))
        return None if self.journal_lost_ns else Needs(1 / 2 if self._options["non_blocking"] else 0.0, shards)

    def _shard_of(self, account: str) -> str:
        """The board that keeps this account."""
        boards = sorted(self.cluster.numbers, key=self.cluster.numbers.__getitem__)
        return boards[int.from_bytes(sha256(account.encode()).digest()[:4], "big") % len(boards)]

    def can_refuse(self, operation: Operation) -> bool:
        is_transfer = operation.operation == "transfer"
        if operation.status == "refused":
            return bool(self.journal_lost_ns) or (is_transfer and parse_transfer(operation) is None)
        if operation.status == "expired":
            return is_transfer and self.client_count > MAX_SESSIONS
        if operation.status == "full":  # a shard whose flash has failed is silent, so only its own clients hear this
            return is_transfer and len(self._accounts) > MAX_ACCOUNTS
        return operation.status == "busy" and self._may_be_busy(operation)

    def _boards_of(self, operation: Operation) -> set[str]:
        """The boards that took part in it."""
        return {operation.board, *operation.tried, *map(self._shard_of, _accounts_of(operation))}

    def _may_wait_for_fault(self, operation: Operation) -> bool:
        """A read waits only for the lock on its account. A coordinator's slots can be held up by any board."""
        if operation.operation == "transfer" or self._options["non_blocking"]:
            return self.was_disturbed(operation)
        boards = {*self._boards_of(operation), *self._lock_holders[operation.key]}
        return self.circumstances.were_touched(boards, operation.invoked_ns, self.now_ns)

    def _may_be_busy(self, operation: Operation) -> bool:
        """Whether another transfer may have held one of its accounts or its coordinator's slots, or votes were late."""
        if self.journal_lost_ns or self.cluster.has_repeats or self._may_wait_for_fault(operation):
            return True
        if self.now_ns - operation.invoked_ns >= self._options["vote_timeout_ms"] * 900_000:
            return True
        start_up_ns = START_UP_RESENDS * self.cluster.settings["resend_ms"] * 1_000_000
        if self._options["non_blocking"] and operation.invoked_ns <= (self._first_request_ns or 0) + start_up_ns:
            return True
        # Shards learn the outcome after the client does, at the latest when they ask for it.
        since_ns = operation.invoked_ns - (self._options["vote_timeout_ms"] + self._options["doubt_timeout_ms"]) * 10**6
        others = [other for ended_ns, other in self._recent_transfers if ended_ns >= since_ns]
        others += [other for other in self.pending.values() if other is not operation and parse_transfer(other)]
        accounts = _accounts_of(operation)
        if len(others) >= MAX_PREPARED or any(accounts & _accounts_of(other) for other in others):
            return True
        coordinated_count = sum(other.board == operation.board for other in others)
        return operation.operation == "transfer" and coordinated_count >= self._options["slots"]

    def examine(self, examiner: Examiner) -> None:
        if self.cluster.lost_boards:  # their accounts are gone, and their open transfers block others for good
            return
        keys = sample(examiner, sorted(self._accounts))
        has_room = len(self._accounts) + 3 * len(self.cluster.boards) <= MAX_ACCOUNTS
        boards = sample(examiner, self.cluster.boards)
        examiner.run(self._read_and_transfer(board, keys, has_room, bool(examiner.wiped_boards)) for board in boards)
        send_malformed(examiner, boards[0], "transfer", "account:1x")
        if len(self._accounts) + 3 * len(self.cluster.boards) + 3 <= MAX_ACCOUNTS and not examiner.wiped_boards:
            examiner.run(map(self._reach_limits, pick_limit_board(examiner, boards)))
        for board in [] if examiner.wiped_boards else pick_filling_board(examiner, self.cluster.boards):
            if examiner.seed % 2:
                accounts = list(islice(self._iter_accounts_beside(own_key(board)), MAX_ACCOUNTS + CONCURRENT_PAYERS))
                payers = range(CONCURRENT_PAYERS)
                examiner.run(self._pay_into(payer, accounts[payer::CONCURRENT_PAYERS]) for payer in payers)
            else:
                examiner.run([self._fill_shard(board)])

    def _pay_into(self, payer: int, accounts: list[str]) -> Script:
        """Several of these open more accounts than a board keeps. Some are then prepared while the last room goes."""
        board, source = self.cluster.boards[payer % len(self.cluster.boards)], own_key(f"payer-{payer}")
        for target in accounts:
            accepts = has_status("ok", "mismatch", "full")
            yield Step(board, "transfer", source, f"{target}:1", accepts=accepts, spreads=True)

    def _fill_shard(self, board: str) -> Script:
        """Opens more accounts than a board keeps, and for more clients. The first transfer must not count again."""
        source, accepts = own_key(board), has_status("ok", "mismatch", "full")
        accounts = list(islice(self._iter_accounts_beside(source), MAX_ACCOUNTS + 1))
        # Only a transfer that is carried out takes a session, so one between the first two accounts comes last.
        pairs = [*zip(accounts[1::2], accounts[2::2], strict=True), *[(accounts[1], accounts[2])] * (MAX_SESSIONS // 2)]
        transfers = []
        for key, target in pairs:
            step = Step(board, "transfer", key, f"{target}:1", accepts=accepts, spreads=True, is_from_new_client=True)
            transfers.append((yield step))
        first = transfers[0] if transfers[0].outcome is Outcome.OK else None
        yield Step(board, "balance", accounts[1], spreads=True, follows_copy_of=first)

    def _reach_limits(self, board: str) -> Script:
        """Asks for the largest amounts. Then it gathers all that three accounts have, and moves that at once."""
        (source, target), accepts = LONGEST_KEYS, has_status("ok", "mismatch")
        initial = max(1, self._options["initial"])
        transfers = (
            (source, target, MAX_AMOUNT),
            (source, target, SPARSE_AMOUNT),
            (source, target, initial),
            (own_key("payer"), target, initial),
            (target, source, 3 * initial),
        )
        for payer, payee, amount in transfers:
            yield Step(board, "transfer", payer, f"{payee}:{min(MAX_AMOUNT, amount)}", accepts=accepts, spreads=True)
        for key in LONGEST_KEYS:
            yield Step(board, "balance", key, spreads=True)

    def _read_and_transfer(self, board: str, keys: list[str], has_room: bool, has_lost_accounts: bool) -> Script:
        """A board that has lost its journal has lost its accounts, and may block others for good."""
        statuses = ("ok", "mismatch") if has_room else ("ok", "mismatch", "full")
        accepts = is_answered if has_lost_accounts else has_status(*statuses)
        source, target, initial = own_key(board), f"{own_key(board)}-to", self._options["initial"]
        for key in keys:
            yield Step(board, "balance", key, accepts=accepts, spreads=True)
        for amount in (min(EXAMINED_AMOUNT, max(1, initial)), min(initial + 1, 10**9 - 1)):
            yield Step(board, "transfer", source, f"{target}:{amount}", accepts=accepts, spreads=True)
        neighbour = next(self._iter_accounts_beside(source))
        yield Step(board, "transfer", source, f"{neighbour}:1", accepts=accepts, spreads=True)
        for key in (source, target, neighbour):
            yield Step(board, "balance", key, accepts=accepts)

    def _iter_accounts_beside(self, key: str) -> Iterator[str]:
        """Other accounts on the same board, which makes a transfer between two of them alone."""
        shard = self._shard_of(key)
        return (other for number in count() if self._shard_of(other := f"{key[:24]}+{number}") == shard)
