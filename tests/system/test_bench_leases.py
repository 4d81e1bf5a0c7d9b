"""Leases on a bench of namespaces: who renews what gateways do for a time, and what ends when nobody does."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from brownout.config.rig.file import read_rig
from brownout.contracts import Gateway
from brownout.errors import RigError
from brownout.labs.bench.lab import BenchLab
from brownout.on_gateway.links.rule import LinkRule
from brownout_virtual.bench.mishaps import processes, tell
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench, bench_fixture

pytestmark = [pytest.mark.rest, pytest.mark.system]
LEASE_S = 3.0
TIMEOUT_S = 30.0

bench = bench_fixture({"east": ["b1", "b2"], "west": ["b3", "b4"]})


@pytest.fixture
def lab(bench: NamespaceBench) -> Iterator[BenchLab]:
    """The bench as somebody beside the host under test sees it."""
    bench_lab = bench.open_lab()
    yield bench_lab
    bench_lab.open_switches().link.clear()
    bench_lab.close()


def write_short_lease_rig(bench: NamespaceBench) -> Path:
    return bench.write_modified_rig("short", "lease_s = 10.0", f"lease_s = {LEASE_S}")


def earliest_lease_expiry_s(gateway: Gateway) -> float:
    """When the gateway lets its boards go that are cut off from everybody, at the earliest; they are until now."""
    now_s = time.monotonic()
    listing = json.loads(gateway.run(["nft", "-j", "list set inet brownout up"]).stdout)
    (elements,) = [entry["set"].get("elem", []) for entry in listing["nftables"] if "set" in entry]
    assert elements, "its boards are cut off no more"
    return now_s + min(float(entry["elem"]["expires"]) for entry in elements)


def wait_for_lease_renewal(gateway: Gateway) -> None:
    """Wait until what has been set by now stands by a lease that it got after its first had run out."""
    start_s = time.monotonic()
    wait_until(lambda: earliest_lease_expiry_s(gateway) > start_s + 2 * LEASE_S, "its leases are renewed", TIMEOUT_S)


def is_bandwidth_limited(gateway: Gateway, device: str) -> bool:
    return "tbf" in gateway.run(["tc", "qdisc", "show", "dev", device]).stdout


PARTITION_SCRIPT = """
import sys, time
from pathlib import Path
from brownout import read_rig
from brownout.labs.bench.lab import BenchLab
from brownout.contracts import LinkRule
link = BenchLab(read_rig(Path(sys.argv[1]))).open_switches().link
rules = [LinkRule("d.1", "drop", ("b1",), ("b2",)), LinkRule("d.2", "drop", ("b3",), ("*",))]
link.apply([*rules, LinkRule("d.3", "bandwidth", ("b1",), ("b4",), amount=8000.0)])
link.apply([LinkRule("d.4", "reset", ("b3", "b4"), ("*",))])
print("cut", flush=True)
time.sleep(600)
"""


@pytest.mark.long
def test_partition_expires_after_host_is_killed(bench: NamespaceBench, lab: BenchLab) -> None:
    """The host renews what it cut beyond its lease, and what nobody renews ends within it."""
    host = subprocess.Popen(
        [sys.executable, "-c", PARTITION_SCRIPT, write_short_lease_rig(bench)], stdout=subprocess.PIPE
    )
    assert host.stdout is not None
    assert host.stdout.readline() == b"cut\n"
    west, link = lab.gateways["west"], lab.open_switches().link

    def is_isolated() -> bool:
        listing = west.run(["nft", "-j", "list set inet brownout up"]).stdout
        return "10." in listing

    def is_access_point_off() -> bool:
        return west.run(["hostapd_cli", "-i", "wlan0", "status"]).stdout.startswith("state=DISABLED")

    wait_for_lease_renewal(west)
    assert is_bandwidth_limited(west, "b2")
    assert is_access_point_off()
    assert {count.rule for count in link.counts()} == {"d.1"}
    host.kill()
    host.wait()
    wait_until(
        lambda: (
            not is_isolated()
            and not is_bandwidth_limited(west, "b2")
            and not is_access_point_off()
            and not link.counts()
        ),
        "the gateways have healed by themselves",
        TIMEOUT_S,
    )
    assert lab.open_switches().link.counts() == []  # `brownout heal` finds nothing to do


@contextmanager
def freeze_gateway(bench: NamespaceBench, gateway: str) -> Iterator[None]:
    """Its kernel still takes connections, and nothing there answers."""
    pids = processes(bench.namespace(gateway))
    assert pids
    try:
        for pid in pids:
            tell(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            tell(pid, signal.SIGCONT)


def lease_renewal_threads() -> set[threading.Thread]:
    return {thread for thread in threading.enumerate() if thread.name.startswith("leases of ")}


@pytest.mark.long
def test_hung_gateway_does_not_block_other_renewals(bench: NamespaceBench, lab: BenchLab) -> None:
    host_lab, east = BenchLab(read_rig(write_short_lease_rig(bench))), lab.gateways["east"]
    link = host_lab.open_switches().link
    threads_before, pool = lease_renewal_threads(), ThreadPoolExecutor(1)
    try:
        link.apply([LinkRule("h.1", "drop", ("b1", "b3"), ("*",)), LinkRule("h.2", "drop", ("b2",), ("b4",))])
        link.apply([LinkRule("h.3", "bandwidth", ("b2", "b3", "b4"), ("b1",), amount=8000.0)])
        with freeze_gateway(bench, "west"):
            wait_for_lease_renewal(east)
            assert is_bandwidth_limited(east, "b1")
            assert {count.rule for count in lab.open_switches().link.counts()} == {"h.2"}
            hung_request = pool.submit(link.counts, ["h.1"])
            assert {count.rule for count in link.counts(["h.2", "h.3"])} == {"h.2", "h.3"}
            link.clear(["h.2", "h.3"])
            assert not hung_request.done()
            assert lease_renewal_threads() > threads_before
            host_lab.close()
            assert lease_renewal_threads() == threads_before
            with pytest.raises(RigError, match="gateway west"):
                hung_request.result(TIMEOUT_S)
    finally:
        pool.shutdown()
        host_lab.close()
