"""What holds in the simulator holds on MicroPython, or the simulator warns with the right line."""

import json
import subprocess
import textwrap

import pytest
from brownout import UsageError, load_rig, plan, read_campaign, run, simulate
from brownout.cli import main
from brownout.config.campaign.portability import list_portability_problems
from brownout.execution.recording.recording import read_recording
from brownout.output.replay.engine import RunReplay
from brownout.output.replay.explain import explain_first_difference
from brownout.protocols.imports import ALLOWED_MODULES
from brownout.protocols.portability import members
from brownout.protocols.registry import register_custom_protocol
from brownout.util import resources
from brownout.util.micropython import locate_micropython

TEMPLATE = """\
import hashlib, heapq, math, struct
from . import schema
MESSAGES = ((200, "port_item", "text:t"),)
OPERATIONS = ((200, "port_cast"),)
ABOUT = {{"same": True}}
def compute(n):
{body}
class Port:
    kinds = operations = (200,)
    def __init__(self, node, stored):
        self.node, self.count = node, 0
        self.harmless = sum(value for value in {{"one": 1, "two": 2, "three": 3, "four": 4}}.values())
        {boot}
    def on_command(self, client, request, operation, key, value, expected):
        {request}
        self.node.send(schema.ALL, 200, (self.__dict__.get("text", "none"),))
        self.node.reply(client, request, schema.OK, None, 0)
    def on_message(self, source, kind, fields):
        {message}
    def on_tick(self):
        {tick}
    def digest(self):
        return b"12345678"
PROTOCOL = Port
"""
PLACES = ("boot", "request", "message", "tick")
# Each is the body of a function of n = 5. The line that differs is the one with "# here", or else the first.
CONSTRUCTS = {
    "dict unpacking": "return len({**{1: 2}, n: 3})",
    "list unpacking": "return [*range(n), 1]",
    "tuple unpacking": "return (*range(n), 1)",
    "match": "match n:\n    case 5:\n        return 1",
    "positional only": "return (lambda a, /: a)(n)",
    "except star": "try:\n    pass\nexcept* ValueError:  # here\n    pass",
    "bit_length": "return n.bit_length()",
    "bit_count": "return n.bit_count()",
    "zfill": "return str(n).zfill(4)",
    "ljust": "return str(n).ljust(4)",
    "removeprefix": 'return "abc".removeprefix("a")',
    "title": 'return "abc".title()',
    "is_integer": "return (n / 1).is_integer()",
    "hexdigest": 'return hashlib.sha256(b"").hexdigest()[:8]',
    "format": 'return format(n, "03d")',
    "isqrt": "return math.isqrt(n)",
    "gcd": "return math.gcd(n, 10)",
    "nsmallest": "return heapq.nsmallest(1, [n, 1])",
    "Struct": 'return struct.Struct("B").pack(n)',
    "string step": 'return "abcdef"[::2]',
    "bytes reversed": 'return b"abc"[::-1]',
    "tuple step": "return (1, 2, 3, n)[::2]",
    "delete step": "items = list(range(n))\ndel items[::2]  # here\nreturn items",
    "keyword argument": 'return "a b c".split(sep=" ")',
    "zip strict": "return list(zip([1], [n], strict=True))",
    "key views": "return sorted({1: 1, 2: 2}.keys() & {2: 2}.keys())",
    "reversed dict": "return list(reversed({7: 1, 9: 2}))",
    "function attribute": "compute.count = n",
    "dict order": 'table = {"pear": 1, "fig": 2, "apple": 3, "kiwi": 4}\ntext = ""\nfor key in table:  # here\n'
    "    text += key\nreturn text",
    "popitem": "table = {3: 1, 1: 2, 2: 3}\nfirst = table.popitem()  # here\nreturn first[0] + 1",
    "hash": "number = n + 1\nnumber = hash((number, 2))  # here\nreturn number % 1000",
    "unstable sort": "pairs = [(at % 2, at) for at in range(12)]\n"
    "pairs = sorted(pairs, key=lambda pair: pair[0])  # here\nreturn [pair[1] for pair in pairs]",
    "bool is int": "is_number = isinstance(True, int)\nreturn 1 if is_number else 2",
    "error text": "try:\n    1 // 0\nexcept ZeroDivisionError as error:\n    return str(error)  # here",
    "tie in a loop": 'best = None\nfor key in {"pear": 1, "fig": 1, "apple": 1, "kiwi": 1}:  # here\n'
    "    best = best or key\nreturn best",
    "keys as a list": 'keys = list({"pear": 1, "fig": 1, "apple": 1, "kiwi": 1})\nkeys.append(n)\nreturn keys',
    "state in schema": "schema.count = n",
    "unicode upper": 'return "é".upper()',
}


def write_campaign(folder, source, tables=""):
    (folder / "port.py").write_text(source)
    path = folder / "port.toml"
    path.write_text(f'[campaign]\nname = "port"\nduration_s = 1\nboards = 3\nprotocols = ["port.py"]\n{tables}')
    return path


def generate_protocol(construct, place):
    """Returns the source, and the line of the construct."""
    calls = dict.fromkeys(PLACES, "pass") | {place: "self.text = str(compute(5))[:60]"}
    source = TEMPLATE.format(body=textwrap.indent(construct, "    "), **calls)
    marked = [number for number, line in enumerate(source.splitlines(), 1) if "# here" in line]
    return source, marked[0] if marked else 7


@pytest.mark.repeats(keep=7)
@pytest.mark.rest
@pytest.mark.parametrize(("index", "name"), list(enumerate(CONSTRUCTS)), ids=list(CONSTRUCTS))
def test_differing_construct_is_named_with_its_line(tmp_path, index, name):
    source, line = generate_protocol(CONSTRUCTS[name], PLACES[index % len(PLACES)])
    problems = list_portability_problems(read_campaign(write_campaign(tmp_path, source)))
    assert [(problem.file, problem.line) for problem in problems] == [("port.py", line)]


def test_math_heapq_and_floats_draw_no_warning(tmp_path):
    construct = "heap = [3.5, n / 2]\nheapq.heapify(heap)\nreturn int(1000 * math.sqrt(heapq.heappop(heap)))"
    source, _ = generate_protocol(construct, "request")
    assert list_portability_problems(read_campaign(write_campaign(tmp_path, source))) == []


@pytest.mark.repeats(keep=7)
@pytest.mark.rest
@pytest.mark.parametrize("name", resources.example_protocols())
def test_examples_draw_no_warning(name):
    assert list_portability_problems(read_campaign(resources.example_protocols()[name] / f"{name}.toml")) == []


def test_simulator_warns_and_boards_are_refused(tmp_path, capsys):
    source, line = generate_protocol(CONSTRUCTS["string step"], "request")
    path = write_campaign(tmp_path, source)
    assert main(["run", str(path), "--rig", "sim", "--out", str(tmp_path / "simulated")]) == 0
    assert f"warning: port.py:{line}: MicroPython fails here on a client's request" in capsys.readouterr().err
    with pytest.raises(UsageError, match=f"port.py:{line}: .* No board was flashed"):
        run(read_campaign(path), load_rig("virtual"), 1, tmp_path / "runs")
    assert not (tmp_path / "runs").exists()


def test_trial_runs_once_for_each_version(tmp_path, monkeypatch):
    campaign = read_campaign(write_campaign(tmp_path, generate_protocol(CONSTRUCTS["hash"], "boot")[0]))
    problems = list_portability_problems(campaign)
    monkeypatch.delattr(subprocess, "run")
    assert list_portability_problems(campaign) == problems != []


def test_lists_of_members_match_micropython():
    script = """
import builtins, hashlib, heapq, json, math, struct
methods = [name for kind in (int, float, str, bytes, bytearray, list, dict, set, hashlib.sha256) for name in dir(kind)]
print(json.dumps([methods, dir(builtins), dir(math), dir(heapq)]))
"""
    output = subprocess.run([locate_micropython(), "-c", script], capture_output=True, check=True).stdout
    methods, builtins, math_names, heapq_names = map(set, json.loads(output))
    assert not members.MISSING_METHODS & methods and not members.MISSING_BUILTINS & builtins
    assert ALLOWED_MODULES["math"] == {name for name in math_names if name[0] != "_"}
    assert ALLOWED_MODULES["heapq"] <= heapq_names


# State that a board keeps outside its object.

STATE_TEMPLATE = """\
from . import schema
OPERATIONS = ((200, "port_cast"),)
EVENTS = ((200, "port_found", "count:u"),)
ABOUT = {{"same": True}}
IN_MODULE = []
def in_default(items=[]):
    return items
class Port:
    kinds, operations, in_class = (), (200,), []
    def __init__(self, node, stored):
        self.node = node
        node.config.items = getattr(node.config, "items", [])
        node.emit(200, (len({place}),))
    def on_command(self, client, request, operation, key, value, expected):
        {place}.append(value)
        self.node.reply(client, request, schema.OK, None, 0)
    def on_tick(self):
        pass
    def digest(self):
        return (1 + sum("".join({place}).encode())).to_bytes(8, "big")
PROTOCOL = Port
"""
STATE_PLACES = ("IN_MODULE", "self.in_class", "in_default()", "self.node.config.items")
CUT = '[checks]\nconverge_within_s = 1\n[[fault]]\nkind = "cut"\nselect = ["b1"]\nat_s = 0.5\nfor_s = 0.1\n'


def list_violations(document):
    return [check["name"] for check in document["checks"] if check["verdict"] == "invalid"]


@pytest.mark.parametrize("place", STATE_PLACES)
def test_boards_and_boots_share_no_state(tmp_path, place):
    campaign, rig = read_campaign(write_campaign(tmp_path, STATE_TEMPLATE.format(place=place), CUT)), load_rig("sim")
    result = simulate(plan(campaign, rig, 1), rig)
    assert [event.fields["count"] for event in result.history.events if event.kind == "port_found"] == [0] * 4
    assert list_violations(result.document) == ["digests"]


@pytest.mark.long
@pytest.mark.system
def test_virtual_boards_give_the_same_verdict_and_replay(tmp_path):
    place = "[IN_MODULE, self.in_class, in_default()][self.node.board - 1]"
    campaign = read_campaign(write_campaign(tmp_path, STATE_TEMPLATE.format(place=place), CUT))
    result = run(campaign, load_rig("virtual"), 1, tmp_path / "runs")
    assert list_violations(result.document) == ["digests"]
    assert main(["replay", str(result.folder)]) != 2


def test_changed_configuration_does_not_outlive_a_boot(tmp_path):
    source = STATE_TEMPLATE.format(place="IN_MODULE").replace(
        "self.node = node", "self.node, self.peers = node, node.config.names\n        del self.peers[node.board]"
    )
    rig = load_rig("sim")
    result = simulate(plan(read_campaign(write_campaign(tmp_path, source, CUT)), rig, 1), rig)
    assert list_violations(result.document) == ["digests"]


def test_import_inside_a_method_finds_the_own_board(tmp_path):
    (tmp_path / "store.py").write_text(
        "ITEMS = []\nclass Store:\n    kinds = operations = ()\n    def __init__(self, node, stored): pass\n"
        "    def on_tick(self): pass\nPROTOCOL = Store\n"
    )
    source = STATE_TEMPLATE.format(place="shared()") + (
        "def shared():\n    from . import store\n    from .store import ITEMS\n    assert ITEMS is store.ITEMS\n"
        "    return ITEMS\n"
    )
    path = write_campaign(tmp_path, source, CUT)
    path.write_text(path.read_text().replace('["port.py"]', '["store.py", "port.py"]'))
    rig = load_rig("sim")
    assert list_violations(simulate(plan(read_campaign(path), rig, 1), rig).document) == ["digests"]


# Floats, and the author's mistakes.

FLOAT_PROTOCOL = """\
MESSAGES = (
    (200, "port_share", "mass:f parts:[f]2"),
)
EVENTS = ((200, "port_got", "mass:f first:f second:f"),)
class Port:
    kinds, operations = (200,), ()
    def __init__(self, node, stored):
        self.node = node
    def on_tick(self):
        self.node.send(0, 200, (0.1, [(-1e300,), (3,)]))
        self.node.send(0, 200, (0.1, [(-1e300,), (3.0,)]))
        self.node.send(0, 200, (0.1, [(float("-inf"),), (3.0,)]))
    def on_message(self, source, kind, fields):
        self.node.emit(200, (fields[0] * 1e9 - 1e8, fields[1][0][0], fields[1][1][0]))
PROTOCOL = Port
"""


@pytest.mark.rest
@pytest.mark.parametrize("shortcuts", [True, False])
def test_floats_travel_with_32_bits_and_digest_is_optional(tmp_path, shortcuts):
    campaign, rig = read_campaign(write_campaign(tmp_path, FLOAT_PROTOCOL)), load_rig("sim")
    events = simulate(plan(campaign, rig, 1), rig, shortcuts=shortcuts).history.events
    received = {tuple(event.fields.values()) for event in events if event.kind == "port_got"}
    assert received == {(1.4901161193847656, float("-inf"), 3.0)}
    assert list_portability_problems(campaign) == []


def test_run_with_floats_is_stored_and_replayed(tmp_path):
    result = run(read_campaign(write_campaign(tmp_path, FLOAT_PROTOCOL)), load_rig("sim"), 1, tmp_path / "runs")
    assert main(["replay", str(result.folder)]) == main(["report", str(result.folder)]) == 0


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("mass:f parts", "mass:float parts", "port.py:2: MESSAGES: port_share: the field 'mass:float' has an unknown"),
        ("[f]2", "[x]2", "port.py:2: .* unknown type"),
        ("first:f", "first", "port.py:4: EVENTS: .* unknown type"),
        ('second:f"),)', 'second:f"))', "port.py:4: EVENTS: 200 is not a row"),
        ("kinds, operations = (200,), ()", "kinds = (200,)", "port.py:15: the class has no `operations`"),
        ("class Port", 'ABOUT = {"same": True}\nclass Port', "port.py:5: .* no `digest`"),
    ],
)
def test_wrong_declaration_is_refused_with_its_line(tmp_path, old, new, message):
    with pytest.raises(UsageError, match=message):
        read_campaign(write_campaign(tmp_path, FLOAT_PROTOCOL.replace(old, new)))


def test_unused_row_with_unknown_type_still_loads(tmp_path):
    source = FLOAT_PROTOCOL.replace('second:f"),)', 'second:f"), (201, "spare", "pair:uu"))')
    assert source != FLOAT_PROTOCOL
    assert read_campaign(write_campaign(tmp_path, source)).protocols


@pytest.mark.parametrize(("model", "is_explained"), [("esp32", True), ("virtual", False)])
def test_replay_blames_floats_only_on_microcontrollers(tmp_path, model, is_explained):
    source = FLOAT_PROTOCOL.replace("fields[0] * 1e9 - 1e8", "fields[0] * 1e9 - 1e8 + 0")
    folder = run(read_campaign(write_campaign(tmp_path, source)), load_rig("sim"), 1, tmp_path / "runs").folder
    recording = read_recording(folder)
    for board in recording.history.plan["boards"]:
        board["model"] = model
    # The replay computes with other digits than the boards did.
    register_custom_protocol("port.py", source.replace("+ 0", "+ 1e-3"))
    results = RunReplay(recording).run()
    explain_first_difference(recording, results)
    found = " ".join(result.difference.found or "" for result in results if result.difference)
    assert ("floats would explain it: port.py:2" in found) == is_explained
