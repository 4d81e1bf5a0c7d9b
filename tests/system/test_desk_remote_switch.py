"""A desk's power commands run on the machine that the rig file names: another one may have a hub at the same place."""

from contextlib import closing

import pytest
from brownout.config.rig.file import read_rig
from brownout.labs.desk.lab import DeskLab
from sshd import Sshd

pytestmark = [pytest.mark.system, pytest.mark.needs("sshd", "ssh-keygen")]

RIG = """
[rig]
name = "desk"
rung = "bench"
[gateway.east]
transport = "ssh"
host = "{spec.host}"
port = {spec.port}
user = "{spec.user}"
key = "{spec.key}"
known_hosts = "{spec.known_hosts}"
[power.hub]
driver = "command"
gateway = "east"
device = "{folder}/switched-from"
on = ["true"]
off = ["sh", "-c", 'echo "$HOME" > "$0"', "{{device}}"]
[[board]]
name = "b1"
port = "{folder}/b1"
outlet = "hub/1"
"""


def test_switch_is_reached_on_a_gateway_without_boards(tmp_path):
    with Sshd(tmp_path) as sshd:
        (tmp_path / "rig.toml").write_text(RIG.format(spec=sshd.spec, folder=tmp_path))
        with closing(DeskLab(read_rig(tmp_path / "rig.toml"))) as lab:
            lab.open_switches().power.off(["b1"])
    assert (tmp_path / "switched-from").read_text().strip() == str(tmp_path / "home")
