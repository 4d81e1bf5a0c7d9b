"""The hardware around the guest: its network, two chained USB hubs, and five mock ESP32s behind FTDI adapters.

    python -m real_gateway.hardware IMAGE_FOLDER STATE_FOLDER

It must run in a network namespace of its own. QEMU emulates hubs and adapters, and its trace tells what the guest's
kernel does to them, so a board loses its power when its port really does. SIGUSR1 resets the gateway hard.
"""

import asyncio
import fcntl
import os
import re
import signal
import socket
import subprocess
import sys
import termios
from pathlib import Path

from brownout.labs.components import flash_image
from brownout.labs.components.chip import ChipModel
from brownout.labs.components.memory import BoardMemory
from brownout.labs.components.process import find_micropython, spawn
from brownout_virtual import directory
from brownout_virtual.bench.delays import Delays
from brownout_virtual.bench.wired_chip import WiredChip

from .image import HOST_ADDRESS, GuestImage, run

HUB_PORTS = ("1", "1.4")  # QEMU's paths of USB ports; the second hub is plugged into the first
BOARD_PORTS = {"b1": "1.1", "b2": "1.2", "b3": "1.3", "b4": "1.4.1", "b5": "1.4.2"}
BRIDGE, TAP = "lan", "gateway"
TRACED = ("xhci_reset", "xhci_slot_address", "hub_set_port_feature", "hub_clear_port_feature", "serial_handle_control")
# What protects a real machine only costs an emulated one time.
KERNEL_OPTIONS = "root=/dev/vda ro console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps nokaslr audit=0"
# Requests of Linux's driver to an FTDI adapter, and the bits of the second.
FTDI_RESET, FTDI_SET_LINES, DTR, RTS = 0x4000, 0x4001, 1, 2
FIFO_BYTES, FIFO_POLL_S = 256, 0.005
MAX_UNSENT_BYTES = 65536


class AdapterBoard:
    """A mock ESP32 with its USB adapter, and its Wi-Fi as a link to the bridge."""

    def __init__(self, name, model, paths):
        self._name, self._loop = name, asyncio.get_running_loop()
        self._adapter = None  # the socket of QEMU's adapter, which is on the bus while this is connected
        self._unsent, self._is_port_open, self._lines = bytearray(), False, 0
        self._send_timer = self._join_timer = None
        self._create_network()
        image = paths.flash / f"{name}.bin"
        flash_image.prepare(image, model.geometry, paths.flash / "empty", erase=False)
        prefix = ("nsenter", f"--net=/run/netns/{name}")
        self.chip = WiredChip(name, model, image, paths.serial / name, prefix, lambda _on: None, self._join_wifi)
        self.chip.boot_s, self.chip.load_s = Delays.chip_boot_s, Delays.firmware_load_s
        self._console = self.chip.cable._port_slave
        os.set_blocking(self._console, False)
        self._loop.add_reader(self._console, self._read_console)

    def _create_network(self):
        name, number = self._name, 10 + int(self._name[1:])
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "master", BRIDGE, "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "-n", name, "address", "add", f"{HOST_ADDRESS.rpartition('.')[0]}.{number}/24", "dev", "eth0")
        run("ip", "-n", name, "link", "set", "eth0", "up")

    def _join_wifi(self):
        self._leave_wifi()
        self._join_timer = self._loop.call_later(Delays.wifi_join_s, run, "ip", "link", "set", self._name, "up")

    def _leave_wifi(self):
        if self._join_timer is not None:
            self._join_timer.cancel()
        run("ip", "link", "set", self._name, "down")

    def _start_chip(self, cause):
        self.chip.power_on(cause)
        self._join_wifi()

    def _stop_chip(self):
        """Its link goes before its process does, so that its connections die in silence, as a real board's do."""
        self.chip.set_paused(True)
        self._leave_wifi()
        self.chip.power_off()

    def set_power(self, is_on):
        if is_on == (self._adapter is not None):
            return
        self._unsent.clear()
        self._is_port_open, self._lines = False, 0
        if is_on:
            self._adapter = socket.socket(socket.AF_UNIX)
            self._adapter.connect(f"{self._name}.sock")
            self._loop.add_reader(self._adapter, self._read_adapter)
            self._start_chip("power on")
        else:
            self._loop.remove_reader(self._adapter)
            self._adapter.close()
            self._adapter = None
            self._stop_chip()

    def handle_request(self, request, value):
        if request == FTDI_RESET and not value:  # the port is being opened, and what the board said before is lost
            self._is_port_open = True
            self._unsent.clear()
        elif request == FTDI_SET_LINES and self._adapter is not None:
            # The high byte says which lines to change. A development board is in reset while it has RTS alone.
            changed, was_in_reset = value >> 8, self._lines == RTS
            self._lines = (self._lines & ~changed | value & changed) & (DTR | RTS)
            if self._lines == RTS and not was_in_reset:
                self._stop_chip()
            elif self._lines != RTS and was_in_reset:
                self._start_chip("reset")

    def _read_adapter(self):
        try:
            data = self._adapter.recv(4096)
        except ConnectionError:
            data = b""
        if not data:  # QEMU has ended
            self.set_power(False)
            return
        with open(self._console, "wb", buffering=0, closefd=False) as console:
            console.write(data)

    def _read_console(self):
        with open(self._console, "rb", buffering=0, closefd=False) as console:
            data = console.read(4096)
        if data and self._is_port_open:
            self._unsent += data
            del self._unsent[:-MAX_UNSENT_BYTES]
        if self._send_timer is None:
            self._fill_fifo()

    def _fill_fifo(self):
        """Hands QEMU little at a time. What waited in the socket would outlive a port that is closed."""
        self._send_timer = None
        if self._unsent and not any(fcntl.ioctl(self._adapter, termios.TIOCOUTQ, bytes(4))):
            del self._unsent[: self._adapter.send(self._unsent[:FIFO_BYTES])]
        if self._unsent:
            self._send_timer = self._loop.call_later(FIFO_POLL_S, self._fill_fifo)


class GuestHardware:
    def __init__(self, image, state):
        self._image, self._loop = image, asyncio.get_running_loop()
        self._qemu = None
        self._ports_by_address = {}  # a USB device's address -> its path of ports
        self._trace, self._trace_writer = os.pipe()
        paths = directory.Paths(state)
        directory.make(paths)
        directory.install_rom(paths)
        os.chdir(state)
        create_network()
        model = ChipModel(
            find_micropython().path, paths.rom, flash_image.Geometry(), BoardMemory(0), real_timings=True, niceness=0
        )
        flash_image.create(paths.flash / "empty", model.geometry)
        self._boards = {port: AdapterBoard(name, model, paths) for name, port in BOARD_PORTS.items()}
        if not Path("disk.qcow2").exists():
            run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", image.disk, "disk.qcow2")

    async def run(self):
        self._loop.add_signal_handler(signal.SIGCHLD, lambda: [board.chip.check() for board in self._boards.values()])
        self._loop.add_signal_handler(signal.SIGUSR1, self._reset_gateway)
        self._reset_gateway()
        reader = asyncio.StreamReader()
        await self._loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(self._trace, "rb"))
        async for line in reader:
            self._follow_trace(line.decode())

    def _reset_gateway(self):
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()
        for board in self._boards.values():
            board.set_power(False)
        self._qemu = spawn(build_qemu_command(self._image), stderr=self._trace_writer)

    def _follow_trace(self, line):
        if match := re.search(r"xhci_slot_address slotid (\d+), port (\S+)", line):
            self._ports_by_address[match[1]] = match[2]
        elif match := re.search(r"hub_(set|clear)_port_feature dev (\d+), port (\d+), feature power", line):
            if board := self._boards.get(f"{self._ports_by_address.get(match[2])}.{match[3]}"):
                board.set_power(match[1] == "set")
        elif match := re.search(r"serial_handle_control dev \d+:(\d+) got control (\w+), value (\w+)", line):
            if board := self._boards.get(self._ports_by_address.get(match[1])):
                board.handle_request(int(match[2], 16), int(match[3], 16))
        elif "xhci_reset" in line:  # this resets the hubs, which turn their ports off
            for board in self._boards.values():
                board.set_power(False)
        elif "usb_" not in line:
            print(line, end="", file=sys.stderr, flush=True)


def create_network():
    links = subprocess.run(["ip", "-o", "link", "show", "up"], capture_output=True, text=True, check=True).stdout
    if links.strip():
        raise SystemExit("this must run in a new network namespace; `make real-gateway` makes one")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", BRIDGE, "address", "02:00:00:00:77:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{HOST_ADDRESS}/24", "dev", BRIDGE)
    run("ip", "tuntap", "add", TAP, "mode", "tap")
    run("ip", "link", "set", TAP, "master", BRIDGE, "up")


def build_qemu_command(image):
    options = [
        ("-accel", "kvm" if os.access("/dev/kvm", os.W_OK) else "tcg"),
        ("-m", "1024"),
        ("-display", "none"),
        ("-pidfile", "qemu.pid"),
        ("-kernel", image.kernel),
        ("-initrd", image.initrd),
        ("-append", KERNEL_OPTIONS),
        ("-drive", "file=disk.qcow2,if=virtio"),
        ("-serial", "file:console.log"),
        ("-netdev", f"tap,id=lan,ifname={TAP},script=no,downscript=no"),
        ("-device", "virtio-net-pci,netdev=lan,romfile="),
        ("-device", "virtio-rng-pci"),
        ("-device", "qemu-xhci"),
    ]
    options += [("-device", f"usb-hub,port={port},ports=4,port-power=on") for port in HUB_PORTS]
    for name, port in BOARD_PORTS.items():
        options.append(("-chardev", f"socket,id={name},path={name}.sock,server=on,wait=off"))
        options.append(("-device", f"usb-serial,port={port},chardev={name},serial=0001"))  # as on cheap adapters
    options += [("-trace", f"usb_{name}") for name in TRACED]
    return ["qemu-system-x86_64", "-nodefaults", *(str(word) for option in options for word in option)]


async def main(image_folder, state_folder):
    await GuestHardware(GuestImage(image_folder), Path(state_folder).resolve()).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))  # its children die with it
