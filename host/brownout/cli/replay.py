"""brownout replay: runs the boards of a recorded run again, on this computer."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import UsageError
from ..util.plurals import format_count
from .common import FOLDER, json_option, plain_option, run_argument
from .consent import is_code_trusted
from .firmware import firmware_option, prepare_to_replay, recorded_firmware_source
from .printing import align_columns, echo_line, print_json, print_result, rich_console, styled_text
from .progress import LiveProgress
from .replay_output import parse_campaign_time, position_to_json, print_board_state, print_difference, print_position

if TYPE_CHECKING:
    from ..output.replay.engine import BootReplayResult, ReplayDifference
    from ..output.replay.stepper import ReplayStepper

EXIT_FAITHFUL, EXIT_DIFFERS, EXIT_UNKNOWN = 0, 1, 3
ONLY_CHECKSUMS_WARNING = (
    "warning: the run's own firmware was not replayed beside this one, so only checksums are compared, and an earlier"
    " difference may be missed. If you have never run that firmware, --trust-code allows it"
)


@click.command()
@run_argument
@click.option("--board", help="Follow only this board, and show its state.")
@click.option(
    "--until",
    metavar="TIME",
    help="With --board or --lines: stop at this time since the start of the campaign, such as 12.4s. Together with "
    "--break, this is a deadline instead: the replay runs on to the breakpoint, and exits with 3 if that came "
    "after this time.",
)
@click.option(
    "--lines",
    is_flag=True,
    help="For a run of a replica program (see `brownout test`): instead of replaying, print the lines that it read "
    "(`<`) and wrote (`>`). `!` marks those that the verdict cites.",
)
@click.option(
    "--break",
    "expression",
    help="With --board: stop when this Python expression on the board's state, such as `vote.locked`, changes its "
    "value within one boot. A true-or-false condition stops the replay only when it is true at a boot or becomes "
    "true.",
)
@click.option(
    "--interactive",
    is_flag=True,
    help="With --board: open a prompt to inspect the board's state and to step forward and back.",
)
@click.option(
    "--pdb",
    "debug",
    is_flag=True,
    help="With --board: open Python's debugger in the protocol's code, at the step where --until or --break stops, "
    "if a protocol handles an input, a timer or a tick in that step. It cannot step into a replica program.",
)
@click.option("--own-firmware", is_flag=True, help="Use the installed firmware instead of the run's.")
@firmware_option("Replay with this firmware instead of the run's")
@click.option(
    "--program-folder",
    type=FOLDER,
    metavar="FOLDER",
    help="For a run of a replica program: the folder that holds the program, if it has moved since the run.",
)
@plain_option
@json_option
def replay(
    run: Path,
    board: str | None,
    until: str | None,
    lines: bool,
    expression: str | None,
    interactive: bool,
    debug: bool,
    own_firmware: bool,
    as_json: bool,
    firmware: Path | None = None,
    program_folder: Path | None = None,
) -> int:
    """Replay the boards of a RUN on this machine.

    Each board gets the same inputs again, and its state, output and events are compared with the recording.

    The exit code is 0 if every recorded step matches (faithful), 1 if a board differs, and 3 if only part of the
    recording could be replayed. With --board, it is 1 if that board differed on the way, and 3 if the replay did not
    reach the point that --until or --break asks for. With --interactive, it is always 0.
    """
    from ..execution.recording import recording

    recording.require_replayable(run)
    until_s = None if until is None else parse_campaign_time(until)
    if lines:
        from .replay_lines import print_transcript

        if expression or interactive or debug or own_firmware or firmware or program_folder:
            raise UsageError("--lines prints what was recorded and runs nothing; it takes --board, --until and --json")
        print_transcript(run, board, until_s, as_json)
        return EXIT_FAITHFUL
    if board is None and (until or expression or interactive or debug):
        raise UsageError("--until, --break, --interactive and --pdb follow one board; choose it with --board NAME")
    prepare_to_replay(run, firmware or (None if own_firmware else recorded_firmware_source(run)))
    from ..protocols.programs.lines import ProgramError

    recorded_run = recording.read_recording(run, program_folder)
    try:
        with _compare_with_own_firmware(recorded_run, program_folder):
            if board is None:
                return _replay_all_boards(recorded_run, as_json)
            return _replay_one_board(recorded_run, board, until_s, expression, interactive, debug, as_json)
    except ProgramError as error:
        folder = recorded_run.program_folder
        raise UsageError(f"{error}; it was run in {folder}, and --program-folder names another folder") from None


@contextmanager
def _compare_with_own_firmware(recorded_run: Any, program_folder: Path | None) -> Iterator[None]:
    """If this process has other firmware than the run had, gives the recording the steps of the run's own."""
    from ..output.replay.reference import replay_own_firmware, uses_other_firmware

    recorded_run.has_other_firmware = uses_other_firmware(recorded_run.folder)
    if not recorded_run.has_other_firmware:
        yield
        return
    with replay_own_firmware(recorded_run.folder, program_folder, is_trusted=is_code_trusted()) as folder:
        if folder is None:
            echo_line(ONLY_CHECKSUMS_WARNING, err=True)
        recorded_run.reference_folder = folder
        yield


def _replay_one_board(
    recorded_run: Any,
    board: str,
    until_s: float | None,
    expression: str | None,
    interactive: bool,
    debug: bool,
    as_json: bool,
) -> int:
    from ..output.replay.stepper import ReplayStepper
    from ..output.replay.verdict import to_json_value

    stepper = ReplayStepper(recorded_run, board)
    has_reached_stop = _run_to_stop_point(stepper, until_s, expression)
    is_past_end = stepper.board.node is None
    difference = next((result.difference for result in stepper.board.results if result.difference), None)
    stepper.go_to_step(stepper.step)  # past the end, this brings back the last state
    if debug:
        stepper.debug_step(max(1, stepper.step))
    if interactive:
        from .replay_prompt import ReplayPrompt

        ReplayPrompt(stepper).cmdloop()
        return EXIT_FAITHFUL
    if as_json:
        print_json(
            {
                "board": board,
                "reached": has_reached_stop,
                "differs_at_step": difference and difference.step,
                **position_to_json(stepper),
                "state": to_json_value(stepper.board_state()),
            }
        )
    else:
        print_position(stepper)
        print_board_state(stepper.board_state(), is_brief=True)
        if not has_reached_stop:
            rich_console().print(
                "the recording ended before that" if is_past_end else "the breakpoint came after --until"
            )
        if difference is not None:
            print_difference(difference)
            rich_console().print("the replayed board's state at that step:")
            print_board_state(difference.state, is_brief=True)
        rich_console().print("--json and --interactive also show the internal fields", style="dim")
    if difference is not None:
        return EXIT_DIFFERS
    return EXIT_FAITHFUL if has_reached_stop else EXIT_UNKNOWN


def _run_to_stop_point(stepper: ReplayStepper, until_s: float | None, expression: str | None) -> bool:
    if expression is not None:
        has_reached_change = stepper.run_until_change(expression)
        is_late = until_s is not None and stepper.at_s is not None and round(stepper.at_s, 3) > until_s
        return has_reached_change and not is_late
    if until_s is not None:
        return stepper.go_to_time(until_s)
    while stepper.step_forward():
        pass
    return True


# The whole run.


def _replay_all_boards(recorded_run: Any, as_json: bool) -> int:
    from ..output.replay import verdict
    from ..output.replay.engine import RunReplay, sort_by_time
    from ..output.replay.explain import explain_first_difference

    engine = RunReplay(recorded_run)
    total_steps = sum(len(boot.steps) for board in recorded_run.boards.values() for boot in board.boots)
    with LiveProgress() as progress:
        results = engine.run(lambda done: progress("replay", done, total_steps))
        explain_first_difference(recorded_run, results)
    document = verdict.replay_summary(recorded_run, engine, results)
    print_result(
        as_json, document, lambda: _print_replay_results(results, sort_by_time(recorded_run, results), document)
    )
    return {"faithful": EXIT_FAITHFUL, "differs": EXIT_DIFFERS, "unknown": EXIT_UNKNOWN}[document["replay"]]


def _tabulate_boards(results: Sequence[BootReplayResult]) -> list[str]:
    """One row for each board, however often it has booted."""
    rows = [("board", "boots", "steps replayed", "result")]
    for board in dict.fromkeys(result.board for result in results):
        boots = [result for result in results if result.board == board]
        steps_text = f"{sum(boot.replayed for boot in boots)} of {sum(boot.steps for boot in boots)}"
        outcome = "incomplete" if any(boot.why for boot in boots) else "same"
        rows.append(
            (board, str(len(boots)), steps_text, "differs" if any(boot.difference for boot in boots) else outcome)
        )
    return align_columns(rows)


def _print_replay_results(
    results: Sequence[BootReplayResult], differing: Sequence[BootReplayResult], document: dict[str, Any]
) -> None:
    """differing: the boots that differ, the earliest first."""
    console = rich_console()
    for line in _tabulate_boards(results):
        console.print(line)
    for result in results:
        if result.why:
            console.print(f"{result.board}, boot {result.boot}: {result.why}")
    if (unrecorded_ms := max((result.last_ms - result.recorded_ms for result in results), default=0)) > 0:
        console.print(f"up to {unrecorded_ms} ms at the end of a boot were not recorded")
    # A board that has differed once usually goes on differing, so its first difference is the one to look at.
    first_differences: dict[str, ReplayDifference] = {}
    for difference in filter(None, (result.difference for result in differing)):
        first_differences.setdefault(difference.board, difference)
    for difference in first_differences.values():
        print_difference(difference)
    if first_differences:
        console.print(f"--board {next(iter(first_differences))} also shows that board's state at the step that differs")
    steps_text = (
        f"{document['replayed']} of {format_count(document['steps'], 'step')}"
        f" on {format_count(len(document['boards']), 'board')}"
    )
    if document["replay"] == "faithful":
        console.print(styled_text("faithful:", "bold green"), f"{steps_text}, each boot to its last record")
    elif document["replay"] == "differs":
        console.print(styled_text("differs:", "bold red"), f"{steps_text} replayed, first at step {document['first']}")
    else:
        console.print(styled_text("unknown:", "bold yellow"), f"{steps_text} replayed, and all of them match")
    if document["torn"]:
        console.print(document["torn"])
    if differing:
        console.print(
            "no verdict after a difference: the recorded inputs no longer fit. Run the campaign again for one"
        )
    if document["violated"]:
        console.print(f"violates again: {', '.join(document['violated'])}")
