"""What a real board gets of a project and its campaign, and what it does without."""

import ast
import json
import tomllib
from random import Random

import pytest
from bench_files import FULL_BENCH_RIG
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import read_rig
from brownout.errors import UsageError
from brownout.subjects.own_firmware.lab import require_rig_support
from brownout.subjects.own_firmware.projects.connection import CA_FILE, Connection, fill_files
from brownout.subjects.own_firmware.projects.for_real_boards import RealProject
from brownout.subjects.own_firmware.projects.project import load_project
from cli_runner import run_brownout

RIG = FULL_BENCH_RIG + '[faults]\nisolate = "injected"\n'
HEAD = 'campaign = { name = "pump", duration_s = 20, boards = 1 }\n'
TABLE = '[under_test]\nprogram = "."\nworks = { line = "^pump" }\n'
MAIN = "import time, secrets\nwhile True:\n    print('pump', secrets.BROKER)\n    time.sleep(1)\n"


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def load(folder, files, campaign=HEAD + TABLE):
    write(folder, {"rig.toml": RIG, "pump.toml": campaign, **files})
    return load_campaign(str(folder / "pump.toml")), read_rig(folder / "rig.toml")


def load_real(folder, files):
    campaign, rig = load(folder, files)
    return RealProject(campaign.under_test.program, campaign.under_test, rig)


@pytest.mark.parametrize("seed", range(5))
def test_any_password_reads_back_from_each_kind_of_file(seed):
    password = "".join(Random(seed).choices(['"', "'", "\\", "{host}", "é", "a", " ", "\\n"], k=12))
    templates = {
        "a.json": '["{wifi_password}", {tls}, "{other}"]',
        "b.py": """["{wifi_password}", {tls}, '{wifi_password}']""",
        "c.toml": 'a = "{wifi_password}"',
        "d.txt": "{wifi_password}",
    }
    files = fill_files(templates, Connection("b1", 1, "broker", 1883, wifi_password=password, tls=True))
    assert json.loads(files["a.json"]) == [password, True, "{other}"]
    assert ast.literal_eval(files["b.py"].decode()) == [password, True, password]
    assert tomllib.loads(files["c.toml"].decode()) == {"a": password}
    assert files["d.txt"].decode() == password and CA_FILE not in files


def test_certificate_comes_if_a_file_asks_for_it():
    files = fill_files({"ca.txt": "{ca_file}"}, Connection("b1", 1, "broker", 1883, authority=b"DER"))
    assert files[files["ca.txt"].decode()] == b"DER"


@pytest.mark.parametrize("source", ["nothing", "an example", "a run's copy"])
def test_made_up_settings_are_never_among_the_files(tmp_path, source):
    write(tmp_path, {"main.py": MAIN})
    made_up = load_project(tmp_path).files["secrets.py"].decode()
    files = {
        "nothing": {},
        "an example": {"secrets.example.py": "BROKER = ''"},
        "a run's copy": {"secrets.py": made_up},
    }
    project = load_real(tmp_path, files[source])
    assert "secrets.py" not in project.for_board({}).files and project.for_board({}).lacking == ["secrets.py"]
    assert project.for_board({"/secrets.py": b"BROKER = 1"}).lacking == []


def test_keys_of_the_rig_stay_off_a_board_whose_project_shares_their_folder(tmp_path):
    rig = load(tmp_path, {"main.py": "pass", "page.html": "", "rig.ledger.json": "{}", "brownout_project.json": ""})[1]
    ca = rig.place.broker.ca
    write(tmp_path, dict.fromkeys([ca, ca.replace(".pem", ".key"), rig.place.broker.passwords], "secret"))
    write(tmp_path, {spec.key: "secret" for spec in rig.gateways.values() if spec.key})
    assert sorted(load_real(tmp_path, {}).files) == ["main.py", "page.html"]


def test_large_project_keeps_its_data_but_not_its_pictures(tmp_path):
    files = {"main.py": "open('logo.png')", **dict.fromkeys(("logo.png", "photo.png", "0.wav"), "x" * 1_100_000)}
    assert sorted(load_real(tmp_path, files).files) == ["0.wav", "logo.png", "main.py"]


def test_code_that_is_run_by_its_name_is_not_the_applications_data(tmp_path):
    main = "exec(open('app.py').read())\nopen('/wifi.py', 'w')"
    project = load_real(tmp_path, {"main.py": main, "app.py": "", "wifi.py": ""}).for_board({})
    assert (project.may_write("app.py"), project.may_write("wifi.py")) == (False, True)


@pytest.mark.parametrize(
    ("call", "template", "expected"),
    [("MQTTClient()", "{port}", False), ("MQTTClient(ssl=True)", "", True), ("MQTTClient(**all)", "{tls}", True)],
)
def test_tls_of_a_library_counts_only_if_it_is_asked_for(tmp_path, call, template, expected):
    files = {"main.py": f"from client import MQTTClient\n{call}", "client.py": "class MQTTClient:\n    ssl = None"}
    assert load_real(tmp_path, files).can_speak_tls({"a.json": template}) == expected


def test_pins_and_expressions_are_refused_with_their_substitutes_or_left_out(tmp_path):
    keys = (
        'observe = { valve = { pin = 4 }, level = { line = "^level (?P<value>.+)" } }\n'
        'state = { expression = "mode" }\ninputs = [{ at_s = 1, pin = 0 }, { at_s = 2, text = "go" }]\n'
    )
    rule = "def always(boards):\n    return all(board['%s'] for board in boards.values())\n"
    text = f'{HEAD}checks = {{ file = "rules.py" }}\n{TABLE}{keys}'
    campaign, rig = load(tmp_path, {"main.py": "pass", "rules.py": rule % "valve"}, text)
    with pytest.raises(UsageError) as refusal:
        require_rig_support(plan(campaign, rig, 1), rig, trust_switches=True)
    for advice in ("line = '^valve (?P<value>.+)'", '"{board}/state"', 'text = "press 0"', "skip_virtual=true"):
        assert advice in str(refusal.value)

    for name, checker in (("valve", None), ("level", "rules.py")):
        campaign, rig = load(tmp_path, {"rules.py": rule % name}, f"{text}skip_virtual = true\n")
        fitted, (note,) = fit_campaign_to_rig(campaign, rig)
        require_rig_support(plan(fitted, rig, 1), rig, trust_switches=True)
        assert (fitted.checker, [*fitted.under_test.observe], len(fitted.under_test.inputs)) == (checker, ["level"], 1)
        assert "observe.valve" in note and ("rules.py" in note) == (checker is None)


def test_kinds_of_outage_that_need_the_simulator_are_left_out_whole(tmp_path):
    faults = """fault = [
        { kind = "isolate", select = "all", at_s = 1, for_s = 2 },
        { kind = "isolate", select = "all", at_s = 5, for_s = 9, way = "no internet" },
        { kind = "isolate", select = "all", at_s = 6, for_s = 1 },
    ]\n"""
    campaign, rig = load(tmp_path, {"main.py": "pass"}, f"{faults}{HEAD}{TABLE}by_kind = true\n")
    fitted, notes = fit_campaign_to_rig(campaign, rig)
    assert [fault.at_s for fault in fitted.faults] == [1] and len(fitted.left_out) == len(notes) == 1


@pytest.mark.rest
def test_compare_names_the_files_that_differ(tmp_path):
    write(tmp_path, {"pump.toml": HEAD + TABLE.replace('"."', '"pump"'), "pump/main.py": MAIN})
    for number in (1, 2):
        write(tmp_path, {"pump/secrets.py": f"BROKER = {number}\nPASSWORD = 'very-secret-{number}'"})
        run_brownout("run", "pump.toml", "--rig", "sim", "--seed", "1", "--out", f"runs{number}", folder=tmp_path)
    first, second = (str(next((tmp_path / name).glob("*Z-pump-1"))) for name in ("runs1", "runs2"))
    result = run_brownout("compare", first, second, folder=tmp_path)
    assert "other secrets.py" in result.stdout + result.stderr
