"""Keeps files that only the garbage collector closes from piling up in a worker.

conftest.py makes collections rare, and select() refuses descriptors from 1,024 on. Which test would get such a
descriptor depends on what its worker ran before.
"""

import gc
from pathlib import Path

MAX_NEW_FILES = 100  # between two collections


def count_open_files():
    return len(list(Path("/dev/fd").iterdir()))


class FileCollector:
    def __init__(self):
        self._kept_count = 0

    def pytest_runtest_logfinish(self):
        if count_open_files() > self._kept_count + MAX_NEW_FILES:
            gc.collect()
            self._kept_count = count_open_files()


def pytest_configure(config):
    config.pluginmanager.register(FileCollector())
