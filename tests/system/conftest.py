"""What system tests share: one browser, since starting it takes a processor 6 s."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from browser import Browser


@pytest.fixture(scope="session")
def session_browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with Browser(tmp_path_factory.mktemp("profile")) as shared_browser:
        yield shared_browser


@pytest.fixture
def browser(session_browser: Browser) -> Iterator[Browser]:
    """A window as if it had just been opened, and a test that fails if a page in it had an error."""
    session_browser.errors.clear()
    yield session_browser
    session_browser.evaluate("try { localStorage.clear(); } catch {}")  # the theme; a sandboxed page has no storage
    session_browser.send_command("Emulation.clearDeviceMetricsOverride")
    session_browser.set_dark_mode(False)
    session_browser.open("about:blank")
    assert session_browser.errors == []
