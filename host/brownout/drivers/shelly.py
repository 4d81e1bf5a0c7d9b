"""Shelly plugs and relays, over HTTP from the gateway: https://shelly-api-docs.shelly.cloud

    [power.socket]
    driver = "shelly"
    gateway = "east"
    device = "192.0.2.8"      # if it has a password, put that in ~/.netrc on the gateway, for the user admin
    generation = 2            # the device's generation, which selects the HTTP API: 1, or 2 for all later ones

Proves: the state that the device reports.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from ..errors import RigError
from ..util.curl import build_curl_command

OPTIONS = ("generation",)
PROVES = "the state that the device reports"
OUTLETS = range(65536)
NUMBERING = "from 0 (`id` of `Switch.Set`, or `/relay/0`, in Shelly's API manual)"


class Shelly:
    """Satisfies contracts.Outlets."""

    advice = {"error: 401": "the device needs a password: put it in ~/.netrc on the gateway, with mode 600"}

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.is_generation_1 = options.get("generation", 2) == 1

    def _curl_command(self, path: str) -> list[str]:
        """Uses whichever authentication the device asks for: basic in generation 1, SHA-256 digest in later ones."""
        url = f"http://{quote(self.device, safe='.:[]-')}{path}"
        return build_curl_command(url, "--anyauth", "--netrc-optional")

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        if self.is_generation_1:
            return [self._curl_command(f"/relay/{number}?turn={'on' if on else 'off'}") for number in numbers]
        return [self._curl_command(f"/rpc/Switch.Set?id={number}&on={'true' if on else 'false'}") for number in numbers]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        path = "/relay/{}" if self.is_generation_1 else "/rpc/Switch.GetStatus?id={}"
        return [self._curl_command(path.format(number)) for number in numbers]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool]:
        states = {}
        for number, text in zip(numbers, texts, strict=True):
            try:
                states[number] = json.loads(text)["ison" if self.is_generation_1 else "output"]
            except (ValueError, KeyError, TypeError):
                states[number] = None
            if not isinstance(states[number], bool):
                raise RigError(f"shelly {self.device}: answered {text[:80]!r}", definite=False)
        return states


DRIVER = Shelly
