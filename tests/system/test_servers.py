"""Real servers on virtual boards and on mock Raspberry Pis."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from brownout.labs.lab import wait_until
from brownout.measuring.metrics.fault_summary import list_own_faults
from brownout.subjects.servers.scaffold import create_starter_server
from campaign_process import CampaignProcess
from cli_runner import run_brownout
from namespace_bench import NamespaceBench, bench_fixture
from server_runs import TIMEOUT_S, WITHOUT_ROOT, format_small_campaign, list_processes_in, read_verdict, run_campaign

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("etcd", "nft", "ip", "unshare", "nsenter")]
bench = bench_fixture({"east": ["b1", "b2", "b3"]}, computers=("b1", "b2", "b3"), sudo_password="secret")

REDIS_CAMPAIGN = Path(__file__).parents[1] / "support" / "redis_sentinel" / "redis.toml"
SPLIT = '{ kind = "split", groups = [["b1", "b2"], ["b3"]], at_s = 0.5, for_s = 3 }'
CUT = '{ kind = "cut", select = ["b1"], at_s = 4.5, for_s = 1 }'
PAUSE = '{ kind = "pause", select = ["b2"], at_s = 8, for_s = 1 }'
LASTING_FAULTS = (
    '{ kind = "split", groups = [["b1"], ["b2", "b3"]], at_s = 0, for_s = 500 }',
    '{ kind = "pause", select = ["b2"], at_s = 0, for_s = 500 }',
)


def format_campaign(duration_s, *faults, start="./start-etcd.sh", more=""):
    """The limits are so generous that a busy machine breaks none."""
    return (
        f'fault = [{", ".join(faults)}]\n[campaign]\nname = "etcd"\nduration_s = {duration_s}\n'
        f'[server]\nstart = "{start}"\nclient = "etcd_client.py"\n{more}\n'
        "[checks]\nprogress_within_s = 60\nconverge_within_s = 60\n"
    )


@pytest.fixture
def home(tmp_path):
    create_starter_server(tmp_path / "etcd")
    return tmp_path / "etcd"


def allow_stale_reads(home):
    client = home / "etcd_client.py"
    client.write_text(client.read_text().replace("SERIALIZABLE = False", "SERIALIZABLE = True"))


def list_loop_devices(folder):
    return [
        line for line in subprocess.check_output(["losetup", "--all"], text=True).splitlines() if str(folder) in line
    ]


def run_nft(bench, board, script):
    argv = ["ip", "netns", "exec", bench.namespace(board), "nft", script]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


@pytest.mark.long
@pytest.mark.parametrize(("fault", "verdict"), [('"blackout"', "unknown"), ('"cut", select = ["b2"]', "valid")])
def test_blackout_is_unproven_without_disks(tmp_path, fault, verdict):
    text = format_small_campaign(tmp_path, faults=[f"{{ kind = {fault}, at_s = 0.3, for_s = 0.5 }}"], boards=2)
    run_campaign(tmp_path, text, prefix=WITHOUT_ROOT)
    check = read_verdict(tmp_path)[2]["faults"]
    assert (check["verdict"], "no disks of their own" in check["detail"]) == (verdict, verdict == "unknown")


def test_etcd_is_valid_on_virtual_boards_without_root(home):
    result = run_campaign(home, format_campaign(10, SPLIT, CUT, PAUSE), prefix=WITHOUT_ROOT)
    assert result.returncode == 0, result.stdout + result.stderr
    folder, document, checks = read_verdict(home)
    assert checks["faults"]["detail"].startswith("3 faults applied, proven and healed")
    assert all(checks[name]["tested"] for name in ("linearizability", "durability", "final_values"))
    for row in list_own_faults(document["metrics"]["faults"]):
        assert row["catch_up"]["store"] and row["during"]["outage"]["log"]["ms"]
    report = (folder / "report.html").read_text()
    assert "Durability under cuts was not tested" in result.stdout and "only root may mount a disk" in report
    assert 'href="serial/b1.log"' in report
    assert all("etcdserver" in (folder / "serial" / f"{board}.log").read_text() for board in ("b1", "b2", "b3"))
    assert not list_processes_in(home)
    assert "no two runs of those are the same" in run_brownout("replay", str(folder), code=2).stderr


@pytest.mark.long
def test_stale_reads_are_invalid(home):
    allow_stale_reads(home)
    assert run_campaign(home, format_campaign(7, SPLIT.replace("for_s = 3", "for_s = 6"))).returncode == 1
    assert read_verdict(home)[2]["linearizability"]["verdict"] == "invalid"


@pytest.mark.long
def test_stale_reads_agree_eventually_under_other_faults(home):
    """The board that restarts during the isolation gets its rules again, or the counters would show a leak."""
    allow_stale_reads(home)
    faults = (
        '{ kind = "isolate", select = ["b1"], at_s = 0.5, for_s = 4 }',
        '{ kind = "cut", select = ["b1"], at_s = 1.5, for_s = 0.5 }',
        '{ kind = "one_way", from = ["b2"], to = ["b3"], at_s = 5, for_s = 2 }',
        '{ kind = "loss", select = "all", percent = 30, at_s = 7.5, for_s = 2 }',
        '{ kind = "reset", select = ["b3"], at_s = 10 }',
    )
    result = run_campaign(home, format_campaign(11, *faults, more='[workload]\nconsistency = "eventual"'))
    assert result.returncode == 0, result.stdout + result.stderr
    _folder, _document, checks = read_verdict(home)
    assert "linearizability" not in checks and checks["final_values"]["tested"]
    assert checks["faults"]["detail"].startswith("5 faults applied, proven and healed")


@pytest.mark.long
def test_split_is_unproven_if_servers_share_state_another_way(home):
    (home / "etcd_client.py").write_text(
        "values = {}\ndef put(_, key, value): values[key] = value\ndef get(_, key): return values.get(key)\n"
    )
    result = run_campaign(home, format_campaign(2, SPLIT.replace("for_s = 3", "for_s = 1"), start="sleep 500"))
    assert (result.returncode, read_verdict(home)[2]["faults"]["verdict"]) == (3, "unknown")


@pytest.mark.long
def test_pause_of_a_board_that_answers_is_unproven(home):
    (home / "etcd_client.py").write_text(
        "values = {}\ndef put(_, key, value): values[key] = value\ndef get(_, key): return values.get(key)\n"
    )
    result = run_campaign(home, format_campaign(2, PAUSE.replace("at_s = 8", "at_s = 0"), start="sleep 500"))
    assert (result.returncode, "b2 answered a" in read_verdict(home)[2]["faults"]["detail"]) == (3, True)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("start", "words"),
    [
        ("sh -c 'echo no such option; exit 3'", "exited with code 3. The server's last lines:\nno such option"),
        ("no-such-server", "exited with code 127"),
        ("sh -c 'echo waiting; exec sleep 500'", "has not answered a `get` within 1 s"),
    ],
)
def test_server_that_does_not_start_is_quoted(home, start, words):
    result = run_campaign(home, format_campaign(5, start=start, more="starts_within_s = 1" * ("sleep" in start)))
    assert (result.returncode, words in result.stderr) == (4, True), result.stderr
    assert not list_processes_in(home)


@pytest.mark.long
def test_server_that_exits_fails_crashes(home):
    """b2's server ends when the client has made a file, which it does at the first write of the load."""
    script = (
        '[ "$BROWNOUT_NAME" = b2 ] && [ ! -e ended ] || exec "$1"\n"$1" >/dev/null 2>&1 &\n'
        f"until [ -e {home}/loaded ]; do sleep 0.1; done\ntouch ended; echo out of inodes; exit 7\n"
    )
    (home / "ends.sh").write_text(script)
    client = home / "etcd_client.py"
    signature = "def put(address, key, value):\n"
    client.write_text(client.read_text().replace(signature, f"{signature}    key[0] == 'k' and open('loaded', 'w')\n"))
    assert run_campaign(home, format_campaign(3, start="sh ends.sh start-etcd.sh")).returncode == 1
    detail = read_verdict(home)[2]["crashes"]["detail"]
    assert "b2: the server exited with code 7; its last output: out of inodes" in detail


def test_killed_host_leaves_nothing_on_virtual_boards(home):
    with CampaignProcess(home, format_campaign(600, *LASTING_FAULTS), "--rig", "virtual") as run:
        assert wait_until(lambda: run.count_faults_at_stage("proven") == 2, TIMEOUT_S, 0.1)
        assert len(list_processes_in(home)) > 6 and list_loop_devices(home)
        run.process.kill()
        # A namespace, and the rules, mounts and segments in it, end with its last process.
        assert wait_until(lambda: not list_processes_in(home) and not list_loop_devices(home), TIMEOUT_S, 0.1)
    assert str(home) not in Path("/proc/mounts").read_text()
    assert "data in lab/ removed" in run_brownout("heal", str(run.run_folder), code=0).stdout
    assert not (run.run_folder / "lab").exists()
    output = run_brownout("check", str(run.run_folder), code=3).stdout
    assert "not healed during the run" in output and "the run ended before its faults were healed" in output


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
@pytest.mark.xdist_group("server_pis")
@pytest.mark.parametrize("is_stale", [False, pytest.param(True, marks=pytest.mark.long)])
def test_etcd_gets_the_same_verdicts_on_pis(home, bench, is_stale):
    if is_stale:
        allow_stale_reads(home)
    run_nft(bench, "b3", "add table inet owners")
    options = "--rig", str(bench.folder / "rig.toml"), "--trust-switches"
    result = run_campaign(home, format_campaign(10, SPLIT, CUT, PAUSE), *options)
    assert result.returncode == is_stale, result.stdout + result.stderr
    assert read_verdict(home)[2]["faults"]["detail"].startswith("3 faults applied, proven and healed")
    assert "page cache" not in result.stdout
    assert run_nft(bench, "b3", "list tables") == "table inet owners\n"
    assert not list(bench.folder.glob("gateways/*/bin/server"))


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
@pytest.mark.xdist_group("server_pis")
def test_killed_host_leaves_nothing_on_pis_after_heal(home, bench):
    rig_file = bench.write_modified_rig("brief", "lease_s = 10.0", "lease_s = 5.0")
    rig_file.write_text(rig_file.read_text().replace("\noutlet =", "\n# outlet ="))  # these faults need none
    folders = [bench.folder / "gateways" / board / "bin" / "server" for board in ("b1", "b2", "b3")]
    with CampaignProcess(home, format_campaign(600, *LASTING_FAULTS), "--rig", str(rig_file)) as run:
        assert wait_until(lambda: run.count_faults_at_stage("applied") == 2, TIMEOUT_S, 0.1)
        assert "expires" in run_nft(bench, "b1", "list ruleset") and all(map(list_processes_in, folders))
        run.process.kill()
    assert wait_until(lambda: "expires" not in run_nft(bench, "b1", "list ruleset"), TIMEOUT_S, 0.5)
    assert "b2: the server stopped" in run_brownout("heal", str(run.run_folder), code=0).stdout
    assert not any("brownout" in run_nft(bench, board, "list tables") for board in ("b1", "b2", "b3"))
    assert not any(map(list_processes_in, folders)) and not any(folder.exists() for folder in folders)


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
@pytest.mark.xdist_group("server_pis")
def test_lost_right_to_nft_leaves_only_rules_and_heal_removes_those(home, bench):
    grant = next(bench.folder.glob("gateways/b2/*/etc/sudoers.d/brownout-nft"))
    rule, text = grant.read_text(), format_campaign(6, SPLIT.replace("for_s = 3", "for_s = 5"))
    try:
        with CampaignProcess(home, text, "--rig", str(bench.folder / "rig.toml")) as run:
            assert wait_until(lambda: run.count_faults_at_stage("applied"), TIMEOUT_S, 0.1)
            grant.write_text("")
            assert run.process.wait(TIMEOUT_S) in (3, 4)
    finally:
        grant.write_text(rule)
    assert not list(bench.folder.glob("gateways/*/bin/server")) and "brownout" in run_nft(bench, "b2", "list tables")
    assert "b2: the rules of link faults removed" in run_brownout("heal", folder=home, code=0).stdout
    assert "brownout" not in run_nft(bench, "b2", "list tables")


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
@pytest.mark.xdist_group("server_pis")
def test_run_and_heal_spare_a_folder_of_the_user(home, bench):
    """The run also warns of a radio that sleeps."""
    tools, rig_file = bench.folder / "gateways" / "b1" / "bin", str(bench.folder / "rig.toml")
    (tools / "server").mkdir()
    (tools / "server" / "agent.py").write_text("mine")
    (tools / "iw").write_text('#!/bin/sh\necho "Power save: on"\n')
    (tools / "iw").chmod(0o755)
    try:
        result = run_campaign(home, format_campaign(1), "--rig", rig_file)
        assert (result.returncode, "Wi-Fi sleeps" in result.stdout + result.stderr) == (0, True), result.stderr
        assert "the server stopped" not in run_brownout("heal", "--rig", rig_file, code=0).stdout
        assert [path.read_text() for path in tools.glob("*server/*")] == ["mine"]
    finally:
        shutil.rmtree(tools / "server", ignore_errors=True)
        (tools / "iw").unlink()


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
@pytest.mark.xdist_group("server_pis")
def test_server_outside_the_start_script_is_refused_on_pis(home, bench):
    (home / "etcd_client.py").write_text("def put(_, key, value): pass\ndef get(_, key): pass\n")
    result = run_campaign(home, format_campaign(10, PAUSE, start="sleep 500"), "--rig", str(bench.folder / "rig.toml"))
    assert (result.returncode, "answers while the processes of `start` are stopped" in result.stderr) == (4, True)


@pytest.mark.long
@pytest.mark.needs("redis-server")
def test_redis_with_sentinel_loses_acknowledged_writes(tmp_path):
    run_brownout("run", str(REDIS_CAMPAIGN), "--rig", "virtual", "--seed", "1", folder=tmp_path)
    folder, _document, checks = read_verdict(tmp_path)
    assert checks["durability"]["verdict"] == "invalid"
    assert "an acknowledged put of" in (folder / "report.html").read_text()


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
def test_ordinary_user_gets_from_ssh_to_link_faults_without_a_broker(home, tmp_path):
    """A password that sudo remembers does not count as the right to nft, since a cut makes the Pi forget it."""
    (home / "split.toml").write_text(format_campaign(4, SPLIT))
    (home / "sudo.toml").write_text(format_campaign(1, start="sh root.sh start-etcd.sh"))
    (home / "root.sh").write_text('exec sudo "$@"\n')
    pis = ("b1", "b2", "b3")

    def run(script, code):
        result = subprocess.run(["bash", "-ec", f". ./env; {script}"], cwd=mock.folder, capture_output=True, text=True)
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout + result.stderr

    with NamespaceBench(tmp_path / "mock", {"east": pis}, computers=pis, bare=True, sudo_password="secret") as mock:
        run("brownout rig new --pi pi1,pi2,pi3; sed -i 's/^fit_campaigns/only_servers = true\\n&/' rig.toml", 0)
        run("for pi in pi1 pi2 pi3; do echo secret | ssh $pi sudo -S true; ssh $pi sudo -n nft list tables; done", 0)
        assert "may not run without a password" in run("brownout rig doctor", 4)
        assert "/etc/sudoers.d/brownout-nft" in run("brownout rig setup --install", 0)
        assert run("brownout rig doctor", 0).count("may use nft, and has no firewall") == 3
        assert "1 fault applied, proven and healed" in run(f"brownout run {home}/split.toml", 0)
        assert "log in as root" in run(f"brownout run {home}/sudo.toml", 4)
        assert "nothing to heal" in run("brownout heal --rig rig.toml", 0)
        assert "runs only campaigns with [server]" in run("brownout run split-brain", 2)
        run_nft(mock, "b2", "add table inet own; add chain inet own in { type filter hook input priority 0; }")
        run_nft(mock, "b2", "add rule inet own in tcp dport > 1024 tcp flags syn drop")
        assert "a firewall" in run("brownout rig doctor", 4)
