"""Backup and restore by the command line, on virtual boards: one board, then everything after a majority was lost."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout.cli.benchmarks.command_client import CommandClient
from brownout_node.core import schema
from cli_runner import CliSession
from mqtt_helpers import wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system]

CLIENT_ID = 5000


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[CliSession]:
    lab_shell = CliSession(tmp_path)
    lab_shell.run("lab", "up", "--boards", "3", "--serial-only", "b3", "--local-gateway")
    yield lab_shell
    lab_shell.run("lab", "down")


def lab_directory(shell: CliSession) -> Path:
    return shell.home / "state" / "brownout" / "lab"


def make_command_client(shell: CliSession, cluster_id: int, client_id: int = CLIENT_ID) -> CommandClient:
    mqtt = json.loads((lab_directory(shell) / "lab.json").read_text())["mqtt"]
    return CommandClient((mqtt["host"], mqtt["port"]), "bed", cluster_id, client_id)


def request_until_answered(
    client: CommandClient, board: str, operation: int, key: str, value: str | None = None
) -> tuple[int, int]:
    """(status, height), asked until it is answered."""
    answers: list[tuple[float, int, int]] = []

    def try_request() -> bool:
        answer = client.time_command(board, operation, key, value)
        if answer is not None:
            answers.append(answer)
        return answer is not None

    wait_until(try_request, f"{board} answers")
    return answers[0][1], answers[0][2]


def test_restore_recovers_backup_and_discards_later_writes(shell: CliSession) -> None:
    shell.run("flash")
    writer = make_command_client(shell, 1)
    for number in range(5):
        assert request_until_answered(writer, "b1", schema.PUT, f"k{number}", f"v{number}")[0] == schema.OK
    manifest = shell.run_json("backup", "--out", "saved")
    height = max(entry["height"] for entry in manifest["boards"].values())
    assert set(manifest["boards"]) == {"b1", "b2", "b3"}  # the one on its cable only, too
    assert all(len(entry["firmware"]) > 10 for entry in manifest["boards"].values())

    # What is written at once is seen, though boards still have the copy that they made for the backup.
    assert request_until_answered(writer, "b1", schema.PUT, "k0", "at once")[0] == schema.OK
    assert "--discard-later" in shell.run("restore", "saved", code=2).stderr
    newer_manifest = shell.run_json("backup", "--out", "newer")
    assert max(entry["height"] for entry in newer_manifest["boards"].values()) > height

    # One board: back without a vote, admitted by the others.
    b2_report = shell.run_json("restore", "saved", "--boards", "b2")["boards"]["b2"]
    assert b2_report["restored"] and b2_report["verified"]
    assert b2_report["votes_from_height"] > height
    assert "not a majority" in shell.run("restore", "saved", "--boards", "b1,b2", code=2).stderr

    # Everything: what was written after the backup is in the way, then lost.
    assert request_until_answered(writer, "b1", schema.PUT, "later", "lost")[0] == schema.OK
    assert "--discard-later" in shell.run("restore", "saved", code=2).stderr
    shell.run("power", "off", "b1", "b2")
    assert set(shell.run_json("backup", "--out", "partial")["missing"]) == {"b1", "b2"}
    flash_dir = lab_directory(shell) / "flash"
    for name in ("b1", "b2"):  # a majority of the journals is gone
        image = bytearray((flash_dir / f"{name}.bin").read_bytes())
        image[256 * 4096 :] = b"\xff" * (len(image) - 256 * 4096)
        (flash_dir / f"{name}.bin").write_bytes(image)
    report = shell.run_json("restore", "saved", "--discard-later")
    assert report["verified"]
    assert report["height"] == height
    assert report["cluster"] == 2
    # b1 tells before a majority is there again; the others may have decided more by then.
    assert report["boards"]["b1"]["digest"] == manifest["boards"]["b1"]["digest"]
    assert report["decided_at"] >= height
    assert f"at height {height} or later is lost" in report["lost"]
    writer.close()
    reader = make_command_client(shell, 2, CLIENT_ID + 1)
    assert request_until_answered(reader, "b2", schema.CAS, "k4", None)[0] == schema.MISMATCH  # it is there
    assert request_until_answered(reader, "b2", schema.CAS, "later", None)[0] == schema.OK  # it is not
    reader.close()

    # A second restore would lose what the new cluster has acknowledged, also if its boards are off.
    writer = make_command_client(shell, 2, CLIENT_ID + 2)
    assert request_until_answered(writer, "b1", schema.PUT, "k1", "new")[0] == schema.OK
    writer.close()
    shell.run("power", "off", "all")
    assert (
        "as cluster 2, have writes that the backup of cluster 1 lacks" in shell.run("restore", "saved", code=2).stderr
    )

    # Flashed again by hand, the boards stay what they are; a damaged backup is refused.
    shell.run("flash", "b1")
    reflashed_manifest = shell.run_json("backup", "--out", "again")
    assert reflashed_manifest["cluster"] == 2
    state_file = shell.home / "saved" / "b1.state"
    state_file.write_bytes(state_file.read_bytes()[:-1] + b"\x00\x00")
    assert "damaged" in shell.run("restore", "saved", code=2).stderr


@pytest.mark.long
def test_second_restore_keeps_what_a_campaign_wrote(shell: CliSession) -> None:
    shell.run("flash")
    shell.run("backup", "--out", "saved")
    shell.run("restore", "saved")
    shell.run("restore", "saved")  # nothing was written in between
    campaign = shell.home / "writes.toml"
    campaign.write_text('[campaign]\nname = "writes"\nvoters = 3\nserial_only = 1\nduration_s = 2\n')
    shell.run("run", str(campaign), "--rig", "lab", "--seed", "7")
    assert "brownout backup --cluster 8" in shell.run("restore", "saved", code=2).stderr
    assert shell.run_json("backup", "--out", "later")["cluster"] == 8
    assert shell.run_json("restore", "saved", "--discard-later")["verified"]
