"""A fault of links is unproven if programs share their state without a message that passes through Brownout."""

import json
import sys
from pathlib import Path

import pytest
from brownout import load_rig, read_campaign, run

pytestmark = pytest.mark.system

NODE_SCRIPT = Path(__file__).parents[2] / "support" / "file_sharing_node.py"
SPLIT = 'kind = "split"\ngroups = [["b1"], ["b2", "b3"]]'


def check_faults(folder, model, fault, *arguments):
    path = folder / "nodes.toml"
    path.write_text(f"""
[campaign]
name = "nodes"
duration_s = 1.6
voters = 3
[program]
run = {json.dumps([sys.executable, str(NODE_SCRIPT), str(folder / "shared.json"), *arguments])}
speaks = "maelstrom"
[workload]
model = "{model}"
operations_per_s = 80
keys = 1
full_s = 1.6
further_round = false
[[fault]]
{fault}
at_s = 0.1
for_s = 1.4
""")
    result = run(read_campaign(path), load_rig("virtual"), 1, folder / "runs")
    return next(check for check in result.document["checks"] if check["name"] == "faults")


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("model", "fault", "arguments"),
    [
        ("lin-kv", SPLIT, ()),
        ("lin-kv", 'kind = "delay"\nms = 20', ()),
        ("lin-kv", SPLIT, ("heartbeats",)),
        ("broadcast", SPLIT, ("heartbeats",)),
        ("g-counter", SPLIT, ("heartbeats",)),
        ("txn-list-append", SPLIT, ("heartbeats",)),
    ],
)
def test_shared_file_makes_link_fault_unproven(tmp_path, model, fault, arguments):
    check = check_faults(tmp_path, model, fault, *arguments)
    assert check["verdict"] == "unknown"
    assert "fault f01 could not be proven" in check["detail"] and "sockets or files of their own" in check["detail"]


def test_nodes_that_share_nothing_stay_valid(tmp_path):
    assert "1 fault applied, proven and healed" in check_faults(tmp_path, "echo", SPLIT)["detail"]
