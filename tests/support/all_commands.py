"""Every command, from the command line's own table, with arguments that keep it inside one folder."""

import contextlib
from pathlib import Path

import click
from brownout.cli import brownout, main

SENSOR = """\
import network, socket, time
import secrets

print("joining with", secrets.PASSWORD)
radio = network.WLAN(network.STA_IF)
radio.active(True)
radio.connect("home", secrets.PASSWORD)
while not radio.isconnected():
    time.sleep(0.1)
link = socket.socket()
link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
key = secrets.BROKER_KEY.encode()
link.write(bytes((0x10, 18 + len(key), 0, 4)) + b"MQTT" + bytes((4, 0xC2, 0, 0, 0, 1, 97, 0, 1, 98, 0, len(key))))
link.write(key)
print(open("greeting.txt").read())
while True:
    print("alive")
    time.sleep(1)
"""
OUTAGE = """\
[campaign]
name = "outage"
duration_s = 8
boards = 1

[under_test]
program = "sensor"
works = { line = "alive" }
every_s = 2
by_kind = true

[[fault]]
kind = "cut"
at_s = 3
for_s = 1
"""
TINY = '[campaign]\nname = "tiny"\nduration_s = 1\nvoters = 3\n'
DESK = '[rig]\nname = "desk"\n\n[[board]]\nname = "b1"\nmodel = "pico"\nport = "{folder}/no-port"\nmesh = "serial"\n'
# What a command needs beside --rig and --directory. RUN stands for a run's folder.
ARGUMENTS = {
    "benchmark": "journal",
    "bundle": "RUN",
    "calibrate": "RUN",
    "campaign show": "tiny.toml",
    "check": "RUN",
    "chip journal": "app.bin --out new.bin",
    "chip pack": "app.bin --chip rp2040 --address 0x10100000 --out app.uf2",
    "chip uf2": "app.bin --drive empty",
    "chip write": "app.bin empty/no-port --chip esp32",
    "compare": "RUN other --by seed",
    "completion": "bash",
    "console": "b1",
    "explore": "tiny.toml --seeds 1-2 --jobs 1 --rig sim",
    "export": "RUN --format csv",
    "new example": "trickle",
    "new outage": "--program sensor --works alive",
    "new protocol": "tally",
    "new server": "store",
    "request": "b1 get k",
    "power-cuts": "saver.py --jobs 1 --depth 1",
    "replay": "RUN",
    "report": "RUN",
    "restore": "empty",
    "rig new": "--port empty",
    "rig set-aside": "b1",
    "rig take-back": "b1",
    "run": "tiny.toml --rig sim",
    "sag": "tiny.toml",
    "serve": "runs --port 0 --rig sim",
    "shrink": "RUN --rig sim",
    "sweep": "tiny.toml --seeds 1-1 --jobs 1 --rig sim",
    "test": "--bin ./app.bin --seeds 1-1 --jobs 1",
    "watch": "RUN --once",
    **{f"link {name}": "b1" for name in ("cut", "delay", "isolate", "loss", "split")},
    **{f"power {name}": "b1" for name in ("cycle", "off", "on", "reset", "state")},
}


def list_commands(group=brownout, prefix=""):
    """Its name as it is typed -> the command."""
    commands = {}
    for name, command in group.commands.items():
        if isinstance(command, click.Group):
            commands |= list_commands(command, f"{prefix}{name} ")
        else:
            commands[prefix + name] = command
    return commands


def find_parameter(command, option):
    return next((parameter for parameter in command.params if option in parameter.opts), None)


def build_arguments(name, run):
    command = list_commands()[name]
    arguments = [str(run) if word == "RUN" else word for word in ARGUMENTS.get(name, "").split()]
    if find_parameter(command, "--rig") and "--rig" not in arguments and name != "new outage":
        arguments += ["--rig", "sim" if name == "calibrate" else "desk/rig.toml"]
    if find_parameter(command, "--directory"):
        arguments += ["--directory", "lab"]
    return [*name.split(), *arguments]


def write_inputs(folder: Path, password="not-a-secret"):
    for name in ("empty", "sensor", "desk"):
        (folder / name).mkdir()
    texts = {
        "sensor/main.py": SENSOR,
        "sensor/secrets.py": f"PASSWORD = {password!r}\nBROKER_KEY = {'broker ' + password + '2'!r}\n",
        "sensor/greeting.txt": "hello",
        "sensor.toml": OUTAGE,
        "tiny.toml": TINY,
        "desk/rig.toml": DESK.format(folder=folder.as_posix()),
        "saver.py": 'with open("count", "w") as file:\n    file.write("1")\n',
        "app.bin": "x" * 4096,
    }
    for name, text in texts.items():
        (folder / name).write_text(text)


def make_run(folder: Path, campaign="tiny.toml"):
    """Returns its path within the folder."""
    with contextlib.chdir(folder):
        main(["run", campaign, "--rig", "sim", "--seed", "1"])
        main(["run", "tiny.toml", "--rig", "sim", "--seed", "2", "--out", "other"])
        return max(Path("runs").glob("*/verdict.json")).parent
