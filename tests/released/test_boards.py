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
    "5f14385": (7, 121, "9be301f9413e11a8"),
    "732726a": (7, 143, "569d19bf9d81875d"),
    "68cec10": (7, 157, "809bf86cd55f2b43"),
    "9b73c6d": (7, 146, "32af02336cac86ce"),
    "2bcbe19": (7, 321, "a24c398449abab14"),
    "8a2835c": (7, 359, "0fb3821eacffbd65"),
    "bdf45a4": (7, 208, "e5e9d281fc74ad08"),
    "5b28c86": (7, 352, "dbb0e3962ad54e5b"),
    "5567d7b": (7, 317, "6ddfe1cb6e45f067"),
    "3b08c69": (7, 379, "98f75b653ab14f18"),
    "1f8463e": (7, 373, "688fc559af0f8f85"),
    "672187d": (7, 384, "33af6bebf9545038"),
}
FLASH_STATES = BACKUP_STATES | {"2bcbe19": (10, 336, "980d67110fea7568")}  # its flash images are of another run
LabCommand = Callable[..., Any]


@pytest.fixture
def run_lab_command(release: str, tmp_path: Path) -> Iterator[LabCommand]:
    """Runs a command for the lab of those boards; its document, if --json asks for one."""
    lab = lab_folder(tmp_path)
    (lab / "flash").mkdir(parents=True)
    for board in BOARDS:
        (image,) = (DATA_FOLDER / release / "flash").glob(f"*{board}.bin.gz")
        (lab / "flash" / f"{board}.bin").write_bytes(gzip.decompress(image.read_bytes()))
    cluster_file.write_incarnation(lab, cluster_file.Incarnation(FLASH_STATES[release][0]))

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
    "release", [".", *(pytest.param(name, marks=pytest.mark.rest) for name in [*FLASH_STATES][1:])]
)
def test_released_journals_survive_flash_and_restore(release: str, run_lab_command: LabCommand, tmp_path: Path) -> None:
    cluster, height, digest = FLASH_STATES[release]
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
    _, height, digest = BACKUP_STATES[release]
    restored = run_lab_command("restore", str(backup), "--discard-later", "--json")
    assert (restored["verified"], restored["height"], restored["cluster"]) == (True, height, cluster + 1)
    # Once a majority has the state, the boards vote on: the last of them may tell a later one.
    assert restored["boards"][BOARDS[0]]["digest"] == digest
    assert restored["decided_at"] >= height


def heights_and_digests(backup: Any) -> set[tuple[int, str]]:
    assert set(backup["boards"]) == set(BOARDS)
    return {(row["height"], row["digest"]) for row in backup["boards"].values()}
