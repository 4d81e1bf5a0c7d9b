"""Each guide's examples work in an empty folder. test_manual.py explains the tags of blocks; guides have these too:

```sh minutes        runs in the simulator, with one seed and for seconds
```sh invalid-run    runs after a run that has failed a check
```toml              runs in the simulator if it is a campaign for replicas, and is valid
```toml part         loads as a part of a campaign
"""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest
from brownout.config.campaign.file import read_campaign
from manual_examples import (
    COMMANDS_TIMEOUT_S,
    FINDS_TAG,
    code_blocks,
    example_files,
    read_page,
    run_commands,
    split_shell_commands,
)

GUIDES = sorted((Path(__file__).resolve().parents[3] / "docs" / "guides").glob("*.md"))
RUN_TAGS = {"", FINDS_TAG, "minutes", "invalid-run"}
REASONS_TO_ONLY_PARSE = {
    "bench",
    "emulator",
    "hardware",
    "image",
    "installs",
    "mock",
    "real-time",
    "root",
    "runs-by-itself",
}
SHORT_VALUES = {"--seeds": "1-1", "--for": "60s"}
JUDGING_COMMANDS = {"run", "explore", "check", "shrink"}
MAX_WORDS_BEFORE_EXAMPLE = 150
# No protocol survives the loss of all journals.
FAILING_CAMPAIGN = """
campaign = { name = "wiped", duration_s = 2, voters = 3, protocols = ["vote"] }
operation = [{ at_s = 0.1, client = 1, operation = "put", key = "k1" }]
fault = [{ kind = "wipe", select = ["b1", "b2", "b3"], at_s = 1, for_s = 0.2 }]
checks = { progress_within_s = 1, converge_within_s = 1, operations_at_least = 0 }
"""


def shorten_command(command: list[str]) -> list[str]:
    words = [SHORT_VALUES.get(option, word) for option, word in zip(["", *command], command, strict=False)]
    if words[1] in ("run", "explore", "sweep"):
        if "--rig" not in words:
            words += ["--rig", "sim"]
        if not {"--seed", "--seeds"} & set(words):
            words += ["--seed", "1"] if words[1] == "run" else ["--seeds", "1-1"]
    return words


def collect_examples(page: Path) -> tuple[dict[str, str], list[tuple[list[str], int]]]:
    """Returns the files of a guide by name, and its commands with their exit codes."""
    files, steps = example_files(page), []
    for tag, block in code_blocks(page, "sh"):
        if tag == "invalid-run":
            files["wiped.toml"] = FAILING_CAMPAIGN
            steps.append((shorten_command(["brownout", "run", "wiped.toml"]), 1))
        for command in split_shell_commands(block) if tag in RUN_TAGS else ():
            is_invalid = tag in (FINDS_TAG, "invalid-run") and command[1] in JUDGING_COMMANDS
            steps.append((command if tag in ("", FINDS_TAG) else shorten_command(command), int(is_invalid)))
    for index, (tag, text) in enumerate(code_blocks(page, "toml")):
        if not tag and text.startswith("[campaign]") and "[under_test]" not in text:
            name = f"campaign-{index}.toml"
            files[name] = text
            steps.append((shorten_command(["brownout", "sweep" if "[sweep]" in text else "run", name]), 0))
    return files, steps


@pytest.mark.rest
@pytest.mark.repeats(keep=5)
@pytest.mark.parametrize("page", [page for page in GUIDES if collect_examples(page)[1]], ids=lambda page: page.stem)
@pytest.mark.timeout(COMMANDS_TIMEOUT_S + 60)
def test_examples_run(page: Path, tmp_path: Path) -> None:
    files, steps = collect_examples(page)
    for name, text in files.items():
        (tmp_path / name).write_text(text, encoding="utf-8")
    assert {command[0] for command, _code in steps} == {"brownout"}
    results = run_commands([command for command, _code in steps], tmp_path)
    for (command, expected_code), (code, output, _seconds) in zip(steps, results, strict=True):
        assert code == expected_code, f"{shlex.join(command)}\n{output}"


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: page.stem)
def test_guide_begins_with_an_example(page: Path) -> None:
    assert len(read_page(page).partition("```")[0].split()) <= MAX_WORDS_BEFORE_EXAMPLE


def test_commands_that_are_not_run_have_a_reason() -> None:
    assert {tag for page in GUIDES for tag, _block in code_blocks(page, "sh")} <= RUN_TAGS | REASONS_TO_ONLY_PARSE


def test_parts_of_campaigns_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parts = [text for page in GUIDES for tag, text in code_blocks(page, "toml") if tag == "part"]
    assert parts
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "mine.py").touch()
    for name in ("leases", "socat", "start-etcd.sh"):  # a campaign loads only if its program exists
        (tmp_path / name).touch(mode=0o755)
    (tmp_path / "etcd_client.py").write_text("put = get = None\n")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    path = tmp_path / "part.toml"
    for text in parts:
        program = '[program]\nrun = ["true"]\n' if "body =" in text else ""  # only its messages have bodies
        if 'consistency = "eventual"' in text and "model" not in text:  # only a server's needs no model
            program = '[server]\nstart = "true"\nclient = "etcd_client.py"\n'
        path.write_text(f'[campaign]\nname = "part"\nduration_s = 10\n{program}{text}', encoding="utf-8")
        assert read_campaign(path).name == "part"
