"""Shows a run in the terminal with rich, from the same LiveState as the live page. Must not read the folder."""

from __future__ import annotations

import time
from collections.abc import Mapping
from functools import partial
from typing import Any

from rich.columns import Columns
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from ...util.plurals import format_count
from .follow import RunFollower
from .state import LiveState

REFRESH_INTERVAL_S = 0.2
MAX_LOG_LINES = 8
MIN_WIDE_TERMINAL_COLUMNS = 110
MAX_VOTE_ROWS = 6
MAX_BOARDS = 40
MAX_FAULTS = 24  # with more faults, only the latest and the next few are shown
VERDICT_COLOURS = {"valid": "green", "invalid": "red", "unknown": "yellow"}
STAGE_COLOURS = {"applied": "yellow", "proven": "yellow", "unproven": "red", "healed": "green"}


def watch_run(follower: RunFollower, console: Console, *, once: bool = False) -> None:
    """Shows the run until it ends. If the output is not a terminal, prints events line by line."""
    if once:
        _read_available_data(follower)
        follower.check_for_violations()
        console.print(follower.call_with_state(partial(render_dashboard, console.width)))
        return
    if not console.is_terminal:
        _print_log_until_ended(follower, console)
        return
    follower.has_terminal_viewer = True
    follower.start()
    with Live(console=console, auto_refresh=False, transient=True) as live:
        while not follower.has_ended:
            live.update(follower.call_with_state(partial(render_dashboard, console.width)), refresh=True)
            time.sleep(REFRESH_INTERVAL_S)
    console.print(follower.call_with_state(partial(render_dashboard, console.width)))


def _read_available_data(follower: RunFollower) -> None:
    """Reads everything that the folder contains now."""
    while follower.poll():
        pass
    follower.poll()


def _print_log_until_ended(follower: RunFollower, console: Console) -> None:
    printed_count = 0
    while True:
        follower.poll()
        has_ended = follower.has_ended
        lines, total_count = follower.call_with_state(_timestamped_log_lines)
        for timestamp, line in lines[len(lines) - min(total_count - printed_count, len(lines)) :]:
            console.print(f"{timestamp:>10}  {line['who']:12} {line['what']:14} {line['text']}", markup=False)
        printed_count = total_count
        if has_ended:
            console.print(follower.call_with_state(_render_heading))
            return
        time.sleep(REFRESH_INTERVAL_S)


def _timestamped_log_lines(live_state: LiveState) -> tuple[list[tuple[str, dict[str, Any]]], int]:
    """Returns the latest log lines, each with its time, and the total number of lines."""
    return [
        (_format_campaign_time(live_state, line["at_ns"]), line) for line in live_state.log_lines
    ], live_state.log_line_count


def render_dashboard(width: int, live_state: LiveState) -> RenderableType:
    """Renders the whole state, with the columns that fit a terminal of this width."""
    if live_state.firmware is not None:
        return Group(
            _render_heading(live_state),
            *_render_firmware_status(live_state.snapshot()["firmware"]),
            _faults_table(live_state),
            _event_log_table(live_state),
        )
    return Group(
        _render_heading(live_state),
        _render_totals(live_state),
        _boards_table(live_state, wide=width >= MIN_WIDE_TERMINAL_COLUMNS),
        Columns([*map(_votes_table, live_state.votes.to_json()), _faults_table(live_state)], padding=(0, 3)),
        _event_log_table(live_state),
    )


def _render_heading(live_state: LiveState) -> Text:
    run = live_state.run
    status = run["verdict"] or run["state"]
    text = Text()
    text.append(f"{status.upper()} ", style=f"bold {VERDICT_COLOURS.get(status, 'cyan')}")
    text.append(f"{run.get('campaign', '')}, seed {run.get('seed', '')}, {run.get('rung', '')}  {run['name']}")
    if not run["verdict"] and run["judged_s"] is not None:
        so_far = "invalid" if run["violations"] else "unknown" if run["why_not_valid"] else "valid"
        text.append(f"\n{so_far.upper()} so far", style=f"bold {VERDICT_COLOURS[so_far]}")
        text.append(
            f"{run['waiting_note']}; judged until {max(0, run['judged_s']):.0f} s, {run['behind_s']} s behind the run"
        )
        for violation in run["violations"]:
            text.append("\n{check} at {at_s:.1f} s, {when}: {detail}".format_map(violation), style="red")
        for line in filter(None, (*run["mishaps"], run["why_not_valid"])):
            text.append(f"\n{line}", style="yellow")
    if not run["verdict"] and (so_far := run.get("trials", {}).get("so_far")):
        text.append(f"\n{so_far.upper()} so far: {run['trials']['summary']}", style=f"bold {VERDICT_COLOURS[so_far]}")
    if shown := run.get("trials", {}).get("shown"):
        text.append(f"\nthe boards and faults below are those of '{shown}'")
    for remark in run["remarks"]:
        text.append(f"\n{remark}", style="yellow")
    for check in run["checks"]:
        if check["verdict"] != "valid":
            text.append(f"\n{check['name']}: {check['detail']}", style=VERDICT_COLOURS[check["verdict"]])
    return text


def _render_totals(live_state: LiveState) -> Text:
    totals = live_state.snapshot()["totals"]
    up_count = sum(board["state"] == "up" for board in live_state.boards.values())
    points = [live_state.time_series.points[second] for second in sorted(live_state.time_series.points)][-6:-1]
    decisions_per_s = sum(point["decisions"] for point in points) / max(1, len(points))
    text = Text(
        f"{up_count} of {format_count(len(live_state.boards), 'board')} up  "
        f" {format_count(totals['decisions'], 'decision')},"
        f" {decisions_per_s:.1f} per second   "
    )
    text.append(
        f"{live_state.distinct_digest_count()} distinct digests   ",
        style="yellow" if live_state.distinct_digest_count() > 1 else "",
    )
    text.append(f"{format_count(totals['received'], 'event')}, {totals['missing']} lost or late   ")
    text.append(f"{totals['ok']} of {format_count(totals['operations'], 'operation')} done")
    return text


def _render_firmware_status(status: Mapping[str, Any]) -> list[RenderableType]:
    """Renders the headline metrics, violations so far and boards of a run with the user's own firmware."""
    headlines = [f"{metric['value']} {metric['words']}" for metric in status["figures"]]
    violations = [
        Text(f"{violation['check']} ({violation['count']}): {violation['detail']}", style="red")
        for violation in status["broken"]
    ]
    table = _create_table("Boards", "board", "state", "last signal", "starts", "last line")
    for column, min_width in zip(table.columns, (5, 11, 9, 6), strict=False):
        column.min_width = min_width
    for name, board in sorted(status["boards"].items())[:MAX_BOARDS]:
        state = Text(
            board["state"], style={"working": "green", "not working": "bold red"}.get(board["state"], "yellow")
        )
        table.add_row(name, state, board["sign"], str(board["starts"]), Text(board["said"]))
    headlines += [f"{status['left']} left"] if status["left"] else []
    return [Text("   ".join(headlines)), *violations, table]


def _create_table(title: str, *columns: str) -> Table:
    table = Table(title=title, title_justify="left", title_style="bold", box=None, pad_edge=False)
    for column in columns:
        table.add_column(column, header_style="dim", no_wrap=True)
    return table


def _boards_table(live_state: LiveState, *, wide: bool) -> Table:
    extra_columns = ("digest", "last heard") if wide else ()
    table = _create_table("Boards", "board", "power", "boot", "role", "height", "events", *extra_columns, "")
    for board in list(live_state.boards.values())[:MAX_BOARDS]:
        state = Text(board["state"], style={"up": "green", "off": "bold red"}.get(board["state"], "dim"))
        digests = ", ".join(f"{protocol} {digest[:6]}" for protocol, digest in board["digests"].items())
        last_heard = (
            "" if board["last"] is None else f"{board['last']}, {_format_campaign_time(live_state, board['last_ns'])}"
        )
        role, note = Text(board["role"]), Text(board["note"])
        cells = (_format_optional(board["boot"]), role, _format_optional(board["height"]), str(board["events"]))
        table.add_row(board["name"], state, *cells, *((digests, last_heard) if wide else ()), note)
    return table


def _votes_table(vote_table: Mapping[str, Any]) -> Table:
    proposer_columns = ("proposer",) if vote_table["proposes"] else ()
    decision_columns = ("decided", "took" if proposer_columns else "") if vote_table["decides"] else ()
    table = _create_table(
        f"Votes and decisions: {vote_table['protocol']}",
        vote_table["of"],
        *proposer_columns,
        *vote_table["votes"],
        *decision_columns,
    )
    for row in vote_table["rows"][:MAX_VOTE_ROWS]:
        cells = [row["subject"], *([_format_optional(row["proposer"])] if proposer_columns else [])]
        cells += [str(len(row["votes"].get(name, ()))) for name in vote_table["votes"]]
        if decision_columns:
            duration = "" if row["took_ms"] is None else f"{row['took_ms']} ms"
            table.add_row(*map(Text, cells), str(len(row["decided"])), duration)
        else:
            table.add_row(*map(Text, cells))
    return table


def _faults_table(live_state: LiveState) -> Table:
    table = _create_table("Faults", "fault", "kind", "boards", "stage", "applied", "healed")
    table.add_column("")
    faults = list(live_state.faults.values())
    started_count = sum(fault["stage"] != "to come" for fault in faults)
    for fault in faults if len(faults) <= MAX_FAULTS else faults[max(0, started_count - 5) : started_count + 3]:
        stage = Text(fault["stage"], style=STAGE_COLOURS.get(fault["stage"], ""))
        times = [_format_campaign_time(live_state, fault["times"].get(name)) for name in ("applied", "healed")]
        boards = fault["targets"] or fault["select"] or ""
        kind = fault["kind"] + " (further round)" * bool(fault.get("is_further"))
        table.add_row(fault["id"], kind, Text(boards), stage, *times, fault.get("figures", ""))
    return table


def _event_log_table(live_state: LiveState) -> Table:
    table = _create_table("Event log", "at", "board", "event", "details")
    for column, min_width in zip(table.columns, (10, 6, 14), strict=False):
        column.min_width = min_width  # so that only the last column shrinks
    for line in list(live_state.log_lines)[-MAX_LOG_LINES:]:
        style = "red" if line["what"] in ("gap", "violation") else ""
        cells = (line["who"], line["what"], line["text"])
        table.add_row(_format_campaign_time(live_state, line["at_ns"]), *(Text(cell, style=style) for cell in cells))
    return table


def _format_optional(value: Any) -> str:
    return "" if value is None else str(value)


def _format_campaign_time(live_state: LiveState, at_ns: int | None) -> str:
    """Seconds since the campaign began, as in the report; empty before that."""
    start_ns = live_state.run.get("began_ns")
    if at_ns is None or (start_ns is None and live_state.run["state"] in ("starting", "running")):
        return ""
    return f"{(at_ns - (start_ns or 0)) / 1e9:.3f} s"
