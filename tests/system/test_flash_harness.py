"""Whole searches of stores in the harness that `brownout new power-cuts` writes: late harm, torn cells and stacks."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.power_cuts.command_runner import search_command
from brownout.power_cuts.dialogue import Dialogue
from brownout.power_cuts.engine import SearchOptions
from brownout.power_cuts.flash_file import FlashFileTarget
from brownout.power_cuts.result import PowerCutResult, first_cut_per_damage_kind
from brownout.power_cuts.target import REUSES_TORN_CELLS

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("cc", "addr2line", "readelf")]

SIZES = ("-DSECTOR_BYTES=64", "-DSECTOR_COUNT=2", "-DKEY_COUNT=1", "-DMAX_VALUE_BYTES=4")
# A counter in slots of 16 bytes, each with a marker. Its driver is the harness's.
COUNTER_SOURCE = r"""
#include "harness.h"
#include <stdio.h>
#include <stdlib.h>
struct slot { uint32_t count, inverse, marker, unused; };
static struct slot load(int at) { struct slot slot; flash_read(16 * at, &slot, 16); return slot; }
static void mark(int at) { flash_program(16 * at + 8, "done", 4); }
int store_save(int key, const char *name, const void *value, size_t size) { return 0; }
int store_load(int key, const char *name, void *value, size_t size) { return 0; }
int store_mount(void) {
    uint32_t count = 0;
    int at = -1;
    for (int other = 0; other < 8; other++)
        if (load(other).count == ~load(other).inverse && load(other).count > count) count = load(at = other).count;
    if (count) printf("found count %u\n", count), mark(at);
    for (int round = 0; round < 10; round++) {
        if (VERIFIES && !round) count += 0x01020304;
        uint32_t words[2] = {count + 1, ~(count + 1)};
        printf("saving count %u\n", ++count);
        do {
            do at = (at + 1) % 8; while (SKIPS_TORN && at % 4 && ~(load(at).count & load(at).inverse));
            if (at % 4 == 0) flash_erase(16 * at, 64);
            flash_program(16 * at, words, 8);
        } while (VERIFIES && (load(at).count != count || load(at).inverse != ~count));
        mark(at);
        printf("promised count %u\n", count);
    }
    exit(0);
}
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    assert main(["new", "power-cuts", "--out", str(tmp_path / "new")]) == 0
    return tmp_path / "new"


def search(folder: Path, *flags: str, jobs: int = 2) -> PowerCutResult:
    subprocess.run(
        ["cc", "-Wall", "-Werror", *SIZES, *flags, "-o", "app", "harness.c", "store.c"], cwd=folder, check=True
    )
    target = FlashFileTarget(f"{folder}/app {{flash}}", size_bytes=128, sector_bytes=64, page_bytes=64)
    return search_command(target, Dialogue(), SearchOptions(jobs=jobs))


def keep_only_one_copy(folder: Path) -> int:
    """Returns the line that erases it."""
    text = (folder / "store.c").read_text().replace("% SECTOR_COUNT", "% 1")
    (folder / "store.c").write_text(text)
    return text[: text.index("flash_erase(")].count("\n") + 1


def test_harness_as_written_is_valid(folder: Path) -> None:
    result = search(folder)
    assert (result.verdict, result.notes) == ("valid", []) and result.run_on_cuts > 0


def test_harness_never_overwrites_a_folder(folder: Path) -> None:
    assert main(["new", "power-cuts", "--out", str(folder)]) == 2


@pytest.mark.long
@pytest.mark.parametrize("optimisation", ["-O0", pytest.param("-O2", marks=pytest.mark.rest)])
def test_one_cause_is_one_finding_with_its_line(folder: Path, optimisation: str) -> None:
    line = keep_only_one_copy(folder)
    result = search(folder, "-g", optimisation)
    [(cut, count)] = first_cut_per_damage_kind(result.broken)
    assert {cut.kind for cut in result.broken} == {"erase", "write"} and count == len(result.broken)
    assert [frame.split()[0] for frame in cut.stack] == ["flash_erase", "store_save", "save", "main"]
    assert (cut.stack[1], cut.stack_hint) == (f"store_save at store.c:{line}", "")


@pytest.mark.long
def test_stack_without_debug_information_has_addresses_and_hint(folder: Path) -> None:
    keep_only_one_copy(folder)
    results = [search(folder, jobs=jobs) for jobs in (1, 2)]
    cut = results[0].broken[0]
    assert cut.stack[1].startswith("store_save at app+0x") and "-g" in cut.stack_hint
    assert len({tuple((cut.cut, cut.detail, cut.finding) for cut in result.broken) for result in results}) == 1


@pytest.mark.long
@pytest.mark.parametrize(("skips_torn", "verdict"), [(0, "unknown"), (1, "valid")])
def test_torn_cells_may_be_completed_but_not_reused(folder: Path, skips_torn: int, verdict: str) -> None:
    (folder / "store.c").write_text(COUNTER_SOURCE)
    result = search(folder, f"-DSKIPS_TORN={skips_torn}", "-DVERIFIES=0")
    assert result.verdict == verdict
    assert all("programs over the torn cells" in reason for reason in result.unsure)


@pytest.mark.long
def test_reuse_of_torn_cells_is_invalid_without_a_loss(folder: Path) -> None:
    (folder / "store.c").write_text(COUNTER_SOURCE)
    assert REUSES_TORN_CELLS in {cut.what for cut in search(folder, "-DSKIPS_TORN=0", "-DVERIFIES=1").broken}
