"""brownout flash: writes Brownout's firmware, or a user's project, to the boards of a rig."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..util.plurals import format_count
from .common import (
    force_option,
    json_option,
    open_rig_for_command,
    plain_option,
    rig_option,
    select_boards,
    where_option,
)
from .firmware import firmware_option, import_firmware
from .printing import print_result, rich_console
from .progress import LiveProgress
from .request import load_campaign_of_protocols, protocols_option

if TYPE_CHECKING:
    from ..config.campaign.file import Campaign
    from ..hardware.flashing.session import FlashResult, FlashTarget
    from ..labs.open_rig import OpenRig


@click.command()
@click.argument("boards", nargs=-1)
@where_option
@rig_option("lab")
@plain_option
@json_option
@force_option
@protocols_option("Flash this campaign's MicroPython project, or else its protocols and settings.")
@firmware_option("Flash this firmware instead of the built-in one")
@click.option(
    "--give-back", "backwards", is_flag=True,
    help="Remove the firmware or project from the boards, and restore the files that it replaced.",
)  # fmt: skip
@click.option(
    "--new-cluster",
    "is_new_cluster",
    is_flag=True,
    help="Give up the cluster that the boards belong to, with all that it has stored, and found a new one.",
)
@click.option(
    "--as-image",
    "folder",
    type=click.Path(path_type=Path, file_okay=False),
    help="Instead of flashing, save two images for each board to this folder, for `brownout chip write`: its file "
    "system, and a new journal (the firmware's data area).",
)
@click.option(
    "--blocks",
    type=click.IntRange(8, 65536),
    default=512,
    show_default=True,
    help="With --as-image: the size of the file system, in blocks of 4096 bytes.",
)
def flash(
    boards: tuple[str, ...],
    rig_name: str,
    as_json: bool,
    force: bool,
    folder: Path | None,
    blocks: int,
    where: str | None = None,
    firmware: Path | None = None,
    backwards: bool = False,
    campaign_name: str | None = None,
    is_new_cluster: bool = False,
) -> None:
    """Flash the firmware to BOARDS, or all.

    Copies Brownout's firmware to boards that already run MicroPython. Boards that are marked as broken (`brownout rig
    set-aside`), or that have no `model` in the rig file, are left out. Unchanged files are skipped, and written files
    are verified. Your own main.py, boot.py and config.json stay on the board, under names such as main.py.before.
    A board that was erased or replaced votes only after the others have readmitted it.

    With --campaign and an application, each board that the campaign uses gets its `program`, its `files`, and the
    libraries that they import. All of the board's earlier files wait in its folder brownout_before.
    """
    from ..config.campaign.file import load_campaign
    from ..labs.manual_flash import ManualFlash

    import_firmware(firmware)
    if folder is not None and backwards:
        raise click.UsageError("--give-back cannot be used with --as-image")
    if campaign_name is not None and backwards:
        raise click.UsageError("--give-back cannot be used with --campaign")
    if is_new_cluster and backwards:
        raise click.UsageError("--give-back cannot be used with --new-cluster")
    if campaign_name is not None and (application := load_campaign(campaign_name)).under_test is not None:
        for option, value in (("--as-image", folder), ("--firmware", firmware), ("--new-cluster", is_new_cluster)):
            if value:
                raise click.UsageError(f"{option} is for Brownout's firmware, and {campaign_name} has an application")
        results = _install_project(application, rig_name, force, boards, where)
        _print_results(results, as_json, _format_project_result)
        return
    campaign = None if campaign_name is None else load_campaign_of_protocols(campaign_name)
    if folder is not None:
        _write_board_images(boards, where, rig_name, folder, blocks, campaign, is_new_cluster)
        return
    with open_rig_for_command(rig_name, force, changes_boards=True) as open_rig, LiveProgress() as progress:
        names = _selected_boards(open_rig, boards, where)
        if backwards:
            results = open_rig.uninstall_firmware(progress, names)
        else:
            results = ManualFlash(open_rig, names, (), campaign, is_new_cluster, progress).write_boards()
    _print_results(results, as_json, _format_given_back if backwards else _format_flash_result)


def _install_project(
    campaign: Campaign, rig_name: str, force: bool, boards: tuple[str, ...], where: str | None
) -> list[FlashResult]:
    from ..subjects.own_firmware.lab.installing import CampaignProjects, plan_for_flashing

    with open_rig_for_command(rig_name, force, changes_boards=True) as open_rig, LiveProgress() as progress:
        plan = plan_for_flashing(campaign, open_rig.rig if where is None else open_rig.rig.where(where))
        used_names = [board.name for board in plan.boards]
        names = select_boards(open_rig.rig, boards, None, used_names)
        if unused := [name for name in names if name not in used_names]:
            raise click.UsageError(f"{campaign.source} uses only {', '.join(used_names)}, and not {unused[0]}")
        return CampaignProjects(open_rig, plan, progress).install(names)


def _print_results(results: list[FlashResult], as_json: bool, describe: Callable[[FlashResult], str]) -> None:
    name_width = max((len(result.board) for result in results), default=0)
    lines = (f"{result.board:{name_width}}  {describe(result)}" for result in results)
    print_result(as_json, [asdict(result) for result in results], lines)


def _format_given_back(result: FlashResult) -> str:
    return f"{', '.join(result.given_back) or 'no file'} restored, {len(result.removed)} of brownout's removed"


def _format_project_result(result: FlashResult) -> str:
    from ..hardware.flashing.project_record import BEFORE_FOLDER, name_files

    kept_text = f"; kept in {BEFORE_FOLDER}/: {name_files(list(result.kept))}" if result.kept else ""
    return _format_flash_result(result) + kept_text


def _format_flash_result(result: FlashResult) -> str:
    from ..hardware.flashing.releases import remove_build_date

    written_text = f"{format_count(len(result.written), 'file')} written" if result.written else "nothing to write"
    extra_text = f", {len(result.removed)} removed" if result.removed else ""
    extra_text += ", new journal" if result.genesis else ""
    extra_text += ", empty journal" if result.awaits_readmission else ""
    files_text = f"{written_text}, {result.unchanged} unchanged{extra_text}"
    return f"{files_text}, {result.duration_s:.2f} s; {remove_build_date(result.version)}{_format_memory(result)}"


def _format_memory(result: FlashResult) -> str:
    if result.spare_bytes is None:
        return ""
    amount_text = f"{abs(result.spare_bytes):,} bytes of heap {'to spare' if result.spare_bytes >= 0 else 'too few'}"
    gap_text = f", without the state of {', '.join(result.uncounted_protocols)}" if result.uncounted_protocols else ""
    return f"; {amount_text} at worst{gap_text}"


def _selected_boards(open_rig: OpenRig, boards: tuple[str, ...], where: str | None) -> list[str] | None:
    """Returns the selected boards, or None for all."""
    return select_boards(open_rig.rig, boards, where, open_rig.names) if boards or where is not None else None


def _write_board_images(
    boards: tuple[str, ...],
    where: str | None,
    rig_name: str,
    folder: Path,
    block_count: int,
    campaign: Campaign | None,
    is_new_cluster: bool,
) -> None:
    from ..hardware.flashing import board_image
    from ..hardware.flashing.build import build_config_file
    from ..labs.manual_flash import ManualFlash, are_boards_needed_for_images
    from ..util.outputs import write_output

    def build_files_image(target: FlashTarget) -> bytes:
        files = {file.path: file.data for file in (*target.firmware.files, build_config_file(target.config))}
        return board_image.build_littlefs_image(files, block_count)

    with ExitStack() as stack:
        open_rig = stack.enter_context(open_rig_for_command(rig_name, read_only=True))
        if is_new_cluster or are_boards_needed_for_images(open_rig):
            stack.close()
            open_rig = stack.enter_context(open_rig_for_command(rig_name))
        names = _selected_boards(open_rig, boards, where)
        # A genesis record is handed out only once, so whatever may fail is tried before that.
        folder.mkdir(parents=True, exist_ok=True)
        for target in open_rig.flash_targets_outside_run(names, campaign=campaign):
            build_files_image(target)
        progress = stack.enter_context(LiveProgress())
        images = ManualFlash(open_rig, names, (), campaign, is_new_cluster, progress).plan_images()
    for target, has_genesis in images:
        journal = board_image.build_erased_journal_image(board_image.JOURNAL_BLOCKS)
        if has_genesis:
            cluster, number = target.config["cluster"], target.config["board"]
            journal = board_image.build_journal_image(cluster, number, board_image.JOURNAL_BLOCKS)
        for name, data in (("littlefs", build_files_image(target)), ("journal", journal)):
            path = folder / f"{target.board}.{name}"
            write_output(path, data, private=True)  # it contains keys and passwords
            rich_console().print(f"written   {path}")
    if any(has_genesis for _target, has_genesis in images):
        rich_console().print("Write each journal only once. For a board that was erased or replaced, make new images.")
