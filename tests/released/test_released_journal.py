"""A full journal that the firmware of an earlier release has written opens with today's."""

import shutil
import sys
from importlib import import_module
from pathlib import Path

import pytest
from brownout.hardware.flashing.memory_limits import SMALL_LIMITS
from brownout_node.core import schema
from gossip_cluster import GossipCluster

pytestmark = pytest.mark.rest

EARLIER_FIRMWARE = Path(__file__).parent / "data" / "firmware-672187d.tar.gz"
PACKAGE = "earlier_node"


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
