"""A protocol that is one file: its rows, operations and options reach boards, clients, telemetry and campaigns."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
import tickets
from brownout.config.campaign.file import read_campaign
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.labs.simulated.runs import simulate
from brownout.protocols import registry
from brownout.protocols.registry import client_operations, default_mix, mixable_operations, planned_final_reads
from brownout.protocols.skeleton import create_starter_protocol
from brownout_node.core.config import Config
from brownout_node.core.errors import ConfigError
from cli_runner import run_in_process
from hypothesis import given
from hypothesis import strategies as st
from sim_runner import parse_campaign_text

BOARD_CONFIG = {"cluster": 1, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1], [2, "b2", 1]]}

COUNTER_SOURCE = '''
"""A board's own counter, told to everybody: made for a test."""
from hashlib import sha256
from . import codec, schema

MESSAGES = ((210, "tally", "count:u"),)
EVENTS = ((211, "counted", "count:u step:u"),)
OPERATIONS = ((212, "bump"),)
OPTIONS = "step:1:1:100"
KEYS = True
_KEY = 0x30000


class Counter:
    kinds = (210,)
    operations = (212,)

    def __init__(self, node, stored):
        self.node = node
        self.step = node.config.options_of("counter", OPTIONS)["step"]
        packed = stored.get(_KEY)
        self.count = 0 if packed is None else codec.unpack("u", packed)[0]
        assert len(node.config.keys) == len(node.config.roster) - 1

    def on_message(self, source, kind, fields):
        pass

    def on_tick(self):
        pass

    def on_command(self, client, request, operation, key, value, expected):
        self.count += self.step
        self.node.persist(_KEY, codec.pack("u", (self.count,)))
        self.node.send(schema.ALL, 210, (self.count,))
        self.node.emit(211, (self.count, self.step))
        self.node.reply(client, request, schema.OK, str(self.count), 0)

    def digest(self):
        return sha256(str(self.count).encode()).digest()[:8]


PROTOCOL = Counter
'''

CAMPAIGN_TOML = """
[campaign]
name = "own"
duration_s = 4.0
voters = 3
protocols = ["membership", "counter.py"]

[protocol.counter]
step = 7

[[fault]]
kind = "cycle"
select = ["b2"]
at_s = 1.0
for_s = 1.0
"""


@pytest.mark.rest
def test_protocol_file_next_to_campaign_runs(tmp_path: Path) -> None:
    (tmp_path / "own.toml").write_text(CAMPAIGN_TOML)
    (tmp_path / "counter.py").write_text(COUNTER_SOURCE)
    result = run_in_process("run", "own.toml", "--rig", "sim", "--seed", "1", "--json", folder=tmp_path)
    assert result.returncode == 0, result.stdout + result.stderr
    verdict = json.loads(result.stdout)
    assert verdict["verdict"] == "valid"
    names = [entry["name"] for entry in verdict["checks"]]
    assert "liveness" in names and "membership" in names
    assert not {"agreement", "linearizability", "gossip"} & set(names), "nothing is said of what was not loaded"
    (folder,) = (tmp_path / "runs").iterdir()
    counted, operations = read_counts_and_operations(folder)
    assert set(operations) == {"bump"} and len(operations) > 20
    assert len(counted) > 20
    assert all(step == 7 and count % 7 == 0 for count, step in counted)


READ_HISTORY_SCRIPT = """
import json, pathlib, sys
from brownout.history.folder import load_history
history = load_history(pathlib.Path(sys.argv[1]))
counted = [[event.fields["count"], event.fields["step"]] for event in history.events if event.kind == "counted"]
print(json.dumps([counted, [operation.operation for operation in history.operations]]))
"""


def read_counts_and_operations(folder: Path) -> list[list]:
    """What the boards counted, and what clients asked, as another process reads it from the folder alone."""
    command = [sys.executable, "-c", READ_HISTORY_SCRIPT, str(folder)]
    return json.loads(subprocess.run(command, capture_output=True, check=True).stdout)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("MESSAGES = ((32, 'mine', 'count:u'),)", "rows.py: MESSAGES: 32 is taken by schema.py; choose another"),
        ("EVENTS = ((230, 'boot', 'count:u'),)", "rows.py: EVENTS: 'boot' is taken by schema.py"),
        ("EVENTS = ((230, 'seen', 'rings:[u]8'),)", "rows.py: EVENTS: 'seen' has a list; events must be flat"),
        ("OPERATIONS = ((1, 'jump'),)", "rows.py: OPERATIONS: 1 is taken by schema.py"),
        ("Rows.operations = (251,)", "rows.py: operation 251 has no row"),
        ("del PROTOCOL", "rows.py: not a protocol; it must assign its class to PROTOCOL"),
        ("class :", "rows.py:6: invalid syntax"),
        ("1 / 0", "rows.py:6: ZeroDivisionError"),
    ],
)
def test_invalid_protocol_error_names_line(text: str, message: str) -> None:
    registry_before = (
        dict(registry.PROTOCOLS),
        dict(registry.MESSAGES),
        dict(registry.EVENTS),
        dict(registry.OPERATIONS),
    )
    source = f"class Rows:\n    kinds = operations = ()\n\n\nPROTOCOL = Rows\n{text}\n"
    with pytest.raises(UsageError) as raised:
        registry.register_custom_protocol("rows.py", source)
    assert message in str(raised.value)
    assert registry_before == (registry.PROTOCOLS, registry.MESSAGES, registry.EVENTS, registry.OPERATIONS)


def test_protocols_of_earlier_campaigns_are_replaced(tmp_path: Path) -> None:
    """One process, such as pytest, carries out two versions of a protocol, and another one with the same numbers."""
    rig = load_rig("sim")
    (tmp_path / "check_tickets.py").write_text(tickets.TICKET_CHECK_SOURCE)
    plans = []
    for file, text in (
        ("first.py", tickets.TICKET_PROTOCOL_SOURCE),
        (
            "first.py",
            tickets.TICKET_PROTOCOL_SOURCE.replace("number:u", "number:u board:u").replace("given,)", "given, 1)"),
        ),
        ("second.py", tickets.TICKET_PROTOCOL_SOURCE.replace("draw_ticket", "pull_ticket")),
    ):
        (tmp_path / file).write_text(text)
        (tmp_path / "late.toml").write_text(tickets.CAMPAIGN.replace("tickets_given.py", file))
        plans.append(plan(read_campaign(tmp_path / "late.toml"), rig, 1))
    for number, run_plan in enumerate([*plans, plans[0]]):
        history = simulate(run_plan, rig).history
        ticket_events = [event for event in history.events if event.kind == "ticket_given"]
        assert {len(event.fields) for event in ticket_events} == {2 if number == 1 else 1}
        assert {entry.operation for entry in history.operations} == {"pull_ticket" if number == 2 else "draw_ticket"}


def test_duplicate_event_numbers_are_rejected(tmp_path: Path) -> None:
    for file in ("one.py", "two.py"):
        (tmp_path / file).write_text(tickets.TICKET_PROTOCOL_SOURCE)
    (tmp_path / "both.toml").write_text(tickets.CAMPAIGN.replace('"tickets_given.py"', '"one.py", "two.py"'))
    with pytest.raises(UsageError, match=r"two\.py: EVENTS: 231 is taken by one\.py; choose another"):
        read_campaign(tmp_path / "both.toml")


def test_firmware_module_names_are_reserved() -> None:
    for name in ("vote", "codec"):
        with pytest.raises(UsageError, match=f"{name}.py: a protocol or firmware file named {name} already exists"):
            registry.register_custom_protocol(f"{name}.py", "")


def test_protocol_options_are_validated() -> None:
    option_spec = "bits:12:1:24 window_ms:100:10:1000"
    config = Config({**BOARD_CONFIG, "protocols": ["work"], "options": {"work": {"bits": 3}}})
    assert config.options_of("work", option_spec) == {"bits": 3, "window_ms": 100}
    assert config.options_of("other", option_spec) == {"bits": 12, "window_ms": 100}
    with pytest.raises(ConfigError, match="options.work.bits: 3; allowed: integer, 4 to 9"):
        config.options_of("work", "bits:5:4:9")
    with pytest.raises(ConfigError, match="options.work: 'bits'; allowed: other"):
        config.options_of("work", "other:1:1:1")


@given(st.integers(0, 2**40), st.lists(st.integers(1, 200), min_size=2, max_size=12, unique=True))
def test_pairwise_keys_are_symmetric_and_unique(seed: int, boards: list[int]) -> None:
    keys_by_board = {}
    for board in boards:
        roster = [[other, f"b{other}", 1] for other in boards]
        keys = registry.derive_pairwise_keys(seed, board, boards)
        keys_by_board[board] = Config({**BOARD_CONFIG, "board": board, "roster": roster, "keys": keys}).keys
    assert all(
        keys_by_board[board][other] == keys_by_board[other][board]
        for board in boards
        for other in boards
        if board != other
    )
    distinct = {key for keys in keys_by_board.values() for key in keys.values()}
    assert len(distinct) == len(boards) * (len(boards) - 1) // 2


def test_unsigned_protocols_get_no_signing_keys() -> None:
    assert registry.signing_keys_entry(["membership", "unheard-of"], 1, 1, [1, 2]) == {}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('protocols = ["vote", "vode"]', "campaign.protocols: unknown 'vode' (did you mean 'vote'?)"),
        ('protocols = ["not-there.py"]', "campaign.protocols: 'not-there.py'; allowed: a Python file"),
        ('protocols = ["absent.py"]', "campaign.protocols: absent.py: [Errno 2]"),
        ('[checks]\nfile = "absent.py"', "checks.file: absent.py: [Errno 2]"),
        ("protocols = []", "campaign.protocols: the list is empty"),
        ('protocols = ["vote"]\n[protocol.gossip]\nx = 1', "protocol.gossip: unknown key"),
        ('protocols = ["vote"]\n[protocol.vote]\nspeed = 1', "own.toml: protocol.vote: 'speed'; allowed:"),
        ('protocols = ["gossip"]\n[workload]\nmix = { put = 1 }', "workload.mix.put: unknown key"),
        ('protocols = ["gossip"]\n[[operation]]\nat_s = 1\noperation = "cas"\nkey = "k"', "operation[0].operation"),
    ],
)
def test_invalid_protocol_settings_are_rejected(text: str, message: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_campaign_text(f'[campaign]\nname = "own"\nduration_s = 4.0\n{text}\n', "own.toml")
    assert message in str(raised.value)


def test_operations_derive_from_protocols() -> None:
    assert client_operations(registry.DEFAULT_PROTOCOLS) == ("write", "delete", "read", "put", "get", "cas")
    assert mixable_operations(registry.DEFAULT_PROTOCOLS) == ("read", "put", "get", "cas")
    assert default_mix(registry.DEFAULT_PROTOCOLS) == {"put": 4, "get": 4, "cas": 2}
    assert default_mix(["membership", "gossip"]) == {}
    assert planned_final_reads(["gossip"], 3) == []
    assert planned_final_reads(["vote"], 2) == [("get", "k0"), ("get", "k1")]


def test_protocols_round_trip_through_campaign_and_plan() -> None:
    text = CAMPAIGN_TOML.replace('"counter.py"', '"vote"').replace("[protocol.counter]\nstep = 7\n", "")
    campaign = parse_campaign_text(text)
    assert campaign.protocols == ("membership", "vote")
    assert campaign.workload.rumours_per_s == 0, "nobody takes rumours"
    assert parse_campaign_text(format_campaign(campaign)) == campaign
    planned = plan(campaign, load_rig("sim"), 1)
    assert planned.configuration["protocols"] == ["membership", "vote"]
    assert parse_plan(json.loads(json.dumps(planned.to_document()))).protocols == planned.protocols


@pytest.mark.long
def test_scaffolded_protocol_runs_and_detects_bug(tmp_path: Path) -> None:
    folder = tmp_path / "last_word"
    created = run_in_process("new", "protocol", "last_word", folder=tmp_path)
    assert created.returncode == 0, created.stderr
    assert sorted(path.name for path in folder.iterdir()) == [
        "check_last_word.py",
        "last_word.md",
        "last_word.py",
        "last_word.toml",
        "test_last_word.py",
    ]
    run_args = ("run", "last_word/last_word.toml", "--rig", "sim", "--seed", "1")
    assert run_in_process(*run_args, folder=tmp_path).returncode == 0
    explored = run_in_process("explore", "last_word/last_word.toml", "--seeds", "1..2", "--jobs", "1", folder=tmp_path)
    assert explored.returncode == 0, explored.stdout + explored.stderr

    source = (folder / "last_word.py").read_text()
    (folder / "last_word.py").write_text(source.replace("            self._keep(fields)", "            pass"))
    result = run_in_process(*run_args, "--json", folder=tmp_path)
    assert result.returncode == 1, "a board that ignores what it is told"
    verdicts = {entry["name"]: entry["verdict"] for entry in json.loads(result.stdout)["checks"]}
    assert verdicts["last_word"] == "invalid"
    newest = max((tmp_path / "runs").iterdir(), key=lambda path: path.stat().st_mtime)
    assert run_in_process("check", str(newest), folder=tmp_path).returncode == 1, "the folder holds what judges it"
    shrunk = run_in_process("shrink", str(newest), "--check", "last_word", "--out", "least.toml", folder=tmp_path)
    assert shrunk.returncode == 1, shrunk.stdout + shrunk.stderr
    assert run_in_process("run", "least.toml", "--rig", "sim", folder=tmp_path).returncode == 1


@pytest.mark.repeats(keep=2)
@pytest.mark.rest
@pytest.mark.parametrize(
    ("check_source", "message"),
    [
        ("x = 1", "check.py: not a check; it has to define check(run)"),
        ("def check(run):\n    return run.nothing", "check.py:2: AttributeError"),
        ("def check(run):\n    return 7", "check.py: check(run) returned int"),
    ],
)
def test_broken_check_error_names_line(check_source: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "check.py").write_text(check_source)
    (tmp_path / "own.toml").write_text(
        '[campaign]\nname = "own"\nduration_s = 1.0\nvoters = 3\n[checks]\nfile = "check.py"\n'
    )
    result = run_in_process("run", "own.toml", "--rig", "sim", "--seed", "1", folder=tmp_path)
    assert result.returncode == 2, result.stdout + result.stderr
    assert message in result.stderr and "Traceback" not in result.stderr


@pytest.mark.parametrize("name", ["Tally", "9lives", "a-b", "", "x" * 17, "vote", "é"])
def test_invalid_protocol_name_is_rejected(name: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="allowed"):
        create_starter_protocol(name, tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_existing_folder_is_not_overwritten(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="already exists"):
        create_starter_protocol("nobodys", tmp_path)
    assert list(tmp_path.iterdir()) == []
