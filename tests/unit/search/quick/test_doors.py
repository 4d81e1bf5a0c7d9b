"""Four honest mistakes in a protocol with gossip and a vote: each does harm, and `explore` finds it."""

import pytest
from brownout import read_campaign
from brownout.search.explore import explore_seeds
from brownout.subjects.protocols.examples import apply_text_replacements
from quick_searches import OWN
from sim_runner import SIM_RIG, run_on_sim

pytestmark = pytest.mark.long

ACCEPTED_VOTE = "(epoch, ballot, ballot, fields[2], fields[3])"
MISTAKES = {
    "a vote is not stored": (f"self._store_vote({ACCEPTED_VOTE})", f"self.vote = {ACCEPTED_VOTE}"),
    "two stored fields are swapped": ('pack("uuuou", vote)', 'pack("uuuou", (vote[1], vote[0]) + vote[2:])'),
    "paging skips each eighth badge": ("rows[start : start + 8]", "rows[start : start + 7]"),
    "a proposer that gives up stays busy": ("waiting:\n            self.round = None\n", "waiting:\n"),
}
PROOFS = {
    "a vote is not stored": """
        fault = [
            { kind = "drop", at_s = 0.1, for_s = 2.9, kinds = ["doors_alarm"] },
            { kind = "split", at_s = 0.1, for_s = 0.9, groups = [["b1", "b2"], ["b3"]] },
            { kind = "split", at_s = 1.0, for_s = 2.0, groups = [["b1"], ["b2", "b3"]] },
            { kind = "reset", at_s = 1.2, select = ["b2"] },
        ]
        operation = [
            { at_s = 0.5, client = 1, operation = "arm", key = "k0", boards = ["b1"] },
            { at_s = 2.0, client = 2, operation = "disarm", key = "k0", boards = ["b3"] },
        ]""",
    "two stored fields are swapped": 'fault = [{ kind = "blackout", at_s = 3, for_s = 0.5 }]',
    "paging skips each eighth badge": """
        fault = [{ kind = "isolate", at_s = 0.1, for_s = 18, select = ["b3"] }]
        workload = { keys = 9, mix = { grant = 1 } }""",
    "a proposer that gives up stays busy": """
        fault = [{ kind = "split", at_s = 2, for_s = 6, groups = [["b1"], ["b2"], ["b3"]] }]
        operation = [
            { at_s = 0.5, client = 1, operation = "arm", key = "k0", boards = ["b1"] },
            { at_s = 2.5, client = 1, operation = "arm", key = "k0", boards = ["b1"] },
            { at_s = 2.6, client = 2, operation = "arm", key = "k0", boards = ["b2"] },
            { at_s = 2.7, client = 3, operation = "arm", key = "k0", boards = ["b3"] },
        ]
        workload = { until_served = true }""",
}
PROOF_TABLES = """
[campaign]
name = "proof"
duration_s = 20
voters = 3
protocols = ["doors.py"]
[checks]
operations_at_least = 0
file = "check_doors.py"
"""


def write_doors(folder, *changes):
    folder.mkdir(exist_ok=True)
    (folder / "doors.py").write_text(apply_text_replacements((OWN / "doors.py").read_text(), list(changes)))
    (folder / "check_doors.py").write_text((OWN / "check_doors.py").read_text())
    return folder


@pytest.mark.parametrize("name", MISTAKES)
def test_mistake_does_harm(tmp_path, name):
    verdicts = []
    for folder in (write_doors(tmp_path / "planted", MISTAKES[name]), write_doors(tmp_path / "sound")):
        (folder / "proof.toml").write_text(PROOFS[name] + PROOF_TABLES)
        verdicts.append(run_on_sim(folder / "proof.toml", traced=False).verdict)
    assert verdicts == ["invalid", "valid"]


@pytest.mark.parametrize("name", MISTAKES)
def test_explore_finds_the_mistake(tmp_path, name):
    text = (OWN / "doors.toml").read_text()
    path = write_doors(tmp_path, MISTAKES[name]) / "doors.toml"
    path.write_text(text.replace("keys = 6", "keys = 12") if name.startswith("paging") else text)
    assert explore_seeds(read_campaign(path), range(1, 51), SIM_RIG, jobs=1).violations
