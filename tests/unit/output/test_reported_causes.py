"""On boards, a story takes values from the observations that they have reported."""

import json
from dataclasses import replace

from brownout import plan, read_campaign, simulate
from brownout.checkers.analysis.run.reported_causes import find_reported_causes
from brownout.history.causes import CAUSES_FILE
from brownout.history.observation_reports import WITH_MASKS
from brownout.output.story import tell_story
from brownout.verdicts import check_history
from sim_runner import SIM_RIG

# b1 forgets its level in a restart, and then takes the lead that b2 has. `notes` is too large to be reported.
PROTOCOL = """
ABOUT = {"same": True}


class Dial:
    kinds = operations = ()

    def __init__(self, node, stored):
        self.level, self.leads = 7 * (node.boot == 1), node.board == 2 or node.boot > 1

    def observe(self):
        return {"level": self.level, "leads": self.leads, "notes": "x" * 100 * self.level}

    def digest(self):
        return bytes([1 + self.level] * 8)


PROTOCOL = Dial
"""
CAMPAIGN = """
campaign = { name = "dial", boards = 3, duration_s = 2, protocols = ["dial.py"] }
checks = { file = "rule.py", converge_within_s = 2 }
fault = [{ kind = "cut", select = ["b1"], at_s = 1, for_s = 0.2 }]
"""
RESTART = "b1 restarted (f01 cut): leads False → True, level 7 → 0"


def tell_as_on_boards(folder, max_leaders):
    rule = f"def always(boards):\n    assert sum(one['leads'] for one in boards.values()) <= {max_leaders}\n"
    for name, text in (("dial.py", PROTOCOL), ("dial.toml", CAMPAIGN), ("rule.py", rule)):
        (folder / name).write_text(text, encoding="utf-8")
    planned = plan(read_campaign(folder / "dial.toml"), SIM_RIG, 1)
    options = {**planned.options, "brownout_observe": {"dial": WITH_MASKS}}
    history = simulate(replace(planned, options=options), SIM_RIG).history
    history = replace(history, manifest={**history.manifest, "rung": "virtual"})
    verdict = check_history(history)
    (folder / CAUSES_FILE).write_text(json.dumps(find_reported_causes(history, verdict)), encoding="utf-8")
    return [" ".join((*step.boards, step.text)) for step in tell_story(verdict, history, folder).steps]


def test_values_replace_digests(tmp_path):
    assert tell_as_on_boards(tmp_path, 3)[:-1] == [RESTART, "b1 had level 0", "b2 had level 7"]


def test_offending_restart_is_told_once_with_its_rival(tmp_path):
    assert tell_as_on_boards(tmp_path, 1) == ["b2 had leads True", RESTART]
