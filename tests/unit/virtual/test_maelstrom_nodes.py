"""Nodes of Maelstrom's protocol run as they are, lose their power for real, and are judged by what they answer."""

from __future__ import annotations

import gzip
import json
import sys
from pathlib import Path
from typing import Any

import pytest
from brownout import RigError, UsageError, load_rig, plan, read_campaign, run
from brownout.cli import main
from brownout.execution import edge_cases
from brownout.subjects.programs.maelstrom_testbed import MaelstromTestbed
from brownout.subjects.programs.scaffold import MaelstromTestSettings, maelstrom_campaign_text

pytestmark = [pytest.mark.rest, pytest.mark.system]

VIRTUAL_RIG = load_rig("virtual")
NODE_SCRIPT = Path(__file__).parents[2] / "support" / "maelstrom_node.py"
CUT_FAULT = '[[fault]]\nkind = "cut"\nselect = ["b1"]\nat_s = 0.5\nfor_s = 0.3\n'
WIPE_FAULT = CUT_FAULT.replace("cut", "wipe")
SPLIT_FAULT = '[[fault]]\nkind = "split"\ngroups = [["b1"], ["b2", "b3"]]\nat_s = 0.4\nfor_s = 0.5\n'


def write_campaign(folder: Path, model: str, faults: str = "", misbehaviour: str = "") -> Path:
    argv = [sys.executable, str(NODE_SCRIPT), *misbehaviour.split()]
    path = folder / "nodes.toml"
    path.write_text(f"""
[campaign]
name = "nodes"
duration_s = 1.2
voters = 3
[program]
run = {json.dumps(argv)}
speaks = "maelstrom"
[workload]
model = "{model}"
operations_per_s = 80
keys = 1
full_s = 1.2
operation_timeout_s = 1
{faults}
""")
    return path


def run_node_campaign_checks(folder: Path, *arguments: str) -> dict[str, Any]:
    result = run(read_campaign(write_campaign(folder, *arguments)), load_rig("virtual"), 1, folder / "runs")
    return {check["name"]: check for check in result.document["checks"]}


def test_correct_nodes_survive_cut_and_split(tmp_path: Path) -> None:
    checks = run_node_campaign_checks(tmp_path, "lin-kv", CUT_FAULT + SPLIT_FAULT)
    assert {name: check["verdict"] for name, check in checks.items()} == dict.fromkeys(checks, "valid")
    assert checks["faults"]["detail"].startswith("2 faults applied, proven and healed")
    assert checks["linearizability"]["metrics"]["operations"] > 30


@pytest.mark.parametrize("case", [edge_cases.FAN_OUT, edge_cases.REPLAY, edge_cases.OVERSIZED])
def test_edge_cases_do_not_repeat_a_write(tmp_path, monkeypatch, case):
    monkeypatch.setattr(edge_cases, "WEIGHTED_CASES", (case,))
    result = run(read_campaign(write_campaign(tmp_path, "lin-kv", "odd = 1.0")), VIRTUAL_RIG, 1, tmp_path / "runs")
    lines = gzip.decompress((result.folder / "transcript.gz").read_bytes()).decode().splitlines()
    requests = [json.loads(line.partition(" < ")[2]) for line in lines if ' < {"src": "c' in line]
    writes = [
        (entry["src"], entry["body"]["msg_id"]) for entry in requests if entry["body"]["type"] in ("write", "cas")
    ]
    assert len(writes) == len(set(writes)) > 2


@pytest.mark.long
def test_fault_selects_node_messages_by_body(tmp_path: Path) -> None:
    fault = '[[fault]]\nkind = "duplicate"\nbody = {{ type = "{}" }}\nat_s = 0.1\nfor_s = 1.0\n'
    faults_check = run_node_campaign_checks(tmp_path, "broadcast", fault.format("broadcast") + fault.format("gossip"))[
        "faults"
    ]
    assert faults_check["verdict"] == "unknown"
    assert ("f01" in faults_check["detail"], "f02" in faults_check["detail"]) == (False, True)


def test_mid_store_cut_falls_back_for_nodes(tmp_path: Path) -> None:
    result = run(
        read_campaign(write_campaign(tmp_path, "lin-kv", CUT_FAULT)), load_rig("virtual"), 2, tmp_path / "runs"
    )
    assert result.document["verdict"] == "valid"


@pytest.mark.long
def test_stale_cache_read_is_detected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_node_campaign_checks(tmp_path, "lin-kv", "", "caches")["linearizability"]["verdict"] == "invalid"
    (folder,) = (tmp_path / "runs").iterdir()
    assert main(["replay", str(folder)]) == 2 and "--lines" in capsys.readouterr().err
    assert main(["replay", str(folder), "--lines", "--json"]) == 0
    lines = json.loads(capsys.readouterr().out)
    assert next(line["input"]["body"]["node_id"] for line in lines if line["board"] == "b2") == "n1"
    assert any(line["effect"]["body"]["type"] == "read_ok" for line in lines if line["evidence"] and "effect" in line)


def test_exiting_node_is_reported_with_stderr(tmp_path: Path) -> None:
    crashes = run_node_campaign_checks(tmp_path, "lin-kv", "", "ends")["crashes"]
    assert crashes["verdict"] == "invalid"
    assert "the program ended with exit code 1; its last output: no more, thank you" in crashes["detail"]


class ShortTimeoutTestbed(MaelstromTestbed):
    boot_timeout_s = 1.0


def test_silent_node_times_out_on_init(tmp_path: Path) -> None:
    run_plan = plan(read_campaign(write_campaign(tmp_path, "echo", "", "waits")), VIRTUAL_RIG, 1)
    testbed = ShortTimeoutTestbed(run_plan.program, run_plan, VIRTUAL_RIG, tmp_path)
    with pytest.raises((UsageError, RigError), match="the program.* has not answered `init` within 1 s"):
        testbed.drive(lambda: None if testbed.__enter__() else None)


def test_protocol_violations_are_explained(tmp_path: Path) -> None:
    crashes = run_node_campaign_checks(tmp_path, "lin-kv", "", "babbles")["crashes"]
    assert crashes["verdict"] == "invalid"
    errors = [entry["error"] for entry in crashes["evidence"] if entry["board"] == "b1"]
    assert errors[0] == "the program wrote a line that is not a message with src, dest and body: ready"
    assert errors[1].startswith('the program answered `init` or `topology` with {"type": "init_ok"')
    assert errors[2] == "the program wrote a message for 'nobody', which is not a node, client or service"


def test_internal_faults_and_sim_rig_are_rejected(tmp_path: Path) -> None:
    trap = '[[fault]]\nkind = "trap"\nat_s = 0.5\n'
    with pytest.raises(UsageError, match=r"needs the faults trap.*it can do: (?!.*trap)"):
        plan(read_campaign(write_campaign(tmp_path, "lin-kv", trap)), load_rig("virtual"), 1)
    with pytest.raises(UsageError, match="runs with --rig virtual"):
        plan(read_campaign(write_campaign(tmp_path, "lin-kv")), load_rig("sim"), 1)


@pytest.mark.long
def test_shrink_rejects_maelstrom_runs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    result = run(
        read_campaign(write_campaign(tmp_path, "lin-kv", "", "caches")), load_rig("virtual"), 1, tmp_path / "runs"
    )
    assert main(["shrink", str(result.folder)]) == 2
    assert "Maelstrom nodes, which run only in real time" in capsys.readouterr().err


@pytest.mark.parametrize("faults", [(), ("partition",), ("kill",), ("partition", "kill")])
@pytest.mark.parametrize("duration_s", [1.0, 30.0, 3600.0])
def test_generated_campaign_can_be_planned(tmp_path: Path, faults: tuple[str, ...], duration_s: float) -> None:
    path = tmp_path / "node.toml"
    command = [sys.executable, str(NODE_SCRIPT)]
    path.write_text(
        maelstrom_campaign_text(
            "My node", command, "broadcast", tmp_path, MaelstromTestSettings(25, faults, duration_s)
        )
    )
    planned = plan(read_campaign(path), load_rig("virtual"), 1)
    kinds = {{"split": "partition", "cut": "kill"}[fault.kind] for fault in planned.faults}
    assert kinds <= set(faults)
    assert bool(kinds) == bool(faults)


def test_cli_runs_maelstrom_workload(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    command = ["test", "--bin", f"{sys.executable} {NODE_SCRIPT}", "--speaks", "maelstrom", "--out", str(tmp_path)]
    assert main([*command, "--workload", "unique-ids", "--faults", "none", "--time-limit", "1s"]) == 0
    assert "VALID (campaign maelstrom_node, seed 1)" in capsys.readouterr().out
    assert main([*command, "--workload", "log"]) == 2
    assert "--workload: 'log' is not a supported Maelstrom workload" in capsys.readouterr().err
    assert main(["test", "--bin", "sh", "--faults", "kill"]) == 2


def run_brownout_test_command(
    folder: Path, capsys: pytest.CaptureFixture[str], options: str, misbehaviour: str = ""
) -> dict[str, Any]:
    """The verdict.json of `brownout test` with these options, in Maelstrom's words."""
    command = [
        "test",
        "--bin",
        f"{sys.executable} {NODE_SCRIPT} {misbehaviour}",
        "--speaks",
        "maelstrom",
        "--out",
        str(folder),
    ]
    main([*command, "--time-limit", "0.5", "--nemesis", "none", "--json", *options.split()])
    report: dict[str, Any] = json.loads(capsys.readouterr().out)
    return report


def test_only_centralized_kafka_log_is_valid(tmp_path: Path) -> None:
    result = run(read_campaign(write_campaign(tmp_path, "kafka")), VIRTUAL_RIG, 1, tmp_path / "runs")
    assert result.document["verdict"] == "valid"
    succeeded = {name for name, outcomes in result.document["coverage"]["operations"].items() if outcomes.get("ok")}
    assert succeeded == {"send", "poll", "commit_offsets", "list_committed_offsets"}
    assert run_node_campaign_checks(tmp_path, "kafka", "", "alone")["kafka-log"]["detail"].startswith(
        "inconsistent offsets"
    )


@pytest.mark.parametrize(
    ("options", "misbehaviour", "invalid_checks"),
    [
        ("--consistency-models read-committed", "", set()),
        ("--consistency-models read-uncommitted", "refuses", {"availability"}),
        ("", "", {"rw-register"}),
    ],
)
@pytest.mark.repeats(keep=1)
def test_local_transactions_are_available_but_not_serializable(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], options: str, misbehaviour: str, invalid_checks: set[str]
) -> None:
    options += " -w txn-rw-register --node-count 2 --concurrency 2n --rate 100 --availability total"
    checks = run_brownout_test_command(tmp_path, capsys, options, misbehaviour)["checks"]
    assert {check["name"] for check in checks if check["verdict"] == "invalid"} == invalid_checks


@pytest.mark.long
def test_broadcast_among_25_nodes_reports_metrics(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    report = run_brownout_test_command(
        tmp_path, capsys, "-w broadcast --node-count 25 --topology tree4 --latency 100 --rate 60"
    )
    assert report["verdict"] == "valid"
    metrics = report["metrics"]["nodes"]
    assert metrics["messages"] == 24 * sum(report["coverage"]["operations"]["add"].values())
    assert metrics["stable_latency_ms"]["p50"] > 100  # some reads come to nodes that are several hops away


@pytest.mark.parametrize(
    "options",
    [
        "--topology ring",
        "--consistency serializable",
        "--consistency fast -w txn-rw-register",
        "--concurrency 7n",
        "--concurrency many",
        "--availability 2",
        "--rate 5 --speaks lines",
    ],
)
def test_invalid_option_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str], options: str) -> None:
    assert main(["test", "--bin", "sh", "--speaks", "maelstrom", "--out", str(tmp_path), *options.split()]) == 2
    assert f"{options.split()[0]}: " in capsys.readouterr().err


def test_error_suggests_speaks_maelstrom_option(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    command = ["test", "--bin", f"{sys.executable} {NODE_SCRIPT} forgets", "--workload", "echo", "--out", str(tmp_path)]
    assert main([*command, "--seeds", "1-1", "--jobs", "1"]) == 2
    assert "if it is a Maelstrom node, add --speaks maelstrom" in capsys.readouterr().err


def test_node_disk_survives_power_cut(tmp_path: Path) -> None:
    assert run_node_campaign_checks(tmp_path, "unique-ids", CUT_FAULT)["unique"]["verdict"] == "valid"
    (tmp_path / "other").mkdir()
    assert (
        run_node_campaign_checks(tmp_path / "other", "unique-ids", CUT_FAULT, "forgets")["unique"]["verdict"]
        == "invalid"
    )


def test_wipe_erases_node_disk(tmp_path: Path) -> None:
    checks = run_node_campaign_checks(tmp_path, "unique-ids", WIPE_FAULT)
    assert checks["faults"]["detail"].startswith("1 fault applied, proven and healed")
    assert checks["unique"]["verdict"] == "invalid"
