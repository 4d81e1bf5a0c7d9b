"""What a campaign asks for by name has to be tested, or the run is unknown. Each key says whether it asks."""

import subprocess
import sys

import pytest
from brownout import Run, load_rig, read_campaign, run
from brownout.checkers import asked_for, run_checks
from brownout.config.campaign.file import list_campaign_tables
from brownout.config.campaign.shared_state import STATE_KEYS
from brownout.protocols.check_file import read_check_file
from brownout.subjects.own_firmware.checks import demands
from brownout.subjects.servers.verdict import CONSISTENCY_DEMAND
from brownout.verdicts import check_history
from cli_runner import run_brownout
from namespace_bench import TIMEOUT_S, NamespaceBench
from server_runs import format_small_campaign
from sim_runner import run_on_sim

DEMANDS = (*asked_for.DEMANDS, *demands.DEMANDS, CONSISTENCY_DEMAND)
# A new table or key belongs into a Demand if a run could pass without testing it. Otherwise it belongs here.
TABLES_OF_SETTINGS = "campaign timing bounds sites operation load network sim leading"
SETTINGS = {
    "checks": "progress_within_s converge_within_s operations_at_least unjudged_faults_percent lost_boards_at_most"
    " ranges reroute_within_s progress_needs unexplained_at_most allow_idle_faults allow_degradation search",
    "workload": "clients operations_per_s keys mix rumours_per_s deletes operation_timeout_s odd long_values full_s ebb"
    " spare_clients quiet_s is_brief until_served around_faults_per_s onset_per_s quiet_heals further_round",
    "program": "run folder speaks latency_ms topology operations store_bytes only_leader_answers declare",
    "server": "start client starts_within_s folder refusal session setup leader",
    "under_test": "works every_s back_within_s attempts_per_s saving starts restarts program files certificate key"
    " values requests micropython heap_kib own_networks calls_every_s"
    " writes_within_s search_s library board backoff_s stop_after_misses notice_within_s by_kind labs only"
    " not_applicable needs boards web_answer suggested_topics secrets optional_subscriptions"
    " on_time fresh_files skip_virtual",
    "under_test.state": "line topic payload expression boards tolerance counts_per_s majority",
}


def test_each_key_is_a_demand_or_a_setting():
    asking = {key for demand in DEMANDS for key in demand.keys}
    tables = list_campaign_tables() | {"under_test.state": STATE_KEYS}
    keys = {f"{name}.{key}" if name in SETTINGS else name for name, table in tables.items() for key in table}
    settings = {f"{name}.{key}" for name, text in SETTINGS.items() for key in text.split()}
    assert keys - settings - {*TABLES_OF_SETTINGS.split()} == asking


def test_each_demand_has_a_case():
    others = ("`consistency`", "`model`", "`eventually`", "the script's order")
    assert {demand.what for demand in DEMANDS} == {*PROTOCOL_CASES, *PROGRAM_CASES, *FIRMWARE_CASES, *others}


RIGS = ["sim", pytest.param("virtual", marks=[pytest.mark.long, pytest.mark.system])]
HEAD = '[campaign]\nname = "c"\nduration_s = {}\nboards = {}\n'
PASSING_CHECK = "from brownout import Findings\ndef check(run):\n    return Findings('mine').check('fine')\n"


def assert_only_untested(folder, text, rig, what):
    """Everything else passes, so that without this demand the run would be valid."""
    (folder / "c.toml").write_text(text)
    campaign = read_campaign(folder / "c.toml")
    if rig == "sim" and campaign.under_test is None:
        document = check_history(run_on_sim(campaign).history)
    else:
        document = run(campaign, load_rig(rig), 1, folder / "runs").document
    doubts = [check for check in document["checks"] if check["verdict"] != "valid"]
    assert document["verdict"] == "unknown", doubts
    (doubt,) = doubts if rig == "sim" else [one for one in doubts if what in one["detail"]]  # the host may be slow too
    assert doubt["detail"].startswith(f"{what} went untested") and doubt["remedy"]


PROTOCOL = """
ABOUT = {"same": True}
class Still:
    kinds = operations = ()
    def __init__(self, node, stored): self.ticks = 0
    def on_tick(self): self.ticks += 1
    def digest(self): return bytes(8)
    def observe(self): return {"n": 1, "is_warm": self.ticks > 10}
PROTOCOL = Still
"""
PROTOCOL_CASES = {
    "the campaign's faults": (PROTOCOL, PASSING_CHECK + "def until(boards): return True"),
    "`always`": (PROTOCOL.replace("observe", "observ"), PASSING_CHECK + "def always(boards): ..."),
    "check(run)": (PROTOCOL, PASSING_CHECK.replace(".check(", ".not_tested(")),
}


@pytest.mark.parametrize("rig", RIGS)
@pytest.mark.parametrize("what", PROTOCOL_CASES)
def test_untested_demand_of_a_protocol(tmp_path, what, rig):
    for name, text in zip(("still.py", "mine.py"), PROTOCOL_CASES[what], strict=True):
        (tmp_path / name).write_text(text)
    text = HEAD.format(1, 2) + 'protocols = ["still.py"]\n[checks]\nfile = "mine.py"\n'
    text += '[[fault]]\nkind = "cut"\nselect = "one"\nat_s = 0.5\nfor_s = 0.2\n'
    if rig == "sim" or what != "the campaign's faults":
        assert_only_untested(tmp_path, text, rig, what)
    else:  # on boards, `until` waits for the faults
        (tmp_path / "c.toml").write_text(text)
        assert run(read_campaign(tmp_path / "c.toml"), load_rig(rig), 1, tmp_path).document["judged"]["of_faults"] == 1


MUTE_SERVICE = """
OPERATIONS = ((200, "draw", {"means": "next"}),)
class Mute:
    kinds, operations = (), (200,)
    def __init__(self, node, stored): pass
    def on_tick(self): pass
    def on_command(self, client, request, operation, key, value, expected): pass
PROTOCOL = Mute
"""


def list_failed_checks(folder, text, rig):
    (folder / "c.toml").write_text(text)
    document = run(read_campaign(folder / "c.toml"), load_rig(rig), 1, folder / "runs").document
    return {check["name"] for check in document["checks"] if check["verdict"] != "valid"}


@pytest.mark.parametrize("rig", RIGS)
def test_model_without_clients_is_tested_by_the_examination(tmp_path, rig):
    (tmp_path / "mute.py").write_text(MUTE_SERVICE)
    text = HEAD.format(1, 2) + 'protocols = ["mute.py"]\n[checks]\nprogress_within_s = 1\n'
    assert "examination" in list_failed_checks(tmp_path, text + '[workload]\nclients = 0\nmodel = "unique"\n', rig)


@pytest.mark.parametrize("rig", RIGS)
def test_eventually_without_observations_and_a_wait_in_vain(tmp_path, rig):
    (tmp_path / "mine.py").write_text(PASSING_CHECK + "def eventually(boards): return True")
    text = HEAD.format(1, 2) + 'voters = 2\nprotocols = ["vote"]\n[checks]\nfile = "mine.py"\nconverge_within_s = 2\n'
    text += '[workload]\nclients = 0\n[[wait]]\nat_s = 0.2\nmessage = "proposal"\ncount = 99\nwithin_s = 0.5\n'
    assert list_failed_checks(tmp_path, text, rig) >= {"eventually", "order"}


@pytest.mark.rest
def test_explore_objects_to_an_early_until(tmp_path):
    (tmp_path / "still.py").write_text(PROTOCOL)
    (tmp_path / "mine.py").write_text(PASSING_CHECK + "def until(boards): return True")
    text = HEAD.format(3, 2) + 'protocols = ["still.py"]\n[checks]\nfile = "mine.py"\n'
    (tmp_path / "c.toml").write_text(text + '[[fault]]\nkind = "reset"\nat_s = 1\n')
    result = run_brownout("explore", "c.toml", "--seeds", "1-5", "--jobs", "1", folder=tmp_path, code=3)
    assert "`until` ended the campaign" in result.stdout


@pytest.mark.parametrize("rule", ["always", "eventually"])
@pytest.mark.parametrize(
    ("source", "verdict"),
    [
        ("@print\ndef RULE(boards): assert is_empty(boards)", "unknown"),
        ("RULE = [is_empty]", "unknown"),
        ("class RULE:\n def __call__(self, boards): assert is_empty(boards)", "unknown"),
        ("def RULE(boards):\n if is_empty(boards): return True", "unknown"),
        ("def RULE(boards): is_empty(boards)", "unknown"),
        ("def RULE(boards): len(boards) == 0", "unknown"),
        ("def RULE(boards): assert (one['n'] == 0 for one in boards.values())", "unknown"),
        ("def RULE(boards): raise SystemExit", "unknown"),
        ("def RULE(boards, most=0): return len(boards) <= most", "invalid"),
        ("def need(x): assert x\ndef RULE(boards):\n if is_empty(boards): return True\n need(boards)", "valid"),
        ("sizes = []\ndef RULE(boards): sizes.append(len(boards))", "valid"),
    ],
)
def test_rule_that_cannot_fail_by_a_slip_has_not_held(tmp_path, rule, source, verdict):
    (tmp_path / "still.py").write_text(PROTOCOL)
    (tmp_path / "mine.py").write_text(f"{PASSING_CHECK}def is_empty(x): return not x\n{source.replace('RULE', rule)}")
    text = HEAD.format(1, 2) + 'protocols = ["still.py"]\n[checks]\nfile = "mine.py"\nconverge_within_s = 0.5\n'
    (tmp_path / "c.toml").write_text(text)
    assert check_history(run_on_sim(tmp_path / "c.toml").history)["verdict"] == verdict


def test_rules_under_other_names_are_pointed_out():
    source = "def used(boards): ...\ndef always(boards): used(boards)\ndef safe(boards): ...\n"
    contents = read_check_file("mine.py", f"{source}class Rules:\n def eventually(self, boards): ...")
    assert contents.misspelt_rules == (("safe", "always"), ("Rules.eventually", "eventually"))


def test_rule_that_is_defined_twice_is_pointed_out():
    source = "def always(boards): assert not boards\ndef always(boards): assert boards\n"
    assert read_check_file("mine.py", source).replaced_rules == (("always", 1),)


@pytest.mark.rest
def test_churn_that_draws_no_fault_is_untested_but_still_measured(tmp_path):
    text = HEAD.format(2, 3) + "[churn]\nup_s = 9000\ndown_s = 1\n"
    assert_only_untested(tmp_path, text, "sim", "the campaign's faults")
    run_brownout("sweep", "c.toml", "--seeds", "1-2", "--jobs", "1", folder=tmp_path, code=0)


IDLE_PROGRAM = """import sys
for line in sys.stdin:
    print('{"digest": "00"}\\n"done"', flush=True)
"""
PROGRAM_CASES = {
    "`availability`": "[workload]\nclients = 0\navailability = 0.5\n",
    "`same`": "same = true\n[workload]\nclients = 0\n",
}


@pytest.mark.parametrize("rig", RIGS)
@pytest.mark.parametrize("what", PROGRAM_CASES)
def test_untested_demand_of_a_program(tmp_path, what, rig):
    (tmp_path / "idle.py").write_text(IDLE_PROGRAM)
    (tmp_path / "mine.py").write_text(PASSING_CHECK)
    text = HEAD.format(1, 1) + '[checks]\nfile = "mine.py"\n[program]\nrun = ["python3", "idle.py"]\n'
    assert_only_untested(tmp_path, text + PROGRAM_CASES[what], rig, what)


@pytest.mark.parametrize(
    ("name", "key", "rule"), [("log", 'model = "log"', ""), ("eventually", "", "def eventually(boards): return True")]
)
def test_program_that_shows_nothing_passes_no_model_and_no_rule(tmp_path, name, key, rule):
    (tmp_path / "idle.py").write_text(IDLE_PROGRAM)
    (tmp_path / "mine.py").write_text(PASSING_CHECK + rule)
    text = HEAD.format(1, 1) + '[checks]\nfile = "mine.py"\n[program]\nrun = ["python3", "idle.py"]\n'
    (tmp_path / "c.toml").write_text(f"{text}[workload]\nclients = 0\n{key}")
    history = run_on_sim(tmp_path / "c.toml").history
    checks = asked_for.require_what_was_asked_for(Run(history), run_checks(history))
    assert next(check.verdict for check in checks if check.name == name) == "unknown"


FIRMWARE = """import machine, time
is_first = machine.unique_id()[-1] == 1
if is_first:
    print("loaded n 1\\nsaved n 1")
while True:
    print("alive\\nlevel 0\\n" + ("leading" if is_first else "following"))
    time.sleep(0.3)
"""
COUNTER = """import espnow, network, time
network.WLAN(network.STA_IF).active(True)
everybody, radio = bytes([255] * 6), espnow.ESPNow()
radio.active(True)
radio.add_peer(everybody)
for count in range(999):
    print("alive\\nlevel", min(count // 3, 8))
    radio.send(everybody, "hello")
    time.sleep(0.3)
"""
STATE = "state = { line = '^level (?P<value>.+)' }"
FIRMWARE_CASES = {
    "`state`": STATE + "\ninputs = [{ each_fault = true, pin = 0 }]",
    "`lasts`": STATE.replace(" }", ", lasts = true }"),
    "`leads`": "leads.line = '^leading'\nfollows.line = '^following'",
    "the stored values": "promised = '^saved (?P<key>.) (?P<value>.)'\nfound = '^loaded (?P<key>.) (?P<value>.)'",
    "`reason`": "reason = '^cause (?P<reason>.+)'",
    "`alone`": "alone.line = '^level'",
    "`ask`": "ask = { every_s = 1, text = 'ping {count}' }",
    "`staggered`": "staggered = true",
}


@pytest.mark.repeats(keep=5)
@pytest.mark.rest
@pytest.mark.parametrize("rig", RIGS)
@pytest.mark.parametrize("what", FIRMWARE_CASES)
def test_untested_demand_of_own_firmware(tmp_path, what, rig):
    source, fault = FIRMWARE, 'kind = "cut"\nselect = ["b2"]\nat_s = 1\nfor_s = 1'
    if what == "`lasts`":  # the state changes in a partition, but no board restarts
        source = COUNTER
        fault = 'kind = "split"\ngroups = [["b1"], ["b2"]]\nat_s = 0.5\nfor_s = 2'
    (tmp_path / "lamp").mkdir()
    (tmp_path / "lamp" / "main.py").write_text(source)
    text = HEAD.format(3, 2) + f'[[fault]]\n{fault}\n[under_test]\nprogram = "lamp"\nboard = "esp32"\nevery_s = 1\n'
    assert_only_untested(tmp_path, f"{text}works.line = '^alive'\n{FIRMWARE_CASES[what]}\n", rig, what)


def test_default_that_is_loaded_again_tests_no_stored_value(tmp_path):
    (tmp_path / "late.py").write_text(
        "import time\nprint('loaded n 0')\nfor n in range(999):\n"
        "    print('alive' if n < 8 else 'alive\\nsaved n %d' % n)\n    time.sleep(0.5)\n"
    )
    text = HEAD.format(9, 1) + '[[fault]]\nkind = "blackout"\nat_s = 1\nfor_s = 1\n[under_test]\nprogram = "late.py"\n'
    text += f"every_s = 1\nworks.line = '^alive'\n{FIRMWARE_CASES['the stored values']}\n"
    assert_only_untested(tmp_path, text, "sim", "the stored values")


@pytest.mark.long
@pytest.mark.system
@pytest.mark.parametrize("rig", ["virtual"])
def test_untested_consistency_of_a_server(tmp_path, rig):
    text = format_small_campaign(tmp_path, workload='clients = 0\nconsistency = "eventual"', boards=1)
    (tmp_path / "mine.py").write_text(PASSING_CHECK)
    assert_only_untested(tmp_path, text + 'file = "mine.py"\n', rig, "`consistency`")


@pytest.mark.long
@pytest.mark.system
@pytest.mark.needs("sshd", "mosquitto")
class TestOnTheMockBench:
    def test_protocol(self, tmp_path):
        with NamespaceBench(tmp_path / "bench", {"east": ["b1", "b2"]}) as bench:
            run_brownout("flash", code=0, folder=bench.folder)
            for what in PROTOCOL_CASES:
                test_untested_demand_of_a_protocol(tmp_path, what, str(bench.rig.source))
            test_model_without_clients_is_tested_by_the_examination(tmp_path, str(bench.rig.source))
            test_eventually_without_observations_and_a_wait_in_vain(tmp_path, str(bench.rig.source))

    def test_server(self, tmp_path):
        with NamespaceBench(tmp_path / "bench", {"east": ["b1"]}, computers=["b1"]) as bench:
            test_untested_consistency_of_a_server(tmp_path, str(bench.rig.source))

    def test_own_firmware(self, tmp_path):
        """`lasts` needs boards that talk, so test_cluster_programs.py has its case."""
        cases = FIRMWARE_CASES | {"`state`": STATE}
        fault = 'kind = "cut"\nselect = ["b2"]\nat_s = 1\nfor_s = 1'
        head = HEAD.format(3, 2) + f"[[fault]]\n{fault}\n[under_test]\nevery_s = 5\nworks.line = '^alive'\n"
        with NamespaceBench(tmp_path / "bench", {"east": ["b1", "b2"]}) as bench:
            for board in bench.rig.boards:
                source = FIRMWARE.replace("machine.unique_id()[-1] == 1", str(board.name == "b1"))
                (tmp_path / "main.py").write_text(source)
                mpremote = [sys.executable, "-m", "mpremote", "connect", board.port, "resume"]
                subprocess.run([*mpremote, "cp", "main.py", ":"], cwd=tmp_path, check=True, timeout=TIMEOUT_S)
            for what in sorted(cases.keys() - {"`lasts`"}):
                assert_only_untested(tmp_path, head + cases[what], str(bench.rig.source), what)
