"""The commands of the tutorials for own firmware give the verdicts that they show."""

from __future__ import annotations

import io
import re
import shlex
from pathlib import Path

import pytest
from cli_runner import run_in_process

pytestmark = pytest.mark.rest

PAGE = Path(__file__).parents[2] / "docs" / "tutorials/your-firmware.md"
SOCKET_LINE = "    link = socket.socket()\n"


def find_blocks(label, page=PAGE):
    return re.findall(rf"^```{label}\n(.*?)^```$", page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize(
    ("is_fixed", "quote"),
    [(False, "did not notice a dead connection"), (True, "tried 25 reconnects")],
    ids=["bug", "fix"],
)
def test_sensor_is_invalid_until_it_is_fixed(tmp_path, monkeypatch, is_fixed, quote):
    (source,), (create, run) = find_blocks("python file=sensor/main.py"), find_blocks("sh runs-by-itself")
    program = tmp_path / "sensor" / "main.py"
    program.parent.mkdir()
    program.write_text(source)
    monkeypatch.setattr("sys.stdin", io.StringIO("\n"))
    created = run_in_process(*create.split()[1:], folder=tmp_path)
    assert created.returncode == 0, created.stderr
    if is_fixed:
        program.write_text(source.replace(SOCKET_LINE, SOCKET_LINE + find_blocks("text")[2]))
    result = run_in_process(*run.split()[1:], folder=tmp_path)
    print(created.stderr, created.stdout, result.stdout, sep="")  # `pytest -s` shows what the page quotes
    assert result.returncode == (0 if is_fixed else 1)
    assert quote in " ".join(result.stdout.split())


def test_lamps_end_apart_until_they_repeat_their_state(tmp_path, monkeypatch):
    page = PAGE.with_name("two-lamps.md")
    (source,), texts = find_blocks("python file=lamp/main.py", page), find_blocks("text", page)
    create, split, run = (block.split()[1:] for block in find_blocks("sh runs-by-itself", page))
    program = tmp_path / "lamp" / "main.py"
    program.parent.mkdir()
    program.write_text(source)
    monkeypatch.setattr("sys.stdin", io.StringIO("\n\n"))
    created = run_in_process(*create, folder=tmp_path)
    assert texts[1] in (tmp_path / "outage.toml").read_text(), created.stderr
    failed = run_in_process(*split, folder=tmp_path)
    assert failed.returncode == 1 and 'b2 still shows "green"' in failed.stdout and "f01 split ended" in failed.stdout
    program.write_text(source.replace("    for _ in", texts[3] + "    for _ in"))
    passed = run_in_process(*run, folder=tmp_path)
    print(created.stderr, failed.stdout, passed.stdout, sep="")  # `pytest -s` shows what the page quotes
    assert passed.returncode == 0 and "longest catch-up" in passed.stdout


@pytest.mark.long
def test_controller_breaks_its_rule_and_its_model_until_it_is_fixed(tmp_path, monkeypatch):
    page = PAGE.with_name("rules.md")
    (tmp_path / "garden").mkdir()
    names = "garden/valves.py", "garden/main.py", "rules.py"
    valves, main, rules = (find_blocks(f"python file={name}", page)[0] for name in names)
    for name, source in zip(names, (valves, main, rules), strict=True):
        (tmp_path / name).write_text(source)
    tables, quoted, storing = find_blocks("text", page)
    create, run = (shlex.split(block)[1:] for block in find_blocks("sh runs-by-itself", page))
    assert len((tables + rules).splitlines()) < 15
    monkeypatch.setattr("sys.stdin", io.StringIO("\n"))
    assert run_in_process(*create, folder=tmp_path).returncode == 0
    with (tmp_path / "outage.toml").open("a") as campaign:
        campaign.write(tables)
    failed = run_in_process(*run, "--all-checks", folder=tmp_path)
    assert failed.returncode == 1
    for line in quoted.splitlines():
        assert " ".join(line.split()) in " ".join(failed.stdout.split())

    *others, opening, closing = valves.splitlines(keepends=True)
    (tmp_path / names[0]).write_text("".join([*others, closing, opening]))
    (tmp_path / names[1]).write_text(main.replace("words[2]\n", "words[2]\n" + storing))
    passed = run_in_process(*run[: run.index("--outage")], folder=tmp_path)
    assert passed.returncode == 0, passed.stdout
