"""Small slips of a user end with exit code 2 and their cause, and never with a hang or a change of data."""

from __future__ import annotations

import re
import threading
from pathlib import Path

import pytest
from brownout.labs.manual_requests import read_manual_request
from cli_runner import run_brownout
from mqtt_helpers import wait_until

PROTOCOL = "count = 0\nclass Blink:\n    kinds = operations = ()\nPROTOCOL = Blink\n"
LOOPS = {
    "busy": ("while True: pass", "5: its import"),
    "counting": ("while True:\n    count += 1", "[567]: its import"),
    "in a function": ("def main():\n    while True: pass\nmain()", "6: its import.*called from line 7"),
    "catching errors": ("while True:\n    try: count += 1\n    except Exception: pass", "[567]: its import"),
}
HISTORIES = {
    "history.txt": "0 :invoke :write 5\n0 :ok :write 5",
    "history.edn": "{:process 0, :type :invoke, :f :write, :value 5}\n{:process 0, :type :ok, :f :write, :value 5}",
    "history.jsonl": '{"process":0,"type":"invoke","f":"write","value":5}\n'
    '{"process":0,"type":"ok","f":"write","value":5}',
}


@pytest.mark.parametrize("loop", LOOPS)
def test_endless_loop_at_import_names_its_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, loop: str) -> None:
    monkeypatch.setattr("brownout.protocols.import_limit.LIMIT_S", 0.2)
    source, place = LOOPS[loop]
    (tmp_path / "blink.py").write_text(PROTOCOL + source)
    (tmp_path / "blink.toml").write_text('[campaign]\nname = "b"\nduration_s = 2\nvoters = 3\nprotocols = ["blink.py"]')
    result = run_brownout("run", "blink.toml", "--rig", "sim", code=2, folder=tmp_path)
    assert re.search(f"blink.py:{place}", " ".join(result.stderr.split())), result.stderr
    wait_until(lambda: all("blink" not in thread.name for thread in threading.enumerate()), "the loop has ended")


@pytest.mark.parametrize("operation", ["put", "cas", "write"])
def test_write_without_value_is_refused(tmp_path: Path, operation: str) -> None:
    result = run_brownout("request", "b1", operation, "colour", "--rig", "none.toml", code=2, folder=tmp_path)
    assert f"`{operation}` needs a VALUE" in result.stderr
    assert read_manual_request({"operation": operation, "key": "colour", "value": ""}, None).value == ""


@pytest.mark.parametrize("operation", ["get", "read", "delete"])
def test_other_requests_need_no_value(operation: str) -> None:
    assert read_manual_request({"operation": operation, "key": "colour"}, None).value is None


@pytest.mark.parametrize("prefix", ["{:6}\t", "{}:", "{}. ", " {} | "])
@pytest.mark.parametrize("name", HISTORIES)
def test_line_numbers_of_a_history_are_named(tmp_path: Path, name: str, prefix: str) -> None:
    lines = HISTORIES[name].splitlines()
    (tmp_path / name).write_text("\n".join(lines))
    run_brownout("check", name, "--model", "cas-register", code=0, folder=tmp_path)
    (tmp_path / name).write_text("\n".join(prefix.format(number) + line for number, line in enumerate(lines, 1)))
    result = run_brownout("check", name, "--model", "cas-register", code=2, folder=tmp_path)
    assert "remove the line numbers" in " ".join(result.stderr.split())
