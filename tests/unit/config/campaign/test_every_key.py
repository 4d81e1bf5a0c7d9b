"""Each declared key of a campaign, when it is changed, gives another plan, run or verdict, or a warning.

A comparison names it, too.
"""

import json
import re
import shutil
import tomllib
from contextlib import suppress
from dataclasses import replace
from functools import cache

import pytest
from brownout import load_campaign, load_rig, plan, read_study
from brownout.config.campaign.fault_spec import FAULT_KEYS, keys_of_kind
from brownout.config.campaign.file import list_campaign_tables
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.network import LINK_KEYS
from brownout.config.campaign.recorded_tables import find_default, record_campaign
from brownout.config.campaign.settings import apply_settings
from brownout.config.campaign.sweep import SWEEP_KEYS
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.under_test import REQUEST_KEYS
from brownout.config.faults.kinds import DEVICE_KINDS, KINDS, WORLD_KINDS
from brownout.config.rig.health_checks import OVERRIDE_KEYS
from brownout.contracts import Support
from brownout.errors import UsageError
from brownout.measuring.comparing.run_setups import Setup, list_differences
from brownout.search.custom_protocols import option_ranges
from brownout.util import resources
from brownout.util.toml_keys import Key, integer_in
from brownout.util.toml_reader import REQUIRED, TomlTable
from cli_runner import run_in_process
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim

VIRTUAL_RIG = load_rig("virtual")
HEAD = '[campaign]\nname = "c"\nduration_s = 30\n'
SITES = '[sites]\nboards = { a = ["b1"], b = ["b2"], c = ["b3"] }\n'
PROGRAM = '[program]\nrun = ["sh"]\n'
STEP = '[[step]]\nboard = "b1"\n'
OWN_FIRMWARE_KINDS = (*DEVICE_KINDS, *WORLD_KINDS)
OUTAGE = '[under_test]\nworks = { line = "ok" }\ncertificate = "a.csv"\nkey = "a.csv"\n'
TABLES = list_campaign_tables() | {"under_test.ask": REQUEST_KEYS, "under_test.boards.b1": OVERRIDE_KEYS}
# What a campaign must have before it can have a table, or a key.
CONTEXTS = {
    "sites": SITES,
    "operation": '[[operation]]\nat_s = 1\noperation = "cas"\nkey = "k"',
    "load": '[[operation]]\nat_s = 1\noperation = "put"\nkey = "k"\n[[load]]\nat_s = 1\nfor_s = 1',
    "wait": '[[wait]]\nat_s = 1\nmessage = "prevote"',
    "wait.until": '[[wait]]\nat_s = 1\nuntil = "up"',
    "step": '[[step]]\nboard = "b1"\ngets = "prevote"\nsender = "b3"',
    "step.wait_ms": "[[step]]\nwait_ms = 1",
    **{
        f"step.{name}": STEP + 'request = "cas"\nkey = "k"'
        for name in ("request", "key", "value", "expected", "client")
    },
    **{f"step.{name}": STEP + 'power = "off in a write"' for name in ("power", "write", "byte")},
    **{f"step.{name}": STEP + "drift_ppm = 1" for name in ("drift_ppm", "ahead_ms")},
    "step.starts": STEP + "starts = true",
    "step.connects": STEP + "connects = true",
    "leading": "[[step]]\nwait_ms = 1",
    "step.late_ms": STEP + "late_ms = 1",
    "nemesis": '[nemesis]\nkinds = ["cut"]\nevery_s = [3, 4]\nfor_s = [3, 4]',
    "under_test": OUTAGE,
    "under_test.ask": OUTAGE + 'ask = { every_s = 1, text = "t", topic = "t" }',
    "under_test.values": OUTAGE + 'files = { a = "{put}" }',
    "under_test.follows": OUTAGE + 'leads = { line = "l" }',
    "under_test.boards.b1": OUTAGE + 'boards.b1.works.line = "b"',
    "program": PROGRAM,
    "program.latency_ms": PROGRAM + 'speaks = "maelstrom"',
    "program.topology": PROGRAM + 'speaks = "maelstrom"',
    "server": '[server]\nstart = "sh"\nclient = "client.py"',
    "server.folder": '[server]\nstart = "sh"\nclient = "client.py"\nfolder = "a"',
    "network": 'protocols = ["gossip"]\n[network]',
    "chance": "[chance]\nseed = 7",
    "churn": "[churn]\nup_s = 9\ndown_s = 1",
    "outages": '[outages]\nfile = "a.csv"',
    "outages.dates": '[outages]\nfile = "dates.csv"\nspeed = 1e6\ndates = "day first"',
    "campaign.names": '[outages]\nfile = "b.csv"',
    "workload.consistency": PROGRAM + '[workload]\nmodel = "counter"',
    "workload.model": PROGRAM,
}
FILES = {
    "a.csv": "board,start,end\nb1,1,2\n",
    "b.csv": "board,start,end\nx,3,4\n",
    "dates.csv": "board,start,end\nb1,01/02/2026 10:00,01/03/2026 10:00\n",
    "mine.py": "def check(run):\n    return None\nput = get = None\n",
    **dict.fromkeys(("client.py", "a/client.py", "b/client.py"), "put = get = None\n"),
}
# Tried in turn for a key whose declaration has no range or choices.
VALUES = (
    *(True, False, "a", "b", "b.csv", "mine.py", "..", "put", "counter", "strong", "ring", "192.0.2.1", "minority"),
    *("(?P<key>a)(?P<value>b)(?P<reason>c)", ["b2"], ["b3"], ["w", "x"], ["a", "b"], ["b", "c"], ["gossip"]),
    *(["proposal"], "proposal", "24:0a:c4:00:00:01", "b2", ["b1>b2"], [{"name": "b1>b2", "lost_for_ms": 5}]),
    *(["reset"], ["cat"], [["b1"], ["b2"]], [["b1"], ["b3"]], {"put": 1}, {"b1": 1}, {"k": [1, 2]}, {"line": "x"}),
    *({"a": ["b2"], "b": ["b1"]}, {"every_s": 1, "text": "t"}, {"b1": {"client_id": "x"}}, {"broker restart": "x"}),
    *({"line": "(?P<value>x)"}, {"b2": ["b1"]}, [{"at_s": 1, "text": "t"}], {"put": {"needs": "all"}}),
    *({"a": {"pin": 2}}, {"a": {"text": "{request}", "ok": {"line": "{request}"}}}),
    [{"between": ["b1", "b2"], **dict.fromkeys(LINK_KEYS.without("between"), 5)}],
)


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    folder = tmp_path_factory.mktemp("keys")
    for name, text in FILES.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    return str(folder / "c.toml")


def list_values(key):
    if key.type.limits is None:
        return key.type.choices or VALUES
    low, high = key.type.limits
    return [*(value for value in (2, 3, 50, 300, low, high) if low <= value <= high), [1, 2]]


def observe(campaign):
    """`description` and `expects` go into the results, and `explore_without`, `search` and `repeat` choose the runs."""
    run_plan = plan(campaign, VIRTUAL_RIG if not (campaign.chance or "sim" in campaign.document) else SIM_RIG, 1)
    return (
        run_plan.to_document(),
        campaign.description,
        campaign.expects,
        campaign.repeat,
        campaign.explore_without,
        campaign.checks.search,
        list_ineffective_settings(campaign),
    )


def without_places(campaign):
    return replace(campaign, faults=[replace(fault, place="") for fault in campaign.faults])


def require_comparison_names(path, campaigns):
    """The years of a jump are added to its `ms` when the campaign is read."""
    setups = [Setup(json.loads(json.dumps(record_campaign(campaign))), {}) for campaign in campaigns]
    for sides in (setups, setups[::-1]):
        assert {"fault.years": "fault.ms"}.get(path, path) in re.sub(r"\[0\]", "", str(list_differences(sides)))


def require_effect(document, path, key):
    before, refusals = observe(plain := apply_settings(document, {})), []
    for value in (value for value in list_values(key) if value not in (key.default, find_default(path))):
        try:
            after = observe(campaign := apply_settings(document, {path: value}))
        except UsageError as error:
            refusals.append(str(error))
            continue
        if after != before:
            written = parse_campaign_text(format_campaign(campaign), document.source)
            assert without_places(written) == without_places(campaign), path
            if after[:-1] != before[:-1]:  # more than a warning
                require_comparison_names(path, [plain, campaign])
            return
    pytest.fail(f"{path} changes nothing; refused: {refusals[:3]}")


@pytest.mark.repeats(keep=198)
@pytest.mark.rest
@pytest.mark.parametrize(
    "path",
    [f"{table}.{name}" for table in TABLES if table != "fault" for name in TABLES[table].without("most_boards")],
)
def test_key_changes_the_plan_and_is_written_back(path, source):
    table, _, name = path.rpartition(".")
    document = tomllib.loads(HEAD + CONTEXTS.get(path, CONTEXTS.get(table, f"[{table}]" * (table != "campaign"))))
    require_effect(TomlTable(document, source), path, TABLES[table].keys[name])


@pytest.mark.repeats(keep=44)
@pytest.mark.rest
@pytest.mark.parametrize("kind", KINDS)
def test_each_key_of_a_fault_changes_the_plan(kind, source):
    refused = ["when"] if kind in OWN_FIRMWARE_KINDS else []  # a device has no proposals to wait for
    keys = keys_of_kind(kind).without("kind", "instead", *refused).keys
    usual = {"at_s": 1, "for_s": 4, "from": ["b1"], "to": ["b4"], "between": ["a", "b"], "ppm": 500_000}
    usual |= dict.fromkeys(("site", "topic", "text"), "a")
    fault = {name: usual.get(name) or list_values(key)[0] for name, key in keys.items() if key.default is REQUIRED}
    fault |= {"ms": 50} if kind == "jump" else {}  # it needs one of two keys
    protocols = ["adversary", "byzantine"] if KINDS[kind].handler == "malice" else ["vote", "hand_over", "recovery"]
    for name, key in keys.items():
        context = f"protocols = {protocols}\n" + SITES * (KINDS[kind].handler == "sites")
        if kind in OWN_FIRMWARE_KINDS or (kind, name) in (
            ("isolate", "way"),
            ("jump", "years"),
            ("roaming", "channel"),
        ):
            context = OUTAGE
        split = {"groups": [["b1"], ["b4"]]} if name == "groups" else {"shape": "halves"}
        document = tomllib.loads(HEAD + (PROGRAM if name == "body" else context))
        document["fault"] = [{"kind": kind, **fault, **(split if kind == "split" else {})}]
        require_effect(TomlTable(document, source), f"fault.{name}", key)


@pytest.mark.parametrize("substitute", FAULT_KEYS.keys["instead"].type.choices)
def test_substitute_acts_only_where_the_fault_is_absent(substitute):
    campaign = parse_campaign_text(HEAD + f'[[fault]]\nkind = "cut"\nat_s = 1\nfor_s = 1\ninstead = "{substitute}"')
    assert parse_campaign_text(format_campaign(campaign)).faults[0].instead == substitute
    unswitched_rig = replace(SIM_RIG, support={**SIM_RIG.support, "cut": Support.ABSENT})
    for rig, kind in (SIM_RIG, "cut"), (unswitched_rig, substitute):
        faults = plan(fit_campaign_to_rig(campaign, rig)[0], rig, 1).faults
        assert [fault.kind for fault in faults] == [kind] * (kind != "nothing")


SWEEP_VALUES = {"seeds": "7", "metrics": ["residue"], "against": "boards", "rig": ["mine.toml"], "firmware": ["mine"]}


@pytest.mark.rest
def test_each_key_of_a_sweep_reaches_the_study(tmp_path):
    shutil.copy(resources.rigs_directory() / "sim.toml", tmp_path / "mine.toml")
    shutil.copytree(resources.firmware_package_directory().parent, tmp_path / "mine")
    lines = [f"{name} = {json.dumps(SWEEP_VALUES[name])}" for name in SWEEP_KEYS.without("formulas", "labels")]
    lines += ['formulas.residue = "deletes * boards"', 'labels.residue = "left out"']
    (tmp_path / "c.toml").write_text("\n".join([GOSSIP, "[sweep]", 'workload.deletes = ["10%"]', *lines]))
    summary = json.loads(
        run_in_process("sweep", "c.toml", "--jobs", "1", "--out", "s", "--json", folder=tmp_path).stdout
    )
    (row,) = read_study(tmp_path / "s")
    assert (row["seed"], row["rig"], row["firmware"], row["workload.deletes"]) == (7, "mine.toml", "mine", 0.1)
    assert (summary["main_metrics"][0], summary["against"]) == ("residue", "boards")
    assert (summary["cells"][0]["theory"]["residue"]["value"], summary["labels"]) == (0.4, {"residue": "left out"})


# A plan passes these tables on unread, so only a run shows that they take effect.
GOSSIP = """
campaign = { name = "c", duration_s = 1.5, voters = 4, protocols = ["gossip"] }
workload = { is_brief = true }
fault = [{ kind = "cut", at_s = 0.2, for_s = 0.9, select = ["b1"] }]
"""
UNREACHED_LIMITS = ("most_boards", "store_keys", "spare_clients")  # this short run stays below their lowest values
RUN_KEYS = {
    f"{table}.{name}": key
    for table in ("workload", "timing", "bounds", "sim")
    for name, key in TABLES[table].without(*UNREACHED_LIMITS).keys.items()
    if key.type.limits
}


@cache
def run_with(*settings):
    campaign = apply_settings(TomlTable(tomllib.loads(GOSSIP), "c.toml"), dict(settings))
    run = run_on_sim(campaign)
    warnings = [text for text in list_ineffective_settings(campaign, rig=SIM_RIG) if "has no effect" in text]
    return (run.trace_hash, [(check["name"], check["verdict"]) for check in run.checks]), warnings


@pytest.mark.repeats(keep=24)
@pytest.mark.rest
@pytest.mark.parametrize("path", RUN_KEYS)
def test_key_either_changes_the_run_or_draws_a_warning(path):
    for value in (1, *list_values(RUN_KEYS[path])):
        try:
            outcome, warnings = run_with((path, value))
        except UsageError:
            continue
        if warnings:
            assert path in warnings[0] and outcome == run_with()[0]
        if warnings or outcome != run_with()[0]:
            return
    pytest.fail(f"{path} is ignored in silence")


PROTOCOL_FOLDERS = sorted((resources.firmware_package_directory().parent / "protocols").glob("[a-z]*/"))
OPTIONS = {
    f"protocol.{folder.name}.{name}": (low, min(high, 2**31))  # the most that a campaign takes
    for folder in PROTOCOL_FOLDERS
    for name, _default, low, high in option_ranges(folder.name)
}
CAMPAIGNS_BY_PROTOCOL = {"adversary": "byzantine", "hand_over": "hand-over", "recovery": "disaster"}
# What makes a shipped campaign reach the code that uses an option.
OCCASIONS = {
    "protocol.byzantine.view_step_ms": {"protocol.byzantine.view_timeout_ms": 50, "network.delay_ms": 20},
    "protocol.hand_over.patience_ms": {"network.delay_ms": 30},
}


@cache
def load_document_for(path):
    protocol = path.split(".")[1]
    return load_campaign(CAMPAIGNS_BY_PROTOCOL.get(protocol, protocol)).document


@pytest.mark.rest
@pytest.mark.parametrize("path", OPTIONS)
def test_option_of_a_protocol_changes_the_plan_and_is_written_back(path):
    _table, protocol, name = path.split(".")
    (default,) = [default for option, default, *_limits in option_ranges(protocol) if option == name]
    require_effect(load_document_for(path), path, Key(integer_in(*OPTIONS[path]), "", default))


@pytest.mark.long
@pytest.mark.parametrize("path", OPTIONS)
def test_option_of_a_protocol_changes_the_run_or_draws_a_warning(path):
    def trace(settings):
        campaign = apply_settings(load_document_for(path), OCCASIONS.get(path, {}) | settings)
        return run_on_sim(campaign, checked=False).trace_hash, list_ineffective_settings(campaign)

    usual_trace = trace({})
    for value in OPTIONS[path]:
        with suppress(UsageError):
            if trace({path: value}) != usual_trace:
                return
    pytest.fail(f"{path} is ignored in silence")


def test_nemesis_is_limited_by_the_faults_that_it_really_draws():
    text = HEAD.replace("30", "86400") + '[nemesis]\nkinds = ["loss"]\nevery_s = [0.5, 0.5]\nfor_s = [1, 86400]'
    assert 0 < len(plan(parse_campaign_text(text), SIM_RIG, 1).faults) < 5000


def test_share_takes_a_percentage():
    assert parse_campaign_text(HEAD + '[workload]\ndeletes = "10%"').workload.deletes == 0.1
    with pytest.raises(UsageError, match="a share from 0 to 1"):
        parse_campaign_text(HEAD + '[workload]\ndeletes = "110%"')
