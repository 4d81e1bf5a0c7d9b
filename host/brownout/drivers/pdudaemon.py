"""Any power distribution unit that a PDUDaemon server controls, over HTTP: https://github.com/pdudaemon/pdudaemon

    [power.rack]
    driver = "pdudaemon"
    gateway = "east"
    device = "pdu01"          # its name in PDUDaemon's configuration
    url = "http://localhost:16421"

Proves: nothing, because the daemon queues requests and replies before it carries them out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from urllib.parse import quote

from ..util.curl import build_curl_command

OPTIONS = ("url",)
PROVES = "nothing"
OUTLETS = range(65536)
NUMBERING = "from 0; PDUDaemon gets the number as it is, as `port`"


class Pdudaemon:
    """Satisfies contracts.Outlets."""

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.url = str(options.get("url", "http://localhost:16421"))

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        base = quote(self.url, safe=":/.[]-") + f"/power/control/{'on' if on else 'off'}"
        hostname = quote(self.device, safe="")
        return [build_curl_command(f"{base}?hostname={hostname}&port={number}", timeout_s=10) for number in numbers]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return []

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        return dict.fromkeys(numbers)


DRIVER = Pdudaemon
