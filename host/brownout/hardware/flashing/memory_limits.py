"""Chooses the limits with which the firmware's worst case fits a board, as keys of its config.json.

What clients cannot notice is given up first: the stores move from the heap to the journal, and the queues shrink. Then
the pool is lowered, and last the number of keys. Those are among the SHARED_LIMITS, which all boards of a cluster must
have alike. Must not count bytes (worst_case.py does), or talk to a board.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

from .worst_case import (
    COUNTED_PROTOCOLS,
    HEAP_STORE_PROTOCOLS,
    LARGEST_RING_BYTES,
    VOTING_PROTOCOLS,
    count_worst_case,
    with_defaults,
)

MEMORY_LIMITS_KEY = "memory_limits"  # in a manifest: board -> the limits that it was flashed with
SHARED_LIMITS = ("store_keys", "pool", "batch_bytes")
USUAL_RING_BYTES = 7680
# worst_case.py says what each of these limits.
MEDIUM_LIMITS = {
    "cached_rows": 16,
    "hot_keys": 16,
    "hidden_updates": 6,
    "step_rows": 12,
    "pool_intake": 8,
    "early_votes": 5,
    "proposals": 5,
    "queue_bytes": 3072,
    "mqtt_window": 4,
    "ring_bytes": USUAL_RING_BYTES,
}
# With these, a Pico is nearly as fast as with its stores in the heap.
LARGE_LIMITS = MEDIUM_LIMITS | {"cached_rows": 32, "pool_intake": 12, "early_votes": 8}
SMALL_LIMITS = {
    "cached_rows": 2,
    "hot_keys": 4,
    "hidden_updates": 4,
    "step_rows": 8,
    "pool_intake": 4,
    "early_votes": 2,
    "proposals": 5,
    "queue_bytes": 1024,
    "mqtt_window": 2,
    "ring_bytes": 3072,
}
SMALL_BATCH_BYTES = 192  # the longest command fits, and so do eight usual ones
SMALLEST_LIMITS = SMALL_LIMITS | {
    "cached_rows": 1,
    "pool_intake": 3,
    "early_votes": 1,
    "queue_bytes": 768,
    "mqtt_window": 1,
    "ring_bytes": 2560,
}
LOWER_POOLS = (32, 16, 8)
LOWER_STORE_KEYS = (48, 32, 24, 16)
# With the stores in the journal, a board loads this much more code (on 32 bits).
TABLE_CODE_BYTES = 4864


@dataclass(frozen=True)
class MemoryFit:
    """The limits with which the firmware's worst case fits a board.

    limits: what to add to config.json. spare_bytes: the heap that the worst case leaves; negative if it lacks.
    """

    limits: Mapping[str, int]
    spare_bytes: int


def choose_limits(
    config: Mapping[str, Any],
    room_bytes: int,
    *,
    word_bits: int,
    is_esp32: bool,
    may_lower_keys: bool,
    margin_bytes: int = 0,
) -> MemoryFit:
    """Returns the highest limits that fit. If none do, it returns the lowest that still have all keys.

    room_bytes: the heap that the board has beyond what its firmware takes when it is idle.
    may_lower_keys: whether all boards begin anew. Otherwise some would decide by the old number of keys.
    margin_bytes: what should be left, if any limits that keep all keys allow it.
    """

    def measure(limits: Mapping[str, int]) -> MemoryFit:
        limited_config = {**config, **limits}
        working_bytes = sum(count_worst_case(limited_config, word_bits=word_bits, is_esp32=is_esp32).values())
        if not limited_config.get("cached_rows"):
            return MemoryFit(limits, room_bytes - working_bytes)
        code_bytes = TABLE_CODE_BYTES * word_bits // 32
        return MemoryFit({**limits, "working_bytes": working_bytes}, room_bytes - code_bytes - working_bytes)

    defaults = with_defaults(config)
    choices = list(_iterate_choices(defaults))
    if config.get("flight"):  # a smaller ring would drop pieces of the recording, and no run could be replayed
        choices = [
            limits | {"ring_bytes": max(limits["ring_bytes"], USUAL_RING_BYTES)} if limits else limits
            for limits in choices
        ]
    if fit_with_margin := next((fit for fit in map(measure, choices) if fit.spare_bytes >= margin_bytes), None):
        return fit_with_margin
    lowest_with_all_keys = choices[-1]
    if may_lower_keys and not HEAP_STORE_PROTOCOLS.isdisjoint(defaults.protocols):
        # `stake` keeps a key for each voter, and needs as many again.
        voter_count = sum(1 for _board, _name, weight in defaults.roster if weight)
        counts = [count for count in LOWER_STORE_KEYS if 2 * voter_count < count < defaults.store_keys]
        choices += [lowest_with_all_keys | {"store_keys": count} for count in counts]
    return next((fit for fit in map(measure, choices) if fit.spare_bytes >= 0), measure(lowest_with_all_keys))


def _iterate_choices(config: SimpleNamespace) -> Iterator[dict[str, int]]:
    yield {}
    yield from (LARGE_LIMITS | {"ring_bytes": size} for size in (LARGEST_RING_BYTES, 2 * USUAL_RING_BYTES))
    yield LARGE_LIMITS
    yield MEDIUM_LIMITS
    yield SMALL_LIMITS | {"ring_bytes": USUAL_RING_BYTES, "cached_rows": 16, "hot_keys": 12, "queue_bytes": 2048}
    yield SMALL_LIMITS | {"ring_bytes": USUAL_RING_BYTES}
    yield SMALL_LIMITS
    shared_limits: dict[str, int] = {}
    if not VOTING_PROTOCOLS.isdisjoint(config.protocols):
        for pool in (config.pool, *(pool for pool in LOWER_POOLS if pool < config.pool)):
            shared_limits = {"batch_bytes": SMALL_BATCH_BYTES} | ({"pool": pool} if pool < config.pool else {})
            yield SMALL_LIMITS | shared_limits
    yield SMALLEST_LIMITS | shared_limits


def find_shared_limits(limits_of_boards: Iterable[Mapping[str, int]]) -> dict[str, int]:
    """Returns the shared limits that some board has had to lower, each at its lowest."""
    lowest: dict[str, int] = {}
    for limits in limits_of_boards:
        lowest |= {name: min(limits[name], lowest.get(name, limits[name])) for name in SHARED_LIMITS if name in limits}
    return lowest


def list_uncounted_protocols(config: Mapping[str, Any]) -> list[str]:
    """The protocols whose own state is known only from a measured campaign, and not at its worst."""
    return [name for name in with_defaults(config).protocols if name not in COUNTED_PROTOCOLS]


def describe_capacity(config: Mapping[str, Any]) -> str:
    """Says what clients can expect of boards with this config.json."""
    limits = with_defaults(config)
    return f"{limits.store_keys} keys in each store, and {limits.pool // 2} waiting requests on each board"


def list_unmet_needs(
    shared_limits: Mapping[str, int], settings: Mapping[str, Any], key_count: int, client_count: int
) -> list[str]:
    """Says in which ways a campaign needs more than the lowered limits allow. settings: those that it has set."""
    needs = [
        f"it sets `{name}` to {settings[name]}, and runs with {limit}"
        for name, limit in shared_limits.items()
        if settings.get(name, 0) > limit
    ]
    if key_count > shared_limits.get("store_keys", key_count):
        needs.append(f"of its {key_count} keys, those beyond {shared_limits['store_keys']} are answered with `full`")
    if 2 * client_count > shared_limits.get("pool", 2 * client_count):
        needs.append(
            f"if more than {shared_limits['pool'] // 2} of its {client_count} clients wait at one board,"
            " the others are answered with `busy`"
        )
    return needs
