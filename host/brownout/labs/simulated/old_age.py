"""Gives simulated boards the journals of a cluster that has run for years, with counters just short of their limits.

Only what lasts across a reboot can be aged like this. Must not draw from the run's random streams.
"""

from __future__ import annotations

from collections.abc import Collection
from random import Random

from brownout_node.core import codec, schema
from brownout_node.storage.journal import Journal

from .board import SimBoard

TEN_YEARS_MS = 10 * 365 * 86_400_000
# The logical clock: just short of 2**38 ms, after ten years, and after ten years with a boot every ten seconds.
CLOCK_AGES_MS = (2**38 - 2000, TEN_YEARS_MS, 8 * TEN_YEARS_MS)
LINEAGE_SIZE = 2**24  # a board numbers its gossip writes in ranges of this size
MAX_LOST_JOURNALS = 4  # per board; a further lineage then makes its oldest one outdated
MAX_LEFT = 6  # the most writes, boots or refutations until a counter reaches its limit
ENTRIES_PER_PAGE = 20  # of a version vector in the journal
MAX_VECTOR_ENTRIES = 140


def age_journals(boards: Collection[SimBoard], seed: int) -> None:
    """Call it before the boards first start. Their stores stay empty, as if every key had been deleted."""
    random = Random(f"{seed} old age")
    clock_ms = random.choice(CLOCK_AGES_MS)
    max_lineages = max(1, min(MAX_LOST_JOURNALS, MAX_VECTOR_ENTRIES // len(boards)))
    numbers_by_board = {board.number: _draw_last_numbers(random, max_lineages) for board in boards}
    vector = [(writer, number) for writer, numbers in numbers_by_board.items() for number in numbers]
    vector_records = []
    for page, start in enumerate(range(0, min(len(vector), MAX_VECTOR_ENTRIES), ENTRIES_PER_PAGE)):
        entries = vector[start : start + ENTRIES_PER_PAGE]
        vector_records.append((schema.JOURNAL_GOSSIP_VECTOR + page, codec.pack("[uu]40", (entries,))))

    for board in boards:
        counters = {
            schema.JOURNAL_CLOCK: clock_ms << 16,
            schema.JOURNAL_GOSSIP_NUMBER: numbers_by_board[board.number][-1],
            # Beyond 2**16, these take more bytes in each message.
            schema.JOURNAL_BOOT: 2**16 - random.randint(1, MAX_LEFT),
            schema.JOURNAL_INCARNATION: 2**16 - random.randint(1, MAX_LEFT),
        }
        journal = Journal(board.flash)
        journal.open()
        journal.append([*vector_records, *((key, codec.pack("u", (value,))) for key, value in counters.items())])


def _draw_last_numbers(random: Random, max_lineages: int) -> list[int]:
    """For each of a board's lineages, the number of its last gossip write. The last lineage is nearly used up."""
    later_lineages = random.sample(range(2**28, 2**29), random.randrange(max_lineages))
    lineages = [0, *sorted(later_lineages)]
    counts = [random.randrange(1, LINEAGE_SIZE) for _ in later_lineages]
    counts.append(LINEAGE_SIZE - 1 - random.randint(0, MAX_LEFT))
    return [lineage * LINEAGE_SIZE + count for lineage, count in zip(lineages, counts, strict=True)]
