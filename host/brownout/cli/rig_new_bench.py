"""The questions of `brownout rig new --bench`, and what it finds out between them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import click

from ..config.rig.boards import BoardSpec, GatewaySpec
from ..contracts import Gateway
from ..hardware.gateway.sudo import Sudo
from ..labs.bench.hub_discovery import HubFinder, HubPort
from ..labs.bench.new_rig import GatewayFacts
from ..labs.desk.ports import PortIdentity, is_networked
from .printing import echo_line

PLAIN_EXPLANATION = """\
{names}: too little memory for TLS. They can use plain MQTT, each with its own password and access list.
Whoever can read their Wi-Fi traffic could then act as one of them. If you say no, they use their USB cables."""


def open_sudo(gateway: Gateway, spec: GatewaySpec) -> Sudo:
    question = f"password {f'of {spec.user} ' if spec.user else ''}on {spec.host}, for sudo"
    return Sudo(gateway, lambda: str(click.prompt(question, hide_input=True, err=True)))


def choose_broker_address(facts: GatewayFacts, *, assume_yes: bool) -> GatewayFacts:
    """Asks which of the gateway's addresses the boards reach, if this machine comes by a VPN and there are several."""
    if facts.is_address_in_doubt and not assume_yes:
        question = "The gateway's address on the boards' network"
        choices = click.Choice(facts.candidates)
        facts = replace(facts, address=click.prompt(question, type=choices, default=facts.address, err=True))
    if facts.ssh_address not in ("", facts.address):
        echo_line(f"boards get the address {facts.address}, since {facts.ssh_address} belongs to a VPN", err=True)
    return facts


def choose_connections(
    identities: Sequence[PortIdentity], wifi: Mapping[str, str] | None, *, assume_yes: bool
) -> list[BoardSpec]:
    """Names the boards, and decides how each reaches the broker. None goes without TLS unless the user agrees."""
    boards, small_boards = [], []
    for number, identity in enumerate(identities, 1):
        is_serial = identity.model and not is_networked(identity, wifi)
        mesh = "serial" if is_serial else "mqtt"
        board = BoardSpec(f"b{number}", identity.model, identity.port, mesh=mesh)
        boards.append(replace(board, psram=identity.has_psram))
        if not is_serial and not identity.has_room_for_tls:
            small_boards.append(boards[-1])
    if not small_boards:
        return boards
    echo_line(PLAIN_EXPLANATION.format(names=", ".join(board.name for board in small_boards)), err=True)
    is_plain = assume_yes or click.confirm("Let them connect without TLS?", err=True)
    return [
        board if board not in small_boards else replace(board, tls=False) if is_plain else replace(board, mesh="serial")
        for board in boards
    ]


def find_hub_ports(
    gateway: Gateway, spec: GatewaySpec, boards: Sequence[BoardSpec], *, assume_yes: bool
) -> dict[str, HubPort]:
    """Returns board -> the hub port that switches it, and says why the other boards have none."""
    if not boards:
        return {}
    finder = HubFinder(gateway, open_sudo(gateway, spec), {board.name: board.port for board in boards})
    candidates = finder.find_candidates()
    for board, candidate in candidates.items():
        echo_line(f"{board} is on {candidate}", err=True)
    question = "Switch each of these ports off and on, to see which board it powers?"
    if candidates and not (assume_yes or click.confirm(question, err=True)):
        finder.problems |= dict.fromkeys(candidates, "its port was not tried")
        candidates = {}
    if candidates:
        echo_line("switching each port off and on, which takes a few seconds for each board", err=True)
    hub_ports = {board: candidate for board, candidate in candidates.items() if finder.confirm(board, candidate)}
    for name in (board.name for board in boards):
        result = f"switched by {hub_ports[name]}" if name in hub_ports else f"no switch: {finder.problems[name]}"
        echo_line(f"{name:9} {result}")
    if len(hub_ports) < len(boards):
        echo_line("note      a bench runs only with a switch for every board: docs/guides/troubleshooting.md", err=True)
    return hub_ports
