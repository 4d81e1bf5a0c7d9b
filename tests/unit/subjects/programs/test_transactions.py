"""A program that keeps lists: its transactions are judged, whatever befalls its boards, and a planted bug is named."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import Campaign, UsageError, read_campaign
from brownout.config.campaign.toml_format import format_campaign
from brownout.protocols.programs.lines import AnswerAssembler, split_answer_into_replies
from brownout.search.explore import explore_seeds
from register_nodes import write_node_campaign
from sim_runner import SIM_RIG, find_check, run_on_sim
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

# The shipped registers hold one value for each key. Here that of the one key is all lists, and a request changes some.
LIST_APPEND_PATCH = (
    """    matches = operation != "cas" or value == request.get("expected")
    answer = ["ok" if matches else "mismatch", value]
    if matches and operation != "get":
        value = request.get("value")
""",
    """    value, steps = dict(value or {}), json.loads(request["value"])
    for step in steps:
        held = value.get(str(step[1]), [])
        if step[0] == "append":
            value[str(step[1])] = [*held, step[2]]
        else:
            step[2] = held
    answer = ["ok", steps]
""",
)
# A request that is proposed again, since somebody else's ballot was higher, is then done a second time.
DOUBLE_APPLY_BUG = ("    if client in done and done[client][0] >= number:\n", "    if False:\n")
# A board answers what only reads at once, from what it has taken, although others may know more.
STALE_READ_BUG = (
    "        begin(given)\n",
    """        steps, held = json.loads(given["value"]), (kept.get("all") or [0, [0, {}]])[1][1] or {}
        if any(step[0] == "append" for step in steps):
            begin(given)
        else:
            read = [["r", key, held.get(str(key), [])] for _, key, _ in steps]
            say(reply="ok", client=given["client"], request=given["request"], value=read)
""",
)


def make_list_append_campaign(folder: Path, *patches: tuple[str, str]) -> Campaign:
    write_node_campaign(folder, "registers.py", LIST_APPEND_PATCH, *patches)
    path = folder / "registers.toml"
    path.write_text(path.read_text().replace('"lin-kv"', '"list-append"'))
    return read_campaign(path)


def test_multi_chunk_replies_are_checked(tmp_path: Path) -> None:
    run = run_on_sim(make_list_append_campaign(tmp_path))
    operations = [operation for operation in run.history.operations if operation.operation == "txn"]
    assert max(len(operation.result or "") for operation in operations) > 100
    assert max(len(operation.value or "") for operation in operations) <= 64
    assert find_check(run, "list-append")["verdict"] == "valid"


@pytest.mark.long
def test_correct_lists_stay_valid_under_faults(tmp_path: Path) -> None:
    search = explore_seeds(
        make_list_append_campaign(tmp_path), range(1, quick_or_long(4, 200) + 1), SIM_RIG, jobs=1, stop_at_first=False
    )
    assert [(seed_result.seed, seed_result.violated, seed_result.detail) for seed_result in search.violations] == []


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("bug", "anomaly"), [(DOUBLE_APPLY_BUG, "duplicate-elements"), (STALE_READ_BUG, "G-single-item")]
)
def test_planted_bug_yields_named_anomaly(tmp_path: Path, bug: tuple[str, str], anomaly: str) -> None:
    search = explore_seeds(make_list_append_campaign(tmp_path, bug), range(1, 61), SIM_RIG, jobs=1)
    (seed_result,) = search.violations
    assert seed_result.violated == ("list-append",)
    assert anomaly in seed_result.detail


@pytest.mark.long
def test_campaign_selects_consistency_level(tmp_path: Path) -> None:
    (stale_result,) = explore_seeds(
        make_list_append_campaign(tmp_path, STALE_READ_BUG), range(1, 61), SIM_RIG, jobs=1
    ).violations
    path = tmp_path / "registers.toml"
    strict_toml = path.read_text()
    path.write_text(strict_toml.replace('"list-append"', '"list-append"\nconsistency = "read-committed"'))
    campaign = read_campaign(path)
    search = explore_seeds(campaign, [stale_result.seed], SIM_RIG, jobs=1)
    assert search.violations == []
    (tmp_path / "again.toml").write_text(format_campaign(campaign))
    assert read_campaign(tmp_path / "again.toml").workload == campaign.workload
    path.write_text(strict_toml.replace('"list-append"', '"register"\nconsistency = "read-committed"'))
    with pytest.raises(UsageError, match="workload.consistency: the model register has no consistency levels"):
        read_campaign(path)


@pytest.mark.parametrize("text", [None, "", "x" * 64, "x" * 65, "é" * 100, "12" * 5000])
def test_reply_chunks_reassemble_in_any_order(text: str | None) -> None:
    chunks = split_answer_into_replies(text, 7)
    assert all(len((chunk or "").encode()) <= 64 for chunk, _height in chunks)
    if len(chunks) == 1:
        assert chunks == [(text, 0)]
        return
    assembler = AnswerAssembler()
    unrelated_chunk = split_answer_into_replies("y" * 1000, 8)[0]
    assert assembler.add_chunk(1, 1, "b1", unrelated_chunk[0] or "", unrelated_chunk[1]) is None
    results = [assembler.add_chunk(1, 1, "b1", chunk or "", height) for chunk, height in reversed(chunks)]
    assert results == [None] * (len(chunks) - 1) + [text]
