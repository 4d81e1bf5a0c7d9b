"""One campaign file takes an application with umqtt from the simulator to the mock bench."""

import json
import re
import shlex
import shutil
import tarfile
from pathlib import Path

import pytest
from brownout.labs.components.flash_image import Geometry, read_files
from cli_runner import run_brownout, run_brownout_json
from manual_examples import code_blocks
from namespace_bench import NamespaceBench

pytestmark = [pytest.mark.system, pytest.mark.long]
TESTS = Path(__file__).parents[1]
APPLICATIONS = TESTS / "support" / "applications"
BOARDS = ["b1", "b2", "b3", "b4", "b5"]
STORES, FORGETS = "json.dump(values, file)", "json.dump({}, file)"
WIFI_PASSWORD = 'Tr"ick\\y {host} 42'
RIG = ("--rig", "bench/rig.toml")


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def write_shop(folder):
    shutil.copytree(APPLICATIONS / "shop", folder / "shop")
    shutil.copy(APPLICATIONS / "umqtt_broker.py", folder / "shop" / "broker.py")
    shutil.copy(APPLICATIONS / "umqtt_shop.toml", folder / "shop.toml")
    shutil.copytree(TESTS / "system" / "devices" / "mqtt_libraries", folder / "library")


def read_board(bench, board):
    return read_files(next(bench.folder.rglob(f"{board}.bin")), Geometry())


@pytest.mark.minutes
@pytest.mark.timeout(1800)
def test_loss_of_data_is_found_in_the_simulator_confirmed_on_the_bench_and_mended(tmp_path):
    def brownout(*words, code=0):
        return run_brownout(*words, code=code, folder=tmp_path)

    def run_on_bench(code):
        brownout(
            "run", "shop.toml", *RIG, "--seed", "1", "--no-search", "--set", "workload.further_round=false", code=code
        )
        return max((tmp_path / "runs").glob("*Z-shop-1"))

    write_shop(tmp_path)
    edit(tmp_path / "shop" / "main.py", STORES, FORGETS)
    brownout(
        "run",
        "shop.toml",
        "--rig",
        "sim",
        "--seed",
        "1",
        "--no-search",
        "--set",
        "workload.further_round=false",
        code=1,
    )
    (simulated,) = (tmp_path / "runs").glob("*Z-shop-1")

    with NamespaceBench(tmp_path / "bench", {"east": BOARDS}) as bench:
        with (bench.folder / "rig.toml").open("a") as rig_file:
            rig_file.write(f'[wifi]\nssid = "attic"\npassword = {json.dumps(WIFI_PASSWORD)}\n')
        brownout("flash", "--campaign", "shop.toml", *RIG)
        assert json.loads(read_board(bench, "b3")["settings.json"])["wifi_password"] == WIFI_PASSWORD

        shrunk = run_brownout_json(tmp_path, "shrink", str(simulated), *RIG, "--verify", "3")
        assert shrunk["verified"]["violated"] == 3, shrunk
        failed = run_on_bench(code=1)

        edit(tmp_path / "shop" / "main.py", FORGETS, STORES)
        passed = run_on_bench(code=0)
        assert json.loads((passed / "manifest.json").read_text())["program_on_boards"] == dict.fromkeys(
            BOARDS, "updated"
        )
        brownout("run", "minimal.toml", *RIG, "--seed", "1", "--no-search", "--set", "campaign.repeat=1")
        assert "other main.py" in " ".join(brownout("compare", str(failed), str(passed), code=None).stdout.split())

        brownout("flash", "--give-back", *RIG)
        assert all(name.startswith("brownout_after/") for board in BOARDS for name in read_board(bench, board))

    # The shop prints its settings at each boot.
    brownout("bundle", str(passed), "--out", "passed.tar.gz")
    with tarfile.open(tmp_path / "passed.tar.gz") as bundle:
        stored = [bundle.extractfile(member).read() for member in bundle if member.isfile()]
    stored += [path.read_bytes() for path in (tmp_path / "runs").rglob("*") if path.is_file()]
    secrets = [
        "ick\\\\y {host} 42",
        "y {host} 42",
        *json.loads((bench.folder / "secrets/passwords.json").read_text()).values(),
    ]
    assert any(b"wifi_password" in data for data in stored)
    assert not [secret for secret in secrets for data in stored if secret.encode() in data]


def test_project_without_tls_is_told_which_key_to_change(tmp_path):
    (tmp_path / "shop.toml").write_text((APPLICATIONS / "shop.toml").read_text())
    shutil.copytree(APPLICATIONS / "shop", tmp_path / "shop")
    with NamespaceBench(tmp_path / "bench", {"east": BOARDS[:3]}) as bench:
        refusal = run_brownout("flash", "--campaign", "shop.toml", *RIG, code=2, folder=tmp_path).stderr
        assert "b1, b2, b3. Set tls = false" in refusal
        assert not read_board(bench, "b1")


@pytest.mark.timeout(600)
def test_tutorial_for_devices_ends_on_the_bench(tmp_path):
    page = TESTS.parent / "docs" / "tutorials" / "your-firmware.md"
    ((_tag, source),), texts = code_blocks(page, "python"), [text for _tag, text in code_blocks(page, "text")]
    (tmp_path / "sensor").mkdir()
    (tmp_path / "sensor" / "main.py").write_text(
        re.sub(r"(?m)^ *link = socket.socket\(\)\n", rf"\g<0>{texts[2]}", source)
    )
    create, _run, on_bench = (block for _tag, block in code_blocks(page, "sh"))
    run_brownout(*create.split()[1:], code=0, folder=tmp_path, stdin_text="")
    with NamespaceBench(tmp_path, {"east": BOARDS[:2]}):
        assert "made-up settings" in run_brownout("flash", "--campaign", "outage.toml", code=4, folder=tmp_path).stderr
        with (tmp_path / "outage.toml").open("a") as campaign:
            campaign.write(texts[-1])
        for command in on_bench.splitlines():
            print(run_brownout(*shlex.split(command)[1:], code=0, folder=tmp_path).stdout)
