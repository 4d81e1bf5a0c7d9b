"""No setting is dropped, and no file replaced, without a word. A file that would take for ever is refused at once."""

import csv
import json
import zipfile

import pytest
from bench_files import MINIMAL_BENCH_RIG
from brownout import load_rig, plan
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.sweep import SweepSpec
from brownout.config.rig.file import Rig, read_rig
from brownout.errors import UsageError
from brownout.execution.recording.firmware import is_imported, source_files, source_hash
from brownout.search.swarm import draw_swarm_run
from brownout.search.sweep.grid import plan_study
from brownout.search.sweep.runs import StudyRun, record_run
from brownout.util import resources
from brownout.util.outputs import write_output
from cli_runner import run_brownout, run_in_process
from sim_runner import SIM_RIG, parse_campaign_text

HEAD = '[campaign]\nname = "c"\nduration_s = 86400\n'
BYZANTINE = 'protocols = ["adversary", "byzantine"]\n'
IDLE_SETTINGS = {
    "workload.keys": 'protocols = ["gossip"]\n[workload]\nkeys = 9',
    "bits": 'protocols = ["work"]\n[protocol.work]\nbits = 24',
    "from_check": 'protocols = ["vote", "recovery"]\n[protocol.recovery]\nfrom_check = 5',
    "pool": f"{BYZANTINE}[bounds]\npool = 8",
    "fetch_bytes": f"{BYZANTINE}[bounds]\nfetch_bytes = 100",
    "random_order": 'protocols = ["mirror"]\n[timing]\nrandom_order = 1',
    "fault[0].to": f'{BYZANTINE}[[fault]]\nkind = "lie"\nat_s = 1\nfor_s = 1\nto = ["b1"]',
    "rumours_per_s": 'protocols = ["vote"]\n[workload]\nrumours_per_s = 4',
    "gossip_fanout": '[program]\nrun = ["sh"]\n[timing]\ngossip_fanout = 4',
    "fault[0].kib": '[[fault]]\nkind = "pressure"\nat_s = 1\nfor_s = 1\nkib = 0',
}


@pytest.mark.parametrize("key", IDLE_SETTINGS)
def test_idle_setting_draws_one_warning(key):
    campaign = parse_campaign_text(HEAD + IDLE_SETTINGS[key])
    (warning,) = (*list_ineffective_settings(campaign, rig=SIM_RIG), *fit_campaign_to_rig(campaign, SIM_RIG)[1])
    assert key in warning


@pytest.mark.parametrize(("options", "idle"), [("--bench --erase", "--erase"), ("--liar b1", "--liar")])
def test_idle_option_draws_a_warning(options, idle, tmp_path):
    result = run_in_process("lab", "up", "--boards", "0", "--directory", str(tmp_path), *options.split())
    assert result.returncode == 2
    assert [line.split()[1] for line in result.stderr.splitlines() if line.startswith("warning")] == [idle]


@pytest.mark.parametrize(
    "text",
    ["a." * 10**6 + "a = 1", "[" + '"a".' * 10**6 + "a]", "a = " + ("{" + "a." * 99 + "a = ") * 30 + "1" + "}" * 30],
    ids=["key", "table", "inline"],
)
def test_deep_file_is_refused(text):
    with pytest.raises(UsageError, match="nested too deeply"):
        parse_campaign_text(HEAD + text)


@pytest.mark.rest
def test_endless_nemesis_is_refused():
    campaign = parse_campaign_text(HEAD + '[nemesis]\nkinds = ["cut"]\nevery_s = [0.1, 0.1]\nfor_s = [1, 1]')
    with pytest.raises(UsageError, match="about 864000 faults"):
        plan(campaign, SIM_RIG, 1)


def test_each_earlier_text_is_kept_once(tmp_path, capsys):
    for text in ("mine", "first", "first", "mine", "second"):
        write_output(tmp_path / "c.toml", text)
    files = {path.name: path.read_text() for path in tmp_path.iterdir()}
    assert files == {"c.toml": "second", "c.toml.before": "mine", "c.toml.before2": "first"}
    assert "c.toml.before2" in capsys.readouterr().err


@pytest.mark.parametrize("addition", [b"", b"# mine\n"])
def test_run_with_another_port_is_other_firmware(addition, tmp_path):
    files = source_files(resources.firmware_package_directory())
    files["ports/unix.py"] += addition
    (tmp_path / "flight").mkdir()
    (tmp_path / "flight" / "boards.json").write_text(json.dumps({"source": source_hash(files)}))
    with zipfile.ZipFile(tmp_path / "flight" / "firmware.zip", "w") as archive:
        for name, data in files.items():
            archive.writestr(f"brownout_node/{name}", data)
    assert is_imported(tmp_path) == (not addition)


def test_default_ports_of_a_broker_differ(tmp_path):
    (tmp_path / "rig.toml").write_text(MINIMAL_BENCH_RIG)
    rig = read_rig(tmp_path / "rig.toml")
    assert (rig.broker.port, rig.place.links.plain_port) == (1883, 1884)


@pytest.mark.parametrize(("method", "missing_keys"), [("nftables", []), ("hostapd", ["access_point"]), ("proxy", [])])
def test_proxy_does_not_replace_a_method_in_silence(method, missing_keys, tmp_path):
    (tmp_path / "rig.toml").write_text(MINIMAL_BENCH_RIG.replace("[links]", f'[links]\nisolate = "{method}"'))
    campaign = parse_campaign_text(HEAD + '[[fault]]\nkind = "isolate"\nat_s = 1\nfor_s = 1')
    assert list_ineffective_settings(campaign, rig=read_rig(tmp_path / "rig.toml")) == [
        f'the proxy replaces links.isolate = "{method}" for b7 (no `{key}`)' for key in missing_keys
    ]


def test_spare_clients_that_are_left_out_are_named():
    campaign = parse_campaign_text(HEAD + "[workload]\nspare_clients = 128")
    assert any("spare_clients = 128" in note for note in fit_campaign_to_rig(campaign, load_rig("chip"))[1])


def test_hasty_options_give_way_to_the_campaigns():
    def draw_timeouts_ms(text):
        campaign = parse_campaign_text(HEAD + BYZANTINE + text)
        runs = (draw_swarm_run(campaign, seed).campaign for seed in range(40))
        return {run.options.get("byzantine", {}).get("view_timeout_ms") for run in runs}

    assert 80 in draw_timeouts_ms("")
    assert draw_timeouts_ms("[protocol.byzantine]\nview_timeout_ms = 333") == {333}


def test_protocol_that_loses_its_digest_or_takes_a_message_draws_warnings(tmp_path):
    name = "n" * 33
    (tmp_path / f"{name}.py").write_text(
        'from . import schema\nABOUT = {"same": True}\n'
        "class Taker:\n    kinds = (schema.PROPOSAL,)\n    operations = ()\n"
        + "".join(
            f"    def {method}(self, *_): pass\n" for method in ("__init__", "on_message", "on_command", "on_tick")
        )
        + "    def digest(self): return bytes(8)\nPROTOCOL = Taker\n"
    )
    (tmp_path / "c.toml").write_text(f'{HEAD}protocols = ["vote", "{name}.py"]')
    warnings = run_brownout("campaign", "show", "c.toml", folder=tmp_path).stderr
    assert "at most 32 characters" in warnings and "takes the message proposal from vote" in warnings


@pytest.mark.rest
def test_run_records_its_slowdown_and_the_users_names(tmp_path, monkeypatch):
    monkeypatch.setattr(Rig, "pace", ("slow boards", 1.5))
    (tmp_path / "o.csv").write_text("board,start,end\nshed,0.2,0.4\n=attic,0.6,0.8\n")
    (tmp_path / "c.toml").write_text(HEAD.replace("86400", "2") + 'voters = 3\n[outages]\nfile = "o.csv"')
    (cell,) = plan_study(str(tmp_path / "c.toml"), SweepSpec({}, "", (), None), range(1, 2)).cells
    row = record_run(StudyRun(cell, 1), tmp_path)
    assert row.slowdown == 1.5
    faults = csv.DictReader((tmp_path / row.folder / "faults.csv").read_text().splitlines())
    assert {(fault["boards"], fault["names"]) for fault in faults} == {("b2", "shed"), ("b1", "'=attic")}


@pytest.mark.parametrize("value", ["[" * 5000 + "]" * 5000, "{" + "a." * 5000 + "a=1}"], ids=["list", "key"])
def test_deep_setting_is_refused(value, tmp_path):
    run_brownout("run", "demo", "--rig", "sim", "--set", f"workload.mix={value}", folder=tmp_path, code=2)


@pytest.mark.rest
def test_exports_keep_a_users_file_but_not_their_own(tmp_path):
    def list_idle_options(line):
        stderr = run_brownout(*line.split(), folder=tmp_path, code=0).stderr
        return [text.split()[1] for text in stderr.splitlines() if text.startswith("warning: --")]

    (tmp_path / "c.toml").write_text(HEAD.replace("86400", "1") + "voters = 3")
    assert list_idle_options("explore c.toml --seed 1 --seeds 1..5 --all") == ["--seeds", "--all"]
    assert list_idle_options("export --format csv --time-limit 1s") == ["--time-limit"]
    for command in "export --format csv", "bundle":
        (path := tmp_path / f"{command[0]}.csv").write_text("board,start,end\n")
        for _ in range(2):
            assert not list_idle_options(f"{command} --out {path.name}")
        assert [copy.read_text() for copy in tmp_path.glob(f"{path.name}.before*")] == ["board,start,end\n"]
