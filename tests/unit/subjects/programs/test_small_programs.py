"""Programs that send long bodies, send nothing, give digests, or depend on chance."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest
from brownout import read_campaign
from brownout.cli import main
from brownout.config.campaign.toml_format import format_campaign
from sim_runner import run_on_sim, verdicts_by_check

CAMPAIGN_TEMPLATE = """
[campaign]
name = "small"
duration_s = 1.5
voters = {voters}
[workload]
model = "echo"
clients = 1
operations_per_s = 10.0
[checks]
operations_at_least = 0
progress_within_s = 0.5
converge_within_s = 0.5
[program]
run = ["python3", "small.py"]
"""
PROGRAM_TEMPLATE = """
import json, random, sys
def say(**effect):
    print(json.dumps(effect))
for line in sys.stdin:
    given = json.loads(line)
    kind, now = given["input"], given["now_ms"]
    if kind == "boot":
        me = given["board"]
    if kind == "request":
        say(reply="ok", client=given["client"], request=given["request"], value=given.get("value"))
    {}
    print('"done"', flush=True)
"""
FAULT_TEMPLATE = '[[fault]]\nkind = "{}"\nat_s = 0.1\nfor_s = 1.2\n{}\n'
SENDS_TWO_SIZES = """if kind in ("boot", "wake") and me == "b1":
        say(wake_ms=0)
        for size in (1, 8000) if 200 < now < 1200 else ():
            say(send="b2", body=[now, size * "x"])
    if kind == "message":
        say(tell="came", size=len(given["body"][1]), sent=given["body"][0])"""


def write_campaign(folder: Path, statement: str, extra_toml: str = "", voter_count: int = 3) -> Path:
    (folder / "small.py").write_text(PROGRAM_TEMPLATE.format(statement))
    (folder / "small.toml").write_text(CAMPAIGN_TEMPLATE.format(voters=voter_count) + extra_toml)
    return folder / "small.toml"


def test_loss_rate_is_independent_of_body_size(tmp_path: Path) -> None:
    path = write_campaign(tmp_path, SENDS_TWO_SIZES, FAULT_TEMPLATE.format("loss", "percent = 30"), voter_count=2)
    events = run_on_sim(path).history.events
    received_by_size = Counter(event.fields["size"] for event in events if event.kind == "came")
    sent_count = len({event.fields["sent"] for event in events if event.kind == "came"})
    assert sent_count / 2 < received_by_size[8000] < sent_count, (
        "in 20 pieces, each lost by itself, one in a thousand would come"
    )
    assert sent_count / 2 < received_by_size[1] < sent_count


@pytest.mark.parametrize(("generator", "expects_warning"), [("random.Random(now)", False), ("random", True)])
def test_explore_warns_about_nondeterministic_program(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], generator: str, expects_warning: bool
) -> None:
    path = write_campaign(tmp_path, f'if kind == "request": say(send="all", body={generator}.random())')
    assert main(["explore", str(path), "--seeds", "1-1", "--jobs", "1"]) == 0
    assert ("not deterministic: seed 1 gave" in capsys.readouterr().out) == expects_warning


def test_explore_runs_a_program_with_operations_of_its_own(tmp_path: Path) -> None:
    path = write_campaign(tmp_path, "pass", 'operations = ["grant"]\n')
    path.write_text(path.read_text().replace('model = "echo"\n', ""))
    assert main(["explore", str(path), "--seeds", "1-1", "--jobs", "1"]) == 0


@pytest.mark.parametrize(
    ("kind", "extra_toml", "verdict"),
    [
        ("split", 'shape = "majority-minority"', "valid"),
        ("one_way", 'from = ["b1"]\nto = ["b2"]', "valid"),
        ("duplicate", 'from = ["b1"]\nto = ["b2"]', "unknown"),
    ],
)
def test_idle_links_can_be_cut(tmp_path: Path, kind: str, extra_toml: str, verdict: str) -> None:
    """A fault that has to act on a message is still unproven without one."""
    assert (
        verdicts_by_check(run_on_sim(write_campaign(tmp_path, "pass", FAULT_TEMPLATE.format(kind, extra_toml))))[
            "faults"
        ]
        == verdict
    )


DIVERGING_DIGEST = 'if kind == "boot": say(digest=me == "b2")'
LATE_CONVERGING_DIGEST = """if kind == "boot": say(digest=me); say(wake_ms=2200)
    if kind == "wake": say(digest="settled")"""


@pytest.mark.rest
@pytest.mark.parametrize(
    ("statement", "same_option", "verdict", "expected_detail"),
    [
        (DIVERGING_DIGEST, "", "invalid", "b2 holds a different state from b1"),
        (DIVERGING_DIGEST, "same = true", "invalid", "b2 holds a different state from b1"),
        (DIVERGING_DIGEST, "same = false", "valid", ""),
        (LATE_CONVERGING_DIGEST, "same = true", "valid", "3 boards hold the same state"),
        ("pass", "same = true", "unknown", "no board gave a digest"),
        ("pass", "", "valid", ""),
        (DIVERGING_DIGEST, 'operations = ["grant"]', "invalid", "b2 holds a different state from b1"),
    ],
    ids=range(7),
)
def test_final_digests_must_agree(
    tmp_path: Path, statement: str, same_option: str, verdict: str, expected_detail: str
) -> None:
    path = write_campaign(tmp_path, statement, same_option)
    path.write_text(path.read_text().replace("converge_within_s = 0.5", "converge_within_s = 2.0"))
    path.write_text(format_campaign(read_campaign(path)))  # as shrinking writes it
    result = run_on_sim(path)
    assert result.verdict == verdict
    assert "".join(check["detail"] for check in result.checks if check["name"] == "digests").startswith(expected_detail)
