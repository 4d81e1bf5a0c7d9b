"""A seed draws a program and its secrets. They change no verdict, and are in no file that Brownout writes."""

import json
import random
import re
import shutil
import string
import tarfile
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path

import pytest
from brownout import Lab
from brownout.history.stand_ins import StandIns
from cli_runner import run_in_process
from secret_marks import find_marks

pytestmark = [pytest.mark.needs("micropython"), pytest.mark.rest]

PROGRAM = """\
import binascii, json, time
import settings

{definitions}
def show(secret):
    {printing}
    print("Basic", binascii.b2a_base64(("admin:" + secret).encode()), binascii.hexlify(secret.encode()))
    print("login?as=" + "".join("%%%02X" % byte for byte in secret.encode()))

print("started")
try:
    kept = json.load(open("kept.json"))
except OSError:
    kept = [OLD, 1000]
show(OLD)
show(NEW)
print("found wifi", kept[0])
print("found count", kept[1])
time.sleep(0.5)
with open("kept.json", "w") as file:
    json.dump([{stored}, kept[1] + 1], file)
print("promised wifi", NEW)
print("promised count", kept[1] + 1)
while True:
    print("greenhouse alive on home/b1/state")
    time.sleep(1)
"""
CAMPAIGN = """\
campaign = {{ name = "drawn", duration_s = 5, boards = 1 }}
fault = [{{ kind = "cycle", at_s = 2.5 }}]
checks = {{ file = "lines.py" }}

[under_test]
program = "app"
files = {{ "settings.py" = {settings} }}
works = {{ line = "^greenhouse alive" }}
every_s = 1
by_kind = {by_kind}
"""
CHECK = """\
def check(run):
    assert any("greenhouse alive on home/b1/state" in str(line) for line in run.lines("b1")), "no greeting"
"""
# Each gives `variable` its value, by way of a setting that is called `name`.
DEFINITIONS = (
    "{name} = {value!r}\n{variable} = {name}",
    "_, {name} = 'attic', {value!r}\n{variable} = {name}",
    "{name}: str = (\n    {value!r}\n)\n{variable} = {name}  # it was {value}",
    "{variable} = {{{name!r}: {value!r}}}[{name!r}]",
    "{variable} = dict({name}={value!r})[{name!r}]",
    "def read({name}={value!r}):\n    return {name}\n{variable} = read()",
    "{variable} = {{}}.get({name!r}, {value!r})",
    "{name} = None or {value!r}\n{variable} = {name}\nHOME = 'http://hub/?user=a&x=' + {value!r} + '&y'",
)
PRINTINGS = (
    "print('connecting...' + secret)",
    "print('\\x1b[32m' + secret + '\\x1b[0m')",
    "print(('home\\n' + secret).encode())",
    "print('id' + secret + '7', [secret])",
    "print(json.dumps({'login': secret}))",
)
# The program also prints or stores these for other reasons, or Brownout has them among its own words.
WORDS = ("greenhouse", "alive", "found", "promised", "started", "wifi", "home/b1/state", "1001", "cycle", "valid")
HARMLESS_NAMES = ("OLD_GREETING", "api_label")  # as long as the others, so that a board reads them in the same time


@dataclass
class Drawn:
    is_forgetful: bool
    secrets: list[str]
    marks: list[str]  # for each secret that is no word, the part that looks the same however it is escaped
    files: dict[str, str]

    def write(self, folder):
        for name, text in self.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text, encoding="utf-8")
        return folder


def draw_program(seed, names=("OLD_PASSWORD", "api_token")):
    rng = random.Random(seed)
    length, is_forgetful = rng.choice([6, 10, 70]), seed % 2 == 1
    alphabet = rng.choice([string.ascii_lowercase, string.ascii_letters + string.digits])
    marks = ["q" + "".join(rng.choices(alphabet, k=length - 1)) for _ in names]
    secrets = [mark + rng.choice(["", "", "!", '"x', "\\'é", " <&>"]) for mark in marks]
    for index, word in enumerate(rng.sample(WORDS, 2)):
        if rng.random() < 0.4:
            secrets[index], marks[index] = word, ""
    old, new = (
        rng.choice(DEFINITIONS).format(variable=variable, name=name, value=secret)
        for variable, name, secret in zip(("OLD", "NEW"), names, secrets, strict=True)
    )
    settings, definitions = rng.choice([("", f"{old}\n{new}"), (old, f"OLD = settings.OLD\n{new}")])

    # A number that the campaign names, a code in quotes, and a generated word among others.
    door, pin = rng.randrange(10**7, 10**8), rng.randrange(10**7, 10**8)
    word = "".join(rng.choice(string.digits) + rng.choice(string.ascii_letters) for _ in range(9))
    word = word if names != HARMLESS_NAMES else "x" * len(word)
    door_name, pin_name = ("DOOR", "SIM_PIN") if names != HARMLESS_NAMES else ("WALL", "SIM_TIN")
    definitions += f"\n{door_name} = {door}\n{pin_name} = '{pin}'\n"
    definitions += f"print({door_name}, int({pin_name}), 'Token {word} ok')"
    marks = [*filter(None, marks), str(door), str(pin), word]
    marks += [form for mark in marks[:-3] for form in list_encoded_marks(mark)]

    stored = "OLD" if is_forgetful else "NEW"
    files = {
        "app/main.py": PROGRAM.format(definitions=definitions, printing=rng.choice(PRINTINGS), stored=stored),
        "app/settings.py": "",
        "drawn.toml": CAMPAIGN.format(settings=json.dumps(settings), by_kind=json.dumps(rng.random() < 0.25))
        + 'secrets = ["DOOR"]\n',
        "lines.py": CHECK,
    }
    return Drawn(is_forgetful, secrets, marks, files)


def list_encoded_marks(mark):
    """What the program prints for the first six characters of a secret. `admin:` fills two groups of Base64."""
    data = mark[:6].encode()
    return [b64encode(data).decode(), data.hex(), "%" + data.hex("%").upper()]


def run_campaign(folder, campaign="drawn.toml"):
    result = run_in_process("run", campaign, "--rig", "sim", "--seed", "1", "--json", folder=folder)
    assert result.returncode in (0, 1), result.stdout + result.stderr
    return json.loads(result.stdout)


def check_run(run):
    return json.loads(run_in_process("check", str(run), "--json", "--trust-code", folder=run.parent).stdout)


def list_results(verdict, stand_ins):
    """Each check's result and findings, with the secrets put back. A stand-in needs other quotes and no escapes."""
    return [
        (check["name"], check["verdict"], re.sub(r"""["'\\]""", "", str(check.get("findings"))))
        for check in stand_ins.restore(verdict)["checks"]
    ]


def unpack_bundle(archive_path, folder):
    with tarfile.open(archive_path) as archive:
        for member in archive:
            (folder / member.name).parent.mkdir(parents=True, exist_ok=True)
            (folder / member.name).write_bytes(archive.extractfile(member).read())
    return next(folder.iterdir())


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(40))
def test_secrets_change_no_verdict_and_are_stored_nowhere(seed, tmp_path, monkeypatch):
    drawn = draw_program(seed)
    harmless = run_campaign(draw_program(seed, HARMLESS_NAMES).write(tmp_path / "harmless"))
    folder = drawn.write(tmp_path / "secret")
    verdict = run_campaign(folder)
    (run,) = (folder / "runs").iterdir()
    assert verdict["verdict"] == ("invalid" if drawn.is_forgetful else "valid")
    stand_ins = StandIns.read(run)
    assert set(drawn.secrets) <= stand_ins.places.keys()
    harmless_results = list_results(harmless, StandIns.read(next((tmp_path / "harmless/runs").iterdir())))
    assert list_results(verdict, stand_ins) == harmless_results
    assert check_run(run) == verdict

    (shared := folder / "shared").mkdir()
    shown = [json.dumps(verdict), run_in_process("report", str(run), "--format", "junit", folder=shared).stdout]
    assert run_in_process("export", str(run), "--format", "csv", folder=shared).returncode == 0
    assert run_in_process("bundle", str(run), "--out", "run.tar.gz", folder=shared).returncode == 0
    assert find_marks([*run.rglob("*"), *shared.iterdir()], tmp_path / "scratch", drawn.marks) == []
    assert not any(mark in text for mark in drawn.marks for text in shown)

    # Another computer has neither the project nor the key. Stand-ins alone are enough for these checks.
    shutil.rmtree(folder / "app")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    assert StandIns.read(run).is_locked
    assert list_results(check_run(run), stand_ins) == harmless_results


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 24, 2))
def test_failure_is_shrunk_with_and_without_its_secrets(seed, tmp_path):
    drawn = draw_program(seed)
    here = drawn.write(tmp_path / "here")
    run_campaign(here)
    (run,) = (here / "runs").iterdir()
    before = set(here.rglob("*"))
    results = [
        run_in_process("shrink", str(run), "--trust-code", folder=here),
        run_in_process("export", str(run), "--format", "test", "--trust-code", folder=here),
        run_in_process("bundle", str(run), "--out", "run.tar.gz", folder=here),
    ]
    assert [result.returncode for result in results] == [1, 0, 0], [result.stderr for result in results]
    assert "has changed" not in results[0].stderr
    assert find_marks(set(here.rglob("*")) - before, tmp_path / "scratch", drawn.marks) == []
    assert not any(mark in result.stdout + result.stderr for mark in drawn.marks for result in results)

    # The campaigns that Brownout has written test the real project, so they notice the fix.
    campaigns = ["minimal.toml", *map(str, run.rglob("campaign.toml"))]
    assert {run_campaign(here, campaign)["first"]["check"] for campaign in campaigns} == {"remembers"}
    main = here / "app/main.py"
    main.write_text(main.read_text(encoding="utf-8").replace("dump([OLD", "dump([NEW"), encoding="utf-8")
    assert run_campaign(here, campaigns[1])["verdict"] == "valid"

    copy = unpack_bundle(here / "run.tar.gz", tmp_path / "there")
    shutil.rmtree(here)
    assert check_run(copy)["first"]["check"] == "remembers"
    assert run_in_process("shrink", str(copy), "--trust-code", folder=copy.parent).returncode == 1
    assert run_campaign(copy.parent, "minimal.toml")["first"]["check"] == "remembers"


def test_check_that_looks_into_a_secret_keeps_its_verdict_elsewhere(tmp_path):
    drawn = draw_program(0)
    drawn.files["app/main.py"] = "PASSWORD = 'greenhouse'\n" + drawn.files["app/main.py"]
    drawn.files["lines.py"] = CHECK.replace("greenhouse alive", "house alive")
    assert run_campaign(drawn.write(tmp_path))["verdict"] == "valid"
    run_in_process("bundle", "--out", "run.tar.gz", folder=tmp_path)
    verdict = check_run(unpack_bundle(tmp_path / "run.tar.gz", tmp_path / "there"))
    assert verdict["verdict"] == "valid" and "this is the stored verdict" in verdict["notes"][-1]


def test_lab_expects_what_the_board_has_printed_and_quotes_no_secret(tmp_path):
    drawn = draw_program(0)
    definitions = "OLD = PASSWORD = 'greenhouse'\nNEW = TOKEN = 'tulip-crocus'"
    drawn.files["app/main.py"] = PROGRAM.format(definitions=definitions, printing="print(secret)", stored="NEW")
    drawn.files["drawn.toml"] = CAMPAIGN.format(settings='""', by_kind="false").replace("fault = ", "# ")
    with Lab(str(drawn.write(tmp_path) / "drawn.toml"), out=tmp_path / "runs") as lab:
        assert lab["b1"].expect(r"promised wifi (\w+)-")[1] == "tulip"
        lab["b1"].expect("greenhouse alive")
        with pytest.raises(TimeoutError) as caught:
            lab["b1"].expect("never", timeout_s=0.1)
    last_lines = caught.value.__notes__[0].partition("last lines")[2]
    assert "alive on" in last_lines and "greenhouse" not in last_lines and "tulip" not in last_lines
    assert find_marks((tmp_path / "runs").rglob("*"), tmp_path / "scratch", ["tulip", "greenhouse"]) == []


def test_bundle_says_what_it_gives_away_and_can_withhold_the_project(tmp_path):
    drawn = draw_program(0)
    drawn.files["drawn.toml"] = CAMPAIGN.format(settings="\"CITY = 'Rapperswil'\"", by_kind="false")
    drawn.files["drawn.toml"] += 'secrets = ["DOOR", "on the mat"]\n'
    definitions = "OLD = NEW = DOOR = 'sesame'  # on the mat\nAES_KEY = '00112233445566778899aabbccddeeff'\n"
    drawn.files["app/main.py"] = PROGRAM.format(definitions=definitions, printing="print(secret)", stored="NEW")
    run_campaign(drawn.write(tmp_path))
    whole, bare, scratch = tmp_path / "whole.tar.gz", tmp_path / "bare.tar.gz", tmp_path / "scratch"

    said = run_in_process("bundle", "--out", whole.name, folder=tmp_path).stderr
    assert "your project: main.py, settings.py\n3 secrets replaced" in said
    assert find_marks([whole], scratch, ["sesame", "on the mat", "00112233"]) == []
    assert {Path(name).name for name in find_marks([whole], scratch, ["Rapperswil"])} >= {"plan.json", "campaign.toml"}

    said = run_in_process("bundle", "--no-project", "--out", bare.name, folder=tmp_path).stderr
    assert "your project" not in said
    assert find_marks([bare], scratch, ["Rapperswil", "import json"]) == []
    assert check_run(unpack_bundle(bare, tmp_path / "there"))["verdict"] == "valid"


def test_run_is_refused_if_a_named_secret_cannot_be_masked(tmp_path):
    drawn = draw_program(0)
    drawn.files["app/main.py"] += "DOOR = 123\n"
    result = run_in_process("run", "drawn.toml", "--rig", "sim", folder=drawn.write(tmp_path))
    assert result.returncode == 2 and "secrets: DOOR has a value of fewer than 4 characters" in result.stderr
    assert not list(tmp_path.glob("runs/*"))
