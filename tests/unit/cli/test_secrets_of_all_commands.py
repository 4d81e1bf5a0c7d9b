"""Marked secrets are planted in a project, and looked for in all that any command makes of its run."""

import re
import stat
import tarfile
import tomllib
from pathlib import Path

import click
import pytest
import secret_marks
from all_commands import build_arguments, find_parameter, list_commands, make_run, write_inputs
from brownout.cli import main
from brownout.history.folder import load_history
from brownout.history.secret_forms import STAND_IN
from brownout.history.stand_ins import StandIns
from brownout.history.stored_program import read_stored_program
from brownout.measuring.comparing.run_setups import Setup, list_differences
from cli_runner import run_brownout, run_in_process
from served_pages import send_http_request, serve_runs

MARK = "MARKED"
ENDLESS = {"serve"}  # it sends only what is in the run's folder, which is searched


def find_marks(paths, scratch):
    return secret_marks.find_marks(paths, scratch, [MARK])


def add_tokens(project):
    """The program prints them, but gives them neither to its radio nor to a broker."""
    with (project / "secrets.py").open("a") as file:
        file.write(f"BOT_TOKEN = '{MARK}:0123456789'\nURL = 'mqtt://me:{MARK}-url@hub'\n")
    printing = f"print('GET /bot' + secrets.BOT_TOKEN, secrets.URL, 'mar'.upper() + '{MARK[3:]}-of-the-environment')\n"
    (project / "main.py").write_text((project / "main.py").read_text().replace("radio =", printing + "radio =", 1))


def list_calls(run):
    """Each command that takes a run, in each of its formats."""
    for name, command in list_commands().items():
        if name in ENDLESS or not any(parameter.name in ("run", "runs") for parameter in command.params):
            continue
        form = find_parameter(command, "--format")
        choices = form.type.choices if form and isinstance(form.type, click.Choice) else []
        yield build_arguments(name, run)
        yield from ([*build_arguments(name, run), "--format", choice] for choice in choices)
    yield ["bundle", str(run), "--all-files", "--out", "all.tar.gz"]


@pytest.mark.needs("micropython")
@pytest.mark.long
def test_no_command_passes_on_a_secret(tmp_path, monkeypatch, capsys):
    folder = tmp_path / "work"
    folder.mkdir()
    write_inputs(folder, password=f"{MARK}-wifi")
    for name in (".env", "deploy_key.pem"):
        (folder / "sensor" / name).write_text(f"{MARK}-{name}")
    add_tokens(folder / "sensor")
    monkeypatch.setenv("BROWNOUT_WIFI_PASSWORD", f"{MARK}-of-the-environment")
    run = make_run(folder, "sensor.toml")
    monkeypatch.chdir(folder)
    assert {Path(name).name for name in read_stored_program(run)} == {"main.py", "secrets.py", "greeting.txt"}
    assert stat.S_IMODE((run / "program.zip").stat().st_mode) == 0o600
    assert any(re.search(f"joining with {STAND_IN.pattern}", log.read_text()) for log in run.rglob("b1.log"))

    for arguments in list_calls(run):
        assert main(arguments) != 70, arguments
    written = [path for path in Path().rglob("*") if path.is_file() and path.parts[0] != "sensor"]
    assert Path("all.tar.gz") in written
    assert {".gz", ".csv", ".parquet", ".html"} <= {path.suffix for path in written}
    assert find_marks(written, tmp_path / "scratch") == []
    assert find_marks(Path("sensor").iterdir(), tmp_path / "scratch")
    assert MARK not in "".join(capsys.readouterr())


@pytest.mark.needs("micropython")
@pytest.mark.rest
def test_new_outage_shows_and_writes_no_secret(tmp_path):
    (tmp_path / "app").mkdir()
    loop = "while True:\n    print('alive at', URL)\n    time.sleep(1)\n"
    (tmp_path / "app" / "main.py").write_text(f"import time\nURL = 'mqtt://me:{MARK}-url@hub'\n{loop}")
    shown = run_brownout(
        "new", "outage", "--program", "app", "--board", "esp32", folder=tmp_path, code=0, stdin_text=""
    )
    assert "alive at" in shown.stdout + shown.stderr
    assert MARK not in shown.stdout + shown.stderr + (tmp_path / "outage.toml").read_text()


@pytest.mark.needs("micropython")
@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "works"), [("'greenhouse alive'", "^greenhouse alive"), ("'alive with', TOKEN", "^alive with .+")]
)
def test_new_outage_writes_a_pattern_that_the_program_matches(line, works, tmp_path):
    (tmp_path / "app").mkdir()
    secrets = f"PASSWORD, TOKEN = 'greenhouse', '{MARK}7x'\n"
    (tmp_path / "app/main.py").write_text(f"import time\n{secrets}while True:\n    print({line})\n    time.sleep(1)\n")
    run_brownout("new", "outage", "--program", "app", "--board", "esp32", folder=tmp_path, code=0, stdin_text="")
    assert tomllib.loads((tmp_path / "outage.toml").read_text())["under_test"]["works"] == {"line": works}


CRASHING_PROGRAM = """
import os, time
PASSWORD = "MARKED-wifi"
print("joining with", PASSWORD)
if "used" in os.listdir():
    raise ValueError("refused " + PASSWORD)
open("used", "w").close()
while True:
    print("sensor alive")
    time.sleep(1)
"""


@pytest.mark.needs("micropython")
@pytest.mark.long
@pytest.mark.parametrize("command", ["run --seed 1", "explore --seeds 1-2 --jobs 1", "sweep --seeds 1-2 --jobs 1"])
@pytest.mark.parametrize("condition", ['"used" in os.listdir()', "True"])
def test_crash_that_quotes_a_secret_is_masked_in_runs_and_searches(command, condition, tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/main.py").write_text(CRASHING_PROGRAM.replace('"used" in os.listdir()', condition))
    (tmp_path / "wordy.toml").write_text(WORDY_CAMPAIGN)
    result = run_brownout(*command.split(), "wordy.toml", "--rig", "sim", folder=tmp_path)
    assert result.returncode not in (0, 2, 70), result.stderr
    assert MARK not in result.stdout + result.stderr
    written = [path for path in tmp_path.rglob("*") if path.parent.name != "app"]
    assert find_marks(written, tmp_path / "scratch") == []


WORDY_PROGRAM = """
import time
PASSWORD = {word!r}
TOKEN = "MARKED-0123456789"
print("joining with", PASSWORD)
while True:
    print("sensor alive")
    print("heater shows", TOKEN)
    time.sleep(1)
"""
WORDY_CAMPAIGN = """
campaign = { name = "wordy", duration_s = 8, boards = 1 }
fault = [{ kind = "cut", at_s = 3, for_s = 1 }]

[under_test]
program = "app"
works = { line = "sensor alive" }
every_s = 2
promised = '^heater (?P<key>shows) (?P<value>.*)'
"""


@pytest.mark.needs("micropython")
@pytest.mark.rest
@pytest.mark.parametrize("word", ["sensor", "heater"])
def test_password_that_is_a_word_of_a_pattern_hides_no_line_from_it(word, tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main.py").write_text(WORDY_PROGRAM.format(word=word))
    (tmp_path / "wordy.toml").write_text(WORDY_CAMPAIGN)
    run_brownout("run", "wordy.toml", "--rig", "sim", "--seed", "1", folder=tmp_path)
    (run,) = (tmp_path / "runs").iterdir()
    events = load_history(run).events
    assert {"works", "promised"} <= {event.kind for event in events}
    assert word not in (run / "serial" / "b1.log").read_text() + repr([event.fields for event in events])
    assert find_marks((path for path in run.rglob("*") if path.is_file()), tmp_path / "scratch") == []


@pytest.mark.rest
def test_bundle_has_no_passwords_of_a_killed_run_and_follows_no_link(tmp_path, monkeypatch):
    write_inputs(tmp_path)
    run = make_run(tmp_path)
    monkeypatch.chdir(tmp_path)
    for name in ("lab", "resume"):
        (run / name).mkdir()
        (run / name / "passwords.json").write_text(MARK)
    Path("empty/key").write_text(MARK)
    (run / "notes.txt").symlink_to(tmp_path / "empty/key")
    (run / "more").symlink_to(tmp_path / "empty")
    assert main(["bundle", str(run), "--out", "run.tar.gz"]) == 0
    assert find_marks([Path("run.tar.gz")], tmp_path / "scratch") == []


@pytest.mark.needs("micropython")
@pytest.mark.long
def test_outputs_mask_what_an_earlier_release_has_kept(tmp_path, monkeypatch, capsys):
    write_inputs(tmp_path, password=f"{MARK}-wifi")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(StandIns, "add", lambda self, *_arguments: self)
        run = make_run(tmp_path, "sensor.toml")
    monkeypatch.chdir(tmp_path)
    files = [path for path in run.rglob("*") if path.is_file()]
    marked = find_marks(files, tmp_path / "scratch")
    assert {".log", ".parquet", ".py"} <= {Path(name).suffix for name in marked}

    assert main(["bundle", str(run), "--out", "run.tar.gz"]) == 0
    (bundle,) = Path().glob("*run.tar.gz")
    assert find_marks([bundle], tmp_path / "scratch") == []
    assert find_marks(files, tmp_path / "scratch") == marked, "the run itself stays as it is"
    with tarfile.open(bundle) as archive:
        archive.extractall("unpacked", **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    assert main(["check", *map(str, Path("unpacked").iterdir())]) == main(["check", str(run)]) == 0

    capsys.readouterr()
    for arguments in list_calls(run):
        if arguments[0] in ("export", "report") and "test" not in arguments:
            assert main(arguments) != 70, arguments
    outputs = [*(path for path in Path().iterdir() if path.is_file()), run / "report.html"]
    assert {".csv", ".parquet", ".json"} <= {path.suffix for path in outputs}
    assert find_marks(outputs, tmp_path / "scratch") == []
    assert MARK not in "".join(capsys.readouterr())


@pytest.fixture
def wordy_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("BROWNOUT_WIFI_PASSWORD", f"{MARK}-of-the-environment")
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main.py").write_text(WORDY_PROGRAM.format(word=f"{MARK}-wifi"))
    (tmp_path / "wordy.toml").write_text(WORDY_CAMPAIGN)
    return tmp_path


def set_secrets(*tokens):
    """Options that give a secret in each way: in a file, as itself, and as one that the rig or the project states."""
    files = ",".join(f"""{{"config.py"="TOKEN = '{MARK}-{token}'"}}""" for token in tokens)
    settings = f"files={files}", f"secrets=[{MARK}-named]", f"web_answer={MARK}-of-the-environment {MARK}-wifi"
    return [part for setting in settings for part in ("--set", f"under_test.{setting}")]


def assert_nothing_is_marked(folder, results):
    assert not any(MARK in result.stdout + result.stderr for result in results)
    assert find_marks([path for path in folder.rglob("*") if path.parent.name != "app"], folder / "scratch") == []


@pytest.mark.needs("micropython")
@pytest.mark.rest
def test_study_that_varies_a_secret_stores_none_and_keeps_its_cells_apart(wordy_folder):
    arguments = "sweep", "wordy.toml", "--rig", "sim", "--seeds", "1", "--jobs", "1", "--out", "study"
    swept = run_in_process(*arguments, *set_secrets("one", "two"), folder=wordy_folder)
    compared = run_in_process("compare", "study", folder=wordy_folder)
    assert re.search(r"\ndiffers .*under_test\.files\.config\.py", compared.stdout), compared.stderr
    assert_nothing_is_marked(wordy_folder, [swept, compared])


@pytest.mark.needs("micropython")
@pytest.mark.long
def test_secret_given_by_set_reaches_no_manifest_list_or_comparison(wordy_folder):
    arguments = "run", "wordy.toml", "--rig", "sim", "--seed", "1", "--out"
    results = [run_in_process(*arguments, name, *set_secrets(name), folder=wordy_folder) for name in ("one", "other")]
    results.append(run_in_process("compare", "one", "other", folder=wordy_folder))
    assert re.search(r"\ndiffers .*under_test\.files\.config\.py", results[-1].stdout)
    with serve_runs(wordy_folder / "one", state_dir=wordy_folder) as urls:
        listed = send_http_request(urls["runs"])[1]
    assert "under_test.secrets=" in listed and MARK not in listed
    assert_nothing_is_marked(wordy_folder, results)


def test_comparison_shows_no_text_that_an_earlier_release_has_kept():
    plans = [{"under_test": {"files": {"config.py": f"KEY = '{MARK}{size}'"}, "every_s": size}} for size in (1, 2)]
    (difference,) = list_differences([Setup({}, plan) for plan in plans])
    assert difference["detail"] == "under_test.files.config.py, under_test.every_s 1 against 2"
