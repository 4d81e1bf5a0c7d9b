"""Networked power distribution units (PDUs), through the Python library labgrid: https://labgrid.readthedocs.io

    [power.pdu]
    driver = "labgrid"
    gateway = "east"          # install labgrid there: pip install --user labgrid, or pipx install labgrid
    device = "192.0.2.9"
    backend = "netio"         # a module of labgrid.driver.power
    python = "python3"        # on the gateway; if it lacks labgrid, the Python of `labgrid-client` is used

Proves: the state that the back end's power_get returns.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ..errors import RigError

OPTIONS = ("backend", "python")
PROVES = "the state that the PDU reports"
NUMBERING = "as the back end counts, most from 1 (their sources in `labgrid/driver/power`)"
BACKENDS_FROM_ONE = (
    "apc", "digipower", "digitalloggers_http", "eaton", "eg_pms2_network", "eth008", "gude", "gude24", "gude8031",
    "gude8210", "gude8225", "gude8316", "netio", "netio_kshell", "poe_mib", "raritan", "rpm1521", "sentry", "siglent",
    "ubus",
)  # fmt: skip
POWER_SCRIPT = """\
import sys
sys.path[:] = [path for path in sys.path if path]
import importlib, os
os.environ["no_proxy"] = "*"
name, host, index, value = sys.argv[1:]
if not name.isidentifier():
    sys.exit("no back end: " + name)
backend = importlib.import_module("labgrid.driver.power." + name)
port = getattr(backend, "PORT", None)
if value == "?":
    state = backend.power_get(host, port, index)
    print("no state" if state is None else int(bool(state)))
else:
    backend.power_set(host, port, index, value == "1")
"""
# Python does not run in isolated mode (-I), which would hide the user's own packages; only the working directory is
# removed from sys.path. pip and pipx put labgrid-client in ~/.local/bin, which is not on the PATH of a non-login
# session. The client's shebang line names the Python that has labgrid.
LAUNCHER_SCRIPT = """\
import sys
sys.path[:] = [path for path in sys.path if path]
import importlib.util, os, shutil
program = sys.argv.pop(1)
if importlib.util.find_spec("labgrid"):
    exec(program)
else:
    places = os.environ.get("PATH", os.defpath) + os.pathsep + os.path.expanduser("~/.local/bin")
    client = shutil.which("labgrid-client", path=places)
    if client is None:
        sys.exit("no labgrid here: install it for " + sys.executable + ", or name its Python as `python`")
    with open(client, "rb") as file:
        python = os.fsdecode(file.readline()[2:].strip())
    os.execv(python, [python, "-c", program, *sys.argv[1:]])
"""


class LabgridPower:
    """Satisfies contracts.Outlets."""

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.backend = str(options.get("backend", ""))
        self.python = str(options.get("python", "python3"))

    def _build_power_command(self, outlet: int, value: str) -> list[str]:
        return [self.python, "-c", LAUNCHER_SCRIPT, POWER_SCRIPT, self.backend, self.device, str(outlet), value]

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        return [self._build_power_command(number, str(int(on))) for number in numbers]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return [self._build_power_command(number, "?") for number in numbers]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool]:
        if any(text.strip() not in ("0", "1") for text in texts):
            raise RigError(f"labgrid {self.backend} {self.device}: answered {' '.join(texts)[:80]!r}", definite=False)
        return {number: text.strip() == "1" for number, text in zip(numbers, texts, strict=True)}


def list_outlets(options: Mapping[str, object]) -> range:
    return range(1 if options.get("backend") in BACKENDS_FROM_ONE else 0, 65536)


DRIVER, OUTLETS = LabgridPower, list_outlets
