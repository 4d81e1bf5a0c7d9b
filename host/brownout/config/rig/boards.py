"""Reads the boards of a rig file, how to reach them, and the bundled board models.

Must not know about the rest of a rig: file.py reads that.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path

from ...errors import UsageError
from ...util import resources
from ...util.serial_path import SerialPath
from ...util.toml_keys import (
    BOOLEAN,
    IDENTIFIER,
    MODEL_FILE,
    PATH,
    RIG_FILE,
    TABLE,
    TCP_PORT,
    TEXT,
    TEXTS,
    Key,
    TableKeys,
    ValueType,
    declare,
    integer_in,
    keys_of,
    number_in,
    one_of,
    text_up_to,
)
from ...util.toml_reader import REQUIRED, TomlTable, read_toml
from .health_checks import OVERRIDE_KEYS, BoardOverrides, read_board_overrides
from .outlets import read_board_outlet

_MAC_PATTERN = re.compile(r"[0-9a-f]{2}(:[0-9a-f]{2}){5}", re.ASCII)
_TAG_PATTERN = re.compile(r"[a-z0-9][a-z0-9_-]{0,31}", re.ASCII)
_DEVICE_PATTERN = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@:-]{0,14}", re.ASCII)
_HEX_PATTERN = re.compile(r"([0-9a-f]{2})+", re.ASCII)
RESERVED_NAMES = ("all", "voters", "host")  # these have a special meaning in topics
RFC2217_PREFIX = "rfc2217://"  # a serial port on a network server, reached from the board's gateway
NETWORK_PORT_PREFIXES = (RFC2217_PREFIX, "socket://")  # the second passes on bare bytes
_RFC2217_PATTERN = re.compile(r"rfc2217://[A-Za-z0-9._:\[\]-]{1,255}:[0-9]{1,5}", re.ASCII)
MAX_BOARDS = 200
MAX_SIMULATED_BOARDS = 1000
FIRST_LINK_PORT = 9001  # for boards without an mqtt_port
MESHES = ("mqtt", "serial")
VIRTUAL_MODEL = "virtual"
COMPUTER_MODEL = "raspberry-pi"  # the model of boards that are computers, reached by SSH
# such a board's serial port, under its tools folder; see on_gateway/board_agent.py
COMPUTER_CONSOLE_PATH = "board/run/console"
DEAD_PEER_TIMEOUT_S = 2.5  # a computer that loses power does not close its connections
# the chip whose clock a rig file may set; CLOCK_RANGE_MHZ is the range in its data sheet
ADJUSTABLE_CLOCK_CHIP = "rp2040"
SMALL_HEAP_PLATFORM = "esp32"  # the platform with no heap to spare
# Its `fetch_bytes` over Wi-Fi: about three decisions. With eight, a step takes half a second and 5 KB of heap.
SMALL_HEAP_FETCH_BYTES = 96
CLOCK_RANGE_MHZ = (48, 200)


@dataclass(frozen=True)
class BoardModel:
    """What all boards of one model have in common; see subjects/bundled/models."""

    # fmt: off
    name: str = declare(IDENTIFIER, "the model's name, as used for `model` in a rig file")
    description: str = declare(text_up_to(400), "which boards the model is for", "")
    platform: str = declare(IDENTIFIER,
        "the module in `firmware/brownout_node/ports` that adapts Brownout's firmware to this chip, such as `rp2`", "")
    ports: tuple[str, ...] = declare(TEXTS,
        "further modules in `firmware/brownout_node/ports` that are flashed to these boards", ())
    architecture: str | None = declare(text_up_to(16),
        "the processor for which mpy-cross, MicroPython's compiler, generates native code (its option `-march`)", None)
    baud_rate: int = declare(integer_in(1200, 10_000_000),
        "the default speed of the serial console", 115_200, unit="bit/s")
    block_bytes: int = declare(integer_in(48, 4096),
        "the size of the pieces in which `brownout flash` sends a file. Any ESP32 behind a UART adapter uses the value"
        " of the model `esp32`", 96)
    window_bytes: int = declare(integer_in(64, 1_000_000),
        "how much `brownout flash` sends before it waits for the board's answer. Any ESP32 behind a UART adapter uses"
        " the value of the model `esp32`", 200)
    erase_cycles: int = declare(integer_in(1000, 10_000_000),
        "the number of erases that each flash block is rated for; the limits on wear are derived from it", 100_000)
    boots_within_s: float = declare(number_in(1, 600),
        "how long Brownout waits, after a fault has restarted a board, for the firmware to report its boot", 15.0)
    image: str = declare(text_up_to(64), "the name of the board's MicroPython image at micropython.org/download", "")
    psram_image: str = declare(text_up_to(100),
        "the variant of that image that uses PSRAM, and the modules that need it", "")
    chip: str = declare(text_up_to(16), "the value of `--chip` for these boards in `brownout chip write`", "")
    machine: str = declare(text_up_to(200),
        "a regular expression that recognises these boards in the machine name that MicroPython's banner ends with", "")
    usb: tuple[str, ...] = declare(TEXTS,
        "the kinds of USB port that such boards have: `bridge`, `serial-jtag`, `otg` or `rp2`", ())
    slower: float = declare(number_in(1, 100),
        "the factor by which a campaign's times are scaled on slow real boards. The largest value among a rig's"
        " models applies; if that is 1, the boards' measured speed decides. A campaign is not scaled if it sets"
        " every time in `[timing]`, or tests your own firmware (`[under_test]`)", 1.0)
    # fmt: on


NO_MODEL = BoardModel(
    "", "a board that keeps its own firmware", "", (), None, 115_200, 0, 0, 100_000, boots_within_s=45
)


@dataclass(frozen=True)
class GatewaySpec:
    """How a gateway is reached. transport: "local" or "ssh". What is empty of a login comes from ~/.ssh/config."""

    name: str
    transport: str
    host: str = ""
    port: int = 22
    user: str = ""
    key: str = ""
    known_hosts: str = ""
    tools: str = ""  # the folder in which `brownout rig setup-gateway` installs its tools
    agent: bool = False  # ssh-agent holds the key
    gone_after_s: float = 0.0  # closes a connection that does not answer for this long; 0 leaves it to the kernel
    has_port: bool = True  # False: ~/.ssh/config may name another

    @property
    def login_keys(self) -> dict[str, object]:
        """Its login as keys of a rig file, without what ~/.ssh/config supplies, so that copies work for others."""
        keys = {"host": self.host, "port": self.has_port and self.port, "user": self.user, "key": self.key}
        keys |= {"known_hosts": self.known_hosts, "agent": self.agent}
        return {name: value for name, value in keys.items() if value}


_NO_GATEWAY = GatewaySpec("", "")


@dataclass(frozen=True)
class BoardSpec:
    """One board of the rig. `port` is its serial port, empty for boards that exist only during a run."""

    name: str
    model: str = "virtual"  # empty: it keeps its own firmware, and is never flashed
    port: str = ""
    gateway: str = ""
    mesh: str = "mqtt"
    address: str = ""  # on a bench: the board's IP address, for its gateway's nftables rules
    mqtt_port: int = 1883  # where a bench's board finds the broker, through its gateway's proxy
    outlet: str = ""  # NAME/NUMBER: an outlet of [power.NAME]
    device: str = ""  # the gateway's network device that leads only to this board, for tc
    computer: bool = False  # reached directly by SSH: it is its own gateway, which loses power with it
    access_point: str = ""  # the [access_point.NAME] that the board's radio connects to
    station: str = ""  # the MAC address of its radio
    tags: tuple[str, ...] = ()  # the user's own tags; tags.py adds the others
    unique_id: str = ""  # machine.unique_id() in hex; finds a board whose cable was moved
    clock_mhz: int = 0  # the processor clock; 0 keeps MicroPython's default
    flight: bool | None = None  # whether it records its inputs for replay; None: unless it is an ESP32 without room
    baud_rate: int = 0  # of the console, if it keeps its own firmware; 0 uses its model's rate
    overrides: BoardOverrides = BoardOverrides()  # noqa: RUF009 - it is frozen
    psram: bool = False  # an ESP32 that has megabytes of memory
    tls: bool = True  # whether it uses TLS on a bench
    txpower_dbm: float | None = None  # None: as in [wifi]
    boots_within_s: float | None = None  # None: measured, or as its model says

    @property
    def console_baud_rate(self) -> int:
        return self.baud_rate or load_board_model(self.model).baud_rate


def _read_tags(table: TomlTable, name: str) -> tuple[str, ...]:
    tags: tuple[str, ...] = table.get_text_list(name, description='a list of words such as ["shelf-2", "old"]')
    for tag in tags:
        if not _TAG_PATTERN.fullmatch(tag) or tag in ("and", "or", "not"):
            raise table.make_error("tags", repr(tag), "words of a-z, 0-9, - and _, but not and, or, not")
    return tags


def read_network_device_name(table: TomlTable, name: str = "device") -> str:
    """Reads the name of a network device; empty if the table has none."""
    text: str = table.get_text(name, "", max_length=15)
    if text and not _DEVICE_PATTERN.fullmatch(text):
        raise table.make_error("device", repr(text), "the name of a network device such as lan3")
    return text


def _lowercase_text(pattern: re.Pattern[str], max_length: int, allowed: str) -> ValueType:
    def read(table: TomlTable, name: str) -> str:
        if not pattern.fullmatch(text := table.get_text(name, max_length=max_length).lower()):
            raise table.make_error(name, repr(text), allowed)
        return str(text)

    return TEXT.read_by(read)


MODEL_NAME = TEXT.read_by(lambda table, _name: read_model_name(table))
TXPOWER = number_in(2, 31, description="dBm")
SSH_KEYS = TableKeys(RIG_FILE, "[board.ssh]", "The SSH login of the Raspberry Pi in the `[[board]]` table above it.", {
    "host": Key(TEXT,
        "a host name, an IP address, or an [alias of `ssh`](../guides/bench.md#ssh-names), whose settings supply the"
        " defaults of the next four keys"),
    "port": Key(TCP_PORT, "the port of the SSH server", None),
    "user": Key(text_up_to(64), "the user to log in as", None),
    "key": Key(PATH, "the file with the private key; no other key is then tried", None),
    "known_hosts": Key(PATH, "the file with the host key; an unknown or changed key is refused", None),
    "agent": Key(BOOLEAN, "if true, `key` is used through ssh-agent; needed if it has a passphrase", False),
    "tools": Key(text_up_to(1024),
        "the folder for Brownout's programs; a relative path starts at the user's home", ".brownout/bin"),
})  # fmt: skip
GATEWAY_KEYS = TableKeys(RIG_FILE, "[gateway.NAME]",
    "A Linux machine to which boards or power switches are connected.", {
    "transport": Key(one_of(("local", "ssh")), "`local` is this machine, and takes no other key"),
    **SSH_KEYS.keys,
})  # fmt: skip
BOARD_KEYS = TableKeys(RIG_FILE, "[[board]]", "One real board. Repeat the table for each board.", {
    "name": Key(IDENTIFIER, "the board's name; the shipped campaigns expect b1, b2 and so on"),
    "model": Key(MODEL_NAME,
        "one of the [board models](#board-models). A board without one keeps its own firmware", ""),
    "port": Key(TEXT,
        "the serial port, preferably under /dev/serial/by-id or by-path. A serial server is `rfc2217://HOST:PORT`, or"
        " `socket://HOST:PORT` without DTR and RTS, and needs a `gateway` that uses SSH"),
    "gateway": Key(TEXT, "the gateway that the board is plugged into. A bench needs one that uses SSH", None),
    "mesh": Key(one_of(MESHES), "whether messages to other boards go over the network or over the USB cable", "mqtt"),
    "tls": Key(BOOLEAN,
        "whether the board connects to a bench's broker with TLS; [small boards"
        " cannot](../concepts/security.md#boards-without-tls)", True),
    "mqtt_port": Key(TCP_PORT,
        "the board's MQTT port, by default 1883. On a bench, several boards without this key get ports from 9001 up. A"
        " local rig uses it only for your own firmware", None),
    "outlet": Key(TEXT,
        "`NAME/NUMBER`: the outlet of `[power.NAME]` that powers only this board. Power faults need it, and a bench"
        " requires it for all boards but Pis", None),
    "boots_within_s": Key(number_in(1, 600),
        "the time limit for a boot. By default twice the first boot of the run, and at least the [model's"
        " limit](#board-models)", None),
    "txpower": Key(TXPOWER, "overrides `txpower` in `[wifi]`", None, "dBm"),
    "device": Key(TEXT.read_by(read_network_device_name),
        "the gateway's network interface that leads only to this board, for faults that `[links]` sets to `tc`", None),
    "ssh": Key(TABLE, "replaces `port` and `gateway` for a `raspberry-pi` on a bench", None),
    "access_point": Key(TEXT, "the `[access_point.NAME]` that the board joins; requires `station`", None),
    "station": Key(_lowercase_text(_MAC_PATTERN, 17, "the MAC address of its radio, such as 24:6f:28:00:00:01"),
        "the board's Wi-Fi MAC address; requires `access_point`", None),
    "id": Key(_lowercase_text(_HEX_PATTERN, 64, "the value of machine.unique_id() in hex, such as e6614c311b7e6f35"),
        "`machine.unique_id()` in hex. A local rig finds a moved board by it, except in outage tests", None),
    "tags": Key(TEXTS.read_by(_read_tags), "labels by which `--where` selects boards", None),
    "clock_mhz": Key(integer_in(*CLOCK_RANGE_MHZ),
        "the [processor clock of a Pico or Pico W](../guides/boards.md#overclocking-a-pico), if the chip can generate"
        " it exactly", None),
    "flight": Key(BOOLEAN,
        "whether the board records its inputs for `brownout replay`, which takes 5 KiB of heap. By default it does,"
        " but an ESP32 without PSRAM only if MicroPython 1.30 leaves it room", None),
    "psram": Key(BOOLEAN, "whether an ESP32's MicroPython uses PSRAM", False),
    "baud_rate": Key(integer_in(300, 10_000_000),
        "the console speed of your own firmware; by default 115200", None, "bit/s"),
    "dtr": Key(BOOLEAN,
        "whether DTR is asserted on the open port; [some"
        " adapters](../guides/troubleshooting.md#a-board-cannot-be-flashed) need false", True),
    "rts": Key(BOOLEAN, "whether RTS is asserted on the open port", True),
    **OVERRIDE_KEYS.without("mac").keys,
})  # fmt: skip
MODEL_KEYS = TableKeys(MODEL_FILE, "[model]",
    "What all boards of one type share.", keys_of(BoardModel)).with_defaults(platform=REQUIRED)  # fmt: skip


def read_model_name(table: TomlTable, default: str | None = None) -> str:
    models = resources.toml_names_in(resources.board_models_directory())
    name: str = table.get_choice("model", models) if default is None else table.get_choice("model", models, default)
    return name


def read_gateway(name: str, table: TomlTable) -> GatewaySpec:
    table.reject_unknown_keys(*GATEWAY_KEYS)
    transport = GATEWAY_KEYS.get(table, "transport")
    if transport == "local":
        table.reject_unknown_keys("transport")
        return GatewaySpec(name, transport, tools=str(Path.home() / ".brownout/bin"))
    return _read_ssh_gateway(name, table)


def _read_ssh_gateway(name: str, table: TomlTable) -> GatewaySpec:
    return GatewaySpec(name, **GATEWAY_KEYS.with_defaults(transport="ssh").read(table), has_port="port" in table)


def read_computer_gateways(document: TomlTable, gateways: Mapping[str, GatewaySpec]) -> dict[str, GatewaySpec]:
    """Reads the SSH settings of boards that are computers. Each becomes a gateway with the board's name."""
    computers: dict[str, GatewaySpec] = {}
    for table in document.get_table_array("board"):
        if "ssh" not in table:
            if table.values.get("model") == COMPUTER_MODEL:
                raise table.make_error("ssh", "is missing", f"a table that says how this {COMPUTER_MODEL} is reached")
            continue
        name, ssh_table = table.get_identifier("name"), table.get_table("ssh")
        ssh_table.reject_unknown_keys(*SSH_KEYS)
        if read_model_name(table) != COMPUTER_MODEL:
            raise table.make_error(
                "ssh", f"cannot be used with a {table.get_text('model')}", f'model = "{COMPUTER_MODEL}"'
            )
        for key in ("port", "gateway", "device", "dtr", "rts"):
            if key in table:
                raise table.make_error(
                    key, "cannot be used with [board.ssh]", "neither port, gateway, device, dtr nor rts"
                )
        spec = replace(_read_ssh_gateway(name, ssh_table), gone_after_s=DEAD_PEER_TIMEOUT_S)
        if name in gateways:
            raise table.make_error("name", f"{name!r} is already the name of a gateway", "another name")
        if (spec.host, spec.port) in [(other.host, other.port) for other in computers.values()]:
            raise ssh_table.make_error("host", f"{spec.host!r} is already used by another board", "each computer once")
        computers[name] = spec
    return computers


def read_boards(
    document: TomlTable, gateways: Mapping[str, GatewaySpec], computers: Mapping[str, GatewaySpec]
) -> tuple[BoardSpec, ...]:
    tables = document.get_table_array("board")
    if not 1 <= len(tables) <= MAX_BOARDS:
        raise document.make_error("board", f"{len(tables)} boards", f"1 to {MAX_BOARDS} tables [[board]]")
    boards: list[BoardSpec] = []
    for table in tables:
        table.reject_unknown_keys(*BOARD_KEYS)
        computer = computers.get(BOARD_KEYS.get(table, "name"))
        board = _read_board(table, document, tuple(gateways), computer)
        if board.name in RESERVED_NAMES or board.name in [other.name for other in boards]:
            raise table.make_error("name", repr(board.name), f"each name once, and none of {', '.join(RESERVED_NAMES)}")
        if board.port.startswith("-"):
            raise table.make_error("port", repr(board.port), "a path that cannot be mistaken for an option")
        if board.port.startswith(RFC2217_PREFIX) and not _RFC2217_PATTERN.fullmatch(board.port):
            raise table.make_error("port", repr(board.port), "a server such as rfc2217://127.0.0.1:4000")
        if board.port.startswith(RFC2217_PREFIX) and gateways.get(board.gateway, _NO_GATEWAY).transport != "ssh":
            raise table.make_error(
                "port", f"{board.port!r} can only be reached through a gateway", "a `gateway` that uses SSH"
            )
        if not computer and board.port in [other.port for other in boards]:
            raise table.make_error("port", f"{board.port!r} belongs to another board", "each serial port once")
        if board.device and (board.gateway, board.device) in [(other.gateway, other.device) for other in boards]:
            raise table.make_error(
                "device",
                f"{board.device!r} leads to another board too",
                "a network interface that leads only to this board",
            )
        if bool(board.access_point) != bool(board.station):
            raise table.make_error(
                "station", "must be set together with access_point", "both access_point and station, or neither"
            )
        if board.access_point and computer:
            raise table.make_error(
                "access_point", "would also cut the SSH connection to this computer", "boards with a cable"
            )
        if board.station and board.station in [other.station for other in boards]:
            raise table.make_error(
                "station", f"{board.station!r} belongs to another board", "the address of this board's radio"
            )
        if board.unique_id and board.unique_id in [other.unique_id for other in boards]:
            raise table.make_error(
                "id", f"{board.unique_id!r} belongs to another board", "no unique_id, if boards have the same one"
            )
        same_outlet_boards = [
            other.name
            for other in boards
            if board.outlet and _outlet_identity(board, document) == _outlet_identity(other, document)
        ]
        if same_outlet_boards:
            raise table.make_error(
                "outlet", f"{board.outlet!r} feeds {same_outlet_boards[0]} too", "an outlet for this board alone"
            )
        boards.append(board)
    return _assign_mqtt_ports(boards, [table for table in tables if "mqtt_port" not in table], document)


def _read_board(
    table: TomlTable, document: TomlTable, gateways: Sequence[str], computer: GatewaySpec | None
) -> BoardSpec:
    model, overrides = BOARD_KEYS.get(table, "model"), read_board_overrides(table)
    keys = BOARD_KEYS
    if computer:
        keys = keys.with_defaults(port=f"{computer.tools}/{COMPUTER_CONSOLE_PATH}", gateway=computer.name)
    values = keys.read(
        table,
        gateway=one_of(gateways),
        access_point=one_of(document.get_named_tables("access_point")),
        outlet=TEXT.read_by(read_board_outlet, document=document),
        clock_mhz=TEXT.read_by(lambda *_place: read_clock_mhz(table, model)),
    )
    line_settings = values["dtr"], values["rts"], values.get("baud_rate", 0)
    if not computer and line_settings != (True, True, 0):
        values["port"] = SerialPath.with_control_lines(values["port"], *line_settings)
    values |= {"unique_id": values.get("id", ""), "txpower_dbm": values.get("txpower"), "overrides": overrides}
    names = values.keys() & {entry.name for entry in fields(BoardSpec)}
    return BoardSpec(**{name: values[name] for name in names}, computer=computer is not None)


def _assign_mqtt_ports(
    boards: Sequence[BoardSpec], tables_without_port: Sequence[TomlTable], document: TomlTable
) -> tuple[BoardSpec, ...]:
    """Gives the next free ports to boards without an `mqtt_port`: each board needs its own on the link proxy."""
    if "links" not in document or len(tables_without_port) < 2:
        return tuple(boards)
    names = [table.get_identifier("name") for table in tables_without_port]
    used_ports = {board.mqtt_port for board in boards if board.name not in names}
    used_ports.add(document.get_table("broker", {}).get_integer("port", 1, 65535, 1883))
    used_ports.add(document.get_table("links").get_integer("plain_port", 1, 65535, 1883))
    free_ports = (port for port in range(FIRST_LINK_PORT, 65536) if port not in used_ports)
    ports = dict(zip(names, free_ports, strict=False))
    return tuple(replace(board, mqtt_port=ports.get(board.name, board.mqtt_port)) for board in boards)


def read_clock_mhz(table: TomlTable, model: str) -> int:
    """Reads and validates `clock_mhz` for a board of this model; 0 if the table has none."""
    if "clock_mhz" not in table:
        return 0
    if load_board_model(model).chip != ADJUSTABLE_CLOCK_CHIP:
        raise table.make_error(
            "clock_mhz",
            f"cannot be used with {model or 'a board without a model'}",
            f"a board with an {ADJUSTABLE_CLOCK_CHIP.upper()}: pico, pico-w",
        )
    mhz: int = BOARD_KEYS.get(table, "clock_mhz")
    # The PLL multiplies the 12 MHz crystal up to between 750 and 1600 MHz, then divides twice, each time by 1 to 7.
    dividers = {first * second for first in range(1, 8) for second in range(1, 8)}
    if not any(750 <= mhz * divider <= 1600 and mhz * divider % 12 == 0 for divider in dividers):
        raise table.make_error(
            "clock_mhz", f"{mhz} MHz cannot be derived from the 12 MHz crystal", "125, 133, 150, 200 and others"
        )
    return mhz


def _outlet_identity(board: BoardSpec, document: TomlTable) -> tuple[object, str]:
    """Identifies a board's outlet as (switch settings, number), since two [power.NAME] tables may be one switch."""
    name, _, number = board.outlet.rpartition("/")
    return (document.get_named_tables("power")[name].values, number.lstrip("0")) if name else (None, "")


def load_board_model(name: str) -> BoardModel:
    """Loads a bundled board model by name."""
    if not name:
        return NO_MODEL
    directory = resources.board_models_directory()
    if name not in resources.toml_names_in(directory):
        raise UsageError(f"unknown board model {name!r}; allowed: {', '.join(resources.toml_names_in(directory))}")
    return read_board_model(directory / f"{name}.toml")


def load_board_models() -> list[BoardModel]:
    return [load_board_model(name) for name in resources.toml_names_in(resources.board_models_directory())]


def with_uart_window(model: BoardModel) -> BoardModel:
    """The model with the small pieces that an ESP32 behind a UART adapter can take while it is flashed."""
    uart_model = load_board_model(SMALL_HEAP_PLATFORM)
    return replace(model, block_bytes=uart_model.block_bytes, window_bytes=uart_model.window_bytes)


def read_board_model(path: Path) -> BoardModel:
    document = TomlTable(read_toml(path), str(path))
    document.reject_unknown_keys("model")
    return BoardModel(**MODEL_KEYS.read(document.get_table("model")))
