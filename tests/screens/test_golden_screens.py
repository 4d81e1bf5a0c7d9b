"""The last screen of each command fits a terminal of 100 by 24, and reads as its file in golden/ does.

After a change of wording, run this file with `--rewrite`, and read the difference. Servers run in real time, so their
screens come from the runs of support/small_server in recorded/; `check` ends as `run` does.
"""

import re
import shlex
import shutil
from functools import partial
from pathlib import Path

import pytest
from cli_runner import run_brownout
from manual_examples import example_files
from terminal_screen import closing_lines, run_on_terminal

HERE = Path(__file__).parent
TUTORIALS = HERE.parents[1] / "docs" / "tutorials"
COLUMNS, LINES, MAX_PASS_LINES = 100, 24, 15
# What depends on the date or on the machine's speed, and what the files have in its place.
VARYING_TEXTS = {
    r"\d{8}T\d{6}Z": "20270101T120000Z",
    r"simulations in [\d.]+ s": "simulations in 5.0 s",
    r"in [\d.]+ s \([\d.]+ a second\)": "in 2.0 s (5.0 a second)",
}


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def write_protocol(folder, *, has_bug=False):
    run_brownout("new", "protocol", "tally", folder=folder, code=0)
    edit(folder / "tally/tally.py", "TELL = 241", "TELL = 241\nMAX_KEY = 1000")
    edit(folder / "tally/tally.py", "        self._keep((", "        assert len(key) < MAX_KEY\n        self._keep((")
    if has_bug:
        edit(folder / "tally/tally.py", "fields[1:] > self.kept[1:]", "fields[2] >= self.kept[2]")


def write_failed_run(folder):
    write_protocol(folder, has_bug=True)
    run_brownout("run", "tally/tally.toml", "--rig", "sim", "--seed", "1", folder=folder, code=1)


def write_program(folder, *, has_bug=False):
    run_brownout("new", "protocol", "mine", "--language", "python", folder=folder, code=0)
    if has_bug:
        edit(folder / "mine/mine.py", "say(store={key: kept[key]})", "pass")


def write_project(folder, page="two-lamps.md"):
    for name, text in example_files(TUTORIALS / page).items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


def write_lamps(folder, *, has_bug=False):
    write_project(folder)
    if not has_bug:
        edit(folder / "lamp/main.py", "    for _ in", "    radio.send(EVERYBODY, str(presses))\n    for _ in")
    run_brownout("new", "outage", "--program", "lamp", "--boards", "2", folder=folder, code=0, stdin_text="")


def write_sensor(folder):
    write_project(folder, "your-firmware.md")
    run_brownout("new", "outage", "--program", "sensor", "--board", "esp32", folder=folder, code=0, stdin_text="")


def unpack_run(name, folder):
    shutil.unpack_archive(HERE / "recorded" / f"{name}.tar.gz", folder / "runs")


def list_words_without_times(text):
    return re.sub(r"-?[\d.]+( ± [\d.]+)?\s+m?s\b", "TIME", text).split()


ON_SIM = "--rig sim --seed 1"
# The name of a screen -> what prepares its folder, its command, and its exit code.
SCREENS = {
    "replicas-pass": (Path.touch, f"run demo {ON_SIM}", 0),
    "soak-passes": (Path.touch, f"run soak {ON_SIM} --for 3m", 0),
    "protocol-passes": (write_protocol, f"run tally/tally.toml {ON_SIM}", 0),
    "protocol-fails": (partial(write_protocol, has_bug=True), f"run tally/tally.toml {ON_SIM}", 1),
    "program-passes": (write_program, f"run mine/mine.toml {ON_SIM}", 0),
    "program-fails": (partial(write_program, has_bug=True), f"run mine/mine.toml {ON_SIM}", 1),
    "server-passes": (partial(unpack_run, "sound-server"), "check", 0),
    "server-fails": (partial(unpack_run, "server-without-fsync"), "check", 1),
    "lamps-pass": (write_lamps, f"run outage.toml {ON_SIM}", 0),
    "lamps-fail": (partial(write_lamps, has_bug=True), f"run outage.toml {ON_SIM}", 1),
    "sensor-fails": (write_sensor, f"run outage.toml {ON_SIM}", 1),
    "sweep": (Path.touch, "sweep demo --set campaign.voters=3,5 --seeds 1-2 --jobs 1", 0),
    "explore-passes": (write_protocol, "explore tally/tally.toml --seeds 1-10 --jobs 1", 0),
    "explore-fails": (partial(write_protocol, has_bug=True), "explore tally/tally.toml --seeds 1-10 --jobs 1", 1),
    "shrink": (write_failed_run, "shrink", 1),
    "new-outage": (write_project, "new outage --program lamp --boards 2", 0),
}
# These take from 20 to 50 CPU seconds. In CI, test_firmware_tutorial.py simulates the same lamps and sensor.
LONG_SCREENS = ("lamps-pass", "lamps-fail", "sensor-fails", "shrink", "soak-passes")


@pytest.mark.rest
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.long) if name in LONG_SCREENS else name for name in SCREENS]
)
def test_last_screen(name, tmp_path, request):
    prepare, command, expected_code = SCREENS[name]
    prepare(tmp_path)
    exit_code, lines = run_on_terminal(*shlex.split(command), folder=tmp_path, columns=COLUMNS)
    lines = closing_lines(lines)
    text = "\n".join([f"$ brownout {command}", *lines, ""])
    for pattern, replacement in VARYING_TEXTS.items():
        text = re.sub(pattern, replacement, text)
    golden_file = HERE / "golden" / f"{name}.txt"
    if request.config.getoption("--rewrite"):
        golden_file.write_text(text, encoding="utf-8")

    assert exit_code == expected_code, text
    assert max(map(len, lines)) <= COLUMNS, text
    assert len(lines) < LINES or "these steps alone" in text, text  # a shrunk story is told whole
    assert len(lines) <= MAX_PASS_LINES or not name.endswith(("-pass", "-passes")) or "explore" in name, text
    expected_text = golden_file.read_text(encoding="utf-8")
    # The times of a MicroPython project move with each change to a stand-in, so only the words around them count.
    if "outage" in command:
        assert list_words_without_times(text) == list_words_without_times(expected_text), text
    else:
        assert text == expected_text
