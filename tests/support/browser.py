"""A headless Chromium that a test drives: by its own debugging protocol over a pipe, without any further program.

with Browser(profile) as page:
    page.open(url)
    page.wait_until("document.title !== ''")
"""

from __future__ import annotations

import base64
import json
import os
import select
import shutil
import subprocess
import time
from pathlib import Path
from types import TracebackType
from typing import Any

CHROMIUM_FLAGS = [
    "--headless",
    *(["--no-sandbox"] if os.geteuid() == 0 else []),  # its sandbox refuses root
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--window-size=1240,1000",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--remote-debugging-pipe",
    "about:blank",
]
TIMEOUT_S = 60.0  # only so that what hangs ends: a busy machine is no failure


class Browser:
    """One page. What it logs as an error is in `errors`."""

    def __init__(self, profile: Path) -> None:
        executable = shutil.which("chromium")
        assert executable is not None
        self.errors: list[str] = []
        self._command_id = 0
        self._buffer = b""
        self._session_id: str | None = None
        child_read_fd, self._command_fd = os.pipe()
        self._reply_fd, child_write_fd = os.pipe()
        # Chromium reads its commands from descriptor 3 and writes to 4.
        command = [
            "bash",
            "-c",
            f'exec "$@" 3<&{child_read_fd} 4>&{child_write_fd}',
            "chromium",
            executable,
            *CHROMIUM_FLAGS,
        ]
        self._process = subprocess.Popen(
            [*command, f"--user-data-dir={profile}"],
            pass_fds=(child_read_fd, child_write_fd),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        os.close(child_read_fd)
        os.close(child_write_fd)

    def __enter__(self) -> Browser:
        targets = self.send_command("Target.getTargets")["targetInfos"]
        target = next(entry["targetId"] for entry in targets if entry["type"] == "page")
        self._session_id = self.send_command("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        self.send_command("Runtime.enable")
        self.send_command("Page.enable")
        return self

    def __exit__(
        self, _type: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        self._session_id = None
        try:
            self.send_command("Browser.close")
            self._process.wait(TIMEOUT_S)
        finally:
            if self._process.poll() is None:
                self._process.kill()
                self._process.wait()
            os.close(self._command_fd)
            os.close(self._reply_fd)

    def send_command(self, method: str, ignored_errors: tuple[str, ...] = (), **parameters: Any) -> Any:
        """One command of the protocol, and its result. Ignored errors count as an empty result."""
        self._command_id += 1
        message = {"id": self._command_id, "method": method, "params": parameters}
        if self._session_id is not None:
            message["sessionId"] = self._session_id
        os.write(self._command_fd, json.dumps(message).encode() + b"\0")
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            reply = self._read_message(deadline, method)
            if reply.get("method") == "Runtime.exceptionThrown":
                details = reply["params"]["exceptionDetails"]
                self.errors.append(details.get("exception", {}).get("description", details["text"]))
            if reply.get("id") == self._command_id:
                if any(fragment in str(reply.get("error")) for fragment in ignored_errors):
                    return {"result": {}}
                assert "error" not in reply, f"{method}: {reply['error']}"
                return reply["result"]

    def _read_message(self, deadline: float, method: str) -> dict[str, Any]:
        while b"\0" not in self._buffer:
            ready, _, _ = select.select([self._reply_fd], [], [], max(0.0, deadline - time.monotonic()))
            assert ready, f"the browser did not answer {method}"
            data = os.read(self._reply_fd, 1 << 20)
            assert data, f"the browser ended at {method}"
            self._buffer += data
        message, self._buffer = self._buffer.split(b"\0", 1)
        return json.loads(message)

    def open(self, url: str) -> None:
        self.send_command("Page.navigate", url=url)
        self.wait_until(
            f"location.href.startsWith({json.dumps(url.partition('#')[0])}) && document.readyState === 'complete'"
        )

    def evaluate(self, expression: str) -> Any:
        """What the page makes of it; a promise is waited for."""
        evaluation = self.send_command("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in evaluation, evaluation["exceptionDetails"]
        return evaluation["result"].get("value")

    def wait_until(self, condition: str, timeout_s: float = TIMEOUT_S) -> None:
        """Until the page says that it holds; looked at every frame, inside the page."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            # A navigation throws the waiting page away: then it is asked anew.
            evaluation = self.send_command(
                "Runtime.evaluate",
                ("navigated", "context"),
                expression="new Promise((done) => { const end = performance.now() + 300; (function look() {"
                f" if ({condition}) done(true); else if (performance.now() > end) done(false);"
                " else setTimeout(look, 10); })(); })",
                returnByValue=True,
                awaitPromise=True,
            )
            if evaluation["result"].get("value") is True:
                return
        raise AssertionError(f"not within {timeout_s} s: {condition}")

    def press_key(self, key: str) -> None:
        text = {"text": key} if len(key) == 1 else {}
        self.send_command("Input.dispatchKeyEvent", type="keyDown", key=key, **text)
        self.send_command("Input.dispatchKeyEvent", type="keyUp", key=key)

    def set_dark_mode(self, is_dark: bool) -> None:
        scheme = {"name": "prefers-color-scheme", "value": "dark" if is_dark else "light"}
        self.send_command("Emulation.setEmulatedMedia", features=[scheme])

    def save_pdf(self, path: Path, paper_inches: tuple[float, float]) -> None:
        """As the print dialog does by default, without backgrounds."""
        reply = self.send_command("Page.printToPDF", paperWidth=paper_inches[0], paperHeight=paper_inches[1])
        path.write_bytes(base64.b64decode(reply["data"]))

    def save_screenshot(self, path: Path, *, full_page: bool = True) -> bytes:
        """A PNG of the page."""
        data = base64.b64decode(self.send_command("Page.captureScreenshot", captureBeyondViewport=full_page)["data"])
        path.write_bytes(data)
        return data
