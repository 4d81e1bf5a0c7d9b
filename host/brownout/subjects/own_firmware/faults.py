"""The kinds of fault that users' own firmware can meet."""

from __future__ import annotations

from ...config.faults import kinds

# Faults that act on a board from outside, and so work with any firmware.
BLACK_BOX_FAULTS = (
    *("cut", "cycle", "power_flap", "blackout", "reset", "cut_mid_write", "sag", "pause", "uptime"),
    *("isolate", "loss", "delay", "bandwidth", "link_flap", "roaming"),
    *("broker_kill", "broker_stall", "broker_off", "broker_refuse", "broker_drop", "retained_command", "unplug"),
)
# Emulated chips have no network when they run such firmware.
WIRED_FAULTS = (*kinds.POWER_FAULTS, *kinds.SUPPLY_KINDS, *kinds.CABLE_KINDS, kinds.PAUSE, kinds.UPTIME)
