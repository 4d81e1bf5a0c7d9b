"""Any switch with a command-line tool. You give its commands as lists of arguments; no shell is used.

    [power.own]
    driver = "command"
    gateway = "east"
    device = "rack 3"
    on = ["rackswitch", "{device}", "{outlet}", "on"]
    off = ["rackswitch", "{device}", "{outlet}", "off"]
    state = ["rackswitch", "{device}", "{outlet}"]    # optional; prints 1 or on, 0 or off

Proves: the state that `state` prints. Without `state`, it proves nothing.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ..errors import RigError, UsageError

OPTIONS = ("on", "off", "state")
PROVES = "the output of your `state` command, if you give one"
OUTLETS = range(65536)
NUMBERING = "from 0; your commands get the number as it is"
STATE_BY_OUTPUT = {"1": True, "on": True, "0": False, "off": False}
# the placeholders of every kind of template
PLACEHOLDER_NAMES = ("device", "outlet", "board", "port", "operation", "byte")
_PLACEHOLDER_PATTERN = re.compile(r"\{(\w+)\}", re.ASCII)


def fill_template(template: Sequence[str], values: Mapping[str, str]) -> list[str]:
    """Replaces each `{name}` in a template. Each word stays a single argument, whatever is substituted into it."""
    return [_PLACEHOLDER_PATTERN.sub(lambda match: values.get(match[1], match[0]), argument) for argument in template]


def find_unknown_placeholder(template: Sequence[str], allowed: Sequence[str]) -> str:
    """Returns the first unknown `{name}`, or an empty string. Braces meant for other tools, such as awk, pass."""
    for argument in template:
        for name in _PLACEHOLDER_PATTERN.findall(argument):
            if name not in allowed and (name in PLACEHOLDER_NAMES or argument == f"{{{name}}}"):
                return f"{{{name}}}"
    return ""


class CommandDriver:
    """Satisfies contracts.Outlets."""

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self._templates: dict[str, Any] = {}
        for name in OPTIONS:
            template = options.get(name, [])
            if not isinstance(template, list) or not all(isinstance(argument, str) for argument in template):
                raise UsageError(f"power driver command, {name}: must be a list of strings")
            if unknown_placeholder := find_unknown_placeholder(template, ("device", "outlet")):
                raise UsageError(
                    f"power driver command, {name}: {unknown_placeholder}; allowed: {{device}}, {{outlet}}"
                )
            self._templates[name] = template
        if not self._templates["on"] or not self._templates["off"]:
            raise UsageError("power driver command: needs `on` and `off`, each a list of strings")

    def _command_from_template(self, template_name: str, outlet: int) -> list[str]:
        return fill_template(self._templates[template_name], {"device": self.device, "outlet": str(outlet)})

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        return [self._command_from_template("on" if on else "off", number) for number in numbers]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return [self._command_from_template("state", number) for number in numbers] if self._templates["state"] else []

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        states = {
            number: STATE_BY_OUTPUT.get(text.strip().lower()) for number, text in zip(numbers, texts, strict=True)
        }
        for number, state in states.items():
            if state is None:
                raise RigError(f"{self.device}, outlet {number}: state is not 0, 1, on or off", definite=False)
        return states


DRIVER = CommandDriver
