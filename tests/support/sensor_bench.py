"""A mock bench whose boards run a sensor's firmware."""

import json
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from namespace_bench import TIMEOUT_S, NamespaceBench

SENSOR = Path(__file__).parents[1] / "system" / "devices" / "bench" / "sensor.py"


@contextmanager
def bench_with_sensors(folder, bugs):
    """bugs: board -> the bug of its sensor."""
    with NamespaceBench(folder, {"east": list(bugs)}) as bench:
        passwords = json.loads((folder / "secrets" / "passwords.json").read_text())
        for name, bug in bugs.items():
            board = bench.rig.board(name)
            login = {"host": bench.rig.broker.host, "port": board.mqtt_port, "name": name, "password": passwords[name]}
            (folder / "settings.json").write_text(json.dumps(login | {"bug": bug}))
            copies = ["cp", "settings.json", ":settings.json", "+", "cp", SENSOR, ":main.py"]
            mpremote = [sys.executable, "-m", "mpremote", "connect", board.port, "resume"]
            subprocess.run([*mpremote, *copies], cwd=folder, check=True, timeout=TIMEOUT_S)
        yield bench
