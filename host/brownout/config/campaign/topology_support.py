"""Lays a campaign's network over the boards of a rig, and refuses what its protocols or the rig cannot do."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ...contracts import Support
from ...errors import UsageError
from ...protocols.registry import PROTOCOLS, filter_protocols
from ...util.plurals import inflect
from ..rig.boards import MAX_BOARDS
from ..rig.file import Rig
from .file import Campaign


def connect_boards(campaign: Campaign, rig: Rig, boards: Sequence[str], seed: int) -> Campaign:
    """Returns the campaign with the rig's names for its boards, and with the neighbours of each."""
    shipped = filter_protocols(lambda protocol: protocol.source is None, campaign.protocols)
    if shipped and len(boards) > MAX_BOARDS:
        raise UsageError(
            f"{campaign.source}: {shipped[0]} keeps a record of every board, and takes at most {MAX_BOARDS};"
            f" for {len(boards)} boards, list only your own protocols in campaign.protocols"
        )
    campaign = rename_boards(campaign, boards)
    if campaign.network is None:
        return campaign
    network = campaign.network.connect(boards, seed, campaign.source)
    if network.neighbours and (names := [name for name in campaign.protocols if PROTOCOLS[name].full_mesh]):
        raise UsageError(
            f"{campaign.source}: network.topology: {' and '.join(names)} {inflect(len(names), 'needs', 'need')} a link"
            " between"
            " every two boards; allowed: mesh, or only gossip and your own protocols in campaign.protocols"
        )
    for kind, is_needed in zip(
        ("one_way", "delay", "loss"), (network.neighbours, *network.worst_conditions), strict=True
    ):
        if is_needed and rig.support[kind] is Support.ABSENT:
            raise UsageError(
                f"{rig.source}: this [network] needs a rig that can do the fault {kind}; try --rig virtual"
            )
    return replace(campaign, network=network)


def map_own_board_names(campaign: Campaign, boards: Sequence[str]) -> dict[str, str]:
    """A name in the user's files -> the board that stands for it; empty if those files use the boards' names."""
    return {} if set(campaign.names) <= set(boards) else dict(zip(campaign.names, boards, strict=False))


def rename_boards(campaign: Campaign, boards: Sequence[str]) -> Campaign:
    if not (new_names := map_own_board_names(campaign, boards)):
        return campaign
    network, churn = campaign.network, campaign.churn

    def rename(names: Sequence[str]) -> tuple[str, ...]:
        return tuple(new_names.get(name, name) for name in names)

    if network is not None:
        links = (
            replace(link, first=rename([link.first])[0], second=rename([link.second])[0]) for link in network.links
        )
        network = replace(network, links=tuple(links))
    if churn is not None and isinstance(churn.select, tuple):
        churn = replace(churn, select=rename(churn.select))
    faults = tuple(fault.restrict_to_boards(rename) or fault for fault in campaign.faults)
    operations = [
        replace(
            operation,
            boards=rename(operation.boards),
            again={new_names.get(name, name): after_s for name, after_s in operation.again.items()},
        )
        for operation in campaign.workload.operations
    ]
    campaign = replace(campaign, steps=tuple(step.rename_boards(new_names) for step in campaign.steps))
    if campaign.leading is not None:
        campaign = replace(campaign, leading=campaign.leading.rename_boards(new_names))
    if campaign.sites is not None:
        campaign = replace(campaign, sites=campaign.sites.map_boards(rename))
    waits = tuple(wait.restrict_to_boards(rename) or wait for wait in campaign.waits)
    return replace(campaign.doing(operations), network=network, churn=churn, faults=faults, waits=waits, names=())
