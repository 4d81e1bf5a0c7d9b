"""Run by test_real_systemd.py under a real systemd: the owner's script as root, and what its user may do afterwards.

python owner_under_systemd.py SCRIPT FOUND.json
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import paho.mqtt.client as paho
from brownout.contracts import CommandResult
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench.broker import BenchBroker
from file_trees import describe_tree
from mqtt_helpers import is_listening, wait_until

USER = "brownout"
BROKER_UNIT = "brownout-broker"
SERVICES = ("dbus", "systemd-logind", "polkit")
UDEV_RULE_FILE = "/etc/udev/rules.d/95-brownout.rules"
TIMEOUT_S = 20.0


def run_command(*argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, capture_output=True, text=True, check=False)


def command_output(*argv: str) -> str:
    return run_command(*argv).stdout.strip()


def can_user_run_systemctl(*argv: str) -> bool:
    """Whether the gateway's user may do that."""
    return run_command("runuser", "-u", USER, "--", "systemctl", "--no-ask-password", *argv).returncode == 0


def broker_pid() -> str:
    return command_output("systemctl", "show", "-P", "MainPID", BROKER_UNIT)


class UnprivilegedGateway(LocalGateway):
    """This machine, as the gateway's user has it."""

    def run(self, argv: Sequence[str], **options: Any) -> CommandResult:
        return super().run(["runuser", "-u", USER, "--", *argv], **options)


def kill_broker_repeatedly() -> int:
    """How many processes a campaign finds that kills the broker eight times, as fast as it can."""
    broker = BenchBroker(UnprivilegedGateway("east"))
    pids = set()
    for _ in range(8):
        pids.add(broker.state()["pid"])
        broker.kill()
        wait_until(lambda: not broker.state()["running"], "it is dead", TIMEOUT_S)
        broker.start()
    return len(pids | {broker.state()["pid"]})


def does_process_outlive_session() -> bool:
    """Whether a detached process of the user survives the logout, as a gateway's guard has to."""
    script = "setsid sleep 600 </dev/null >/dev/null 2>&1 & echo $! $XDG_SESSION_ID"
    pid, session = command_output("runuser", "--login", USER, "-c", script).split()
    scope = f"session-{session}.scope"
    wait_until(lambda: command_output("systemctl", "show", "-P", "SubState", scope) != "running", "logout", TIMEOUT_S)
    run_command("loginctl", "list-sessions")  # logind answers once it has dealt with the logout
    wait_until(lambda: scope not in command_output("systemctl", "list-jobs"), "the scope has settled", TIMEOUT_S)
    return command_output("ps", "-o", "state=", "-p", pid) not in ("", "Z")


def start_owners_broker() -> list[str]:
    """Configures the machine's mosquitto as tutorials do, and connects a client. Returns the list of its events."""
    run_command("mosquitto_passwd", "-b", "-c", "/etc/mosquitto/passwd", "owner", "secret")
    run_command("chown", "mosquitto", "/etc/mosquitto/passwd")
    Path("/etc/mosquitto/conf.d/mine.conf").write_text("listener 1883\npassword_file /etc/mosquitto/passwd\n")
    run_command("systemctl", "restart", "mosquitto")
    wait_until(lambda: is_listening(1883), "the owner's broker listens", TIMEOUT_S)
    events: list[str] = []
    client = paho.Client(paho.CallbackAPIVersion.VERSION2)
    client.username_pw_set("owner", "secret")
    client.on_connect = lambda _client, _data, _flags, reason, _properties: events.append(str(reason))
    client.on_disconnect = lambda *_arguments: events.append("disconnected")
    client.connect("127.0.0.1", 1883)
    client.loop_start()
    wait_until(lambda: bool(events), "the owner's client is in", TIMEOUT_S)
    return events


def describe_machine() -> dict[str, object]:
    """Its files in /etc and its services. usermod keeps a copy of each file that it changes, whose name ends in -."""
    files = {name: row for name, row in describe_tree(Path("/etc")).items() if not name.endswith("-")}
    lingers = Path("/var/lib/systemd/linger", USER).exists()
    return {**files, "lingers": lingers, "our broker": is_listening(8883)}


def list_changes(before: dict[str, object]) -> list[str]:
    after = describe_machine()
    return [name for name in {*before, *after} if before.get(name) != after.get(name)]


def fail_at_last_step(script: str, before: dict[str, object]) -> list[object]:
    """Runs the script with a key that mosquitto refuses."""
    Path("/tmp/broken.sh").write_text(Path(script).read_text().replace("-----BEGIN ", "-----NO "))
    result = run_command("sh", "/tmp/broken.sh")
    return [result.returncode, "brownout-broker.service does not listen" in result.stderr, list_changes(before)]


def main() -> None:
    script, results_path = sys.argv[1:]
    run_command("useradd", "--create-home", USER)
    Path("/etc/systemd/logind.conf").write_text("[Login]\nKillUserProcesses=yes\n")
    for service in SERVICES:
        assert not (started := run_command("systemctl", "start", service)).returncode, started
    run_command("/usr/lib/systemd/systemd-udevd", "--daemon")  # its unit wants a /sys that it can write to
    outlived_before = does_process_outlive_session()
    owners_events, before = start_owners_broker(), describe_machine()
    failure = fail_at_last_step(script, before)
    first_run = run_command("sh", script)
    first_pid = broker_pid()
    second_run = run_command("sh", script)
    device = next(Path("/sys/class/mem").iterdir())
    results = {
        "first": [first_run.returncode, first_run.stdout, first_run.stderr],
        "again": [second_run.returncode, second_run.stdout, second_run.stderr],
        "went_on": broker_pid() == first_pid != "0",
        "groups": command_output("id", "-nG", USER).split(),
        "lingers": command_output("loginctl", "show-user", "--property=Linger", "--value", USER),
        "outlives_session": [outlived_before, does_process_outlive_session()],
        "rules": [
            line for line in run_command("udevadm", "test", str(device)).stderr.splitlines() if UDEV_RULE_FILE in line
        ],
        "restart": command_output("systemctl", "show", "-P", "Restart", BROKER_UNIT),
        "may_kill": can_user_run_systemctl("kill", "-s", "SIGKILL", "--", BROKER_UNIT),
        "may_kill_others": can_user_run_systemctl("kill", "-s", "SIGCONT", "--", "dbus"),
    }
    wait_until(lambda: command_output("systemctl", "is-active", BROKER_UNIT) == "failed", "it stays dead", TIMEOUT_S)
    results["may_start"] = can_user_run_systemctl("start", "--", BROKER_UNIT) and broker_pid() not in ("0", first_pid)
    results["lives"] = kill_broker_repeatedly()
    results["removal"] = [run_command("sh", script, "--remove").returncode, list_changes(before)]
    results |= {"failure": failure, "owners_events": owners_events}
    Path(results_path).write_text(json.dumps(results, indent=1))


main()
