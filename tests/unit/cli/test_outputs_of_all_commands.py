"""No command loses a file: each output is pointed at an input, at a run's file, and at a file of the user's."""

import io
import shutil
from pathlib import Path

import click
import pytest
from all_commands import build_arguments, find_parameter, list_commands, make_run, write_inputs
from brownout.cli import main
from brownout.util.outputs import OUTPUT_OPTIONS

# A parameter that names a path has to be an output, or one of these.
INPUTS = {
    *("run", "runs", "image", "files", "folder", "--firmware", "--image", "--histories", "--beside", "--drive"),
    *("--lost", "--program", "--certificate", "--key", "--known-hosts", "--folder", "--start-with", "--program-folder"),
}
OWN_RECORDS = {"--done", "--directory", "--runs"}  # Brownout adds to what is there
OUTPUTS = [
    (name, option)
    for name, command in list_commands().items()
    for option in sorted(OUTPUT_OPTIONS | {"--done"})
    if find_parameter(command, option)
]
REPLACING = {"bundle", "chip pack", "compare", "export"}  # these are known to get as far as writing
SLOW = {"demo", "new outage", "power-cuts"}
USERS_TEXT = b"my own notes\n"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    folder = tmp_path_factory.mktemp("commands")
    write_inputs(folder)
    return folder, make_run(folder)


def test_each_path_is_known_as_an_input_or_an_output():
    for name, command in list_commands().items():
        for parameter in command.params:
            if isinstance(parameter.type, click.Path):
                assert parameter.opts[0] in INPUTS | OWN_RECORDS | OUTPUT_OPTIONS, name


@pytest.mark.parametrize(
    ("name", "option"),
    [pytest.param(*output, marks=[pytest.mark.long] if output[0] in SLOW else []) for output in OUTPUTS],
)
@pytest.mark.rest
def test_output_loses_no_file(name, option, template, tmp_path, monkeypatch):
    folder, run = template
    shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.stdin", io.StringIO())
    arguments = build_arguments(name, run)
    arguments += ["--force"] if find_parameter(list_commands()[name], "--force") else []

    inputs = [Path(word) for word in arguments if Path(word).is_file()]
    for path in (*inputs, run / "events.parquet"):
        contents = path.read_bytes()
        assert main([*arguments, option, str(path)]) != 70
        assert path.read_bytes() == contents

    mine = Path("mine.html")
    mine.write_bytes(USERS_TEXT)
    exit_code = main([*arguments, option, str(mine)])
    assert USERS_TEXT in [path.read_bytes() for path in tmp_path.glob("mine.html*")]
    if name in REPLACING:
        assert exit_code == 0
        assert Path("mine.html.before").read_bytes() == USERS_TEXT != mine.read_bytes()


def test_each_command_that_may_execute_a_runs_code_can_be_allowed_to():
    for name, command in list_commands().items():
        option = find_parameter(command, "--firmware")
        if name == "heal" or (option and isinstance(option.type, click.Path)):
            assert find_parameter(command, "--trust-code"), name


@pytest.mark.needs("micropython")
@pytest.mark.rest
def test_run_with_one_kind_of_outage_is_written_to_the_named_file(tmp_path, monkeypatch):
    write_inputs(tmp_path)
    run = str(make_run(tmp_path, "sensor.toml"))
    monkeypatch.chdir(tmp_path)
    Path("shared").mkdir()
    assert main(["bundle", run, "--out", "shared/run.tar.gz"]) == 0
    assert main(["export", run, "--format", "csv", "--out", "shared/run.csv"]) == 0
    assert sorted(path.name for path in Path("shared").iterdir()) == ["run.csv", "run.tar.gz"]
