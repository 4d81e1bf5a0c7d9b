"""The shipped campaign of its protocol, or one of the first seeds of `explore`, finds each bug of plain_bugs.toml."""

import tomllib
from pathlib import Path

import pytest
from brownout.util import resources
from mutations import hunt_in_copy, protocol_files
from patched_firmware import ROOT, copy_and_patch_firmware

BUGS = tomllib.loads((ROOT / "tests/support/plain_bugs.toml").read_text(encoding="utf-8"))
QUICK_BUGS = ("commit-floor-not-persisted", "mirror-remembers-one-client", "sampling-drops-other-waiters")
SEED_COUNT = 30


def test_each_bug_fits_the_firmware():
    files = resources.firmware_files(ROOT / "firmware" / "brownout_node")
    for name, bug in BUGS.items():
        assert files[f"brownout_node/{bug['file']}"].read_text(encoding="utf-8").count(bug["old"]) == 1, name


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.rest if name in QUICK_BUGS else pytest.mark.long) for name in BUGS]
)
def test_plain_bug_is_found(name, tmp_path):
    bug = BUGS[name]
    firmware = copy_and_patch_firmware(tmp_path / "firmware", bug["file"], bug["old"], bug["new"])
    campaigns = next(names for file, names in protocol_files() if file.stem == Path(bug["file"]).stem)
    assert hunt_in_copy(firmware, campaigns, SEED_COUNT).startswith(("campaign ", "explore seed "))
