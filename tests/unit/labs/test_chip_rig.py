"""Rigs of emulated chips: what they need, and what a campaign becomes on them."""

from __future__ import annotations

import json
import struct
from dataclasses import replace
from pathlib import Path

import pytest
from brownout import runner
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.planner import plan
from brownout.config.rig.boards import load_board_model
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.hardware.flashing.board_image import BLOCK_BYTES
from brownout.hardware.flashing.build import build_firmware
from brownout.hardware.flashing.uf2 import encode_uf2
from brownout.labs import emulated
from brownout.labs.emulated.image import build_file_system, load_program_flash
from brownout.protocols.registry import single_board_config
from brownout.search.explore import explore_seeds
from brownout.search.seed_runs import draw_run_for_rig
from brownout.search.swarm import draw_swarm_run
from esp32_images import random_program_image, stock_micropython_image
from littlefs_images import read_littlefs_image

BOARD_CONFIG = {"cluster": 7, "board": 2, "name": "b2", "bed": "bed", "seed": 1, "roster": [[1, "b1", 1], [2, "b2", 1]]}


def test_campaign_fits_chips_over_serial() -> None:
    rig = load_rig("chip")
    campaign, notes = fit_campaign_to_rig(load_campaign("blackout"), rig)
    original = load_campaign("blackout")
    assert campaign == replace(original, workload=replace(original.workload, spare_clients=0))
    assert notes == (
        "each client waits for its answer before it asks again, because a Pico is too slow for more requests",
    )
    run_plan = plan(campaign, rig, 1)
    assert [(board.mesh, board.model) for board in run_plan.boards] == [("serial", "pico")] * 5


@pytest.mark.parametrize(
    ("image", "message"),
    [
        (random_program_image("esp32", 64), "merge_bin.*--flash merged.bin --run 'qemu-system-xtensa -M esp32 "),
        (
            (b"\xff" * 0x1000 + stock_micropython_image(size=64)).ljust(4 << 20, b"\xff"),
            r"runs it; .*--flash \S+app.bin --run",
        ),
        (stock_micropython_image(chip="esp32c3", size=64), "qemu-system-riscv32 -M esp32c3"),
        (stock_micropython_image(chip="esp32s3", size=64), "qemu-system-xtensa -M esp32s3"),
        (stock_micropython_image(chip="esp32p4", size=64), "new outage --run COMMAND"),
    ],
    ids=["application", "whole flash", "C3", "S3", "without an emulator"],
)
def test_esp32_image_error_suggests_emulator(tmp_path: Path, image: bytes, message: str) -> None:
    (tmp_path / "app.bin").write_bytes(image)
    for read in (load_program_flash, emulated.image.read_image):
        with pytest.raises(UsageError, match=f"is an image for an ESP32.*{message}"):
            read(tmp_path / "app.bin")


def test_missing_or_unsuitable_image_is_explained(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"--image FILE\.uf2; https://micropython\.org/download/RPI_PICO/ has them"):
        emulated.image.read_image(None)
    with pytest.raises(UsageError, match=r"none\.uf2: No such file.*micropython\.org"):
        emulated.image.read_image(tmp_path / "none.uf2")
    unsuitable_image = tmp_path / "other.uf2"
    unsuitable_image.write_bytes(encode_uf2(bytes(512), 0x10000000, "rp2350"))
    with pytest.raises(UsageError, match="is for an rp2350; the emulated chip is an RP2040"):
        emulated.image.read_image(unsuitable_image)
    unsuitable_image.write_bytes(encode_uf2(bytes(512), 0x10100000, "rp2040"))
    with pytest.raises(UsageError, match="does not leave the 1408 KiB for files"):
        emulated.image.read_image(unsuitable_image)
    with pytest.raises(UsageError, match="the boards of rig 'sim' are not emulated chips"):
        load_rig("sim").with_image(unsuitable_image)


@pytest.mark.parametrize(
    ("address", "message"), [(0, "are not in a Pico's flash"), (0x20000000, "built to run from RAM")]
)
def test_image_outside_flash_is_rejected(tmp_path: Path, address: int, message: str) -> None:
    (tmp_path / "image.uf2").write_bytes(encode_uf2(bytes(256), address, "rp2040"))
    for read in (load_program_flash, emulated.image.read_image):
        with pytest.raises(UsageError, match=message):
            read(tmp_path / "image.uf2")


def test_image_is_placed_at_block_addresses(tmp_path: Path) -> None:
    path = tmp_path / "image.uf2"
    path.write_bytes(encode_uf2(struct.pack("<I", 4711) * 100, 0x10000100, "rp2040"))
    image = emulated.image.read_image(path)
    assert image.data[:0x100] == b"\xff" * 0x100
    assert image.data[0x100 : 0x100 + 400] == struct.pack("<I", 4711) * 100


@pytest.mark.rest
def test_filesystem_holds_firmware_config_and_journal() -> None:
    firmware = build_firmware(load_board_model("pico"))
    files = read_littlefs_image(build_file_system(firmware, BOARD_CONFIG))
    assert all(files[file.path] == file.data for file in firmware.files)
    assert b'"board":2' in files["config.json"]
    journal = {name: data for name, data in files.items() if name.startswith("journal/")}
    assert len(journal) == 32
    assert {len(data) for data in journal.values()} == {BLOCK_BYTES}
    assert any(data.strip(b"\xff") for data in journal.values())
    blank = read_littlefs_image(build_file_system(firmware, BOARD_CONFIG, blank=True))
    assert not any(blank[name].strip(b"\xff") for name in journal)


@pytest.mark.parametrize("rig", ["sim", "chip"])
def test_killed_run_leaves_nothing_to_heal(tmp_path: Path, rig: str) -> None:
    folder = tmp_path / "killed"
    folder.mkdir()
    (folder / "manifest.json").write_text(json.dumps({"rig_file": load_rig(rig).source}))
    assert runner.heal_killed_runs(folder) == ["killed: no faults were left active"]
    assert "healed afterwards" in json.loads((folder / "manifest.json").read_text())["reason"]


def test_chip_swarm_matches_simulator_and_requires_image() -> None:
    campaign, chip_rig = load_campaign("split-brain"), load_rig("chip")
    for seed in range(20):
        on_sim, on_chip = draw_swarm_run(campaign, seed), draw_run_for_rig(chip_rig, campaign, seed)
        assert on_chip.campaign.duration_s == on_sim.campaign.duration_s
        assert on_chip.noise.until_s == on_sim.noise.until_s
        assert [fault.kind for fault in on_chip.campaign.faults] == [fault.kind for fault in on_sim.campaign.faults]
        usual_config = single_board_config(campaign.timing)
        times_ms = {name: value for name, value in on_chip.campaign.timing.items() if name.endswith("_ms")}
        assert all(value >= getattr(usual_config, name) for name, value in times_ms.items())
        assert on_chip.campaign.workload.operations_per_s <= campaign.workload.operations_per_s
    with pytest.raises(UsageError, match="--image FILE"):
        explore_seeds(campaign, range(2), chip_rig)
