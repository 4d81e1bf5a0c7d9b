"""`new outage --program` says what it saw, and ordinary kinds of device get a verdict."""

from __future__ import annotations

import io
import json

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.under_test import UnderTest
from brownout.config.rig.file import load_rig
from brownout.config.rig.health_checks import RUNNING_SIGN
from brownout.subjects.own_firmware.wizard.surveyor import survey_project
from cli_runner import run_brownout_json, run_in_process
from program_boards import run_program

pytestmark = pytest.mark.rest

LOG_IN = r"""
import machine, network, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
while not wlan.isconnected():
    time.sleep(0.1)
link = socket.socket()
link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
link.write(b"\x10\x0d\0\4MQTT\4\2\0\0\0\1a")
link.read(4)
"""
BOOT_COUNTER = "with open('boots', 'a') as file: file.write('.')"
SWITCH = r"""
link.write(b"\x82\x08\0\1\0\3set\0")
link.read(5)
while link.read(link.read(2)[1]):
    link.write(b"\x30\x09\0\5stateon")
"""
SLEEPER = r"""
link.write(b"\x30\x06\0\3lux7\xe0\0")
link.close()
machine.deepsleep(300)
"""
SLEEPER_CAMPAIGN = """
campaign = { name = "sleeper", duration_s = 6, boards = 1 }
under_test = { program = "app", works = { topic = "lux" }, every_s = 3, writes_within_s = 2 }
fault = [{ kind = "cut_mid_write", select = "all", at_s = 1, for_s = 0.5 }]
"""


def write_program(folder, source):
    (folder / "app").mkdir()
    (folder / "app" / "main.py").write_text(source)


def accept_defaults(folder, monkeypatch, source, *options):
    write_program(folder, source)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    return run_in_process("new", "outage", "--program", "app", *options, folder=folder)


@pytest.mark.parametrize(
    ("source", "quote"),
    [
        ("import esp\nesp.x", "line 2, in <module>\n  AttributeError"),
        ("import time\nwhile True:\n    print('connection lost')\n    time.sleep(0.2)", "b1: connection lost"),
    ],
    ids=["dies", "repeats an error"],
)
def test_failing_program_is_quoted_and_gets_no_campaign(tmp_path, monkeypatch, source, quote):
    result = accept_defaults(tmp_path, monkeypatch, source, "--listen", "6")
    assert result.returncode == 4
    assert quote in result.stderr
    assert not (tmp_path / "outage.toml").exists()


def test_switch_is_judged_by_its_answers(tmp_path, monkeypatch):
    result = accept_defaults(tmp_path, monkeypatch, BOOT_COUNTER + LOG_IN + SWITCH)
    assert result.returncode == 0, result.stderr
    campaign = load_campaign(str(tmp_path / "outage.toml"))
    assert (campaign.under_test.works, campaign.under_test.ask.topic) == (("topic", "state"), "set")
    assert sum(fault.kind == "cut_mid_write" for fault in campaign.faults) <= 1, "each would wait in vain"


def test_sensor_that_sleeps_and_never_prints_or_writes_is_valid(tmp_path):
    write_program(tmp_path, LOG_IN + SLEEPER)
    (tmp_path / "sleeper.toml").write_text(SLEEPER_CAMPAIGN)
    verdict = run_brownout_json(tmp_path, "run", "sleeper.toml", "--rig", "sim", "--seed", "1")
    assert verdict["verdict"] == "valid", verdict["checks"]
    assert "No fault explains" not in str(verdict["checks"])


def run_outage(folder, kind, rig="sim"):
    return run_brownout_json(folder, "run", "outage.toml", "--rig", rig, "--seed", "1", "--outage", kind)["verdict"]


def test_message_that_silently_stops_the_program_is_not_planned(tmp_path, monkeypatch):
    reporting = "link.setblocking(False)\nwhile not link.read(1): link.write(b'\\x30\\x06\\0\\3lux7'), time.sleep(1)\n"
    source = LOG_IN + SWITCH.partition("while")[0] + reporting + "time.sleep(9999)"
    assert accept_defaults(tmp_path, monkeypatch, source).returncode == 0
    under_test = load_campaign(str(tmp_path / "outage.toml")).under_test
    assert (under_test.works, under_test.ask) == (("topic", "lux"), None)


@pytest.mark.long
def test_copies_with_one_client_id_get_their_own(tmp_path, monkeypatch):
    source = (
        LOG_IN + "while True:\n    link.write(b'\\xc0\\0')\n    print('answer', link.read(2)[0])\n    time.sleep(1)"
    )
    result = accept_defaults(tmp_path, monkeypatch, source, "--boards", "2")
    assert "b1 and b2 both log in as 'a'" in result.stderr
    assert run_outage(tmp_path, "power cut") == "valid"


JOIN = LOG_IN.partition("link =")[0]
SERVER = r"""
server = socket.socket()
server.bind(("", 80))
server.listen()
while True:
    link = server.accept()[0]
    try:
        link.recv(500)
        link.write("HTTP/1.0 200 OK\r\n\r\n<input name='ssid'>")
    except OSError:
        pass
    link.close()
"""
PORTAL = "network.WLAN(network.AP_IF).active(True)"


@pytest.mark.long
def test_page_is_the_sign_of_work_but_not_in_a_setup_portal(tmp_path, monkeypatch):
    giving_up = f"    if time.ticks_ms() > 9000:\n        wlan.active(False), {PORTAL}\n        break"
    assert accept_defaults(tmp_path, monkeypatch, JOIN + giving_up + SERVER).returncode == 0
    assert [run_outage(tmp_path, kind) for kind in ("Wi-Fi lost", "no Wi-Fi at boot")] == ["valid", "invalid"]


@pytest.mark.long
def test_program_that_cannot_be_simulated_is_tried_and_visited_in_real_time(tmp_path, monkeypatch):
    source = "import _thread\ndef spin():\n    while not is_up: pass\nis_up = False\n_thread.start_new_thread(spin, ())"
    source += JOIN + "is_up = True" + SERVER
    assert "run outage.toml --rig virtual" in accept_defaults(tmp_path, monkeypatch, source).stdout
    assert run_outage(tmp_path, "power cut", "virtual") == "valid"


def test_setup_portal_is_named(tmp_path, monkeypatch):
    result = accept_defaults(tmp_path, monkeypatch, f"import network, socket\n{PORTAL}{SERVER}")
    assert (result.returncode, "waits in a setup portal" in result.stderr) == (4, True)


@pytest.mark.long
def test_roles_get_their_programs_addresses_and_needs(tmp_path, monkeypatch):
    start = f"# It needs no MQTT server.{JOIN}link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n"
    loops = {
        "display": "link.bind(('', 4000))\nwhile True: print('reading', int(link.recv(9)))",
        "sensor": "while True: link.sendto('21', ('10.0.0.7', 4000)), time.sleep(1)",
    }
    for role, loop in loops.items():
        (tmp_path / "app" / role).mkdir(parents=True)
        (tmp_path / "app" / role / "main.py").write_text(start + loop)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    assert run_in_process("new", "outage", "--program", "app", folder=tmp_path).returncode == 0
    under_test = load_campaign(str(tmp_path / "outage.toml")).under_test
    assert (under_test.boards["b1"].address, under_test.needs) == ("10.0.0.7", {"b1": ("b2",)})
    assert [run_outage(tmp_path, kind) for kind in ("power cut", "split", "Wi-Fi lost")] == [
        "valid",
        "valid",
        "invalid",
    ]


def test_module_too_large_to_parse_with_64_bits_is_imported(tmp_path, monkeypatch):
    write_program(tmp_path, "import large, time\nwhile True: print('sum', large.f7(1)), time.sleep(1)")
    body = "    total = abs(number) + abs(number) + abs(number)\n" * 6 + "    return total\n"
    (tmp_path / "app" / "large.py").write_text("".join(f"def f{count}(number):\n{body}" for count in range(140)))
    result = run_in_process("new", "outage", "--program", "app", "--works", "^sum 3", folder=tmp_path)
    assert result.returncode == 0, result.stderr


KEEP_WORKING = "\nimport time\nwhile True: print('up'), time.sleep(1)"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("size", "heap_kib"), [(300_000, 320), (2_000_000, 4096)])
def test_program_gets_the_memory_that_it_needs_to_start(tmp_path, monkeypatch, size, heap_kib):
    result = accept_defaults(tmp_path, monkeypatch, f"frame = bytearray({size})" + KEEP_WORKING)
    assert "warning: b1 ran out of memory" in result.stderr
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.heap_kib == heap_kib


def test_leak_gets_no_heap_that_would_hide_it(tmp_path, monkeypatch):
    source = "import config, time\nkept = []\nwhile True: kept.append(bytes(8000)), print('up'), time.sleep(0.1)"
    result = accept_defaults(tmp_path, monkeypatch, source)
    assert (result.returncode, "Unless the program leaks" in result.stderr) == (4, True)
    assert "lacks config.py" not in result.stderr


CHECK_SENSOR = "import machine\nassert machine.I2C(0).readfrom_mem({}, 0, 1)[0] == 0xA0"


def test_stand_ins_satisfy_a_driver_an_advertiser_and_an_updater(tmp_path, monkeypatch):
    source = f"""{JOIN}{CHECK_SENSOR.format(0x28)}
import bluetooth, requests
assert bytes(bluetooth.UUID("ff0e0d0c-0b0a-0908-0706-050403020100")) == bytes(list(range(15)) + [255])
assert [requests.get("https://a.example/" + name).status_code for name in ("main.py", "api")] == [404, 200]
"""
    result = accept_defaults(tmp_path, monkeypatch, source + KEEP_WORKING)
    assert result.returncode == 0, result.stderr


@pytest.mark.repeats(keep=5)
@pytest.mark.parametrize(
    ("source", "advice"),
    [
        (CHECK_SENSOR.format(0x11), "== 0xA0`\nA virtual board has no real device on its I2C"),
        ("# xx:xx:xx:xx:xx:xx\nPEER = 'XX:XX:XX:XX:XX:XX'\nint(PEER[:2], 16)", "a placeholder at main.py:2."),
        ("print('MemoryError is caught')\nprint('sent')", "repeat that in a loop"),
        ("import subprocess", "it is for a computer"),
        ("import json\nown = json.load(open('my.json'))\nown['mqtt']['port']", '{"mqtt": {"port": 1883}}'),
        ("import requests\nrequests.get('http://example.org/').json()['sky']", "answers only `{}`"),
        ("import machine, time\nwhile not machine.UART(1).any(): time.sleep(1)", "no real device on its UART"),
        ("from esp import espnow", "by `import espnow`"),
        ("print('1: send')\nmode = input('mode?')", "If it waits at main.py:2,"),
    ],
    ids=["unknown sensor", "placeholder", "ends", "computer", "settings", "web", "waits", "old ESP-NOW", "menu"],
)
def test_what_keeps_a_program_from_working_is_named(tmp_path, monkeypatch, source, advice):
    result = accept_defaults(tmp_path, monkeypatch, source, "--listen", "4")
    assert result.returncode == 4
    assert advice in result.stderr


def test_button_that_leaves_a_menu_is_found(tmp_path):
    start = f"{JOIN}link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n"
    (tmp_path / "sensor.py").write_text(start + "while True: link.sendto('21', ('192.0.2.101', 4000)), time.sleep(1)")
    menu = "link.bind(('', 4000))\nwhile machine.Pin(5, machine.Pin.IN).value(): time.sleep(0.1)\n"
    (tmp_path / "display.py").write_text(start + menu + "while True: link.recv(9)")
    programs = {"b1": str(tmp_path / "display.py"), "others": str(tmp_path / "sensor.py")}
    survey = survey_project(load_rig("sim"), 2, UnderTest(RUNNING_SIGN, program=programs["b1"], programs=programs))
    assert (survey.find_opening_press("b1").pin, survey.find_opening_press("b2")) == (5, None)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("rest", "sign"),
    [("while True: print('slow'), time.sleep(12)", "^slow"), ("time.sleep(9999)", RUNNING_SIGN[1])],
    ids=["slow", "quiet"],
)
def test_role_that_no_board_hears_gets_a_sign_of_work(tmp_path, monkeypatch, rest, sign):
    (tmp_path / "other.py").write_text(LOG_IN.replace(r"\1a", r"\1b") + rest)
    reporting = r"while True: link.write(b'\x30\x06\0\3lux7'), time.sleep(1)"
    result = accept_defaults(tmp_path, monkeypatch, LOG_IN + reporting, "--program", "other.py")
    assert "not seen to hear each other" in result.stderr
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.health_checks("b2")["works"] == ("line", sign)


def test_silent_role_without_a_network_only_has_to_run(tmp_path, monkeypatch):
    (tmp_path / "clock.py").write_text("import time\nwhile True: time.sleep(1)")
    working = f"import machine, time\nmachine.I2C(0)\n{JOIN}{KEEP_WORKING}"
    assert "no work" not in accept_defaults(tmp_path, monkeypatch, working, "--program", "clock.py").stderr
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.health_checks("b2")["works"] == RUNNING_SIGN


SERVE = """
server = socket.socket()
server.bind(("", 80)), server.listen()
while True:
    visitor = server.accept()[0]
    try:
        visitor.recv(999), visitor.send("<p>")
    except OSError:
        pass
    visitor.close()
"""


@pytest.mark.long
def test_server_that_rests_after_each_page_gets_that_time(tmp_path, monkeypatch):
    assert accept_defaults(tmp_path, monkeypatch, f"{JOIN}{SERVE}    time.sleep(20)").returncode == 0
    result = run_in_process("run", "outage.toml", "--rig", "sim", "--seed=1", "--outage", "Wi-Fi lost", folder=tmp_path)
    assert result.returncode == 0, result.stdout


@pytest.mark.long
@pytest.mark.parametrize(("outage", "code"), [("broker restart", 1), ("power cut", 3)])
def test_silent_clients_can_fail_but_not_pass(tmp_path, monkeypatch, outage, code):
    source = LOG_IN + "while True: time.sleep(9)"
    assert accept_defaults(tmp_path, monkeypatch, source, "--boards", "2", "--listen", "8").returncode == 0
    result = run_in_process("run", "outage.toml", "--rig", "sim", "--seed=1", "--outage", outage, folder=tmp_path)
    assert result.returncode == code, result.stdout


@pytest.mark.long
@pytest.mark.parametrize(("reconnects", "code"), [(3, 1), (-1, 0)])
def test_station_has_to_outlast_the_board_that_is_its_access_point(tmp_path, monkeypatch, reconnects, code):
    start = "import network, socket, time\nwlan = network.WLAN({})\nwlan.active(True)\n"
    (tmp_path / "hub.py").write_text(start.format(1) + "wlan.config(ssid='hub')\nwhile True: time.sleep(1)")
    station = start.format(0) + f"wlan.config(reconnects={reconnects}), wlan.connect('hub'){SERVE}"
    assert accept_defaults(tmp_path, monkeypatch, station, "--program", "hub.py").returncode == 0
    result = run_in_process("run", "outage.toml", "--rig", "sim", "--seed=1", "--outage", "power cut", folder=tmp_path)
    assert result.returncode == code, result.stdout


def test_negative_length_lets_a_socket_write_everything(tmp_path, monkeypatch):
    source = LOG_IN + r"while link.write(b'\x30\x06\0\3lux7', -1) == 8: time.sleep(1)"
    assert accept_defaults(tmp_path, monkeypatch, source).returncode == 0


@pytest.mark.long
def test_roles_that_only_a_radio_module_links_are_not_valid(tmp_path, monkeypatch):
    start = "import machine, time\nradio = machine.SPI(0)\n"
    receiver = f"{start}radio.read(2)\n{KEEP_WORKING}"
    (tmp_path / "remote.py").write_text(start + "while True: radio.write(b'go'), time.sleep(1)")
    assert accept_defaults(tmp_path, monkeypatch, receiver, "--program", "remote.py").returncode == 0
    result = run_in_process("run", "outage.toml", "--rig", "sim", "--outage", "power cut", "--json", folder=tmp_path)
    assert json.loads(result.stdout)["verdict"] == "unknown"
    assert "no link between the boards was tested: SPI" in result.stdout


def test_crash_at_a_peers_power_cut_is_not_blamed_on_files(tmp_path):
    start = f"{JOIN}link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n"
    (tmp_path / "display.py").write_text(
        start + "link.bind(('', 4000)), link.settimeout(3)\nwhile True: print('up', link.recv(9))"
    )
    (tmp_path / "sensor.py").write_text(
        start + "while True: print('up', link.sendto('21', ('10.0.0.7', 4000))), time.sleep(1)"
    )
    (tmp_path / "outage.toml").write_text(
        'fault = [{ kind = "cut", select = ["b2"], at_s = 2, for_s = 5 }]\n'
        '[campaign]\nname = "peer"\nduration_s = 12\nboards = 2\n'
        '[under_test]\nprogram = { b1 = "display.py", others = "sensor.py" }\nworks.line = "^up"\nevery_s = 2\n'
        'boards.b1.address = "10.0.0.7"\n'
    )
    result = run_in_process("run", "outage.toml", "--rig", "sim", "--json", folder=tmp_path)
    assert result.returncode == 1, result.stderr
    (row,) = (row for row in json.loads(result.stdout)["outages"] if row["outage"] == "power cut")
    assert "catch it and connect again" in row["detail"]


def test_no_test_message_goes_to_a_topic_on_which_another_board_reports(tmp_path, monkeypatch):
    (tmp_path / "remote.py").write_text(LOG_IN + r"while True: link.write(b'\x30\x06\0\3set7'), time.sleep(1)")
    assert accept_defaults(tmp_path, monkeypatch, LOG_IN + SWITCH, "--program", "remote.py").returncode == 0
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.ask is None
    assert run_outage(tmp_path, "split") == "valid"


FILE_READER = """
import machine, os
names = ["folder%d/file" % number for number in range(8)]
for name in names:
    os.mkdir(name[:-5])
    with open(name, "w") as file: file.write(name * 200)
timer = machine.Timer(0, period=7, callback=lambda _: os.stat("main.py"))
def is_intact(rounds): return all(open(name).read() == name * 200 for name in names * rounds)
"""


def test_no_callback_runs_inside_the_file_system_of_a_simulated_board(tmp_path):
    write_program(tmp_path, FILE_READER + "print(is_intact(20)), timer.deinit()")
    survey = survey_project(load_rig("sim"), 1, UnderTest(RUNNING_SIGN, program=str(tmp_path / "app")))
    assert survey.list_lines("b1")[0] == "True"


@pytest.mark.system
def test_no_callback_runs_inside_the_file_system_of_a_virtual_board(tmp_path):
    with run_program(tmp_path, FILE_READER + "say(is_intact(100))") as (board,):
        assert board.next_said() == [True]


def test_board_that_never_works_for_lack_of_memory_is_told_so(tmp_path):
    source = """import machine, time
while True:
    try: time.sleep(1), bytes(400_000 * (machine.unique_id()[-1] - 1)), print("lux")
    except MemoryError as error: print(repr(error))
"""
    write_program(tmp_path, source)
    (tmp_path / "pair.toml").write_text(SLEEPER_CAMPAIGN.replace("boards = 1", "boards = 2").replace("topic", "line"))
    assert "heap_kib = 320" in run_in_process("run", "pair.toml", "--rig", "sim", "--seed", "1", folder=tmp_path).stdout


def read_under_test(folder):
    return load_campaign(str(folder / "outage.toml")).under_test


@pytest.mark.long
def test_rhythm_is_the_one_that_lasts(tmp_path, monkeypatch):
    source = "import time\nfor count in range(999): print('level', count), time.sleep(2 if count < 30 else 600)"
    assert accept_defaults(tmp_path, monkeypatch, source).returncode == 0
    assert 600 < read_under_test(tmp_path).every_s < 800


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("ending", "text"), [("1 / 0", "ZeroDivisionError"), ("time.sleep(9999)", "no longer came")])
def test_program_that_stops_after_minutes_is_told_so(tmp_path, monkeypatch, ending, text):
    source = f"import time\nfor count in range(100): print('level', count), time.sleep(2)\n{ending}"
    result = accept_defaults(tmp_path, monkeypatch, source)
    assert text in result.stderr.partition("warning: even without any outage")[2]
    assert read_under_test(tmp_path).every_s == 6


DYING_TASKS = """import asyncio
class Odd(Exception): pass
async def report():
    raise Odd("level 41")
async def main():
    while True: asyncio.create_task(report()), await asyncio.sleep(20)
asyncio.run(main())
"""


def test_no_line_of_an_error_report_is_a_sign_of_work(tmp_path, monkeypatch):
    result = accept_defaults(tmp_path, monkeypatch, DYING_TASKS)
    assert (result.returncode, "keeps raising Odd at main.py:4" in result.stderr) == (4, True)


CAPTIVE_PORTAL = r"""
import network, os, socket, time
while "wifi.txt" in os.listdir(): print("level"), time.sleep(60)
network.WLAN(network.AP_IF).active(True)
server = socket.socket()
server.bind(("", 80)), server.listen()
while True:
    link = server.accept()[0]
    request = link.recv(500)
    is_named = b"Host: tank.setup" in request
    link.write("HTTP/1.0 200 OK\r\n\r\n<input name='ssid'>" if is_named else REDIRECT), link.close()
    if is_named and b"ssid=" in request:
        with open("wifi.txt", "w") as file: file.write("saved")
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "redirect",
    [
        "HTTP/1.0 302 Found\r\nLocation: http://tank.setup\r\n\r\n",
        '<meta http-equiv="refresh" content="0;url=http://tank.setup/">',
    ],
    ids=["header", "page"],
)
def test_portal_is_followed_to_its_own_name(tmp_path, monkeypatch, redirect):
    result = accept_defaults(tmp_path, monkeypatch, f"REDIRECT = {redirect!r}{CAPTIVE_PORTAL}")
    assert "`files` has wifi.txt" in result.stderr


def test_crash_of_a_single_board_that_never_prints_is_found(tmp_path, monkeypatch):
    source = "import machine, time\nhand = machine.Pin(2, machine.Pin.OUT)\n"
    source += "while True: hand(not hand()), time.sleep(1), 1 / (time.ticks_ms() < 10**8)"
    assert accept_defaults(tmp_path, monkeypatch, source).returncode == 0
    assert read_under_test(tmp_path).works == RUNNING_SIGN
    assert run_outage(tmp_path, "uptime") == "invalid"


@pytest.mark.long
def test_endless_printing_is_named(tmp_path, monkeypatch):
    result = accept_defaults(tmp_path, monkeypatch, "while True: print('tick')")
    assert (result.returncode, "prints without a pause, mostly 'tick'" in result.stderr) == (0, True)


def test_spent_budget_ends_the_command(tmp_path, monkeypatch):
    monkeypatch.setattr("brownout.subjects.own_firmware.wizard.project_trial.BUDGET_S", 0.0)
    result = accept_defaults(tmp_path, monkeypatch, "while True: pass")
    assert (result.returncode, "--listen, which has no such limit" in result.stderr) == (4, True)
