"""The setup on a bare mock bench: it is all or nothing, can be removed, and finds the boards' way to the broker."""

from __future__ import annotations

import subprocess

import pytest
from brownout import load_rig
from brownout.labs.bench import links_service
from cli_runner import run_brownout
from file_trees import describe_tree
from namespace_bench import NamespaceBench

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("mosquitto", "nft")]


class BareBench:
    def __init__(self, bench):
        self.bench, self.home = bench, bench.folder / "home"
        self.address = bench.description["gateways"]["east"]["address"]
        self.apt = [bench.folder / "gateways/east/bin/apt", "install", "mosquitto", "nftables", "polkitd", "uhubctl"]

    def run(self, *args, code=0):
        result = run_brownout(*args, code=code, folder=self.home, HOME=str(self.home), BROWNOUT_WIFI_PASSWORD="secret")
        return " ".join((result.stdout + result.stderr).split())

    def write_rig(self, *options):
        subprocess.run(self.apt, check=True, capture_output=True)
        gateway = f"root@{self.address}"
        return self.run("rig", "new", "--bench", "--gateway", gateway, "--wifi", "home", "--yes", *options)

    def at_gateway(self, *command):
        subprocess.run(["ip", "netns", "exec", self.bench.namespace("east"), *command], check=True)

    def list_files(self):
        """What is in the home and under the root of each machine."""
        return {
            (folder, name): row
            for folder in [*self.bench.folder.glob("gateways/*/home"), *self.bench.folder.glob("gateways/*/root")]
            for name, row in describe_tree(folder).items()
        }


def test_setup_is_taken_back_after_a_failure_and_by_removal(tmp_path, monkeypatch):
    with NamespaceBench(tmp_path, {"east": ["b1", "b2"]}, bare=True, computers=["b2"]) as bench:
        bare = BareBench(bench)
        untouched = bare.list_files()
        bare.write_rig("--pi", "pi1")
        before = bare.list_files()
        with monkeypatch.context() as patch:  # the last service that is started does not come up
            patch.setattr(links_service, "ENTRY_SCRIPT", "raise SystemExit(1)")
            assert "taking the changes back" in bare.run("rig", "setup", "--install", code=4)
        assert bare.list_files() == before

        assert "warning" not in bare.run("rig", "setup", "--install")
        installed = bare.list_files()
        with monkeypatch.context() as patch:  # and the same in an update
            patch.setattr(links_service, "ENTRY_SCRIPT", "raise SystemExit(1)")
            bare.run("rig", "setup", "--install", code=4)
        assert {key for key, row in installed.items() - bare.list_files().items() if "lock.json" not in key[1]} == set()
        findings = bare.run("rig", "doctor", code=4)  # it has not been qualified
        assert "checks failed: qualified" in findings
        assert f"b1, b2 reached {bare.address}" in findings

        bare.run("rig", "setup", "--remove")
        assert bare.list_files() == untouched
        assert not (tmp_path / "gateways/b2/bin/micropython").exists()


def test_boards_get_an_address_outside_the_vpn(tmp_path):
    with NamespaceBench(tmp_path, {"east": ["b1"]}, bare=True) as bench:
        bare = BareBench(bench)
        for change in (["lan0", "down"], ["lan0", "name", "tailscale0"], ["tailscale0", "up"]):
            bare.at_gateway("ip", "link", "set", *change)
        chain = "add table inet vpn; add chain inet vpn in { type filter hook input priority -5; }"
        bare.at_gateway("nft", f"{chain}; add rule inet vpn in iifname boards0 ip daddr {bare.address} reject")
        assert "belongs to a VPN" in bare.write_rig()
        assert "warning" not in bare.run("rig", "setup", "--install")
        path = bare.home / "rig.toml"
        good_address = load_rig(str(path)).broker.host
        assert f"ok boards' network b1 reached {good_address}" in bare.run("rig", "doctor", code=4)

        path.write_text(path.read_text().replace(good_address, bare.address))
        for command, code in (("setup --install", 0), ("doctor", 4)):
            output = bare.run("rig", *command.split(), code=code)
            assert f"b1 cannot reach {bare.address}" in output
            assert f'set host = "{good_address}" and through_ssh = true' in output
