"""A night names the costs that decay and no others, and what it says the boards have spent is what they have."""

import json
import re
import subprocess
from dataclasses import replace
from random import Random

import pytest
from brownout import load_campaign, plan
from brownout.checkers.analysis.run.run import Run
from brownout.execution.recording.tap_header import MESSAGE, RECORD_HEADER
from brownout.history.cost_readings import MEMORY_GROWTH_KEY
from brownout.history.folder import load_history
from brownout.labs.simulated import cost_meter
from brownout.labs.simulated.runs import simulate
from brownout.labs.simulated.testbed import SimTestbed
from brownout.labs.traffic_meter import TrafficMeter
from brownout.measuring.degradation.cost_series import list_cost_series
from brownout.measuring.degradation.cost_table import (
    COUNT,
    PROGRAMS,
    REQUESTS,
    SECONDS,
    TIME,
    CostTable,
    SeriesKey,
    gather_costs,
    list_bin_edges_s,
)
from brownout.measuring.degradation.costs import measure_costs
from brownout.measuring.degradation.decay import find_decays as find_series_decays
from brownout.measuring.metrics.figures import RunFigures
from brownout.output.live.state import LiveState
from brownout.output.live.terminal import _render_heading
from brownout.output.report.cost_text import describe_spending, list_decay_remarks
from brownout.output.report.remarks import list_remarks
from brownout.verdicts import check_history
from cli_runner import run_brownout
from drawn_decays import Decay, draw_decay, find_decays, is_named, plan_soak, simulate_night
from long_campaigns import look_out, record_run
from patched_firmware import copy_and_patch_firmware
from sim_runner import SIM_RIG, parse_campaign_text

LEAK = ("core/node.py", "        self.now_ms = now_ms\n        for protocol in", """        self.now_ms = now_ms
        if self.board == 2:
            self.trail = getattr(self, "trail", b"") + b"leak"
        for protocol in""")  # fmt: skip
QUIET_NIGHT = '[campaign]\nname = "quiet"\nduration_s = 130\nvoters = 3\n[workload]\noperations_per_s = 1\n'
SPARSE_TALLY = """
[campaign]
name = "tally"
duration_s = 300
voters = 5
protocols = ["membership", "tally.py"]

[workload]
operations_per_s = 0.8
around_faults_per_s = 2.5

[nemesis]
kinds = ["cut", "split", "isolate", "loss"]
every_s = [13, 18]
for_s = [2, 12]
spares_one_board = true
"""


def draw_message_table(seed, duration_s, rise):
    """One board's messages, under a load that changes. rise(share of the night) multiplies what they cost."""
    random, edges_s = Random(seed), list_bin_edges_s(duration_s)
    bins = {}
    for index, (from_s, until_s) in enumerate(zip(edges_s, edges_s[1:], strict=False)):
        if until_s <= duration_s:
            seconds, share = until_s - from_s, from_s / duration_s
            requests = seconds * random.choice((1, 1, 8)) * (1 + 2 * share)  # the load itself triples
            count = (6 * seconds + 4 * requests) * rise(share) * random.lognormvariate(0, 0.15)
            bins[SeriesKey("messages", "b1"), TIME, index] = {COUNT: count, SECONDS: seconds, REQUESTS: requests}
    return CostTable(edges_s, bins)


@pytest.mark.parametrize("duration_s", [300, 8 * 3600])
@pytest.mark.parametrize(
    ("rise", "is_decay"),
    [
        pytest.param(lambda share: 1, False, id="only the load grows"),
        pytest.param(lambda share: 3 if 0.4 < share < 0.6 else 1, False, id="a rise that passes"),
        pytest.param(lambda share: 2 - share, False, id="a fall"),
        pytest.param(lambda share: 2.5 if share > 0.8 else 1, True, id="a late step"),
    ],
)
def test_rate_decays_only_if_it_ends_higher_at_the_same_load(duration_s, rise, is_decay):
    tables = (draw_message_table(seed, duration_s, rise) for seed in range(4))
    assert [bool(find_series_decays(list_cost_series(table), True)) for table in tables] == [is_decay] * 4


@pytest.mark.parametrize(("factor", "figures"), [(1.4, {"messages"}), (2, {"messages", "traffic"})])
def test_bytes_have_to_rise_more_than_messages(factor, figures):
    for figure in ("messages", "traffic"):
        counts = [400] * 20 + [400 * factor] * 20
        bins = {
            (SeriesKey(figure, "b1"), TIME, index): {COUNT: count, SECONDS: 2, REQUESTS: 2}
            for index, count in enumerate(counts)
        }
        table = CostTable([2.0 * index for index in range(41)], bins)
        assert bool(find_series_decays(list_cost_series(table), True)) == (figure in figures)


@pytest.mark.parametrize(("factor", "is_decay"), [(1, False), (2, True)])
def test_rise_shows_although_erases_are_rare(factor, is_decay):
    for seed in range(10):
        random, bins, total = Random(seed), {}, 0
        for index in range(96):
            requests = random.randrange(6)
            programs = (1 + 2 * requests + random.randrange(2)) * (factor if index > 50 else 1)
            erases = (total + programs) // 80 - total // 80  # about ten in the whole run
            total += programs
            sums = {COUNT: erases, PROGRAMS: programs, SECONDS: 3, REQUESTS: requests}
            bins[SeriesKey("erases", "b1"), TIME, index] = sums
        table = CostTable([3.0 * index for index in range(97)], bins)
        assert bool(find_series_decays(list_cost_series(table), True)) == is_decay


@pytest.mark.rest
def test_reads_of_the_log_are_no_load_on_the_flash():
    load = "[workload]\nrumours_per_s = 0\nmix = { put = 1, get = 4 }\n"
    campaign = parse_campaign_text(f'[campaign]\nname = "reads"\nduration_s = 3\nvoters = 3\n{load}')
    history = simulate_night(plan(campaign, SIM_RIG, 1))
    put_count = sum(operation.operation == "put" for operation in history.operations)
    assert gather_costs(Run(history)).load == (len(history.operations), put_count)


@pytest.mark.rest
def test_further_series_of_a_boards_figure_do_not_hide_its_rise():
    for seed in range(20):
        all_series = list_cost_series(draw_message_table(seed, 120, lambda share: 1.6 if share > 0.8 else 1))
        assert bool(find_series_decays(all_series * 50, True)) == bool(find_series_decays(all_series, True))


@pytest.mark.rest
def test_leak_is_named_with_its_board_its_sizes_and_the_time_until_the_journal_is_full():
    decay = Decay("journal", "b2", False, begins_s=40, doubles_s=70)
    costs = measure_costs(Run(simulate_night(plan_soak(1, 150), decay)))
    wear, found = costs["decays"]  # to write the leak wears the flash too
    assert [(entry["figure"], entry["board"]) for entry in (wear, found)] == [("erases", "b2"), ("journal", "b2")]

    # The leak adds 100 bytes a second to a journal of 53,248, which holds about 2,700 of its own.
    assert found["after"] == pytest.approx(2700 + 100 * (found["after_s"] - 40), rel=0.08)
    assert found["limit_in_s"] == pytest.approx((53_248 - 2700) / 100 + 40 - 150, rel=0.15)
    (remark,) = list_decay_remarks([found])
    assert re.fullmatch(r"The journal on b2 grew from .* KiB .*; at this rate the journal would be full in .*", remark)


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(1800)
def test_nineteen_of_twenty_decays_that_double_a_figure_are_named():
    nights = [plan_soak(seed, 300) for seed in range(60)]
    decays = [draw_decay(night.seed, night) for night in nights]
    missed = [
        decay for night, decay in zip(nights, decays, strict=True) if not is_named(decay, find_decays(night, decay))
    ]
    assert len(missed) <= 3, missed


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("duration_s", "count"), [(300, 40), (1800, 4)])
def test_at_most_one_sound_night_in_twenty_gets_an_observation(duration_s, count):
    def list_observations(seed):
        run = Run(simulate_night(plan_soak(seed, duration_s)))
        return [*measure_costs(run)["decays"], *list_remarks(RunFigures(run).study_fault_rows, str)]

    found = list(filter(None, map(list_observations, range(100, 100 + count))))
    print(f"{len(found)} of {count} runs: {found}")
    assert len(found) <= count // 20, found


@pytest.mark.long
def test_growing_timestamps_of_the_template_are_no_decay(tmp_path):
    """They make its messages an eighth longer in the first minutes."""
    run_brownout("new", "protocol", "tally", folder=tmp_path)
    campaign = tmp_path / "tally" / "tally.toml"
    campaign.write_text(SPARSE_TALLY)
    found = [find_decays(plan(load_campaign(str(campaign)), SIM_RIG, seed)) for seed in range(1, 21)]
    assert not any(found), found


@pytest.mark.rest
def test_spending_is_that_of_the_boards_and_measuring_changes_nothing(monkeypatch):
    night, testbeds, erases = plan_soak(2, 90), [], {}

    class CountingTestbed(SimTestbed):
        def __enter__(self):
            super().__enter__()
            testbeds.append(self)
            for sign, at_ns in ((-1, self.now_ns()), (1, self.now_ns() + 90 * 10**9)):
                self.engine.call_at(at_ns, self.count_erases, sign)
            return self

        def count_erases(self, sign):
            for name, board in self.world.boards.items():
                erases[name] = erases.get(name, 0) + sign * board.flash.erase_count

    measured = simulate(night, SIM_RIG, checked=False, examined=False, make_testbed=CountingTestbed)
    costs = measure_costs(Run(measured.history))
    spent, journals = costs["spent"], [board.journal for board in testbeds[0].world.boards.values()]
    assert spent["erases_per_hour"]["value"] == pytest.approx(max(erases.values()) * 40, rel=0.01)
    assert spent["flash_life_days"]["value"] == pytest.approx(32 * 100_000 / (max(erases.values()) * 40) / 24, rel=0.01)
    fullest = max(journal._live / journal._capacity for journal in journals)
    assert spent["journal_fill_share"]["value"] == pytest.approx(fullest, rel=0.15)
    assert spent["least_free_memory_bytes"] is None and describe_spending(costs).endswith("not measure free memory")

    monkeypatch.setattr(cost_meter.CostMeter, "start", lambda _meter: None)
    assert simulate(night, SIM_RIG, checked=False, examined=False).trace_hash == measured.trace_hash


@pytest.mark.rest
def test_spending_of_real_boards_adds_up_over_their_boots(root, tmp_path):
    """The boards of this run report every two seconds, restart, and do not report their journals."""
    subprocess.run(["tar", "-xzf", root / "tests/released/data/672187d/run-demo-1.tar.gz"], cwd=tmp_path, check=True)
    run = Run(load_history(next(tmp_path.rglob("manifest.json")).parent))
    reports = [event for event in run.of("metrics") if run.times.happened_ns(event) <= run.healed_ns]
    spent = measure_costs(run)["spent"]
    assert spent["least_free_memory_bytes"]["value"] == pytest.approx(min(e.fields["heap_free"] for e in reports), 1e-5)
    assert spent["journal_fill_share"] is None

    rates = []
    for board in run.boards:
        first, *later = sorted((event for event in reports if event.board == board), key=run.times.happened_ns)
        erases_by_boot = {event.boot: event.fields["erases"] for event in later}
        hours = (run.times.happened_ns(later[-1]) - run.times.happened_ns(first)) / 3600e9
        rates.append((sum(erases_by_boot.values()) - first.fields["erases"]) / hours)
    assert len({(event.board, event.boot) for event in reports}) > len(run.boards)
    assert spent["erases_per_hour"]["value"] == pytest.approx(max(rates), rel=0.01)


@pytest.mark.rest
@pytest.mark.parametrize("growth", [0, 2])
def test_bytes_that_the_host_taps_are_followed(growth):
    """The simulator's own readings give way to a tap in which each board sends 400 bytes a second, and b2 ever more."""
    history = simulate_night(plan(parse_campaign_text(QUIET_NIGHT), SIM_RIG, 1))
    meter = TrafficMeter({"b1": 1, "b2": 2, "b3": 3}, 0)
    for step in range(1400):
        sizes = {0: 99, 1: 40, 2: round(40 * (1 + growth * step / 1300)), 3: 40}
        records = (RECORD_HEADER.pack(MESSAGE, step * 10**8, *entry) + bytes(entry[1]) for entry in sizes.items())
        meter.count_records(b"".join(records))
    manifest = {**history.manifest, "cost_readings": {}, "traffic_readings": meter.lines}
    costs = measure_costs(Run(replace(history, manifest=manifest)))
    assert costs["spent"]["calm_bytes_per_s"]["value"] == pytest.approx(400 + 200 * growth, rel=0.03)
    assert [(decay["figure"], decay["board"]) for decay in costs["decays"]] == [("traffic", "b2")] * bool(growth)


def test_tapped_readings_of_a_day_are_few():
    meter = TrafficMeter({f"b{number}": number for number in range(1, 6)}, 0)
    meter.count_records(RECORD_HEADER.pack(MESSAGE, 86_400 * 10**9, 1, 0))
    assert len(meter.lines) < 30_000 and int(meter.lines[-1].split()[0]) > 86_000 * 10**9


def test_readings_of_a_night_are_bounded():
    class Engine:
        now_ns, calls = 0, []

        def call_at(self, *call):
            self.calls.append(call)

    class Meter(cost_meter.CostMeter):
        reading_count = 0

        def _read_boards(self):
            self.reading_count += len(self._boards)

    engine = Engine()
    meter = Meter(engine, [type("Board", (), {"name": name}) for name in "abcde"], 8 * 3600, True)
    meter.start()
    while engine.calls:
        engine.now_ns, function, step = engine.calls.pop()
        function(step)
    assert 0.9 * cost_meter.MAX_READINGS < meter.reading_count < 1.05 * cost_meter.MAX_READINGS


@pytest.mark.rest
def test_leak_shows_while_the_run_goes_on_beside_the_verdict_and_on_the_page(tmp_path):
    leak = *LEAK[:2], LEAK[2].replace('b"leak"', 'b"leak" * 3')  # an early alarm needs more than the filling log adds
    folder = record_run(QUIET_NIGHT, 1, tmp_path, firmware=copy_and_patch_firmware(tmp_path / "leaky", *leak))
    printed = run_brownout("check", str(folder), folder=tmp_path, code=0).stdout
    assert re.search(
        r"^observed +The memory in use on b2 grew from [^\n]*\nspent +journal at most", printed, re.MULTILINE
    )
    assert "Node.trail` grew most." in printed
    run_brownout("report", str(folder), folder=tmp_path, code=0)
    first_screen = (folder / "report.html").read_text().partition("<h2")[0]
    assert "The memory in use on b2 grew" in first_screen and "flash erases an hour" in first_screen

    (news,) = [entry for entry in look_out(folder) if entry["type"] == "decay"]
    state = LiveState(folder.name)
    state.on_news(news)
    assert news["at_s"] < 128 and "The memory in use on b2 grew" in _render_heading(state).plain


@pytest.mark.rest
def test_leak_of_a_users_protocol_has_the_name_of_its_class(tmp_path):
    run_brownout("new", "protocol", "tally", folder=tmp_path)
    protocol = tmp_path / "tally" / "tally.py"
    leak = "    def on_tick(self):\n        self.trail = getattr(self, 'trail', b'') + b'leak'\n"
    protocol.write_text(protocol.read_text().replace("    def on_tick(self):\n", leak))
    campaign = '[campaign]\nname = "leaky"\nduration_s = 45\nvoters = 2\nprotocols = ["tally.py"]\n'
    (tmp_path / "tally" / "leaky.toml").write_text(campaign)
    history = simulate_night(plan(load_campaign(str(tmp_path / "tally" / "leaky.toml")), SIM_RIG, 1))
    assert set(history.manifest[MEMORY_GROWTH_KEY].values()) == {"Tally.trail"}


@pytest.mark.long
@pytest.mark.parametrize(("is_leaky", "duration_s", "exit_code"), [(True, 130, 1), (False, 90, 0), (False, 20, 3)])
def test_one_key_makes_a_degradation_a_violation(tmp_path, capfd, is_leaky, duration_s, exit_code):
    campaign = QUIET_NIGHT.replace("130", str(duration_s)) + "[checks]\nallow_degradation = false\n"
    (tmp_path / "quiet.toml").write_text(campaign)
    options = ["--firmware", str(copy_and_patch_firmware(tmp_path / "leaky", *LEAK))] if is_leaky else []
    command = "run", "quiet.toml", "--rig", "sim", "--seed", "1", *options
    run_brownout(*command, folder=tmp_path, code=exit_code)
    check = json.loads(next(tmp_path.glob("runs/*/verdict.json")).read_text())["checks"][-1]
    assert check["name"] == "degradation" and ("Node.trail" in check["detail"]) == is_leaky
    if is_leaky:
        printed = capfd.readouterr().out  # other firmware runs in a process of its own
        assert "Degradation over the run" in printed and "brownout shrink" not in printed
        run_brownout("shrink", folder=tmp_path, code=2)
        assert "takes the whole run" in capfd.readouterr().err


@pytest.mark.long
def test_sound_night_gets_no_remark_and_keeps_its_verdict():
    verdict = check_history(simulate(plan_soak(3, 300), SIM_RIG, checked=False).history)
    assert verdict["verdict"] == "valid" and verdict["metrics"]["costs"]["decays"] == []
