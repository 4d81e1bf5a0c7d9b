"""Boards with an earlier release's firmware work in one cluster with boards that have today's."""

import shutil
import sys
from importlib import import_module
from pathlib import Path

import brownout
import pytest
from brownout.hardware.flashing import next_release
from brownout.history.folder import load_history
from brownout.util import resources
from brownout_node.core import schema
from gossip_cluster import GossipCluster
from thoroughness import quick_or_long
from vote_checks import SequentialClients, VoteMonitor, check_liveness, check_safety

pytestmark = pytest.mark.rest

EARLIER_FIRMWARE = Path(__file__).parent / "data" / "firmware-3b08c69.tar.gz"
PACKAGE = "earlier_node"
NOISE = {"latency_ms": (1, 30), "loss_percent": 10, "duplicate_percent": 10, "late_percent": 5}


@pytest.fixture(scope="module")
def earlier_firmware(tmp_path_factory):
    """Its core can be imported beside today's, since a copy of it has another name."""
    folder = tmp_path_factory.mktemp("earlier")
    shutil.unpack_archive(EARLIER_FIRMWARE, folder)
    package = shutil.copytree(folder / "firmware" / "brownout_node", folder / "importable" / PACKAGE)
    node_file = package / "core" / "node.py"
    node_file.write_text(node_file.read_text().replace('"brownout_node.core."', f'"{PACKAGE}.core."'))
    sys.path.insert(0, str(package.parent))
    yield folder / "firmware"
    sys.path.remove(str(package.parent))
    for name in [name for name in sys.modules if name.partition(".")[0] == PACKAGE]:
        del sys.modules[name]


class MixedCluster(GossipCluster):
    """Each boot draws its firmware, so journals also pass from either release to the other."""

    def create_node(self, config_values, *arguments):
        if self.random.random() < 0.5:
            self.call_at(self.now_ms + 1, self.bring_link_up, config_values["board"])
            return super().create_node(config_values, *arguments)
        config = import_module(f"{PACKAGE}.core.config").Config(config_values)
        return import_module(f"{PACKAGE}.core.node").Node(config, *arguments)

    def is_earlier(self, board):
        return type(self.node(board)).__module__.startswith(PACKAGE)

    def bring_link_up(self, board):
        if board in self.running and not self.is_earlier(board):
            self.receive(board, board, b"")


@pytest.mark.parametrize("seed", range(quick_or_long(3, 30)))
def test_mixed_cluster_is_safe_and_converges(earlier_firmware, seed):
    cluster = MixedCluster(5, seed, protocols=["vote", "membership", "gossip"], **NOISE)
    VoteMonitor(cluster)
    clients = SequentialClients(cluster, 3, key_count=3)
    mixed_count = 0
    for number in range(20):
        cluster.run_random_faults(600)
        mixed_count += len(set(map(cluster.is_earlier, cluster.running))) == 2
        for board in cluster.running[:1]:
            cluster.deliver_command(board, *cluster.new_request(), schema.WRITE, f"k{number % 4}", f"v{number}")
    assert mixed_count >= 5
    check_safety(cluster, clients)

    cluster.clear_faults()
    check_liveness(cluster, clients)
    check_safety(cluster, clients)
    cluster.require_eventually(lambda: cluster.has_converged() and cluster.are_all_alive(), 30_000)
    assert any(None not in cluster.values_on_boards(f"k{number}") for number in range(4))


@pytest.mark.long
@pytest.mark.system
def test_virtual_boards_are_upgraded_one_by_one(earlier_firmware, tmp_path, monkeypatch):
    def write_todays_release(folder, _source):
        return shutil.copytree(resources.firmware_directory(), folder)

    monkeypatch.setattr(next_release, "write_next_release", write_todays_release)
    campaign, rig = brownout.load_campaign("rolling-upgrade"), brownout.load_rig("virtual")
    run = brownout.run(campaign, rig, 1, tmp_path, firmware=earlier_firmware)
    assert run.verdict == "valid"
    boots = [event for event in load_history(run.folder).events if event.kind == "boot"]
    assert len({event.fields["firmware"] for event in boots if event.board == "b1"}) == 2
