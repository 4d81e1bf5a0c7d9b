"""No check reads the faults to excuse a board: it asks the stretches."""

import ast
from pathlib import Path

import brownout
import brownout_node
import pytest

HOST, PROTOCOLS = Path(brownout.__file__).parent, Path(brownout_node.__file__).parent.parent / "protocols"
CHECKS = [*HOST.glob("checkers/*.py"), *HOST.glob("subjects/*/checks/*.py"), *PROTOCOLS.glob("*/check_*.py")]
FAULT_LISTS = ("run.outages", "run.outages_in", "run.outages_in_piece", "run.fault_records", "history.faults")
SOURCES_OF_THE_TIMELINE = {"find_fault_excuses", "find_link_faults", "find_mishaps", "find_incidents", "find_uptimes"}
# The files that read the faults for another purpose.
READERS = {
    "they judge or describe the faults themselves": "faults fault_timing lasting kind_results reconnects"
    " blind_spots causes world_faults",
    "a proven fault makes boards owe something": "voting sites promises membership majority_stalls leaks lockstep wraps"
    " retained_commands check_breaker check_hand_over lost_values",
    "they ask whether the run had, or still has, any fault": "convergence liveness dead_operations busy_boards",
    "they date the calm before a fault, or before its late copies": "differences shown_holdings eventually",
    "they show faults as evidence": "wrong_views lagging",
    "it counts the boards that ever were malicious": "check_byzantine",
    "it cuts the history short": "second_opinion",
}


@pytest.mark.rest
def test_only_the_listed_checks_read_the_faults():
    readers = set()
    for path in CHECKS:
        nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
        imported = {name.name for node in nodes if isinstance(node, ast.ImportFrom) for name in node.names}
        used = {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}
        assert not imported & SOURCES_OF_THE_TIMELINE, path
        assert not any(name.endswith("run.disturbed") for name in used), f"{path}: that is for users' checks"
        if any(name.endswith(FAULT_LISTS) for name in used):
            readers.add(path.stem)
    assert readers == {name for names in READERS.values() for name in names.split()}
