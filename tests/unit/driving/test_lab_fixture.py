"""The fixture `lab`, in a pytest of its own."""

import asyncio
import re
import shutil
import subprocess
import sys

import pytest
from brownout import load_campaign
from brownout.output.live.app import WebApp
from brownout.output.live.run_registry import RunRegistry
from brownout.util import resources
from cli_runner import run_brownout, run_brownout_json
from lab_scripts import PUMPS
from manual_examples import example_files
from patched_firmware import copy_and_patch_firmware, run_with_firmware
from starlette.requests import Request

pytestmark = pytest.mark.rest
USERS_TESTS = """
import pytest

@pytest.mark.lab("pumps.toml")
def test_begins_empty(lab):
    assert lab["b1"].observe()["version"] == (0, 0)
    lab.request("b1", "set_schedule")

@pytest.mark.lab("pumps.toml")
def test_wrong(lab):
    with lab.power.off("b2"):
        lab.request("b1", "set_schedule", value="06:00")
        assert lab.leader == "b2"
"""
SILENT_TEST = """
def test_both_sides_write(lab):
    lab.power.cycle("b5")
    lab.request("b2", "write", "g")
    with lab.partition(["b1", "b2"], ["b3", "b4", "b5"]):
        lab.request("b1", "put", "k", "left")
        lab.request("b4", "put", "k", "right")
    lab.request("b3", "get", "k")
"""


def run_pytest(folder, *arguments):
    command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", "--runs", "runs", *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=400).stdout


def test_seeds_repeat_each_test_and_a_failure_shows_the_situation(tmp_path):
    shutil.copytree(PUMPS.parent, tmp_path / "tests")
    (tmp_path / "tests" / "test_pumps.py").write_text(USERS_TESTS)
    output = run_pytest(tmp_path, "--seeds", "3-4")
    assert "2 failed, 2 passed" in output
    assert re.search(r"ask b1: set_schedule key='k' value='06:00' -> ok", output)
    assert re.search(r"b1: \{'leads': False, 'version': \(1, 1\)\}.*\nE +b2: off", output)
    assert (tmp_path / re.search(r"its report: (\S+-wrong-4/report.html)", output)[1]).exists()
    assert "driving/" not in output, "the traceback ends at the test's line"


@pytest.mark.long
def test_violation_fails_a_test_that_asserts_nothing_and_can_be_shrunk(tmp_path):
    broken = copy_and_patch_firmware(tmp_path / "broken", "core/vote.py", "return 2 * weight >", "return 3 * weight >")
    (tmp_path / "test_silent.py").write_text(SILENT_TEST)
    output = run_pytest(tmp_path, "test_silent.py", "--firmware", "broken")
    assert re.search(r"1 failed in", output)
    assert "voting: " in output
    (folder,) = (tmp_path / "runs").iterdir()
    assert run_with_firmware(broken, "replay", str(folder), folder=tmp_path).returncode == 0
    assert run_with_firmware(broken, "shrink", str(folder), folder=tmp_path).returncode == 1
    shrunk = load_campaign(str(tmp_path / "minimal.toml"))
    assert len(shrunk.faults) + len(shrunk.workload.operations) <= 2


@pytest.mark.long
def test_requests_in_flight_of_the_tutorial_pass(root, tmp_path):
    (tmp_path / "test_it.py").write_text(example_files(root / "docs/tutorials/pytest.md")["test_in_flight.py"])
    assert "5 passed in" in run_pytest(tmp_path, "--seeds", "1-5")


@pytest.mark.long
def test_violation_under_load_shrinks_to_listed_requests(tmp_path):
    broken = copy_and_patch_firmware(tmp_path / "broken", "core/vote.py", "return 2 * weight >", "return 3 * weight >")
    (tmp_path / "test_it.py").write_text(
        "def test_it(lab):\n    with lab.load(), lab.partition(['b1', 'b2'], ['b3', 'b4', 'b5']):\n"
        "        lab.sleep(3)\n"
    )
    assert "voting: " in run_pytest(tmp_path, "test_it.py", "--firmware", "broken")
    (folder,) = (tmp_path / "runs").iterdir()
    assert run_with_firmware(broken, "shrink", str(folder), folder=tmp_path).returncode == 1
    shrunk = load_campaign(str(tmp_path / "minimal.toml"))
    assert not shrunk.workload.loads and len(shrunk.faults) + len(shrunk.workload.operations) <= 3


@pytest.mark.long
def test_raft_of_the_tutorial_passes(root, tmp_path):
    (tmp_path / "test_raft.py").write_text(example_files(root / "docs/tutorials/pytest.md")["test_raft.py"])
    run_brownout("new", "example", "raft", "--out", str(tmp_path / "raft"), code=0)
    assert "3 passed in" in run_pytest(tmp_path, "test_raft.py", "--seeds", "1-3")


def read_failed_runs(folder):
    """The name of each run's campaign -> what `brownout runs` says of its test."""
    return {row["campaign"]: row["failed_test"] for row in run_brownout_json(folder, "runs", "runs")}


FAILING_TESTS = """
def test_passes(lab, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    assert lab.request("b1", "put").ok

def test_colour(lab):
    lab.send("b1", "put", key="colour", value="<b>red")
    lab.power.cycle("b2")
    assert lab.request("b2", "get", key="colour").value == "blue"

def test_waits(lab):
    with lab.power.off("b2"):
        lab.wait_until(lambda: False, timeout_s=1)

def test_upgrade(lab):
    lab.fault("upgrade")
"""


def run_failing_tests(folder, *arguments):
    (folder / "test_it.py").write_text(FAILING_TESTS)
    rig = (resources.rigs_directory() / "sim.toml").read_text()
    (folder / "rig.toml").write_text(rig.replace('upgrade = "injected"', 'upgrade = "absent"'))
    return run_pytest(folder, "--rig", "rig.toml", *arguments)


def test_failed_test_is_told_by_its_run(tmp_path):
    output = run_failing_tests(tmp_path, "-rs")
    assert "2 failed, 1 passed, 1 skipped" in output
    assert "rig 'sim' cannot cause the fault upgrade" in output
    assert read_failed_runs(tmp_path) == {
        "passes": None,
        "colour": "test_it.py::test_colour failed at test_it.py:9: AssertionError: assert '<b>red' == 'blue'",
        "waits": "test_it.py::test_waits failed at test_it.py:13: TimeoutError: waited 1 s in vain for the condition;"
        " it last gave False",
        "upgrade": None,
    }
    (folder,) = tmp_path.glob("runs/*-colour-1")
    opening = (folder / "report.html").read_text().partition("<main")[2].partition('id="verdict">valid')[0]
    for text in ("test failed", "test_it.py:9", "test_colour", "&lt;b&gt;red&#39; -&gt; ok", "heal cut of b2"):
        assert text in opening
    assert len(list(tmp_path.glob("runs/*/report.html"))) == 4, "kept runs have their reports"
    assert run_brownout("runs", str(tmp_path / "runs"), code=0).stdout.count("test failed") == 2
    registry = RunRegistry(tmp_path / "runs")

    def list_runs(query):
        request = Request({"type": "http", "query_string": query})
        return asyncio.run(WebApp(registry).serve_run_list(request)).body.decode()

    assert list_runs(b"").count('invalid">test failed<') == 2 + 2, "for each run, and for each campaign"
    failed_page = list_runs(b"verdict=test+failed")
    assert failed_page.count("<tr data-run=") == 2 and 'class="badge valid"' not in failed_page
    assert folder.name not in list_runs(b"verdict=valid")


@pytest.mark.long
def test_only_failed_tests_get_reports_unless_runs_are_kept(tmp_path):
    output = run_failing_tests(tmp_path, "--runs=", "--basetemp=temporary", "--brownout-require-faults")
    assert "3 failed, 1 passed" in output
    reports = {path.resolve() for path in tmp_path.glob("temporary/*/runs/*/report.html")}
    assert sorted(path.parent.name.split("-")[1] for path in reports) == ["colour", "upgrade", "waits"]


TEARDOWN_TESTS = """
import pytest

@pytest.fixture
def client(lab):
    return lab

@pytest.fixture
def without_b2(client):
    client.power.off("b2")
    yield
    client.power.on("b2")
    assert client.request("b2", "get").ok

@pytest.fixture
def broken(lab):
    yield
    raise OSError("in the teardown")

def test_passes(lab, without_b2):
    assert lab.request("b1", "put").ok

def test_asserts(lab, without_b2):
    assert not lab.request("b1", "put").ok

@pytest.mark.lab("wrong.toml")
def test_violates(lab, without_b2):
    pass

@pytest.mark.xfail(strict=True)
@pytest.mark.lab("wrong.toml")
def test_known_bug(lab, without_b2):
    pass

@pytest.mark.xfail(strict=True)
def test_mended_bug(lab, without_b2):
    pass

def test_teardown(broken):
    pass

def test_finalizer(lab, request):
    request.addfinalizer(lab.power.off("b2").heal)
    request.addfinalizer(lambda: lab.power.on("b2"))
"""


def write_checked_campaign(folder, name, body):
    (folder / f"check_{name}.py").write_text(f"import time\n\ndef check(run):\n    {body}\n")
    campaign = f'[campaign]\nname = "{name}"\nduration_s = 1\nvoters = 3\n[checks]\nfile = "check_{name}.py"\n'
    (folder / f"{name}.toml").write_text(campaign)


def test_fixtures_may_use_the_lab_in_their_teardown(tmp_path):
    write_checked_campaign(tmp_path, "wrong", "assert not run.boards, 'a violation'")
    (tmp_path / "test_it.py").write_text(TEARDOWN_TESTS)
    output = run_pytest(tmp_path, "-vv")
    assert re.findall(r"^test_it.py::test_(\w+) ([A-Z]+)", output, re.MULTILINE) == [
        *[("passes", "PASSED"), ("asserts", "FAILED"), ("violates", "FAILED"), ("known_bug", "XFAIL")],
        *[("mended_bug", "FAILED"), ("teardown", "ERROR"), ("finalizer", "PASSED")],
    ]
    failures = read_failed_runs(tmp_path)
    assert failures["passes"] is None and "the run is invalid" in failures["violates"]
    assert "test_it.py:24" in failures["asserts"] and "OSError: in the teardown" in failures["teardown"]


# Each of these sets off the alarm of pytest-timeout itself, so that no test depends on the speed of the machine.
RING = "__import__('signal').raise_signal(__import__('signal').SIGALRM)"
TIMEOUT_TESTS = f"""
import pytest

pytestmark = pytest.mark.timeout(300)

def test_campaign(campaign):
    assert campaign("slow.toml").verdict == "invalid"

@pytest.mark.lab("slow.toml")
def test_check(lab):
    assert lab.request("b1", "put").ok

@pytest.mark.lab("pumps.toml")
def test_step(lab):
    with lab.power.off("b2"):
        lab.request("b1", "set_schedule", key="ring")

def test_body(lab):
    with lab.power.off("b2"):
        {RING}

def test_next(lab):
    assert lab.request("b1", "put").ok
"""


def test_time_limit_fails_the_test_and_blames_no_board(tmp_path):
    write_checked_campaign(tmp_path, "slow", RING)
    shutil.copy(PUMPS, tmp_path)
    step = "        self._keep((self.kept[0] + 1"
    protocol = PUMPS.with_suffix(".py").read_text().replace(step, f"        key == 'ring' and {RING}\n{step}")
    (tmp_path / "pumps.py").write_text(protocol)
    (tmp_path / "test_it.py").write_text(TIMEOUT_TESTS)
    output = run_pytest(tmp_path)
    assert "4 failed, 1 passed" in output
    assert len(re.findall(r"^E +Failed: Timeout", output, re.MULTILINE)) == 4
    rows = {row["campaign"]: row for row in run_brownout_json(tmp_path, "runs", "runs")}
    verdicts = {name: row["verdict"] for name, row in rows.items()}
    assert verdicts == {"slow": "none", "check": "none", "step": "unknown", "body": "valid", "next": "valid"}
    assert all("Failed: Timeout" in rows[name]["failed_test"] for name in ("check", "step", "body"))
    assert "test_it.py:16" in rows["step"]["failed_test"] and rows["step"]["report"]


@pytest.mark.long
def test_copy_of_the_firmware_has_only_what_boards_run(tmp_path):
    run_brownout("new", "example", "firmware", "--out", str(tmp_path / "mine"), code=0)
    copied = {path for path in (tmp_path / "mine").rglob("*") if path.is_file()}
    modules = resources.firmware_files(tmp_path / "mine" / "brownout_node")
    assert copied == {*modules.values(), tmp_path / "mine" / "boot.py", tmp_path / "mine" / "main.py"}
    (tmp_path / "conftest.py").write_text("import brownout_node\nassert 'mine' in brownout_node.__file__\n")
    (tmp_path / "test_it.py").write_text("def test_put(lab):\n    assert lab.request('b1', 'put').ok\n")
    assert "1 passed in" in run_pytest(tmp_path, "--firmware", "mine")
