"""Boards that ran any release take today's firmware and keep their journals; its backups are restored to them."""

from __future__ import annotations

import gzip
import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from brownout.cli.benchmarks.command_client import CommandClient
from brownout.labs import cluster_file
from brownout_node.core import schema
from cli_runner import CliSession
from mqtt_helpers import wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system]

DATA_FOLDER = Path(__file__).parent / "data"
BOARDS = ("b1", "b2", "b3", "b4", "b5")
BACKUP_STATES = {  # a release's folder -> the cluster, height and digest of all five boards
    ".": (7, 14, "39d308a7ff07e02d"),
    "672187d": (7, 384, "33af6bebf9545038"),
    "acd5c3a": (7, 383, "e2bbcacca978d801"),
    "448302c": (7, 308, "3f19a610345391b9"),
}
LabCommand = Callable[..., Any]


@pytest.fixture
def run_lab_command(release: str, tmp_path: Path) -> Iterator[LabCommand]:
    """Runs a command for the lab of those boards; its document, if --json asks for one."""
    lab = lab_folder(tmp_path)
    (lab / "flash").mkdir(parents=True)
    for board in BOARDS:
        (image,) = (DATA_FOLDER / release / "flash").glob(f"*{board}.bin.gz")
        (lab / "flash" / f"{board}.bin").write_bytes(gzip.decompress(image.read_bytes()))
    cluster_file.write_incarnation(lab, cluster_file.Incarnation(BACKUP_STATES[release][0]))

    session = CliSession(tmp_path)

    def run(*args: str) -> Any:
        completed = session.run(*args)
        return json.loads(completed.stdout) if "--json" in args else None

    run("lab", "up", "--boards", str(len(BOARDS)), "--local-gateway")
    yield run
    run("lab", "down")


def lab_folder(home: Path) -> Path:
    return home / "state" / "brownout" / "lab"


@pytest.mark.parametrize(
    "release", [pytest.param(name, marks=[pytest.mark.long] * (name == "acd5c3a")) for name in BACKUP_STATES]
)
def test_released_journals_survive_flash_and_restore(release: str, run_lab_command: LabCommand, tmp_path: Path) -> None:
    cluster, height, digest = BACKUP_STATES[release]
    flashed = run_lab_command("flash", "--json")
    assert [(row["board"], row["genesis"]) for row in flashed] == [(board, False) for board in BOARDS]
    assert release != "." or all(row["written"] for row in flashed)  # it was another firmware
    assert heights_and_digests(run_lab_command("backup", "--out", str(tmp_path / "kept"), "--json")) == {
        (height, digest)
    }

    address = json.loads((lab_folder(tmp_path) / "lab.json").read_text())["mqtt"]
    client = CommandClient((address["host"], address["port"]), "bed", cluster, 5000)
    replies: list[tuple[float, int, int]] = []

    def has_reply() -> bool:
        replies.extend(filter(None, [client.time_command("b1", schema.PUT, "later", "voted")]))
        return bool(replies)

    wait_until(has_reply, "the boards vote on")
    client.close()
    assert replies[0][1] == schema.OK
    assert replies[0][2] >= height

    subprocess.run(["tar", "-xzf", DATA_FOLDER / release / "backup.tar.gz"], cwd=tmp_path, check=True)
    backup = tmp_path / ("bk" if release == "." else "backup")
    restored = run_lab_command("restore", str(backup), "--discard-later", "--json")
    assert (restored["verified"], restored["height"], restored["cluster"]) == (True, height, cluster + 1)
    # Once a majority has the state, the boards vote on: the last of them may tell a later one.
    assert restored["boards"][BOARDS[0]]["digest"] == digest
    assert restored["decided_at"] >= height


def heights_and_digests(backup: Any) -> set[tuple[int, str]]:
    assert set(backup["boards"]) == set(BOARDS)
    return {(row["height"], row["digest"]) for row in backup["boards"].values()}
