"""Times a bench: a power command over SSH, the spread of a power cut across all boards, and flashing them.

It builds a bench of network namespaces with twenty boards on four gateways, which needs root. Its serial ports are
limited to a UART's speed, like those of real boards. The firmware build must not be counted.
"""

from __future__ import annotations

import dataclasses
import os
from contextlib import closing

from ...config.rig.boards import load_board_model
from ...errors import RigError
from ...hardware.flashing.build import build_firmware
from ...labs.bench.lab import BenchLab
from ...labs.bench.power import BenchPower
from .flashing import BOARD_COUNT, time_flashing
from .measurements import Measurement
from .workbench import GATEWAY_COUNT, Workbench, temporary_namespace_bench

COMMAND_COUNT = 60
CUT_COUNT = 5
POWER_COMMAND = ("uhubctl", "-N", "-l", "1-1", "-p", "1")
MAX_COMMAND_MS, MAX_SPREAD_MS, MAX_FLASH_TIME_RATIO = 20.0, 250.0, 3.0
PACING_MODEL = "esp32"
BITS_PER_BYTE = 10  # on a UART: a start bit, eight data bits and a stop bit


def measure(workbench: Workbench) -> list[Measurement]:
    if os.geteuid() != 0:
        note = "a bench of namespaces needs root"
        return [Measurement("power command by SSH", None, "ms", MAX_COMMAND_MS, 0, measure="value", note=note)]
    pacing_model = load_board_model(PACING_MODEL)
    boards = [f"b{number}" for number in range(1, BOARD_COUNT + 2)]
    workbench.progress(f"a bench of {BOARD_COUNT} boards", 0, 1)
    with (
        temporary_namespace_bench(
            boards, GATEWAY_COUNT, port_bytes_per_s=pacing_model.baud_rate // BITS_PER_BYTE, instant=True
        ) as rig,
        closing(BenchLab(rig)) as lab,
    ):
        if missing := lab.wait_for_ports(boards):
            raise RigError(f"no serial port for {', '.join(missing)}: is this machine too busy?")
        gateway = lab.gateways["east"]
        durations_ms = [gateway.run(POWER_COMMAND).duration_ms for _ in range(COMMAND_COUNT)]
        note = "a mock uhubctl on a gateway, over an open connection"
        command_measurement = Measurement.from_values(
            "power command by SSH", durations_ms[1:], "ms", MAX_COMMAND_MS, note=note
        )
        return [
            command_measurement,
            _measure_parallel_flashing(lab, boards),
            _measure_power_cut_spread(lab, boards[1:]),
        ]


def _measure_parallel_flashing(lab: BenchLab, boards: list[str]) -> Measurement:
    """Compares flashing twenty boards at once with flashing one, to show whether they wait for each other."""
    pacing_model = load_board_model(PACING_MODEL)
    pacing_fields = {name: getattr(pacing_model, name) for name in ("block_bytes", "window_bytes", "baud_rate")}
    model = dataclasses.replace(load_board_model("virtual"), **pacing_fields)
    firmware = build_firmware(model)
    single_board_s = time_flashing(lab, boards[:1], model, firmware)
    all_boards_s = time_flashing(lab, boards[1:], model, firmware)
    note = f"{GATEWAY_COUNT} gateways by SSH, ports as slow as an {PACING_MODEL}'s"
    return Measurement.from_values(
        f"flashing {BOARD_COUNT} boards of a bench",
        all_boards_s,
        "s",
        MAX_FLASH_TIME_RATIO,
        ("one board", single_board_s),
        note=note,
    )


def _measure_power_cut_spread(lab: BenchLab, boards: list[str]) -> Measurement:
    power = lab.open_switches().power
    assert isinstance(power, BenchPower)
    spreads_ms = []
    for _ in range(CUT_COUNT):
        power.off(boards)
        cut_times_ns = [power.switched_at_ns[board] for board in boards]
        spreads_ms.append((max(cut_times_ns) - min(cut_times_ns)) / 1e6)
        power.on(boards)
    note = f"{BOARD_COUNT} boards on {GATEWAY_COUNT} gateways, hubs, relays and pins: from the first answer to the last"
    return Measurement.from_values("spread of a cut", spreads_ms, "ms", MAX_SPREAD_MS, note=note)
