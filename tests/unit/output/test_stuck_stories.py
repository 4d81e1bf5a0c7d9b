"""The story of boards that stay stuck shows the message that they keep getting in vain."""

from random import Random

import brownout
import pytest
from brownout.output.story import read_story
from sim_runner import SIM_RIG

pytestmark = pytest.mark.rest

# b1 takes the writes, and keeps offering each board what that has not confirmed. A board refuses too many at once.
PROTOCOL = """
from . import schema

BEAT, OFFER, HAVE = 200, 201, 202
MESSAGES = ((BEAT, "load_beat", ""), (OFFER, "load_offer", "first:u last:u attempt:u"), (HAVE, "load_have", "count:u"))
OPERATIONS = ((200, "load_add"),)


class Load:
    kinds = (BEAT, OFFER, HAVE)
    operations = (200,)

    def __init__(self, node, stored):
        self.node, self.count, self.confirmed, self.waiting, self.heard_ms = node, 0, {2: 0, 3: 0}, [], 0
        node.set_timer("beat", 200, self._beat)

    def observe(self):
        return {"count": self.count}

    def digest(self):
        return bytes([self.count]) * 8

    def _beat(self):
        self.node.send(schema.ALL, BEAT, ())
        for board, count in self.confirmed.items():
            if self.node.board == 1 and count < self.count:
                self.node.send(board, OFFER, (count + 1, self.count, self.node.now_ms if IS_NUMBERED else 0))
        self.node.set_timer("beat", 200, self._beat)

    def on_command(self, client, request, operation, key, value, expected):
        if self.node.board == 1 and self.count <= LIMIT:
            self.count += 1
        if SYMPTOM != "liveness" or (self.node.board == 1 and self.count <= LIMIT):
            self.node.reply(client, request, schema.OK, None, 0)

    def on_message(self, source, kind, fields):
        self.heard_ms = self.node.now_ms
        if kind == HAVE:
            self.confirmed[source] = fields[0]
        elif kind == OFFER:
            if fields[1] - fields[0] < LIMIT:
                self.count = fields[1]
            self.node.send(source, HAVE, (self.count,))


PROTOCOL = Load
"""
CHECK = """
def eventually(boards):
    assert len({board["count"] for board in boards.values()}) == 1, "the counts differ"
"""


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("is_numbered", [False, True])
@pytest.mark.parametrize("symptom", ["digests", "eventually", "liveness"])
def test_refused_message_is_told(tmp_path, symptom, is_numbered):
    limit = Random(f"{symptom} {is_numbered}").randint(2, 6)
    constants = f"SYMPTOM, IS_NUMBERED, LIMIT = {symptom!r}, {is_numbered}, {limit}"
    constants += f"\nABOUT = {{'same': {symptom == 'digests'}}}"
    (tmp_path / "load.py").write_text(constants + PROTOCOL, encoding="utf-8")
    (tmp_path / "check_load.py").write_text(CHECK, encoding="utf-8")
    steps = ", ".join(
        f'{{ board = "b1", request = "load_add", key = "k", client = {n + 1000} }}' for n in range(limit + 1)
    )
    check = 'file = "check_load.py",' if symptom == "eventually" else ""
    (tmp_path / "c.toml").write_text(
        f"""
        step = [{steps}]
        campaign = {{ name = "c", duration_s = 0.5, voters = 3, protocols = ["load.py"] }}
        workload = {{ operations_per_s = {5 * (symptom == "liveness")}, is_brief = true }}
        checks = {{ {check} converge_within_s = 2.0, progress_within_s = 2.0 }}
        """,
        encoding="utf-8",
    )
    run = brownout.run(brownout.read_campaign(tmp_path / "c.toml"), SIM_RIG, 1, tmp_path / "runs")
    story = read_story(run.document, run.folder)
    first = next(step for step in story.steps if "keeps getting load_offer" in step.text)
    assert first.boards == ("b2", "b3")
    assert f"load_offer(first 1, last {limit + 1}, attempt " in first.text
    assert first.text.endswith("from b1: nothing changes")


PROGRAM = """
import json, sys
for line in sys.stdin:
    given = json.loads(line)
    if given["input"] == "boot":
        me = given["board"]
    if given["input"] not in ("request", "message"):
        if me == "b1":
            print(json.dumps({"send": "all", "body": ["offer", 1, 13]}))
        print(json.dumps({"wake_ms": 200}))
    print('"done"', flush=True)
"""


@pytest.mark.long
def test_program_that_shows_no_values_is_not_said_to_keep_them(tmp_path):
    (tmp_path / "deaf.py").write_text(PROGRAM, encoding="utf-8")
    (tmp_path / "c.toml").write_text(
        """
        step = [{ board = "b1", request = "put", key = "k", value = "v" }]
        campaign = { name = "c", duration_s = 1.0, voters = 3 }
        program = { run = ["python3", "deaf.py"] }
        checks = { progress_within_s = 2.0 }
        """,
        encoding="utf-8",
    )
    run = brownout.run(brownout.read_campaign(tmp_path / "c.toml"), SIM_RIG, 1, tmp_path / "runs")
    (step,) = [step for step in read_story(run.document, run.folder).steps if "keeps getting" in step.text]
    assert (step.boards, step.text.replace(" ", "")) == (("b2", "b3"), 'eachkeepsgettingoffer["offer",1,13]fromb1')
