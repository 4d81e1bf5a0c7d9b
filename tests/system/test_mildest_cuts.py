"""How much a finding of `power-cuts` matters, and the states that a search must not pass over."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.cli import main

pytestmark = [pytest.mark.rest, pytest.mark.skipif(sys.platform != "linux", reason="the targets need Linux")]

STORE = r"""
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#define HAS(bug) !strcmp(argv[2], bug)

int main(int argc, char **argv) {
    int flash = open(argv[1], O_RDWR), slots = HAS("one-copy") ? 1 : 2;
    unsigned record[3], ones[16], count = 0, age = 0; /* a record: age, count, ~count; nothing guards the age */
    memset(ones, 0xff, sizeof ones);
    for (int slot = 0; slot < slots; slot++) {
        pread(flash, record, sizeof record, 64 * slot);
        while (HAS("hangs") && record[0] == 2 && record[1] == ~0u && record[2] == ~0u) pause();
        if (record[1] == ~record[2] && record[0] > age) age = record[0], count = record[1];
    }
    if (count) printf("found count %u\n", count);
    for (int save = 0; save < (HAS("late") ? 8 : 2); save++) {
        printf("saving count %u\n", ++count);
        record[0] = ++age, record[1] = count, record[2] = ~count;
        if (HAS("late") && count == 15) pwrite(flash, ones, 64, 0);
        pwrite(flash, ones, 64, 64 * (count % slots));
        pwrite(flash, record, 4, 64 * (count % slots));
        pwrite(flash, record + 1, 8, 64 * (count % slots) + 4);
        printf("promised count %u\n", count);
    }
}
"""


@pytest.fixture
def search(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run_search(command, *options):
        main(["power-cuts", "--run", command, "--jobs", "1", "--json", *options])
        return json.loads(capsys.readouterr().out)

    return run_search


@pytest.fixture
def search_store(search):
    subprocess.run(["cc", "-w", "-x", "c", "-o", "store", "-"], input=STORE.encode(), check=True)
    return lambda bug, *options: search(f"./store {{flash}} {bug}", "--flash", "128", "--sector", "64", *options)


@pytest.mark.needs("cc")
class TestFlash:
    def test_only_copy_fails_at_a_clean_cut(self, search_store):
        result = search_store("one-copy")
        assert result["broken"][0]["moment"] == "between two operations"
        assert "exposed for 1 erase and 2 writes, which take about 46 ms" in Path(result["report"]).read_text()

    @pytest.mark.long
    def test_harshest_assumption_is_named_and_can_be_left_out(self, search_store):
        harsh, mild = search_store("none"), search_store("none", "--no-begun-erases")
        assert {cut["moment"] for cut in harsh["broken"]} == {"in an erase that has just begun"}
        assert (mild["verdict"], mild["states"] + mild["skipped_begun_erases"]) == ("valid", harsh["states"])

    @pytest.mark.long
    def test_late_save_of_the_second_start_is_cut(self, search_store):
        cut = search_store("late", "--no-begun-erases")["broken"][0]
        assert cut["lines_before"][-1] == "saving count 15"

    @pytest.mark.long
    def test_hanging_start_is_called_that(self, search_store):
        result = search_store("hangs", "--no-begun-erases")
        assert {cut["detail"] for cut in result["broken"]} == {"it hangs; it prints nothing"}


@pytest.mark.parametrize(("name", "verdict"), [("settings", "invalid"), ("app.pid", "unknown")])
def test_emptied_file_is_a_finding_without_promises(search, name, verdict):
    Path("app.sh").write_text(f'echo 21 > "$1/{name}"; echo ready')
    assert search("sh app.sh {folder}")["verdict"] == verdict


def test_files_keep_the_order_of_their_times(search):
    Path("app.sh").write_text(
        'cd "$1"; if [ -s a ] && [ -s b ] && [ -s c ]; then [ c -nt b ] && [ a -nt c ] || exit 1\n'
        "else for name in b c a; do echo 1 > $name; done; fi; echo ready"
    )
    result = search("sh app.sh {folder}")
    assert result["cuts"]
    assert not result["broken"]
