"""The names of the anomalies, as in jepsen-io/elle, and which of them each consistency level forbids."""

from __future__ import annotations

G0, G1C, G_SINGLE, G_NONADJACENT, G2 = "G0", "G1c", "G-single-item", "G-nonadjacent-item", "G2-item"
FRACTURED_READ = "fractured-read"  # a kind of G_SINGLE, and reported as that where a level forbids both
CYCLE_KINDS = (G0, G1C, G_SINGLE, G_NONADJACENT, G2)
ORDER_SUFFIXES = ("", "-process", "-realtime")  # the extra edges a cycle needs: none, process order, or real-time order

# Anomalies of a single read come first, because they often cause a cycle as well.
ANOMALY_DESCRIPTIONS = {
    "duplicate-elements": "a read returned an element twice",
    "garbage-read": "a read returned a value that nobody wrote",
    "incompatible-order": "two reads of a list returned different orders",
    "internal": "a read contradicts an earlier step of its own transaction",
    "future-read": "a transaction read what it wrote only afterwards",
    "G1a": "a read returned what a failed transaction wrote",
    "dirty-update": "a transaction appended to what a failed one had left",
    "G1b": "a read returned an intermediate state of another transaction",
    G0: "a cycle of transactions that overwrote each other",
    G1C: "a cycle of transactions that saw or overwrote each other",
    "lost-update": "transactions read the same version of a key, and all updated it",
    FRACTURED_READ: "a transaction saw only some of another one's writes",
    G_SINGLE: "a cycle in which one transaction missed what another wrote",
    G_NONADJACENT: "a cycle in which transactions, no two in a row, missed what the next one wrote",
    G2: "a cycle in which transactions missed what the next one wrote",
}

G_SINGLE_PREDICATE, G_CURSOR = "G-single", "G-cursor"  # never found in lists; they only distinguish levels

# Level -> the weaker levels that it includes, and the additional anomalies that it forbids.
_LEVEL_DEFINITIONS: dict[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "read-uncommitted": ((), (G0, "duplicate-elements", "garbage-read")),
    "read-committed": (("read-uncommitted",), (G1C, "G1a", "G1b", "dirty-update", "future-read", "incompatible-order")),
    "read-atomic": (("read-committed",), ("internal", FRACTURED_READ)),
    "update-atomic": (("read-atomic",), ("lost-update",)),
    "cursor-stability": (("read-committed",), ("lost-update", G_CURSOR)),
    "consistent-view": (("cursor-stability",), (G_SINGLE, G_SINGLE_PREDICATE)),
    "snapshot-isolation": (("consistent-view", "update-atomic"), (G_NONADJACENT,)),
    "repeatable-read": (("cursor-stability",), (G_SINGLE, G_NONADJACENT, G2)),
    "serializable": (("snapshot-isolation", "repeatable-read"), ()),
}
STRICTEST_LEVEL = "strict-serializable"
LEVEL_SYNONYMS = {"strong-serializable": STRICTEST_LEVEL}
_LEVELS_WITH_STRONG_VARIANTS = ("read-uncommitted", "read-committed", "snapshot-isolation", "serializable")


def _forbidden_anomalies_by_level() -> dict[str, frozenset[str]]:
    forbidden_by_level: dict[str, frozenset[str]] = {}
    for level, (weaker_levels, added_anomalies) in _LEVEL_DEFINITIONS.items():
        forbidden_by_level[level] = frozenset(added_anomalies).union(
            *(forbidden_by_level[weaker_level] for weaker_level in weaker_levels)
        )
    for level in _LEVELS_WITH_STRONG_VARIANTS:
        cycle_kinds = [name for name in CYCLE_KINDS if name in forbidden_by_level[level]]
        session_anomalies = forbidden_by_level[level] | {f"{name}-process" for name in cycle_kinds}
        forbidden_by_level[f"strong-session-{level}"] = session_anomalies
        strong_level = STRICTEST_LEVEL if level == "serializable" else f"strong-{level}"
        forbidden_by_level[strong_level] = session_anomalies | {f"{name}-realtime" for name in cycle_kinds}
    return forbidden_by_level


LEVELS = _forbidden_anomalies_by_level()  # level -> the anomalies that it forbids


def split_anomaly_name(anomaly: str) -> tuple[str, str]:
    """(its kind, which of ORDER_SUFFIXES it needs)."""
    order_suffix = next(order_suffix for order_suffix in reversed(ORDER_SUFFIXES) if anomaly.endswith(order_suffix))
    return anomaly.removesuffix(order_suffix), order_suffix


def describe_anomaly(anomaly: str) -> str:
    kind, order_suffix = split_anomaly_name(anomaly)
    return (
        ANOMALY_DESCRIPTIONS[kind]
        + ("", ", with the order within a process", ", with the order in time")[ORDER_SUFFIXES.index(order_suffix)]
    )


def anomaly_sort_key(anomaly: str) -> tuple[int, int]:
    """The sort key for anomalies: those that need neither process order nor real-time order come first."""
    kind, order_suffix = split_anomaly_name(anomaly)
    return ORDER_SUFFIXES.index(order_suffix), list(ANOMALY_DESCRIPTIONS).index(kind)


def implied_anomalies(cycle_kind: str, order_suffix: str) -> set[str]:
    """This kind of cycle and the weaker kinds that it implies, which need not be searched for once it is found."""
    weaker_kinds = (
        (G1C,)
        if cycle_kind == G0
        else CYCLE_KINDS[CYCLE_KINDS.index(cycle_kind) :]
        if cycle_kind in (G_SINGLE, G_NONADJACENT)
        else ()
    )
    return {
        name + later_suffix
        for name in (cycle_kind, *weaker_kinds)
        for later_suffix in ORDER_SUFFIXES[ORDER_SUFFIXES.index(order_suffix) :]
    }


def violated_levels(anomalies: set[str]) -> tuple[list[str], list[str]]:
    """The levels that these anomalies violate: (the weakest ones, the others)."""
    violated = [level for level, forbidden in LEVELS.items() if forbidden & anomalies]
    weakest = [level for level in violated if not any(LEVELS[other] < LEVELS[level] for other in violated)]
    return weakest, [level for level in violated if level not in weakest]
