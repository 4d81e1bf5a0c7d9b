"""Real boards: what the rig file says about them, their switches and their wiring, and what it lacks for a fault.

Desks and benches share this code. It must not know how a fault is carried out: config/faults/kinds.py says which part
does.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Self

from ...contracts import Support
from ...drivers.command import find_unknown_placeholder
from ...util.toml_keys import (
    BOOLEAN,
    PATH,
    RIG_FILE,
    TCP_PORT,
    TEXT,
    TEXTS,
    Key,
    TableKeys,
    integer_in,
    number_in,
    text_up_to,
)
from ...util.toml_reader import TomlTable
from ..faults.kinds import (
    CHIP_ONLY_KINDS,
    CONDITION,
    DESK_KINDS,
    KINDS,
    PAUSE,
    SITES,
    SUPPLY,
    SUPPLY_KINDS,
    UPTIME,
    WORLD,
)
from .boards import TXPOWER, BoardSpec, load_board_model, read_boards, read_computer_gateways, read_gateway
from .file import BrokerSpec, LabConfig, Rig
from .ledger import SafetySpec
from .outlets import MAX_VOLTS, MIN_VOLTS, OutletsSpec

JIG_PLACEHOLDERS: dict[str, tuple[str, ...]] = {  # command -> the placeholders that its template may use
    "reset": ("board", "port"),
    "unplug": ("board", "port"),
    "plug": ("board", "port"),
    "wipe": ("board", "port"),
    "arm": ("board", "port", "operation", "byte"),
}
JIG_COMMANDS_BY_FAULT = {
    "cut_mid_write": ("arm",),
    "unplug": ("plug", "unplug"),
}
# Faults of a journal that Brownout's own firmware lets the host cause at the board's prompt, with no wiring.
PROMPT_KINDS = ("wipe", "restore", "bitrot")
SWITCH_HINT = "[power.NAME], such as a USB hub that uhubctl can switch, relays or a network plug"
SUPPLY_HINT = "[power.NAME] whose driver sets one, such as ppk2 or sigrok; docs/guides/supply.md has the supplies"
UNSUPPORTED_HINT = "it is not possible on real boards; use --rig virtual"


def _read_jig_command(table: TomlTable, name: str) -> tuple[str, ...]:
    template, placeholders = table.values[name], JIG_PLACEHOLDERS[name]
    if not isinstance(template, list) or not template or not all(isinstance(argument, str) for argument in template):
        raise table.make_error(name, repr(template)[:60], 'a list of words such as ["boardjig", "reset", "{board}"]')
    if unknown_placeholder := find_unknown_placeholder(template, placeholders):
        raise table.make_error(name, unknown_placeholder, ", ".join(f"{{{word}}}" for word in placeholders))
    return tuple(template)


COMMAND = TEXTS.read_by(_read_jig_command)
WIFI_KEYS = TableKeys(RIG_FILE, "[wifi]", "The Wi-Fi network that real boards other than Pis join.", {
    "ssid": Key(text_up_to(32), "the network's name; it must offer 2.4 GHz"),
    "password": Key(text_up_to(64, 0), "the network's password; empty for an open network"),
    "txpower": Key(TXPOWER,
        "the transmit power, by default the chip's own. A Pico W rounds it down to a whole number", None, "dBm"),
})  # fmt: skip
BROKER_KEYS = TableKeys(RIG_FILE, "[broker]",
    "The MQTT broker of a bench. A local rig starts its own, and takes only `host`.", {
    "host": Key(TEXT, "the address at which the boards reach the broker"),
    "port": Key(TCP_PORT, "the port at which your computer connects, with TLS; usually 8883", 1883),
    "gateway": Key(TEXT, "the `[gateway.NAME]` that runs the broker"),
    "through_ssh": Key(BOOLEAN,
        "whether your computer reaches the broker through the gateway's sshd, as it always does behind a jump"
        " host", False),
    "unit": Key(text_up_to(64), "has no effect: the broker is the unit `brownout-broker`", None),
    "ca": Key(PATH, "the certificate authority's `FOLDER/ca.pem`, which `brownout rig setup` creates"),
    "passwords": Key(PATH, "`passwords.json` in the same folder, with the MQTT passwords"),
})  # fmt: skip
SAFETY_KEYS = TableKeys(RIG_FILE, "[safety]",
    "[Wear budgets](../guides/bench.md#budgets) and other limits that protect each real board.", {
    "cycles_per_hour": Key(integer_in(1, 100_000), "the most power cuts in any hour", SafetySpec.cycles_per_hour),
    "cycles_per_minute": Key(integer_in(1, 10_000), "the most power cuts in any minute", SafetySpec.cycles_per_minute),
    "erases_per_day": Key(integer_in(0, 100_000_000),
        "the most flash block erases in 24 hours; 0 selects the rate at which the flash lasts a year", 0),
    "stagger_s": Key(number_in(0, 60), "the delay between switching on one board and the next",
        SafetySpec.stagger_s),
    "most_volts": Key(number_in(MIN_VOLTS, MAX_VOLTS),
        "the highest setting of a programmable supply; by default 3.6 V, or 5.25 V if its `volts` is above 3.6"
        " V", None),
})  # fmt: skip
JIG_KEYS = TableKeys(RIG_FILE, "[jig]",
    "The commands that operate [extra wiring](../guides/boards.md#extra-wiring), as lists of arguments. They run"
    " without a shell, on a bench's gateway or else on your computer. `{board}` and `{port}` become the board's name"
    " and serial port. Pis do not use them.", {
    "reset": Key(COMMAND,
        'pulses the reset pin. On a gateway, `[".brownout/bin/brownout-serial", "reset", "{port}"]` resets an ESP32 by'
        " RTS. Without this key, boards are reset at their prompt", None),
    "unplug": Key(COMMAND, "disconnects the USB data lines, and leaves the power on", None),
    "plug": Key(COMMAND, "reconnects the data lines", None),
    "wipe": Key(COMMAND, "erases the journal while the outlet is off, for `wipe` and `restore`", None),
    "arm": Key(COMMAND,
        "prepares a circuit for `cut_mid_write`: it must cut the power `{byte}` bytes into flash operation number"
        " `{operation}`, counted from now. Operation 0 disarms it", None),
})  # fmt: skip


def needs_outlet(kind: str) -> bool:
    """Whether this fault switches the power of the boards that it hits."""
    return kind not in DESK_KINDS and KINDS[kind].group != "serial"


def describe_missing_wiring(
    kind: str, boards: Sequence[BoardSpec], jig: Collection[str], outlets: Mapping[str, OutletsSpec]
) -> str:
    """Describes what a rig file lacks for this fault; empty if nothing is missing."""
    if kind in DESK_KINDS:
        return ""
    if KINDS[kind].handler in (SITES, CONDITION, PAUSE, UPTIME, WORLD) and kind not in PROMPT_KINDS:
        return UNSUPPORTED_HINT
    if KINDS[kind].handler == SUPPLY:
        unsupplied_text = ", ".join(board.name for board in boards if not find_board_voltage_supply(board, outlets))
        return (
            unsupplied_text
            and f"the boards need an adjustable supply: give {unsupplied_text} an `outlet` of a {SUPPLY_HINT}"
        )
    missing = []
    if unswitched_boards := [board.name for board in boards if not board.outlet]:
        missing.append(
            f"the boards need a power switch: give {', '.join(unswitched_boards)} an `outlet` of a {SWITCH_HINT}"
        )
    if missing_commands := [f"`{command}`" for command in JIG_COMMANDS_BY_FAULT.get(kind, ()) if command not in jig]:
        missing.append(f"[jig] needs {' and '.join(missing_commands)}")
    return ", and ".join(missing)


def describe_missing_wifi(rig: Rig) -> str:
    """Names the boards that would be flashed for Wi-Fi, but given no network; empty if there are none."""
    names = [board.name for board in rig.boards if board.mesh == "mqtt" and load_board_model(board.model).chip]
    if rig.wifi is not None or not names:
        return ""
    return (
        f"{', '.join(names)} would use Wi-Fi, but {rig.source} has no [wifi]; add it, with `ssid` and `password`,"
        ' or set mesh = "serial" for those boards'
    )


def find_board_voltage_supply(board: BoardSpec, outlets: Mapping[str, OutletsSpec]) -> OutletsSpec | None:
    """The supply that sets this board's voltage, if there is one."""
    spec = outlets.get(board.outlet.rpartition("/")[0])
    return None if spec is None or spec.volts is None else spec


def desk_fault_support(
    boards: Sequence[BoardSpec], jig: Collection[str], outlets: Mapping[str, OutletsSpec]
) -> dict[str, Support]:
    """The support for each fault on boards at this machine. Their links and broker are created for each run."""
    best_support = {kind: Support.INJECTED if kind in DESK_KINDS else Support.PHYSICAL for kind in KINDS}
    if "reset" in jig or all(board.outlet for board in boards):
        best_support["reset"] = Support.PHYSICAL
    best_support |= dict.fromkeys(("bitrot",) if "wipe" in jig else PROMPT_KINDS, Support.INJECTED)
    return {
        kind: Support.ABSENT if describe_missing_wiring(kind, boards, jig, outlets) else support
        for kind, support in best_support.items()
    }


def limit_support_to_wiring(
    declared: Mapping[str, Support],
    boards: Sequence[BoardSpec],
    jig: Collection[str],
    outlets: Mapping[str, OutletsSpec],
) -> dict[str, Support]:
    """Returns the support that [faults] declares, but ABSENT for kinds whose wiring is missing."""
    unsupported = {
        kind for kind in CHIP_ONLY_KINDS if any(command not in jig for command in JIG_COMMANDS_BY_FAULT.get(kind, ()))
    }
    unsupported |= {kind for kind in SUPPLY_KINDS if describe_missing_wiring(kind, boards, jig, outlets)}
    if all(board.computer and not board.outlet for board in boards):
        unsupported |= set(filter(needs_outlet, KINDS))
    return {kind: Support.ABSENT if kind in unsupported else support for kind, support in declared.items()}


@dataclass(frozen=True)
class WiredLabConfig(LabConfig):
    """outlets: the boards' power switches. jig: commands for their other wiring."""

    table_header = "[[board]]"
    rung = "bench"
    is_wired = True
    tables = ("broker", "gateway", "wifi", "power", "links", "jig", "safety", "access_point")

    outlets: Mapping[str, OutletsSpec] = field(default_factory=dict)
    jig: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    safety: SafetySpec | None = None

    @classmethod
    def read(cls, document: TomlTable, rig: Rig) -> Rig:
        gateways = {name: read_gateway(name, table) for name, table in document.get_named_tables("gateway").items()}
        computers = read_computer_gateways(document, gateways)
        config = cls.read_wiring(document, tuple(gateways))
        _validate_supply_voltages(document, config.safety or SafetySpec(), config.outlets)
        boards = read_boards(document, gateways, computers)
        return replace(
            rig,
            place=config,
            boards=boards,
            gateways=gateways | computers,
            support=limit_support_to_wiring(rig.support, boards, config.jig, config.outlets),
            broker=_read_broker(document.get_table("broker")) if "broker" in document else None,
            wifi=WIFI_KEYS.read(document.get_table("wifi")) if "wifi" in document else None,
        )

    @classmethod
    def read_wiring(cls, document: TomlTable, gateways: Sequence[str]) -> Self:
        """Reads the place itself, without its boards. gateways: the names of the rig's gateways."""
        raise NotImplementedError

    def describe_missing_support(self, kind: str, boards: Sequence[BoardSpec]) -> str:
        return (
            describe_missing_wiring(kind, boards, self.jig, self.outlets)
            or f'[faults] must set {kind} = "physical" or "injected"'
        )


def _read_broker(table: TomlTable) -> BrokerSpec:
    table.reject_unknown_keys(*BROKER_KEYS)
    return BrokerSpec(BROKER_KEYS.get(table, "host"), BROKER_KEYS.get(table, "port"))


def read_safety_limits(document: TomlTable) -> SafetySpec:
    return SafetySpec(**SAFETY_KEYS.read(document.get_table("safety", {})))


def _validate_supply_voltages(document: TomlTable, safety: SafetySpec, outlets: Mapping[str, OutletsSpec]) -> None:
    """Raises UsageError if a supply's `volts` exceeds the safe limit."""
    for name, spec in outlets.items():
        if spec.volts is not None and spec.volts > (max_volts := safety.voltage_limit_v(spec.volts)):
            table = document.get_named_tables("power")[name]
            advice = "raise `most_volts` in [safety] if the boards tolerate more"
            raise table.make_error("volts", f"{spec.volts:g} V", f"up to {max_volts:g}; {advice}")


def read_jig_commands(document: TomlTable) -> dict[str, tuple[str, ...]]:
    return JIG_KEYS.read(document.get_table("jig", {}))
