"""A story shows what a restart has changed, leaves out only what a trial did without, and has one clock."""

import json
import re
import subprocess
import sys
from random import Random

import brownout
import pytest
from brownout.cli import main
from brownout.history.causes import CAUSES_FILE
from brownout.output.story import read_story
from sim_runner import SIM_RIG

# A board numbers its orders, and the others object to a number that is not new. Only the objection is observed.
PROTOCOL = """
from . import codec, schema

MESSAGES = ((200, "order", "number:u"),)
OPERATIONS = ((200, "issue"),)


class Counter:
    pass


class Orders:
    kinds = operations = (200,)

    def __init__(self, node, stored):
        self.node, self.inner, self.newest, self.objects = node, Counter(), 0, False
        found = codec.unpack("u", stored.get(0x30000))[0] if stored.get(0x30000) else {start}
        self.{field} = {restore}

    def on_command(self, client, request, operation, key, value, expected):
        self.{field} += {stride}
        {store}
        self.node.send(schema.ALL, 200, (self.{field},))
        self.node.reply(client, request, schema.OK, None, 0)

    def store(self):
        self.node.persist(0x30000, codec.pack("u", (self.{field},)))

    def on_message(self, source, kind, fields):
        self.objects = fields[0] <= self.newest
        self.newest = max(self.newest, fields[0])

    def observe(self):
        return dict(objects=self.objects)


PROTOCOL = Orders
"""
CHECK = """
def always(boards):
    assert not any(board["objects"] for board in boards.values()), "a number was used again"
"""
HEAD = """
campaign = { name = "c", duration_s = 3, voters = 3, protocols = ["orders.py"] }
checks = { file = "check_orders.py" }
"""
SEEDS = [pytest.param(seed, marks=pytest.mark.rest if seed < 5 else pytest.mark.long) for seed in range(20)]


def plant_bug(folder, random):
    """Writes the protocol and its check. Returns the name of the faulty field."""
    field = random.choice(["serial", "_next", "sent_ms", "inner.top"])
    start, stride = random.choice([0, 3, 70_000, 10**9]), random.choice([1, 7, 1000, 10**6])
    store, restore = random.choice(
        [
            ("pass", "found"),
            ('self.node.set_timer("store", 400, self.store)', "found"),
            ("self.store()", f"max({start}, found - {stride})"),
            ("self.store()", f"{start} + (found - {start}) // {4 * stride}"),
        ]
    )
    source = PROTOCOL.format(field=field, start=start, stride=stride, store=store, restore=restore)
    (folder / "orders.py").write_text(source, encoding="utf-8")
    (folder / "check_orders.py").write_text(CHECK, encoding="utf-8")
    return field


def run_campaign(folder, text):
    (folder / "c.toml").write_text(HEAD + text, encoding="utf-8")
    return brownout.run(brownout.read_campaign(folder / "c.toml"), SIM_RIG, 1, folder / "runs")


def run_with_restart(folder, random):
    board, cut_s = f"b{random.randint(1, 3)}", round(random.uniform(0.5, 1.2), 2)
    times_s = [*(round(cut_s - 0.1 * count, 2) for count in range(random.randint(1, 3), 0, -1)), 2.2, 2.5]
    requests = (f'{{ at_s = {at_s}, operation = "issue", key = "k0", boards = ["{board}"] }}' for at_s in times_s)
    kind = random.choice(['kind = "reset"', 'kind = "cut", for_s = 0.3'])
    fault = f'fault = [{{ {kind}, select = ["{board}"], at_s = {cut_s} }}]'
    return run_campaign(folder, f"{fault}\noperation = [{', '.join(requests)}]")


def write_printed_steps(story):
    """Reads the lines as a person would. Without [leading], a message that none of them names is lost."""
    tables, now_s = [], story.steps[0].at_s
    for step in story.steps[:-1]:
        tables.append(f"{{ wait_ms = {max(0, round((step.at_s - now_s) * 1000))} }}")
        now_s = step.at_s
        for board in step.boards:
            if message := re.search(r"gets .*order\(.* from (b\d)", step.text):
                tables.append(f'{{ board = "{board}", gets = "order", sender = "{message[1]}" }}')
            elif "is asked to issue" in step.text:
                tables.append(f'{{ board = "{board}", request = "issue", key = "k0", client = {1000 + len(tables)} }}')
            elif step.text.startswith("restarts"):
                tables.append(f'{{ board = "{board}", power = "reset" }}')
    return f"step = [{', '.join(tables)}]"


@pytest.mark.parametrize("seed", SEEDS)
def test_story_shows_the_field_changing_at_the_restart_and_is_enough(tmp_path, seed):
    random = Random(seed)
    field = plant_bug(tmp_path, random)
    run = run_with_restart(tmp_path, random)
    story = read_story(run.document, run.folder)
    (restart,) = (step.text for step in story.steps if step.text.startswith("restarts"))
    before, after = re.search(rf" {field} (\d+) → (\d+)", restart).groups()
    assert int(after) < int(before)

    *_, breaking, verdict = story.steps
    assert breaking.is_offence and "objects False → True" in breaking.text
    assert f"{breaking.at_s:.3f}" == f"{verdict.at_s:.3f}" == f"{run.document['first']['at_s']:.3f}"

    replayed = run_campaign(tmp_path, write_printed_steps(story))
    assert replayed.document["first"]["detail"] == "a number was used again"


def write_protocol(folder, **parts):
    plant_bug(folder, Random(0))
    parts = {"field": "serial", "start": 5000, "stride": 1, "store": "pass", "restore": "found"} | parts
    (folder / "orders.py").write_text(PROTOCOL.format(**parts), encoding="utf-8")


STEPS = """
leading = { arrive_within_ms = 2 }
step = [
  { board = "b1", request = "issue", key = "k0", client = 1000 },
  { wait_ms = 10 },
  { board = "b1", power = "reset" },
  { wait_ms = 100 },
  { board = "b1", request = "issue", key = "k0", client = 1001 },
  { wait_ms = 10 },
  { board = "b2", request = "issue", key = "k0", client = 1002 },
]
"""


@pytest.mark.rest
def test_story_has_what_the_boot_found_and_the_message_that_no_step_names(tmp_path):
    write_protocol(tmp_path, store="self.store()", restore="5000; self.store()")
    run = run_campaign(tmp_path, STEPS)
    texts = [f"{' '.join(step.boards)} {step.text}" for step in read_story(run.document, run.folder).steps]
    assert texts[1] == "b2 gets order(number 5001) from b1: newest 0 → 5001"  # b3 gets it too, but b2 objects first
    assert texts[2].startswith("b1 restarts: finds stored 0x30000 = 5001; serial 5001 → 5000; has objects False")
    assert texts[2].endswith("stores 0x30000 = 5000")
    assert texts[-2] == "b2 gets order(number 5001) from b1: objects False → True"


@pytest.mark.rest
def test_crash_has_one_time_and_its_steps_come_first(tmp_path, capsys, monkeypatch):
    write_protocol(tmp_path, restore='found; node.set_timer("end", 2470, lambda: 1 // (node.board - 2))')
    (tmp_path / "c.toml").write_text(HEAD + "workload = { clients = 0 }", encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    assert main(["run", "c.toml", "--rig", "sim", "--plain"]) == 1
    screen = capsys.readouterr().out
    (at_s,) = set(re.findall(r"^(?:> |first +crashes at )([\d.]+) s", screen, re.MULTILINE))
    assert set(re.findall(r", at ([\d.]+) s", screen)) == {f"{float(at_s):.1f}"}
    assert screen.index("\n> ") < screen.index("invalid    crashes") and "restarts:" not in screen


@pytest.mark.rest
def test_without_a_list_of_steps_the_last_inputs_of_the_run_are_told(tmp_path, monkeypatch):
    monkeypatch.setattr("brownout.shrinking.causes.shrink_steps", lambda *_arguments: None)
    write_protocol(tmp_path)
    run = run_with_restart(tmp_path, Random(1))
    texts = [step.text for step in read_story(run.document, run.folder).steps]
    assert any(re.fullmatch(r"gets order\(number 500\d\) from b\d: newest \d+ → 500\d", text) for text in texts)


@pytest.mark.rest
def test_story_of_an_earlier_release_does_not_claim_what_was_not_tried(tmp_path):
    write_protocol(tmp_path)
    run = run_with_restart(tmp_path, Random(1))
    causes = json.loads((run.folder / CAUSES_FILE).read_text(encoding="utf-8"))
    del causes["shrunk"]["has_needless_arrivals"], causes["shrunk"]["found_s"]
    causes["shrunk"]["has_other_arrivals"] = True
    (run.folder / CAUSES_FILE).write_text(json.dumps(causes), encoding="utf-8")
    assert read_story(run.document, run.folder).heading.endswith("other messages that are not shown")


@pytest.mark.rest
def test_disagreement_that_a_later_write_repairs_names_its_board_and_has_steps(tmp_path):
    digest = (
        "    def digest(self):\n        return codec.pack('u', (max(self.serial, self.newest),))\n\n    def observe"
    )
    write_protocol(tmp_path, store="self.store()")
    source = (tmp_path / "orders.py").read_text(encoding="utf-8").replace("    def observe", digest)
    (tmp_path / "orders.py").write_text(source + 'ABOUT = {"same": True}\n', encoding="utf-8")
    requests = (f'{{ at_s = {at_s}, operation = "issue", key = "k0", boards = ["b1"] }}' for at_s in (0.3, 2.9))
    (tmp_path / "c.toml").write_text(
        HEAD.replace('file = "check_orders.py"', "converge_within_s = 1")
        + f"operation = [{', '.join(requests)}]\n"
        + 'fault = [{ kind = "cut", select = ["b3"], at_s = 0.1, for_s = 0.4 }]',
        encoding="utf-8",
    )
    run = brownout.run(brownout.read_campaign(tmp_path / "c.toml"), SIM_RIG, 1, tmp_path / "runs")
    story = read_story(run.document, run.folder)
    assert story.board == "b3" and "b3 still differed from b1" in story.sentence
    assert story.is_shrunk and any("misses order(number 5001)" in step.text for step in story.steps)


@pytest.mark.rest
@pytest.mark.parametrize(("expression", "function"), [("orders.newest", "on_message"), ("orders.serial", "on_command")])
def test_debugger_stops_in_the_protocol_and_not_in_the_code_around_it(tmp_path, expression, function):
    write_protocol(tmp_path, store='self.node.set_timer("store", 400, self.store)')
    requests = (f'{{ at_s = {number}, operation = "issue", key = "k0", boards = ["b{number}"] }}' for number in (1, 2))
    run = run_campaign(tmp_path, f"operation = [{', '.join(requests)}]")
    arguments = ["replay", str(run.folder), "--board", "b2", "--break", expression, "--pdb"]
    command = [sys.executable, "-m", "brownout", *arguments]
    output = subprocess.run(command, input="quit\n", capture_output=True, encoding="utf-8", check=False).stdout
    lines = (tmp_path / "orders.py").read_text(encoding="utf-8").splitlines()
    number = next(number for number, line in enumerate(lines, 1) if f"def {function}" in line) + 1
    assert f"orders.py({number}){function}()\n-> {lines[number - 1].strip()}" in output
