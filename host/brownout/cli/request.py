"""brownout request: sends one request to boards that are running."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import click

from ..errors import UsageError
from .common import (
    CommandFunction,
    complete_campaigns,
    json_option,
    open_rig_for_command,
    rig_option,
    select_boards,
    split_names,
)
from .exit_codes import EXIT_CODES
from .printing import print_result

if TYPE_CHECKING:
    from ..config.campaign.file import Campaign
    from ..history.types import Operation

NO_ANSWER_ADVICE = "no answer; it may still take effect. Is the board on, flashed, and in contact with the others?"


def protocols_option(help_text: str) -> Callable[[CommandFunction], CommandFunction]:
    return click.option(
        "--campaign", "campaign_name", metavar="CAMPAIGN", shell_complete=complete_campaigns, help=help_text
    )


def load_campaign_of_protocols(name: str) -> Campaign:
    """Raises UsageError unless its boards run protocols that can be flashed."""
    from ..config.campaign.file import load_campaign
    from ..config.campaign.plan_part import PlanPart
    from ..config.campaign.portability import require_portable_protocols

    campaign = load_campaign(name)
    if campaign.program is not None or not PlanPart.of(campaign.subject).is_flashed:
        raise UsageError(f"{campaign.source}: its boards run no protocols; allowed: a campaign with `protocols`")
    require_portable_protocols(campaign)
    return campaign


@click.command()
@click.argument("boards")
@click.argument("operation")
@click.argument("key")
@click.argument("value", required=False)
@click.option("--expected", help="For `cas`: the value that the key must have.")
@protocols_option("The campaign with whose protocols the boards were flashed, if it has operations of its own.")
@rig_option("lab")
@json_option
def request(
    boards: str,
    operation: str,
    key: str,
    value: str | None,
    expected: str | None,
    campaign_name: str | None,
    rig_name: str,
    as_json: bool,
) -> int:
    """Send a request to running BOARDS.

    Prints their answers, and neither flashes nor restarts them. BOARDS is one name, several with commas, or `all`. Each
    is asked in turn, so `brownout request all read KEY` shows what each board holds. OPERATION is `put`, `get` or `cas`
    on the voted log, `write`, `read` or `delete` on the gossip store, or one of your own protocol.
    An operation that writes a value needs VALUE.

    The exit code is 1 if a board refuses, and 3 if one does not answer.
    """
    from ..labs.manual_requests import read_manual_request, send_requests

    campaign = None if campaign_name is None else load_campaign_of_protocols(campaign_name)
    keys = {"operation": operation, "key": key, "value": value, "expected": expected}
    entry = read_manual_request({name: text for name, text in keys.items() if text is not None}, campaign)
    with open_rig_for_command(rig_name) as open_rig:
        names = select_boards(open_rig.rig, tuple(split_names(boards)), None, open_rig.names)
        answers = dict(zip(names, send_requests(open_rig, entry, names, campaign), strict=True))
    print_result(
        as_json,
        {name: {"status": answer.status, "value": answer.result} for name, answer in answers.items()},
        (f"{name:12} {_format_answer(answer)}" for name, answer in answers.items()),
    )
    statuses = {answer.status for answer in answers.values()}
    if statuses & {"timeout", "unsent"}:
        return EXIT_CODES["unknown"]
    return EXIT_CODES["valid" if statuses == {"ok"} else "invalid"]


def _format_answer(answer: Operation) -> str:
    if answer.status == "timeout":
        return NO_ANSWER_ADVICE
    return str(answer.status) if answer.result is None else f"{answer.status}: {answer.result}"
