"""Projects that do not use Brownout, or have names like its own, with the plugin and without."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.subjects.protocols.examples import copy_firmware

pytestmark = pytest.mark.rest
OPTIONS = ("--rig", "--firmware", "--runs", "--seeds")
FIXTURES = ("lab", "campaign", "rig", "boards", "lab_seed")
OWN_OPTIONS = f"""
def pytest_addoption(parser):
    for name in {OPTIONS}:
        parser.addoption(name, default="unset")
    parser.addoption("--trust-code", action="store_true")
"""
OWN_FIXTURES = "import pytest\n" + "".join(
    f"@pytest.fixture(name='{name}')\ndef own_{name}():\n    yield 'own {name}'\n" for name in FIXTURES
)
OWN_TESTS = f"""
import pytest

def test_options(pytestconfig):
    names = (*{OPTIONS}, "--trust-code", "rig", "firmware", "runs", "seeds")
    print([pytestconfig.getoption(name, "nobody has it") for name in names])

@pytest.mark.parametrize("name", {FIXTURES})
def test_fixture(request, name):
    print(request.getfixturevalue(name))

def test_fails(lab):
    assert lab == "ours"

@pytest.mark.xfail(strict=True)
def test_must_fail(rig):
    pass
"""
ARGUMENTS = ("--rig", "east", "--firmware=image.bin", "--runs", "3", "--seeds", "many", "--trust-code")
# name -> (files, arguments)
PROJECTS = {
    "conftest": ({"conftest.py": OWN_OPTIONS + OWN_FIXTURES, "test_own.py": OWN_TESTS}, ARGUMENTS),
    "plugin": ({"own.py": OWN_OPTIONS + OWN_FIXTURES, "test_own.py": OWN_TESTS}, ("-p", "own", *ARGUMENTS)),
    "defaults": ({"conftest.py": OWN_OPTIONS + OWN_FIXTURES, "test_own.py": OWN_TESTS}, ()),
    "no options": ({"conftest.py": OWN_FIXTURES, "test_own.py": OWN_TESTS}, ()),
    "late conftest": ({"deep/er/conftest.py": OWN_OPTIONS + OWN_FIXTURES, "deep/er/test_own.py": OWN_TESTS}, ()),
    "addopts": (
        {
            "pytest.ini": "[pytest]\naddopts = --firmware tests --rig=east\n",
            "tests/conftest.py": OWN_OPTIONS + OWN_FIXTURES,
            "tests/test_own.py": OWN_TESTS,
        },
        (),
    ),
    "flags": (
        {
            "deep/er/conftest.py": OWN_OPTIONS.replace('default="unset"', 'action="store_true"') + OWN_FIXTURES,
            "deep/er/test_own.py": OWN_TESTS,
        },
        ("--runs", "deep/er", "--firmware"),
    ),
    "workers": ({"conftest.py": OWN_OPTIONS + OWN_FIXTURES, "test_own.py": OWN_TESTS}, ("-n", "1", *ARGUMENTS)),
}
LAB_TEST = """
def test_put(brownout_lab, brownout_rig):
    assert brownout_rig.rung == "sim" and brownout_lab.request("b1", "put").ok
"""


def write_files(folder: Path, files: dict[str, str]) -> None:
    for name, text in {"pytest.ini": "[pytest]\n", **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def run_pytest(folder: Path, *arguments: str, packages: Path | None = None) -> tuple[int, str]:
    """Returns the exit code, and the output without its times. packages: these go before the installed ones."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    if packages is not None:
        environment["PYTHONPATH"] = str(packages)
    command = [sys.executable, "-m", "pytest", "-q", "-rA", "-p", "no:cacheprovider", *arguments]
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=400)
    return result.returncode, re.sub(r" in [\d.]+s.*", "", result.stdout + result.stderr)


def install(folder: Path, *requirements: str) -> Path:
    """These conflict with the packages of the other tests, so they get a folder of their own."""
    command = [
        sys.executable,
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-compile",
        "--target",
        str(folder),
        *requirements,
    ]
    subprocess.run(command, check=True, timeout=500)
    return folder


def compare_with_and_without(folder: Path, name: str, *options: str, packages: Path | None = None) -> None:
    files, arguments = PROJECTS[name]
    write_files(folder, files)
    without = run_pytest(folder, *options, *arguments, "-p", "no:brownout", packages=packages)
    assert "2 failed, 6 passed" in without[1]
    assert run_pytest(folder, *options, *arguments, packages=packages) == without


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("name", PROJECTS)
def test_project_behaves_as_without_the_plugin(name: str, tmp_path: Path) -> None:
    compare_with_and_without(tmp_path, name)


def test_prefixed_names_work_beside_those_of_a_project(tmp_path: Path) -> None:
    write_files(tmp_path, {"conftest.py": OWN_OPTIONS + OWN_FIXTURES, "test_lab.py": LAB_TEST})
    code, output = run_pytest(tmp_path, *ARGUMENTS, "--brownout-seeds", "7", "--brownout-runs", "kept")
    assert code == 0, output
    assert [folder.name[-6:] for folder in (tmp_path / "kept").iterdir()] == ["-put-7"]


@pytest.mark.long
def test_short_option_whose_value_is_a_folder_hides_no_conftest(tmp_path: Path) -> None:
    conftest = "def pytest_addoption(parser):\n    parser.addoption('--port')\n"
    write_files(tmp_path, {"tests/conftest.py": conftest, "tests/test_lab.py": LAB_TEST, "kept/earlier": ""})
    code, output = run_pytest(tmp_path, "--runs", "kept", "--port=1")
    assert code == 0, output
    assert len(list((tmp_path / "kept").glob("*/report.html"))) == 1


@pytest.mark.long
def test_prefixed_firmware_is_selected_beside_that_of_a_project(tmp_path: Path) -> None:
    copy_firmware(tmp_path / "mine")
    test = "import brownout_node\n\ndef test_it():\n    assert 'mine' in brownout_node.__file__\n"
    write_files(tmp_path, {"conftest.py": OWN_OPTIONS, "test_it.py": test})
    code, output = run_pytest(tmp_path, "--brownout-firmware", "mine", "--firmware", "image.bin")
    assert code == 0, output


@pytest.mark.long
def test_pytest_of_debian_12(tmp_path: Path) -> None:
    packages = install(tmp_path / "packages", "pytest==7.2.1", "pluggy==1.0.0")
    # The installed releases of these need a newer pytest.
    others = [
        part
        for name in ("pytest_cov", "xdist", "xdist.looponfail", "hypothesispytest", "anyio")
        for part in ("-p", f"no:{name}")
    ]
    assert "7.2.1" in run_pytest(tmp_path, "--version", *others, packages=packages)[1]
    for name in PROJECTS.keys() - {"workers"}:
        compare_with_and_without(tmp_path / name, name, *others, packages=packages)
    failing_test = "def test_wrong(lab):\n    assert not lab.request('b1', 'put').ok\n"
    write_files(tmp_path / "ours", {"test_lab.py": LAB_TEST + failing_test})
    _code, output = run_pytest(tmp_path / "ours", "--seeds", "1-2", *others, packages=packages)
    assert "2 failed, 2 passed" in output and "ask b1: put" in output


@pytest.mark.long
def test_session_with_labgrid_and_pytest_embedded(tmp_path: Path) -> None:
    packages = install(tmp_path / "packages", "labgrid", "pytest-embedded")
    their_test = "def test_theirs(pytestconfig, app):\n    assert pytestconfig.getoption('--lg-env') is None\n"
    write_files(tmp_path / "ours", {"test_lab.py": LAB_TEST.replace("brownout_", "") + their_test})
    code, output = run_pytest(tmp_path / "ours", "--rig", "sim", "--seeds", "1-2", packages=packages)
    assert code == 0 and "3 passed" in output, output
    compare_with_and_without(tmp_path / "theirs", "conftest", packages=packages)
