"""A protocol of somebody's own that serves put, get and cas is judged by what clients saw, by no rule of the vote."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from brownout import UsageError, read_campaign
from brownout.cli import main
from brownout.protocols.imports import check_imports, check_schema_use
from brownout.search.explore import explore_seeds
from brownout.search.seed_runs import THEME_PERIOD
from sim_runner import SIM_RIG, run_on_sim, verdicts_by_check
from thoroughness import quick_or_long

CUSTOM_FOLDER = Path(__file__).parent / "own"
# A write, a blackout, and nothing after it but the last reads.
BLACKOUT_CAMPAIGN = """
[campaign]
name = "losing"
duration_s = 2.5
voters = 5
protocols = ["membership", "registers.py"]
[[operation]]
at_s = 0.5
operation = "put"
key = "k1"
[[fault]]
kind = "blackout"
at_s = 1.0
for_s = 0.5
[checks]
operations_at_least = 0
"""


def copy_protocol_with_patch(folder: Path, old: str = "", new: str = "") -> Path:
    """The campaign with all kinds of faults, beside a protocol in which one text is another."""
    shutil.copytree(CUSTOM_FOLDER, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
    text = (CUSTOM_FOLDER / "registers.py").read_text()
    assert text.count(old) == 1 or not old
    (folder / "registers.py").write_text(text.replace(old, new) if old else text)
    return folder / "registers.toml"


@pytest.mark.rest
def test_correct_protocol_stays_valid_under_faults() -> None:
    search = explore_seeds(
        read_campaign(CUSTOM_FOLDER / "registers.toml"),
        [1, 2, 3, *range(THEME_PERIOD, THEME_PERIOD * quick_or_long(6, 75), THEME_PERIOD)],
        SIM_RIG,
        jobs=1,
        stop_at_first=False,
    )
    assert [(seed_result.seed, seed_result.violated, seed_result.detail) for seed_result in search.violations] == []
    assert [(seed_result.seed, seed_result.unknown, seed_result.detail) for seed_result in search.unknown] == []
    assert len(search.acted) >= quick_or_long(12, 25)


def test_register_and_generic_checks_apply(tmp_path: Path) -> None:
    (copy_protocol_with_patch(tmp_path).parent / "losing.toml").write_text(BLACKOUT_CAMPAIGN)
    names = "promises durability linearizability membership answers liveness majority crashes faults telemetry digests"
    assert verdicts_by_check(run_on_sim(tmp_path / "losing.toml")) == dict.fromkeys(names.split(), "valid")


def test_lost_write_is_detected(tmp_path: Path) -> None:
    persist_call = "self.node.persist(_JOURNAL_KEY, codec.pack(_STATE_FORMAT, (self.version,) + self._state_rows()))"
    (copy_protocol_with_patch(tmp_path, persist_call, "pass").parent / "losing.toml").write_text(BLACKOUT_CAMPAIGN)
    verdict_by_check = verdicts_by_check(run_on_sim(tmp_path / "losing.toml"))
    assert {name for name, verdict in verdict_by_check.items() if verdict == "invalid"} == {
        "durability",
        "linearizability",
    }


def test_stale_read_is_detected(tmp_path: Path) -> None:
    """Each board answers reads by itself."""
    forward_code = "        if self.node.board != self.primary:\n            self.node.send(self.primary, FORWARD"
    reply = "self.node.reply(client, request, schema.OK, self.registers.get(key), 0)"
    local_read_code = f"        if operation == schema.GET:\n            {reply}\n"
    campaign = copy_protocol_with_patch(
        tmp_path, forward_code, local_read_code + forward_code.replace("        if", "        elif", 1)
    )
    search = explore_seeds(read_campaign(campaign), range(1, 40), SIM_RIG, jobs=1)
    (seed_result,) = search.violations
    assert "linearizability" in seed_result.violated and set(seed_result.violated) <= {"linearizability", "durability"}


def test_protocol_error_names_file_and_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The search asks a board for its digest itself. An error there is a crash, as it is in a run."""
    campaign = copy_protocol_with_patch(
        tmp_path,
        "        return sha256(codec.pack(_STATE_FORMAT, (self.version,) +",
        "        return sha256(pack(_STATE_FORMAT, (self.version,) +",
    )
    assert main(["explore", str(campaign), "--seeds", "1-3", "--jobs", "1"]) == 1
    assert "NameError: name 'pack' is not defined (registers.py:" in capsys.readouterr().out


def test_custom_heights_skip_log_checks(tmp_path: Path) -> None:
    """Its answers name versions, and here its boot events do as well; they follow no rule of the vote."""
    digest_header = "    def digest(self):"
    with_boot_heights = (
        "    def fill_boot(self,"
        f" state):\n        state[1] = 1000 - self.node.boot * self.node.board\n\n{digest_header}"
    )
    (copy_protocol_with_patch(tmp_path, digest_header, with_boot_heights).parent / "losing.toml").write_text(
        BLACKOUT_CAMPAIGN
    )
    assert set(verdicts_by_check(run_on_sim(tmp_path / "losing.toml")).values()) == {"valid"}


# What it may import, and ask of rows.


@pytest.mark.parametrize(
    ("source", "expected_error"),
    [
        ("from dataclasses import dataclass", "my.py:1: a protocol cannot import dataclasses; use instead: a cl"),
        (
            "import struct\nfrom struct import Struct",
            "my.py:2: a protocol cannot import struct.Struct; use instead",
        ),
        ("def f():\n    import itertools", "my.py:2: a protocol cannot import itertools"),
        ("import collections.abc", "my.py:1: a protocol cannot import collections; use instead: a dictionary"),
        ("import numpy", "my.py:1: a protocol cannot import numpy; use instead: struct, hashlib,"),
        # What boards do have, and what would make each run another one.
        ("import time", "my.py:1: a protocol cannot import time; use instead: node.now_ms"),
        ("import random", "my.py:1: a protocol cannot import random; use instead: node.random(name)"),
        ("import json", "my.py:1: a protocol cannot import json; use instead: codec.pack"),
    ],
)
def test_forbidden_import_is_rejected(source: str, expected_error: str) -> None:
    with pytest.raises(UsageError) as raised:
        check_imports("my.py", source)
    assert str(raised.value).startswith(expected_error)


@pytest.mark.parametrize(
    "source",
    [
        "import struct, hashlib, binascii",
        "from . import codec\nfrom .codec import pack\nfrom brownout_node.core import schema",
        "try:\n    from micropython import const\nexcept ImportError:\n    const = int",
        "try:\n    import typing\nexcept ImportError:\n    typing = None",
        "from ubinascii import hexlify",
    ],
)
def test_allowed_import_is_accepted(source: str) -> None:
    check_imports("my.py", source)


@pytest.mark.parametrize(
    ("source", "expected_error"),
    [
        ("KINDS = tuple(row[0] for row in MESSAGES)", "my.py:1: boards have no MESSAGES, which is for the host"),
        ("NAMES = dict(schema.STATUSES)", "my.py:1: boards have no schema.STATUSES, which is for the host"),
        ("from .schema import *", "my.py:1: boards have no aliases for the schema's constants"),
        ("from . import schema as s", "my.py:1: boards have no aliases for the schema's constants"),
        ("OK = getattr(schema, 'OK')", "my.py:1: boards have no lookup of constants by name; write schema.NAME"),
        ("A = 1\nB = schema.APPLIED", "my.py:2: boards have no schema.APPLIED unless they load vote"),
    ],
)
def test_host_only_schema_names_are_rejected(source: str, expected_error: str) -> None:
    with pytest.raises(UsageError) as raised:
        check_schema_use("my.py", source, ["membership", "my"])
    assert str(raised.value).startswith(expected_error)


def test_on_board_schema_names_are_accepted() -> None:
    check_schema_use("my.py", "A = schema.OK, schema.MEMBER, schema.JOURNAL_GENESIS", ["membership", "my"])
    check_schema_use("my.py", "from .vote import Vote\nMESSAGES = ()\nB = schema.APPLIED", ["my"])


def test_forbidden_import_stops_simulated_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    campaign = copy_protocol_with_patch(
        tmp_path, "from hashlib import sha256\n", "from hashlib import sha256\nfrom typing import Any\n"
    )
    assert main(["run", str(campaign), "--rig", "sim", "--out", str(tmp_path / "runs")]) == 2
    assert "registers.py:4: a protocol cannot import typing; use instead: nothing; remove it" in capsys.readouterr().err
    assert not (tmp_path / "runs").exists()
