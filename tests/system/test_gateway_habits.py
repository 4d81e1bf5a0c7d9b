"""Wherever `ssh` logs in to a real sshd, Brownout does too, and reads a console: whatever the login shell is and
prints, whatever else the agent holds, and whatever a ProxyCommand logs.
"""

from __future__ import annotations

import os
import random
import shlex
import shutil
import subprocess
import tty
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from brownout.config.rig.boards import GatewaySpec
from brownout.errors import RigError
from brownout.hardware.gateway.connection import SshGateway
from brownout.hardware.gateway.lock_session import LockSession
from brownout.hardware.gateway.serial_tunnel import SerialTunnel
from brownout.hardware.gateway.setup import SERIAL_TOOL, setup_gateway
from brownout.hardware.gateway.ssh_config import resolve_login
from mqtt_helpers import wait_until
from sshd import Sshd
from thoroughness import quick_or_long

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("sshd", "ssh-keygen", "ssh", "ssh-agent")]
SPEC = GatewaySpec("pi", "ssh", "pi", has_port=False)
SHELLS = [shell for shell in ("sh", "bash", "tcsh", "fish", "zsh") if shutil.which(shell)]
GREETINGS = (b"", b"Welcome\n", b"no line end", b'{"granted": false}\n', b"\0\1\0\5\xff\xfe", b"\x1b]0;pi\x07" * 20000)
AWKWARD_WORDS = ["it's", "a\nb\n", "!!", "\\0101\\\\", '"$HOME"', "`id`", "%s", "grüß\u2028", "", "*", "x'" * 3000]
STRANGERS = [f"stranger{number}" for number in range(8)]


class Lab:
    """An sshd whose sessions print a greeting and start a shell, a user's home, and an agent."""

    def __init__(self, sshd: Sshd, home: Path) -> None:
        self.sshd, self.keys, self.home = sshd, sshd.directory, home
        self.set_shell("sh")
        self.configure()

    def set_shell(self, shell: str, greeting: bytes = b"") -> None:
        (self.keys / "greeting").write_bytes(greeting)
        script = f'cat {self.keys}/greeting; cat {self.keys}/greeting >&2\nexec {shutil.which(shell)} -c "$1"\n'
        (self.keys / "login").write_text(script)

    def configure(self, files: Sequence[str] = ("user_key",), proxy_command: str = "none") -> None:
        lines = ["HostName 127.0.0.1", f"Port {self.sshd.port}", f"UserKnownHostsFile {self.sshd.known_hosts}"]
        lines += [f"IdentityFile {self.keys / name}" for name in files or ["missing"]]
        lines += [f"ProxyCommand {proxy_command}", "BatchMode yes", "UpdateHostKeys no"]
        (self.home / ".ssh").mkdir(exist_ok=True)
        (self.home / ".ssh" / "config").write_text("\n".join(lines) + "\n")
        assert resolve_login(SPEC).port == self.sshd.port

    def add_to_agent(self, name: str, *options: str) -> None:
        subprocess.run(["ssh-add", "-q", *options, self.keys / name], check=True)

    def can_ssh_log_in(self) -> bool:
        command = ["ssh", "-F", str(self.home / ".ssh" / "config"), "pi", "true"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode == 0


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    server = Sshd(tmp_path_factory.mktemp("sshd"))
    folder = server.directory
    for name in STRANGERS:
        kind = "ecdsa" if name.endswith("1") else "ed25519"
        subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-C", name, "-f", folder / name], check=True)
    with (folder / "config").open("a") as config:
        config.write(f'ForceCommand sh {folder}/login "$SSH_ORIGINAL_COMMAND"\n')
        # Newer releases block a client after a few failed logins.
        if b"persourcepenalties" in Path(shutil.which("sshd", path="/usr/sbin") or os.devnull).read_bytes():
            config.write("PerSourcePenalties no\n")
    with server:
        yield server


@pytest.fixture
def lab(sshd: Sshd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Lab]:
    """The agent's questions are all answered with no, and noted in the file `asked`."""
    (tmp_path / "ask").write_text(f'#!/bin/sh\necho "$1" >> {tmp_path}/asked\nexit 1\n')
    (tmp_path / "ask").chmod(0o700)
    settings = {"HOME": tmp_path, "SSH_AUTH_SOCK": tmp_path / "a", "SSH_ASKPASS": tmp_path / "ask"}
    for name, value in {**settings, "SSH_ASKPASS_REQUIRE": "force", "SHELL": "/bin/sh"}.items():
        monkeypatch.setenv(name, str(value))
    with subprocess.Popen(["ssh-agent", "-D", "-a", tmp_path / "a"], stdout=subprocess.DEVNULL) as agent:
        try:
            wait_until((tmp_path / "a").exists, "the agent listens")
            yield Lab(sshd, tmp_path)
        finally:
            agent.terminate()


@contextmanager
def open_console(gateway: SshGateway, folder: Path) -> Iterator[tuple[int, int]]:
    """Carries a pseudo-terminal through the gateway. Yields the board's end, and ours."""
    with ExitStack() as stack:
        board_end, port = os.openpty()
        for descriptor in (board_end, port):
            stack.callback(os.close, descriptor)
        tty.setraw(port)
        tunnel = SerialTunnel(gateway, f"{folder}/bin/{SERIAL_TOOL}", {"b1": os.ttyname(port)}, folder / "serial")
        stack.enter_context(closing(tunnel)).start()
        assert tunnel.wait_for_ports(["b1"]) == []
        our_end = os.open(folder / "serial" / "b1", os.O_RDWR | os.O_NOCTTY)
        stack.callback(os.close, our_end)
        yield board_end, our_end


def expect_error() -> str:
    with closing(SshGateway(SPEC)) as gateway, pytest.raises(RigError) as caught:
        gateway.run(["true"])
    return str(caught.value)


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("seed", range(quick_or_long(12, 60)))
def test_console_is_read_wherever_ssh_logs_in(lab: Lab, seed: int) -> None:
    rng = random.Random(seed)
    lab.set_shell(SHELLS[seed % len(SHELLS)], rng.choice(GREETINGS))
    in_agent = rng.sample(STRANGERS, rng.randint(0, 5))
    files = rng.sample(STRANGERS, rng.randint(0, 7))
    if rng.random() < 0.7:
        in_agent.insert(rng.randint(0, len(in_agent)), "user_key")
    else:
        in_agent, files = in_agent[:2], [*files[:3], "user_key"]
    for name in in_agent:
        lab.add_to_agent(name, *(["-c"] if name != "user_key" and rng.random() < 0.5 else []))
    lab.configure(files)
    assert lab.can_ssh_log_in()

    with closing(SshGateway(SPEC)) as gateway:
        result = gateway.run(
            ["sh", "-c", 'printf "%s\\0" "$@"; echo oh >&2; exit 3', "sh", *AWKWARD_WORDS], check=False
        )
        assert (result.stdout.split("\0")[:-1], result.stderr, result.exit_code) == (AWKWARD_WORDS, "oh\n", 3)
        assert setup_gateway(gateway, f"{lab.home}/bin")
        assert not setup_gateway(gateway, f"{lab.home}/bin")
        with closing(LockSession(gateway, f"{lab.home}/lock.json")) as lock:
            assert isinstance(lock.request("release"), dict)
        with open_console(gateway, lab.home) as (board_end, our_end):
            os.write(board_end, b"!")
            assert os.read(our_end, 1) == b"!"
    assert not (lab.home / "asked").exists(), "no unrelated key was used"


def test_file_is_offered_after_a_crowded_agent(lab: Lab) -> None:
    for name in STRANGERS:
        lab.add_to_agent(name)
    with closing(SshGateway(SPEC)) as gateway:
        assert gateway.run(["echo", "in"]).stdout == "in\n"


def test_only_offered_keys_are_called_refused(lab: Lab) -> None:
    lab.configure(files=())
    for name in (*STRANGERS, "user_key"):
        lab.add_to_agent(name)
    message = expect_error()
    assert [name for name in STRANGERS if name in message] == STRANGERS[:6]
    assert "`key` in the rig file" in message and "ssh-copy-id" not in message


def test_agents_refusal_names_the_key_and_is_passed_over(lab: Lab) -> None:
    lab.configure(files=())
    (lab.keys / "let_in_later").write_text((lab.keys / "stranger0.pub").read_text())
    try:
        lab.add_to_agent("stranger0", "-c")
        assert "the key stranger0 of ssh-agent, but ssh-agent refuses to sign" in expect_error()
        lab.add_to_agent("user_key")
        with closing(SshGateway(SPEC)) as gateway:
            assert gateway.run(["echo", "in"]).stdout == "in\n"
    finally:
        (lab.keys / "let_in_later").unlink()


@pytest.mark.parametrize(
    ("command", "expected"),
    [("echo starting >&2; echo token expired >&2; exit 1", "token expired"), ("no-such-tunnel %h", "not found")],
)
def test_error_of_proxy_command_is_shown(lab: Lab, command: str, expected: str) -> None:
    lab.configure(proxy_command=command)
    message = expect_error()
    assert expected in message and "ConnectTimeout" not in message


@pytest.mark.needs("socat")
def test_proxy_command_may_log_without_end(lab: Lab) -> None:
    script = f"yes connecting | head -c 300000 >&2; exec socat -v - TCP:127.0.0.1:{lab.sshd.port}"
    lab.configure(proxy_command=shlex.join(["sh", "-c", script]))
    with closing(SshGateway(SPEC)) as gateway:
        assert len(gateway.run(["head", "-c", "100000", "/dev/zero"]).stdout) == 100000


def test_shell_that_runs_nothing_is_no_success(lab: Lab) -> None:
    lab.set_shell("true", b"This account is for tunnels only.\n")
    assert "did not run our command (This account is for tunnels only." in expect_error()
