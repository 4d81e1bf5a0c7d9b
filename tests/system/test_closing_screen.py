"""For each known bug, the end of a run fits a terminal of 24 by 80, in words, and its proof bears out its sentence.

Only the steps of a shrunk story may take more lines, since each of them is needed.
"""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import mutants
import pytest
from brownout.history.folder import load_history
from brownout.output.story import read_story
from proofs import require_proof
from terminal_screen import closing_lines, run_known_bug
from true_stories import require_true_story

# No command gives the voters other weights, so the bugs that need them cannot be shown on a terminal.
NAMES = [mutant.name for mutant in mutants.read_catalogue() if not mutant.weights]
SAMPLE = ("lock-not-persisted", "quorum-of-the-living", "vector-jumps-gaps", "stale-read", "idle-voter-never-polls")
RAW_CODE_PATTERN = re.compile(
    r"\b(operation|status|state|journal|cause|type|board|writer|proposer|coordinator|origin) \d+\b(?! of|\))"
    r"|round -1|\bNone\b|\b[0-9a-f]{16}\b|stamp \d|(?<!\w)\['|\b[a-z]+_(id|ns)\b"
)
STEP_LINE_PATTERN = re.compile(r"[> ] +-?\d+\.\d+ s | {13,}\S")  # the first line of a step, or a further one


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.rest if name in SAMPLE else pytest.mark.long) for name in NAMES]
)
def test_known_bug_explains_itself_on_one_screen(name: str, tmp_path: Path) -> None:
    lines = closing_lines(run_known_bug(name, tmp_path))
    text = "\n".join(lines)
    folder = max((tmp_path / "runs").iterdir())
    verdict = json.loads((folder / "verdict.json").read_text())
    story = require_true_story(verdict, load_history(folder))
    is_shrunk = read_story(verdict, folder).is_shrunk
    counted_lines = [line for line in lines if not (is_shrunk and STEP_LINE_PATTERN.match(line))]
    assert len(counted_lines) < 24 and max(map(len, lines)) <= 80, text
    assert lines[0] == story.title.capitalize() and lines[1].startswith(f"{verdict['first']['check']}: "), text
    assert not RAW_CODE_PATTERN.search(text), text
    # Only the fields of messages and states in a shrunk story are given as the firmware has them.
    assert not re.search(r"\b(True|False)\b", "\n".join(counted_lines)), text
    assert len(set(lines)) == len(lines) or is_shrunk, text  # a step may come twice
    entries = re.split(r"\n(?! {9,}\S)", text)
    # A shrunk story marks both the step that broke the rule and the violation itself.
    assert sum(line.startswith(">") for line in lines) <= (2 if is_shrunk else 1), text
    for label, command in (("smaller", "shrink"), ("replay", "replay")):
        (entry,) = (entry for entry in entries if entry.startswith(f"{label:10}"))
        words = shlex.split(entry.replace("\\\n", ""))
        assert words[1:3] == ["brownout", command] and (tmp_path / words[3]).is_dir()
    for check in verdict["checks"]:
        if check["name"] in ("voting", "promises", "durability") and check["verdict"] == "invalid":
            require_proof(check["first"])
