"""Which boards a fault of sites separates, given the routes that they have reported."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ...config.faults.kinds import KINDS
from ...config.faults.planned import PlannedFault
from ...config.rig.sites import Sites
from ...on_gateway.links.rule import LinkRule


def site_fault_rules(
    fault: PlannedFault, boards: Sequence[str], sites: Sites, routes: Mapping[str, str]
) -> list[LinkRule]:
    """The link rules that would do the same. boards: those that the fault selects. routes: of all boards."""
    kind = KINDS[fault.kind]

    def is_cut(source: str, target: str) -> bool:
        if kind.takes_route and not kind.stops_broker:
            return any(board in boards and routes[board] == fault.parameters["site"] for board in (source, target))
        if not {routes[source], routes[target]} <= set(sites.names):  # the host relays a cable
            return False
        lost_sites = fault.parameters.get("between") or [fault.parameters["site"]]
        return set(lost_sites) <= set(sites.broker_path(routes[source], routes[target]))

    pairs = ((source, target) for source in routes for target in routes if is_cut(source, target))
    return [LinkRule(fault.id, "drop", (source,), (target,)) for source, target in pairs]
