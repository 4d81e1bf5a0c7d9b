"""What `brownout power cycle` promises with every driver: no other outlet is switched, and the last order is "on"."""

from __future__ import annotations

import os
import random
import subprocess
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import pytest
from brownout.config.rig.outlets import DRIVERS, describe_numbering
from brownout.contracts import CommandResult
from brownout.drivers.tasmota import Tasmota
from brownout.drivers.uhubctl import Uhubctl
from brownout.errors import GatewayToolError, RigError
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench import power
from cli_runner import run_brownout
from imitated_switches import IMITATIONS, Device, Imitation, serve_http
from thoroughness import quick_or_long

pytestmark = pytest.mark.needs("curl")
RIG = """\
[rig]
name = "desk"
[power.switch]
driver = "{driver}"
{keys}
[[board]]
name = "b1"
port = "{port}"
outlet = "switch/{outlet}"
"""
TROUBLES = ("error", "error after the work", "pause", "unreadable")
UNREADABLE_ANSWERS = ("", "<html>busy</html>", "{}", "null", "-1", "\0")
every_driver = pytest.mark.parametrize("driver", DRIVERS)


@dataclass
class Cycle:
    result: subprocess.CompletedProcess[str]
    device: Device
    request_count: int


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in ("UNREADABLE_TIMEOUT_S", "LATE_SWITCH_TIMEOUT_S"):
        monkeypatch.setattr(power, name, 0.0)


def run_cycle(
    folder: Path,
    driver: str,
    imitation: Imitation,
    outlet: int,
    trouble_at: Callable[[int], str] = lambda _request: "",
    unreadable_answer: str = "",
) -> Cycle:
    """Cycles a board, whose port comes and goes with its outlet. trouble_at: a request's number -> one of TROUBLES."""
    device, port, requests = Device(imitation.outlets), folder / "port", []

    def show_port() -> None:
        port.unlink(missing_ok=True)
        if device.is_on(outlet):
            port.symlink_to(os.devnull)

    def answer(request: Sequence[str]) -> tuple[int, str]:
        trouble = trouble_at(len(requests))
        requests.append(request)
        if trouble in ("error", "pause"):
            return (429 if trouble == "pause" else 400), ""
        if trouble == "late off":
            device.switch(outlet, False)
        text = imitation.answer(device, request)
        return {"error after the work": (400, ""), "unreadable": (200, unreadable_answer)}.get(trouble, (200, text))

    def run_tool(_gateway: LocalGateway, argv: Sequence[str], **_options: object) -> CommandResult:
        status, text = answer(argv)
        if status != 200:
            raise GatewayToolError("exit code 1", text)
        return CommandResult(tuple(argv), 0, text, "", 1.0, "local")

    device.on_order = show_port
    show_port()
    with ExitStack() as stack:
        keys = imitation.keys
        if imitation.uses_http:
            keys = keys.replace("ADDRESS", stack.enter_context(serve_http(lambda path: answer([path]))))
        else:
            stack.enter_context(mock.patch.object(LocalGateway, "run", run_tool))
        (folder / "rig.toml").write_text(RIG.format(driver=driver, keys=keys, port=port, outlet=outlet))
        result = run_brownout("power", "cycle", "b1", "--for", "0s", "--force", "--rig", "rig.toml", folder=folder)
    return Cycle(result, device, len(requests))


@every_driver
def test_only_outlets_that_exist_are_switched(driver: str, tmp_path: Path) -> None:
    assert describe_numbering(driver)
    for imitation in IMITATIONS[driver]:
        first, last = imitation.outlets[0], imitation.outlets[-1]
        for outlet in {first - 1, first, last, last + 1, last + random.Random(driver).randrange(2, 2**33)}:
            cycle = run_cycle(tmp_path, driver, imitation, outlet)
            if outlet in imitation.outlets:
                assert (cycle.result.returncode, cycle.device.orders) == (0, [(outlet, False), (outlet, True)])
            else:
                assert (cycle.result.returncode, cycle.request_count) == (2, 0), outlet
                assert f"switch/{outlet}" in cycle.result.stderr


@pytest.mark.rest
@pytest.mark.repeats(keep=11)
@every_driver
@pytest.mark.parametrize("trouble", TROUBLES)
def test_cycle_ends_with_on_after_one_trouble(driver: str, trouble: str, tmp_path: Path) -> None:
    rng = random.Random(f"{driver} {trouble}")
    imitation = rng.choice(IMITATIONS[driver])
    outlet = rng.choice([imitation.outlets[0], imitation.outlets[-1]])
    requests = range(run_cycle(tmp_path, driver, imitation, outlet).request_count)
    is_waited_for = trouble == "pause" and imitation.uses_http  # which takes a second each time
    for request in quick_or_long([rng.choice(requests)], requests) if is_waited_for else requests:
        troubles = {request: trouble}
        cycle = run_cycle(tmp_path, driver, imitation, outlet, troubles.get, rng.choice(UNREADABLE_ANSWERS))
        assert {number for number, _ in cycle.device.orders} == {outlet}, request
        assert cycle.device.orders[-1] == (outlet, True), request
        assert "may have stayed off" not in cycle.result.stderr
        if cycle.result.returncode == 0 or is_waited_for:
            assert (cycle.result.returncode, cycle.device.orders[0]) == (0, (outlet, False)), request


@pytest.mark.rest
@pytest.mark.repeats(keep=10)
@every_driver
@pytest.mark.parametrize("trouble", ["error", "error after the work", "unreadable"])
def test_cycle_ends_with_on_or_says_so_first(driver: str, trouble: str, tmp_path: Path) -> None:
    """The trouble lasts from one request on. Only a device that no longer obeys may stay off."""
    rng = random.Random(f"{driver} {trouble}")
    imitation = rng.choice(IMITATIONS[driver])
    outlet = rng.choice([imitation.outlets[0], imitation.outlets[-1]])
    for first in range(run_cycle(tmp_path, driver, imitation, outlet).request_count):
        troubles = dict.fromkeys(range(first, 1000), trouble)
        cycle = run_cycle(tmp_path, driver, imitation, outlet, troubles.get, rng.choice(UNREADABLE_ANSWERS))
        assert {number for number, _ in cycle.device.orders} <= {outlet}
        if trouble != "error":
            assert cycle.device.orders[-1] == (outlet, True), first
        if not cycle.device.is_on(outlet):
            assert cycle.result.returncode == 4
            assert cycle.result.stderr.startswith("brownout: rig failure: b1 may have stayed off")
        elif driver != "pdudaemon":  # which has no state to read
            assert cycle.result.returncode == 4, first


@pytest.mark.parametrize("driver", [name for name, imitations in IMITATIONS.items() if imitations[0].uses_http])
def test_proxy_settings_and_curlrc_are_ignored(driver: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    proxied = []
    with serve_http(lambda path: (proxied.append(path), (403, ""))[1]) as proxy:
        (tmp_path / ".curlrc").write_text(f'-w "spoilt"\nproxy = {proxy}\n')
        for name, value in {"http_proxy": proxy, "ALL_PROXY": proxy, "CURL_HOME": tmp_path, "no_proxy": ""}.items():
            monkeypatch.setenv(name, str(value))
        cycle = run_cycle(tmp_path, driver, IMITATIONS[driver][0], 1)
    assert (cycle.result.returncode, proxied, cycle.device.orders) == (0, [], [(1, False), (1, True)])


@pytest.mark.parametrize("driver", ["tasmota", "shelly", "usbrelay"])
def test_off_that_is_carried_out_after_the_on_is_undone(driver: str, tmp_path: Path) -> None:
    imitation = IMITATIONS[driver][0]
    last_request = run_cycle(tmp_path, driver, imitation, 1).request_count - 1
    cycle = run_cycle(tmp_path, driver, imitation, 1, {last_request: "late off"}.get)
    assert cycle.device.orders[-2:] == [(1, False), (1, True)] and len(cycle.device.orders) == 4
    assert (cycle.result.returncode, cycle.result.stdout.split()) == (0, ["b1", "on"])


@pytest.mark.parametrize(("off_text", "on_text"), [("OFF", "ON"), ("Off", "On"), ("off", "on"), ("0", "1")])
def test_tasmota_reads_other_state_texts(off_text: str, on_text: str) -> None:
    answers = [f'{{"POWER1":"{off_text}"}}', f'{{"POWER2":"{on_text}"}}']
    assert Tasmota("plug", {}).read(answers, [1, 2]) == {1: False, 2: True}
    with pytest.raises(RigError, match="StateText1 OFF"):
        Tasmota("plug", {}).read(['{"POWER":"Aus"}'], [1])


HALF_LINES = {"on": "  Port 1: 0100 power\n", "off": "  Port 1: 0000 off\n", "silent": ""}
HALF_LINES["failed"] = "  Port 1: fffffff9 power reset oc connect []\n"


@pytest.mark.parametrize("usb_2", HALF_LINES)
@pytest.mark.parametrize("usb_3", HALF_LINES)
def test_hub_port_is_off_only_if_both_halves_say_so(usb_3: str, usb_2: str) -> None:
    output = f"Current status for hub 2-1 [2109:0817, USB 3.10, 4 ports, ppps]\n{HALF_LINES[usb_3]}"
    output += f"Current status for hub 1-1 [2109:2817, USB 2.10, 4 ports, ppps]\n{HALF_LINES[usb_2]}"
    if "on" in (usb_3, usb_2) or usb_3 == usb_2 == "off":
        assert Uhubctl("1-1", {}).read([output], [1]) == {1: "on" in (usb_3, usb_2)}
    else:
        with pytest.raises(RigError, match="does not report port 1"):
            Uhubctl("1-1", {}).read([output], [1])


def test_hub_half_with_fewer_ports_is_not_asked() -> None:
    output = "Current status for hub 2-1 [05ac:100e, USB 3.10, 1 ports, ppps]\n"
    output += "Current status for hub 1-1 [05ac:100f, USB 2.10, 2 ports, ppps]\n  Port 2: 0000 off\n"
    assert Uhubctl("1-1", {}).read([output], [2]) == {2: False}
