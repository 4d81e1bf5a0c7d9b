"""The script for a gateway's owner: what it lays down is what the real mosquitto and udev's rules take."""

from __future__ import annotations

import itertools
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import paho.mqtt.client as paho
import pytest
from brownout.cli import main
from brownout.labs.bench.owner_script import RULES_FILE
from file_trees import describe_tree
from mqtt_helpers import SYSTEM_PATH, TIMEOUT_S, free_port, wait_until
from owner_rig import TWO_GATEWAY_RIG
from paho.mqtt import publish, subscribe
from processes import child_pids


class ConfiguredBench:
    """A bench that was set up, and what the scripts of its gateways lay down."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.tls_port, self.plaintext_port = folder, free_port(), free_port()
        self.rig_file = folder / "rig.toml"
        self.rig_file.write_text(TWO_GATEWAY_RIG.format(port=self.tls_port, plain=self.plaintext_port))
        assert main(["rig", "setup", "--rig", str(self.rig_file)]) == 0
        self.passwords: dict[str, str] = json.loads((folder / "keys/passwords.json").read_text())

    def try_owner_script(self, *options: str, path: str = SYSTEM_PATH) -> subprocess.CompletedProcess[str]:
        script = ["/bin/sh", str(self.folder / "keys/owner-east.sh"), *options]
        environment = {"ROOT": str(self.folder / "east"), "PATH": path}
        return subprocess.run(script, env=environment, capture_output=True, text=True, check=False)

    def run_owner_script(self, gateway: str) -> Path:
        root = self.folder / gateway
        root.mkdir(exist_ok=True)
        script = ["sh", str(self.folder / f"keys/owner-{gateway}.sh")]
        subprocess.run(script, env={"ROOT": str(root), "PATH": SYSTEM_PATH}, check=True)
        return root


@pytest.fixture
def bench(tmp_path: Path) -> ConfiguredBench:
    return ConfiguredBench(tmp_path)


@contextmanager
def running_mosquitto(root: Path) -> Iterator[subprocess.Popen[bytes]]:
    """The real one, as the unit that the script has installed starts it."""
    unit = (root / "etc/systemd/system/brownout-broker.service").read_text()
    argv = re.search(r"^ExecStart=(.*)", unit, re.MULTILINE)[1].split()
    with subprocess.Popen(argv, env={"PATH": SYSTEM_PATH}, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture
def bench_with_mosquitto(bench: ConfiguredBench) -> Iterator[ConfiguredBench]:
    with running_mosquitto(bench.run_owner_script("east")):
        yield bench


def mqtt_login_result(port: int, user: str, password: str, ca: Path | None = None) -> str:
    """What the broker says to a client's name and password."""
    results: list[str] = []
    replied = threading.Event()
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id=f"probe-{user}")
    if ca is not None:
        context = ssl.create_default_context(cafile=str(ca))
        client.tls_set_context(context)
    client.username_pw_set(user, password)

    def on_connect(_client: object, _data: object, _flags: object, reason: object, _properties: object) -> None:
        results.append(str(reason))
        replied.set()

    def try_connect() -> bool:
        try:
            client.connect("127.0.0.1", port)
        except ConnectionRefusedError:
            return False
        return True

    client.on_connect = on_connect
    wait_until(try_connect, "mosquitto listens")
    client.loop_start()
    assert replied.wait(TIMEOUT_S)
    client.disconnect()
    client.loop_stop()
    return results[0]


@pytest.mark.needs("mosquitto")
def test_mosquitto_accepts_generated_passwords(bench_with_mosquitto: ConfiguredBench) -> None:
    ca = bench_with_mosquitto.folder / "keys/ca.pem"
    assert set(bench_with_mosquitto.passwords) == {"host", "b1"}
    for user, password in bench_with_mosquitto.passwords.items():
        assert mqtt_login_result(bench_with_mosquitto.tls_port, user, password, ca) == "Success"
        assert mqtt_login_result(bench_with_mosquitto.plaintext_port, user, password) == "Success"
        assert mqtt_login_result(bench_with_mosquitto.tls_port, user, password[:-1], ca) == "Not authorized"
    assert (
        mqtt_login_result(bench_with_mosquitto.tls_port, "b1", bench_with_mosquitto.passwords["host"], ca)
        == "Not authorized"
    )


@pytest.mark.needs("mosquitto")
def test_restarted_mosquitto_has_no_retained_messages(bench: ConfiguredBench) -> None:
    root, port, password = bench.run_owner_script("east"), bench.plaintext_port, bench.passwords["host"]
    login = {"hostname": "127.0.0.1", "port": port, "auth": {"username": "host", "password": password}}
    for topic in ("before", "after"):
        with running_mosquitto(root) as process:
            assert mqtt_login_result(port, "host", password) == "Success"
            publish.single(topic, "retained", qos=1, retain=True, **login)
            assert subscribe.simple(["before", "after"], **login).topic == topic
            process.terminate()  # with persistence it saves its state now, as it does every 30 minutes
            process.wait(TIMEOUT_S)


@pytest.mark.needs("mosquitto_passwd")
def test_password_hash_format_matches_mosquitto_passwd(bench: ConfiguredBench, tmp_path: Path) -> None:
    reference_file = tmp_path / "theirs"
    reference_file.write_text("b1:secret\n")
    subprocess.run(["mosquitto_passwd", "-U", str(reference_file)], check=True, capture_output=True)
    generated_line = next(line for line in (tmp_path / "keys/users").read_text().splitlines() if line.startswith("b1:"))
    assert [len(field) for field in generated_line.split("$")] == [
        len(field) for field in reference_file.read_text().strip().split("$")
    ]
    assert generated_line.split("$")[:3] == reference_file.read_text().split("$")[:3]


def test_adding_board_keeps_existing_passwords(bench: ConfiguredBench, capsys: pytest.CaptureFixture[str]) -> None:
    users = bench.folder / "keys/users"
    before = users.read_text()
    board_toml = (
        TWO_GATEWAY_RIG[TWO_GATEWAY_RIG.index("[[board]]") :]
        .replace("b1", "b2")
        .replace("/dev/x", "/dev/y")
        .replace("hub/1", "hub/2")
    )
    bench.rig_file.write_text(bench.rig_file.read_text() + board_toml)
    capsys.readouterr()
    assert main(["rig", "setup", "--rig", str(bench.rig_file)]) == 0
    output = capsys.readouterr().out
    assert "password file for mosquitto" in output
    assert "sudo sh owner-east.sh" in output
    assert "owner-west.sh" not in output
    assert set(before.splitlines()) < set(users.read_text().splitlines())
    names = [line.partition(":")[0] for line in users.read_text().splitlines()]
    assert names == ["host", "b1", "b2", "b1@device", "b2@device"]
    assert main(["rig", "setup", "--rig", str(bench.rig_file)]) == 0
    assert "everything is already set up" in capsys.readouterr().out


def test_secret_files_have_private_permissions(bench: ConfiguredBench) -> None:
    root = bench.run_owner_script("east")
    modes = {path.name: path.stat().st_mode & 0o777 for path in root.rglob("*")}
    secret_modes = {f"brownout.{suffix}": 0o600 for suffix in ("users", "acl", "pem", "key")}
    assert {name: modes[name] for name in secret_modes} == secret_modes
    assert {mode for name, mode in modes.items() if name not in secret_modes} == {0o755, 0o644}


def test_udev_rules_match_each_gateways_switches(bench: ConfiguredBench) -> None:
    rules = {
        name: (bench.run_owner_script(name) / "etc/udev/rules.d" / RULES_FILE).read_text() for name in ("east", "west")
    }
    assert 'DRIVER=="hub|usb"' in rules["east"]
    assert "hidraw" not in rules["east"]
    assert "hidraw" in rules["west"]
    assert not (bench.run_owner_script("west") / "etc/mosquitto").exists()
    # udev(7): keys with an operator and a quoted value, parted by commas.
    pair_pattern = r'[A-Z]+(\{\w+\})?(==|!=|=|\+=)"[^"]*"'
    for text in rules.values():
        assert all(re.fullmatch(rf"{pair_pattern}(, {pair_pattern})*", rule) for rule in text.splitlines()), text


def lay_down(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


OWNERS_FILES = {
    "etc/mosquitto/mosquitto.conf": "include_dir /etc/mosquitto/conf.d\n",
    "etc/mosquitto/conf.d/mine.conf": "listener 1883\npassword_file /etc/mosquitto/passwd\n",
}
FILES_OF_EARLIER_RELEASES = {
    "etc/mosquitto/conf.d/brownout.conf": "listener 8883\nlistener 1883 127.0.0.1\n",
    "etc/mosquitto/brownout/users": "host:secret\n",
    "etc/systemd/system/mosquitto.service.d/brownout.conf": "[Service]\nRestart=no\n",
    "etc/udev/rules.d/95-brownout.rules": "# earlier rules\n",
}
# What mosquitto may read under the AppArmor project's profile, as on Ubuntu 26.04.
APPARMOR_PATTERN = r"/etc/mosquitto/((conf\.d|certs|ca_certificates)/)?[^/]+"


@pytest.mark.needs("mosquitto", "strace")
def test_broker_reads_only_what_apparmor_allows(bench: ConfiguredBench) -> None:
    root, log = bench.run_owner_script("east"), bench.folder / "trace"
    command = re.search(r"ExecStart=(.*)", (root / "etc/systemd/system/brownout-broker.service").read_text())[1]
    with subprocess.Popen(["strace", "-I", "1", "-e", "trace=%file", "-o", log, *command.split()]) as tracer:
        try:
            login = (bench.tls_port, "host", bench.passwords["host"], bench.folder / "keys/ca.pem")
            assert mqtt_login_result(*login) == "Success"
        finally:
            for pid in child_pids(tracer.pid):
                os.kill(pid, signal.SIGKILL)
    paths = set(re.findall(f'"{bench.folder}(?:/east)?(/[^"]*)"', log.read_text()))
    assert len(paths) >= 5
    assert [path for path in paths if not re.fullmatch(APPARMOR_PATTERN, path)] == []


@pytest.mark.rest
@pytest.mark.parametrize("files", [{}, OWNERS_FILES], ids=["empty", "owner's mosquitto"])
def test_removal_leaves_the_files_as_before(bench: ConfiguredBench, files: dict[str, str]) -> None:
    root = bench.folder / "east"
    root.mkdir()
    lay_down(root, files)
    before = describe_tree(root)
    bench.run_owner_script("east")
    assert before.items() < describe_tree(root).items()
    for _ in range(2):
        assert bench.try_owner_script("--remove").returncode == 0
        assert describe_tree(root) == before


@pytest.mark.parametrize("options", [(), ("--remove",)])
def test_owners_mosquitto_is_given_back(bench: ConfiguredBench, options: tuple[str, ...]) -> None:
    lay_down(bench.folder / "east", OWNERS_FILES | FILES_OF_EARLIER_RELEASES)
    assert bench.try_owner_script(*options).returncode == 0
    names = describe_tree(bench.folder / "east")
    assert OWNERS_FILES.keys() <= names.keys()
    assert not {*list(FILES_OF_EARLIER_RELEASES)[:3], "etc/mosquitto/brownout"} & names.keys()


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("earlier", ["nothing", "earlier release", "other passwords"])
@pytest.mark.rest
@pytest.mark.parametrize("tool", ["mv", pytest.param("mkdir", marks=pytest.mark.long)])
def test_failure_at_any_step_is_taken_back(bench: ConfiguredBench, earlier: str, tool: str) -> None:
    root, tools = bench.folder / "east", bench.folder / "tools"
    lay_down(root, OWNERS_FILES | (FILES_OF_EARLIER_RELEASES if earlier == "earlier release" else {}))
    if earlier == "other passwords":
        bench.run_owner_script("east")
        lay_down(root, {f"etc/mosquitto/brownout.{suffix}": "earlier" for suffix in ("users", "key")})
        shutil.rmtree(root / "etc/polkit-1")
    before = describe_tree(root)
    for failing_call in itertools.count(1):
        counting = f"echo >> {tools}/calls; [ $(wc -l < {tools}/calls) != {failing_call} ] || exit 1"
        lay_down(tools, {tool: f'#!/bin/sh\n{counting}\nexec /bin/{tool} "$@"\n', "calls": ""})
        (tools / tool).chmod(0o755)
        result = bench.try_owner_script(path=f"{tools}:{SYSTEM_PATH}")
        if result.returncode == 0:
            break
        assert "taken back" in result.stderr
        assert describe_tree(root) == before, failing_call
    assert failing_call > 2


def test_taken_ports_are_refused_or_avoided(bench: ConfiguredBench) -> None:
    root = bench.folder / "east"
    with socket.create_server(("127.0.0.1", bench.tls_port)):
        result = bench.try_owner_script()
    assert (result.returncode, root.exists()) == (1, False)
    assert re.search(r"is taken, so nothing was changed.*port = \d+", result.stderr)
    lay_down(root, {"etc/mosquitto/conf.d/stopped.conf": f"listener {bench.plaintext_port}\n"})
    configuration = (bench.run_owner_script("east") / "etc/mosquitto/brownout.conf").read_text()
    assert int(re.search(r"listener (\d+) 127", configuration)[1]) > bench.plaintext_port
    assert bench.try_owner_script().stdout == ""


def test_finished_setup_can_still_be_taken_back(bench: ConfiguredBench) -> None:
    root, notes = bench.folder / "east", bench.folder / "notes"
    lay_down(root, OWNERS_FILES | FILES_OF_EARLIER_RELEASES)
    before = describe_tree(root)
    assert bench.try_owner_script("--keep", str(notes)).returncode == 0
    assert describe_tree(root) != before
    assert bench.try_owner_script("--undo", str(notes)).returncode == 0
    assert (describe_tree(root), notes.exists()) == (before, False)
