"""The manual holds what it says: commands, examples, tables and links, from the very text of its pages.

Fenced blocks say what becomes of them:
    ```sh             runs, command by command, in the order of the manual, in one folder
    ```sh finds       likewise, and what runs, explores or checks finds a violation: exit code 1
    ```sh REASON      is parsed by the real command line, and not run: it takes minutes, hardware or root
    ```python         runs; with file=NAME it is a file that others of its page use
    ```text output    holds lines that those commands print
    ```toml           is a campaign or a rig that loads
test_guides.py runs each guide in a folder of its own, with its campaigns and its longer commands.
Everything else is shown only. A command that is quoted in a sentence has to exist, with its options.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from dataclasses import fields
from itertools import combinations, groupby
from pathlib import Path

import click
import pytest
from bench_files import MINIMAL_BENCH_RIG
from brownout import BoardEvent, Run
from brownout.cli import brownout
from brownout.config.campaign.file import read_campaign
from brownout.config.rig.file import read_rig
from brownout.errors import UsageError
from brownout.protocols.hooks import board_source
from brownout.util.interpreter import require_interpreter
from brownout_node.core.config import Config
from manual_examples import (
    CODE_BLOCK_PATTERN,
    COMMANDS_TIMEOUT_S,
    FINDS_TAG,
    code_blocks,
    example_files,
    read_page,
    run_commands,
    split_shell_commands,
)
from small_campaign import write_small_campaign

ROOT = Path(__file__).resolve().parents[3]
DOCS = ROOT / "docs"
START_PAGE = DOCS / "README.md"
PAGES = sorted([ROOT / "README.md", *DOCS.glob("**/*.md"), *ROOT.glob("firmware/protocols/*/*.md")])
PAGES_AND_CHANGELOG = [*PAGES, ROOT / "CHANGELOG.md", ROOT / "CONTRIBUTING.md"]

LINK_PATTERN = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")
INLINE_COMMAND_PATTERN = re.compile(r"`((?:brownout|make) [^`]+)`")
# What a tool has written into a page, between its two marks.
GENERATED_SECTION_PATTERN = re.compile(r"<!-- (\w+)(?:: written by [^>]*)? -->.*?<!-- /\1 -->", re.DOTALL)
MONTHS = "January|February|March|April|May|June|July|August|September|October|November|December"
DATED_PATTERNS = {
    "a date": re.compile(rf"\b20\d\d-[01]\d(-[0-3]\d)?\b|\b({MONTHS}) (\d\d?, )?20\d\d\b"),
    "a commit's name": re.compile(r"\b(?=[0-9a-f]*[a-f])(?=[0-9a-f]*[0-9])[0-9a-f]{7,40}\b"),
    "a word that will be wrong": re.compile(r"\b(today|yesterday|nowadays|recently)\b", re.IGNORECASE),
}
# Written in pieces, so that this file does not hold what it looks for.
MACHINE_SPECIFIC_PATTERN = re.compile(
    "|".join(("pypi" + r"\.org/simple", "index" + "-url", re.escape(f"{ROOT}/"), re.escape(f"{Path.home()}/")))
)
TEXT_SUFFIXES = {".cfg", ".html", ".json", ".md", ".py", ".sh", ".toml", ".txt", ".yml", ""}
IGNORED_FOLDERS = {".git", ".venv", "runs", "build", "dist", "__pycache__"}


def page_name(page: Path) -> str:
    return str(page.relative_to(ROOT))


def local_links(page: Path) -> list[str]:
    """What a page links to in this tree."""
    return [
        target for target in LINK_PATTERN.findall(CODE_BLOCK_PATTERN.sub("", read_page(page))) if "://" not in target
    ]


# Pages, links and words.


def pages_in_reading_order() -> list[Path]:
    """Every page that links lead to from the first one, as a reader meets them."""
    order = [START_PAGE]
    for page in order:
        for target in local_links(page):
            path = (page.parent / target.split("#")[0]).resolve() if not target.startswith("#") else page
            if path.suffix == ".md" and path not in order and path.exists():
                order.append(path)
    return order


def test_every_page_is_reachable_from_start() -> None:
    assert {page_name(page) for page in PAGES} - {page_name(page) for page in pages_in_reading_order()} == set()


def heading_anchors(page: Path) -> set[str]:
    """The names that headings have for links, as GitHub makes them."""
    headings = re.findall(r"^#+ (.*)$", CODE_BLOCK_PATTERN.sub("", read_page(page)), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES_AND_CHANGELOG, ids=page_name)
def test_local_links_and_anchors_exist(page: Path) -> None:
    for target in local_links(page):
        file, _, anchor = target.partition("#")
        path = (page.parent / file).resolve() if file else page
        assert path.exists(), f"{page_name(page)} links to {target}, which is not there"
        assert not anchor or anchor in heading_anchors(path), f"{page_name(page)} links to {target}: no such heading"


def test_pictures_are_shown_and_small() -> None:
    shown = {
        (page.parent / source).resolve()
        for page in PAGES
        for source in re.findall(r'\bsrc(?:set)?="([^"]+)"', read_page(page))
        + [target for target in local_links(page) if target.endswith(".svg")]
    }
    assert shown == set((DOCS / "pictures").iterdir())
    assert max(picture.stat().st_size for picture in shown) < 100_000


@pytest.mark.rest
def test_pages_named_in_code_exist() -> None:
    for path in tracked_text_files():
        is_history = path.name == "CHANGELOG.md" or path.is_relative_to(ROOT / "tests" / "released" / "data")
        for name in re.findall(r"\bdocs/[\w/-]+\.md\b", "" if is_history else read_page(path)):
            assert (ROOT / name).exists(), f"{path.relative_to(ROOT)} names {name}, which is not there"


@pytest.mark.parametrize("page", PAGES, ids=page_name)
def test_pages_contain_no_dated_statements(page: Path) -> None:
    """What was done when stands in git. Samples of output and of logs may have any date."""
    text = CODE_BLOCK_PATTERN.sub("", read_page(page))
    for description, pattern in DATED_PATTERNS.items():
        match = pattern.search(text)
        assert match is None, f"{page_name(page)} has {description}: {match.group(0)!r}"


@pytest.mark.parametrize("page", PAGES_AND_CHANGELOG, ids=page_name)
def test_markdown_tables_are_well_formed(page: Path) -> None:
    """Each has a head and a line below it, and all its rows have as many cells; a bar in a cell is escaped."""
    lines = CODE_BLOCK_PATTERN.sub("\n", read_page(page)).splitlines()
    for is_table, group in groupby(lines, lambda line: line.startswith("|")):
        table = list(group)
        if is_table:
            bar_counts = [len(re.findall(r"(?<!\\)\|", line)) for line in table]
            assert len(table) > 2 and set(table[1]) <= set("|-: "), f"{page_name(page)}: no head: {table[0]}"
            broken_rows = [
                line for line, bar_count in zip(table, bar_counts, strict=True) if bar_count != bar_counts[0]
            ]
            assert not broken_rows, f"{page_name(page)}: {broken_rows[0]}"


def test_changelog_has_version_of_package_and_firmware() -> None:
    version = tomllib.loads(read_page(ROOT / "pyproject.toml"))["project"]["version"].partition(".dev")[0]
    assert json.loads(read_page(ROOT / "firmware" / "package.json"))["version"] == version
    newest = re.findall(r"^## \[(.*)\]", read_page(ROOT / "CHANGELOG.md"), re.MULTILINE)[0]
    assert newest in (version, "Unreleased")


@pytest.mark.parametrize("page", PAGES, ids=page_name)
def test_no_page_repeats_a_long_example(page: Path) -> None:
    """A block that was pasted over another one still loads or parses, so the other tests pass it."""
    blocks = [block for language in ("toml", "python") for _tag, block in code_blocks(page, language)]
    examples = [{line.partition("#")[0].strip() for line in block.splitlines()} for block in blocks]
    assert [first & second for first, second in combinations(examples, 2) if len(first & second) > 20] == []


# Commands.


def resolve_subcommand(args: list[str]) -> tuple[click.Command, list[str]]:
    """The command that these words name, and the words after its name. AssertionError where there is none."""
    command: click.Command = brownout
    remaining_args = list(args)
    while isinstance(command, click.Group) and remaining_args and not remaining_args[0].startswith("-"):
        assert remaining_args[0] in command.commands, f"brownout {' '.join(args)}: there is no {remaining_args[0]!r}"
        command = command.commands[remaining_args.pop(0)]
    return command, remaining_args


def assert_cli_accepts(args: list[str], *, allow_incomplete: bool = False) -> None:
    """Let the real command line read it. allow_incomplete: what is quoted in a sentence may lack what has to follow."""
    if args[0].isupper():
        return  # `brownout COMMAND --help`
    command, remaining_args = resolve_subcommand(args)
    if isinstance(command, click.Group):
        assert allow_incomplete or remaining_args in (["--help"], ["--version"]), args
        return
    valid_options = {name for option in command.params for name in (*option.opts, *option.secondary_opts)} | {"--help"}
    for arg in remaining_args:
        assert not arg.startswith("--") or arg.split("=")[0] in valid_options, f"brownout {' '.join(args)}: no {arg}"
    if remaining_args == ["--help"]:
        return  # it would print the help, and exit
    if allow_incomplete and any(arg.isupper() or arg == "..." for arg in remaining_args):
        return  # a placeholder is no value
    try:
        command.make_context(command.name, remaining_args, parent=click.Context(brownout))
    except (click.MissingParameter, UsageError):  # the second: no rig file is in this folder
        assert allow_incomplete, args
    except click.UsageError as error:
        message = error.format_message()
        assert "does not exist" in message or (allow_incomplete and "requires an argument" in message), (
            f"{args}: {message}"
        )


def list_commands(group: click.Group) -> list[str]:
    """Such as `run` and `rig lock`."""
    names = []
    for name, command in group.commands.items():
        if isinstance(command, click.Group):
            names += [f"{name} {subcommand}" for subcommand in list_commands(command)]
        elif not command.hidden:
            names.append(name)
    return names


def test_every_command_is_named_in_the_manual() -> None:
    """A single word counts only after `brownout`, since a fault or a key may have the same name."""
    text = " ".join(" ".join(read_page(page) for page in PAGES).split())
    patterns = {name: rf"(brownout {'|`' * (' ' in name)}){name}(?![\w-])" for name in list_commands(brownout)}
    assert {"run", "rig lock"} <= set(patterns)
    assert [name for name, pattern in patterns.items() if not re.search(pattern, text)] == []


def assert_make_accepts(args: list[str]) -> None:
    result = subprocess.run(["make", "-n", *args], cwd=ROOT, capture_output=True, text=True, check=False, timeout=60)
    assert result.returncode == 0, f"make {' '.join(args)}: {result.stderr}"


def assert_tool_accepts(args: list[str]) -> None:
    """`python tools/NAME.py --option`: the file is there and knows the options."""
    source = (ROOT / args[0]).read_text(encoding="utf-8")
    for arg in args[1:]:
        assert not arg.startswith("--") or f'"{arg}"' in source, f"{args[0]} has no {arg}"


@pytest.mark.rest
@pytest.mark.parametrize("page", PAGES_AND_CHANGELOG, ids=page_name)
def test_documented_commands_parse(page: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "rig.toml").write_text(MINIMAL_BENCH_RIG, encoding="utf-8")  # commands for benches look for one
    (tmp_path / "runs" / "newest").mkdir(parents=True)  # and those without RUN for a run
    (tmp_path / "runs" / "newest" / "manifest.json").write_text("{}", encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    text = read_page(page)
    shell_text = "\n".join(line for _tag, block in code_blocks(page, "sh") for line in block.splitlines())
    ci_text = "\n".join(line for _tag, job in code_blocks(page, "yaml") for line in re.findall(r"\brun: (.*)", job))
    for command in [*split_shell_commands(shell_text), *split_shell_commands(ci_text)]:
        program = command[0].removeprefix(".venv/bin/")
        if program == "brownout":
            assert_cli_accepts(command[1:])
        elif program == "make":
            assert_make_accepts(command[1:])
        elif program == "python" and command[1].startswith("tools/"):
            assert_tool_accepts(command[1:])
    for quoted in INLINE_COMMAND_PATTERN.findall(CODE_BLOCK_PATTERN.sub("", text)):
        program, *args = quoted.split()
        if program == "brownout":
            assert_cli_accepts(shlex.split(" ".join(args)), allow_incomplete=True)
        elif re.fullmatch(r"[a-z-]+", args[0]) and program == "make":
            assert_make_accepts(args if all("=" in arg for arg in args[1:]) else args[:1])


RUNNABLE_COMMANDS = [
    (page_name(page), command, int(tag == FINDS_TAG and command[1] in ("run", "explore", "check", "compare")))
    for page in pages_in_reading_order()
    if page.parent.name != "guides"
    for tag, block in code_blocks(page, "sh")
    if tag in ("", FINDS_TAG)
    for command in split_shell_commands(block)
]


@pytest.fixture(scope="module")
def command_results(tmp_path_factory: pytest.TempPathFactory) -> dict[str, tuple[int, str, float]]:
    """Maps each distinct command of RUNNABLE_COMMANDS to (exit code, output, CPU seconds)."""
    folder = tmp_path_factory.mktemp("manual")
    (folder / "bell").mkdir()
    for name, text in example_files(DOCS / "tutorials/writing-a-protocol.md").items():
        (folder / "bell" / name).write_text(text, encoding="utf-8")
    for name, text in (example_files(DOCS / "tutorials/measure-convergence.md")).items():
        (folder / name).write_text(text, encoding="utf-8")
    distinct_commands = {shlex.join(command): command for _page, command, _code in RUNNABLE_COMMANDS}
    return dict(zip(distinct_commands, run_commands(list(distinct_commands.values()), folder), strict=True))


@pytest.mark.parametrize(
    "index", range(len(RUNNABLE_COMMANDS)), ids=lambda number: " ".join(RUNNABLE_COMMANDS[number][1][:4])
)
@pytest.mark.rest
@pytest.mark.timeout(COMMANDS_TIMEOUT_S + 60)
def test_documented_commands_exit_as_expected(index: int, command_results: dict[str, tuple[int, str, float]]) -> None:
    page, command, expected_code = RUNNABLE_COMMANDS[index]
    assert command[0] == "brownout", f"{page}: {command[0]} is no command of ours; say why it is not run"
    code, output, _seconds = command_results[shlex.join(command)]
    assert code == expected_code, f"{page}: {' '.join(command)}: exit code {code}\n{output}"


@pytest.mark.rest
@pytest.mark.timeout(COMMANDS_TIMEOUT_S + 60)
def test_quoted_output_is_what_the_commands_print(command_results) -> None:
    printed = {line for _code, output, _seconds in command_results.values() for line in output.splitlines()}
    blocks = [block for page in PAGES for tag, block in code_blocks(page, "text") if tag == "output"]
    assert blocks and {line for block in blocks for line in block.splitlines()} - printed == set()


@pytest.mark.rest
def test_planted_bug_of_first_tutorial_is_detected(tmp_path: Path) -> None:
    """Its own lines make the broken firmware; simulated boards show the bug sooner than the virtual ones there."""
    lines = [line for _tag, block in code_blocks(DOCS / "tutorials/start.md", "sh") for line in block.splitlines()]
    patch_commands = [line for line in lines if line.startswith("sed ") or line.endswith("--out broken")]
    assert len(patch_commands) == 2
    script = "\n".join([f'brownout() {{ "{sys.executable}" -m brownout "$@"; }}', *patch_commands])
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True, timeout=60)
    campaign = write_small_campaign(tmp_path)
    campaign.write_text(campaign.read_text(encoding="utf-8").replace("voters = 3", "voters = 5"), encoding="utf-8")
    args = ["run", str(campaign), "--rig", "sim", "--seed", "1", "--plain", "--firmware", "broken"]
    result = subprocess.run(
        [sys.executable, "-m", "brownout", *args],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert result.returncode == 1, result.stderr
    assert "with weight 2 of 5, which is no majority" in result.stdout


# Examples.


@pytest.mark.parametrize("page", [page for page in PAGES if code_blocks(page, "python")], ids=page_name)
@pytest.mark.rest
def test_python_examples_run(page: Path, tmp_path: Path) -> None:
    for tag, text in code_blocks(page, "python"):
        if not tag:
            (tmp_path / "example.py").write_text(text, encoding="utf-8")
            command = [sys.executable, "example.py"]
        elif tag.startswith("file=test_"):
            (tmp_path / tag.removeprefix("file=")).write_text(text, encoding="utf-8")
            command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", tag.removeprefix("file=")]
        else:
            continue  # test_documented_commands_exit_as_expected and test_tutorial.py use it
        result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=300)
        assert result.returncode == 0, f"{page_name(page)}:\n{result.stdout}{result.stderr}"


@pytest.mark.parametrize("page", [page for page in PAGES if code_blocks(page, "toml")], ids=page_name)
def test_documented_campaigns_and_rigs_load(page: Path, tmp_path: Path) -> None:
    for name, text in example_files(page).items():
        (tmp_path / name).write_text(text, encoding="utf-8")
    rigs = [text for _tag, text in code_blocks(page, "toml") if text.startswith("[rig]")]
    for tag, text in code_blocks(page, "toml"):
        if tag:
            continue  # it needs files beside it: test_documented_commands_exit_as_expected or test_guides.py has them
        if text.startswith("[[board]]"):  # one more board of the page's rig
            text = rigs[0].replace("[faults]", f"{text}\n[faults]")
        elif text.startswith(("[power.", "[jig]")):  # a part of the bench that docs/guides/bench.md describes
            bench = next(
                text for _tag, text in code_blocks(DOCS / "guides/bench.md", "toml") if text.startswith("[rig]")
            )
            bench = re.sub(r"\[jig\].*\n.*\n", "", bench)
            text = f"{bench}\n{text.replace('[power.', '[power.sample-')}"
        path = tmp_path / "campaign.toml"
        path.write_text(text, encoding="utf-8")
        if text.startswith("[rig]"):
            assert read_rig(path).place.lab_name == "bench"
        elif text.startswith("[virtual]"):
            assert read_rig(path).place.command is not None
        else:
            campaign = read_campaign(path)
            assert campaign.faults or "[outages]" in text


# Two boards without input and output around them: what a protocol's file has to bear on both interpreters.
TWO_BOARDS_SCRIPT = """
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.node import Node
from brownout_node.core.step import step

class Memory(dict):
    condition = schema.JOURNAL_VALID

    def append(self, records):
        self.update(dict(records))

def start(board, journal):
    document = {"cluster": 1, "board": board, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1], [2, "b2", 1]]}
    document["protocols"] = ["bell"]
    return Node(Config(document), journal, ("test", "0", bytes(8), "power"))

def work(node, journal):
    sent = []
    step(node, journal, lambda to, data: sent.append((to, data)), lambda event: None)
    return sent

journals = [Memory(), Memory()]
first, second = start(1, journals[0]), start(2, journals[1])
work(first, journals[0])
first.command(1000, 1, 200, "", None, None, 10)
to, reply = work(first, journals[0])[0]
assert to == 1000 and codec.decode_message(reply)[5][2] == schema.OK
first.tick(250)
to, told = work(first, journals[0])[0]
assert to == schema.ALL
second.receive(1, told, 260)
second.receive(1, told, 261)
work(second, journals[1])
assert first.protocols[0].digest() == second.protocols[0].digest()
assert start(2, journals[1]).protocols[0].counts == {1: 1}
"""


@pytest.mark.parametrize("interpreter", ["python", "micropython"])
def test_tutorial_protocol_runs_on_both_interpreters(interpreter: str, tmp_path: Path) -> None:
    shutil.copytree(ROOT / "firmware" / "brownout_node", tmp_path / "brownout_node")
    protocol = example_files(DOCS / "tutorials/writing-a-protocol.md")["bell.py"]
    (tmp_path / "brownout_node" / "core" / "bell.py").write_text(board_source("bell.py", protocol), encoding="utf-8")
    (tmp_path / "two.py").write_text(TWO_BOARDS_SCRIPT, encoding="utf-8")
    program = sys.executable if interpreter == "python" else require_interpreter().path
    result = subprocess.run([program, "two.py"], cwd=tmp_path, capture_output=True, text=True, check=False, timeout=60)
    assert result.returncode == 0, result.stdout + result.stderr


# Tables that people write about the code.


def table_rows(page: Path, heading: str) -> list[list[str]]:
    """The cells of all tables that people wrote below a heading, without their backquotes."""
    section = re.split(
        r"^#+ ",
        GENERATED_SECTION_PATTERN.sub("", read_page(page)).partition(f"{heading}\n")[2],
        maxsplit=1,
        flags=re.MULTILINE,
    )[0]
    lines = [line for line in section.splitlines() if line.startswith("| ")]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


def backticked_names(cell: str) -> list[str]:
    return re.findall(r"`([^`]+)`", cell)


def test_config_table_matches_firmware() -> None:
    config = Config({"cluster": 1, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1]]})
    table = table_rows(DOCS / "reference/protocol-api.md", "## `node.config`")
    defaults = {backticked_names(row[0])[0]: int(row[1]) for row in table if row[1].isdigit()}
    assert set(defaults) == {"watchdog_ms", "flight"}, "the others are written from the code"
    assert defaults == {name: getattr(config, name) for name in defaults}
    for row in table:
        assert all(hasattr(config, name) for name in backticked_names(row[0])), row


def test_run_and_event_tables_match_code() -> None:
    page = DOCS / "reference/protocol-api.md"
    source = "".join(Path(sys.modules[base.__module__].__file__).read_text() for base in Run.__mro__[:-1])
    attributes = {*dir(Run), *re.findall(r"self\.(\w+)", source)}
    listed = [
        re.split(r"[(\[]", name)[0]
        for row in table_rows(page, "## `run`, in a check")
        for name in backticked_names(row[0])
    ]
    assert listed
    for name in listed:
        assert name.split(".")[1] in attributes, name
    documented_fields = {name for row in table_rows(page, "## Events") for name in backticked_names(row[0])}
    assert documented_fields == {field.name for field in fields(BoardEvent)}


def test_every_check_is_documented() -> None:
    """Those of protocols by their promises; see test_documented_promises.py."""
    page = read_page(DOCS / "concepts/verdicts.md")
    for path in ROOT.glob("host/brownout/checkers/*.py"):
        for name in re.findall(r'Findings\("([a-z_]+)"', read_page(path)):
            assert f"| `{name}` |" in page, f"docs/concepts/verdicts.md does not explain the check {name}"


def test_every_fault_kind_has_documented_proof() -> None:
    from brownout.config.faults.kinds import KINDS

    tables = re.findall(r"(?s)\| kinds \| proof \|\n(.*?)(?:\n\n|\Z)", read_page(DOCS / "reference/faults.md"))
    rows = "\n".join(tables).splitlines()
    proven = {name for row in rows for name in backticked_names(row.split("|")[1])}
    assert proven == set(KINDS)


def test_performance_page_names_every_benchmark() -> None:
    from brownout.cli.benchmarks import BENCHMARKS

    page = read_page(DOCS / "performance.md") + read_page(DOCS / "internals/benchmarks.md")
    named = set(re.findall(r"^\| `([a-z-]+)` \|", page, re.MULTILINE)) | set(
        re.findall(r"`brownout benchmark ([a-z-]+)`", page)
    )
    assert set(BENCHMARKS) <= named


# The tree.


def tracked_text_files() -> list[Path]:
    """The tree's own text files, wherever git is and is not."""
    files = []
    for path in ROOT.rglob("*"):
        parts = path.relative_to(ROOT).parts
        is_ignored = any(
            part in IGNORED_FOLDERS or (part.startswith(".") and part not in (".ci", ".github", ".gitignore"))
            for part in parts
        )
        if not is_ignored and path.is_file() and path.suffix in TEXT_SUFFIXES:
            files.append(path)
    return files


@pytest.mark.rest
def test_tree_has_no_machine_specific_paths() -> None:
    for path in tracked_text_files():
        match = MACHINE_SPECIFIC_PATTERN.search(path.read_text(encoding="utf-8", errors="replace"))
        assert match is None, f"{path.relative_to(ROOT)} holds {match.group(0)!r}"
