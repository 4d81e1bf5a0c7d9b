"""In which order workers take the tests: those that wait for boards among those that compute.

Else the first minutes belong to tests/firmware and tests/system, in which processors stand idle, and the last to
tests/unit, in which workers wait for a processor. The files that take longest come first, so that workers end together.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from costs import Cost, name_test, read_costs

IDLE_HEAVY_FOLDERS = ("tests/firmware/", "tests/released/", "tests/system/")
SHARDED_FILE = "tests/unit/subjects/own_firmware/test_verdicts_match_model.py"  # each of its tests may go to any worker
# Each of their long tests waits for a bench of its own for up to twenty minutes, so these begin first and side by side.
LONG_WAITING_FILES = {  # a file -> the workers that share it; five boards under load need most of a processor
    "tests/system/test_bench_own_firmware.py": 2,
    "tests/system/test_slow_bench.py": 1,
}
SHARED_WORKER_FILES = {  # a file -> the one whose worker it shares
    "tests/system/test_report_browser.py": "tests/system/test_live_browser.py",  # and its browser
    # They read and write one folder of the machine, as a gateway has it to itself.
    "tests/unit/hardware/gateway/test_gateway_leases.py": "tests/unit/hardware/gateway/test_hostile_commands.py",
}


def interleave_tests(items: Iterable[pytest.Item]) -> list[pytest.Item]:
    """One worker takes a whole file: what it sets up is set up once."""
    items_by_file: dict[str, list[pytest.Item]] = {}
    long_waiting: list[pytest.Item] = []
    for item in items:
        file = item.nodeid.partition("::")[0]
        if file in LONG_WAITING_FILES and item.get_closest_marker("long"):
            item.add_marker(pytest.mark.xdist_group(f"{file}-{len(long_waiting) % LONG_WAITING_FILES[file]}"))
            long_waiting.append(item)
            continue
        if file != SHARDED_FILE:
            item.add_marker(pytest.mark.xdist_group(SHARED_WORKER_FILES.get(file, file)))
        items_by_file.setdefault(file, []).append(item)
    costs = read_costs()
    wall_times_s = {
        file: sum(costs.get(name_test(item.nodeid), Cost()).wall_s for item in file_items)
        for file, file_items in items_by_file.items()
    }
    slowest_first = sorted(items_by_file, key=lambda file: -wall_times_s[file])
    groups = [
        [file for file in slowest_first if file.startswith(IDLE_HEAVY_FOLDERS) == is_idle_heavy]
        for is_idle_heavy in (True, False)
    ]
    interleaved = sorted((index / len(group), file) for group in groups for index, file in enumerate(group))
    return long_waiting + [item for _position, file in interleaved for item in items_by_file[file]]
