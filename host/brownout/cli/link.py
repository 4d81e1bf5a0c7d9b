"""brownout link: cuts or degrades the links between boards by hand."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import click

from ..errors import UsageError
from .common import (
    TimeParamType,
    boards_command_decorator,
    json_option,
    open_rig_for_command,
    require_board_selection,
    rig_option,
    select_boards,
)
from .printing import echo_line, print_result

if TYPE_CHECKING:
    from ..contracts import Link, LinkCount
    from ..labs.open_rig import OpenRig

WAIT_STEP_S = 1.0  # how often a held fault is checked
for_option = click.option(
    "--for", "for_s", type=TimeParamType(0.1, 86_400), help="Hold the fault this long, such as 30s, and then undo it."
)


@click.group()
def link() -> None:
    """Cut or degrade the links between boards.

    With --for, a command holds its fault for that long and then undoes it. Without --for, it returns at once and leaves
    the fault in place. In a virtual lab, it does not expire: undo it with `brownout link clear`. On a bench, real or
    imitated, each fault expires after `lease_s` seconds (a setting in the rig file), so that none is left behind if
    this computer crashes.

    On real boards, these commands need a `[links]` table in the rig file. Without one, only a campaign can inject link
    faults.
    """


@contextmanager
def _open_links(rig_name: str, *, read_only: bool = False) -> Iterator[OpenRig]:
    from ..labs.bench.manual_rules import keep_manual_rules

    with (
        open_rig_for_command(rig_name, read_only=read_only) as open_rig,
        keep_manual_rules(open_rig.link, open_rig.rig.source, read_only=read_only) as warnings,
    ):
        for warning in warnings:
            echo_line(f"warning: {warning}", err=True)
        yield open_rig


def _apply_link_fault(
    rig_name: str, as_json: bool, for_s: float | None, kind: str, boards: Sequence[str], parameters: dict[str, Any]
) -> None:
    """Sets the rules for one kind of fault, as a campaign would."""
    from ..labs.bench import BenchSpec
    from ..labs.open_rig import apply_link_fault

    with _open_links(rig_name) as open_rig:
        rules = apply_link_fault(open_rig, kind, boards, parameters)
        if isinstance(place := open_rig.rig.place, BenchSpec):
            selected = [board for board in open_rig.rig.boards if board.name in boards]
            for warning in place.describe_idle_keys(selected, [kind], is_outage_test=False):
                echo_line(f"warning: {warning}", err=True)
        duration = f"for {for_s:g} s" if for_s else "until `brownout link clear`"
        if not for_s and isinstance(open_rig.rig.place, BenchSpec):
            duration = f"for {open_rig.rig.place.links.lease_s:g} s (the rig's lease_s; --for sets another time)"
        try:
            print_result(as_json, rules, lambda: echo_line(f"in effect {duration}: {', '.join(rules)}"))
            sys.stdout.flush()
            if for_s:
                _hold_rules(open_rig.link, rules, for_s)
        finally:
            if for_s:
                open_rig.link.clear(rules)
                echo_line("cleared", err=True)


def _hold_rules(link: Link, rules: Sequence[str], for_s: float) -> None:
    """Waits, and then shows what the rules matched. Raises RigError if a gateway has ended one early."""
    end_s = time.monotonic() + for_s
    counts = link.counts(rules)
    while (remaining_s := end_s - time.monotonic()) > 0:
        time.sleep(min(remaining_s, WAIT_STEP_S))
        counts = link.counts(rules)
    for count in counts:
        echo_line(_format_count(count), err=True)


def _format_count(count: LinkCount) -> str:
    return f"{count.rule:24} {count.source:>8} -> {count.target:8} matched {count.matched:6}  passed {count.passed:6}"


def _selected_boards(rig_name: str, boards: tuple[str, ...], where: str | None) -> list[str]:
    from ..config.rig.file import load_rig

    require_board_selection(boards, where)
    rig = load_rig(rig_name)
    return select_boards(rig, boards, where, [board.name for board in rig.boards])


@boards_command_decorator(link, for_option)
def isolate(
    boards: tuple[str, ...], rig_name: str, as_json: bool, where: str | None = None, for_s: float | None = None
) -> None:
    """Isolate BOARDS from the network.

    Brownout's network messages to and from these boards are dropped, even those between them or with this computer. By
    default, the boards can still connect to the MQTT broker.
    """
    _apply_link_fault(rig_name, as_json, for_s, "isolate", _selected_boards(rig_name, boards, where), {})


@link.command()
@click.argument("groups", nargs=-1, required=True, metavar="GROUP GROUP...")
@rig_option("lab")
@json_option
@for_option
def split(groups: tuple[str, ...], rig_name: str, as_json: bool, for_s: float | None = None) -> None:
    """Partition the boards into GROUPs.

    The groups cannot reach each other. A group is a list of board names separated by commas. Boards that are in no
    group keep all their links.
    """
    _partition_boards(groups, rig_name, as_json, for_s)


def _partition_boards(groups: Sequence[str], rig_name: str, as_json: bool, for_s: float | None) -> None:
    from ..config.faults.partitions import cuts_between_groups

    board_groups = [tuple(group.split(",")) for group in groups]
    all_boards = [name for group in board_groups for name in group]
    if len(board_groups) < 2 or len(set(all_boards)) != len(all_boards):
        raise UsageError(
            f"link split: {' '.join(groups)}; allowed: two or more groups, no board twice, as in b1,b2 b3,b4"
        )
    cuts = [[list(sources), list(targets)] for sources, targets in cuts_between_groups(board_groups)]
    _apply_link_fault(rig_name, as_json, for_s, "split", all_boards, {"cuts": cuts})


@boards_command_decorator(link, for_option)
def cut(
    boards: tuple[str, ...], rig_name: str, as_json: bool, where: str | None = None, for_s: float | None = None
) -> None:
    """Cut the links between BOARDS.

    If you name several boards, they can no longer reach each other, but still reach the boards that you did not name.
    If you name only one board, it is cut off from all other boards. In both cases, every board can still talk to this
    computer.
    """
    from ..config.rig.file import load_rig

    has_groups = where is None and any("," in name for name in boards)
    groups = list(boards) if has_groups else _selected_boards(rig_name, boards, where)
    if len(groups) == 1:
        names = groups[0].split(",")
        groups.append(",".join(board.name for board in load_rig(rig_name).boards if board.name not in names))
        if not groups[1]:
            raise UsageError(f"link cut: there is no board besides {groups[0]}; `link isolate` cuts off the host too")
    _partition_boards(groups, rig_name, as_json, for_s)


@link.command("one-way")
@click.option(
    "--from",
    "sources",
    required=True,
    help="The boards whose messages are dropped, separated by commas. `host` stands for this computer.",
)
@click.option(
    "--to", "targets", required=True, help="The boards that no longer receive those messages, separated by commas."
)
@rig_option("lab")
@json_option
@for_option
def one_way(sources: str, targets: str, rig_name: str, as_json: bool, for_s: float | None = None) -> None:
    """Drop messages in one direction only."""
    _apply_link_fault(rig_name, as_json, for_s, "one_way", (), {"from": sources.split(","), "to": targets.split(",")})


@boards_command_decorator(
    link,
    for_option,
    click.option(
        "--percent",
        type=click.FloatRange(0.1, 100),
        required=True,
        help="The percentage of messages to drop between these boards and any other board, in both directions. Where a "
        "bench uses `tc` for this, it drops packets instead, which TCP sends again.",
    ),
)
def loss(
    boards: tuple[str, ...],
    percent: float,
    rig_name: str,
    as_json: bool,
    where: str | None = None,
    for_s: float | None = None,
) -> None:
    """Drop a percentage of the messages of BOARDS."""
    _apply_link_fault(rig_name, as_json, for_s, "loss", _selected_boards(rig_name, boards, where), {"percent": percent})


@boards_command_decorator(
    link,
    for_option,
    click.option(
        "--by",
        "ms",
        type=TimeParamType(1, 60_000, "ms"),
        required=True,
        help="The delay of messages between these boards and any other board, such as 250ms. A plain number is in ms.",
    ),
)
def delay(
    boards: tuple[str, ...],
    ms: float,
    rig_name: str,
    as_json: bool,
    where: str | None = None,
    for_s: float | None = None,
) -> None:
    """Delay the messages of BOARDS."""
    _apply_link_fault(rig_name, as_json, for_s, "delay", _selected_boards(rig_name, boards, where), {"ms": ms})


@link.command()
@click.argument("ids", nargs=-1)
@rig_option("lab")
def clear(ids: tuple[str, ...], rig_name: str) -> None:
    """Undo link faults.

    A link fault consists of rules, whose IDs are printed when you apply it. The command removes the rules in IDS, or
    all rules if you name none.
    """
    with _open_links(rig_name) as open_rig:
        if ids and (absent_ids := sorted(set(ids) - {count.rule for count in open_rig.link.counts()})):
            echo_line(
                f"warning: not in effect: {', '.join(absent_ids)}; `brownout link counts` lists the rules", err=True
            )
        open_rig.link.clear(list(ids) or None)
    echo_line("cleared")


@link.command()
@rig_option("lab")
@json_option
def counts(rig_name: str, as_json: bool) -> None:
    """Show how many messages each rule matched.

    A link fault consists of rules that drop or delay messages. For each rule, sender and receiver, the command shows
    how many messages the rule dropped or delayed (`matched`), and how many it left alone (`passed`).
    """
    from dataclasses import asdict

    with _open_links(rig_name, read_only=True) as open_rig:
        rule_counts = open_rig.link.counts()
    rows = map(_format_count, rule_counts)
    print_result(as_json, [asdict(count) for count in rule_counts], rows)
