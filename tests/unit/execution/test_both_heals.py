"""Each kind of fault is healed quietly and under load, in situations that once switched one of the two off."""

import pytest
from brownout import load_campaign, plan
from brownout.config.faults.planned import PlannedFault
from brownout.measuring.metrics.fault_summary import RECOVERY, read_sample
from brownout.measuring.metrics.figures import measure_run
from brownout.output.report.recovery_text import explain_untested_recovery
from drawn_heals import FORGETS, NEVER_REPAIRS, SOUND, WAITS_FOR_LULL, format_campaign
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim


def format_fault(kind, keys='select = ["b3"]', at_s=1, for_s=2):
    length = f"for_s = {for_s}\n" if for_s else ""
    return f'[[fault]]\nkind = "{kind}"\nat_s = {at_s}\n{length}{keys}\n'


CUT = format_fault("cut")
SPLIT = format_fault("split", 'groups = [["b1", "b2", "b4"], ["b3"]]')
SITUATIONS = {
    "mild loss": SPLIT + format_fault("loss", 'select = ["b1"]\npercent = 1', 0.5, 7),
    "dead board": format_fault("cut", 'select = ["b4"]\nfor_good = true', 0.3, 0) + CUT,
    "isolated board": format_fault("isolate", 'select = ["b4"]\nfor_good = true', 0.3, 0) + CUT,
    "one way": format_fault("one_way", 'from = ["b3"]\nto = ["b1"]'),
    "star": format_fault("split", 'shape = "star"'),
    "inside a flap": format_fault("isolate", for_s=1)
    + format_fault("power_flap", 'select = ["b1"]\ntimes = 4\nperiod_s = 1', 4, 0)
    + format_fault("isolate", at_s=5, for_s=1),
}


def run_way(way, faults, seed=1, board_count=4):
    run = run_on_sim(parse_campaign_text(format_campaign(way, board_count) + faults), seed, traced=False)
    return run, measure_run(run.history).study_fault_rows


@pytest.mark.rest
@pytest.mark.parametrize("situation", SITUATIONS)
def test_recovery_is_measured_and_its_lack_is_invalid(situation):
    run, rows = run_way(SOUND, SITUATIONS[situation])
    has_recovery = any(read_sample(row, RECOVERY) for row in rows if not row.get("is_further"))
    assert run.verdict == "valid" and (
        has_recovery or situation in ("one way", "star")
    )  # there, others pass updates on
    assert run_way(NEVER_REPAIRS, SITUATIONS[situation])[0].verdict == "invalid"


@pytest.mark.parametrize("way", [FORGETS, WAITS_FOR_LULL])
def test_single_cut_is_also_healed_under_load(way):
    run, rows = run_way(way, CUT)
    assert run.verdict == "invalid" and read_sample(rows[0], RECOVERY)


def test_round_supplies_the_heal_that_each_kind_has_lacked():
    overlapping = format_fault("isolate", 'select = ["b1"]', 4, 2) + format_fault("cut", at_s=5, for_s=2)
    clock = format_fault("skew", 'select = ["b2"]\nms = 50', 0.2, 0.2)
    run_plan = plan(parse_campaign_text(format_campaign(SOUND, 4) + clock + overlapping), SIM_RIG, 1)
    further_heals = [(heal.faults[0].kind, heal.is_quiet) for heal in run_plan.further_round]
    assert further_heals == [("isolate", True), ("isolate", False), ("cut", False)]


@pytest.mark.parametrize("key", ["quiet_heals = 0.5", "further_round = false"])
def test_campaign_that_chooses_its_heals_runs_as_written(key):
    assert not plan(parse_campaign_text(f"{format_campaign(SOUND)}{key}\n{CUT}"), SIM_RIG, 1).further_round


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 11)])
def test_split_brain_gets_a_recovery(seed):
    run = run_on_sim(load_campaign("split-brain"), seed, traced=False)
    splits = [row for row in measure_run(run.history).study_fault_rows if row["kind"] == "split"]
    assert run.verdict == "valid" and any(read_sample(row, RECOVERY) for row in splits)


def test_last_screen_says_if_no_heal_has_left_a_board_behind():
    assert explain_untested_recovery(run_way(SOUND, format_fault("blackout", "", for_s=0.5))[1])
    assert not explain_untested_recovery(run_way(SOUND, CUT)[1])


@pytest.mark.parametrize(
    ("kind", "for_s", "parameters", "held_s", "length_s"),
    [
        ("cut", 3, {}, 3, 3),
        ("power_flap", 0, {"times": 4, "period_s": 0.5}, 1.75, 2),
        ("link_flap", 4, {"times": 2}, 3, 4),
    ],
)
def test_end_of_a_fault(kind, for_s, parameters, held_s, length_s):
    entry = {"id": "f01", "kind": kind, "at_s": 10, "for_s": for_s, "boards": ["b1"], "parameters": parameters}
    fault = PlannedFault.from_json(entry)
    assert (fault.held_s, fault.end_s) == (held_s, 10 + length_s)


STRICT_PROTOCOL = '''"""It refuses writes while it has not heard from all boards."""
from . import schema

MESSAGES = ((200, "strict_beat", "count:u"),)
OPERATIONS = ((200, "strict_add"),)
ABOUT = {"same": True, "progress_needs": "all"}


class Strict:
    kinds = operations = (200,)

    def __init__(self, node, stored):
        self.node, self.count, self.heard_ms = node, 0, dict.fromkeys(node.neighbours(), 0)

    def on_tick(self):
        self.node.send(schema.ALL, 200, (self.count,))

    def on_message(self, source, kind, fields):
        self.heard_ms[source], self.count = self.node.now_ms, max(self.count, fields[0])

    def on_command(self, client, request, operation, key, value, expected):
        is_whole = self.node.now_ms - min(self.heard_ms.values()) < 200
        self.count += is_whole
        self.node.reply(client, request, schema.OK if is_whole else schema.BUSY, None, 0)

    def digest(self):
        return (1 + self.count).to_bytes(8, "big")


PROTOCOL = Strict
'''


@pytest.mark.parametrize(("for_s", "is_lower_bound"), [(0.8, True), (2, False)])
def test_outage_is_shown_although_a_silence_hides_its_end(for_s, is_lower_bound, tmp_path):
    (tmp_path / "strict.py").write_text(STRICT_PROTOCOL, encoding="utf-8")
    header = f'[campaign]\nname = "strict"\nduration_s = 4\nvoters = 4\nprotocols = ["{tmp_path}/strict.py"]\n'
    split = SPLIT.replace("for_s = 2", f"for_s = {for_s}")
    run = run_on_sim(parse_campaign_text(f"{header}[workload]\noperations_per_s = 60\n{split}"), traced=False)
    downtime = read_sample(measure_run(run.history).study_fault_rows[0], "log downtime")
    assert downtime.is_unfinished == is_lower_bound and downtime.error_ms < downtime.ms < 1000 * for_s
