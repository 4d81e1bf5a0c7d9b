"""A protocol that names its leader gets the time without one, for each kind of fault."""

import pytest
from brownout.measuring.metrics.figures import measure_run
from brownout.output.report.convergence import TERMINAL_COLUMNS, drop_gaps_between_requests, fault_table
from sim_runner import parse_campaign_text, run_on_sim

# b1 leads from the start. b2 takes over once it has not heard b1 for WAIT_MS.
PROTOCOL = """
from . import schema
MESSAGES = ((241, "heir_beat", "number:u"),)
EVENTS = ((241, "heir_led", "number:u"),)
ABOUT = {"leads": "heir_led"}
class Heir:
    kinds, operations = (241,), ()
    def __init__(self, node, stored):
        self.node, self.leads, self.heard_ms = node, False, 0
    def on_message(self, source, kind, fields):
        self.heard_ms = self.node.now_ms
    def on_tick(self):
        node = self.node
        is_due = node.boot == 1 if node.board == 1 else node.board == 2 and node.now_ms - self.heard_ms > WAIT_MS
        if is_due and not self.leads:
            self.leads = True
            node.emit(241, (0,))
        if self.leads:
            node.send(schema.ALL, 241, (0,))
PROTOCOL = Heir
"""
WAIT_MS, TICK_MS = 600, 10


@pytest.mark.parametrize(
    ("fault", "true_ms"),
    [
        ('kind = "cut", select = ["b1"]', WAIT_MS),
        ('kind = "isolate", select = ["b1"]', WAIT_MS),
        ('kind = "split", groups = [["b1"], ["b2", "b3"]]', WAIT_MS),
        ('kind = "isolate", select = ["b3"]', 0),
    ],
)
@pytest.mark.parametrize("takes_lead_back", [False, True])
def test_time_without_a_leader_is_the_wait_of_its_heir(fault, true_ms, takes_lead_back, tmp_path):
    protocol = PROTOCOL.replace("node.boot == 1", "True") if takes_lead_back else PROTOCOL
    (tmp_path / "heir.py").write_text(protocol.replace("WAIT_MS", str(WAIT_MS)))
    text = (
        f'fault = [{{ {fault}, at_s = 1, for_s = 1.5 }}]\n[campaign]\nname = "heir"\nduration_s = 3\nvoters = 3\n'
        f'protocols = ["{tmp_path / "heir.py"}"]\n[timing]\ntick_ms = {TICK_MS}\n'
    )
    rows = measure_run(run_on_sim(parse_campaign_text(text)).history).study_fault_rows
    assert rows[0]["leaderless_time"]["ms"] == pytest.approx(true_ms, abs=2 * TICK_MS)
    header = drop_gaps_between_requests(fault_table(rows, TERMINAL_COLUMNS)).header
    assert "leaderless time" in header and not any("log" in name for name in header)
