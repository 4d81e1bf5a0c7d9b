"""Campaigns on the mock bench at the speed of real hardware, held to the mock's own log of power and links."""

import json
import time
from dataclasses import replace

import pytest
from brownout import load_campaign, load_rig, run
from brownout.config.faults.kinds import KINDS
from brownout.labs.bench.power import BenchPower
from brownout.labs.campaign_support import find_what_rig_lacks
from brownout.labs.lab import wait_until
from brownout.on_gateway.lock_agent import is_alive
from brownout.util import resources
from cli_runner import run_brownout
from mock_truth import MockTruth
from namespace_bench import NamespaceBench
from sim_runner import without_further_round
from tutorial_bench import set_up_as_in_tutorial

pytestmark = [pytest.mark.system, pytest.mark.needs("mosquitto"), pytest.mark.needs("nft")]
BOARDS = ["b1", "b2", "b3", "b4", "b5"]


@pytest.fixture(autouse=True)
def use_home_of_mock(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))  # it has the user's SSH key


def run_and_compare(campaign, rig, folder):
    """Returns the mock's truth about a run that had its expected verdict, and the metrics of its check `faults`."""
    result = run(campaign, rig, 1, folder / "runs")
    problems = [check["detail"] for check in result.document["checks"] if check["verdict"] != "valid"]
    assert campaign.came_true(result.document), (campaign.name, problems)
    truth = MockTruth(folder, result.folder)
    truth.assert_power_agrees()
    truth.assert_links_agree()
    return truth, next(check for check in result.document["checks"] if check["name"] == "faults")


@pytest.mark.long
def test_unmeasured_rig_waits_and_measured_rig_plans(tmp_path):
    with NamespaceBench(tmp_path, {"east": BOARDS[:3]}, instant=False, bare=True, heap="esp32"):
        rig = set_up_as_in_tutorial(tmp_path)
        truth, faults = run_and_compare(without_further_round(load_campaign("blackout")), rig, tmp_path)
        assert [len(boots) for boots in truth.figures.run.boots.values()] == [3, 3, 3]
        assert faults["metrics"]["waited_s"] > 3
        assert len(truth.assert_restart_figures_agree()) >= 4
        assert "the campaign paused for" in faults["detail"]
        off_ns = sorted(entry["at_ns"] for entry in truth.power_changes if not entry["has_power"])
        apart_ms = faults["metrics"]["cuts_apart_ms"]["f01"]
        # Each board's cut is known only to within its own interval, which a busy machine widens.
        cuts = [change for change in truth.figures.run.outages[0].changes if change.is_taken]
        widest_ms = max(cut.latest_ns - cut.earliest_ns for cut in cuts) / 1e6
        assert apart_ms == pytest.approx((off_ns[2] - off_ns[0]) / 1e6, abs=widest_ms)
        assert f"boards lost power over {apart_ms / 1000:.2f} s in f01" in faults["detail"]

        # A run that ended in order leaves nothing on the gateway that would switch boards on later.
        (guard_file,) = tmp_path.glob("gateways/east/home/.brownout/guard-*.json")
        assert wait_until(lambda: not is_alive(json.loads(guard_file.read_text())["guard"]), 5.0, 0.05)

        run_brownout("rig", "qualify", rig.source, code=0)
        fail_over = without_further_round(load_campaign("fail-over"))
        split = replace(load_campaign("split-brain").faults[0], at_s=6.3, for_s=2.0)
        campaign = replace(fail_over, faults=(*fail_over.faults[:2], split), duration_s=9.0)
        truth, faults = run_and_compare(campaign, rig, tmp_path)
        assert faults["metrics"]["paused_s"] > 0
        assert truth.assert_power_agrees() == 4
        assert truth.assert_links_agree() >= 2
        assert {"commit", "suspicion"} <= {name for name, *_ in truth.assert_fail_over_figures_agree()}
        truth.assert_no_true_suspicion_is_false()


@pytest.mark.long
def test_journal_faults_resets_and_serial_only_boards_need_neither_jig_nor_tls(tmp_path, monkeypatch):
    switch_off, switched_off_ns = BenchPower.off, []

    def note_and_switch_off(power, boards):
        switched_off_ns.append(time.monotonic_ns())
        switch_off(power, boards)

    monkeypatch.setattr(BenchPower, "off", note_and_switch_off)
    with NamespaceBench(tmp_path, {"east": BOARDS[:3]}, bare=True, heap="esp32"):
        rig = set_up_as_in_tutorial(tmp_path)
        assert not rig.place.jig
        assert not rig.board("b3").tls
        faults = [("reset", 1), ("bitrot", 8), ("wipe", 11), ("restore", 14), ("trap", 17)]
        (tmp_path / "c.toml").write_text(
            '[campaign]\nname = "c"\nvoters = 3\nduration_s = 19\nprotocols = ["membership", "vote", "recovery"]\n'
            "serial_only = 1\n[workload]\noperations_per_s = 30\nfurther_round = false\n"
            + "".join(f'[[fault]]\nkind = "{kind}"\nat_s = {at_s}\nselect = ["b2"]\n' for kind, at_s in faults)
        )
        truth, _ = run_and_compare(load_campaign(str(tmp_path / "c.toml")), rig, tmp_path)
        # Ctrl-C can crash MicroPython's unix port. The boot that follows has no listener on its cable.
        lost_journal = [boot.start.fields["journal"] != 0 for boot in truth.figures.run.boots["b2"] if boot.start]
        assert lost_journal == [False, *(bool(KINDS[kind].journal_effect) for kind, _ in faults)]
        # A trapped Pico only resets, so the outlet has to keep off a board whose port the trap has taken away.
        # If the board is slow to go, the outlet even comes first.
        trap_began_ns = min(record.at_ns for record in truth.history.faults if record.kind == "trap")
        returned = truth.power_changes[-1]
        last_switch_ns = switched_off_ns[-1] - truth.history.manifest["clock"]["monotonic_began_ns"]
        assert trap_began_ns < last_switch_ns < returned["at_ns"]


@pytest.mark.long
@pytest.mark.parametrize("name", ["blackout", "demo"])
def test_boards_that_load_and_join_slowly_are_not_blamed(tmp_path, name):
    with NamespaceBench(tmp_path, {"east": BOARDS}, instant=False, load_s=9.0, join_s=4.0) as bench:
        truth, _ = run_and_compare(load_campaign(name), bench.rig, tmp_path)
        assert len(truth.assert_restart_figures_agree()) >= 4


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("part", range(4))
def test_every_campaign_of_the_tutorial_bench_agrees_with_the_mock(tmp_path, part):
    with NamespaceBench(tmp_path, {"east": BOARDS}, instant=False, bare=True, heap="esp32"):
        rig = set_up_as_in_tutorial(tmp_path)
        run_brownout("rig", "qualify", rig.source, code=0)
        campaigns = [load_campaign(name) for name in resources.bundled_campaigns()]
        runnable = [campaign for campaign in campaigns if not find_what_rig_lacks(campaign, rig)[0]]
        assert len(runnable) >= 24
        for campaign in runnable[part::4]:
            truth, _ = run_and_compare(campaign, rig, tmp_path)
            if campaign.name == "fail-over":
                truth.assert_fail_over_figures_agree()
                truth.assert_no_true_suspicion_is_false()


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("computers", [BOARDS[:3], BOARDS[:1]], ids=["pis", "mixed"])
def test_raspberry_pis_that_boot_slowly_agree_with_the_mock(tmp_path, computers):
    with NamespaceBench(tmp_path, {"east": BOARDS[:3]}, instant=False, computers=computers) as bench:
        rig = load_rig(str(bench.write_modified_rig("fitting", "[rig]\n", "[rig]\nfit_campaigns = true\n")))
        for name in ("blackout", "fail-over", "split-brain"):
            run_and_compare(load_campaign(name), rig, tmp_path)
