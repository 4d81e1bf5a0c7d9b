"""A protocol of somebody's own says which operations of a model it serves, and is judged without a line of checks."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from brownout import UsageError, load_rig, plan, read_campaign, simulate
from brownout.search.explore import explore_seeds
from brownout.verdicts import check_history
from simulated_mishaps import add_standstills
from thoroughness import quick_or_long

RIG = load_rig("sim")
TALLY_PROTOCOL = Path(__file__).parent / "own" / "tally.py"
ALL_FAULTS_CAMPAIGN = Path(__file__).parents[2] / "subjects" / "protocols" / "own" / "registers.toml"
JOURNAL_LOSS_KINDS = ("wipe", "bitrot", "full", "worn")  # after which one copy of an addition is not enough


def write_tally_campaign(folder: Path, model: str = "counter", old: str = "", new: str = "") -> Path:
    """One with every kind of fault that leaves journals alone, beside the protocol, in which a text may be another."""
    text = TALLY_PROTOCOL.read_text()
    assert text.count(old) == 1 or not old
    (folder / "tally.py").write_text(text.replace(old, new) if old else text)
    head, *faults = ALL_FAULTS_CAMPAIGN.read_text().replace("registers.py", "tally.py").split("[[fault]]")
    head = head.replace("[workload]", f'[workload]\nmodel = "{model}"')
    selected_faults = [fault for fault in faults if not any(f'"{kind}"' in fault for kind in JOURNAL_LOSS_KINDS)]
    path = folder / "tally.toml"
    path.write_text("[[fault]]".join([head, *selected_faults]))
    return path


@pytest.mark.rest
@pytest.mark.parametrize("model", ["counter", "pn-counter"])
def test_correct_counter_stays_valid_under_faults(tmp_path: Path, model: str) -> None:
    search = explore_seeds(
        read_campaign(write_tally_campaign(tmp_path, model)),
        range(1, quick_or_long(3, 100) + 1),
        RIG,
        jobs=1,
        stop_at_first=False,
    )
    assert [(seed_result.seed, seed_result.violated, seed_result.detail) for seed_result in search.violations] == []
    assert [(seed_result.seed, seed_result.unknown, seed_result.detail) for seed_result in search.unknown] == []


@pytest.mark.rest
def test_boot_that_is_cut_just_after_its_cable_returns_leaves_nothing_open(tmp_path: Path) -> None:
    search = explore_seeds(read_campaign(write_tally_campaign(tmp_path)), range(17, 18), RIG, jobs=1)
    assert [seed_result.detail for seed_result in (*search.violations, *search.unknown)] == []


def test_history_uses_model_operation_names(tmp_path: Path) -> None:
    run = simulate(plan(read_campaign(write_tally_campaign(tmp_path)), RIG, 1), RIG)
    assert {operation.operation for operation in run.history.operations} == {"add", "read"}
    assert [check["verdict"] for check in run.checks if check["name"] == "counter"] == ["valid"]


@pytest.mark.rest
def test_reply_before_persist_is_detected(tmp_path: Path) -> None:
    path = write_tally_campaign(
        tmp_path, old="            self._persist_sums()\n        self.node.reply", new="        self.node.reply"
    )
    search = explore_seeds(read_campaign(path), range(1, 60), RIG, jobs=1)
    assert [seed_result.violated for seed_result in search.violations] == [("counter",)]


def test_mix_requires_model_operation_names(tmp_path: Path) -> None:
    path = write_tally_campaign(tmp_path)
    path.write_text(path.read_text().replace("keys = 3", "mix = { tally_increase = 1 }"))
    with pytest.raises(UsageError, match="workload.mix.*tally_increase.*add, read"):
        read_campaign(path)


def test_value_outside_model_is_rejected(tmp_path: Path) -> None:
    shutil.copy(TALLY_PROTOCOL, tmp_path)
    path = tmp_path / "one.toml"
    path.write_text(
        '[campaign]\nname = "one"\nduration_s = 1.0\nprotocols = ["membership", "tally.py"]\n'
        '[workload]\nmodel = "counter"\n'
        '[[operation]]\nat_s = 0.1\noperation = "add"\nkey = "all"\nvalue = "five"\n'
    )
    with pytest.raises(UsageError, match="value: 'five'; allowed: a value that matches"):
        read_campaign(path)


@pytest.mark.rest
@pytest.mark.parametrize(("about_source", "verdict"), [("", "valid"), ('ABOUT = {"same": True}\n', "invalid")])
def test_diverged_final_states_are_detected(tmp_path: Path, about_source: str, verdict: str) -> None:
    ignore_updates_patch = "        if newer_rows and self.node.board != 2:"
    path = write_tally_campaign(tmp_path, old="        if newer_rows:", new=ignore_updates_patch)
    limits = "[checks]\nprogress_within_s = 1.0\nconverge_within_s = 1.0\n"
    path.write_text(path.read_text().replace("[checks]\n", limits))
    (tmp_path / "tally.py").write_text((tmp_path / "tally.py").read_text() + about_source)
    run = simulate(plan(read_campaign(path), RIG, 1), RIG)
    (check,) = (check for check in run.checks if check["name"] == "digests")
    assert (check["verdict"], check["detail"].partition(",")[0]) == (
        verdict,
        "b2 holds a different state of tally from b1",
    )


@pytest.mark.parametrize(("deaf_until_ms", "verdict"), [(3000, "valid"), (9000, "invalid")])
def test_board_that_is_deaf_for_longer_than_the_limit_is_invalid(tmp_path, deaf_until_ms, verdict):
    """It has caught up by the end, and the protocol declares nothing but its model."""
    is_deaf = f"self.node.board == 2 and 2000 < self.node.now_ms < {deaf_until_ms}"
    path = write_tally_campaign(
        tmp_path, old="        if newer_rows:", new=f"        if newer_rows and not ({is_deaf}):"
    )
    path.write_text(
        '[campaign]\nname = "deaf"\nduration_s = 12\nvoters = 3\nprotocols = ["tally.py"]\n'
        '[workload]\nmodel = "counter"\n[checks]\nconverge_within_s = 3\n'
    )
    run = simulate(plan(read_campaign(path), RIG, 1), RIG)
    (check,) = (check for check in run.checks if check["name"] == "counter")
    assert check["verdict"] == verdict
    assert ("no fault had touched any board for 3 s" in check["detail"]) == (verdict == "invalid")

    # The limit goes on after a mishap, and does not count its time.
    for spans_s, expected in (([(4, 4.3), (6.5, 6.8)], verdict), ([(3, 8.5)], "valid")):
        checks = check_history(add_standstills(run.history, *spans_s))["checks"]
        assert next(check for check in checks if check["name"] == "counter")["verdict"] == expected
