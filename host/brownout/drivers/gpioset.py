"""Transistors and relays on a gateway's GPIO pins, through libgpiod 1 or 2: https://libgpiod.readthedocs.io

    [power.pins]
    driver = "gpioset"
    gateway = "east"
    device = "gpiochip0"
    libgpiod = 2              # see `gpioset --version`; the two versions take different options
    active_low = false        # true if a low level powers the board

A pin keeps its level only while a process holds it, so one gpioset per pin stays in the background until the next one
replaces it. If the gateway restarts, or logind kills that process (`KillUserProcesses=yes`), the pins return to their
state at boot. Wire them so that the boards have power in that state.

Proves: that the pin's gpioset still holds it, and at which level. If no process holds the pin, libgpiod 2 reads its
level. libgpiod 1 would turn the pin into an input, so it is not queried.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ..errors import RigError

OPTIONS = ("libgpiod", "active_low")
PROVES = "the level of the pin, if it is known"
OUTLETS = range(65536)
NUMBERING = "from 0, as `gpioinfo` lists the lines of the chip"
# `:=` makes the group final. Raspberry Pi OS has a later rule, 99-com.rules, that sets another.
UDEV = ('SUBSYSTEM=="gpio", KERNEL=="gpiochip*", MODE="0660", GROUP:="dialout"',)
# Finds the process that holds a pin by its command line, at either level, and prints its id and the level.
# libgpiod 2's gpioset overwrites the `=` in its own arguments, so pgrep shows `17 1` for `17=1`.
_FIND_HOLDERS_SCRIPT = """\
tool=$(command -v gpioset) || { echo 'gpioset: not found' >&2; exit 127; }
running=$(pgrep -a -f gpioset)
holders() {
    printf '%s\\n' "$running" | while read -r process words; do
        case $words in "$tool $1"[=\\ ][01]) echo "$process ${words#"${words%?}"}" ;; esac
    done
}
"""
# Retries while the pin is busy: it is released only a moment after its holder is killed.
_SWITCH_SCRIPT = f"""\
{_FIND_HOLDERS_SCRIPT}
all=$*
held=$(holders "${{all%=*}}")
[ "${{held#* }}" = "${{all##*=}}" ] && exit 0
printf '%s\\n' "$held" | while read -r process level; do [ -z "$process" ] || kill "$process"; done
tries=0
until said=$(LC_ALL=C "$tool" "$@" 2>&1); do
    tries=$((tries + 1))
    case $tries$said in
        [1-9]*busy*) [ "$tries" -lt 200 ] && sleep 0.01 && continue ;;
    esac
    printf '%s\\n' "$said" >&2
    exit 1
done
"""
_QUERY_SCRIPT = f"""\
{_FIND_HOLDERS_SCRIPT}
words=$1
chip=$2
version=$3
shift 3
for line; do
    level=$(holders "$words $line" | head -n 1)
    level=${{level#* }}
    if [ -z "$level" ] && [ "$version" = 2 ]; then
        level=$(gpioget --as-is --numeric -c "$chip" "$line") || exit 1
    fi
    echo "$line=${{level:-?}}"
done
"""


class Gpioset:
    """Satisfies contracts.Outlets."""

    advice = {
        "unrecognized option '--daemonize'": "the gateway has libgpiod 1: set `libgpiod = 1` in its [power] table",
        "unrecognized option '--mode": "the gateway has libgpiod 2: set `libgpiod = 2` in its [power] table",
        "Permission denied": "the user lacks permission; see the udev rules in docs/reference/power-drivers.md",
    }

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.version = 1 if options.get("libgpiod", 2) == 1 else 2
        self.active_low = bool(options.get("active_low", False))
        self._background_flags = ["--mode=signal", "--background"] if self.version == 1 else ["--daemonize", "-c"]

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        """Returns one gpioset command per pin, so that each pin can be switched independently later."""
        level = int(on != self.active_low)
        return [
            ["sh", "-c", _SWITCH_SCRIPT, "sh", *self._background_flags, self.device, f"{number}={level}"]
            for number in numbers
        ]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        arguments = " ".join([*self._background_flags, self.device])
        return [
            [
                "sh",
                "-c",
                _QUERY_SCRIPT,
                "sh",
                arguments,
                self.device,
                str(self.version),
                *(str(number) for number in numbers),
            ]
        ]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        levels = dict(line.partition("=")[::2] for text in texts for line in text.split())
        level_by_pin = {number: levels.get(str(number)) for number in numbers}
        if not set(level_by_pin.values()) <= ({"0", "1", "?"} if self.version == 1 else {"0", "1"}):
            raise RigError(f"gpioset: {self.device} answered {' '.join(texts)[:80]!r}", definite=False)
        return {
            number: None if level == "?" else (level == "1") != self.active_low
            for number, level in level_by_pin.items()
        }


DRIVER = Gpioset
