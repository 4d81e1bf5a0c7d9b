"""The wheel holds every file of the host, the firmware and the testbed that the repository holds."""

from __future__ import annotations

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
WHEEL_PREFIXES = {
    "host/brownout/": "brownout/",
    "firmware/brownout_node/": "brownout_node/",
    "firmware/": "brownout/_firmware/",
    "testbed/brownout_chip/": "brownout_chip/",
    "testbed/brownout_virtual/": "brownout_virtual/",
}


def source_files() -> list[Path]:
    """What lies in the three folders, as far as it is not made by running it."""
    return [
        path.relative_to(ROOT)
        for folder in ("host", "firmware", "testbed")
        for path in sorted((ROOT / folder).rglob("*"))
        if path.is_file() and "__pycache__" not in path.parts and path.name != ".gitkeep"
    ]


def path_in_wheel(source: Path) -> str:
    text = source.as_posix()
    folder = next(prefix for prefix in WHEEL_PREFIXES if text.startswith(prefix))
    return WHEEL_PREFIXES[folder] + text.removeprefix(folder)


@pytest.fixture(scope="module")
def wheel_contents(tmp_path_factory: pytest.TempPathFactory) -> dict[str, bytes]:
    folder = tmp_path_factory.mktemp("wheel")
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(folder)]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stderr
    (wheel,) = folder.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


@pytest.mark.rest
def test_wheel_contains_every_source_file(wheel_contents):
    missing = [str(source) for source in source_files() if path_in_wheel(source) not in wheel_contents]
    assert missing == []


def test_wheel_files_equal_sources(wheel_contents):
    assert all(wheel_contents[path_in_wheel(source)] == (ROOT / source).read_bytes() for source in source_files())


def test_wheel_has_licence_and_entry_point(wheel_contents):
    assert any(name.endswith("licenses/LICENSE") for name in wheel_contents)
    (entry_points,) = [text for name, text in wheel_contents.items() if name.endswith("entry_points.txt")]
    assert b"brownout = brownout.__main__:main" in entry_points
