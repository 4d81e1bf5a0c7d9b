"""A virtual board is a whole machine: its disk forgets, its memory and name are its own, and a split stops all."""

from __future__ import annotations

import re
import shutil
from itertools import pairwise
from pathlib import Path

import pytest
from brownout.subjects.servers.scaffold import create_starter_server
from namespace_bench import NamespaceBench
from server_runs import WITHOUT_FANOTIFY, WITHOUT_ROOT, format_small_campaign, read_verdict, run_campaign

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("nft", "ip", "unshare", "nsenter", "mkfs.ext4")]

REDIS_CLIENT = Path(__file__).parents[1] / "support" / "redis_sentinel" / "redis_client.py"
BLACKOUT = '{ kind = "blackout", at_s = 1.5, for_s = 0.2 }'
# Prints what the board finds, leaves things behind for the next boot to find, and runs the server.
LOOK_AROUND = """
echo "name $(hostname), folder [$(ls -A | grep -v log)], shm [$(ls /dev/shm)], segments $(ipcs -m | grep -c 0x)"
timeout 3 getent hosts nowhere.invalid 192.0.2.1; echo "lookups ended with $?"
getent hosts b2
touch /dev/shm/brownout-test-segment && ipcmk -M 12345 >/dev/null
exec python3 "$1"
"""
# Each board broadcasts frames of a protocol that is not IP, and logs those of the others.
BROADCAST = """
import os, socket, threading, time
link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x88B5))
def send():
    while True:
        link.sendto(os.environ["BROWNOUT_NAME"].encode(), ("eth0", 0x88B5, 0, 0, b"\\xff" * 6))
        time.sleep(0.02)
threading.Thread(target=send, daemon=True).start()
while True:
    print("heard", link.recv(2).decode(), time.time(), flush=True)
"""
KEEPALIVED = """
printf 'vrrp_instance V {\\n interface eth0\\n virtual_router_id 51\\n priority %s\\n advert_int 0.2\\n version 3
virtual_ipaddress {\\n 10.99.0.100/24\\n }\\n}\\n' $((200 - 40 * ${BROWNOUT_NAME#b})) >k.conf
[ "$BROWNOUT_NAME" = b1 ] || sleep 1
keepalived -n -l -P -f "$PWD/k.conf" -p "$PWD/k.pid" -r "$PWD/v.pid" &
exec python3 "$1"
"""
# A new etcd without fsync would lose even its list of members, and never answer again. So each board syncs its disk
# once before the campaign, when the client asks for that.
SYNC_ONCE = """
home=${0%/*}
[ -e "$home/synced-$BROWNOUT_NAME" ] || {
    until [ -e "$home/serving" ]; do sleep 0.1; done
    sync --file-system . && touch "$home/synced-$BROWNOUT_NAME"
} &
exec "$@"
"""
ASK_FOR_SYNC = """
import glob, time
def ask_for_sync(addresses):
    for address in addresses:
        put(address, "serving", "yes")
    open("serving", "w").close()
    while len(glob.glob("synced-*")) < len(addresses):
        time.sleep(0.1)
"""


def run_behind_script(home, script, *options, **settings):
    text = format_small_campaign(home, **settings).replace("python3 server.py", "sh start.sh server.py")
    (home / "start.sh").write_text(script)
    result = run_campaign(home, text, *options)
    assert result.returncode == 0 and "did not drop every packet" not in result.stdout, result.stdout + result.stderr
    return {path.stem: path.read_text() for path in read_verdict(home)[0].glob("serial/*.log")}


@pytest.mark.long
def test_each_boot_is_a_fresh_machine(tmp_path):
    logs = run_behind_script(tmp_path, LOOK_AROUND, faults=[BLACKOUT.replace("1.5", "0.2")], boards=2)
    for board, log in logs.items():
        # The third boot is that of the further round.
        assert log.count(f"name {board}, folder [], shm [], segments 0\nlookups ended with 2\n10.99.0.2 ") == 3, log
    assert (
        not Path("/dev/shm/brownout-test-segment").exists() and " 12345 " not in Path("/proc/sysvipc/shm").read_text()
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("place", "option", "exit_code"),
    [("outside", "", 0), ("outside", "no_fsync", 1), ("home/below", "no_fsync", 1), ("home", "no_fsync", 3)],
)
def test_data_outside_the_boards_folder_is_cut_or_named(tmp_path, place, option, exit_code):
    home, data = tmp_path / "home", tmp_path / place
    data.mkdir(parents=True)
    text = format_small_campaign(home, option, faults=[BLACKOUT.replace("1.5", "0.5")], boards=1)
    (home / "start.sh").write_text(f'cd {data} && BROWNOUT_FOLDER={data} exec python3 "$@"')
    result = run_campaign(home, text.replace("python3 server.py", "sh start.sh server.py"))
    assert result.returncode == exit_code, result.stdout + result.stderr
    if data == home:
        assert f"keeps data in {home}/" in read_verdict(home)[2]["faults"]["detail"]
    else:
        assert not list(data.iterdir())


@pytest.mark.long
@pytest.mark.parametrize(
    ("prefix", "place", "words"),
    [
        pytest.param(WITHOUT_ROOT, "outside", "which it had not synced", id="user, outside"),
        pytest.param(WITHOUT_ROOT, "home", "keeps data in", id="user, shared"),
        pytest.param(WITHOUT_FANOTIFY, "home", "keeps data in", id="no fanotify, shared"),
    ],
)
def test_cut_of_one_board_is_unproven_if_it_spares_data(tmp_path, prefix, place, words):
    """The file is dated in the future, so that it counts as written during the campaign however slow that is."""
    home, data = tmp_path / "home", tmp_path / place / "data"
    data.parent.mkdir()
    data.write_text("the user's\n")
    text = format_small_campaign(home, faults=['{ kind = "cut", select = ["b2"], at_s = 0.2, for_s = 0.2 }'], boards=2)
    (home / "start.sh").write_text(f'cat {data}; echo more >>{data}; touch -d tomorrow {data}; exec python3 "$@"')
    run_campaign(home, text.replace("python3 server.py", "sh start.sh server.py"), prefix=prefix)
    folder, _document, checks = read_verdict(home)
    assert checks["faults"]["verdict"] == "unknown"
    assert words in checks["faults"]["detail"] and str(data) in checks["faults"]["detail"]
    assert (data.read_text() == "the user's\n") == (place == "outside")
    assert not (folder / "lab").exists()


def assert_split_stops_frames(home, *options):
    (home / "broadcast.py").write_text(BROADCAST)
    split = '{ kind = "split", groups = [["b1", "b2"], ["b3"]], at_s = 0.5, for_s = 2 }'
    script = f'python3 {home}/broadcast.py &\nexec python3 "$1"\n'
    logs = run_behind_script(home, script, *options, faults=[split], duration_s=3)
    for board, other in (("b1", "b3"), ("b3", "b2")):
        times_s = [float(text) for text in re.findall(rf"heard {other} (\S+)\n", logs[board])]
        assert max(later - earlier for earlier, later in pairwise(times_s)) > 1.5


@pytest.mark.long
def test_split_stops_frames_of_any_protocol(tmp_path):
    assert_split_stops_frames(tmp_path)


@pytest.mark.long
@pytest.mark.needs("sshd", "mosquitto")
def test_split_stops_frames_of_any_protocol_on_pis(tmp_path):
    """These Pis log in root, since only root may send raw frames."""
    pis = ["b1", "b2", "b3"]
    with NamespaceBench(tmp_path / "mock", {"east": pis}, computers=pis) as bench:
        assert_split_stops_frames(tmp_path, "--rig", bench.rig.source)


@pytest.mark.long
@pytest.mark.needs("keepalived")
def test_keepalived_has_two_masters_in_a_split(tmp_path):
    split = '{ kind = "split", groups = [["b1", "b3"], ["b2"]], at_s = 3, for_s = 3 }'
    logs = run_behind_script(tmp_path, KEEPALIVED, faults=[split], duration_s=7)
    states = {board: re.findall(r"Entering (BACKUP|MASTER) STATE", log) for board, log in logs.items()}
    assert (states["b1"], states["b3"]) == (["BACKUP", "MASTER"], ["BACKUP"])
    # The further round's split may be too short for b2 to take over again, and may come at its full length too.
    assert states["b2"] in (["BACKUP", *["MASTER", "BACKUP"] * count] for count in (1, 2, 3))


@pytest.mark.long
@pytest.mark.parametrize("fault", ['kind = "reset"', 'kind = "pause", for_s = 0.5'])
def test_only_a_cut_loses_what_was_not_synced(tmp_path, fault):
    text = format_small_campaign(tmp_path, "no_fsync", faults=[f'{{ {fault}, select = "all", at_s = 0.5 }}'], boards=1)
    assert run_campaign(tmp_path, text).returncode == 0


def assert_verdict_under_blackout(home, server_table, boards, is_valid, seed, count=1):
    """The limits are so generous that only lost writes can make the run invalid."""
    faults = ", ".join(BLACKOUT.replace("1.5", str(2 * number + 1.5)) for number in range(count))
    text = f'fault = [{faults}]\n[campaign]\nname = "cut"\nboards = {boards}\nduration_s = {2 * count}\n[server]\n'
    limits = "[checks]\nprogress_within_s = 60\nconverge_within_s = 60\n"
    result = run_campaign(home, f"{text}{server_table}\n{limits}", seed=seed)
    assert result.returncode == (0 if is_valid else 1), result.stdout + result.stderr
    assert read_verdict(home)[2]["linearizability"]["verdict"] == ("valid" if is_valid else "invalid")
    assert "was not tested" not in result.stdout


@pytest.mark.long
@pytest.mark.needs("etcd")
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
@pytest.mark.parametrize("option", ["", "--unsafe-no-fsync"])
def test_etcd_survives_a_blackout_only_with_fsync(tmp_path, option, seed):
    create_starter_server(home := tmp_path / "etcd")
    (home / "sync.sh").write_text(SYNC_ONCE)
    with (home / "etcd_client.py").open("a") as client:
        client.write(ASK_FOR_SYNC)
    table = f'start = "sh sync.sh start-etcd.sh {option}"\nclient = "etcd_client.py"\nsetup = "ask_for_sync"'
    assert_verdict_under_blackout(home, table, 3, not option, seed)


@pytest.mark.long
@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_redis_survives_a_blackout_only_with_always(tmp_path, policy, seed):
    shutil.copy(REDIS_CLIENT, tmp_path)
    (tmp_path / "client.py").write_text(
        "from redis_client import call\n"
        "def put(address, key, value): call(address, 6379, 'SET', key, value)\n"
        "def get(address, key): return call(address, 6379, 'GET', key)\n"
    )
    table = f'start = "redis-server --protected-mode no --appendonly yes --appendfsync {policy}"\nclient = "client.py"'
    # A single blackout may come just after the fsync of its second.
    assert_verdict_under_blackout(tmp_path, table, 1, policy == "always", seed, count=3)
