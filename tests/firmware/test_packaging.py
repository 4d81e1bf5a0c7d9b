"""What boards freeze, and what `mip` installs; the frozen _boot.py leaves the journal alone."""

from __future__ import annotations

import contextlib
import functools
import http.server
import json
import runpy
import shutil
import threading
from pathlib import Path
from typing import Any

import pytest
from brownout.util import resources
from pty_board import PtyBoard, make_config, write_genesis_journal

FIRMWARE = Path(__file__).resolve().parent.parent.parent / "firmware"
MODULES = resources.firmware_files(FIRMWARE / "brownout_node")

FROZEN_ENTRIES = {
    ("package", "brownout_node"), ("module", "boot.py"), ("module", "main.py"), ("module", "brownout_frozen.py"),
    ("require", "ssl"),
}  # fmt: skip


class ManifestOptions:
    def defaults(self, **values: Any) -> None:
        for name, value in values.items():
            if not hasattr(self, name):
                setattr(self, name, value)


def run_manifest(path: Path, **option_values: Any) -> list[tuple[str, ...]]:
    """The calls that a manifest makes, with those of the manifests beside it that it includes."""
    calls: list[tuple[str, ...]] = []
    options = ManifestOptions()
    options.defaults(**option_values)

    def include(name: str, **include_options: Any) -> None:
        if name.startswith("$"):
            calls.append(("include", name))
        else:
            calls.extend(run_manifest(path.parent / name, **include_options))

    def record_existing(kind: str, name: str, base_path: str = ".", **_options: Any) -> None:
        assert (path.parent / base_path / name).exists(), f"{path}: {name}"
        calls.append((kind, name))

    namespace = {
        "options": options,
        "include": include,
        "metadata": lambda **_values: None,
        "require": lambda name: calls.append(("require", name)),
        "package": functools.partial(record_existing, "package"),
        "module": functools.partial(record_existing, "module"),
        "freeze": lambda folder, files: calls.append(("freeze", folder, *files)),
    }
    with contextlib.chdir(path.parent):  # as makemanifest.py does
        exec(compile(path.read_text(), str(path), "exec"), namespace)
    return calls


def test_manifest_extends_board_manifest():
    calls = run_manifest(FIRMWARE / "manifest.py")
    assert ("include", "$(PORT_DIR)/boards/manifest.py") in calls
    assert set(calls) >= FROZEN_ENTRIES


def test_unix_manifest_extends_standard_variant():
    calls = run_manifest(FIRMWARE / "frozen/unix/manifest.py")
    assert set(calls) >= FROZEN_ENTRIES | {("include", "$(PORT_DIR)/variants/standard/manifest.py")}


def test_pip_installed_manifest_locates_package(tmp_path):
    folder = tmp_path / "brownout" / "_firmware"
    shutil.copytree(FIRMWARE, folder, ignore=shutil.ignore_patterns("brownout_node", "__pycache__"))
    shutil.copytree(FIRMWARE / "brownout_node", tmp_path / "brownout_node")
    assert set(run_manifest(folder / "manifest.py")) >= FROZEN_ENTRIES


def test_frozen_fingerprint_changes_only_with_sources(tmp_path):
    release = runpy.run_path(str(FIRMWARE / "frozen/release.py"))
    folder = tmp_path / "firmware"
    shutil.copytree(FIRMWARE, folder, ignore=shutil.ignore_patterns("__pycache__"))

    def write_release_module() -> tuple[str, float]:
        module = Path(release["write_module"](folder, folder / "brownout_node")) / release["NAME"]
        return module.read_text(), module.stat().st_mtime

    first = write_release_module()
    assert repr(release["fingerprint"](FIRMWARE, FIRMWARE / "brownout_node")) in first[0]
    assert write_release_module() == first, "a build that finds it as old as it was compiles nothing again"
    step_file = folder / "brownout_node/core/step.py"
    step_file.write_text(step_file.read_text() + "\n")
    text, modified_s = write_release_module()
    assert text != first[0]
    assert modified_s >= step_file.stat().st_mtime


def test_rp2_manifest_replaces_boot_module():
    calls = run_manifest(FIRMWARE / "frozen/rp2/manifest.py")
    assert ("include", "$(PORT_DIR)/boards/manifest.py") not in calls
    assert {("package", "brownout_node"), ("module", "_boot.py"), ("include", "$(MPY_DIR)/extmod/asyncio")} <= set(
        calls
    )


def test_package_json_lists_all_modules():
    package = json.loads((FIRMWARE / "package.json").read_text())
    assert package["urls"] == [[name, path.relative_to(FIRMWARE).as_posix()] for name, path in MODULES.items()]


def test_mip_installs_package_that_starts(run_micropython, micropython, tmp_path):
    class QuietHandler(http.server.SimpleHTTPRequestHandler):
        def log_message(self, format: str, *arguments: Any) -> None:
            return

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=str(FIRMWARE)))
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    try:
        run_micropython(
            f"import mip\nmip.install('http://127.0.0.1:{server.server_address[1]}/package.json', target='lib')\n"
        )
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
    installed = sorted(str(path.relative_to(tmp_path / "lib")) for path in (tmp_path / "lib").rglob("*.py"))
    assert installed == list(MODULES)
    for name, path in MODULES.items():
        assert (tmp_path / "lib" / name).read_bytes() == path.read_bytes()
    (tmp_path / "main.py").write_text("import sys; sys.path.append('lib')\n" + (FIRMWARE / "main.py").read_text())
    (tmp_path / "config.json").write_text(json.dumps(make_config(protocols=["membership", "gossip", "vote"])))
    write_genesis_journal(tmp_path)
    board = PtyBoard(micropython, tmp_path, heap_kib=320)  # with the heap that docs/reference/images.md names
    try:
        assert board.wait_for_event("boot")[0] == 1
    finally:
        board.kill()


@pytest.mark.parametrize("has_stock_file_system", [False, True], ids=["blank", "after a stock build"])
def test_rp2_boot_preserves_journal_blocks(run_micropython, has_stock_file_system):
    output = run_micropython(
        "import os, rp2, vfs\n"
        + ("vfs.VfsLfs2.mkfs(rp2.Flash(), progsize=256)\n" if has_stock_file_system else "")
        + "rp2.chip.program(33 * 4096, bytes(256))\n"  # something in the journal
        + "journal = bytes(rp2.chip.data[32 * 4096 :])\n"
        + f"source = open({str(FIRMWARE / 'frozen/rp2/_boot.py')!r}).read()\n"
        + "vfs.umount('/')\n"
        + "exec(source, {})\n"
        + "with open('/x', 'w') as file:\n    file.write('kept')\n"
        + "vfs.umount('/')\n"
        + "exec(source, {})\n"
        + "print(open('/x').read(), rp2.chip.data[32 * 4096 :] == journal)\n",
        standins=True,
    )
    assert output == "kept True\n"
