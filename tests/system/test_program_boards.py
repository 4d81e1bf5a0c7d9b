"""Virtual boards as a published MicroPython project meets them: its modules, its Wi-Fi, and what it can reach."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.subjects.own_firmware.checks.leaks import measure_leak
from program_boards import run_program
from virtual_lab_helpers import TIMEOUT_S

pytestmark = [pytest.mark.rest, pytest.mark.system]

# Every module of the stock images that is not micropython-lib's: ports/*/boards/manifest.py, and docs/library.
STOCK_MODULES = """apa106 array asyncio binascii bluetooth cmath collections cryptolib deflate dht ds18x20 errno esp
esp32 espnow framebuf gc hashlib heapq io json lwip machine math micropython mip neopixel network onewire os platform
random re requests rp2 select socket ssl struct sys time tls uasyncio ubinascii uctypes ujson umachine uos urequests
usocket ussl utime vfs webrepl"""


def test_stock_modules_import_and_boards_differ(tmp_path):
    source = f"""
        import {", ".join(STOCK_MODULES.split())}
        say(machine.unique_id().hex(), wlan.config("mac").hex())
        say(sys.platform, os.uname().sysname, time.localtime()[:3], len(time.localtime()), time.time() < 100)
        bus, sensor = machine.I2C(0, scl=machine.Pin(1), sda=machine.Pin(2)), dht.DHT22(machine.Pin(4))
        sensor.measure()
        bus.writeto(0x44, b"\\x24\\0")
        say(sensor.temperature(), bus.readfrom_mem(0x76, 0xD0, 1)[0], bus.readfrom(0x44, 3).hex(), bus.scan())
    """
    with run_program(tmp_path, source, "b1", "b2") as boards:
        assert len({text for board in boards for text in board.next_said()}) == 2  # an ESP32's id is its MAC
        assert boards[0].next_said() == ["esp32", "esp32", [2000, 1, 1], 8, True]
        assert boards[0].next_said() == [21.5, 0x60, "666693", [0x44, 0x76]]
        assert boards[0].lab.power_state("b1")["stand_ins"] == ["DHT22", "I2C", "Pin"]


def test_database_on_a_card_keeps_what_was_flushed(tmp_path):
    source = """
        import btree, machine, os
        os.mount(machine.SDCard(slot=2), "/sd")
        is_first_boot = not os.listdir("/sd")
        database = btree.open(open("/sd/log", "w+b" if is_first_boot else "r+b"))
        if is_first_boot:
            database["c"], database[b"a"], database["b"] = "3", "1", b"2"
            database.flush()
            database["d"] = "4"
            machine.reset()
        say(list(database), list(database.values("a", "c")), list(database.keys("b", "a", btree.DESC | btree.INCL)))
    """
    with run_program(tmp_path, source) as (board,):
        assert board.next_said() == [["a", "b", "c"], ["1", "2"], ["b", "a"]]


def test_drivers_find_what_they_look_for(tmp_path):
    source = """
        import bluetooth, machine
        CLOCK_ADDRESSES = (104, 105)
        machine.Pin.board.GP5.off()
        radio = bluetooth.BLE()
        ((value, _descriptor),) = radio.gatts_register_services([(1, [(2, 0, [(3, 0)])])])
        radio.gatts_write(value, "on")
        say(104 in machine.I2C(0).scan(), machine.Pin(5)(), radio.gatts_read(value), len(radio.config("mac")[1]))
    """
    with run_program(tmp_path, source) as (board,):
        assert board.next_said() == [True, 0, "on", 6]


def test_own_onewire_driver_finds_the_sensor(tmp_path):
    source = """
        import _onewire as bus
        bus.reset(4), bus.writebyte(4, 0xF0)
        pairs = [(bus.readbit(4), bus.readbit(4)) for _ in range(64)]
        rom = sum(pair[0] << index for index, pair in enumerate(pairs)).to_bytes(8, "little")
        bus.reset(4), [bus.writebyte(4, byte) for byte in b"\\x55" + rom + b"\\xbe"]
        data = bytes(bus.readbyte(4) for _ in range(9))
        say(all(sum(pair) == 1 for pair in pairs), rom[0], bus.crc8(rom), bus.crc8(data), bus.crc8(b"123456789"))
        say((data[0] + 256 * data[1]) / 16)
    """
    with run_program(tmp_path, source) as (board,):
        assert [board.next_said(), board.next_said()] == [[True, 0x28, 0, 0, 0xA1], [21.5]]


def test_socket_peeks_and_reads_without_waiting(tmp_path):
    source = """
        link = log_in()
        link.settimeout(1000)
        link.write(b"\\xc0\\0")
        say(link.recv(2, socket.MSG_PEEK).hex(), link.recv(2).hex())
        say(error_of(link.recv, 2, socket.MSG_DONTWAIT) == errno.EAGAIN)
    """
    with run_program(tmp_path, source) as (board,):
        assert [board.next_said(), board.next_said()] == [["d000", "d000"], [True]]


def test_timers_interrupt_sleeps_and_reads_and_outlive_main(tmp_path):
    source = """
        link = log_in()
        ticks = []
        machine.Timer(0).init(period=10, callback=lambda timer: ticks.append(1))
        time.sleep(0.3)
        say(len(ticks) > 1)
        import micropython, select
        micropython.alloc_emergency_exception_buf(100)
        assert select.select([link], [link], [link], 1) == ([], [link], [])
        machine.Timer(0).init(period=50, mode=machine.Timer.ONE_SHOT, callback=lambda timer: link.write(b"\\xc0\\0"))
        say(link.read(2).hex())
        machine.Timer(1, period=50, callback=lambda timer: say("after main"))
    """
    with run_program(tmp_path, source) as (board,):
        assert [board.next_said() for _ in range(3)] == [[True], ["d000"], ["after main"]]


def test_sockets_need_the_radio_and_are_few(tmp_path):
    source = """
        wlan.active(True)
        time.sleep(1)
        say(wlan.isconnected())
        wlan.connect("home", "example")
        link = log_in()  # which waits for the first try to join
        wlan.active(False)
        say(error_of(link.write, b"\\xc0\\0"), error_of(log_in), error_of(log_in, "192.0.2.9"))
        wlan.active(True)
        say(wlan.status() == network.STAT_IDLE, error_of(log_in))
        join()
        link.close()
        for _ in range(30):
            socket.socket()  # the garbage collector closes these
        kept = []
        while not error_of(lambda: kept.append(socket.socket())):
            pass
        say(8 <= len(kept) <= 10)
    """
    with run_program(tmp_path, source) as (board,):
        assert [board.next_said() for _ in range(4)] == [[False], [113, -202, 118], [True, -202], [True]]


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize(
    ("kind", "setup", "is_at_boot", "joins_again"),
    [
        ("esp32", "", True, True),
        ("esp32", "wlan.config(reconnects=0)", False, False),
        ("esp32", "wlan.config(reconnects=1)", False, False),
        ("esp32", "wlan.config(reconnects=3)", False, True),
        ("pico-w", "", True, False),
        ("pico-w", "", False, True),
    ],
)
def test_station_retries_as_its_driver_does(kind, setup, is_at_boot, joins_again, tmp_path):
    """The access point is gone for 10 s, in which the program does not look. The station's clock is the test's."""
    source = f"""
        import io, struct, stock.wifi
        class Clock:
            now_ms = 1000
            ticks_ms = staticmethod(lambda: Clock.now_ms)
        def set_outage(gone_ms, back_ms):
            stock.wifi._access_point = io.BytesIO(struct.pack("<QQ", gone_ms, back_ms))
        stock.wifi.host_time = Clock
        wlan.active(True)
        {setup}
        wlan.connect("home", "example")
        say(wlan.status() == network.STAT_CONNECTING, error_of(wlan.connect))
        gone_ms = {500 if is_at_boot else 5000}
        set_outage(gone_ms, gone_ms + 10000)
        Clock.now_ms = 60000
        say(wlan.status())
    """
    with run_program(tmp_path, source, board=kind) as (board,):
        assert board.next_said() == [True, "Wifi Internal State Error" if kind == "esp32" else None]
        assert board.next_said() == [{"esp32": (201, 1010), "pico-w": (-2, 3)}[kind][joins_again]]


def test_deep_sleep_keeps_rtc_memory_and_power_cut_keeps_nvs(tmp_path):
    source = """
        import esp32
        rtc, store = machine.RTC(), esp32.NVS("app")
        boots = 0 if error_of(store.get_i32, "boots") else store.get_i32("boots")
        store.set_i32("boots", boots + 1)
        say(machine.reset_cause(), rtc.memory().decode(), time.localtime()[0], boots)
        rtc.memory("kept")
        rtc.datetime((2030, 5, 6, 0, 7, 8, 9, 0))
        machine.deepsleep(0 if boots else 100)
    """
    with run_program(tmp_path, source) as (board,):
        assert [board.next_said(), board.next_said()] == [[1, "", 2000, 0], [4, "kept", 2030, 1]]
        assert "brownout: the board starts after deep sleep" in board.lines
        board.switch("off")
        board.switch("on")
        assert board.next_said() == [1, "", 2000, 2]


ESCAPES = """
    import asyncio, requests, ssl, usocket
    join()
    for host, port in (("203.0.113.5", 1883), ("broker.example", 1883), ("localhost", 1884), ("127.0.0.9", 443)):
        log_in(host, port).close()
        log_in(host, port, usocket).close()
    secure = ssl.wrap_socket(log_in("broker.example", 8883), server_hostname="broker.example")
    asyncio.run(asyncio.open_connection("203.0.113.5", 1885))
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.sendto(b"x", ("127.0.0.9", 53))
    udp.sendto(bytes(48), socket.getaddrinfo("time.example", 123)[0][-1])
    server = socket.socket()
    server.bind(("0.0.0.0", 8080))
    server.listen(1)
    say(len(udp.recv(48)), requests.get("https://api.example/").json(), bool(error_of(lambda: os.system)))
    time.sleep(1000)
"""


def record_destinations(folder):
    """Runs inside the namespace, and prints where its TCP connections and other packets went."""
    import socket

    subprocess.run([shutil.which("ip", path="/usr/sbin:/sbin:/usr/bin:/bin"), "link", "set", "lo", "up"], check=True)
    assert [name for _index, name in socket.if_nameindex()] == ["lo"]
    sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x0800))
    sniffer.setblocking(False)

    def read_destinations(after_port=None):
        destinations = []
        with contextlib.suppress(BlockingIOError):
            while packet := sniffer.recv(100):
                if packet[9] != socket.IPPROTO_TCP or packet[33] == 0x02:  # or a SYN
                    destinations.append(f"{socket.inet_ntoa(packet[16:20])}:{int.from_bytes(packet[22:24])}")
        if after_port:  # before it starts its broker, and so before any board, the lab tries whether mosquitto runs
            del destinations[: destinations.index(f"127.0.0.1:{after_port}")]
        rows = [line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Ip:")]
        return {"sent_to": sorted(set(destinations)), "unroutable": int(dict(zip(*rows, strict=True))["OutNoRoutes"])}

    with run_program(Path(folder), ESCAPES) as (board,):
        said, description = board.next_said(), board.lab.description
        ports = (
            description["mqtt"]["port"],
            description["boards"]["b1"]["mqtt_port"],
            description["port_between_boards"],
        )
        of_board = read_destinations(ports[0]) | {"has_server": ":1F90 " in Path("/proc/net/tcp").read_text()}
    for address in (("127.0.0.9", 1883), ("203.0.113.5", 1883)):  # this is how an escape would look
        with socket.socket() as probe:
            probe.connect_ex(address)
    print(json.dumps([said, sorted(f"127.0.0.1:{port}" for port in ports), of_board, read_destinations()]))


@pytest.mark.needs("unshare", "ip", "mosquitto")
def test_program_reaches_nothing_but_the_lab(tmp_path):
    code = f"import sys; sys.path[:] = {sys.path!r}; from {__name__} import *; record_destinations(sys.argv[1])"
    command = ["unshare", "--map-root-user", "--net", sys.executable, "-c", code, str(tmp_path)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert result.returncode == 0, result.stderr
    said, lab_addresses, of_board, of_probes = json.loads(result.stdout)
    assert said == [48, {}, True]
    assert of_board == {"sent_to": lab_addresses, "unroutable": 0, "has_server": False}
    assert of_probes == {"sent_to": ["127.0.0.9:1883"], "unroutable": 1}


@pytest.mark.parametrize(("board", "free_kib"), [("esp32", 140), ("pico-w", 190)])
def test_board_has_its_models_memory_and_reports_a_leak(tmp_path, board, free_kib):
    source = """
        gc.collect()
        say(gc.mem_free())
        kept = []
        for count in range(24):
            log_in().close()
            kept += [bytearray(1024)] if count >= 12 else []
        say()
        time.sleep(1000)
    """
    with run_program(tmp_path, source, board=board) as (device,):
        assert device.next_said()[0] * 0.7 / 1024 == pytest.approx(free_kib, rel=0.1)
        device.next_said()
        memory = device.lab.power_state("b1")["memory"]
        assert measure_leak({**memory, "logins": memory["logins"][:12]}) is None
        assert measure_leak({**memory, "logins": memory["logins"][12:]}) == pytest.approx(1024, rel=0.2)


def test_broadcast_that_no_board_hears_is_named_as_a_stand_in(tmp_path):
    source = """
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b"hello", ("255.255.255.255", 5000))
        say()
    """
    with run_program(tmp_path, source) as (board,):
        board.next_said()
        assert board.lab.power_state("b1")["stand_ins"] == ["UDP"]
