"""Which tests one worker takes together, and which begin first."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

SHARDED_FILE = "tests/unit/subjects/own_firmware/test_verdicts_match_model.py"  # each of its tests may go to any worker
# Each of their long tests waits for a bench of its own for up to twenty minutes, so these begin first and side by side.
LONG_WAITING_FILES = {  # a file -> the workers that share it; five boards under load need most of a processor
    "tests/system/test_bench_own_firmware.py": 2,
    "tests/system/test_slow_bench.py": 1,
}
SHARED_WORKER_FILES = {  # a file -> the one whose worker it shares
    "tests/system/test_report_browser.py": "tests/system/test_live_browser.py",  # and its browser
    "tests/system/test_pages.py": "tests/system/test_live_browser.py",
    # They read and write one folder of the machine, as a gateway has it to itself.
    "tests/unit/hardware/gateway/test_gateway_leases.py": "tests/unit/hardware/gateway/test_hostile_commands.py",
}


def assign_worker_groups(items: Iterable[pytest.Item]) -> list[pytest.Item]:
    """Returns the tests in the order in which they begin. One worker takes a whole file, so it is set up only once."""
    long_waiting: list[pytest.Item] = []
    others: list[pytest.Item] = []
    for item in items:
        file = item.nodeid.partition("::")[0]
        if file in LONG_WAITING_FILES and item.get_closest_marker("long"):
            item.add_marker(pytest.mark.xdist_group(f"{file}-{len(long_waiting) % LONG_WAITING_FILES[file]}"))
            long_waiting.append(item)
            continue
        if file != SHARDED_FILE:
            item.add_marker(pytest.mark.xdist_group(SHARED_WORKER_FILES.get(file, file)))
        others.append(item)
    return long_waiting + others
