"""The journal: old or new state after a cut at any byte, damage never taken for a state, and what an append costs."""

from __future__ import annotations

import random

import pytest
from brownout_node.core import codec, schema
from brownout_node.core.errors import JournalError
from brownout_node.storage.journal import Journal, format_genesis
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule
from nor import FlashPowerCutError, NorFlash
from thoroughness import quick_or_long

GENESIS = codec.pack("uu", (7, 3))
JournalState = dict[int, bytes]
Records = list[tuple[int, bytes | None]]


def journal_state(journal: Journal) -> JournalState:
    return {key: journal.get(key) for key in journal.keys(0, 2**28)}


def open_journal(device: NorFlash) -> Journal:
    journal = Journal(device)
    journal.open()
    return journal


def formatted_flash(block_count: int = 8, block_bytes: int = 512) -> NorFlash:
    device = NorFlash(block_count, block_bytes)
    format_genesis(device, 7, 3)
    return device


def state_after_append(state: JournalState, records: Records) -> JournalState:
    changed = dict(state)
    for key, value in records:
        if value is None:
            changed.pop(key, None)
        else:
            changed[key] = value
    return changed


def random_appends(append_count: int, *, max_value_bytes: int, key_count: int, seed: int) -> list[Records]:
    """Appends of one to three records, one in twelve of which forgets."""
    rng = random.Random(seed)
    return [
        [
            (key, None if rng.random() < 0.08 else rng.randbytes(rng.randrange(max_value_bytes)))
            for key in rng.sample(range(2, 2 + key_count), rng.choice([1, 1, 2, 3]))
        ]
        for _ in range(append_count)
    ]


def clone_flash(device: NorFlash, *, cut_at: int | None = None, seed: int = 0) -> NorFlash:
    clone = NorFlash(device.blocks, device.block_bytes, bytes(device.cells), seed=seed)
    clone.cut_at = cut_at
    return clone


# A cut at any byte.


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize(
    ("block_count", "block_bytes", "append_count", "max_value_bytes", "key_count"),
    [(6, 512, quick_or_long(25, 70), 40, 12), (8, 1024, quick_or_long(10, 40), 380, 4)],
    ids=["short records, few blocks", "records over pages and blocks"],
)
def test_power_cut_leaves_old_or_new_state(
    block_count: int, block_bytes: int, append_count: int, max_value_bytes: int, key_count: int
) -> None:
    device = formatted_flash(block_count, block_bytes)
    state: JournalState = {1: GENESIS}
    old_state_count = new_state_count = 0
    for step, records in enumerate(
        random_appends(append_count, max_value_bytes=max_value_bytes, key_count=key_count, seed=1)
    ):
        uncut = clone_flash(device)
        open_journal(uncut).append(records)
        expected = state_after_append(state, records)
        for tick in range(1, uncut.ticks + 1):
            cut_device = clone_flash(device, cut_at=tick, seed=tick)
            with pytest.raises(FlashPowerCutError):
                open_journal(cut_device).append(records)
            cut_device.cut_at = None
            journal = open_journal(cut_device)
            assert journal.condition == schema.JOURNAL_VALID, (step, tick)
            recovered = journal_state(journal)
            assert recovered in (state, expected), (step, tick)
            old_state_count += recovered == state
            new_state_count += recovered == expected
            if tick % 7 == 0:
                # It goes on from there, and the next boot finds all of it.
                journal.append([(99, b"afterwards"), (3, None)])
                reopened = open_journal(cut_device)
                assert reopened.condition == schema.JOURNAL_VALID
                assert journal_state(reopened) == state_after_append(recovered, [(99, b"afterwards"), (3, None)])
        open_journal(device).append(records)
        state = expected
    assert journal_state(open_journal(device)) == state
    assert old_state_count > 1000
    assert new_state_count > 0


@pytest.mark.rest
def test_multi_block_transaction_is_atomic() -> None:
    device = formatted_flash(16, 512)
    open_journal(device).append([(key, b"old %d" % key) for key in range(0x200, 0x210)])
    state = journal_state(open_journal(device))
    records: Records = [(key, bytes([key & 255]) * 60) for key in range(0x200, 0x218)]
    records[3:5] = [(0x203, None), (0x204, b"x" * 390)]
    uncut = clone_flash(device)
    open_journal(uncut).append(records)
    assert uncut.erase_count >= 3
    expected = state_after_append(state, records)
    assert journal_state(open_journal(uncut)) == expected
    for tick in range(1, uncut.ticks + 1, quick_or_long(7, 3)):
        cut_device = clone_flash(device, cut_at=tick, seed=tick)
        with pytest.raises(FlashPowerCutError):
            open_journal(cut_device).append(records)
        cut_device.cut_at = None
        journal = open_journal(cut_device)
        assert journal.condition == schema.JOURNAL_VALID
        assert journal_state(journal) in (state, expected)
        journal.append(records)
        assert journal_state(open_journal(cut_device)) == expected


class JournalStateMachine(RuleBasedStateMachine):
    """Against a plain dict: appends, idle moments, reboots, and cuts, also while the last cut is being repaired."""

    def __init__(self) -> None:
        super().__init__()
        self.device = formatted_flash(10, 512)
        self.journal = open_journal(self.device)
        self.state: JournalState = {1: GENESIS}
        self.is_powered = True
        self.pending: Records = []

    @precondition(lambda self: self.is_powered)
    @rule(
        keys=st.lists(st.integers(2, 12), min_size=1, max_size=4),
        size=st.integers(0, 60),
        large=st.integers(0, 9),
        cut=st.none() | st.integers(1, 300),
        seed=st.integers(0, 2**16),
    )
    def append(self, keys: list[int], size: int, large: int, cut: int | None, seed: int) -> None:
        rng = random.Random(seed)
        records: Records = [(key, None if rng.random() < 0.1 else rng.randbytes(size)) for key in keys]
        if large == 0:
            records[0] = (records[0][0], rng.randbytes(250 + size))
        self._schedule_cut(cut, seed)
        try:
            self.journal.append(records)
        except FlashPowerCutError:
            self.is_powered = False
            self.pending = records
            return
        self.state = state_after_append(self.state, records)
        self.device.cut_at = None

    @precondition(lambda self: self.is_powered)
    @rule(cut=st.none() | st.integers(1, 40))
    def maintain(self, cut: int | None) -> None:
        self._schedule_cut(cut, 1)
        try:
            while self.journal.maintain():
                pass
        except FlashPowerCutError:
            self.is_powered = False
        self.device.cut_at = None

    @rule(cut=st.none() | st.integers(1, 6))
    def boot(self, cut: int | None) -> None:
        self.journal = Journal(self.device)
        self._schedule_cut(cut, 2)
        try:
            self.journal.open()
        except FlashPowerCutError:
            self.is_powered = False
            return
        finally:
            self.device.cut_at = None
        self.is_powered = True
        assert self.journal.condition == schema.JOURNAL_VALID
        recovered = journal_state(self.journal)
        assert recovered in (self.state, state_after_append(self.state, self.pending))
        self.state = recovered
        self.pending = []

    def _schedule_cut(self, ticks: int | None, seed: int) -> None:
        self.device.random.seed(seed)
        self.device.cut_at = None if ticks is None else self.device.ticks + ticks

    @invariant()
    def check_state_matches_model(self) -> None:
        if self.is_powered:
            assert journal_state(self.journal) == self.state


TestJournalStateMachine = JournalStateMachine.TestCase
TestJournalStateMachine.settings = settings(
    max_examples=quick_or_long(30, 120), stateful_step_count=60, deadline=None, derandomize=True
)


def reopen_journal_with_cuts(device: NorFlash, rng: random.Random) -> Journal:
    """Open until it succeeds: the power may go while a torn page is being marked, too."""
    while True:
        device.cut_at = device.ticks + rng.randrange(1, 8) if rng.random() < 0.4 else None
        try:
            return open_journal(device)
        except FlashPowerCutError:
            pass
        finally:
            device.cut_at = None


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(2, 12)))
def test_random_geometries_survive_appends_with_cuts(seed: int) -> None:
    rng = random.Random(seed)
    block_count, block_bytes = rng.choice(
        [(6, 512), (8, 512), (12, 512), (8, 1024), (16, 1024), (32, 1024), (16, 4096)]
    )
    max_value_bytes = rng.choice([20, 60, 200] if block_bytes < 1024 else [60, 200, 600])
    cut_chance, maintain_chance = rng.choice([0.05, 0.3]), rng.choice([0, 0.3, 1])
    device = formatted_flash(block_count, block_bytes)
    journal = open_journal(device)
    key_count = max(2, min(60, journal._capacity // (max_value_bytes + 16)))
    state: JournalState = {1: GENESIS}
    for records in random_appends(1000, max_value_bytes=max_value_bytes, key_count=max(3, key_count), seed=seed):
        expected = state_after_append(state, records)
        device.cut_at = device.ticks + rng.randrange(1, 600) if rng.random() < cut_chance else None
        try:
            journal.append(records)
            state = expected
            if rng.random() < maintain_chance:
                journal.maintain()
        except JournalError as error:
            assert "alive" in str(error)
        except FlashPowerCutError:
            journal = reopen_journal_with_cuts(device, rng)
            assert journal.condition == schema.JOURNAL_VALID
            assert journal_state(journal) in (state, expected)
            state = journal_state(journal)
        device.cut_at = None
    assert journal_state(open_journal(device)) == journal_state(journal) == state


@pytest.mark.rest
def test_journal_survives_repeated_cuts_in_first_append() -> None:
    """From a log as long as it gets, with much alive at its tail, where each such cut costs a page and gains none."""
    device = formatted_flash(32, 4096)
    journal = open_journal(device)
    state: JournalState = {1: GENESIS}
    for number in range(8000):
        key = 2 + (number if number < 200 else number % 20)
        state[key] = b"%d" % number * 8
        journal.append([(key, state[key])])
    for flap in range(50):
        journal = open_journal(device)
        device.cut_at = device.ticks + 20
        with pytest.raises(FlashPowerCutError):
            journal.append([(300, b"boot %d" % flap * 10)])
        device.cut_at = None
    journal = open_journal(device)
    assert journal.condition == schema.JOURNAL_VALID
    assert journal_state(journal) == state
    for number in range(3000):
        journal.append([(2 + number % 20, b"on")])
    assert len(journal_state(open_journal(device))) == len(state)


# Laps, and what they cost.


def append_batches_to_new_journal(
    batches: list[Records], maintain: bool = True
) -> tuple[NorFlash, Journal, JournalState]:
    device = formatted_flash(32, 4096)
    journal = open_journal(device)
    state: JournalState = {1: GENESIS}
    for number, batch in enumerate(batches):
        erases_before = device.erase_count
        journal.append(batch)
        state = state_after_append(state, batch)
        if maintain:
            if number:
                assert device.erase_count == erases_before, "an append erased, although maintain() had been called"
            while journal.maintain():
                pass
    return device, journal, state


@pytest.mark.rest
def test_live_data_survives_many_wraparounds() -> None:
    rng = random.Random(3)
    keys = [*range(2, 10), *range(0x200, 0x240), *range(0x300, 0x340), *range(0x10000, 0x10040)]
    sizes = {key: rng.randrange(20, 100) for key in keys}
    batches: list[Records] = [[(key, rng.randbytes(sizes[key]))] for key in keys]
    for _ in range(quick_or_long(7000, 14000)):
        # Half of the keys are never written again: cold data must be carried along, lap after lap.
        chosen = rng.sample(keys[: len(keys) // 2], rng.choice([1, 1, 2]))
        batches.append([(key, rng.randbytes(sizes[key])) for key in chosen])
    device, journal, state = append_batches_to_new_journal(batches)
    assert sum(map(len, state.values())) > 11500
    assert device.erase_count > 5 * 32
    assert journal_state(journal) == state
    reopened = open_journal(device)
    assert reopened.condition == schema.JOURNAL_VALID
    assert journal_state(reopened) == state
    assert journal.programs / journal.appends <= 1.02


def test_single_record_append_costs_one_program() -> None:
    rng = random.Random(4)
    keys = [*range(2, 10), *range(0x200, 0x240), *range(0x300, 0x340), *range(0x10000, 0x10040)]
    append_count = quick_or_long(5000, 12000)
    batches: list[Records] = [[(rng.choice(keys), rng.randbytes(45))] for _ in range(append_count)]
    device, journal, state = append_batches_to_new_journal(batches)
    assert journal_state(open_journal(device)) == state
    assert (journal.appends, journal.programs) == (append_count, append_count)
    assert journal.erases / journal.appends <= 0.02


def test_vote_records_cost_one_program_per_append() -> None:
    """Sizes as five voters write them for short values: prevote with its value, lock with precommit, decision."""
    rng = random.Random(6)
    batches: list[Records] = []
    for height in range(quick_or_long(2000, 4000)):
        value = rng.randbytes(rng.randrange(2, 10))
        batches.append([(0x10, rng.randbytes(20)), (0x40 + height % 3, rng.randbytes(18) + value)])
        batches.append([(0x10, rng.randbytes(20)), (0x11, rng.randbytes(23))])
        decision: Records = [(0x10000 + height % 64, rng.randbytes(20) + value), (0x12, rng.randbytes(6))]
        decision.append((0x100 + rng.randrange(8), rng.randbytes(18)))
        if height % 2:
            decision.append((0x200 + rng.randrange(16), rng.randbytes(8) + value))
        batches.append(decision)
    _device, journal, _state = append_batches_to_new_journal(batches)
    assert journal.programs / journal.appends <= 1
    assert journal.erases / journal.appends <= 0.02


def test_append_erases_when_maintain_is_skipped() -> None:
    batches: list[Records] = [[(2 + number % 5, b"x" * 45)] for number in range(2000)]
    device, journal, state = append_batches_to_new_journal(batches, maintain=False)
    assert journal_state(open_journal(device)) == state
    assert journal.erases > 20


def test_maintain_stops_after_two_erased_blocks() -> None:
    journal = open_journal(formatted_flash(8, 512))
    assert [journal.maintain(), journal.maintain(), journal.maintain()] == [True, True, False]
    assert journal.erases == 2


# What a region is found to be.


def test_blank_region_is_missing() -> None:
    journal = open_journal(NorFlash())
    assert journal.condition == schema.JOURNAL_MISSING
    assert journal_state(journal) == {}


def test_genesis_makes_journal_valid() -> None:
    journal = open_journal(formatted_flash())
    assert journal.condition == schema.JOURNAL_VALID
    assert codec.unpack("uu", journal.get(schema.JOURNAL_GENESIS)) == (7, 3)


@pytest.mark.parametrize("seed", range(quick_or_long(10, 20)))
def test_garbage_region_is_invalid_but_writable(seed: int) -> None:
    device = NorFlash(8, 512, random.Random(seed).randbytes(8 * 512))
    journal = open_journal(device)
    assert journal.condition == schema.JOURNAL_INVALID
    assert journal_state(journal) == {}
    journal.append([(5, b"anew")])
    reopened = open_journal(device)
    assert reopened.condition == schema.JOURNAL_VALID
    assert journal_state(reopened) == {5: b"anew"}
    assert reopened.get(schema.JOURNAL_GENESIS) is None


def used_flash_with_states(append_count: int = 60) -> tuple[NorFlash, JournalState, JournalState]:
    """A journal after some laps of a small ring; its state, and the state before its last append."""
    device = formatted_flash(8, 512)
    journal = open_journal(device)
    state: JournalState = {1: GENESIS}
    previous = state
    for records in random_appends(append_count, max_value_bytes=40, key_count=10, seed=5):
        journal.append(records)
        previous, state = state, state_after_append(state, records)
    return device, previous, state


@pytest.mark.rest
@pytest.mark.parametrize("append_count", range(60, quick_or_long(61, 68)))
def test_bit_flip_never_yields_unwritten_state(append_count: int) -> None:
    device, previous, state = used_flash_with_states(append_count)
    counts_by_condition = {schema.JOURNAL_VALID: 0, schema.JOURNAL_INVALID: 0}
    for address in range(0, len(device.cells), quick_or_long(3, 1)):
        corrupted = clone_flash(device)
        corrupted.cells[address] ^= 1 << address % 8
        journal = open_journal(corrupted)
        counts_by_condition[journal.condition] += 1
        if journal.condition == schema.JOURNAL_VALID:
            assert journal_state(journal) in (state, previous), address
        else:
            assert journal_state(journal) == {}
    assert counts_by_condition[schema.JOURNAL_INVALID] > quick_or_long(260, 800)


def test_erased_ring_block_invalidates_journal() -> None:
    device, _previous, _state = used_flash_with_states()
    journal = open_journal(device)
    assert journal._sequence - journal._tail >= 2
    for sequence in range(journal._tail, journal._sequence):
        wiped = clone_flash(device)
        wiped.ioctl(6, journal._block(sequence))
        assert open_journal(wiped).condition == schema.JOURNAL_INVALID


@pytest.mark.parametrize("damage_location", ["oldest", "middle", "newest", "newest header"])
def test_cut_during_reset_never_revives_damaged_journal(damage_location: str) -> None:
    steps = next(steps for steps in range(60, 90) if open_journal(used_flash_with_states(steps)[0])._offset > 300)
    device, _previous, _state = used_flash_with_states(steps)
    journal = open_journal(device)
    sequence = {"oldest": journal._tail, "middle": journal._tail + 1}.get(damage_location, journal._sequence)
    device.cells[journal._block(sequence) * 512 + (4 if damage_location == "newest header" else 40)] ^= 0x10
    assert open_journal(device).condition == schema.JOURNAL_INVALID

    def restart_journal(clone: NorFlash) -> None:
        new_journal = open_journal(clone)
        while new_journal.maintain():
            pass
        new_journal.append([(50, b"new life")])
        new_journal.append([(51, b"goes on")])

    uncut = clone_flash(device)
    restart_journal(uncut)
    for tick in range(1, uncut.ticks + 1):
        cut_device = clone_flash(device, cut_at=tick, seed=tick)
        with pytest.raises(FlashPowerCutError):
            restart_journal(cut_device)
        cut_device.cut_at = None
        recovered = open_journal(cut_device)
        if recovered.condition == schema.JOURNAL_VALID:
            assert journal_state(recovered) in ({}, {50: b"new life"}, {50: b"new life", 51: b"goes on"}), tick


# Bounds and failures.


def test_full_journal_rejects_append_without_writing() -> None:
    device = formatted_flash(8, 512)
    journal = open_journal(device)
    state: JournalState = {1: GENESIS}
    number = 2
    with pytest.raises(JournalError, match="full"):
        while True:
            journal.append([(number, b"x" * 40)])
            state[number] = b"x" * 40
            number += 1
    assert len(state) > 15
    assert journal_state(journal) == state
    journal.append([(2, None), (3, None), (4, None)])
    for _ in range(500):
        journal.append([(5, b"y" * 40)])
    assert journal_state(open_journal(device)) == state_after_append(
        state, [(2, None), (3, None), (4, None), (5, b"y" * 40)]
    )


@pytest.mark.rest
@pytest.mark.parametrize("value_bytes", quick_or_long([40, 240, 900], [40, 130, 200, 240, 300, 900]))
def test_journal_at_capacity_keeps_accepting_rewrites(value_bytes: int) -> None:
    """Whatever the size of the records, a journal that is filled to its bound goes on for many laps."""
    device = formatted_flash(16, 2048)
    journal = open_journal(device)
    state: JournalState = {1: GENESIS}
    keys = range(2, 2 + 12288 // (value_bytes + 8) - 1)
    rng = random.Random(value_bytes)
    for key in keys:
        state[key] = bytes([key % 256]) * value_bytes
        journal.append([(key, state[key])])
    for number in range(1500):
        key = rng.choice(keys) if number % 50 else 2
        state[key] = rng.randbytes(value_bytes)
        journal.append([(key, None)])
        journal.append([(key, state[key])])
    assert journal_state(journal) == state
    assert journal_state(open_journal(device)) == state


@pytest.mark.parametrize(
    "records",
    [[(5, b"x" * 1001)], [(0, b"x")], [(2**28, b"x")], [(5, b"fine"), (6, b"x" * 1001)]],
    ids=["large", "key 0", "key too large", "second large"],
)
def test_invalid_record_rejects_entire_append(records: Records) -> None:
    """Not by a JournalError: the flash is well, and who takes it for worn would start the board anew for ever."""
    journal = open_journal(formatted_flash())
    key, value = records[-1]
    with pytest.raises(ValueError, match=f"persist 0x{key:x}: {len(value or b'')} bytes, most 1000"):
        journal.append(records)
    assert journal_state(journal) == {1: GENESIS}


def test_last_record_for_key_wins() -> None:
    device = formatted_flash()
    journal = open_journal(device)
    journal.append([(5, b"first"), (6, b"other"), (5, b"second"), (6, None)])
    assert journal_state(journal) == journal_state(open_journal(device)) == {1: GENESIS, 5: b"second"}


def test_deleting_absent_key_writes_nothing() -> None:
    device = formatted_flash()
    journal = open_journal(device)
    program_count_before = device.program_count
    journal.append([(5, None)])
    journal.append([])
    assert device.program_count == program_count_before


def test_keys_returns_sorted_half_open_range() -> None:
    journal = open_journal(formatted_flash())
    journal.append([(key, b"") for key in (0x203, 0x200, 0x2FF, 0x300, 9)])
    assert journal.keys(0x200, 0x300) == [0x200, 0x203, 0x2FF]
    assert journal.get(0x200) == b""
    assert journal.get(0x201) is None


class WornFlash(NorFlash):
    """One cell no longer takes a program."""

    def writeblocks(self, block: int, buffer: bytes, offset: int) -> None:
        super().writeblocks(block, buffer, offset)
        self.cells[block * self.block_bytes + offset + len(buffer) - 1] = 0xFF


class FailingFlash(NorFlash):
    """The driver gives an error."""

    def writeblocks(self, block: int, buffer: bytes, offset: int) -> None:
        raise OSError(5)


@pytest.mark.parametrize("flash_class", [WornFlash, FailingFlash])
def test_flash_failure_raises_and_blocks_further_writes(flash_class: type[NorFlash]) -> None:
    healthy_device = formatted_flash()
    device = flash_class(8, 512, bytes(healthy_device.cells))
    journal = open_journal(device)
    with pytest.raises(JournalError, match="worn|flash"):
        journal.append([(5, b"value")])
    with pytest.raises(JournalError, match="a write failed"):
        journal.append([(6, b"value")])
    assert not journal.maintain()
    healthy_device.cells = device.cells
    reopened = open_journal(healthy_device)
    assert reopened.condition == schema.JOURNAL_VALID
    reopened.append([(7, b"value")])
    assert journal_state(open_journal(healthy_device)) == {1: GENESIS, 7: b"value"}


def test_compaction_does_not_copy_corrupted_record() -> None:
    device = formatted_flash(8, 512)
    journal = open_journal(device)
    journal.append([(2, b"cold")])
    device.cells[journal._index[2] >> 10] ^= 1
    with pytest.raises(JournalError, match="damaged"):
        for _ in range(500):
            journal.append([(3, b"x" * 40)])
    assert open_journal(device).condition == schema.JOURNAL_INVALID


@pytest.mark.parametrize(("block_count", "block_bytes"), [(5, 4096), (8, 300), (8, 256)])
def test_unsupported_region_geometry_is_rejected(block_count: int, block_bytes: int) -> None:
    with pytest.raises(JournalError, match="6 blocks"):
        Journal(NorFlash(block_count, block_bytes))


# All of a transaction or none of it, for good: also after the journal was written to again and opened once more.


@pytest.mark.bug("torn-records-join-the-next")
def test_torn_transaction_never_reappears() -> None:
    device = formatted_flash(16, 512)
    open_journal(device).append([(key, b"old") for key in range(0x200, 0x210)])
    records = [(key, b"new" * 20) for key in range(0x200, 0x210)]
    uncut = clone_flash(device)
    open_journal(uncut).append(records)
    states = [journal_state(open_journal(device)), journal_state(open_journal(uncut))]
    for tick in range(1, uncut.ticks, 5):
        cut_device = clone_flash(device, cut_at=tick, seed=tick)
        try:
            open_journal(cut_device).append(records)
        except FlashPowerCutError:
            cut_device.cut_at = None
        journal = open_journal(cut_device)
        assert journal.condition == schema.JOURNAL_VALID
        recovered = journal_state(journal)
        assert recovered in states
        journal.append([(schema.JOURNAL_BOOT, b"2")])  # as every boot does
        assert journal_state(open_journal(cut_device)) == {**recovered, schema.JOURNAL_BOOT: b"2"}
