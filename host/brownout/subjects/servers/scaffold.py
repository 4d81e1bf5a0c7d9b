"""Writes the files with which a user begins: a start script, a client and two campaigns for etcd."""

from __future__ import annotations

import shutil
from pathlib import Path

from ...protocols.skeleton import create_new_folder

STARTER_FOLDER = Path(__file__).with_name("starter")
START_SCRIPT, CLIENT, CAMPAIGN = "start-etcd.sh", "etcd_client.py", "etcd.toml"
COMPARISON = "side-by-side.toml"  # for a server and for the built-in firmware


def create_starter_server(folder: Path) -> list[Path]:
    """Returns the paths that it has written, the campaign last. Raises UsageError if the folder exists."""
    create_new_folder(folder)
    names = (START_SCRIPT, CLIENT, COMPARISON, CAMPAIGN)
    paths = [shutil.copyfile(STARTER_FOLDER / name, folder / name) for name in names]
    (folder / START_SCRIPT).chmod(0o755)
    return paths
