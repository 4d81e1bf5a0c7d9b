"""Fills in the form in which a board asks for its Wi-Fi network. Any name and password lead to the lab's router."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin, urlsplit

from ..projects.settings import make_up_value

MAX_REDIRECTS = 4
REDIRECT = re.compile(
    r"""(?:^location: *|<meta [^>]{0,200}?\burl=['"]?)([\w.:/?=&%~-]+)""", re.IGNORECASE | re.MULTILINE
)


@dataclass
class Form:
    path: str = "/"
    is_posted: bool = False
    values: dict[str, str] = field(default_factory=dict)

    def format_request(self) -> list[str]:
        """The last arguments of `labctl visit`."""
        query = urlencode(self.values)
        return [self.path, query] if self.is_posted else [f"{self.path}?{query}"]


class _FormReader(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.forms = [Form()]  # the first takes the fields outside any form

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = {name: value or "" for name, value in attrs}
        if tag == "form":
            path = urlsplit(urljoin("/", attributes.get("action", ""))).path or "/"
            self.forms.append(Form(path, attributes.get("method", "").lower() == "post"))
        elif tag in ("input", "select") and (name := attributes.get("name")):
            is_sent = attributes.get("type") != "checkbox" or "checked" in attributes
            if is_sent:
                self.forms[-1].values.setdefault(name, attributes.get("value") or str(make_up_value(name)))


def find_wifi_form(page: str) -> Form | None:
    reader = _FormReader()
    reader.feed(page)
    return next((form for form in reader.forms if any("ssid" in name.lower() for name in form.values)), None)


def browse_to_wifi_form(url: str, page: str, fetch: Callable[[str], str]) -> Form | None:
    """Follows redirects as a browser does, since a captive portal answers only under its own host name."""
    for _ in range(MAX_REDIRECTS):
        if form := find_wifi_form(page):
            return replace(form, path=urljoin(url, form.path))
        if not (redirect := REDIRECT.search(page)):
            break
        url = urljoin(url, redirect[1])
        page = fetch(url)
    return None
