"""The data of the space-time diagram: every event of every board, stored by column, and their causal links.

`diagram.js` draws it. Times are in microseconds, converted from each board's clock to the host's. If a run has more
events than a page can hold, one in every N updates and heights is kept with all its events, as are all evidence,
all boots and the rarest other kinds. Must not judge: the verdict names the evidence.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from ...checkers.analysis.run.causality import cause_key, event_key
from ...history.evidence_types import EvidenceType, evidence_type
from ...measuring.metrics.run_database import RunDatabase
from ...protocols.registry import PROTOCOLS, client_request_event_names, filter_protocols
from ...protocols.votes import DECISION
from .time_format import chart_time_range_ns
from .timelines import fault_css_class, fault_rows

MAX_EVENTS = 40_000
MAX_TEXT_LENGTH = 160
# The groups that a reader can filter by. Other kinds go into "other"; protocols add their events to the first groups.
EVENT_GROUPS: Mapping[str, tuple[str, ...]] = {
    "rumours": (),
    "votes": (),
    "decisions": (),
    "clients": ("refused",),
    "members": ("member",),
    "digests": ("digest",),
    "life": ("boot", "file", "described", "safe_mode", "lost_events", "left_out", "degraded"),
}
HIGH_VOLUME_GROUPS = ("rumours", "votes", "decisions", "clients", "members", "digests")  # groups with very many events
EVENTS_QUERY = """
SELECT board, boot, sequence, kind, at_ns, CAST(fields AS VARCHAR)
FROM (SELECT *, kind = 'boot' OR (board, boot, sequence) IN ({evidence}) AS is_essential FROM timed)
WHERE {one_in} = 1 OR is_essential
    OR kind IN (
        SELECT kind FROM timed WHERE kind NOT IN ({routine}) GROUP BY kind
        QUALIFY sum(count(*)) OVER (ORDER BY count(*), kind) <= {most} // 4
    )
    OR hash(coalesce(
        CASE WHEN kind IN ({routine}) THEN coalesce(fields->>'stamp', fields->>'height', fields->>'request') END,
        CAST(sequence AS VARCHAR)
    )) % {one_in} = 0
QUALIFY is_essential OR row_number() OVER (ORDER BY hash(board, boot, sequence)) <= {most}
ORDER BY at_ns, board, sequence
"""


def pack_for_embedding(diagram_data: Mapping[str, Any]) -> str:
    """Packs the diagram's data for embedding in the page, as base64 of its deflated JSON."""
    text = json.dumps(diagram_data, separators=(",", ":"))  # ASCII, since a program may write half a surrogate pair
    return base64.b64encode(zlib.compress(text.encode(), 9)).decode()


def build_diagram_data(
    database: RunDatabase,
    evidence: Sequence[Mapping[str, Any]],
    max_events: int = MAX_EVENTS,
    proof: Sequence[Mapping[str, Any]] = (),
) -> dict[str, Any]:
    """Returns the names of boards, kinds and groups, the event columns, the links as pairs of events, and the faults.

    Times are those of the record, and `at_us` is delta-encoded. The page shows `zero_us` as 0 and starts at `from_us`.

    evidence: entries from the verdict. The result's `evidence` lists the indexes of the events among them.
    proof: those of the first violation. The result's `proof` lists them, and "Show the evidence" goes there.
    """
    run = database.run
    board_indexes = {name: index for index, name in enumerate(run.boards)}
    proof_keys = _identify_events(proof)
    evidence_keys = _identify_events(evidence) | proof_keys
    sampling_ratio = max(1, -(-database.event_count // max_events))
    groups = _group_name_by_event_kind(database)
    rows = [
        row
        for row in _query_events(database, groups, sampling_ratio, evidence_keys, 2 * max_events)
        if row[0] in board_indexes
    ]
    kind_indexes = {kind: index for index, kind in enumerate(sorted({row[3] for row in rows}))}
    fields = [json.loads(row[5] or "{}") for row in rows]
    zero_us = run.zero_ns // 1000
    # Rounded as in verdict.json. Clock error can put an event before the start.
    at_us = [max(0, zero_us + round((row[4] - run.zero_ns) / 1000)) for row in rows]
    return {
        "boards": list(board_indexes),
        "kinds": list(kind_indexes),
        "groups": [groups.get(kind, "other") for kind in kind_indexes],
        "zero_us": zero_us,
        "from_us": min([chart_time_range_ns(run)[0] // 1000, *at_us[:1]]),
        "ended_us": max([run.ended_ns // 1000, *at_us[-1:]]),
        "one_in": sampling_ratio,
        "count": database.event_count,
        "at_us": [current_us - previous_us for previous_us, current_us in zip([0, *at_us], at_us, strict=False)],
        "board": [board_indexes[row[0]] for row in rows],
        "boot": [row[1] for row in rows],
        "sequence": [row[2] for row in rows],
        "kind": [kind_indexes[row[3]] for row in rows],
        "text": [_format_event_fields(event_fields) for event_fields in fields],
        "links": _causal_links(rows, fields, database),
        "evidence": [index for index, row in enumerate(rows) if row[:3] in evidence_keys],
        "proof": [index for index, row in enumerate(rows) if row[:3] in (proof_keys or evidence_keys)],
        "faults": [_fault_to_json(row, board_indexes) for row in fault_rows(run)],
    }


def _identify_events(entries: Sequence[Mapping[str, Any]]) -> set[tuple[Any, ...]]:
    events = (
        entry for entry in entries if evidence_type(entry) is EvidenceType.EVENT and entry["sequence"] is not None
    )
    return {(entry["board"], entry["boot"], entry["sequence"]) for entry in events}


def _group_name_by_event_kind(database: RunDatabase) -> dict[str, str]:
    """Event -> its group."""
    groups = {kind: name for name, kinds in EVENT_GROUPS.items() for kind in kinds} | dict.fromkeys(
        client_request_event_names(), "clients"
    )
    for name in filter_protocols(lambda protocol: protocol.changes, database.run.protocols):
        groups |= dict.fromkeys(PROTOCOLS[name].changes.split(), "rumours")
    return groups | {kind: "decisions" if step.name == DECISION else "votes" for kind, step in database.steps.items()}


def _query_events(
    database: RunDatabase,
    groups: Mapping[str, str],
    sampling_ratio: int,
    evidence_keys: set[tuple[Any, ...]],
    max_rows: int,
) -> list[tuple[Any, ...]]:
    parameters = [part for key in sorted(evidence_keys) for part in key]
    placeholders = ", ".join(["(?, ?, ?)"] * len(evidence_keys)) or "('', -1, -1)"
    high_volume_kinds = ", ".join(f"'{kind}'" for kind, group in groups.items() if group in HIGH_VOLUME_GROUPS)
    return database.fetch_rows(
        EVENTS_QUERY.format(one_in=sampling_ratio, routine=high_volume_kinds, evidence=placeholders, most=max_rows),
        *parameters,
    )


def _format_event_fields(fields: Mapping[str, Any]) -> str:
    text = " ".join(f"{name}={value}" for name, value in fields.items() if value is not None)
    return text if len(text) <= MAX_TEXT_LENGTH else text[: MAX_TEXT_LENGTH - 1] + "…"


def _causal_links(
    rows: Iterable[tuple[Any, ...]], fields: Sequence[Mapping[str, Any]], database: RunDatabase
) -> list[int]:
    """Returns [cause, effect, cause, effect, ...] as event indexes, for pairs that are on different boards."""
    board_names = database.run.names
    events_by_key: dict[Hashable, tuple[int, str]] = {}
    links: list[int] = []
    for index, row in enumerate(rows):
        key = event_key(row[0], row[3], fields[index], database.steps)
        if key is not None:
            events_by_key.setdefault(key, (index, row[0]))
    for index, row in enumerate(rows):
        cause = events_by_key.get(cause_key(row[3], fields[index], board_names, database.steps))
        if cause is not None and cause[1] != row[0]:
            links += [cause[0], index]
    return links


def _fault_to_json(row: Mapping[str, Any], board_indexes: Mapping[str, int]) -> dict[str, Any]:
    times = {stage: row[f"{stage}_ns"] for stage in ("planned", "applied", "proven", "healed")}
    return {
        "id": row["id"],
        "kind": row["kind"],
        "shade": fault_css_class(row["kind"]),
        "further": row["is_further"],
        "boards": [board_indexes[name] for name in row["boards"] if name in board_indexes],
        **{stage: None if at_ns is None else at_ns // 1000 for stage, at_ns in times.items()},
    }
