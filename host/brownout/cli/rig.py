"""brownout rig: lists rigs, shows what they can do, and checks them."""

from __future__ import annotations

from contextlib import ExitStack, closing
from functools import partial
from typing import TYPE_CHECKING

import click

from ..errors import RigError, UsageError
from .common import (
    NO_POWER_SWITCH_MESSAGE,
    TimeParamType,
    bench_rig_option,
    force_option,
    json_option,
    load_hardware_rig,
    plain_option,
    rig_argument,
    rig_option,
    where_option,
)
from .exit_codes import EXIT_CODES
from .printing import echo_line, print_result
from .progress import LiveProgress
from .rig_new import new
from .rig_setup import setup, setup_gateway

if TYPE_CHECKING:
    from ..config.rig.ledger import WearLedger

DOCTOR_DETAIL_COLUMN = 25  # after a row's mark and name


@click.group()
def rig() -> None:
    """Find, check and reserve boards.

    A rig is a set of boards that campaigns run on.
    """


for command in (new, setup, setup_gateway):
    rig.add_command(command)


@rig.command("list")
@json_option
def list_rigs(as_json: bool) -> None:
    """List the shipped rigs."""
    from ..config.rig.file import lab_config_classes
    from ..util import resources
    from ..util.toml_reader import TomlTable

    rows = []
    directory = resources.rigs_directory()
    for name in resources.toml_names_in(directory):
        document = TomlTable.read(directory / f"{name}.toml")
        (kind,) = (config_class.rung for config_class in lab_config_classes() if config_class.is_selected_by(document))
        rows.append({"name": name, "rung": kind, "description": document.get_table("rig").values["description"]})
    print_result(as_json, rows, (f"{row['name']:12} {row['rung']:8} {row['description']}" for row in rows))


@rig.command()
@rig_argument
@rig_option("virtual")
@where_option
@json_option
def show(rig_name: str, as_json: bool, where: str | None = None) -> None:
    """Show the boards and faults of rig NAME.

    Shows which kinds of fault the rig can inject, and lists its boards unless they are created for each run. NAME is a
    rig file, or a name from `brownout rig list`.
    """
    from ..config.rig.file import load_rig
    from ..config.rig.tags import board_tags
    from ..config.rig.wired import describe_missing_wifi

    loaded_rig = load_rig(rig_name) if where is None else load_rig(rig_name).where(where)
    tags_by_board = {board.name: board_tags(board) for board in loaded_rig.for_campaigns}
    document = {
        "name": loaded_rig.name,
        "file": loaded_rig.source,
        "rung": loaded_rig.rung,
        "most_boards": loaded_rig.capacity,
        "boards": [
            {"name": board.name, "port": board.port, "mesh": board.mesh, "tags": tags_by_board[board.name]}
            for board in loaded_rig.for_campaigns
        ],
        "faults": {kind: str(support) for kind, support in loaded_rig.support.items()},
    }
    lines = [f"{loaded_rig.name} ({loaded_rig.source}), a {loaded_rig.rung} rig for up to {loaded_rig.capacity} boards"]
    for board in loaded_rig.for_campaigns:
        lines.append(f"  board {board.name:12} {board.mesh:8} {board.port}  {', '.join(tags_by_board[board.name])}")
    if missing_wifi := describe_missing_wifi(loaded_rig):
        echo_line(f"note      {missing_wifi}", err=True)
    lines += [f"  fault {kind:16} {support}" for kind, support in loaded_rig.support.items()]
    print_result(as_json, document, lines)


@rig.command()
@rig_argument
@rig_option("virtual")
@json_option
def doctor(rig_name: str, as_json: bool) -> int:
    """Check that rig NAME has everything it needs.

    If something is missing, says what and exits with code 4. If a board cannot be asked, or the rig is in use, the row
    says UNKNOWN and the exit code is 3. Real boards that have a `model` are interrupted for a moment, and those with
    Wi-Fi try their way to the broker.
    """
    from ..config.rig.file import load_rig
    from ..labs.kinds import NotTestedError, SkippedCheck, lab_kind_for

    lab_kind = lab_kind_for(load_rig(rig_name))  # first: on other systems it refuses the rigs that need Linux
    from ..labs.doctor import check_compiler

    findings, rows, failed_checks, untested_checks = [], [], [], []
    for check_name, run_check in (("mpy-cross", check_compiler), *lab_kind.doctor_checks()):
        try:
            detail = run_check()
            mark = "skipped" if isinstance(detail, SkippedCheck) else "ok"
        except NotTestedError as error:
            mark, detail = "UNKNOWN", str(error)
            untested_checks.append(f"{check_name} ({', '.join(error.boards)})" if error.boards else check_name)
        except RigError as error:
            mark, detail = "FAILED", str(error)
            failed_checks.append(check_name)
        is_ok, is_tested = mark in ("ok", "skipped"), mark in ("ok", "FAILED")
        findings.append({"what": check_name, "ok": is_ok, "tested": is_tested, "detail": detail})
        rows.append(f"{mark:7} {check_name:16} " + detail.replace("\n", "\n" + " " * DOCTOR_DETAIL_COLUMN))
    print_result(as_json, findings, rows)
    untested_text = f"not tested: {', '.join(untested_checks)}" if untested_checks else ""
    if failed_checks:
        failed_text = f"these checks failed: {', '.join(failed_checks)}"
        raise RigError(f"rig {rig_name}: {'; '.join(filter(None, (failed_text, untested_text)))}")
    if untested_checks:
        echo_line(f"rig {rig_name}: {untested_text}", err=True)
        return EXIT_CODES["unknown"]
    return 0


@rig.command()
@rig_argument
@bench_rig_option()
@plain_option
@json_option
@force_option
def qualify(rig_name: str, as_json: bool, force: bool) -> None:
    """Verify the power switch of each board.

    Cuts each board's power to check that the switch really turns it off, and that the hub can power all boards. Exits
    with code 4 if not. A campaign is refused if its faults may use a switch that failed its latest test, unless you run
    it with --trust-switches. Quarantined boards, and Raspberry Pis without an outlet, are skipped.
    It also measures how long switches and boots take, and how many messages the gateway can carry during a power cut,
    so that campaigns can be fitted to them. Run it when the boards have the firmware that they will be tested with.
    A boot lasts until the board answers on its console, which may be before that firmware has loaded.

    A switch is reported as `untried` if the board's serial port remains while the switch is off, and the board's output
    does not show whether it restarted. Campaigns may still use such a switch.
    """
    from dataclasses import asdict

    from ..labs.bench.qualify import USABLE_VERDICTS, qualify_rig, write_qualification
    from ..labs.kinds import lab_kind_for

    loaded_rig = load_hardware_rig(rig_name).forced(force)
    if not any(board.outlet for board in loaded_rig.boards):
        raise UsageError(f"{loaded_rig.source}: {NO_POWER_SWITCH_MESSAGE}")
    with lab_kind_for(loaded_rig).open_lab("rig qualify") as lab, LiveProgress() as progress:
        qualification = qualify_rig(loaded_rig, lab, progress)
    findings = qualification.findings
    path = write_qualification(loaded_rig.source, findings, qualification.messages_per_s)
    lines, outlet_width = [], max((len(finding.outlet) for finding in findings), default=0)
    for finding in findings:
        times_text = f"off {finding.off_ms} ms, on {finding.on_ms} ms" if finding.off_ms else ""
        if finding.off_ms and finding.boot_ms:  # This is not a run's `boot`, which also loads the protocols.
            times_text += f", replies in {finding.boot_ms / 1000:.1f} s"
        times_text += f", switch acts {finding.late_ms / 1000:.1f} s after its answer" if finding.late_ms else ""
        lines.append(
            f"{finding.board:12} {finding.outlet:{outlet_width}} {finding.verdict:8} {times_text} {finding.detail}"
        )
    print_result(
        as_json,
        [asdict(finding) for finding in findings],
        [*lines, *qualification.notes, f"written to {path}"],
    )
    unusable_boards = [finding.board for finding in findings if finding.verdict not in USABLE_VERDICTS]
    if unusable_boards:
        raise RigError(
            f"rig {rig_name}: no campaign may cut the power of {', '.join(unusable_boards)} with these outlets"
        )


@rig.command()
@rig_argument
@bench_rig_option()
def discover(rig_name: str) -> None:
    """Find the boards connected to the gateways.

    Gateways are the computers in the rig file that boards are plugged into. The command prints a table for the rig file
    for each board that it recognises. It identifies boards by their USB serial numbers, or by their USB sockets if
    those numbers are not unique. It recognises Raspberry Pis by their MAC addresses, if a gateway has them in its table
    of network neighbours (`ip neighbour`). It leaves out Pis whose IP address is already an SSH `host` in the rig file.
    """
    from ..config.rig.file import load_rig
    from ..hardware.gateway.connection import open_gateway
    from ..labs.desk.discover import discover_boards, format_board_tables

    loaded_rig = load_rig(rig_name)
    specs = loaded_rig.gateways
    if not specs:
        raise UsageError(f"{loaded_rig.source} has no [gateway]; `brownout rig new` looks at the ports of this machine")
    with ExitStack() as stack:
        gateway_specs = {name: spec for name, spec in specs.items() if name not in loaded_rig.computers}
        gateways = {name: stack.enter_context(closing(open_gateway(spec))) for name, spec in gateway_specs.items()}
        discovered = discover_boards(gateways, known_addresses=[spec.host for spec in specs.values()])
    echo_line(format_board_tables(discovered).rstrip("\n") or "no serial port with a stable name on any gateway")


@rig.command()
@rig_argument
@bench_rig_option()
@click.option("--purpose", default="", help="What you need the bench for; others see this text.")
@click.option(
    "--for",
    "for_s",
    type=TimeParamType(30, 168 * 3600),
    default="4h",
    show_default=True,
    help="How long the reservation lasts, such as 90m or 10h.",
)
@click.option(
    "--wait", is_flag=True, help="If somebody else has the bench, wait in a queue for it. Ctrl-C leaves the queue."
)
def lock(rig_name: str, purpose: str, for_s: float, wait: bool = False) -> None:
    """Reserve the bench.

    Keeps other users' commands off the boards until `brownout rig unlock`, or until the reservation expires. The
    gateway holds the reservation, so it binds every copy of the rig file. For boards at this machine, it is saved
    beside the rig file.
    """
    from ..config.rig.lock import describe_lock
    from ..labs.shared_lock import reserve_rig

    report_wait = partial(echo_line, err=True) if wait else None
    echo_line(describe_lock(reserve_rig(load_hardware_rig(rig_name), purpose, for_s, report_wait)))


@rig.command()
@rig_argument
@bench_rig_option()
@click.option("--force", is_flag=True, help="Also take the bench from a run or command that is still using it.")
def unlock(rig_name: str, force: bool = False) -> None:
    """End the reservation, whoever made it.

    A run that is using the bench keeps it. Its lock ends by itself when the run ends or its computer is gone.
    """
    from ..config.rig.lock import describe_lock
    from ..labs.shared_lock import read_holders, unlock_rig

    loaded_rig = load_hardware_rig(rig_name)
    ended_locks = unlock_rig(loaded_rig, force=force)
    for ended_lock in ended_locks:
        echo_line(f"ended: {describe_lock(ended_lock)}", err=True)
    remaining = [f"still in use: {describe_lock(lock)}" for lock in read_holders(loaded_rig)[0] if lock.pid]
    echo_line("\n".join(remaining) or ("free now" if ended_locks else "it was not reserved"))


@rig.command()
@rig_argument
@bench_rig_option()
def who(rig_name: str) -> None:
    """Show who uses the bench and who is waiting."""
    from ..config.rig.lock import describe_lock
    from ..labs.shared_lock import read_holders

    locks, queue_lines = read_holders(load_hardware_rig(rig_name))
    echo_line("\n".join((*([describe_lock(lock) for lock in locks] or ["nobody"]), *queue_lines)))


@rig.command("set-aside")
@click.argument("board")
@click.option("--why", required=True, help="The reason, shown to others.")
@bench_rig_option()
def set_aside(board: str, why: str, rig_name: str) -> None:
    """Quarantine BOARD as broken.

    Campaigns run without it, or are refused if they need it.
    """
    _open_ledger_for_board(rig_name, board).set_board_aside(board, why)
    echo_line(f"{board} is quarantined; brownout rig take-back {board} --rig {rig_name} undoes that")


@rig.command("take-back")
@click.argument("board")
@bench_rig_option()
def take_back(board: str, rig_name: str) -> None:
    """Return BOARD to service after `set-aside`."""
    echo_line(
        f"{board} is back in use"
        if _open_ledger_for_board(rig_name, board).return_to_service(board)
        else f"{board} was not quarantined"
    )


def _open_ledger_for_board(rig_name: str, board: str) -> WearLedger:
    from ..config.rig.ledger import SafetySpec, WearLedger

    loaded_rig = load_hardware_rig(rig_name)
    loaded_rig.board(board)
    return WearLedger(loaded_rig.source, SafetySpec())
