"""Every promise on a protocol's page names the check that holds it, and that check has a way to say that it is broken.

A page has its promises in tables whose head is `promise | check`. SAID has, for each of them in the same order, words
with which the check accuses whoever breaks it: a promise that nobody judges cannot be added, and a judgement that one
rests on cannot go unnoticed. That the checks really say so is tested where they are at home.
"""

from __future__ import annotations

import re
import sys
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.protocols.registry import DEFAULT_PROTOCOLS, PROTOCOLS
from brownout.protocols.votes import parse_literal_assignments
from brownout.util import resources
from history_builder import HistoryBuilder
from protocol_checks import select_checks

ROOT = Path(__file__).resolve().parents[3]
DOCS = ROOT / "docs"
MODELS_FOLDER = ROOT / "host/brownout/consistency/protocols"
PROTOCOLS_PAGE = DOCS / "concepts/protocols.md"  # one section for each of DEFAULT_PROTOCOLS
GENERAL_RUN_CHECKS = {"crashes", "faults", "telemetry"}  # checks of the run, whatever protocols promise
PROTOCOLS_WITHOUT_PROMISES = {"adversary"}  # it breaks the promises of others
PROMISE_TABLE = re.compile(r"^\| guarantee \| check \|\n\|[-|]+\|\n((?:\|.*\n)+)", re.MULTILINE)
PROTOCOL_LIST = re.compile(r'\[((?:"\w+"(?:, )?)+)\]')  # the first list of protocols on a page


def source_with_joined_strings(path: Path) -> str:
    """A source with each text on one line that goes on over several."""
    return re.sub(r'"\n\s+f?"', "", path.read_text(encoding="utf-8"))


SAID: dict[str, tuple[str, ...]] = {
    "membership": (
        "never declared",
        "still considers",
        "dead after",
    ),
    "gossip": (
        "hold a different gossip store from",
        "is not on",
        "brought back the deleted key",
    ),
    "vote": (
        "is not linearizable",
        "with content that differs",
        "was decided differently",
        "vanished",
        "forgot its",
        "nothing was decided for",
        "is at height",
        "which no board had proposed there",
        "it has not been admitted",
    ),
}
for folder in resources.protocol_folders():
    test = folder / f"test_{folder.name}.py"
    if test.exists():
        SAID[folder.name] = tuple(
            parse_literal_assignments(test.name, test.read_text("utf-8"), "SAID")["SAID"][1].split("; ")
        )


class DocumentedPromise(NamedTuple):
    text: str
    check: str


def parse_promises(text: str) -> list[DocumentedPromise]:
    """What the tables of a page, or of one section, promise."""
    rows = chain.from_iterable(table.splitlines() for table in PROMISE_TABLE.findall(text))
    promises = []
    for row in rows:
        promise, name = row.strip("| ").rsplit(" | ", 1)
        assert re.fullmatch(r"`\w+`", name), f"{promise}: {name} is not one check in backticks"
        promises.append(DocumentedPromise(promise, name.strip("`")))
    return promises


def read_protocol_pages() -> dict[str, tuple[str, tuple[str, ...]]]:
    """Protocol -> the text that is about it, and the protocols that it is loaded with there."""
    sections = re.split(r"^## (.*)\n", PROTOCOLS_PAGE.read_text(encoding="utf-8"), flags=re.MULTILINE)
    by_protocol: dict[str, tuple[str, tuple[str, ...]]] = {
        name.lower(): (text, (name.lower(),))
        for name, text in zip(sections[1::2], sections[2::2], strict=True)
        if name.lower() in DEFAULT_PROTOCOLS
    }
    for path in sorted(folder / f"{folder.name}.md" for folder in resources.protocol_folders()):
        if path.stem in PROTOCOLS_WITHOUT_PROMISES:
            continue
        text = path.read_text(encoding="utf-8")
        protocol_list = PROTOCOL_LIST.search(text)
        assert protocol_list is not None, f"{path.name} does not say how to load it"
        by_protocol[path.stem] = text, tuple(re.findall(r'"(\w+)"', protocol_list.group(1)))
    return by_protocol


PAGES = read_protocol_pages()


def checker_sources(protocols: tuple[str, ...]) -> dict[str, str]:
    """Name of each check of boards that load these -> the source of its checker, with the files that are its own."""
    run = Run(HistoryBuilder(3).history(protocols=protocols))
    sources = {}
    for check in select_checks(protocols):
        file = Path(sys.modules[check.__module__].__file__ or "")
        source_files = [file, *file.parent.glob(f"{file.stem}_*.py")]
        sources[check(run).name] = "".join(source_with_joined_strings(path) for path in source_files)
    models = "".join(map(source_with_joined_strings, sorted(MODELS_FOLDER.glob("*.py"))))
    sources |= dict.fromkeys(("answers", "examination"), models)  # these speak in the words of the protocols' models
    return {name: source for name, source in sources.items() if name not in GENERAL_RUN_CHECKS}


def test_every_bundled_protocol_has_promise_page() -> None:
    bundled = {name for name, protocol in PROTOCOLS.items() if protocol.source is None}
    assert set(PAGES) == bundled - PROTOCOLS_WITHOUT_PROMISES == set(SAID)


@pytest.mark.parametrize("protocol", sorted(PAGES))
def test_every_promise_has_check_with_failure_message(protocol: str) -> None:
    text, loaded_protocols = PAGES[protocol]
    promises = parse_promises(text)
    assert promises, f"the page of {protocol} promises nothing"
    assert "**Promise" not in text, "a promise that stands in no table is not counted"
    sources = checker_sources(loaded_protocols)
    for promise in promises:
        assert promise.check in sources, f"{promise.text}: {promise.check} is no check of {', '.join(loaded_protocols)}"
    assert len(promises) == len(SAID[protocol]), "each promise has its words in SAID"
    for promise, message in zip(promises, SAID[protocol], strict=True):
        assert message in sources[promise.check], f"{promise.text}: {promise.check} never says {message!r}"


@pytest.mark.parametrize("name", ["stake", "`stake` and `vote`", "by design"])
def test_promise_without_check_is_rejected(name: str) -> None:
    with pytest.raises(AssertionError, match="is not one check"):
        parse_promises(f"| guarantee | check |\n|---|---|\n| nothing is lost | {name} |\n")
