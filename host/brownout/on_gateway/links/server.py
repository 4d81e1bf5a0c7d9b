"""The links of one gateway: the message proxy between its boards and the broker, with a lease on every rule.

    python3 brownout-links.pyz DIRECTORY

Boards connect with TLS, and the broker is reached over loopback. DIRECTORY/settings.json holds the addresses, and the
messages that rules may name. Rules last only while the host renews them, so a vanished host leaves no partition behind.
`linkctl` sends commands through DIRECTORY/control.sock: link apply JSON [LEASE_S], link clear [ID...], link counts,
link renew LEASE_S, link state. Must not know why a rule was set, and must not write files.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import ssl
import sys
import time
from collections import deque
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from .proxy import Proxy

LEASE_S = 15.0
LONGEST_LEASE_S = 3600.0
MAX_REQUEST_BYTES = 1 << 20
ANSWER_WITHIN_S = 5.0
BEAT_S = 0.5
STANDSTILL_S = 2.0  # a longer gap between beats means that this process was stalled, and relayed nothing
MOST_STANDSTILLS = 1000


class CommandError(Exception):
    """An invalid command (exit code 2). The message says what is allowed."""


def _seconds(word: str) -> float:
    try:
        lease_s = float(word)
    except ValueError:
        lease_s = 0.0
    if not 0.1 <= lease_s <= LONGEST_LEASE_S:
        raise CommandError(f"a lease is 0.1 to {LONGEST_LEASE_S:.0f} seconds, not {word!r}")
    return lease_s


class Links:
    """Executes `link` commands and keeps the lease. Everything runs in the event loop's thread."""

    def __init__(self, proxy: Proxy) -> None:
        self._proxy = proxy
        self._expiry: asyncio.TimerHandle | None = None
        self.expired = 0
        self._began_s = time.monotonic()
        self._standstills: deque[tuple[float, float]] = deque(maxlen=MOST_STANDSTILLS)  # in seconds since the start

    def beat(self, before_s: float = 0.0) -> None:
        """Records when this process was stalled, so that the host blames no board for it. Reschedules itself."""
        now_s = time.monotonic() - self._began_s
        if now_s - before_s > STANDSTILL_S:
            self._standstills.append((before_s, now_s))
        asyncio.get_running_loop().call_later(BEAT_S, self.beat, now_s)

    def run(self, words: list[str]) -> Any:
        if len(words) < 2 or words[0] != "link" or words[1] not in ("apply", "clear", "counts", "renew", "state"):
            raise CommandError("link takes one of: apply, clear, counts, renew, state")
        action, rest = words[1], words[2:]
        if action == "apply":
            if not 1 <= len(rest) <= 2:
                raise CommandError("link apply takes a JSON list of rules, and a lease in seconds")
            lease_s = _seconds(rest[1]) if len(rest) == 2 else LEASE_S
            try:
                self._proxy.apply(json.loads(rest[0]))
            except (ValueError, TypeError) as error:
                raise CommandError(f"link apply: {error}") from error
            self._lease(lease_s)
        elif action == "clear":
            self._proxy.clear(rest or None)
        elif action == "renew":
            self._lease(_seconds(rest[0] if rest else str(LEASE_S)))
        elif action == "state":
            return {
                "connected": self._proxy.connected(),
                "rules": sorted(self._proxy.rules.ids()),
                "expired": self.expired,
                "up_s": time.monotonic() - self._began_s,
                "standstills": list(self._standstills),
            }
        return self._proxy.counts()

    def _lease(self, lease_s: float) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = asyncio.get_running_loop().call_later(lease_s, self._expire)

    def _expire(self) -> None:
        if self._proxy.rules.ids():
            self.expired += 1
            print("the host did not renew its rules: all are lifted", file=sys.stderr, flush=True)
        self._proxy.clear()


async def serve_command(
    run: Callable[[list[str]], Awaitable[tuple[int, str]]], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Serves one call of labctl or linkctl: reads words separated by zero bytes, writes an exit code and a text."""
    with contextlib.closing(writer):
        try:
            request = await asyncio.wait_for(reader.read(MAX_REQUEST_BYTES), ANSWER_WITHIN_S)
            while not reader.at_eof() and len(request) < MAX_REQUEST_BYTES:
                request += await asyncio.wait_for(reader.read(MAX_REQUEST_BYTES), ANSWER_WITHIN_S)
            code, text = await run(request.decode(errors="surrogateescape").split("\0"))
            writer.write(f"{code}\n{text}\n".encode(errors="surrogateescape"))
            await writer.drain()
        except (ConnectionError, asyncio.TimeoutError) as error:
            print(f"a command was aborted: {error!r}", file=sys.stderr, flush=True)


class Server:
    """Answers linkctl with JSON."""

    def __init__(self, links: Links) -> None:
        self._links = links

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await serve_command(self._answer, reader, writer)

    async def _answer(self, words: list[str]) -> tuple[int, str]:
        try:
            return 0, json.dumps(self._links.run(words))
        except CommandError as error:
            return 2, f"linkctl: {error}"


def say_ready() -> None:
    """Tells systemd that the links are ready, if it asked for that (Type=notify)."""
    address = os.environ.get("NOTIFY_SOCKET")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            notify.connect("\0" + address[1:] if address.startswith("@") else address)
            notify.send(b"READY=1")


def rows(table: list[list[Any]]) -> dict[int, tuple[int, str, str]]:
    """Converts the table of messages in the settings to kind -> row."""
    return {kind: (kind, name, fields) for kind, name, fields in table}


async def _live(settings: dict[str, Any]) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(settings["certificate"], settings["key"])
    proxy = Proxy(
        settings["bed"],
        settings["boards"],
        settings["broker"][0],
        settings["broker"][1],
        messages=rows(settings["messages"]),
        seed=settings["seed"],
        listen=settings["listen"],
        tls=context,
    )
    await proxy.start(settings["ports"])
    links = Links(proxy)
    links.beat()
    server = await asyncio.start_unix_server(Server(links).serve, "control.sock", limit=MAX_REQUEST_BYTES)
    async with server:
        say_ready()
        await server.serve_forever()


def main() -> int:
    if len(sys.argv) != 2:
        print(__doc__, file=sys.stderr)
        return 2
    os.umask(0o077)
    os.chdir(sys.argv[1])  # keeps the socket's path short; paths in the settings are relative to this folder
    settings = json.loads(Path("settings.json").read_text(encoding="utf-8"))
    Path("control.sock").unlink(missing_ok=True)
    try:
        asyncio.run(_live(settings))
    except OSError as error:
        print(f"brownout-links: {error}", file=sys.stderr)
        return 4
    return 0


if __name__ == "__main__":
    sys.exit(main())
