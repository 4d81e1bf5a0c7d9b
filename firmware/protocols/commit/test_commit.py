"""Atomic commit in virtual time: its exact cost, both outcomes, power cuts at any effect, shards that are blocked."""

from typing import Any

import pytest
from brownout_node.core import codec, schema
from brownout_node.core.commit import ACK, BALANCE, DECISION, FORWARD, INQUIRE, PREPARE, TRANSFER, VOTE, parsed
from brownout_node.core.errors import ConfigError
from cluster import CLUSTER_ID, Cluster, Request, WipeableJournal

# What the check says of each promise on the page, in their order, when it is broken.
SAID = (
    "was committed by; cannot be derived; for a committed transfer; was committed more than once; missed "
    "a transfer that had been answered; is still in doubt about transaction"
)

FIRST_JOURNAL_KEY, END_JOURNAL_KEY = 0x21000, 0x22000  # journal keys of this protocol
MESSAGE_KINDS = (PREPARE, VOTE, DECISION, ACK, INQUIRE, FORWARD)


class CountingJournal(WipeableJournal):
    """Counts the appends that hold records of this protocol, and those of the vote."""

    def __init__(self, board: int) -> None:
        super().__init__(board)
        self.commit_appends = 0
        self.vote_appends = 0

    def append(self, records: Any) -> None:
        keys = [key for key, _ in records]
        self.commit_appends += any(FIRST_JOURNAL_KEY <= key < END_JOURNAL_KEY for key in keys)
        self.vote_appends += any(schema.JOURNAL_VOTE <= key < 0x400 or 0x10000 <= key < 0x20000 for key in keys)
        super().append(records)


class BankCluster(Cluster):
    """Boards with accounts. Each request comes from a new client."""

    def __init__(self, count: int = 5, seed: int = 1, *, non_blocking: bool = False, **options: Any) -> None:
        commit_options = {"non_blocking": int(non_blocking), **options.pop("commit", {})}
        self.non_blocking = non_blocking
        protocols = ["vote", "commit"] if non_blocking else ["commit"]
        options.setdefault("journal", CountingJournal)
        super().__init__(seed, count, protocols=protocols, options={"commit": commit_options}, **options)
        self.run(1000)

    def account_on(self, board: int, index: int = 0) -> str:
        """The index-th account of a board."""
        keys = (f"a{number}" for number in range(10_000))
        return [
            key
            for key, _ in zip(
                (candidate for candidate in keys if self.account_owner(candidate) == board),
                range(index + 1),
                strict=False,
            )
        ][-1]

    def account_owner(self, key: str) -> int:
        return int(self.top_protocol(self.running[0]).shard.owner(key))

    def request_transfer(
        self, board: int, source: str, target: str, amount: int, *, retry_of: Request | None = None
    ) -> Request:
        """Ask for one; the request, whose answer comes later."""
        request = retry_of or self.new_request()
        self.deliver_command(board, *request, TRANSFER, source, f"{target}:{amount}")
        return request

    def wait_for_status(self, request: Request, timeout_ms: int = 3000) -> int:
        return self.wait_for_reply(request, timeout_ms).status

    def read_balance(self, key: str, board: int = 1) -> tuple[int, str | None, int]:
        reply = self.wait_for_reply(self.submit(board, BALANCE, key), 3000)
        return reply.status, reply.value, reply.height

    def is_settled(self) -> bool:
        return all(
            not self.top_protocol(board).shard.prepared and not self.top_protocol(board).active
            for board in self.running
        )

    def money_and_account_totals(self) -> tuple[int, int]:
        shard_totals = [self.top_protocol(board).shard.total() for board in self.running]
        return sum(shard_total[0] for shard_total in shard_totals), sum(shard_total[1] for shard_total in shard_totals)


IN_BOTH_MODES = pytest.mark.parametrize("non_blocking", [False, True], ids=["two-phase", "non-blocking"])


@IN_BOTH_MODES
def test_numbers_grow_beyond_the_range_of_a_boot(non_blocking: bool) -> None:
    bank = BankCluster(3, non_blocking=non_blocking)
    source, target = bank.account_on(2), bank.account_on(3)
    bank.top_protocol(1).numbers._last += 3 * 2**24 - 4  # as after fifty million transactions in one boot
    for _ in range(3):
        for _ in range(4):
            assert bank.wait_for_status(bank.request_transfer(1, source, target, 1)) == schema.OK
            bank.require_eventually(bank.is_settled, 3000)
        bank.reboot(1)
        bank.run(1000)
    numbers = [event.fields["number"] for event in bank.find_events("commit_prepared") if event.board == 2]
    assert len(numbers) == 12 and numbers == sorted(set(numbers))


def test_full_log_store_starves_no_slot() -> None:
    bank = BankCluster(3, non_blocking=True, store_keys=16)
    statuses = [bank.wait_for_status(bank.submit(1, schema.PUT, f"k{number}", "v")) for number in range(17)]
    assert statuses[-1] == schema.FULL
    assert bank.wait_for_status(bank.request_transfer(1, bank.account_on(2), bank.account_on(3), 5)) == schema.OK
    bank.require_eventually(bank.is_settled, 3000)


def test_two_phase_transfer_has_documented_cost() -> None:
    """Coordinator 1, shards 2 and 3: 8 messages; answered after 2 delays, done after 3, forgotten after 4; 5 writes."""
    bank = BankCluster()
    source, target = bank.account_on(2), bank.account_on(3)
    start_ms = bank.now_ms
    appends_before = {board: state.journal.commit_appends for board, state in bank.boards.items()}
    bank.sent.clear()
    request = bank.request_transfer(1, source, target, 30)
    assert bank.wait_for_status(request) == schema.OK
    assert bank.replies_to(request)[0].time_ms - start_ms == 2
    assert bank.run_until(lambda: len(bank.find_events("commit_applied")) == 2, 100)
    assert bank.now_ms - start_ms == 3
    assert bank.run_until(lambda: not bank.top_protocol(1).active, 100)
    assert bank.now_ms - start_ms == 4
    bank.run(2000)
    counts = {kind: sum(sent.kind == kind for sent in bank.sent) for kind in MESSAGE_KINDS}
    assert counts == {PREPARE: 2, VOTE: 2, DECISION: 2, ACK: 2, INQUIRE: 0, FORWARD: 0}
    appends = {board: state.journal.commit_appends - appends_before[board] for board, state in bank.boards.items()}
    assert appends == {1: 1, 2: 2, 3: 2, 4: 0, 5: 0}
    assert bank.read_balance(source) == (schema.OK, "70", 1)
    assert bank.read_balance(target) == (schema.OK, "130", 1)


def test_non_blocking_transfer_has_documented_cost() -> None:
    """The decision takes 3 more delays (2 where the coordinator proposes), and no write of the coordinator's own."""
    delays = set()
    bank = BankCluster(non_blocking=True)
    for index in range(10):
        source, target = bank.account_on(2, index), bank.account_on(3, index)
        start_ms = bank.now_ms
        appends_before = {
            board: (state.journal.commit_appends, state.journal.vote_appends) for board, state in bank.boards.items()
        }
        bank.sent.clear()
        proposal_count = len(bank.find_events("proposed"))
        request = bank.request_transfer(1, source, target, 30)
        assert bank.wait_for_status(request) == schema.OK
        delay = bank.replies_to(request)[0].time_ms - start_ms
        proposer = bank.find_events("proposed")[proposal_count].board
        assert delay == (4 if proposer == 1 else 5)
        delays.add(delay)
        assert bank.run_until(lambda: not bank.top_protocol(1).active, 100)
        assert bank.now_ms - start_ms == delay + 2
        bank.run(700)
        applied = [event.time_ms - start_ms for event in bank.find_events("commit_applied")[-2:]]
        assert max(applied) <= delay + 1
        counts = {kind: sum(sent.kind == kind for sent in bank.sent) for kind in MESSAGE_KINDS}
        assert counts == {PREPARE: 2, VOTE: 2, DECISION: 2, ACK: 2, INQUIRE: 0, FORWARD: 0}
        for board, (commit_appends, vote_appends) in appends_before.items():
            journal = bank.boards[board].journal
            assert journal.commit_appends - commit_appends == (2 if board in (2, 3) else 0), board
            assert journal.vote_appends - vote_appends == 2, board
        assert not [sent for sent in bank.sent if sent.kind == schema.REPLY and sent.to >= schema.FIRST_OWN]
    assert delays == {4, 5}


@IN_BOTH_MODES
def test_single_shard_transfer_costs_one_write(non_blocking: bool) -> None:
    bank = BankCluster(non_blocking=non_blocking)
    source, target = bank.account_on(4), bank.account_on(4, 1)
    for coordinator, message_count in ((4, 0), (1, 1)):
        appends_before = bank.boards[4].journal.commit_appends
        bank.sent.clear()
        request = bank.request_transfer(coordinator, source, target, 10)
        assert bank.wait_for_status(request) == schema.OK
        assert bank.boards[4].journal.commit_appends - appends_before == 1
        assert sum(sent.kind in MESSAGE_KINDS for sent in bank.sent) == message_count
    assert bank.read_balance(source)[1:] == ("80", 2)


@IN_BOTH_MODES
def test_overdraft_is_rejected_permanently(non_blocking: bool) -> None:
    bank = BankCluster(non_blocking=non_blocking)
    source, target = bank.account_on(2), bank.account_on(3)
    request = bank.request_transfer(1, source, target, 101)
    assert bank.wait_for_status(request) == schema.MISMATCH
    assert bank.wait_for_status(bank.request_transfer(1, target, source, 50)) == schema.OK
    assert bank.run_until(bank.is_settled, 1000)
    bank.request_transfer(4, source, target, 101, retry_of=request)
    bank.run(500)
    assert [reply.status for reply in bank.replies_to(request)] == [schema.MISMATCH] * 2
    assert bank.money_and_account_totals() == (200, 2)
    same_shard_account = bank.account_on(2, 1)
    request = bank.request_transfer(2, source, same_shard_account, 1000)
    assert bank.wait_for_status(request) == schema.MISMATCH


@IN_BOTH_MODES
def test_retried_transfer_is_applied_once(non_blocking: bool) -> None:
    bank = BankCluster(non_blocking=non_blocking)
    source, target = bank.account_on(2), bank.account_on(3)
    request = bank.request_transfer(1, source, target, 10)
    bank.request_transfer(4, source, target, 10, retry_of=request)  # at the same time
    bank.request_transfer(1, source, target, 10, retry_of=request)
    bank.run(500)
    for board in (1, 2, 3, 5):
        bank.request_transfer(board, source, target, 10, retry_of=request)
        bank.run(300)
    for board in (2, 3):
        bank.reboot(board)
    bank.run(500)
    bank.request_transfer(5, source, target, 10, retry_of=request)
    bank.run(500)
    statuses = [reply.status for reply in bank.replies_to(request)]
    assert statuses.count(schema.OK) >= 5 and set(statuses) <= {schema.OK, schema.BUSY}
    assert bank.read_balance(source) == (schema.OK, "90", 1)
    assert bank.read_balance(target) == (schema.OK, "110", 1)


@pytest.mark.parametrize(
    "value", [None, "", "b", "b:", ":5", "b:0", "b:-1", "b:+1", "b: 1", "b:1.5", "b:1234567890", "x" * 33 + ":1"]
)
def test_malformed_transfer_is_refused(value: str | None) -> None:
    assert parsed(value) is None
    bank = BankCluster(3)
    assert bank.wait_for_status(bank.submit(1, TRANSFER, "a", value)) == schema.REFUSED


def test_target_may_contain_colon_and_must_differ() -> None:
    assert parsed("b:c:5") == ("b:c", 5)
    bank = BankCluster(3)
    assert bank.wait_for_status(bank.submit(1, TRANSFER, "b:c", "b:c:5")) == schema.REFUSED


def test_non_blocking_needs_vote_and_log_capacity() -> None:
    with pytest.raises(ConfigError, match="vote has to stand before commit"):
        Cluster(1, 3, protocols=["commit"], options={"commit": {"non_blocking": 1}})
    with pytest.raises(ConfigError, match="the log has room for 5"):
        Cluster(1, 12, protocols=["vote", "commit"], options={"commit": {"non_blocking": 1, "slots": 6}})


# What becomes of a transaction whose boards lose their power or their links.


def prepare_then_cut_coordinator(bank: BankCluster) -> Request:
    """Shards 2 and 3 are prepared, and their coordinator, 1, loses power before it tells them anything."""
    bank.drop = lambda sent, target: sent.kind == VOTE
    request = bank.request_transfer(1, bank.account_on(2), bank.account_on(3), 30)
    assert bank.run_until(lambda: len(bank.find_events("commit_prepared")) == 2, 100)
    bank.power_off(1)
    bank.drop = None
    return request


def test_shard_blocks_while_coordinator_is_off() -> None:
    bank = BankCluster()
    prepare_then_cut_coordinator(bank)
    bank.run(5000)
    assert bank.read_balance(bank.account_on(2), 4)[0] == schema.BUSY
    assert bank.wait_for_status(bank.request_transfer(4, bank.account_on(2), bank.account_on(5), 1)) == schema.BUSY
    assert len(bank.find_events("commit_blocked")) == 2 and not bank.find_events("commit_resolved")
    bank.power_on(1)
    assert bank.run_until(bank.is_settled, 1000)
    resolved = [event.fields["blocked_ms"] for event in bank.find_events("commit_resolved", commit=False)]
    assert len(resolved) == 2 and all(5000 <= blocked_ms < 5300 for blocked_ms in resolved)
    assert bank.read_balance(bank.account_on(2)) == (schema.OK, "100", 0)


def test_log_unblocks_shard_without_coordinator() -> None:
    bank = BankCluster(non_blocking=True)
    prepare_then_cut_coordinator(bank)
    bank.run(5000)
    assert bank.is_settled()
    resolved = [event.fields["blocked_ms"] for event in bank.find_events("commit_resolved", commit=False)]
    assert resolved and all(800 <= blocked_ms < 1000 for blocked_ms in resolved)
    assert bank.read_balance(bank.account_on(2), 4) == (schema.OK, "100", 0)
    bank.power_on(1)
    bank.run(1000)
    # in the same slot
    assert bank.wait_for_status(bank.request_transfer(1, bank.account_on(2), bank.account_on(3), 30)) == schema.OK
    assert bank.run_until(bank.is_settled, 1000)
    assert bank.money_and_account_totals() == (200, 2)


def test_shards_stay_blocked_without_majority() -> None:
    bank = BankCluster(non_blocking=True)
    prepare_then_cut_coordinator(bank)
    bank.power_off(4)
    bank.power_off(5)
    bank.run(5000)
    assert len(bank.top_protocol(2).shard.prepared) == len(bank.top_protocol(3).shard.prepared) == 1
    bank.power_on(4)
    assert bank.run_until(bank.is_settled, 3000)


@pytest.mark.parametrize("commits", [True, False])
def test_first_proposal_to_log_decides_outcome(commits: bool) -> None:
    """Both shards are prepared and both votes are in; the log takes the coordinator's word, or a shard's."""
    bank = BankCluster(non_blocking=True)
    source, target = bank.account_on(2), bank.account_on(3)
    decisions = bank.top_protocol(1).log
    if not commits:
        bank.drop = lambda sent, to: 1 in (sent.source, to) and sent.kind not in MESSAGE_KINDS
    request = bank.request_transfer(1, source, target, 30)
    bank.run(3000)
    bank.drop = None
    assert bank.wait_for_status(request) == (schema.OK if commits else schema.BUSY)
    assert bank.run_until(bank.is_settled, 3000)
    assert decisions.look(1, 0)[1] == ([2, 3] if commits else None)
    assert {event.fields["commit"] for event in bank.find_events("commit_decided")} == {commits}
    assert bank.money_and_account_totals()[0] in (200, 0)


def test_waiting_coordinator_learns_abort_from_log() -> None:
    bank = BankCluster(non_blocking=True, commit={"vote_timeout_ms": 5000, "doubt_timeout_ms": 100})
    bank.drop = lambda sent, target: sent.kind == VOTE and sent.source == 3
    request = bank.request_transfer(1, bank.account_on(2), bank.account_on(3), 30)
    assert bank.wait_for_status(request, 300) == schema.BUSY
    assert bank.run_until(bank.is_settled, 100)


def test_late_prepare_after_abort_is_resolved() -> None:
    """A request to prepare comes late, when the log has decided: it will not grow again for that transaction."""
    bank = BankCluster(non_blocking=True, commit={"vote_timeout_ms": 5000, "doubt_timeout_ms": 100})
    bank.drop = lambda sent, target: sent.kind == PREPARE and target == 3
    request = bank.request_transfer(1, bank.account_on(2), bank.account_on(3), 30)
    late_prepare = next(sent for sent in bank.sent if sent.kind == PREPARE and sent.to == 3)
    assert bank.wait_for_status(request, 400) == schema.BUSY
    assert bank.run_until(bank.is_settled, 100)
    bank.run(5000)
    bank.redeliver(late_prepare, 3)
    assert bank.top_protocol(3).shard.prepared
    assert bank.run_until(bank.is_settled, 200)
    assert bank.read_balance(bank.account_on(3)) == (schema.OK, "100", 0)


@pytest.mark.repeats(keep=5)
@pytest.mark.rest
@IN_BOTH_MODES
@pytest.mark.parametrize("board", [1, 2, 3])
def test_transfer_is_atomic_under_power_cuts(board: int, non_blocking: bool) -> None:
    """One board after the other loses power before its n-th effect; whatever was answered is so, and money stays."""
    outcomes = set()
    for effect_count in range(14):
        bank = BankCluster(non_blocking=non_blocking, seed=effect_count + 1)
        source, target = bank.account_on(2), bank.account_on(3)
        bank.power_off_after_effects(board, effect_count)
        request = bank.request_transfer(1, source, target, 30)
        bank.run(1500)
        bank.boards[board].effects_until_cut = -1
        bank.power_on(board)
        bank.run(3000)
        assert bank.is_settled(), f"cut of {board} before effect {effect_count}"
        source_balance = bank.read_balance(source, 4)[1]
        assert (source_balance, bank.read_balance(target, 4)[1]) in {("70", "130"), ("100", "100")}, effect_count
        for reply in bank.replies_to(request):
            assert reply.status == (schema.OK if source_balance == "70" else schema.BUSY)
        outcomes.add(source_balance)
        bank.request_transfer(5, source, target, 30, retry_of=request)  # the client asks somebody else
        assert bank.run_until(lambda bank=bank: bank.is_settled(), 2000)
        bank.run(600)
        assert bank.read_balance(source, 4)[1] == "70"
    assert outcomes == {"70", "100"}


@pytest.mark.rest
@IN_BOTH_MODES
@pytest.mark.parametrize("seed", [1, 2])
def test_money_is_conserved_under_random_faults(seed: int, non_blocking: bool) -> None:
    noise = {"latency_ms": (1, 30), "loss_percent": 10, "duplicate_percent": 10, "late_percent": 5}
    bank = BankCluster(seed=seed, non_blocking=non_blocking, **noise)
    keys = [bank.account_on(board, index) for board in (1, 2, 3, 4, 5) for index in (0, 1)]

    def request_random_transfer() -> None:
        if bank.now_ms < 9000:
            source, target = bank.random.sample(keys, 2)
            amount = bank.random.randint(1, 40)
            request = bank.request_transfer(bank.random.randint(1, 5), source, target, amount)
            bank.call_at(bank.now_ms + 150, retry_transfer, source, target, amount, request)
            bank.call_at(bank.now_ms + 30, request_random_transfer)

    def retry_transfer(source: str, target: str, amount: int, request: Request) -> None:
        bank.request_transfer(bank.random.randint(1, 5), source, target, amount, retry_of=request)

    request_random_transfer()
    bank.run_random_faults(8000)
    bank.clear_faults()
    bank.run(6000)
    assert bank.is_settled()
    money, account_count = bank.money_and_account_totals()
    assert money == 100 * account_count
    assert len(bank.find_events("commit_applied")) > 10
    for board in bank.running:
        unused_accounts = [bank.account_on(shard, 20 + board) for shard in (1, 3)]
        assert bank.wait_for_status(bank.request_transfer(board, *unused_accounts, 5)) == schema.OK
    assert bank.run_until(bank.is_settled, 1000)
    for board in bank.running:
        for key, (_slot, balance, version) in bank.top_protocol(board).shard.accounts.items():
            changes = {event.fields["version"]: event.fields for event in bank.find_events("commit_applied", key=key)}
            assert len(changes) == len(bank.find_events("commit_applied", key=key)), "a change was made twice"
            assert max(changes, default=0) <= version and (
                version not in changes or changes[version]["balance"] == balance
            )


# Who is told `busy` may take it that no money moved, whatever the network repeats.


@pytest.mark.bug("commit-repeated-forward")
def test_duplicate_forward_after_busy_is_ignored() -> None:
    bank = BankCluster()
    source, target, other = bank.account_on(4), bank.account_on(4, 1), bank.account_on(3)
    bank.drop = lambda sent, to: sent.kind == DECISION and to == 4
    # board 4 holds the account until it hears
    assert bank.wait_for_status(bank.request_transfer(2, source, other, 1)) == schema.OK
    request = bank.request_transfer(1, source, target, 10)
    sequence = bank.node(1)._sequence
    assert bank.wait_for_status(request) == schema.BUSY
    (sent,) = [sent for sent in bank.sent if sent.kind == FORWARD]
    bank.drop = None
    assert bank.run_until(bank.is_settled, 5000)
    bank.reboot(4)
    bank.receive(1, 4, codec.encode_message(CLUSTER_ID, 1, sent.boot, sequence, FORWARD, sent.fields))
    bank.run(100)
    assert bank.read_balance(source)[:2] == (schema.OK, "99")
    assert bank.wait_for_status(bank.request_transfer(1, source, target, 10)) == schema.OK  # asked anew, it is done


# A transfer moves money once, however late a message of it comes again.


@pytest.mark.bug("committed-and-prepared-again")
def test_late_prepare_after_commit_changes_nothing() -> None:
    bank = BankCluster(non_blocking=True)
    source, target = bank.account_on(2), bank.account_on(3)
    request = bank.request_transfer(1, source, target, 30)
    assert bank.wait_for_status(request) == schema.OK
    assert bank.run_until(bank.is_settled, 3000)
    (late_prepare,) = [sent for sent in bank.sent if sent.kind == PREPARE and sent.to == 3]
    bank.redeliver(late_prepare, 3)
    bank.run(5000)
    assert [bank.read_balance(key)[:2] for key in (source, target)] == [(schema.OK, "70"), (schema.OK, "130")]


@pytest.mark.parametrize("non_blocking", [False, True])
@pytest.mark.parametrize("newer_client_count", [0, 32], ids=["kept", "evicted"])
def test_late_commit_does_not_let_a_later_request_pay_twice(non_blocking, newer_client_count):
    bank = BankCluster(non_blocking=non_blocking)
    locked, payer, payee, other = (bank.account_on(2, index) for index in range(4))
    bank.drop = lambda sent, target: target == 2 and sent.kind != PREPARE
    assert (
        bank.wait_for_status(bank.request_transfer(1, locked, bank.account_on(3), 1, retry_of=(5000, 1))) == schema.OK
    )
    assert bank.wait_for_status(bank.request_transfer(2, payer, payee, 10, retry_of=(5000, 2))) == schema.OK
    for client in range(5001, 5001 + newer_client_count):
        assert bank.wait_for_status(bank.request_transfer(2, other, payee, 1, retry_of=(client, 1))) == schema.OK
    bank.drop = None
    bank.run(1500)
    assert bank.is_settled()
    balance = bank.read_balance(payer)
    bank.request_transfer(4, payer, payee, 10, retry_of=(5000, 2))
    bank.run(500)
    assert bank.read_balance(payer) == balance
