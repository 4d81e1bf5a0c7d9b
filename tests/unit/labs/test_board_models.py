"""Each board model at each of its USB ports: from its USB identity and its banner to a rig file and a reset.

The board is a thread that speaks MicroPython's raw prompt, and runs what it gets against modules with a real board's
answers. The gateway's program is the real one, with a folder in place of /sys.
"""

from __future__ import annotations

import builtins
import os
import threading
import tty
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import pytest
from brownout.cli.rig_new_bench import choose_connections
from brownout.config.rig.boards import GatewaySpec, load_board_model, load_board_models
from brownout.config.rig.file import read_rig
from brownout.contracts import Support
from brownout.errors import GatewayToolError
from brownout.hardware.flashing.restart import restart_board
from brownout.labs.bench.hub_discovery import HubPort
from brownout.labs.bench.jig import Jig
from brownout.labs.bench.new_rig import GatewayFacts, format_bench_rig_file
from brownout.labs.bench.plan_validation import boards_without_reset_pin
from brownout.labs.desk.ports import identify_by_prompt
from brownout.on_gateway.serial_agent import GatewayPort, reset_board
from cli_runner import run_in_process
from fake_devices import FakeMicroPython, fake_serial_device
from mqtt_helpers import wait_until

# Kind of port -> its name under by-id, vendor, product, manufacturer, and whether RTS resets the board.
PORTS = {
    "bridge": ("usb-Silicon_Labs_CP2102N_USB_to_UART_Bridge_0001-if00-port0", "10c4", "ea60", "Silicon Labs", True),
    "serial-jtag": ("usb-Espressif_USB_JTAG_serial_debug_unit_34:85:18-if00", "303a", "1001", "Espressif", True),
    "otg": ("usb-Espressif_Systems_Espressif_Device_3485180000-if00", "303a", "4001", "Espressif Systems", False),
    "rp2": ("usb-MicroPython_Board_in_FS_mode_e6614c311b7e6f32-if00", "2e8a", "0005", "MicroPython", False),
}
# Model, machine name, KiB of memory, and how it reaches a bench's broker.
BOARDS = [
    ("esp32", "Generic ESP32 module with ESP32", 254, "plain"),
    ("esp32", "Generic ESP32 module with SPIRAM with ESP32", 4350, "tls"),
    ("esp32-c3", "ESP32C3 module with ESP32C3", 260, "plain"),
    ("esp32-c6", "ESP32C6 module with ESP32C6", 380, "tls"),
    ("esp32-s2", "Generic ESP32S2 module with ESP32S2", 180, "cable"),
    ("esp32-s2", "LOLIN_S2_MINI with ESP32-S2FN4R2", 2220, "tls"),
    ("esp32-s3", "Generic ESP32S3 module with ESP32S3", 330, "tls"),
    ("pico", "Raspberry Pi Pico with RP2040", 228, "cable"),
    ("pico-w", "Raspberry Pi Pico W with RP2040", 200, "tls"),
    ("pico-w", "Raspberry Pi Pico W with RP2040", 180, "plain"),
    ("pico-2", "Raspberry Pi Pico2 with RP2350", 480, "cable"),
    ("pico-2-w", "Raspberry Pi Pico 2 W with RP2350", 440, "tls"),
]
CASES = [
    pytest.param(*row, usb, id=f"{row[0]}-{row[2]}-{usb}") for row in BOARDS for usb in load_board_model(row[0]).usb
]
WIFI = {"ssid": "home", "password": "secret"}


class PromptBoard:
    def __init__(self, model, machine, memory_kib):
        self.resets = []
        self._modules = {
            "sys": SimpleNamespace(
                platform=load_board_model(model).platform,
                implementation=SimpleNamespace(_machine=machine, version=(1, 27, 0, "")),
                version="3.4.0; MicroPython v1.27.0 on 2025-12-09",
                maxsize=2**31 - 1,
            ),
            "gc": SimpleNamespace(mem_alloc=lambda: 4096, mem_free=lambda: memory_kib * 1024 - 4096),
            "machine": SimpleNamespace(unique_id=lambda: b"\x01\x02", reset=lambda: self.resets.append("prompt")),
        }
        if model.startswith("esp32"):
            regions = [(8192, 0, 0, 0), (memory_kib * 1024 - 8192, 1000, 1000, 1000)]  # a program has filled them
            self._modules["esp32"] = SimpleNamespace(HEAP_DATA=4, idf_heap_info=lambda _kind: regions)
        if model.startswith("esp32") or model.endswith("-w"):
            self._modules["network"] = SimpleNamespace(WLAN=object)

    def _import(self, name, *_args):
        return self._modules.get(name) or builtins.__import__(
            name if name in ("json", "binascii") else "no_such_module"
        )

    def _run(self, program):
        lines = []
        exec(program, {"__builtins__": vars(builtins) | {"__import__": self._import, "print": lines.append}})
        return b"OK" + "\r\n".join(lines).encode() + b"\x04\x04>"

    def serve(self, descriptor):
        typed, is_raw = b"", False
        with suppress(OSError):
            while byte := os.read(descriptor, 1):
                typed += byte
                if typed.endswith(b"\x05A\x01"):
                    answer = b"R\x00"  # it has no raw-paste mode
                elif byte in b"\x01\x02\x03":
                    is_raw = byte == b"\x01"
                    answer = b"raw REPL; CTRL-B to exit\r\n>" if is_raw else b"\r\n>>> "
                elif byte == b"\x04":
                    answer = self._run(typed[:-1].decode()) if is_raw else b"MPY: soft reboot\r\n"
                else:
                    continue
                typed = b""
                os.write(descriptor, answer)


@contextmanager
def plugged_in(board, port):
    board_end, host_end = os.openpty()
    tty.setraw(host_end)
    port.parent.mkdir(exist_ok=True)
    port.symlink_to(os.ttyname(host_end))
    thread = threading.Thread(target=board.serve, args=(board_end,))
    thread.start()
    try:
        yield
    finally:
        os.close(host_end)
        thread.join()
        os.close(board_end)


class GatewayWithBoard:
    """Runs `brownout-serial reset PORT` for a USB device with this identity."""

    def __init__(self, board, usb, sysfs):
        self._board, self._usb, self._sysfs = board, usb, sysfs

    def run(self, argv):
        assert argv[:2] == ["/bin/brownout-serial", "reset"]
        device = self._sysfs / os.path.basename(os.readlink(argv[2]))  # noqa: PTH115, PTH119
        (device / "device").mkdir(parents=True)
        for name, value in zip(("idVendor", "idProduct", "manufacturer"), PORTS[self._usb][1:], strict=False):
            (device / name).write_text(f"{value}\n")
        port = GatewayPort(argv[2])
        port.sysfs_tty_folder, port.descriptor = str(self._sysfs), -1
        port.set_lines = lambda dtr, rts: self._board.resets.extend(["rts"] * (rts and not dtr))
        if refusal := reset_board(port):
            raise GatewayToolError(refusal.decode(), "")


def test_every_model_of_a_chip_is_tried():
    assert {row[0] for row in BOARDS} == {model.name for model in load_board_models() if model.chip}


@pytest.mark.rest
@pytest.mark.parametrize(("model", "machine", "memory_kib", "connection", "usb"), CASES)
def test_desk_recognises_and_resets(tmp_path, model, machine, memory_kib, connection, usb):
    board, port = PromptBoard(model, machine, memory_kib), tmp_path / "by-id" / PORTS[usb][0]
    with plugged_in(board, port):
        command = ("rig", "new", "--port", str(port), "--wifi", "home")
        assert run_in_process(*command, folder=tmp_path, BROWNOUT_WIFI_PASSWORD="secret").returncode == 0
        (spec,) = read_rig(tmp_path / "rig.toml").boards
        assert (spec.model, spec.mesh) == (model, "serial" if connection == "cable" else "mqtt")
        assert run_in_process("power", "reset", "b1", "--rig", "rig.toml", folder=tmp_path).returncode == 0
        wait_until(lambda: board.resets == ["prompt"], "it is reset")


@pytest.mark.rest
@pytest.mark.parametrize("folder", ["by-id", "by-path"])
@pytest.mark.parametrize(("model", "machine", "memory_kib", "connection", "usb"), CASES)
def test_bench_recognises_and_resets(tmp_path, model, machine, memory_kib, connection, usb, folder):
    name, *_, resets_by_rts = PORTS[usb]
    port = tmp_path / folder / (name if folder == "by-id" else "platform-xhci-usb-0:1.2:1.0")
    board = PromptBoard(model, machine, memory_kib)
    with plugged_in(board, port):
        specs = choose_connections([identify_by_prompt(str(port))], WIFI, assume_yes=True)
        gateway = GatewaySpec("pi", "ssh", "pi.local", tools="/bin")
        facts = GatewayFacts("192.0.2.7", "/home/pi", True)
        (tmp_path / "rig.toml").write_text(
            format_bench_rig_file(gateway, facts, specs, {"b1": HubPort("1-1", 1)}, WIFI)
        )
        rig = read_rig(tmp_path / "rig.toml")
        (spec,) = rig.boards
        assert (spec.model, "cable" if spec.mesh == "serial" else "tls" if spec.tls else "plain") == (model, connection)
        assert resets_by_rts or rig.support["reset"] is Support.INJECTED
        jig = Jig(rig.place.jig, {"b1": GatewayWithBoard(board, usb, tmp_path / "sys")}, {"b1": spec.port})
        jig.pinless_boards = boards_without_reset_pin(rig)
        jig.restart_boards = lambda names: [restart_board(name, spec.port, 115_200) for name in names]
        jig.run("reset", ["b1"])
        wait_until(lambda: board.resets == ["rts" if resets_by_rts else "prompt"], "it is reset")


@pytest.mark.parametrize(
    ("model", "machine", "memory_kib", "image"),
    [
        ("esp32", "Generic ESP32 module with ESP32", 254, "ESP32_GENERIC-SPIRAM"),
        ("esp32", "Generic ESP32 module with SPIRAM with ESP32", 254, ""),
        ("esp32", "Generic ESP32 module with SPIRAM with ESP32", 4350, ""),
        ("esp32-s3", "Generic ESP32S3 module with ESP32S3", 330, "ESP32_GENERIC_S3-SPIRAM_OCT"),
        ("esp32-s3", "Generic ESP32S3 module with ESP32S3", 2370, ""),
        ("esp32-c3", "ESP32C3 module with ESP32C3", 260, ""),
    ],
)
def test_rig_new_and_doctor_name_the_image_for_unused_psram(tmp_path, model, machine, memory_kib, image):
    board = FakeMicroPython(machine=machine)
    board.modules["esp32"] = SimpleNamespace(HEAP_DATA=4, idf_heap_info=lambda _kind: [(memory_kib * 1024, 0, 0, 0)])
    with fake_serial_device(board) as port:
        commands = (f"rig new --ask --port {port}", "rig doctor")
        results = [run_in_process(*command.split(), folder=tmp_path) for command in commands]
    assert ("psram = true" in (tmp_path / "rig.toml").read_text()) == (memory_kib > 1024)
    for result in results:
        text = " ".join((result.stdout + result.stderr).split())
        assert ("runs without PSRAM" in text) == bool(image) and image in text
