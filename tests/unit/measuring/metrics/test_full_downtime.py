"""A seed plants a downtime after a heal, in a protocol with default settings. The truth follows from the draw."""

from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest
from brownout.measuring.metrics.fault_summary import select_samples
from brownout.measuring.metrics.figures import measure_run
from brownout.measuring.metrics.kind_metrics import summarise_faults
from cli_runner import run_brownout
from sim_runner import parse_campaign_text, run_on_sim

PROTOCOL_TEXT = (Path(__file__).parents[3] / "support" / "settling_protocol.py").read_text()
TICK_MS = 50  # a board notices its peers with their next beat
ALONE_AFTER_MS = 200
MAX_ERROR_MS = 450  # two periods of the sparse probes, and the time for an answer


class Planted(NamedTuple):
    fault_ms: int
    settle_ms: int = 0
    backoff_percent: int = 0
    serves_alone: bool = False
    needs: str = "none"  # empty if the protocol does not say, and so gets no probes

    @property
    def truth_ms(self):
        during_ms = 0 if self.serves_alone else self.fault_ms - ALONE_AFTER_MS + TICK_MS  # from beat to beat
        return during_ms + self.settle_ms + self.fault_ms * self.backoff_percent / 100

    @property
    def tolerance_ms(self):
        """The beats come at any phase, which moves each end of the outage, and the time that a back-off is based on."""
        return TICK_MS * (1 + 2 * self.backoff_percent / 100)


def draw_planted(seed):
    random = Random(seed)
    fault_ms, after_heal_ms = random.randint(600, 4000), round(100 * 30 ** random.random())
    planted = Planted(fault_ms, serves_alone=random.random() < 0.5, needs=random.choice(["none", "none", ""]))
    if random.random() < 0.5:
        return planted._replace(settle_ms=after_heal_ms)
    return planted._replace(backoff_percent=round(100 * after_heal_ms / fault_ms))


def write_campaign(folder, planted):
    folder.mkdir(exist_ok=True)
    needs = f'"needs": "{planted.needs}", ' if planted.needs else ""
    (folder / "settling.py").write_text(PROTOCOL_TEXT.replace('"needs": "none", ', needs))
    (folder / "settling.toml").write_text(f"""
        [campaign]
        name = "settling"
        duration_s = {2 + planted.fault_ms / 1000}
        voters = 3
        protocols = ["{folder / "settling.py"}"]
        [protocol.settling]
        settle_ms = {planted.settle_ms}
        backoff_percent = {planted.backoff_percent}
        serves_alone = {int(planted.serves_alone)}
        [[fault]]
        kind = "split"
        groups = [["b1"], ["b2"], ["b3"]]
        at_s = 1
        for_s = {planted.fault_ms / 1000}
    """)
    return folder / "settling.toml"


def measure(folder, planted, seed):
    run = run_on_sim(parse_campaign_text(write_campaign(folder, planted).read_text()), seed, traced=False)
    assert run.verdict == "valid"
    return measure_run(run.history).study_fault_rows


def is_true(planted, rows):
    figure = summarise_faults(rows, "log downtime")["downtime_during_split_ms"]
    is_within_error = abs(figure.value - planted.truth_ms) <= figure.error_ms + planted.tolerance_ms
    is_precise = figure.error_ms <= MAX_ERROR_MS or not planted.needs
    return is_within_error and is_precise and not figure.is_lower_bound


@pytest.mark.rest
@pytest.mark.parametrize(
    "planted",
    [
        Planted(1400, settle_ms=800),  # the quiet heal hides the end of the outage
        Planted(3000, backoff_percent=60),  # the short fault of the further round shows a third of the back-off
        Planted(2500, backoff_percent=20, serves_alone=True),  # the whole outage may lie in the silence
    ],
)
def test_downtime_is_that_of_the_full_length(tmp_path, planted):
    rows = measure(tmp_path, planted, seed=1)
    (sample,) = select_samples(rows, "downtime of set")
    assert rows[0]["is_quiet"] and sample.row["is_full_length"] and is_true(planted, rows)


@pytest.mark.rest
def test_fault_without_an_outage_is_not_repeated_in_full(tmp_path):
    rows = measure(tmp_path, Planted(3000, serves_alone=True), seed=1)
    assert [row.get("is_full_length", False) for row in rows] == [False, False]
    assert [sample.row for sample in select_samples(rows, "downtime of set")] == rows[:1]


@pytest.mark.long
def test_drawn_downtimes_are_true(tmp_path):
    cases = {seed: draw_planted(seed) for seed in range(100)}
    wrong = [seed for seed, one in cases.items() if not is_true(one, measure(tmp_path / str(seed), one, seed))]
    print(f"{len(cases) - len(wrong)} of {len(cases)} are true; the others: {wrong}")
    assert len(wrong) <= 5


def compare_studies(folder, baseline, candidate):
    for name, planted in (("before", baseline), ("after", candidate)):
        campaign = write_campaign(folder / "source", planted)
        run_brownout("sweep", str(campaign), "--seeds", "1-6", "--jobs", "1", "--out", name, folder=folder, code=0)
    return run_brownout("compare", "before", "after", "--fail-above", "20%", folder=folder)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_downtime_that_is_half_as_long_again_never_passes(tmp_path, seed):
    baseline = draw_planted(seed)
    candidate = baseline._replace(settle_ms=baseline.settle_ms + round(baseline.truth_ms / 2))
    result = compare_studies(tmp_path, baseline, candidate)
    assert result.returncode in (1, 3) and "downtime" in result.stdout.splitlines()[-1]
