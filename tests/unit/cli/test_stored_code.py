"""Only the commands that the page on security names execute the code in a run's folder, and they say so first."""

from __future__ import annotations

import json
import os
import pty
import re
import shutil
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
from brownout.cli import COMMAND_LOCATIONS, brownout
from brownout.cli.export import EXPORTER_MODULES
from brownout.cli.run import REPORT_FORMATS
from brownout.history.integrity import CHECKSUMS_KEY
from brownout.verdicts.streaming import stored
from cli_runner import BROWNOUT_ARGV, run_brownout

MARK = 'open("MARKER", "w").close()\n'
PROTOCOL = """
class Count:
    kinds = operations = ()
    def __init__(self, node, stored):
        self.count = 0
    def on_tick(self):
        self.count += 1
    def observe(self):
        return {"count": self.count}
PROTOCOL = Count
"""
CHECK = """
def always(boards, before):
    assert all(boards[name]["count"] >= before[name]["count"] for name in boards), "a count fell"
"""
CAMPAIGN = """
fault = [{ kind = "cycle", at_s = 0.5, for_s = 0.3, select = ["b1"] }]
campaign = { name = "marks", duration_s = 1, boards = 3, protocols = ["marks.py"] }
checks = { file = "check_marks.py" }
"""
NOTICE = "code that you have not run before"
SHOWING = [
    *(f"report runs/a --format {form}" for form in REPORT_FORMATS),
    *(f"export runs/a --format {form}" for form in EXPORTER_MODULES),
    *(
        "runs runs",
        "compare runs/a runs/b",
        "watch runs/a --once",
        "bundle runs/a",
        "replay runs/a --lines",
        "heal runs",
    ),
]
EXECUTING = {
    "check": "",
    "replay": "",
    "shrink": "--time-limit 1s",
    "calibrate": "",
    "export --format test": "--time-limit 1s",
}


@pytest.fixture(scope="module")
def own_run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("author")
    for name, text in {"marks.py": PROTOCOL, "check_marks.py": CHECK, "marks.toml": CAMPAIGN}.items():
        (folder / name).write_text(text)
    run_brownout("run", "marks.toml", "--rig", "sim", "--seed", "1", folder=folder, code=1)
    return next((folder / "runs").iterdir())


def edit_json(path, change):
    document = json.loads(path.read_text())
    change(document)
    path.write_text(json.dumps(document))


@pytest.fixture
def foreign_run(own_run, tmp_path):
    """A copy whose files write a marker. Their text is new to this user, and to the caches of this process."""
    run = shutil.copytree(own_run, tmp_path / "runs/a")
    mark = f"{MARK}# {os.urandom(8).hex()}\n"
    sources = {"marks.py": PROTOCOL + mark, "check_marks.py": CHECK + mark}
    edit_json(run / "plan.json", lambda plan: plan.update(sources=sources))
    edit_json(run / "manifest.json", lambda manifest: manifest.pop(CHECKSUMS_KEY))
    for name, text in {**sources, "marks.toml": CAMPAIGN}.items():
        (run / name).write_text(text)
    shutil.copytree(run, tmp_path / "runs/b")
    return run


def test_every_command_that_takes_a_run_is_tried_and_documented():
    commands = [brownout.get_command(None, name) for name in COMMAND_LOCATIONS]
    taking = {one.name for one in commands if {"run", "runs"} & {parameter.opts[0] for parameter in one.params}}
    assert taking <= {line.split()[0] for line in (*SHOWING, *EXECUTING, "serve")}
    page = (Path(__file__).parents[3] / "docs/concepts/security.md").read_text()
    rows = page.split("| command | executes |")[1].split("\n\n")[0].strip().splitlines()
    named = {name for row in rows for name in re.findall("`(.+?)`", row.split("|")[1])}
    assert named == {*EXECUTING, "heal", "--firmware RUN"}


@pytest.mark.repeats(keep=3)
@pytest.mark.rest
@pytest.mark.parametrize("state", ["judged", "unjudged", "long", "long and unjudged", "names its campaign"])
def test_showing_a_run_executes_nothing(state, foreign_run, tmp_path, monkeypatch):
    if "unjudged" in state:
        (foreign_run / "verdict.json").unlink()
    if "long" in state:
        monkeypatch.setattr(stored, "WINDOW_FAULTS", 1)
    if state == "names its campaign":
        edit_json(foreign_run / "verdict.json", lambda one: one.update(campaign="runs/a/marks.toml"))
        edit_json(foreign_run / "manifest.json", lambda one: one.update(again=[], campaign="runs/a/marks.toml"))
    for line in SHOWING:
        assert NOTICE not in run_brownout(*line.split(), folder=tmp_path).stderr
        assert not (tmp_path / "MARKER").exists(), line
    shown = json.loads(run_brownout("report", "runs/a", "--format", "json", folder=tmp_path, code=0).stdout)
    assert shown["verdict"] == ("unknown" if "unjudged" in state else "invalid")


@pytest.mark.repeats(keep=4)
@pytest.mark.rest
@pytest.mark.parametrize("command", EXECUTING)
def test_command_that_needs_the_code_refuses_in_a_script_unless_allowed(command, foreign_run, tmp_path):
    if command == "calibrate":  # it refuses a simulated run
        edit_json(foreign_run / "manifest.json", lambda manifest: manifest.update(rung="virtual"))
    arguments = [*command.split(), "runs/a", *EXECUTING[command].split()]
    assert NOTICE in run_brownout(*arguments, folder=tmp_path, code=2).stderr
    assert not (tmp_path / "MARKER").exists()
    run_brownout(*arguments, "--trust-code", folder=tmp_path)
    assert (tmp_path / "MARKER").exists()
    if command == "check":  # the option holds for one command
        assert NOTICE in run_brownout("check", "runs/b", folder=tmp_path, code=2).stderr


def test_own_run_draws_no_notice(own_run):
    assert NOTICE not in run_brownout("replay", str(own_run)).stderr


def test_heal_names_a_rig_file_inside_the_run(foreign_run, tmp_path):
    (foreign_run / "rig.toml").write_text(f"# {os.urandom(8).hex()}")
    edit_json(foreign_run / "manifest.json", lambda one: one.update(rig_file="runs/a/rig.toml", finished=False))
    assert f"{NOTICE}: what the rig file rig.toml names" in run_brownout("heal", folder=tmp_path).stderr


@pytest.mark.rest
@pytest.mark.parametrize(("answer", "code"), [(b"\n", 2), (b"y\n", 1)])
def test_terminal_is_asked(answer, code, foreign_run, tmp_path):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, answer)
    streams = {"stdin": terminal, "stderr": terminal, "stdout": subprocess.DEVNULL}
    completed = subprocess.run([*BROWNOUT_ARGV, "check", "runs/a"], cwd=tmp_path, timeout=60, check=False, **streams)
    os.close(keyboard)
    os.close(terminal)
    assert (completed.returncode, (tmp_path / "MARKER").exists()) == (code, code == 1)


@pytest.mark.rest
def test_served_pages_execute_nothing(foreign_run, tmp_path):
    (foreign_run / "verdict.json").unlink()
    argv = [*BROWNOUT_ARGV, "serve", "--port", "0"]
    with subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server:
        try:
            port = int(re.search(r":(\d+)/", server.stdout.readline())[1])
            for path in ("/", "/run/a", "/run/b", "/run/a/report", "/compare", "/metrics"):
                with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
                    connection.request("GET", path)
                    assert connection.getresponse().status < 500
        finally:
            server.kill()
    assert not (tmp_path / "MARKER").exists()
