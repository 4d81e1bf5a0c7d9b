"""Lab power supplies, through sigrok-cli 0.7.2: https://sigrok.org/wiki/Supported_hardware#Power_supplies

    [power.lab]
    driver = "sigrok"
    gateway = "east"
    device = "/dev/serial/by-id/usb-Nuvoton_USB_Virtual_COM_A02014090305-if00"    # or whatever sigrok takes as `conn`
    model = "korad-kaxxxxp"   # sigrok's driver: this one for a Korad KA3005P and its clones; rdtech-dps, scpi-pps, ...
    serial = "9600/8n1"       # only if the supply does not use sigrok's default settings
    channels = false          # true if outlets are channels, as with scpi-pps
    volts = 3.3

The output keeps its state when sigrok-cli exits. Every command scans for the supply again. With a Korad, the scan waits
100 times for the rest of the model name, 5 s in total, so voltages change in a few large steps. Proves: the output
state that the supply reports, and the voltage and current that it measures.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ..contracts import Reading
from ..errors import RigError

OPTIONS = ("model", "serial", "channels", "volts")
PROVES = "the output state that the supply reports, and the measured voltage and current"
NUMBERING = "only 1; with `channels = true` from 1, as `sigrok-cli --show` lists the channel groups"
QUERIED_KEYS = ("enabled", "voltage", "current")
MAX_OFF_CURRENT_A = 0.005  # a supply may measure up to this current at an output that is off
# sigrok needs the kernel's name for a serial port: it reads the colons in other names as its own separators.
SIGROK_SCRIPT = """\
port=$1
model=$2
shift 2
case $port in /dev/serial/*) port=$(readlink -e "$port") || { echo "$port: no such port" >&2; exit 1; } ;; esac
exec sigrok-cli -d "${model%%:*}:conn=$port${model#"${model%%:*}"}" "$@"
"""


class Sigrok:
    """Satisfies contracts.Adjustable."""

    advice = {
        "Unknown model ID": "Debian's libsigrok 0.5.2 knows only older Korads and clones. Build libsigrok from its git "
        'repository; if that does not know it either, write `model = "korad-kaxxxxp:force_detect=KORADKA3005PV2.0"`',
        "No devices found": "is it on, and is `model` sigrok's driver for it? See `sigrok-cli --list-supported`",
        "Permission denied": "the user lacks permission: add it to the group `dialout`",
    }

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.volts = float(str(options.get("volts", 3.3)))
        self._model = str(options.get("model", "korad-kaxxxxp"))
        if "serial" in options:
            self._model += f":serialcomm={options['serial']}"
        self._has_channels = bool(options.get("channels", False))

    def _build_sigrok_command(self, number: int, **settings: str) -> list[str]:
        """Builds a command that applies the settings in order, up to the first failure, then reads the state back."""
        channel = f"channel_group={number}:" if self._has_channels else ""
        config_args = [
            argument for key, value in settings.items() for argument in ("--config", f"{channel}{key}={value}")
        ]
        get_args = [argument for key in QUERIED_KEYS for argument in ("--get", f"{channel}{key}")]
        return ["sh", "-c", SIGROK_SCRIPT, "sh", self.device, self._model, *config_args, *get_args]

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        voltage_setting = {"voltage_target": f"{self.volts:.3f}"} if on else {}
        return [
            self._build_sigrok_command(number, **voltage_setting, enabled="on" if on else "off") for number in numbers
        ]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return [self._build_sigrok_command(number) for number in numbers]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool]:
        return {number: self._parse_output(text)[0] == "true" for number, text in zip(numbers, texts, strict=True)}

    def set(self, number: int, volts: float) -> list[str]:
        return self._build_sigrok_command(number, voltage_target=f"{volts:.3f}")

    def measure(self, number: int) -> list[str]:
        return self._build_sigrok_command(number)

    record = measure  # these supplies keep no history of measurements

    def measured(self, text: str, number: int) -> Reading:
        enabled_text, volts, amperes = self._parse_output(text)
        return (
            Reading(round(float(volts), 3), round(float(amperes), 4)) if enabled_text == "true" else Reading(0.0, 0.0)
        )

    def recorded(self, text: str, number: int) -> list[tuple[float, Reading]]:
        return [(0.0, self.measured(text, number))]

    def _parse_output(self, text: str) -> list[str]:
        """Parses sigrok-cli's three lines of output: whether the supply is on, volts and amperes."""
        values = text.split()
        try:
            if len(values) == len(QUERIED_KEYS) and values[0] in ("true", "false") and float(values[1]) >= 0:
                if values[0] == "true" or float(values[2]) < MAX_OFF_CURRENT_A:
                    return values
                # libsigrok makes up a state if the supply did not answer the query.
                raise RigError(f"sigrok {self.device}: off, but supplies {float(values[2]):.3f} A", definite=False)
        except ValueError:
            pass
        raise RigError(f"sigrok {self.device}: answered {text.strip()[:200]!r}", definite=False)


def list_outlets(options: Mapping[str, object]) -> range:
    """Without channels, every number would switch the same output."""
    return range(1, 65536 if options.get("channels") else 2)


DRIVER, OUTLETS = Sigrok, list_outlets
