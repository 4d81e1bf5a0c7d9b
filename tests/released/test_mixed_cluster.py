"""Boards with an earlier release's firmware work in one cluster with boards that have today's."""

import random
import shutil
import sys
from importlib import import_module
from pathlib import Path

import brownout
import pytest
from brownout.hardware.flashing import next_release
from brownout.hardware.flashing.memory_limits import SMALL_LIMITS
from brownout.history.folder import load_history
from brownout.util import resources
from brownout_node.core import codec, schema
from cluster import WipeableJournal
from gossip_cluster import GossipCluster
from thoroughness import quick_or_long
from vote_checks import SequentialClients, VoteMonitor, check_liveness, check_safety

pytestmark = pytest.mark.rest

EARLIER_FIRMWARE = Path(__file__).parent / "data" / "firmware-672187d.tar.gz"
PACKAGE = "earlier_node"
BOARDS = (1, 2, 3, 4, 5)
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


def create_earlier_node(config_values, *arguments):
    config = import_module(f"{PACKAGE}.core.config").Config(config_values)
    return import_module(f"{PACKAGE}.core.node").Node(config, *arguments)


class MixedCluster(GossipCluster):
    """Each boot draws its firmware, so journals also pass from either release to the other, and to small boards."""

    def create_node(self, config_values, *arguments):
        if self.random.random() < 0.5:
            self.call_at(self.now_ms + 1, self.bring_link_up, config_values["board"])
            return super().create_node(config_values | self.random.choice(({}, SMALL_LIMITS)), *arguments)
        return create_earlier_node(config_values, *arguments)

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


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(20))
def test_old_and_new_boards_share_log_and_store(earlier_firmware, seed):
    draw = random.Random(seed)
    old_boards = draw.sample(BOARDS, draw.randint(2, 3))
    new_boards = [board for board in BOARDS if board not in old_boards]

    class HalfUpgradedCluster(GossipCluster):
        def create_node(self, config_values, *arguments):
            create = create_earlier_node if config_values["board"] in old_boards else super().create_node
            return create(config_values, *arguments)

    def make_journal(board):
        """The new boards are about to use up their numbers for gossip writes."""
        journal = WipeableJournal(board)
        if board in new_boards:
            journal.append([(schema.JOURNAL_GOSSIP_NUMBER, codec.pack("u", (2**24 - 3,)))])
        return journal

    protocols = ["membership", "gossip", "vote"]
    cluster = HalfUpgradedCluster(len(BOARDS), seed, protocols=protocols, journal=make_journal, latency_ms=(1, 10))
    for number in range(8):
        board = draw.choice(BOARDS)
        cluster.isolate(board)
        for other in BOARDS:
            cluster.write(other, f"k{other}", str(number))
        cluster.run(draw.randrange(1000))
        cluster.heal()
        cluster.require_eventually(cluster.has_converged, 20_000)
        assert cluster.values_on_boards(f"k{board}") == {str(number)}
        assert cluster.wait_for_reply(cluster.submit(board, schema.PUT, "k", str(number)), 20_000).status == schema.OK
        cluster.delete(draw.choice(BOARDS), f"k{board}")
        cluster.require_eventually(lambda board=board: cluster.values_on_boards(f"k{board}") == {None}, 20_000)
        # One new board loses so many journals that the new boards drop lines which the old ones keep.
        cluster.reboot(new_boards[0], wipe=True)
        cluster.require_eventually(lambda: cluster.gossip(new_boards[0]).ready, 20_000)
        cluster.reboot(draw.choice(old_boards))

    for board in BOARDS:
        cluster.delete(board, f"k{board}")
    cluster.require_eventually(lambda: not any(cluster.gossip(board).items for board in BOARDS), 60_000)
    cluster.require_eventually(lambda: len({cluster.top_protocol(board).digest() for board in BOARDS}) == 1, 20_000)


def test_full_journal_of_the_earlier_release_comes_up_on_a_small_board(earlier_firmware):
    class UpgradedCluster(GossipCluster):
        is_upgraded = False

        def create_node(self, config_values, *arguments):
            if self.is_upgraded:
                return super().create_node(config_values | SMALL_LIMITS, *arguments)
            return create_earlier_node(config_values, *arguments)

    cluster = UpgradedCluster(1, protocols=["gossip", "vote"])
    rows = {str(number).ljust(32, "k"): str(number).ljust(64, "v") for number in range(schema.MAX_KEYS)}
    for key, value in rows.items():
        cluster.write(1, key, value)
        assert cluster.wait_for_reply(cluster.submit(1, schema.PUT, key, value)).status == schema.OK
    digests = [protocol.digest() for protocol in cluster.node(1).protocols]

    cluster.is_upgraded = True
    cluster.reboot(1)
    assert [protocol.digest() for protocol in cluster.node(1).protocols] == digests
    assert {key: cluster.read(1, key) for key in rows} == rows
    assert {key: cluster.wait_for_reply(cluster.submit(1, schema.GET, key)).value for key in rows} == rows
