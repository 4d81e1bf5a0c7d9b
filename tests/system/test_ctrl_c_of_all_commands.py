"""Ctrl-C ends every command with 130. Its moment is drawn as a number of calls, so a busy machine changes nothing."""

import os
import random
import shutil
import subprocess
import sys

import pytest
from all_commands import build_arguments, list_commands, make_run, write_inputs

pytestmark = [pytest.mark.system, pytest.mark.long]

MAX_CALLS = 1_000_000
EXIT_TIMEOUT_S = 240  # only to end a hang
# Its first argument is a number of calls, or the name of a function. Loading the command line does not count.
CHILD = """
import os, signal, sys
import brownout.cli
from brownout.__main__ import main

moment, count, pid = sys.argv.pop(1), 0, os.getpid()

def count_call(frame, event, _argument):
    global count
    count += event == "call"
    if moment in (str(count), frame.f_code.co_name) and os.getpid() == pid:
        sys.setprofile(None)
        open("sent", "w").close()
        os.killpg(0, signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
sys.setprofile(count_call)
exit_code = main()
sys.setprofile(None)
open("calls", "w").write(str(count))
sys.exit(exit_code)
"""


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    folder = tmp_path_factory.mktemp("commands")
    write_inputs(folder)
    return folder, make_run(folder)


def run_child(folder, moment, arguments):
    homes = dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(folder))
    return subprocess.run(
        [sys.executable, "-c", CHILD, str(moment), *arguments],
        cwd=folder,
        env=os.environ | homes,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        start_new_session=True,
        timeout=EXIT_TIMEOUT_S,
    )


@pytest.mark.parametrize("name", list_commands())
def test_ctrl_c_at_a_drawn_moment(name, template, tmp_path):
    rng, call_count = random.Random(name), MAX_CALLS
    folder = shutil.copytree(template[0], tmp_path / "work")
    try:
        # A command that ends sooner has told how many calls it makes.
        while not (folder / "sent").exists():
            result = run_child(
                folder, rng.randint(call_count // 10, call_count * 9 // 10), build_arguments(name, template[1])
            )
            if (folder / "calls").exists():
                call_count = int((folder / "calls").read_text())
        assert result.returncode == 130, result.stderr
        assert "Traceback" not in result.stderr
    finally:
        if name == "lab up":
            run_child(folder, 0, ["lab", "down", "--force", "--directory", "lab"])


@pytest.mark.needs("micropython")
@pytest.mark.parametrize("function", ["_print_warning", "_archive_firmware", "add_board", "start_telemetry", "_tick"])
def test_ctrl_c_while_a_lab_starts(function, tmp_path):
    result = run_child(tmp_path, function, ["run", "demo", "--rig", "virtual", "--plain"])
    assert (tmp_path / "sent").exists()
    assert result.returncode == 130, result.stderr
    assert "Traceback" not in result.stderr
