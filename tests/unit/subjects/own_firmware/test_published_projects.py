"""What a board gets of a project that is laid out as on GitHub."""

from __future__ import annotations

import functools
import http.server
import json
import threading
import tracemalloc

import pytest
from brownout.errors import RigError, UsageError
from brownout.subjects.own_firmware.projects import library
from brownout.subjects.own_firmware.projects.hints import list_wifi_names
from brownout.subjects.own_firmware.projects.missing import explain_missing_part
from brownout.subjects.own_firmware.projects.project import load_project


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


@pytest.fixture
def checkout(tmp_path):
    files = {
        "micropython/umqtt.simple/umqtt/simple.py": "# simple",
        "micropython/umqtt.robust/umqtt/robust.py": "from . import simple",
        "micropython/net/ntptime/ntptime.py": "# time",
        "unix-ffi/ntptime.py": "# not for boards",
    }
    return str(write_files(tmp_path / "checkout", files))


def test_board_gets_the_folder_with_main_and_its_packages(tmp_path, checkout):
    files = {"src/main.py": "import app", "src/lib/app.py": "from umqtt import robust\nimport ntptime", ".git/x": ""}
    project = load_project(write_files(tmp_path / "app", files | {"README.md": ""}), checkout)
    assert {*project.files} == {"main.py", "lib/app.py", "lib/umqtt/robust.py", "lib/umqtt/simple.py", "lib/ntptime.py"}
    assert project.files["lib/ntptime.py"] == b"# time"


@pytest.mark.parametrize(("count", "size"), [(1, 200_000_000), (200, 500_000)])
def test_neighbours_that_do_not_fit_are_named_and_not_read(tmp_path, count, size):
    write_files(tmp_path, {"demo.py": "open('page.html')", "page.html": "hello"})
    for number in range(count):
        with (tmp_path / f"card{number}.img").open("wb") as file:
            file.truncate(size)
    tracemalloc.start()
    try:
        project = load_project(tmp_path / "demo.py")
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak_bytes < 10_000_000
    assert project.files["page.html"] == b"hello"
    assert "no room for card0.img" in project.left_out_note


def test_own_copy_of_a_package_wins_and_is_completed(tmp_path, checkout):
    folder = write_files(tmp_path / "app", {"demo.py": "import umqtt.robust", "umqtt/simple.py": "# mine"})
    files = load_project(folder / "demo.py", checkout).files
    assert (files["umqtt/simple.py"], files["umqtt/robust.py"]) == (b"# mine", b"from . import simple")
    assert files["main.py"] == files["demo.py"]


@pytest.mark.parametrize("example", ["keys_example.py", "keys.sample.py", "keys.py.dist", "example_keys.py"])
def test_settings_come_from_their_example(tmp_path, example):
    files = {
        "main.py": "import keys\nopen('site.json')",
        example: "A = 1",
        "site.example.json": "{}",
        "x_sample.py": "",
    }
    project = load_project(write_files(tmp_path, files))
    assert {*project.files} - {*files} == {"keys.py", "site.json"}
    assert example in project.notes[0]


@pytest.mark.parametrize(
    ("main", "settings"),
    [
        (
            "import config as c\nf(c.SSID, c.MQTT_PORT, c.PORT_TOPIC)",
            {"SSID": "ssid", "MQTT_PORT": 1883, "PORT_TOPIC": "port_topic"},
        ),
        ("from config import wifi as w, unused\nf(w['pw'])", {"wifi": {"pw": "pw"}, "unused": "unused"}),
        ("from config import *\nimport os\ndef f(a):\n    b = print(a, os, f, INTERVAL)", {"INTERVAL": 5}),
        ("import config", b""),
        ("import config\nconfig.load()", None),
        ("try:\n    from config import A\nexcept ImportError:\n    A = 1", None),
    ],
)
def test_unpublished_settings_are_made_up_but_code_is_not(tmp_path, main, settings):
    text = load_project(write_files(tmp_path, {"main.py": main})).files.get("config.py")
    assert (text and {*text.decode().splitlines()}) == (settings and {f"{k} = {v!r}" for k, v in settings.items()})


def test_example_inside_a_package_runs_beside_that_package(tmp_path):
    files = {"client/__init__.py": "", "client/demo.py": "import client", "client/main.py": ""}
    assert load_project(write_files(tmp_path, files) / "client/demo.py").modules == ["main.py", "client/__init__.py"]


def test_pictures_stay_off_a_flash_that_is_too_small(tmp_path):
    files = {"main.py": "open('page.html')", "page.html": "", "photo.jpg": "x" * 2_000_000}
    assert {*load_project(write_files(tmp_path, files)).files} == {"main.py", "page.html"}


@pytest.mark.parametrize("files", [{"a/main.py": "", "b/main.py": ""}, {"a.py": "", "b.py": ""}])
def test_unclear_start_names_the_choices(tmp_path, files):
    with pytest.raises(UsageError, match=r"name what to run, such as \S+/a\S* or \S+/b"):
        load_project(write_files(tmp_path, files))


@pytest.mark.parametrize(
    ("files", "board"),
    [
        ({"main.py": "led = Pin('LED')"}, "pico-w"),
        ({"main.py": "while wlan.status() != 3: pass"}, "pico-w"),
        ({"main.py": "", "README.md": "For the Pico W"}, "pico-w"),
        ({"main.py": "import esp", "README.md": "Also runs on a Pico"}, "esp32"),
        ({"main.py": "try: import esp\nexcept ImportError: pass", "README.md": "For the Pico W"}, "esp32"),
        ({"main.py": "import time; from esp32 import NVS", "README.md": "For the Pico W"}, "esp32"),
        ({"main.py": "if 1: import time as t, rp2"}, "pico-w"),
        ({"main.py": "x = 1  # to do: import esp", "README.md": "For the Pico W"}, "pico-w"),
        ({"main.py": "import any", "any.py": "if platform == 'rp2':\n    import rp2"}, "esp32"),
    ],
)
def test_board_is_guessed_from_the_project(tmp_path, files, board):
    assert load_project(write_files(tmp_path, files)).guess_board() == board


def test_mip_installs_the_pinned_version_once(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    listing = json.dumps({"hashes": [["ntptime.py", "ab12"]]})
    files = {f"package/py/ntptime/{library.VERSIONS['ntptime']}.json": listing, "file/ab/ab12": "# from the index"}
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=write_files(tmp_path / "index", files))
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        index = f"http://127.0.0.1:{server.server_port}"
        try:
            assert library.read_package("ntptime", index) == {"ntptime.py": b"# from the index"}
            with pytest.raises(RigError, match=r"could not get umqtt\.simple@.*--library"):
                library.read_package("umqtt.simple", index)
            write_files(tmp_path / "index" / "other", files | {"file/ab/ab12": "# from another"})
            assert library.read_package("ntptime", f"{index}/other") == {"ntptime.py": b"# from another"}
        finally:
            server.shutdown()
    assert library.read_package("ntptime", index) == {"ntptime.py": b"# from the index"}


def test_missing_package_stops_only_a_project_that_needs_it(tmp_path):
    optional = "try:\n    import logging\nexcept ImportError:\n    pass\n"
    assert "logging" in load_project(write_files(tmp_path, {"main.py": optional}), str(tmp_path)).notes[0]
    with pytest.raises(RigError, match="imports logging"):
        load_project(write_files(tmp_path, {"main.py": "import logging"}), str(tmp_path))


def test_name_of_the_file_tells_the_board_if_nothing_else_does(tmp_path):
    (tmp_path / "Pico W server.py").write_text("import network")
    assert load_project(tmp_path / "Pico W server.py").guess_board() == "pico-w"


def test_role_gets_the_modules_that_lie_beside_its_folder(tmp_path):
    files = {"a/main.py": "import link, machine", "b/main.py": "", "common/link.py": "import config"}
    write_files(tmp_path, files | {"config.py": "CHANNEL = 3", "machine.py": "", "deploy.py": ""})
    project = load_project(tmp_path / "a")
    assert (sorted(project.files), project.unfilled_files) == (["config.py", "link.py", "main.py"], [])


def test_role_gets_the_examples_beside_its_folder_with_usable_macs(tmp_path):
    files = {"a/main.py": "import keys\nopen('site.json')", "b/main.py": "", "package.json": ""}
    files["site.example.json"] = json.dumps(["XX:XX:XX:XX:XX:XX"] * 2)
    files["keys_sample.py"] = r"PEER = b'\xXX\xXX\xXX\xXX\xXX\xXX'"
    project = load_project(write_files(tmp_path, files) / "a")
    assert sorted(project.files) == ["keys.py", "main.py", "site.json"]
    assert json.loads(project.files["site.json"]) == ["02:00:00:00:00:01", "02:00:00:00:00:02"]
    assert project.files["keys.py"] == rb"PEER = b'\x02\x00\x00\x00\x00\x01'"


@pytest.mark.parametrize("start", ["import app", "exec(open('app.py').read())", "__import__('app')"])
def test_role_without_a_main_file_gets_shared_modules_too(tmp_path, start):
    write_files(tmp_path, {"a/boot.py": start, "a/app.py": "import link", "b/boot.py": "", "lib/link.py": ""})
    assert load_project(tmp_path / "a").modules == ["boot.py", "app.py", "link.py"]


@pytest.mark.parametrize("main", ["import src.keys\nsrc.keys.SSID", "from src import keys\nkeys.SSID"])
@pytest.mark.parametrize(("package", "settings"), [("", b"SSID = 'ssid'\n"), ("keys = load()", None)])
def test_settings_are_made_up_in_a_package_that_has_none(tmp_path, main, package, settings):
    write_files(tmp_path, {"main.py": main, "src/__init__.py": package})
    assert load_project(tmp_path).files.get("src/keys.py") == settings


def test_example_gets_a_name_for_its_network(tmp_path):
    write_files(tmp_path, {"main.py": "import keys", "keys_example.py": "WIFI_SSID = ''\nUSER = ''"})
    assert load_project(tmp_path).files["keys.py"] == b"WIFI_SSID = \"brownout\"\nUSER = ''"


def test_missing_module_that_lies_nearby_is_named(tmp_path):
    write_files(tmp_path, {"example/main.py": "from lib import web", "web.py": ""})
    advice = explain_missing_part(tmp_path / "example", "", ["ImportError: no module named 'lib'"])
    assert f"get {tmp_path}/web.py, and save it as {tmp_path}/example/lib/web.py" in advice


def test_role_that_is_left_out_is_named(tmp_path):
    files = {"server/main.py": "print('copy')", "server/boot.py": "", "server/example.py": "", "client/boot.py": ""}
    (note,) = load_project(write_files(tmp_path, files)).notes[1:]
    assert note.startswith(f"no board runs {tmp_path}/client;")


@pytest.mark.parametrize("main", ["import lib.ntptime", "from lib import ntptime", "from lib.ntptime import settime"])
def test_package_may_be_imported_with_its_folder(tmp_path, checkout, main):
    assert load_project(write_files(tmp_path / "app", {"main.py": main}), checkout).files["lib/ntptime.py"] == b"# time"


def test_file_that_is_only_called_example_stands_for_no_other(tmp_path):
    files = {"main.py": "open('example.html'), open('default.css')", "example.html": "", "default.css": ""}
    assert load_project(write_files(tmp_path, files)).files.keys() == files.keys()


@pytest.mark.parametrize(
    "setting",
    ["known_networks = {'shed': {'key': 'x'}}", "WIFI_NAME = b'shed'", "APS = [('shed', '')]", "ssid = 'shed'"],
)
def test_scan_finds_the_network_that_the_project_knows(tmp_path, setting):
    main = f"{setting}\nWIFI_KEY = 'x'\ngap = 'y'\nwlan.scan()"
    assert list_wifi_names(load_project(write_files(tmp_path, {"main.py": main}))) == ["shed"]


@pytest.mark.parametrize("place", ["", "common/"])
def test_role_gets_the_packages_beside_its_folder(tmp_path, place):
    files = {"a/main.py": "from tools import link\nimport machine", "b/main.py": "", "machine/__init__.py": ""}
    files |= {f"{place}tools/{name}.py": "" for name in ("__init__", "link", "unused")}
    project = load_project(write_files(tmp_path, files) / "a")
    assert sorted(project.files) == ["main.py", "tools/__init__.py", "tools/link.py"]


def test_missing_module_far_above_an_example_is_named(tmp_path):
    write_files(tmp_path, {"examples/remote/main.py": "import knob", "knob.py": ""})
    advice = explain_missing_part(tmp_path / "examples/remote", "", ["ImportError: no module named 'knob'"])
    assert f"get {tmp_path}/knob.py" in advice


@pytest.mark.parametrize(("modules", "board"), [("os,rp2", "pico-w"), ("a as b, esp32, c", "esp32"), ("os, resp", "")])
def test_board_is_known_from_any_module_of_an_import(tmp_path, modules, board):
    assert load_project(write_files(tmp_path, {"main.py": f"import {modules}"})).find_board() == board


@pytest.mark.parametrize("module", ["hub/hub.py", "hub/lib/hub.py", "common/hub.py"])
def test_folder_beside_a_role_does_not_hide_its_module(tmp_path, module):
    write_files(tmp_path, {"hub/main.py": "from hub import main", module: "", "node/main.py": ""})
    assert {name.removeprefix("lib/") for name in load_project(tmp_path / "hub").files} == {"main.py", "hub.py"}
