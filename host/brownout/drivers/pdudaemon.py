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

OPTIONS = ("url",)
PROVES = "nothing"


class Pdudaemon:
    """Satisfies contracts.Outlets."""

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.url = str(options.get("url", "http://localhost:16421"))

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        base = quote(self.url, safe=":/.[]-") + f"/power/control/{'on' if on else 'off'}"
        return [
            ["curl", "--globoff", "-fsS", "--max-time", "10", "--",
             f"{base}?hostname={quote(self.device, safe='')}&port={number}"]
            for number in numbers
        ]  # fmt: skip

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return []

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        return dict.fromkeys(numbers)


DRIVER = Pdudaemon
