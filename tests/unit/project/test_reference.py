"""The generated pages in docs/reference are what their sources say today."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
import reference


def run_in_fresh_process(root: Path, *args: str) -> str:
    """What a process of its own says: this one may have taken in protocols that other tests brought."""
    result = subprocess.run([sys.executable, *args], cwd=root, capture_output=True, text=True, check=False, timeout=120)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.mark.rest
def test_pages_are_up_to_date(root: Path) -> None:
    run_in_fresh_process(root, "tools/reference.py", "--check")


DUMP_SCHEMA_SCRIPT = """
import json
from brownout.protocols import registry as protocols
protocols.PROTOCOLS.load_all()
print(json.dumps([*protocols.MESSAGES.values(), *protocols.EVENTS.values()]))
"""


def test_every_schema_row_is_documented(root: Path) -> None:
    page = (root / "firmware" / "schema.md").read_text(encoding="utf-8")
    rows = json.loads(run_in_fresh_process(root, "-c", DUMP_SCHEMA_SCRIPT))
    assert len(rows) > 60
    for number, name, fields in rows:
        assert f"| {number} | `{name}` | `{fields}`" in page
    assert not [line for line in page.splitlines() if line.endswith("|  |")], "add `# message NAME: ...` to its source"


def test_options_show_choices_and_defaults() -> None:
    page = reference.cli_page()
    assert "CHOICE" not in page and " RANGE`" not in page
    assert "One of `rp2040`, `rp2350`. Required. |" in page
    assert "Default: `calibrated.toml`." in page and "Default: studies/CAMPAIGN." in page


def test_unknown_argument_is_usage_error() -> None:
    assert reference.main(["--chek"]) == 2
