"""Firmware in which one operation is broken in one way, on all boards or on one. It wraps the node, not the sources."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from typing import NamedTuple

from brownout.checkers.analysis.run.run import Run
from brownout.labs.simulated.factories import BoardFactories
from brownout.labs.simulated.runs import Simulated
from brownout.protocols.registry import DEFAULT_PROTOCOLS, OPERATION_IDS, PROTOCOLS, custom_protocols
from brownout_node.core import schema
from brownout_node.core.node import Node
from sim_runner import run_on_sim

DEFECTS = DOES_NOTHING, ANSWERS_WRONGLY, REFUSES, REFUSES_AFTER_REBOOT, REFUSES_BUT_ACTS = (
    "does-nothing",
    "answers-wrongly",
    "refuses",
    "refuses-after-reboot",
    "refuses-but-acts",
)
SCOPES = ALL_BOARDS, ONE_BOARD = ("all", "one")


class Case(NamedTuple):
    protocol: str
    operation: str
    defect: str
    scope: str

    def __str__(self) -> str:
        return "-".join(self)


def all_cases() -> Iterator[Case]:
    for protocol in [name for name in PROTOCOLS if not custom_protocols([name])]:
        for operation in PROTOCOLS[protocol].operations:
            yield from (Case(protocol, operation, defect, scope) for defect in DEFECTS for scope in SCOPES)


class BrokenNode(Node):
    def __init__(self, case: Case, refusal: int, *arguments: object) -> None:
        self._case, self._refusal = case, refusal
        self._broken_requests: set[tuple[int, int]] = set()
        super().__init__(*arguments)

    def command(self, client, request, operation, *arguments):
        defect = self._case.defect if operation == OPERATION_IDS[self._case.operation] else None
        if defect == DOES_NOTHING:
            Node.reply(self, client, request, schema.OK, None, 0)
        elif defect == REFUSES or (defect == REFUSES_AFTER_REBOOT and self.boot > 1):
            Node.reply(self, client, request, self._refusal, None, 0)
        else:
            if defect in (ANSWERS_WRONGLY, REFUSES_BUT_ACTS):
                self._broken_requests.add((client, request))
            super().command(client, request, operation, *arguments)

    def reply(self, client, request, status, value, height):
        if (client, request) in self._broken_requests:
            if self._case.defect == REFUSES_BUT_ACTS:
                status, value, height = self._refusal, None, 0
            elif value is not None:
                value = _falsify(value)
            elif status == schema.OK:
                status = schema.MISMATCH
        super().reply(client, request, status, value, height)


def _falsify(value: str) -> str:
    """A value of the same form: a number that is one more, or a text with another first letter."""
    first, space, rest = value.partition(" ")
    return f"{int(first) + 1}{space}{rest}" if first.lstrip("-").isdigit() else f"z{value[1:]}"


def shipped_campaign(protocol: str) -> str:
    return "demo" if protocol in DEFAULT_PROTOCOLS else protocol.replace("_", "-")


@cache
def _last_rebooted_board(campaign: str) -> str:
    boots = Run(run_on_sim(campaign, traced=False, checked=False).history).boots
    return max(boots, key=lambda board: (len(boots[board]) > 1, boots[board][-1].began_ns))


def run_case(case: Case, refusal: int = schema.REFUSED) -> Simulated:
    """Runs the protocol's shipped campaign with seed 1. A single broken board is one that the campaign restarts."""
    campaign = shipped_campaign(case.protocol)
    broken_board = _last_rebooted_board(campaign) if case.scope == ONE_BOARD else None

    def make_factories(config):
        name = next(name for number, name, _weight in config["roster"] if number == config["board"])
        is_broken = broken_board in (None, name)
        return BoardFactories(node=partial(BrokenNode, case, refusal)) if is_broken else BoardFactories()

    return run_on_sim(campaign, parts=make_factories, traced=False)
