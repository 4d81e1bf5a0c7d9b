"""A simulated board has the names of the release that its campaign asks for, on an interpreter of any release."""

import pytest
from brownout import load_rig, plan, read_campaign, simulate
from brownout.subjects.own_firmware.projects.chip_releases import describe_dropped_uses
from brownout.subjects.own_firmware.projects.library import find_version
from brownout.subjects.own_firmware.projects.project import Project
from brownout.util.interpreter import require_interpreter
from cli_runner import run_brownout, run_brownout_json

CAMPAIGN = """
[campaign]
name = "release"
duration_s = 2
boards = 1
[under_test]
program = "main.py"
board = "{board}"
works = {{ line = "^works" }}
{release_line}
"""
# Each expression, with its answer up to 1.29 and from 1.30 on, by MicroPython's source.
ANSWERS = {
    "errno.ECONNREFUSED": ("111", "AttributeError"),
    "errno.EBUSY": ("AttributeError", "16"),
    "sorted(name for name in errno.errorcode.values() if name in 'EBUSY ECONNREFUSED')": (
        "['ECONNREFUSED']",
        "['EBUSY']",
    ),
    "asyncio.run(coro=answer())": ("42", "TypeError"),
    "asyncio.run(asyncio.wait_for(answer(), timeout=1))": ("42", "42"),
    "asyncio.run(pass_through(asyncio.Queue(1)))": ("AttributeError", "[0, 1, 2]"),
    "sys.implementation.version[:2]": ("(1, 29)", "(1, 30)"),
    "os.uname().release": ("1.29.0", "1.30.0"),
}
ANSWERS_BY_BOARD = {
    "pico-w": {"hasattr(machine, 'reset')": ("True", "NameError"), "bool(rp2)": ("True", "NameError")},
    "esp32": {"__import__('esp32').bt_controller_mem_release()": ("AttributeError", "None")},
}
PRELUDE = """
import asyncio, errno, os, sys, time
async def answer():
    return 42
async def pass_through(queue):
    async def produce():
        for number in range(3):
            await queue.put(number)
        await queue.join()
    producer, numbers = asyncio.create_task(produce()), []
    while len(numbers) < 3:
        numbers.append(await queue.get())
        queue.task_done()
    await producer
    return numbers
def ask(function):
    try:
        print("said", function())
    except Exception as error:
        print("said", type(error).__name__)
"""
WORK = "while True:\n    print('works')\n    time.sleep(0.5)\n"


def write_project(folder, source, board, release):
    (folder / "main.py").write_text(source)
    release_line = f'micropython = "{release}"' if release else ""
    (folder / "c.toml").write_text(CAMPAIGN.format(board=board, release_line=release_line))


@pytest.mark.rest
@pytest.mark.parametrize("board", ANSWERS_BY_BOARD)
@pytest.mark.parametrize("release", ["1.29", ""])
def test_board_has_the_names_of_its_release(tmp_path, board, release):
    answers = ANSWERS | ANSWERS_BY_BOARD[board]
    if release and require_interpreter().release >= "1.30":  # its asyncio cannot be made to take a keyword
        del answers["asyncio.run(coro=answer())"]
    write_project(tmp_path, PRELUDE + "".join(f"ask(lambda: {code})\n" for code in answers) + WORK, board, release)
    rig = load_rig("sim")
    history = simulate(plan(read_campaign(tmp_path / "c.toml"), rig, 1), rig).history
    lines = [event.fields["text"] for event in history.events if event.kind == "line"]
    said = [line.removeprefix("said ") for line in lines if line.startswith("said ")]
    assert dict(zip(answers, said, strict=True)) == {code: pair[not release] for code, pair in answers.items()}


@pytest.mark.rest
def test_verdict_names_the_release_and_a_handler_that_never_ran(tmp_path):
    source = "import time\ntry:\n    pass\nexcept OSError:\n    machine.reset()\n" + WORK
    write_project(tmp_path, source, "pico-w", "1.28")
    document = run_brownout_json(tmp_path, "run", "c.toml", "--rig", "sim", "--seed", "1")
    assert document["micropython"] == "1.28"
    assert any(note.startswith("main.py:5 uses `machine` without importing it") for note in document["notes"])


def test_release_as_a_number_is_refused_with_the_allowed_ones(tmp_path):
    write_project(tmp_path, WORK, "esp32", "")
    with (tmp_path / "c.toml").open("a") as file:
        file.write("micropython = 1.30\n")
    assert "1.29" in run_brownout("run", "c.toml", "--rig", "sim", code=2, folder=tmp_path).stderr


@pytest.mark.parametrize(
    ("files", "places"),
    [
        ({"main.py": "rp2.country('DE')"}, ["main.py:1"]),
        ({"main.py": "from machine import Pin\nmachine.reset()"}, ["main.py:2"]),
        ({"main.py": "machine.reset()", "boot.py": "import machine"}, []),
        ({"main.py": "from helpers import *\nmachine.reset()"}, []),
        ({"main.py": "def f(machine):\n    return machine"}, []),
        ({"main.py": "# errno.ECONNREFUSED\nprint('machine.reset()')"}, []),
        ({"main.py": "", "net.py": "\nfrom errno import ECONNREFUSED"}, ["net.py:2"]),
        ({"main.py": "import asyncio\nasyncio.create_task(coro=f())\nasyncio.wait_for(f(), timeout=1)"}, ["main.py:2"]),
    ],
)
def test_dropped_names_are_found_where_they_are_used(files, places):
    project = Project({name: text.encode() for name, text in files.items()}, modules=list(files))
    assert [sentence.split()[0] for sentence in describe_dropped_uses(project, "rp2")] == places


def test_packages_follow_the_release():
    assert [find_version("umqtt.simple", release) for release in ("1.27", "1.30", "")] == ["1.8.0", "1.8.1", "1.8.1"]
