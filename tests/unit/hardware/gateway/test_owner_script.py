"""The script for a gateway's owner: what it lays down is what the real mosquitto and udev's rules take."""

from __future__ import annotations

import json
import re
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
from mqtt_helpers import SYSTEM_PATH, TIMEOUT_S, free_port, wait_until
from owner_rig import TWO_GATEWAY_RIG
from paho.mqtt import publish, subscribe


class ConfiguredBench:
    """A bench that was set up, and what the scripts of its gateways lay down."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.tls_port, self.plaintext_port = folder, free_port(), free_port()
        self.rig_file = folder / "rig.toml"
        self.rig_file.write_text(TWO_GATEWAY_RIG.format(port=self.tls_port, plain=self.plaintext_port))
        assert main(["rig", "setup", "--rig", str(self.rig_file)]) == 0
        self.passwords: dict[str, str] = json.loads((folder / "keys/passwords.json").read_text())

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
    """The real one, with a main file that turns persistence on and includes conf.d, as Debian's does."""
    main_file = root / "mosquitto.conf"
    main_file.write_text(
        f"user root\npersistence true\npersistence_location {root}/\ninclude_dir {root}/etc/mosquitto/conf.d\n"
    )
    argv = ["mosquitto", "-c", str(main_file)]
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
    secret_modes = {"brownout": 0o700, "users": 0o600, "acl": 0o600, "server.pem": 0o600, "server.key": 0o600}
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
