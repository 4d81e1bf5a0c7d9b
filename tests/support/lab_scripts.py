"""Tests as users write them for the fixture `lab`, and scripts that a seed draws."""

import json
from pathlib import Path
from random import Random

PUMPS = Path(__file__).parent / "pumps" / "pumps.toml"
ACTIONS = (
    *("ask", "ask", "send", "send", "wait", "load", "load", "sleep"),
    *("off", "on", "cycle", "partition", "timed", "open", "heal"),
)
SENSOR_PROGRAM = """
import time
print("starting")
count = 0
while True:
    count += 1
    print("alive", count)
    print("mode auto")
    time.sleep(0.5)
"""
SENSOR_CAMPAIGN = """
[campaign]
name = "sensor"
duration_s = 10
boards = 2
[under_test]
program = "sensor"
works = { line = "^alive" }
state = { line = "^mode (?P<value>.+)" }
every_s = 2
back_within_s = 20
"""


def read_trace(result):
    return json.loads((result.folder / "manifest.json").read_text())["trace_hash"]


def write_sensor(folder, program=SENSOR_PROGRAM):
    (folder / "sensor").mkdir()
    (folder / "sensor" / "main.py").write_text(program)
    (folder / "sensor.toml").write_text(SENSOR_CAMPAIGN)
    return folder / "sensor.toml"


def fail_over(lab):
    """Returns the two times that it has measured."""
    lab.wait_until(lambda: lab.leader)
    old = lab.leader
    lab.power.off(old)
    took_s = lab.wait_until(lambda: lab.leader, timeout_s=10)
    lab.power.on(old)
    with lab.partition(["b1", "b2"], ["b3", "b4", "b5"]):
        assert lab.request("b4", "set_schedule", key="s", value="06:00").ok
        lab.sleep(2)
    agreed_s = lab.wait_until_agreed(timeout_s=8)
    assert lab["b1"].observe()["version"] == lab["b4"].observe()["version"] == (1, 4)
    return took_s, agreed_s


def send_under_load(lab):
    assert lab.request("b1", "put", key="mine", value="old").ok
    with lab.load():
        calls = [lab.send(board, "cas", key="mine", expected="old", value=board) for board in ("b2", "b4")]
        lab.power.cycle("b5")
        assert sorted(call.wait().status for call in calls) == ["mismatch", "ok"]
        lab.sleep(0.5)


def restart_sensor(lab):
    lab["b1"].expect("alive 3")
    lab.power.cycle("b1")
    assert lab["b1"].expect(r"alive (\d+)", timeout_s=20)[1] == "1"
    lab.fault("pause", select="b2", for_s=1).heal()
    lab["b2"].expect("alive")
    lab.wait_until_agreed()
    assert list(lab["b1"].observe().values()) == ["auto"]


def run_drawn_script(lab, seed, operations):
    """Like a user, it looks at the boards to choose its next step."""
    random = Random(f"script {seed}")
    off_boards, faults, calls, loads = set(), [], [], []
    for _ in range(random.randint(0, 10)):
        on_boards = [board for board in lab.boards if board not in off_boards]
        board = random.choice(on_boards)
        action = random.choice(ACTIONS)
        if action == "ask":
            lab.request(random.choice(lab.boards), random.choice(operations), random.choice("xy"))
        elif action == "send":
            for _ in range(random.randint(1, 4)):
                calls.append(lab.send(random.choice(lab.boards), random.choice(operations), random.choice("xy")))
        elif action == "wait" and calls:
            random.choice(calls).wait()
        elif action == "load" and (not loads or random.random() < 0.3):
            loads.append(lab.load())
        elif action == "load":
            loads.pop(random.randrange(len(loads))).stop()
        elif action == "off" and len(on_boards) > 2:
            chosen = random.sample(on_boards, random.randint(1, len(on_boards) - 2))
            lab.power.off(*chosen)
            off_boards.update(chosen)
        elif action == "on" and off_boards:
            lab.power.on(board := random.choice(sorted(off_boards)))
            off_boards.remove(board)
        elif action == "cycle":
            lab.power.cycle(board, off_s=random.choice([0, 0.3]))
        elif action == "partition" and not faults:
            faults.append(lab.partition(board, [other for other in lab.boards if other != board]))
        elif action == "timed":
            lab.fault("cycle", select=board, for_s=round(random.uniform(0.05, 1), 3))
        elif action == "open" and not faults:
            faults.append(lab.fault("delay", select=board, ms=random.randint(10, 200)))
        elif action == "heal":
            lab.heal()
            lab.wait_until_agreed(timeout_s=20)
            off_boards.clear()
            faults.clear()
        else:
            lab.sleep(random.uniform(0, 1))
