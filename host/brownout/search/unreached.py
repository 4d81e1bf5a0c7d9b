"""Says what a search has never reached in a user's protocol. A bug there cannot have been found."""

from __future__ import annotations

from collections.abc import Container, Sequence

from ..config.campaign.file import Campaign
from ..consistency.workloads import operation_definition
from ..protocols.coverage import BLOCK, LIMIT, SKIP, Place, list_places
from ..util.plurals import join_names
from .custom_protocols import custom_protocol_names

MAX_NAMED_PLACES = 12


def list_own_places(campaign: Campaign) -> list[Place]:
    files = [f"{name}.py" for name in custom_protocol_names(campaign)] if campaign.program is None else []
    files = [file for file in files if file in campaign.sources]  # an application's operations have none
    return [place for file in files for place in list_places(file, campaign.sources[file])]


def list_unreached(places: Sequence[Place], reached: Container[str]) -> list[Place]:
    """Leaves out what lies within an unreached block."""
    unreached: list[Place] = []
    for place in sorted(places, key=lambda place: (place.file, place.first_line, -place.last_line)):
        is_within = any(
            block.sort == BLOCK and block.file == place.file and block.first_line <= place.first_line <= block.last_line
            for block in unreached
        )
        if place.key not in reached and not is_within:
            unreached.append(place)
    return unreached


def describe_unreached(campaign: Campaign, reached: Container[str]) -> list[str]:
    """A sentence for each sort of place that has unreached ones."""
    unreached = list_unreached(list_own_places(campaign), reached)
    headings = {
        BLOCK: "lines that never ran",
        SKIP: "conditions that were always true",
        LIMIT: "limits in your protocol that were never reached",
    }
    sentences = []
    for sort, heading in headings.items():
        if places := [place for place in unreached if place.sort == sort]:
            sentences.append(f"{heading}: {_format_places(places)}")
    if names := _list_unrepeated_operations(campaign):
        sentences.append(f'no request for {join_names(names)} was sent twice, since OPERATIONS has no "again" for that')
    return sentences


def _format_places(places: Sequence[Place]) -> str:
    """Such as `lease.py:31-33, 40`."""
    texts, last_file = [], ""
    for place in places[:MAX_NAMED_PLACES]:
        lines = "-".join(map(str, sorted({place.first_line, place.last_line})))
        texts.append(place.name or (lines if place.file == last_file else f"{place.file}:{lines}"))
        last_file = place.file
    others = f", and {len(places) - MAX_NAMED_PLACES} more" if len(places) > MAX_NAMED_PLACES else ""
    return ", ".join(texts) + others


def _list_unrepeated_operations(campaign: Campaign) -> list[str]:
    """A model may forbid repetitions itself, and then the protocol has no say."""
    load = campaign.workload
    if load.model or campaign.program is not None or not (load.clients and load.operations_per_s):
        return []
    specs = [operation_definition(None, name, campaign.protocols) for name, weight in load.mix.items() if weight]
    return [spec.name for spec in specs if not spec.again and not spec.is_read]
