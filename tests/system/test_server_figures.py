"""The downtime and the catch-up of servers, against the clients' history and against etcd's own log."""

from __future__ import annotations

import json
import re
from datetime import datetime

import pytest
from brownout.cli.benchmarks import etcd
from brownout.cli.benchmarks.workbench import Workbench
from brownout.contracts import quiet
from brownout.history.folder import load_history
from brownout.history.runs import list_run_folders
from brownout.measuring.metrics.fault_summary import list_own_faults
from brownout.subjects.servers.scaffold import create_starter_server
from counted_downtime import assert_downtimes_are_counted
from server_runs import format_small_campaign, read_verdict, run_campaign

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.needs("nft", "ip", "unshare", "nsenter")]

LEADER_CAMPAIGN = """
fault = [
    { kind = "isolate", select = "leader", at_s = 1, for_s = 4 },
    { kind = "cut", select = "leader", at_s = 8, for_s = 4 },
    { kind = "pause", select = "leader", at_s = 16, for_s = 4 },
]
[campaign]
name = "etcd"
duration_s = 21
[server]
start = "./start-etcd.sh --logger zap"
client = "etcd_client.py"
leader = "is_leader"
"""
NEW_LEADER = r"elected leader|changed leader"
# etcd logs this once it has applied its own new entry, and so all that came before it in the log.
HAS_APPLIED_ALL = r"published local member"


def read_etcd_log(folder, board, manifest):
    """(when, message) for each line, on the clock of the run."""
    began_s = datetime.fromisoformat(manifest["began_at"]).timestamp()
    lines = (folder / "serial" / f"{board}.log").read_text().splitlines()
    entries = [json.loads(line) for line in lines if line.startswith('{"level"') and line.endswith("}")]
    return [
        (manifest["began_ns"] + (datetime.fromisoformat(entry["ts"]).timestamp() - began_s) * 1e9, entry["msg"])
        for entry in entries
    ]


def measure_until_ms(log, from_ns, pattern):
    return min((at_ns - from_ns) / 1e6 for at_ns, message in log if at_ns > from_ns and re.search(pattern, message))


@pytest.mark.needs("etcd")
@pytest.mark.parametrize("seed", range(1, 11))
def test_etcd_is_valid_under_faults_at_its_leader_and_its_log_confirms_the_figures(tmp_path, seed):
    create_starter_server(home := tmp_path / "etcd")
    result = run_campaign(home, LEADER_CAMPAIGN, seed=seed)
    assert result.returncode == 0, result.stdout + result.stderr
    folder, document, _checks = read_verdict(home)
    history = load_history(folder)
    assert_downtimes_are_counted(history)
    logs = {board: read_etcd_log(folder, board, history.manifest) for board in ("b1", "b2", "b3")}
    for row in list_own_faults(document["metrics"]["faults"]):
        records = {str(record.stage): record for record in history.faults if record.id == row["fault"]}
        (leader,), applied_ns = records["applied"].boards, records["applied"].at_ns
        others_log = [entry for board, log in logs.items() if board != leader for entry in log]
        # The others elect a new leader while the fault lasts, which also shows that it has hit the old one.
        election_ms = measure_until_ms(others_log, applied_ns, NEW_LEADER)
        assert election_ms < row["lasted_ms"]
        healed_ns = min(change["earliest_ns"] for change in records["healed"].evidence["changes"])
        back_ms = measure_until_ms(logs[leader], healed_ns, HAS_APPLIED_ALL if row["kind"] == "cut" else NEW_LEADER)
        back_ms -= (records["healed"].at_ns - healed_ns) / 1e6
        # Clients learn of a recovery only by their next request, which a busy machine delays.
        downtime_ms = row["during"]["outage"]["log"]["ms"]
        for figure_ms, logged_ms in ((downtime_ms, election_ms), (row["catch_up"]["store"]["ms"], back_ms)):
            assert -1000 <= figure_ms - logged_ms <= 1500 + row["dated_within_ms"]["fault"], row


@pytest.mark.needs("etcd")
def test_benchmark_has_every_figure_of_both_sides_and_spares_the_leader_of_etcd():
    with Workbench(quiet) as workbench:
        rows = etcd.measure(workbench, seeds=[1])
        (folder,) = list_run_folders(workbench.folder / "etcd" / "default etcd")
        history = load_history(folder)
        logs = {board: (folder / "serial" / f"{board}.log").read_text() for board in history.manifest["addresses"]}
    assert [row.name for row in rows if row.value is None] == []

    # By etcd's own log, the first leader was cut, and the follower was not the one who took over.
    leader_by_term = {
        int(term): board for board, log in logs.items() for term in re.findall(r"became leader at term (\d+)", log)
    }
    first_leader, second_leader, *_ = (leader_by_term[term] for term in sorted(leader_by_term))
    hit = {record.kind: record.boards for record in history.faults if str(record.stage) == "applied"}
    assert hit["cut"] == (first_leader,) and hit["cycle"] != (second_leader,)


@pytest.mark.parametrize(("wake_s", "exit_code"), [(3, 0), (500, 1)])
def test_downtime_lasts_until_the_server_is_back(tmp_path, wake_s, exit_code):
    blackout = '{ kind = "blackout", at_s = 1, for_s = 0.2 }'
    text = format_small_campaign(tmp_path, f"wake={wake_s}", faults=[blackout], duration_s=2, boards=1, limit_s=6)
    result = run_campaign(tmp_path, text)
    assert result.returncode == exit_code, result.stdout + result.stderr
    ((figure, at_least_ms, _at_most_ms),) = assert_downtimes_are_counted(load_history(read_verdict(tmp_path)[0]))
    assert min(at_least_ms, figure["ms"]) > 3000 and figure["more_than"] == bool(exit_code)
    downtime_cell = re.search(r"(?m)^fault .*downtime\nf01 blackout.*  (.+)", result.stdout)[1]
    assert downtime_cell.startswith(">") == bool(exit_code), result.stdout
