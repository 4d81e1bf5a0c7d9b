"""`new outage` finds by trying what ordinary clusters share, what changes it, and what keeps them from starting."""

from __future__ import annotations

import io

import pytest
from brownout.config.campaign.file import load_campaign
from cli_runner import run_brownout_json, run_in_process

pytestmark = pytest.mark.rest

START = """
import machine, network, os, select, socket, sys, time
from machine import Pin
SOUND = os.listdir().count("sound")
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
"""
RADIO = r"""
import espnow
radio, PEER = espnow.ESPNow(), b"\x24\0\0\0\0\7"
radio.active(True), radio.add_peer(PEER)
"""
# It sends each change once. Its sound twin keeps repeating its state.
REMOTE = """
button, on, presses = Pin(5, Pin.IN, Pin.PULL_UP), 0, []
button.irq(presses.append, Pin.IRQ_FALLING)
{start}
while True:
    wanted = {wanted}
    if wanted != on or SOUND:
        on = wanted
        radio.send(PEER, bytes([on]))
    time.sleep(0.5)
"""
SUBSCRIBE = r"""
link = socket.socket()
link.connect(("broker.example", 1883))
link.write(b"\x10\x0d\0\4MQTT\4\2\0\0\0\1a\x82\x08\0\1\0\3set\0"), link.read(9), link.setblocking(False)
radio.send(PEER, b"\0")
"""
CONSOLE = "console = select.poll()\nconsole.register(sys.stdin, select.POLLIN)\nradio.send(PEER, bytes(1))"
LAMPS = {
    "low LED": "led = Pin(2, Pin.OUT, value=1)\nfor _, text in radio: led(not text[0])",
    "PWM": "led = machine.PWM(Pin(2), 1000)\nfor _, text in radio: led.duty(700 * text[0])",
    "NeoPixel": "import neopixel\nstrip = neopixel.NeoPixel(Pin(2), 1)\nstrip.write()\n"
    "for _, text in radio: strip.fill((9 * text[0], 0, 0)), strip.write()",
}


@pytest.fixture
def new_outage(tmp_path, monkeypatch):
    def write_and_run(*sources):
        options = []
        for number, source in enumerate(sources):
            (tmp_path / f"role{number}.py").write_text(START + source)
            options += ["--program", f"role{number}.py"]
        monkeypatch.setattr("sys.stdin", io.StringIO(""))
        return run_in_process("new", "outage", *options, folder=tmp_path)

    return write_and_run


def judge_with_twin(folder, kind="split"):
    """The names of the checks that this outage violates, for the program and for its sound twin."""
    results = []
    for _ in range(2):
        verdict = run_brownout_json(folder, "run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", kind)
        results.append([one["name"] for one in verdict["checks"] if one["verdict"] == "invalid"] or verdict["verdict"])
        (folder / "sound").touch()
    return results


@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "wanted", "lamp"),
    [
        pytest.param("", "len(presses) % 2", "low LED", id="button"),
        pytest.param("", "1 - button()", "PWM", id="switch"),
        pytest.param(
            CONSOLE, "input() == 'on' if console.poll(0) else on", "NeoPixel", id="console", marks=pytest.mark.long
        ),
        pytest.param(
            SUBSCRIBE, "text[-1] % 2 if (text := link.read(99)) else on", "low LED", id="MQTT", marks=pytest.mark.long
        ),
    ],
)
def test_lamp_must_follow_its_remote(tmp_path, new_outage, start, wanted, lamp):
    result = new_outage(RADIO + REMOTE.format(start=start, wanted=wanted), RADIO + LAMPS[lamp])
    assert result.returncode == 0, result.stderr
    assert judge_with_twin(tmp_path) == [["agreement"], "valid"], result.stderr


@pytest.mark.long
def test_requests_do_not_hide_a_missed_update(tmp_path, new_outage):
    wanted = "len(presses) % 2\n    if link.read(99): print('asked'), radio.send(PEER, bytes([on]))"
    result = new_outage(RADIO + REMOTE.format(start=SUBSCRIBE, wanted=wanted), RADIO + LAMPS["low LED"])
    assert "the run sends" in result.stderr
    by_hand = (tmp_path / "outage.toml").read_text().replace("also_without = true", "also_without = false")
    (tmp_path / "by_hand.toml").write_text(by_hand)
    verdict = run_brownout_json(tmp_path, "run", "by_hand.toml", "--rig", "sim", "--seed", "1", "--outage", "split")
    assert "hide a missed update" in " ".join(verdict["notes"])
    assert judge_with_twin(tmp_path) == [["agreement"], "valid"], result.stderr


@pytest.mark.long
def test_remote_without_a_state_must_be_heard_again(tmp_path, new_outage):
    remote = """
button = Pin(5, Pin.IN)
while button() or radio.send(PEER, "ring") or SOUND:
    time.sleep(0.2)
time.sleep(9999)
"""
    result = new_outage(RADIO + remote, RADIO + "for _ in radio: pass")
    assert result.returncode == 0, result.stderr
    assert judge_with_twin(tmp_path) == [["reconnects"], "valid"]


@pytest.mark.long
@pytest.mark.parametrize(
    "remote",
    [
        "import esp32\nif machine.wake_reason() == machine.EXT0_WAKE: ring()\n"
        "esp32.wake_on_ext0(Pin(5), 1), machine.deepsleep()",
        "Pin(5, Pin.IN).irq(ring, Pin.IRQ_FALLING)",
    ],
    ids=["deep sleep", "main.py ends"],
)
def test_remote_that_only_waits_for_its_button_is_pressed(tmp_path, new_outage, remote):
    ring = "def ring(_pin=None): radio.send(PEER, 'ring')\n"
    bell = "radio.recv()\nwhile radio.recv(20000)[0] or SOUND: pass\ntime.sleep(9999)"
    result = new_outage(RADIO + ring + remote, RADIO + bell)
    assert result.returncode == 0, result.stderr
    assert judge_with_twin(tmp_path) == [["reconnects"], "valid"]


@pytest.mark.long
def test_web_client_is_led_to_the_board_that_serves_its_port(tmp_path, new_outage):
    join = 'wlan.connect("home", "example")\n'
    client = """import asyncio, requests
asyncio.run(asyncio.open_connection("hub", 8123))
while True:
    time.sleep(3)
    print("told", [requests.get(url).status_code for url in ("http://192.168.0.9/", "http://hub:8123/")])
"""
    server = r"""server = socket.socket()
server.bind(("", 80)), server.listen()
while link := server.accept()[0]:
    time.sleep(0.1), link.recv(999), link.write("HTTP/1.0 201 OK\r\n\r\n"), link.close()
"""
    assert "told [201, 200]" in new_outage(join + client, join + server).stderr


@pytest.mark.long
def test_sender_gets_the_mac_that_its_receiver_expects(new_outage):
    receiver = "FRIEND = bytes(range(2, 8))\nfor mac, _ in radio: print('friend', mac == FRIEND)"
    assert (
        "friend True" in new_outage(RADIO + "while True: radio.send(PEER, 'x'), time.sleep(2)", RADIO + receiver).stderr
    )


def test_press_that_ends_the_program_is_named(new_outage):
    result = new_outage(
        RADIO + "while True: print('tick', 1 // Pin(5, Pin.IN)()), time.sleep(1)", RADIO + "radio.recv(-1)"
    )
    assert "ended when pin 5 of b1 was pressed: ZeroDivisionError" in result.stderr
    assert "b2 showed no health signal" not in result.stderr


@pytest.mark.long
def test_remote_that_is_silent_through_a_power_cut_is_not_doubted(tmp_path, new_outage):
    new_outage(RADIO + REMOTE.format(start="", wanted="len(presses) % 2"), RADIO + LAMPS["low LED"])
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "flickering power")
    assert run_brownout_json(tmp_path, *run)["verdict"] == "valid"


@pytest.mark.long
def test_boards_get_the_macs_that_they_look_up(tmp_path, new_outage):
    source = """
PEERS = {"24000000000a": "24000000000c", "24000000000c": "24000000000a"}
peer = bytes.fromhex(PEERS[wlan.config("mac").hex()])
"""
    result = new_outage(
        source + RADIO + "radio.add_peer(peer)\nwhile True: print('sent', radio.send(peer, 'x')), time.sleep(1)"
    )
    assert result.returncode == 0, result.stderr
    boards = load_campaign(str(tmp_path / "outage.toml")).under_test.boards
    assert {board.mac for board in boards.values()} == {"24:00:00:00:00:0a", "24:00:00:00:00:0c"}


@pytest.mark.long
def test_constant_that_chooses_the_role_is_named(new_outage):
    source = """
JOB = "send"
PAUSE_S = 1
count = 0
while True:
    radio.send(PEER, "x") if JOB == "send" else radio.recv()
    count = 0 if count == 9 else count + 1
    print("tick"), time.sleep(PAUSE_S)
"""
    assert "If JOB (main.py:12) chooses it" in new_outage(RADIO + source).stderr


def test_server_without_a_front_page_is_visited_elsewhere(tmp_path, new_outage):
    source = r"""
wlan.connect("home", "example")
server = socket.socket()
server.bind(("", 80)), server.listen()
while link := server.accept()[0]:
    is_known = link.recv(999).decode().split()[1] in ("/reboot", "/degrees")
    link.write("HTTP/1.0 %d\r\n\r\n" % (200 if is_known else 404)), link.close()
"""
    assert "HTTP status 404" in new_outage(source).stderr
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.works == ("http", "http://{address}:80/degrees")


def test_setup_portal_is_filled_in(tmp_path, new_outage):
    source = r"""
if "wifi.txt" not in os.listdir():
    network.WLAN(network.AP_IF).active(True)
    server = socket.socket()
    server.bind(("", 80)), server.listen()
    while not (request := (link := server.accept()[0]).recv(999)).startswith(b"POST /save "):
        link.write("<form action=save method=post><input name=ssid value=home><input name=key></form>"), link.close()
    with open("wifi.txt", "w") as file:
        file.write(request.split()[-1])
wlan.connect("home", "example")
while True: print("tick"), time.sleep(1)
"""
    result = new_outage(source)
    assert result.returncode == 0, result.stderr
    files = load_campaign(str(tmp_path / "outage.toml")).under_test.board_files
    assert files == {"wifi.txt": {"others": "ssid=home&key=key"}}


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("source", "message"),
    [
        (RADIO + "radio.add_peer('your MAC here')", "If its MAC is a placeholder"),
        ("import config\nint(config.LEDS)", "lacks config.py"),
        (
            "class Cloud: connect = publish = subscribe = print\nwhile True: print('tick'), time.sleep(1)",
            "never logged in",
        ),
        ("if not Pin(25, Pin.IN).value(): time.sleep(9999)", "read at main.py:7 chooses"),
    ],
    ids=["placeholder", "unfilled settings", "no login", "switch for the mode"],
)
def test_obstacle_is_named(new_outage, source, message):
    result = new_outage(source)
    assert (result.returncode, message in result.stderr) == (4, True), result.stderr


# Of two settings with the same revision, each board keeps its own, unless it compares their values too.
DIMMER = r"""
import espnow
radio, state = espnow.ESPNow(), bytes([0, 100])
radio.active(True), radio.add_peer(b"\xff" * 6)
def change(step):
    global state
    state = bytes([state[0] + 1, state[1] + step])
for number, step in ((12, 1), (13, -1)):
    Pin(number, Pin.IN, Pin.PULL_UP).irq(lambda _pin, step=step: change(step), Pin.IRQ_FALLING)
machine.Timer(0, period=1000, callback=lambda _: (print("level", state[1]), radio.send(b"\xff" * 6, state)))
for _, text in radio:
    if bytes(text[: 1 + SOUND]) > state[: 1 + SOUND]:
        state = bytes(text)
"""


@pytest.mark.long
def test_sides_of_a_partition_get_different_buttons(new_outage, tmp_path):
    new_outage(DIMMER, DIMMER)
    assert judge_with_twin(tmp_path) == [["agreement"], "valid"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("message", "texts"),
    [("input()", ("open", "shut")), ("{'x': '', 'up': 'open', 'down': 'shut'}[input()]", ("up", "down")),
     ("str(int(input()))", ("1", "0"))],
    ids=["the receiver's words", "its own words, of which one is fatal", "numbers"],
)  # fmt: skip
def test_sender_that_waits_at_its_console_gets_commands(tmp_path, new_outage, message, texts):
    sender = f"while radio.send(PEER, {message}) or SOUND or time.ticks_ms() < 60_000: pass\ntime.sleep(9999)"
    gate = "while True: is_known = radio.recv(-1)[1] in (b'quit', b'open', b'shut')"
    result = new_outage(RADIO + sender, RADIO + gate)
    assert result.returncode == 0, result.stderr
    assert [entry.text for entry in load_campaign(str(tmp_path / "outage.toml")).under_test.inputs] == [texts]
    assert judge_with_twin(tmp_path) == [["reconnects"], "valid"]


UDP = 'wlan.connect("home", "example")\nlink = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n'
UDP_ROLES = {
    "listener": UDP + "link.bind(('', 5000))\nwhile True: link.recv(9)",
    "speaker": UDP + "while True: link.sendto('x', ('192.168.1.9', 5000)), print('tick'), time.sleep(1)",
    "button": UDP + "while True: Pin(5, Pin.IN)() or link.sendto('x', ('192.168.1.9', 5000)), time.sleep(0.2)",
    "loner": "while True: print('tock'), time.sleep(1)",
}


@pytest.mark.long
@pytest.mark.parametrize("roles", ["listener speaker", "loner listener speaker", "listener button loner"])
def test_partitions_cut_the_links_that_are_in_use(tmp_path, new_outage, roles):
    assert new_outage(*map(UDP_ROLES.get, roles.split())).returncode == 0
    for kind in ("split", "one_way"):
        verdict = run_brownout_json(tmp_path, "run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", kind)
        assert verdict["verdict"] == "valid", verdict["checks"]


@pytest.mark.long
def test_line_that_never_has_another_value_is_no_state(tmp_path, new_outage):
    bell = r"""
print("Listening on 0.0.0.0")
radio.add_peer(b"\xff" * 6)
Pin(5, Pin.IN).irq(lambda _pin: (print("ring 1"), radio.send(b"\xff" * 6, "x")), Pin.IRQ_FALLING)
while radio.recv(-1): print("ring 1")
"""
    assert new_outage(RADIO + bell, RADIO + bell).returncode == 0
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.state is None


def test_board_among_others_reaches_a_computer_at_any_port(new_outage):
    hub = "import requests\nwhile True: print('told', requests.get('http://10.0.0.4:5000/').status_code), time.sleep(1)"
    assert "told 200" in new_outage(UDP + hub, UDP_ROLES["loner"]).stderr


SERVE = UDP + 'server = socket.socket()\nserver.bind(("", 80)), server.listen()\n'


def test_server_may_work_in_socket_callbacks(tmp_path, new_outage):
    source = """
def answer(link): link.recv(999), link.write("<p>Hello"), link.close()
server.setsockopt(socket.SOL_SOCKET, 20, lambda _: server.accept()[0].setsockopt(socket.SOL_SOCKET, 20, answer))
"""
    assert new_outage(SERVE + source).returncode == 0
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.works[0] == "http"


@pytest.mark.parametrize(
    ("step", "message"),
    [("open('www/a.html')", "the file www/a.html"), ("os.stat('b')", "the file b"), ("print('Error 7')", "'Error 7'")],
)
def test_cause_of_a_missing_page_is_named(new_outage, step, message):
    source = f"""
while link := server.accept()[0]:
    try: link.recv(999), {step}
    except OSError: pass
    link.write("HTTP/1.0 404"), link.close()
"""
    assert message in new_outage(SERVE + source).stderr


def test_client_that_calls_too_early_is_told_so(new_outage):
    server = UDP + "time.sleep(5)\nserver = socket.socket()\nserver.bind(('', 7000)), server.listen(), time.sleep(9999)"
    client = UDP + "socket.socket().connect(('192.168.1.9', 7000))"
    assert "called b1 before that was listening" in new_outage(server, client).stderr


@pytest.mark.long
@pytest.mark.parametrize("work", ["print('tick')", "None"])
def test_board_must_wait_for_a_peer_that_returns_late(tmp_path, new_outage, work):
    sensor = f"""
while not radio.send(PEER, "hello"):
    time.sleep(1)
    assert SOUND or time.ticks_ms() < 25_000
while True: radio.send(PEER, "21"), {work}, time.sleep(1)
"""
    assert new_outage(RADIO + sensor, RADIO + "while True: radio.recv(-1)").returncode == 0
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "power cut")
    assert "it started while b2 was still off" in run_in_process(*run, folder=tmp_path).stdout
    (tmp_path / "sound").touch()
    assert run_brownout_json(tmp_path, *run)["verdict"] == "valid"


@pytest.mark.parametrize("kind", ["Wi-Fi without internet", "Wi-Fi without internet at boot"])
def test_board_without_a_broker_loses_the_internet_that_it_uses(tmp_path, new_outage, kind):
    clock = """
while True:
    try: link.sendto("time?", socket.getaddrinfo("time.example", 123)[0][-1])
    except OSError: assert SOUND or not wlan.isconnected()
    print("tick"), time.sleep(1)
"""
    assert new_outage(UDP + clock).returncode == 0
    faulty, sound = judge_with_twin(tmp_path, kind)
    assert ("crashes" in faulty, sound) == (True, "valid")


def test_command_with_a_number_is_followed_by_its_variables(tmp_path, new_outage):
    desk = """
camera = 0
while True:
    if console.poll(1000) and (words := input().split())[0] == "cam" and words[1:]:
        camera = int(words[1])
        print("camera", camera), radio.send(PEER, str(camera))
    radio.send(PEER, str(camera) if SOUND else "x")
"""
    light = """
live = 0
while text := radio.recv(-1)[1]:
    if text.isdigit() and int(text) != live: print("live", live := int(text))
"""
    assert new_outage(RADIO + CONSOLE + desk, RADIO + light).returncode == 0
    assert judge_with_twin(tmp_path, "power cut") == [["agreement"], "valid"]


@pytest.mark.parametrize(("page", "is_named"), [("<p>21", False), ("<form action=/save>", True)])
def test_forms_are_named_as_untested(tmp_path, new_outage, page, is_named):
    new_outage(SERVE + f"while link := server.accept()[0]: link.recv(999), link.write({page!r}), link.close()")
    result = run_in_process(
        "run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "power cut", folder=tmp_path
    )
    assert (result.returncode, "not tested: what the forms" in result.stdout) == (0, is_named)


def test_board_that_shows_only_its_peers_state_needs_that_peer(tmp_path, new_outage):
    sensor = "while True: print('level', level := Pin(5, Pin.IN)() + 7), radio.send(PEER, str(level)), time.sleep(1)"
    new_outage(RADIO + sensor, RADIO + "while True: print('tank level', radio.recv(-1)[1].decode())")
    under_test = load_campaign(str(tmp_path / "outage.toml")).under_test
    assert (under_test.works[1], under_test.needs) == (under_test.state.line, {"b2": ("b1",)})


def test_placeholder_for_a_peers_name_is_found_by_its_use(new_outage):
    client = UDP + "HUB = 'Server-IP'\nsocket.socket().connect((HUB, 80)), time.sleep(9999)"
    assert "placeholder at main.py:9" in new_outage(SERVE + "time.sleep(9999)", client).stderr


@pytest.mark.long
def test_rare_use_of_the_internet_is_noticed(tmp_path, new_outage):
    hub = """import requests
while radio.recv(-1):
    try: print("got"), time.ticks_ms() > 28_000 and requests.get("http://cloud.example/")
    except OSError: assert SOUND
"""
    new_outage(UDP + RADIO + hub, RADIO + "while True: radio.send(PEER, 'x'), time.sleep(2)")
    faulty, sound = judge_with_twin(tmp_path, "Wi-Fi without internet")
    assert ("crashes" in faulty, sound) == (True, "valid")


@pytest.mark.long
@pytest.mark.parametrize("pause", ["machine.deepsleep(200_000)", "time.sleep(100)"])
def test_partition_outlasts_the_pause_of_a_slow_sensor(tmp_path, new_outage, pause):
    new_outage(RADIO + f"while True: radio.send(PEER, 'x'), {pause}", RADIO + "while True: radio.recv(-1)")
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "one_way")
    assert run_brownout_json(tmp_path, *run)["verdict"] == "valid"


@pytest.mark.long
def test_board_that_gives_up_on_its_peer_is_told_so(tmp_path, new_outage):
    display = "while radio.recv(10_000)[0]: print('got')\ntime.sleep(9999)"
    new_outage(RADIO + display, RADIO + "while True: radio.send(PEER, 'x'), time.sleep(1)")
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "power cut")
    assert "b2, which it needs, was off too" in run_in_process(*run, folder=tmp_path).stdout


@pytest.mark.long
def test_outage_that_leaves_no_difference_does_not_spoil_the_run(tmp_path, new_outage):
    ask_time = UDP + 'link.sendto("time?", ("10.0.0.1", 123))\n'
    (tmp_path / "sound").touch()
    new_outage(RADIO + REMOTE.format(start=ask_time, wanted="len(presses) % 2"), RADIO + LAMPS["low LED"])
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "Wi-Fi without internet")
    verdict = run_brownout_json(tmp_path, *run)
    assert "whether the clock is set" in str(verdict["notes"])
    checks = {check["name"]: check for check in verdict["checks"]}
    assert (checks["comes back"]["tested"], checks["telemetry"]["verdict"]) == (True, "valid")


@pytest.mark.long
def test_name_of_a_board_that_is_off_does_not_lead_to_the_broker(tmp_path, new_outage):
    hub = """network.hostname("hub"), wlan.connect("home", "example")
server = socket.socket()
server.bind(("", 7000)), server.listen()
while link := server.accept()[0]: link.write("21"), link.close()
"""
    client = """
while link := socket.socket():
    try: time.sleep(2), link.settimeout(2), link.connect(("hub.local", 7000)), print("read", link.recv(2))
    except OSError: pass
    link.close()
"""
    assert new_outage(hub, UDP + client).returncode == 0
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "power cut")
    assert run_brownout_json(tmp_path, *run)["verdict"] == "valid"


def test_station_that_starts_before_its_access_point_does_not_join_the_router(tmp_path, new_outage):
    base = """time.sleep(4)
own = network.WLAN(network.AP_IF)
own.config(**{"ssid": "HOME".lower()}), own.active(True)
while True: print("tick"), time.sleep(1)
"""
    station = """while not wlan.isconnected(): time.sleep(1)
assert wlan.ifconfig()[2] == "192.168.4.1"
while link := server.accept()[0]: link.recv(999), link.write("<p>Hello"), link.close()
"""
    assert new_outage(base, SERVE + station).returncode == 0
    assert load_campaign(str(tmp_path / "outage.toml")).under_test.own_networks == ("home",)
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "power cut")
    assert run_brownout_json(tmp_path, *run)["verdict"] == "valid"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("kind", ["split", "power cut"])
def test_board_may_restart_to_find_its_peer_again(tmp_path, new_outage, kind):
    sensor = "while not time.sleep(2) and radio.send(PEER, 'x'): pass\nmachine.reset()"
    new_outage(RADIO + sensor, RADIO + "while True: radio.recv(-1)")
    verdict = run_brownout_json(tmp_path, "run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", kind)
    assert verdict["verdict"] == "valid", verdict["checks"]


@pytest.mark.parametrize(("cut_board", "is_excused"), [("b2", True), ("b3", False)])
def test_only_the_power_cut_of_a_peer_excuses_a_restart(tmp_path, cut_board, is_excused):
    source = """
NUMBER = machine.unique_id()[-1]
while True:
    print("tick"), time.sleep(1)
    if NUMBER == 1:
        radio.send(PEER, "x")
        if time.ticks_ms() > 10_000 and machine.reset_cause() == machine.PWRON_RESET: machine.reset()
"""
    (tmp_path / "app.py").write_text(START + RADIO + source)
    (tmp_path / "cut.toml").write_text(f"""
campaign = {{ name = "cut", duration_s = 30, boards = 3 }}
under_test = {{ program = "app.py", works.line = "tick", every_s = 2, boards.b2.mac = "24:00:00:00:00:07" }}
fault = [{{ kind = "cut", select = ["{cut_board}"], at_s = 3, for_s = 15 }}]
""")
    checks = run_brownout_json(tmp_path, "run", "cut.toml", "--rig", "sim", "--seed", "1")["checks"]
    assert {one["name"]: one["verdict"] for one in checks}["comes back"] == ("valid" if is_excused else "unknown")


@pytest.mark.long
def test_role_that_never_leads_needs_no_leader(tmp_path, new_outage):
    hub = "for _ in radio: pass"
    node = "while True: radio.send(PEER, 'here'), print('I am leader'), time.sleep(1)"
    assert new_outage(RADIO + hub, RADIO + node).returncode == 0
    path = tmp_path / "outage.toml"
    assert load_campaign(str(path)).under_test.leads.boards == ("b2",)
    # What the survey cannot know is a comment, which works as it stands.
    path.write_text(path.read_text().replace("# state =", "state =").replace("# inputs =", "inputs ="))
    under_test = load_campaign(str(path)).under_test
    assert under_test.state.line
    assert under_test.inputs
