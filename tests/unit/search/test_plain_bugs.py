"""The shipped campaign of its protocol, or one of the first seeds of `explore`, finds each bug of plain_bugs.toml.

A few bugs need a cluster or options that the shipped campaigns do not have. Each of these brings a campaign of its own,
which must be valid without the bug.
"""

import tomllib
from pathlib import Path

import pytest
from brownout.util import resources
from mutations import hunt, hunt_in_copy, protocol_files
from patched_firmware import ROOT, copy_and_patch_firmware

BUGS = tomllib.loads((ROOT / "tests/support/plain_bugs.toml").read_text(encoding="utf-8"))
QUICK_BUGS = (
    "commit-floor-not-persisted",
    "mirror-remembers-one-client",
    "sampling-drops-other-waiters",
    "floor-can-sink",
    "busy-counts-foreign-commands",
    "breaker-window-drops-newest",
    "hand-over-own-weight-is-one",
    "lifeguard-confirmation-restarts-clock",
)
SEED_COUNT = 40


def test_each_bug_fits_the_firmware():
    files = resources.firmware_files(ROOT / "firmware" / "brownout_node")
    for name, bug in BUGS.items():
        assert files[f"brownout_node/{bug['file']}"].read_text(encoding="utf-8").count(bug["old"]) == 1, name


@pytest.mark.long
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.rest if name in QUICK_BUGS else pytest.mark.long) for name in BUGS]
)
def test_plain_bug_is_found(name, tmp_path):
    bug = BUGS[name]
    firmware = copy_and_patch_firmware(tmp_path / "firmware", bug["file"], bug["old"], bug["new"])
    campaigns = next(names for file, names in protocol_files() if file.stem == Path(bug["file"]).stem)
    if "campaign" in bug:
        campaigns = str(ROOT / "tests/support/plain_bug_campaigns" / bug["campaign"])
        assert hunt(campaigns, 0) == "survived"
    assert hunt_in_copy(firmware, campaigns, SEED_COUNT).startswith(("campaign ", "explore seed "))
