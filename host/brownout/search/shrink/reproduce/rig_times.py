"""Makes the model of a rig from what is known of its boots, switches and latency."""

from __future__ import annotations

from dataclasses import replace

from ....config.rig.file import Rig
from ....labs.simulated import SimSpec
from ....labs.simulated.rig_model import Range, RigModel
from ...calibrate import read_saved_delays

SCATTER = (0.7, 1.5)  # a measured time varies between these multiples of itself
# For wired boards that `rig qualify` has not measured: a Pico or an ESP32 behind a relay or a USB hub.
UNMEASURED_BOOT_MS, UNMEASURED_SWITCH_MS = (500.0, 4000.0), (100.0, 1500.0)
JOIN_MS = (500.0, 5000.0)  # from the firmware's start until it has joined Wi-Fi and reached the broker
WIRED_HOP_MS = (1.0, 10.0)
LOAD_FIRMWARE_MS = 2500.0  # at most, after the boot that `rig qualify` measures


def model_rig(rig: Rig) -> RigModel:
    """The rig's times, as far as its file, `rig qualify` and `calibrate` know them."""
    model, delays = RigModel(), read_saved_delays(rig.source)
    if isinstance(rig.place, SimSpec):
        spec = delays = rig.place
        switch_ms = _scatter(spec.switch_ms)
        model = RigModel(_scatter(spec.boot_ms), _scatter(spec.connect_ms), switch_ms, switch_ms, start_ms=(0.0, 0.0))
    elif rig.place.is_wired:
        model = _model_wired_rig(rig)
    if delays is None:
        return model
    low_ms, high_ms = delays.latency_ms
    mean_ms = {"constant": low_ms, "uniform": (low_ms + high_ms) / 2, "exponential": low_ms + high_ms}[delays.latency]
    return replace(model, hop_ms=_scatter(mean_ms), work_ms=_scatter(delays.work_ms))


def _model_wired_rig(rig: Rig) -> RigModel:
    from ....labs.bench.qualify import saved_hardware_times  # late, since it imports Fabric

    boot_s, switch_times = saved_hardware_times(rig, [board.name for board in rig.boards])
    switches_ms = [1000 * switch_time.seconds for switch_time in switch_times.values()]
    return RigModel(
        boot_ms=_scatter(1000 * boot_s, 1000 * boot_s + LOAD_FIRMWARE_MS) if boot_s else UNMEASURED_BOOT_MS,
        connect_ms=JOIN_MS,
        power_ms=_scatter(*switches_ms) if switches_ms else UNMEASURED_SWITCH_MS,
        hop_ms=WIRED_HOP_MS,
        pauses_for_boots=rig.place.stretches_campaigns,
    )


def _scatter(*times_ms: float) -> Range:
    return SCATTER[0] * min(times_ms), SCATTER[1] * max(times_ms)
