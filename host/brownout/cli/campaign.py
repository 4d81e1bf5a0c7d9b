"""brownout campaign: lists campaigns and describes one. Must not run any."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from ..config.campaign.file import CampaignPart
from ..util.plurals import inflect
from .common import complete_campaigns, json_option, rig_option, warn_of_ineffective_settings
from .printing import echo_line, print_json, print_result, rich_console

if TYPE_CHECKING:
    from ..config.campaign.file import Campaign, FaultSpec


@click.group()
def campaign() -> None:
    """List or show campaigns.

    A campaign is a TOML file that describes a test: the number of boards, their load, and the faults to inject.
    """


@campaign.command("list")
@rig_option("")
@json_option
def list_campaigns(as_json: bool, rig_name: str = "") -> None:
    """List the shipped campaigns.

    If a rig is selected, the list shows which campaigns its boards can run, and what they lack for each of the others.
    """
    from ..config.campaign.file import load_campaign
    from ..util import resources

    campaigns = [
        load_campaign(name) for name in (*resources.bundled_campaigns(), *resources.bundled_outage_campaigns())
    ]
    name_width = max(len(entry.name) for entry in campaigns)
    summaries = [_campaign_summary(entry) for entry in campaigns]
    if not rig_name:
        rows = [
            f"{entry.name:{name_width}} {entry.boards:3} {inflect(entry.boards, 'board'):6} {entry.duration_s:5g} s "
            f" {entry.description}"
            for entry in campaigns
        ]
        print_result(as_json, summaries, rows)
        return
    from ..config.rig.file import load_rig
    from ..labs.campaign_support import find_what_rig_lacks

    rig, rows = load_rig(rig_name), []
    findings = [find_what_rig_lacks(entry, rig) for entry in campaigns]
    changes = [notes for lacks, notes in findings if not lacks]
    common_notes = [note for note in (changes or [()])[0] if all(note in notes for notes in changes)]
    for entry, summary, (lacks, notes) in zip(campaigns, summaries, findings, strict=True):
        summary |= {"runs": not lacks, "lacks": lacks, "changes": list(notes)}
        own_notes = [note for note in notes if note not in common_notes]
        status = f"lacks  {'; '.join(lacks)}" if lacks else f"runs   {'; '.join(own_notes)}"
        rows.append(f"{entry.name:{name_width}} {status}".rstrip())
    total = f"rig {rig.name} runs {sum(summary['runs'] for summary in summaries)} of {len(summaries)} campaigns"
    print_result(as_json, summaries, [*rows, "; ".join([total, *common_notes])])


@campaign.command()
@click.argument("name", shell_complete=complete_campaigns)
@json_option
def show(name: str, as_json: bool) -> None:
    """Show the plan of campaign NAME.

    Prints the campaign's number of boards, duration and faults. NAME is a campaign file, or a name from `brownout
    campaign list`.
    """
    from ..config.campaign.board_names import list_unknown_board_warnings
    from ..config.campaign.file import load_campaign

    loaded_campaign = load_campaign(name)
    warn_of_ineffective_settings(loaded_campaign)
    for warning in list_unknown_board_warnings(loaded_campaign):
        echo_line(f"{loaded_campaign.name}: warning: {warning}", err=True)
    if as_json:
        print_json(
            _campaign_summary(loaded_campaign)
            | {"faults": [_fault_to_table(fault) for fault in loaded_campaign.faults]}
        )
        return
    console = rich_console()
    console.print(f"{loaded_campaign.name} ({loaded_campaign.source})")
    if loaded_campaign.description:
        console.print(f"  {loaded_campaign.description}")
    console.print(f"  {CampaignPart.of(loaded_campaign.subject).describe_boards(loaded_campaign)}")
    if loaded_campaign.expects:
        console.print(f"  expects {', '.join(loaded_campaign.expects)} to fail")
    for fault in loaded_campaign.faults:
        fault_table = _fault_to_table(fault)
        start_text = (
            f"{fault_table.pop('at_s'):g} s"
            if fault.when is None
            else f"from {fault_table.pop('at_s'):g} s, when {fault_table.pop('when')}"
        )
        kind, for_s = fault_table.pop("kind"), fault_table.pop("for_s")
        length = "good" if fault_table.pop("for_good", False) else f"{for_s:g} s"
        details = ", ".join(f"{key} {_format_fault_parameter(value)}" for key, value in fault_table.items())
        console.print(f"  {start_text:>8}  {kind} for {length}{': ' if details else ''}{details}")
    if loaded_campaign.nemesis is not None:
        min_interval_s, max_interval_s = loaded_campaign.nemesis.every_s
        console.print(
            f"  random faults, one every {min_interval_s:g} to {max_interval_s:g} s:"
            f" {', '.join(loaded_campaign.nemesis.kinds)}"
        )


def _campaign_summary(campaign: Campaign) -> dict[str, Any]:
    return {
        "name": campaign.name,
        "file": campaign.source,
        "description": campaign.description,
        "duration_s": campaign.duration_s,
        "voters": campaign.voters,
        "learners": campaign.learners,
        "serial_only": campaign.serial_only,
        "protocols": list(campaign.protocols),
        "kinds": list(campaign.kinds),
        "expects": list(campaign.expects),
    }


def _fault_to_table(fault: FaultSpec) -> dict[str, Any]:
    """Returns the fault as a table like the one in its file, without empty keys."""
    table = {
        "kind": fault.kind,
        "at_s": fault.at_s,
        "for_s": fault.for_s,
        "jitter_s": fault.jitter_s or None,
        "select": fault.select,
        "when": fault.when,
        "shape": fault.shape,
        "groups": fault.groups,
        **fault.parameters,
    }
    return {key: value for key, value in table.items() if value is not None}


def _format_fault_parameter(value: Any) -> str:
    if not isinstance(value, (list, tuple)):
        return str(value)
    separator = " | " if any(isinstance(item, (list, tuple)) for item in value) else " "
    return separator.join(map(_format_fault_parameter, value))
