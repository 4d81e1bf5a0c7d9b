"""Whole searches of a real program: each habit of storage_habits.c gets the verdict that it deserves."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import pytest
from brownout.power_cuts.command_runner import search_command
from brownout.power_cuts.dialogue import Dialogue
from brownout.power_cuts.engine import SearchOptions
from brownout.power_cuts.flash_file import FlashFileTarget
from brownout.power_cuts.folder import FolderTarget
from brownout.power_cuts.result import PowerCutResult
from brownout.power_cuts.target import DESTROYED, FAILED, FORGOTTEN

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("cc")]
LASTS_S = 60


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("habits") / "storage_habits"
    subprocess.run(["cc", "-o", path, Path(__file__).with_name("storage_habits.c")], check=True)
    return path


def search_flash(program: Path, habit: str) -> PowerCutResult:
    target = FlashFileTarget(f"{program} {habit} {{flash}}", size_bytes=4096)
    return search_command(target, Dialogue(), SearchOptions(), LASTS_S)


def search_folder(program: Path, habit: str, model: str) -> PowerCutResult:
    target = FolderTarget(f"{program} {habit} {{folder}}", model=model)
    return search_command(target, Dialogue(), SearchOptions(), LASTS_S)


@pytest.mark.long
@pytest.mark.parametrize("habit", ["two-copies", "alternating"])
def test_sound_stores_to_small_mapped_sectors_are_valid(program: Path, habit: str) -> None:
    result = search_flash(program, habit)
    assert (result.broken, result.unsure) == ([], [])
    assert any(operation.kind == "erase" and operation.tried for operation in result.timeline)


@pytest.mark.parametrize("habit", ["erases-first", "log"])
@pytest.mark.repeats(keep=1)
def test_erase_of_only_copy_destroys_data(program: Path, habit: str) -> None:
    assert ("erase", DESTROYED) in {(cut.kind, cut.what) for cut in search_flash(program, habit).broken}


def test_write_during_boot_is_cut(program: Path) -> None:
    assert {cut.lines_after for cut in search_flash(program, "boot-loader").broken} == {("no bootable image",)}


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("model", ["ext4", "posix"])
def test_folder_findings_name_missing_sync(program: Path, model: str) -> None:
    assert search_folder(program, "rename+file+folder", model).verdict == "valid"
    broken = search_folder(program, "rename+file", model).broken
    assert FORGOTTEN in {cut.what for cut in broken}
    assert {cut.cause for cut in broken} == {"no fsync of the folder after the rename of `new` to `state`"}
    causes = {cut.cause for cut in search_folder(program, "rename+folder", model).broken if cut.what == FAILED}
    assert causes == {"rename before the data was synced: fsync `new` before renaming it"}


def search_script(script: str) -> PowerCutResult:
    return search_command(FolderTarget(shlex.join(["sh", "-c", script, "{folder}"])), Dialogue(), SearchOptions())


def test_innocent_log_is_not_blamed() -> None:
    script = """cd $0; n=0; if [ -e setting ]; then read -r n < setting || exit; echo found n $n; fi
    echo saving >> log; rm -f setting; echo $((n + 1)) > setting; sync setting; echo promised n $((n + 1))"""
    causes = {(cut.finding, cut.cause) for cut in search_script(script).broken}
    assert causes == {(1, "`setting` is written in place: write a new file, fsync it, and rename it")}


def test_random_temporary_names_are_one_finding() -> None:
    script = """cd $0; n=0; if [ -e setting ]; then read -r n < setting || exit; echo found n $n; fi
    new=$(mktemp -p .); echo $((n + 1)) > $new; mv $new setting; sync .; echo promised n $((n + 1))"""
    broken = search_script(script).broken
    assert len({cut.cause for cut in broken}) == 2 and {cut.finding for cut in broken} == {1}


@pytest.mark.long
@pytest.mark.needs("cc")
@pytest.mark.parametrize(("compacts_at", "verdict"), [(700, "invalid"), (0, "valid")])
def test_late_compaction_is_cut(tmp_path: Path, compacts_at: int, verdict: str) -> None:
    source = f"""#include <fcntl.h>\n#include <stdio.h>\n#include <unistd.h>\nint main(int count, char **words) {{
        chdir(words[1]); int file = open("log", O_RDWR | O_CREAT | O_APPEND, 0600), n = 0, record;
        while (read(file, &record, 4) == 4) n = record ? record : n;
        if (n) printf("found n %d\\n", n);
        for (int left = n ? 1 : 800; left; left--) {{
            if (++n == {compacts_at}) ftruncate(file, 0);
            write(file, &n, 4), fsync(file), printf("promised n %d\\n", n);
        }} }}"""
    subprocess.run(["cc", "-w", "-xc", "-o", tmp_path / "app", "-"], input=source.encode(), check=True)
    result = search_command(FolderTarget(f"{tmp_path}/app {{folder}}"), Dialogue(), SearchOptions())
    assert result.verdict == verdict
    assert result.skipped_operations == sum(not operation.tried for operation in result.timeline) > 1000


def test_storage_that_many_cuts_lead_to_is_checked_once(tmp_path: Path) -> None:
    """Each cut leaves the old count or the new, and some `new`. The next save removes that difference."""
    script = f"""cd $0; echo >> {tmp_path}/starts; n=0
    if [ -e count ]; then read -r n < count; echo found n $n; fi
    echo $((n + 1)) > new; sync new; mv new count; sync .; echo promised n $((n + 1))"""
    target = FolderTarget(shlex.join(["sh", "-c", script, "{folder}"]))
    result = search_command(target, Dialogue(), SearchOptions(jobs=1))
    assert result.verdict == "valid"
    assert len((tmp_path / "starts").read_text().splitlines()) <= result.cuts + 6, "three without a cut, three checks"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("harm", "verdict"), [(":", "valid"), ("rm count", "invalid")])
def test_clean_up_after_last_line_is_run_through(harm: str, verdict: str) -> None:
    script = f"""cd $0; n=0; if [ -e count ]; then read -r n < count; echo found n $n; fi
    mkdir lock || stale=1; echo $((n + 1)) > new; sync new; mv new count; sync .; echo promised n $((n + 1))
    rmdir lock; [ -z "$stale" ] || {harm}"""
    assert search_script(script).verdict == verdict
