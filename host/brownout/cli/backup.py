"""brownout backup, brownout restore: save and restore the boards of a persistent lab."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from ..util.plurals import format_count
from .common import PATH, fixed_rig_option, json_option, plain_option, split_names
from .firmware import firmware_option, import_firmware
from .printing import print_result
from .progress import LiveProgress

EXIT_RESTORED, EXIT_NOT_RESTORED = 0, 4
VERIFICATION_TEXTS = {
    True: "restored and verified",
    False: "restored, but its state does not verify",
    None: "restored, but not verified: the board did not send its state back",
}
lab_option = fixed_rig_option("lab", "The virtual lab: `lab`, or a rig file with a `[lab]` table.")
boards_option = click.option("--boards", default="", help="Only these boards, separated by commas.")


@click.command()
@lab_option
@boards_option
@click.option("--out", "folder", type=PATH, required=True, help="The folder to create.")
@click.option(
    "--cluster",
    type=click.IntRange(0),
    help="The boards' cluster number; by default the lab's own, or else that of its last campaign.",
)
@json_option
def backup(rig_name: str, boards: str, folder: Path, cluster: int | None, as_json: bool) -> None:
    """Save the state of a virtual lab's boards.

    Works only in the virtual lab that `brownout lab up` starts without --bench. While the boards keep running, the
    command saves the keys and values that they have voted on, and each board's position in the log. Boards that do not
    answer are skipped and listed.
    """
    import tempfile

    from ..labs.restore import save_backup

    with tempfile.TemporaryDirectory() as scratch_folder:
        saved_backup = save_backup(rig_name, split_names(boards), folder, Path(scratch_folder), cluster)
    lines = [
        f"{name:12} the log below height {entry['height']}, {format_count(entry['registers'], 'register')},"
        f" digest {entry['digest']}"
        for name, entry in saved_backup.manifest["boards"].items()
    ]
    lines += [f"{name:12} {reason}" for name, reason in saved_backup.manifest["missing"].items()]
    lines.append(
        f"{folder}: every saved board has the log below height {saved_backup.agreed_height},"
        f" {saved_backup.newest_board_and_state[0]} below"
        f" {saved_backup.newest_board_and_state[1].height}; writes acknowledged after that are not in the backup"
    )
    print_result(as_json, saved_backup.manifest, lines)


@click.command()
@click.argument("folder", type=PATH)
@lab_option
@boards_option
@click.option(
    "--from",
    "source",
    help="The board whose saved state to use; by default the one that was furthest ahead in the log.",
)
@click.option(
    "--discard-later",
    is_flag=True,
    help="When restoring all boards, skip the check that no board has newer data than the saved state; such data is "
    "lost.",
)
@firmware_option("Flash this firmware instead of the built-in one")
@plain_option
@json_option
def restore(
    folder: Path,
    rig_name: str,
    boards: str,
    source: str | None,
    discard_later: bool,
    as_json: bool,
    firmware: Path | None = None,
) -> int:
    """Restore boards from the backup in FOLDER.

    Works only in the virtual lab that `brownout lab up` starts without --bench. Unless you give --boards, every board
    loses its journal (the data that it keeps in flash), and all start as a new cluster from one saved state.

    With --boards, only the named boards lose their journals and get the saved state. They cannot vote until the other
    boards, which must be a majority of the voters, have voted to admit them again.
    """
    import_firmware(firmware)
    import tempfile

    from ..labs.restore import restore_boards, restore_cluster

    board_names = split_names(boards)
    with tempfile.TemporaryDirectory() as scratch_folder, LiveProgress() as progress:
        if board_names:
            report = restore_boards(
                folder, rig_name, board_names, Path(scratch_folder), source_board=source, progress=progress
            )
        else:
            report = restore_cluster(
                folder,
                rig_name,
                Path(scratch_folder),
                source_board=source,
                discard_later=discard_later,
                progress=progress,
            )
    all_verified = all(board_report.get("verified") for board_report in report.boards.values())
    lines = [f"{name:12} {_format_restore_status(board_report)}" for name, board_report in report.boards.items()]
    lines.append(
        f"cluster {report.cluster}, from the state of {report.source}: every restored board agrees on the log below"
        f" height {report.height} ({format_count(report.registers, 'register')}); {report.lost}"
    )
    if not board_names:
        decided_height = report.decided_at
        lines.append(
            f"the cluster decides again, at height {decided_height}"
            if decided_height
            else "the cluster does not decide yet"
        )
    print_result(as_json, {**asdict(report), "verified": all_verified}, lines)
    return EXIT_RESTORED if all_verified else EXIT_NOT_RESTORED


def _format_restore_status(board_report: dict[str, Any]) -> str:
    if not board_report["restored"]:
        return f"not restored: {board_report['reason']}"
    text = VERIFICATION_TEXTS[board_report.get("verified")]
    if "votes_from_height" in board_report:
        height = board_report["votes_from_height"]
        text += f"; votes again from height {height}" if height else "; does not vote yet: it waits to be admitted"
    return text
