"""Draws the kind and the key of an adversary's requests from the campaign's load. Their values come from the client."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from ...config.campaign.file import Campaign
from ...consistency.workloads import operation_definition
from ...protocols.operations import GOSSIP_OPERATIONS, OperationContext, random_gossip_key

WEIGHT_FACTORS = (0.25, 1.0, 1.0, 4.0)
MAX_KEYS = 4  # with few keys a read soon shows what became of a write, but the next write soon hides it


class RequestMix:
    """The operations of one seed. `names` is empty if the campaign has no random load."""

    def __init__(self, campaign: Campaign, random: Random) -> None:
        load = campaign.workload
        rates: dict[str, float] = {}
        if load.operations:  # the campaign's own script stays as it is
            load = replace(load, clients=0, rumours_per_s=0.0)
        if load.clients and load.operations_per_s and (total := sum(load.mix.values())):
            rates |= {name: load.operations_per_s * weight / total for name, weight in load.mix.items()}
        if load.rumours_per_s:
            rates |= {"write": load.rumours_per_s * (1 - load.deletes), "delete": load.rumours_per_s * load.deletes}
        self.names = sorted(name for name, rate in rates.items() if rate)
        self.specs = {name: operation_definition(load.model, name, campaign.protocols) for name in self.names}
        for spec in list(self.specs.values()):
            if spec.after:
                self.specs.setdefault(spec.after, operation_definition(load.model, spec.after, campaign.protocols))
        self._has_rumours = bool(load.rumours_per_s)
        self._weights = [rates[name] * random.choice(WEIGHT_FACTORS) for name in self.names]
        self._all_key_count = load.keys
        self.key_count = min(load.keys, random.choice((1, 2, MAX_KEYS, MAX_KEYS)))

    def draw_name(self, random: Random) -> str:
        return random.choices(self.names, self._weights)[0]

    def draw_first_request(self, client: int, random: Random) -> tuple[str, str]:
        """The first clients take each kind of operation once, because the closing examination asks for those used."""
        name = self.names[client - 1] if client <= len(self.names) else self.draw_name(random)
        return self.draw_request(name, OperationContext(random, client, 1, self.key_count, {}))

    def draw_request(self, name: str, context: OperationContext, has_any_key: bool = False) -> tuple[str, str]:
        """Returns (operation, key): the named operation, or the one that has to come before it for this client."""
        spec = self.specs[name]
        if spec.after and spec.after not in context.last_seen:
            spec = self.specs[spec.after]
        draw_key = random_gossip_key if self._has_rumours and name in GOSSIP_OPERATIONS else spec.key
        return spec.name, draw_key(replace(context, key_count=self._all_key_count if has_any_key else self.key_count))

    def choose_board(self, name: str, client: int, preferred: str, boards: Sequence[str]) -> str:
        """Some data types promise something only to a client that always asks the same board."""
        return boards[client % len(boards)] if self.specs[name].stays else preferred
