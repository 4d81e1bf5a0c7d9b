"""Finds the names in a campaign that none of its boards has, before a rig is known. A rig may still have such names."""

from __future__ import annotations

from collections.abc import Iterator

from ...util.toml_reader import spelling_hint
from ..faults.kinds import HOST
from .file import Campaign
from .network import abbreviate_boards


def list_unknown_board_warnings(campaign: Campaign) -> list[str]:
    """The campaign's boards are b1, b2 and so on, as on every rig that makes its own, and those in its `names`."""
    numbered_boards = [f"b{number}" for number in range(1, campaign.boards + 1)]
    known_boards = [*campaign.names, *numbered_boards]
    return [
        f"{place}: unknown board {name!r}{spelling_hint(name, known_boards)}; the campaign has"
        f" {abbreviate_boards(campaign.names or numbered_boards)}, unless your rig file names its boards otherwise"
        for place, name in dict.fromkeys(_iter_named_boards(campaign))
        if name not in known_boards
    ]


def _iter_named_boards(campaign: Campaign) -> Iterator[tuple[str, str]]:
    """Yields each place in the file that names a board, with that name."""
    for fault in campaign.faults:
        if isinstance(fault.select, tuple):
            yield from ((f"{fault.place}.select", name) for name in fault.select)
        for group in fault.groups or ():
            yield from ((f"{fault.place}.groups", name) for name in group)
        for key in ("from", "to"):
            yield from ((f"{fault.place}.{key}", name) for name in fault.parameters.get(key, ()) if name != HOST)
    yield from ((place, name) for place, names in campaign.boards_by_place.items() for name in names)
    if campaign.churn is not None and isinstance(campaign.churn.select, tuple):
        yield from (("churn.select", name) for name in campaign.churn.select)
    for link in campaign.network.links if campaign.network else ():
        yield from ((link.place, name) for name in (link.first, link.second))
    for site, names in campaign.sites.boards.items() if campaign.sites else ():
        yield from ((f"sites.{site}", name) for name in names)
    if campaign.under_test is not None:
        yield from (("under_test.boards", name) for name in campaign.under_test.boards)
        yield from ((f"under_test.{key}", name) for key, name in campaign.under_test.list_named_boards())
