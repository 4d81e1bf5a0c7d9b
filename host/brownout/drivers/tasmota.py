"""Smart plugs with Tasmota, over HTTP or MQTT from the gateway: https://tasmota.github.io/docs/Commands/

    [power.socket]
    driver = "tasmota"
    gateway = "east"
    device = "192.0.2.7"      # the plug's address, or its topic if over = "mqtt"
    over = "http"             # or "mqtt"; put a password in ~/.netrc or ~/.config/mosquitto_pub on the gateway

From version 15.5, Tasmota accepts HTTP commands only if they appear to come from its own web pages, so `device` must be
the plug's address or its own host name. Proves: over HTTP, the state that the plug reports; over MQTT, nothing.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from ..errors import RigError
from ..util.curl import build_curl_command

OPTIONS = ("over",)
PROVES = "the state that the plug reports if HTTP is used, and nothing if MQTT is used"
OUTLETS = range(1, 33)
NUMBERING = "1 to 32; 0 would switch all of them (`CmndPower` and `MAX_RELAYS` in Tasmota's source)"
STATE_BY_TEXT = {"on": True, "1": True, "off": False, "0": False}


class Tasmota:
    """Satisfies contracts.Outlets."""

    advice = {"Empty reply from server": "enter `SetOption128 1` at the plug's console, or set `device` to its address"}

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.uses_mqtt = options.get("over", "http") == "mqtt"

    def _curl_command(self, command: str) -> list[str]:
        base_url = f"http://{quote(self.device, safe='.:[]-')}/"
        url = f"{base_url}cm?cmnd={quote(command, safe='')}"
        return build_curl_command(url, "--netrc-optional", "--referer", base_url)

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        state = "ON" if on else "OFF"
        if self.uses_mqtt:
            return [["mosquitto_pub", "-t", f"cmnd/{self.device}/POWER{number}", "-m", state] for number in numbers]
        return [self._curl_command(f"Power{number} {state}") for number in numbers]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return [] if self.uses_mqtt else [self._curl_command(f"Power{number}") for number in numbers]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        return {number: self._parse_state(text, number) for number, text in zip(numbers, texts, strict=True)}

    def _parse_state(self, text: str, number: int) -> bool:
        problem = f"tasmota {self.device}: answered {text[:80]!r}"
        try:
            answer = json.loads(text)
            state_text = str(answer[f"POWER{number}" if f"POWER{number}" in answer else "POWER"]).lower()
        except (ValueError, KeyError, TypeError):
            raise RigError(problem, definite=False) from None
        if state_text not in STATE_BY_TEXT:
            advice = "enter `StateText1 OFF` and `StateText2 ON` at the plug's console"
            raise RigError(f"{problem}, which is neither on nor off; {advice}", definite=False)
        return STATE_BY_TEXT[state_text]


DRIVER = Tasmota
