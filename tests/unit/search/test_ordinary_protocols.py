"""The search takes a protocol in any ordinary style, makes its state large, and says what it has not reached."""

from random import Random

import pytest
from brownout import read_campaign
from brownout.contracts import quiet
from brownout.search import short_search
from brownout.search.explore import explore_seeds
from brownout.search.one_seed import try_seed
from brownout.search.quick.search import LargeRuns, QuickSearch
from brownout.search.unreached import describe_unreached
from cli_runner import run_brownout, run_brownout_json
from notes_protocol import NOT_STORED, add, write_notes
from quick_searches import list_failed_checks, search_quickly, write_example
from sim_runner import SIM_RIG, run_on_sim

pytestmark = pytest.mark.rest
WRAPPER = "class Logged:\n    def __init__(self, inner):\n        self.inner = inner\n\n"
WRAPPER += "    def __getattr__(self, name):\n        return getattr(self.inner, name)"
TRACED = "def traced(method):\n    def call(*arguments):\n        return method(*arguments)\n\n    return call"
STYLES = {
    "closure": add(
        top="def make_counter():\n    count = [0]\n\n    def bump():\n        count[0] += 1\n\n    return bump",
        boot="self.bump = make_counter()",
        message="self.bump()",
    ),
    "lambda as timer": [("200, self.gossip)", "200, lambda: self.gossip())")],
    "table of lambdas": [
        *add(boot="self.handlers = {200: lambda rows: self.merge(rows)}"),
        ("self.merge(fields[0])", "self.handlers[kind](fields[0])"),
    ],
    "bound method as state": [
        *add(boot="self.handle = self.merge"),
        ("self.merge(fields[0])", "self.handle(fields[0])"),
    ],
    "wrapper of the node": add(top=WRAPPER, boot="self.node = Logged(node)"),
    "decorator": [*add(top=TRACED), ("    def merge(", "    @traced\n    def merge(")],
    "set of objects": add(
        top="class Peer:\n    pass", boot="self.peers = {Peer(), Peer()}", timer="len(list(self.peers))"
    ),
    "objects as keys": add(top="class Peer:\n    pass", boot="self.seen = {Peer(): 1, Peer(): 2}"),
    "set of texts": add(boot="self.names = set()", message="self.names.update(row[0] for row in fields[0])"),
    "exception as state": add(message="try:\n    {}[source]\nexcept KeyError as error:\n    self.last_error = error"),
    "exception with two arguments": add(
        top="class Late(Exception):\n    def __init__(self, board, at_ms):\n        super().__init__(board)",
        message="self.problem = Late(source, 0)",
    ),
    "generator": add(
        top="def turns():\n    while True:\n        yield 1", boot="self.turns = turns()", timer="next(self.turns)"
    ),
    "iterator": add(boot="self.numbers = iter(range(10**6))", request="next(self.numbers)"),
    "variable of the module": add(top="COUNTS = {}", message="COUNTS[source] = True"),
    "variable of the class": [
        ("    kinds =", "    senders = {}\n    kinds ="),
        *add(message="self.senders[source] = 1"),
    ],
    "cycle of objects": add(top="class Part:\n    pass", boot="self.part = Part()\nself.part.owner = self"),
    "slots": add(top="class Row:\n    __slots__ = ('at',)", boot="self.row = Row()", message="self.row.at = source"),
    "memoryview": add(
        boot="self.buffer = bytearray(8)\nself.view = memoryview(self.buffer)", message="self.view[0] = source"
    ),
    "hash object": add(boot="self.hash = sha256()", request="self.hash.update(key.encode())"),
    "helper module": add(
        top="import heapq\nimport struct",
        boot="self.heap, self.struct = [], struct",
        request="heapq.heappush(self.heap, key)",
    ),
    "equality that raises": add(
        top="class Odd:\n    def __eq__(self, other):\n        raise TypeError\n\n"
        "    def __repr__(self):\n        raise TypeError",
        boot="self.odd = Odd()",
    ),
    "not a number": add(boot="self.mean = float('nan')"),
    "prints": add(boot="print('boot', b'\\xff')", message="print(source, fields, end='')", digest="print('digest')"),
}


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("style", STYLES)
def test_each_style_passes_and_a_bug_in_it_is_found(tmp_path, monkeypatch, style):
    monkeypatch.setattr(short_search, "SEED", Random(style).randrange(1000))
    for changes, verdict in (([NOT_STORED], "invalid"), ([], "valid")):
        if not changes:  # a search of sound code never ends early
            monkeypatch.setattr(short_search, "STEP_COUNT", 10_000)
        campaign = write_notes(tmp_path / verdict, *STYLES[style], *changes)
        outcome = short_search.search_briefly(campaign, SIM_RIG, quiet)
        assert outcome.has_judged or outcome.counterexample
        assert bool(outcome.counterexample) == bool(changes)
        assert explore_seeds(campaign, range(1, 11) if changes else [1], SIM_RIG, jobs=1).verdict == verdict
        assert changes or run_on_sim(campaign).verdict == "valid"


def test_prints_do_not_spoil_json(tmp_path):
    write_notes(tmp_path, *STYLES["prints"], *add(request="1 / 0"))
    for command in ("explore", "run"):
        assert run_brownout_json(tmp_path, command, "notes.toml", "--rig", "sim", "--seed", "1")["verdict"] == "invalid"


def test_a_protocol_that_does_not_repeat_is_left_to_the_slower_search(tmp_path):
    changes = add(top="try:\n    from os import urandom\nexcept ImportError:\n    pass")
    changes += [("self.node.board, value)]", "self.node.board, urandom(4).hex())]")]
    result = try_seed(write_notes(tmp_path, *changes, NOT_STORED), SIM_RIG, 1)
    assert result.verdict != "error" and (result.is_violation or "the protocol" in result.left_out)


GOSSIPS_FEW_KEYS = ("200, (self.list_rows(),))", "200, (self.list_rows()[:5],))")


def search_large(campaign, step_count=40_000, large_runs=LargeRuns.ANY):
    return QuickSearch(campaign, SIM_RIG, 1, large_runs=large_runs).run(step_count)


def test_a_bug_that_needs_more_keys_is_found_unless_the_campaign_sets_their_number(tmp_path):
    assert "digests" in list_failed_checks(search_large(write_notes(tmp_path, GOSSIPS_FEW_KEYS)))
    limited = write_notes(tmp_path, GOSSIPS_FEW_KEYS, tables="[workload]\nkeys = 4")
    assert search_large(limited, 20_000).campaign is None


def test_a_store_that_outgrows_its_field_list_fails_explore_but_not_a_run(tmp_path):
    campaign = write_notes(tmp_path, ("MAX_KEYS = 8", "MAX_KEYS = 10**6"))
    assert "crashes" in list_failed_checks(search_large(campaign))
    find = search_large(campaign, 20_000, LargeRuns.WITHIN_DECLARED_SIZES)
    assert find.campaign is None and find.exceeded_sizes.startswith("notes.py:")


def test_old_requests_come_again_only_if_the_operation_allows_it(tmp_path):
    knows_only_last = add(
        boot="self.last = {}", request="assert request >= self.last.get(client, 0)\nself.last[client] = request"
    )
    repeated = write_notes(tmp_path, *knows_only_last, ('(200, "note")', '(200, "note", {"again": True})'))
    assert "crashes" in list_failed_checks(search_quickly(repeated, 20_000))
    campaign = write_notes(tmp_path, *knows_only_last)
    assert search_quickly(campaign, 5_000).campaign is None
    assert "no request for note was sent twice" in describe_unreached(campaign, ())[-1]


def test_the_last_screen_names_lines_and_limits_that_were_never_reached(tmp_path):
    changes = add(top="MAX_BOOTS = 5000", timer="if self.node.boot > MAX_BOOTS:\n    self.rows.clear()")
    write_notes(tmp_path, *changes)
    line = (tmp_path / "notes.py").read_text().splitlines().index("            self.rows.clear()") + 1
    screen = run_brownout("explore", "notes.toml", "--seeds", "3-3", "--jobs", "1", folder=tmp_path, code=0).stdout
    never_ran = next(text for text in screen.splitlines() if text.startswith("lines that never ran"))
    assert never_ran.endswith(str(line)) and "MAX_BOOTS" in screen and "limits in the firmware" not in screen


def test_a_check_of_the_last_state_gets_all_steps_and_the_messages_that_change_nothing(tmp_path):
    (tmp_path / "check.py").write_text(
        "from brownout import Findings, operation\n"
        "def check(run):\n"
        "    findings, first = Findings('last'), run.acknowledged(['note'])[0]\n"
        "    if {event.board for event in run.of('update_held')} != set(run.boards):\n"
        "        findings.wrong('b2 lacks it', operation(first), board='b2')\n"
        "    return findings.check('')\n"
    )
    steps = '[[step]]\nboard = "b1"\nrequest = "note"\nkey = "k0"\nvalue = "%s"\n'
    changes = ("200, (self.list_rows(),))", "200, ([],))"), ('"same": True', "")
    tables = "[workload]\noperations_per_s = 0\n" + steps % "first" + steps % "second"
    write_notes(tmp_path, *changes, faults="", tables=tables, checks='file = "check.py"')
    screen = run_brownout("run", "notes.toml", "--rig", "sim", folder=tmp_path, code=1).stdout
    assert "'second'" in screen and "keeps getting notes_rows(rows [])" in screen and " -0." not in screen


def test_every_board_of_the_raft_example_answers_full(tmp_path):
    write_example(tmp_path, "raft")
    file = tmp_path / "raft" / "raft.toml"
    file.write_text(file.read_text().replace("entries = 1000", "entries = 20"))
    run = run_on_sim(read_campaign(file))
    refusing_boards = {operation.answered for operation in run.history.operations if operation.status == "full"}
    assert len(refusing_boards) == len(run.history.plan["boards"])
    assert all(check["verdict"] != "invalid" for check in run.checks if check["name"] in ("linearizability", "answers"))
