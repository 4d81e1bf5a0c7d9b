"""Marked secrets are planted in a project, and looked for in all that any command makes of its run."""

import gzip
import io
import random
import stat
import string
import tarfile
import zipfile
from pathlib import Path

import click
import duckdb
import pytest
from all_commands import build_arguments, find_parameter, list_commands, make_run, write_inputs
from brownout.cli import main
from brownout.history.folder import load_history
from brownout.history.password_search import find_passwords
from brownout.history.passwords import is_masked_copy, mask_line, mask_project_file, mask_while_recording
from brownout.history.stored_program import read_stored_program
from brownout.subjects.own_firmware.lab.console_pattern import ConsolePattern
from cli_runner import run_brownout

MARK = "MARKED"
ENDLESS = {"serve"}  # it sends only what is in the run's folder, which is searched


def unpack(name, data, scratch):
    """Yields the name and contents of this file, and of all that is packed in it."""
    yield name, data
    if name.endswith(".tar.gz"):
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            for member in archive:
                yield from unpack(f"{name}/{member.name}", archive.extractfile(member).read(), scratch)
    elif name.endswith(".gz"):
        yield name, gzip.decompress(data)
    elif name.endswith(".zip"):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            yield from ((f"{name}/{member}", archive.read(member)) for member in archive.namelist())
    elif name.endswith(".parquet"):
        scratch.write_bytes(data)
        yield name, repr(duckdb.read_parquet(str(scratch)).fetchall()).encode()


def find_marks(paths, scratch):
    files = (file for path in paths for file in unpack(str(path), path.read_bytes(), scratch))
    return [name for name, data in files if MARK.encode() in data]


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
    assert any("joining with ***********" in log.read_text() for log in run.rglob("b1.log"))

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


@pytest.mark.parametrize("pattern", [r"shows (?P<value>\w+)", r"-(?P<value>\d+)$"])
def test_pattern_takes_no_part_of_a_password(pattern):
    """A part would not be recognised, and so would be stored as it is."""
    with mask_while_recording({f"{MARK}-0123456789"}):
        assert ConsolePattern(pattern).search(mask_line(f"heater shows {MARK}-0123456789")) is None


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


@pytest.mark.parametrize("seed", range(20))
def test_masked_module_runs_and_counts_as_unchanged(seed):
    rng = random.Random(seed)
    password = "".join(rng.choices(string.ascii_letters + string.punctuation + " é", k=rng.randint(8, 30)))
    source = f"KEY = {password!r}\nAREA = 2 * 3\n".encode()
    masked = mask_project_file("secrets.py", source, [password])
    names = {}
    exec(masked, names)
    assert set(names["KEY"]) == {"*"}
    assert is_masked_copy(masked, source)
    assert not is_masked_copy(masked, source.replace(b"2 * 3", b"2 + 3"))


@pytest.mark.needs("micropython")
@pytest.mark.long
def test_outputs_mask_what_an_earlier_release_has_kept(tmp_path, monkeypatch, capsys):
    write_inputs(tmp_path, password=f"{MARK}-wifi")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("brownout.history.passwords._list_spellings", lambda _passwords: [])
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


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("secrets.py", "TOKEN = {!r}"),
        ("secrets.py", "secrets = {{'ssid': 'attic-net', 'aio_key': {!r}}}"),
        ("lib/config.py", "WIFI_PASS: str = const({!r})\nKEY = 'temperature'\nPASSWORD_FILE = 'wifi.txt'"),
        ("main.py", "config['wifi_pw'] = {!r}\ntoken = 'NUMBER'\ncompass = 'north-east'\npassword = entered"),
        ("main.py", "radio.connect('attic-net', {!r})\nlink.connect(('broker', 1883))"),
        ("main.py", "MQTTClient('sensor', user='someone', password=b{!r})"),
        ("config.json", '{{"apiKey": "{}", "key": "counter", "password": "password"}}'),
        (".env", "SSID=attic-net\r\nexport API_TOKEN={}\r\n"),
        (".env", "DATABASE_URL=postgres://me:{}@localhost/x\nHOME_URL=http://hub:8123/a@b"),
        ("main.py", "URL = 'mqtt://:{}@hub'\nOTHER = f'mqtt://{{user}}:{{entered}}@hub'"),
        ("main.py", "URL = 'mqtt://me:{}@hub'\nTRIAL = 'mqtt://sensor:sensor@hub'"),
        ("device.key", "-----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----"),
    ],
)
def test_passwords_are_found_and_ordinary_settings_are_not(name, text):
    password = "".join(random.Random(text).choices(string.ascii_letters, k=10))
    contents = text.format(password).encode()
    assert find_passwords({name: contents}) == {password}
    assert mask_project_file(name, contents, {password}) == contents.replace(password.encode(), b"*" * 10)
