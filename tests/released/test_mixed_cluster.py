"""Boards with the firmware of an earlier release and boards with this one work in one cluster."""

import importlib
import io
import random
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
from brownout_node.core import codec, schema
from cluster import WipeableJournal
from gossip_cluster import GossipCluster

RECORDED_RUN = Path(__file__).with_name("data") / "1f8463e" / "run-demo-1.tar.gz"
PACKAGE = "released_node"
BOARDS = (1, 2, 3, 4, 5)


@pytest.fixture(scope="module")
def create_released_node(tmp_path_factory):
    """The firmware that a stored run has recorded, imported under another name."""
    folder = tmp_path_factory.mktemp("released")
    with tarfile.open(RECORDED_RUN) as run:
        archive = zipfile.ZipFile(io.BytesIO(run.extractfile("demo-1/flight/firmware.zip").read()))
    for name in archive.namelist():
        path = folder / name.replace("brownout_node", PACKAGE)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(archive.read(name).replace(b"brownout_node", PACKAGE.encode()))
    sys.path.insert(0, str(folder))
    node, config = (importlib.import_module(f"{PACKAGE}.core.{name}") for name in ("node", "config"))
    sys.path.remove(str(folder))
    return lambda config_values, *arguments: node.Node(config.Config(config_values), *arguments)


@pytest.mark.rest
@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(20))
def test_old_and_new_boards_share_log_and_store(create_released_node, seed):
    draw = random.Random(seed)
    old_boards = draw.sample(BOARDS, draw.randint(2, 3))
    new_boards = [board for board in BOARDS if board not in old_boards]

    class MixedCluster(GossipCluster):
        def create_node(self, config_values, *arguments):
            create = create_released_node if config_values["board"] in old_boards else super().create_node
            return create(config_values, *arguments)

    def make_journal(board):
        """The new boards are about to use up their numbers for gossip writes."""
        journal = WipeableJournal(board)
        if board in new_boards:
            journal.append([(schema.JOURNAL_GOSSIP_NUMBER, codec.pack("u", (2**24 - 3,)))])
        return journal

    protocols = ["membership", "gossip", "vote"]
    cluster = MixedCluster(len(BOARDS), seed, protocols=protocols, journal=make_journal, latency_ms=(1, 10))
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
