"""Measures how fast the simulator runs unchanged MicroPython programs. CPU times include those of the interpreters."""

from __future__ import annotations

from ... import load_rig, plan, read_campaign, simulate
from ...errors import RigError
from ...util.processor_time import read_processor_s
from .measurements import Measurement
from .workbench import Workbench

DAY_S = 86_400
CAMPAIGN = """
fault = [{{ kind = "{kind}", select = ["b1"], at_s = 1, for_s = {outage_s} }}]
[campaign]
name = "speed"
duration_s = {duration_s}
boards = {boards}
[under_test]
program = "main.py"
works = {{ line = "^sent" }}
alone = false
every_s = {every_s}
back_within_s = 150
"""
# Ten times a second it looks for messages, and twice a second it broadcasts. With a pause of 0, it polls all the time.
BEACON = """
import espnow, network, time
network.WLAN(0).active(True)
radio, due_ms = espnow.ESPNow(), 0
radio.active(True)
radio.add_peer(b"\\xff" * 6)
while True:
    while radio.any():
        radio.recv()
    if time.ticks_ms() >= due_ms:
        due_ms += 500
        print("sent", radio.send(b"\\xff" * 6, "here"))
    if {pause_ms}:
        time.sleep_ms({pause_ms})
"""
SENSOR = r"""
import network, socket, time
station = network.WLAN(0)
station.active(True)
station.connect("home", "secret")
while True:
    while not station.isconnected():
        time.sleep(1)
    link = socket.socket()
    try:
        link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
        link.write(b"\x10\x10\0\4MQTT\4\2\0\0\0\4shed")
        link.read(4)
        link.write(b"\x30\x10\0\x0cshed/degrees21\xe0\0")
        print("sent")
    except OSError:
        print("no broker")
    link.close()
    time.sleep(60)
"""


def measure(workbench: Workbench) -> list[Measurement]:
    rows = []
    for what, pause_ms, duration_s, target in (("sleep between steps", 100, 200, 30), ("never sleep", 0, 20, 10)):
        campaign = CAMPAIGN.format(kind="cut", outage_s=1, duration_s=duration_s, boards=3, every_s=2)
        name = f"3 MicroPython programs that {what}"
        simulated_s, processor_s = _time_run(workbench, name, campaign, BEACON.format(pause_ms=pause_ms))
        rows.append(Measurement.from_values(name, simulated_s / processor_s, "s per CPU s", target, at_least=True))
    campaign = CAMPAIGN.format(kind="roaming", outage_s=DAY_S - 1, duration_s=DAY_S, boards=1, every_s=70)
    name = "a MicroPython sensor, for a day without its router"
    return [*rows, Measurement.from_values(name, _time_run(workbench, name, campaign, SENSOR)[1], "s", 60)]


def _time_run(workbench: Workbench, name: str, campaign_text: str, source: str) -> tuple[float, float]:
    """Returns the simulated seconds and the CPU seconds of a run, with its checks."""
    workbench.progress(name, 0, 1)
    folder, rig = workbench.folder / "own-firmware", load_rig("sim")
    folder.mkdir(exist_ok=True)
    (folder / "main.py").write_text(source, encoding="utf-8")
    (folder / "speed.toml").write_text(campaign_text, encoding="utf-8")
    run_plan = plan(read_campaign(folder / "speed.toml"), rig, 1)
    started_s = read_processor_s()
    run = simulate(run_plan, rig)
    if run.verdict != "valid":
        raise RigError(f"the run of {name} is {run.verdict}")
    return run.history.manifest["ended_ns"] / 1e9, read_processor_s() - started_s
