"""Lets MkDocs build the site from pages that are written to be read in the repository. mkdocs.yml names this file.

It adds the pages that live outside docs/, takes the navigation from docs/README.md, and removes the tags after a code
block's language, which are meant for the manual's tests.
"""

from __future__ import annotations

import os
import re
import runpy
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
# A page or an example outside docs/ -> its place in the site.
OUTSIDE_PAGES = {
    ROOT / "README.md": DOCS / "about.md",
    **{ROOT / name: DOCS / name.lower() for name in ("CHANGELOG.md", "CONTRIBUTING.md")},
    ROOT / "firmware" / "schema.md": DOCS / "internals" / "schema.md",
    ROOT / "tests" / "mutants" / "README.md": DOCS / "internals" / "mutants.md",
    **{page: DOCS / "protocols" / page.name for page in ROOT.glob("firmware/protocols/*/*.md")},
    **{
        file: DOCS / "examples" / f"{file.name}.txt"
        for file in ROOT.glob("host/brownout/subjects/bundled/examples/*.*")
    },
}
# Pages that repeat what a command prints, so that only the site has them -> their function in reference.py.
GENERATED_PAGES = {"reference/cli.md": "cli_page", "reference/shipped-campaigns.md": "shipped_campaigns_page"}
TARGET_PATTERN = re.compile(r"""(\]\(|src="|srcset=")([\w./-]+\.(?:md|svg|webp|py|c)\b)""")


def site_path(path: Path, from_folder: Path = DOCS) -> str:
    return Path(os.path.relpath(OUTSIDE_PAGES.get(path.resolve(), path), from_folder)).as_posix()


def on_config(config: MkDocsConfig) -> None:
    config.nav = [{"Contents": "README.md"}, {"What Brownout is": "about.md"}]
    for section in (DOCS / "README.md").read_text(encoding="utf-8").split("\n## ")[1:]:
        links = re.findall(r"(?m)^(?:-|\d+\.) \[([^]]+)\]\(([^)#]+)\)", section)
        config.nav.append({section.partition("\n")[0]: [{title: site_path(DOCS / target)} for title, target in links]})
    config.nav.append({"Listings": list(GENERATED_PAGES)})


def on_files(files: Files, config: MkDocsConfig) -> None:
    for page in OUTSIDE_PAGES:
        files.append(File.generated(config, site_path(page), abs_src_path=str(page)))
    reference = runpy.run_path(str(ROOT / "tools" / "reference.py"))
    for path, function in GENERATED_PAGES.items():
        files.append(File.generated(config, path, content=reference[function]()))


def on_page_markdown(markdown: str, page: Page, **_context: object) -> str:
    if page.file.src_uri in GENERATED_PAGES:
        return markdown
    source_folder, site_folder = Path(page.file.abs_src_path).parent, (DOCS / page.file.src_uri).parent
    markdown = TARGET_PATTERN.sub(lambda match: match[1] + site_path(source_folder / match[2], site_folder), markdown)
    markdown = re.sub(r"(?m)^(```\w+) (?!file=).*", r"\1", markdown)
    markdown = re.sub(r"(?m)^(```\w+) file=(\S+)", r'\1 title="\2"', markdown)
    # Unlike GitHub, Python-Markdown keeps the backslash of a bar in a table's code.
    return re.sub(
        r"(?m)^\|.*", lambda row: re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), row[0]), markdown
    )
