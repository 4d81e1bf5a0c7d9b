"""The sets of bugs against which the search is measured, and their planting. Must not run them.

Each folder of bundled/published_bugs has a sound protocol, written as a user would write it:

    NAME.py          the protocol
    campaign.toml    an ordinary campaign, from which a search starts
    check.py         a check of its events
    invariants.py    the properties that its paper states, as `always`
    bugs.toml        each bug with its source, and the changes that plant it
    proofs/BUG.toml  a scripted campaign that shows the bug's harm

Those of bundled/ordinary_bugs have mistakes without a source, and the campaign of `brownout new protocol`. A language
model wrote them without sight of the search. Their check is check_NAME.py, if they need one.

Those of bundled/application_bugs were written in the same way, but are MicroPython applications. Each has its program
in a subfolder, and its mistakes are in main.py.
"""

from __future__ import annotations

import tomllib
from dataclasses import dataclass
from pathlib import Path

from ...util import resources
from .examples import BUGS_FILE, apply_text_replacements

CAMPAIGN_FILE, PROOF_FILE = "campaign.toml", "proof.toml"


@dataclass(frozen=True)
class PublishedBug:
    protocol: str
    name: str
    what: str
    change: list[list[str]]  # pairs of a piece of the protocol's text and its replacement
    folder: Path
    source: str = ""


def list_published_bugs() -> list[PublishedBug]:
    return _list_bugs("published_bugs")


def list_ordinary_bugs() -> list[PublishedBug]:
    return _list_bugs("ordinary_bugs")


def list_application_bugs() -> list[PublishedBug]:
    return _list_bugs("application_bugs")


def _list_bugs(collection: str) -> list[PublishedBug]:
    return [
        PublishedBug(protocol, folder=folder, **row)
        for protocol, folder in resources.protocols_with_bugs(collection).items()
        for row in tomllib.loads((folder / BUGS_FILE).read_text(encoding="utf-8"))["bug"]
    ]


def write_protocol(bug: PublishedBug, folder: Path, *, is_planted: bool = True, has_invariants: bool = True) -> None:
    """Writes the bug's protocol, or else its sound twin, into a folder, with its check, campaign and proof."""
    files = [*bug.folder.rglob("*.py"), bug.folder / CAMPAIGN_FILE]
    texts = {file.relative_to(bug.folder).as_posix(): file.read_text(encoding="utf-8") for file in files}
    texts[PROOF_FILE] = (bug.folder / "proofs" / f"{bug.name}.toml").read_text(encoding="utf-8")
    if is_planted:
        source_name = next((name for name in texts if name.endswith("/main.py")), f"{bug.protocol}.py")
        texts[source_name] = apply_text_replacements(texts[source_name], bug.change)
    if (invariants := texts.pop("invariants.py", None)) and has_invariants:
        texts["check.py"] += f"\n\n{invariants}"
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")
