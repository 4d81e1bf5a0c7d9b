"""Commands by hand on the mock bench: how long their faults last, and what `flash` takes from the rig file."""

from __future__ import annotations

import re
import time

import pytest
from brownout.config.rig.file import read_rig
from brownout.labs.open_rig import OpenRig
from cli_runner import run_brownout, run_brownout_json
from mqtt_helpers import wait_until
from namespace_bench import TIMEOUT_S, bench_fixture

pytestmark = [pytest.mark.system, pytest.mark.rest]
UART_BUFFER_BYTES = 260

bench = bench_fixture({"east": ["b1", "b2"]})


@pytest.mark.long
def test_split_lasts_as_long_as_the_command_says(bench):
    rig = ("--rig", str(bench.write_modified_rig("short", "lease_s = 10.0", "lease_s = 4.0")))
    started_s = time.monotonic()
    assert "in effect for 4 s" in run_brownout("link", "split", "b1", "b2", *rig, code=0).stdout
    wait_until(lambda: not run_brownout_json(bench.folder, "link", "counts", *rig), "the split ends", TIMEOUT_S)
    assert time.monotonic() - started_s >= 4

    held = run_brownout("link", "split", "b1", "b2", "--for", "6s", *rig, code=0)
    assert re.search(r"b1 -> b2 +matched", held.stderr), "the gateway still had the rule after its lease"
    assert run_brownout_json(bench.folder, "link", "counts", *rig) == []


def test_later_commands_see_and_clear_a_rule_of_nftables(bench):
    path = bench.write_modified_rig("long", "lease_s = 10.0", "lease_s = 600.0")
    rig = ("--rig", str(path))
    assert read_rig(path).place.links.isolate == "nftables"
    up, down = run_brownout_json(bench.folder, "link", "isolate", "b1", *rig)
    try:
        assert "warning" not in run_brownout("link", "clear", up, *rig, code=0).stderr
        assert [count["rule"] for count in run_brownout_json(bench.folder, "link", "counts", *rig)] == [down]
    finally:
        run_brownout("link", "clear", *rig, code=0)


@pytest.mark.long
def test_fault_by_hand_neither_prolongs_nor_replaces_another(bench):
    short = ("--rig", str(bench.write_modified_rig("short", "lease_s = 10.0", "lease_s = 8.0")))
    long = ("--rig", str(bench.write_modified_rig("long", "lease_s = 10.0", "lease_s = 600.0")))
    first, second, third = (
        run_brownout_json(bench.folder, "link", "split", "b1", "b2", *rig) for rig in (long, short, long)
    )

    def list_rules():
        return {count["rule"] for count in run_brownout_json(bench.folder, "link", "counts", *long)}

    wait_until(lambda: not list_rules() & set(second), "the short one ends", TIMEOUT_S)
    assert list_rules() == {*first, *third}
    assert first != third
    run_brownout("link", "clear", *long, code=0)


@pytest.mark.long
@pytest.mark.parametrize("leases_s", [(8, 600), (600, 8)])
def test_two_isolations_of_one_board_end_at_their_own_times(bench, leases_s):
    rules_by_lease = {}
    for lease_s in leases_s:
        rig = ("--rig", str(bench.write_modified_rig("twice", "lease_s = 10.0", f"lease_s = {lease_s}")))
        rules_by_lease[lease_s] = set(run_brownout_json(bench.folder, "link", "isolate", "b1", *rig))

    def list_rules():
        return {count["rule"] for count in run_brownout_json(bench.folder, "link", "counts", *rig)}

    try:
        wait_until(lambda: not list_rules() & rules_by_lease[8], "the short one ends", TIMEOUT_S)
        assert list_rules() == rules_by_lease[600]
    finally:
        run_brownout("link", "clear", *rig, code=0)


def test_board_keeps_tls_until_the_gateway_is_set_up_again(bench):
    rig = bench.write_modified_rig("plain", 'name = "b1"', 'name = "b1"\ntls = false')
    assert "another `mqtt_port` or `tls` for b1" in run_brownout("flash", "--rig", str(rig), code=4).stderr


@pytest.mark.parametrize("model", ["esp32-c3", "esp32-s3", "esp32-c6"])
def test_window_follows_the_port_and_txpower_the_rig(bench, model):
    path = bench.write_modified_rig(model, 'model = "virtual"', f'model = "{model}"')
    text = path.read_text().replace(bench.rig.board("b2").port, "/dev/serial/by-id/usb-Espressif_USB_JTAG-if00")
    path.write_text(
        text.replace('name = "b2"', 'name = "b2"\ntxpower = 11') + '[wifi]\nssid = "a"\npassword = ""\ntxpower = 8.5\n'
    )
    with OpenRig(read_rig(path), holder="test") as rig:
        by_adapter, by_own_usb = rig.flash_targets_outside_run()
    assert by_adapter.model.window_bytes < UART_BUFFER_BYTES < by_own_usb.model.window_bytes
    assert [target.config["wifi"]["txpower"] for target in (by_adapter, by_own_usb)] == [8.5, 11]


@pytest.mark.parametrize("model", ["pico-w", "pico-2-w"])
def test_pico_gets_txpower_as_an_integer(bench, model):
    path = bench.write_modified_rig(model, 'model = "virtual"', f'model = "{model}"')
    text = path.read_text().replace('name = "b2"', 'name = "b2"\ntxpower = 11')
    path.write_text(text + '[wifi]\nssid = "a"\npassword = ""\ntxpower = 8.5\n')
    with OpenRig(read_rig(path), holder="test") as rig:
        assert [repr(target.config["wifi"]["txpower"]) for target in rig.flash_targets_outside_run()] == ["8", "11"]
