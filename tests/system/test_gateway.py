"""Both gateways against real shells and a real sshd: what is refused, what is bounded, that arguments arrive whole."""

from __future__ import annotations

import dataclasses
import json
import os
import select
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import paramiko
import pytest
from brownout.config.rig.boards import GatewaySpec
from brownout.contracts import Gateway
from brownout.errors import RigError, UsageError
from brownout.hardware.gateway.computers import wait_for_computer
from brownout.hardware.gateway.connection import CONNECT_TIMEOUT_S, LocalGateway, SshGateway, open_gateway
from brownout.hardware.gateway.login_errors import explain_login_error
from brownout.hardware.gateway.login_shell import MARKER
from brownout.history.gc_tuning import disable_gc
from brownout.labs.desk.port_forwarding import PortForwarder
from hypothesis import example, given, settings
from hypothesis import strategies as st
from mqtt_helpers import wait_until
from open_files import count_open_files
from processes import descendant_commands, wait_for_exit
from sshd import Sshd
from thoroughness import quick_or_long

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("sshd", "ssh-keygen")]

ECHO_COMMAND = [sys.executable, "-IS", "-c", "import json, sys; print(json.dumps(sys.argv[1:]))"]
ARGUMENT_LISTS = st.lists(
    st.text(st.characters(exclude_characters="\0", exclude_categories=("Cs",)), max_size=20), max_size=4
)


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with Sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.fixture(scope="module", params=["local", "ssh"])
def gateway(request: pytest.FixtureRequest, sshd: Sshd) -> Iterator[Gateway]:
    spec = sshd.spec if request.param == "ssh" else GatewaySpec("here", "local")
    connected_gateway = open_gateway(spec)
    assert connected_gateway.transport == request.param
    yield connected_gateway
    connected_gateway.close()


def test_command_result_is_complete_and_logged(gateway: Gateway) -> None:
    result = gateway.run(["sh", "-c", "echo out; echo error >&2; exit 3"], check=False)
    assert (result.exit_code, result.stdout, result.stderr) == (3, "out\n", "error\n")
    assert gateway.commands[-1] is result
    assert result.duration_ms > 0


def test_failing_command_raises_rig_error_with_stderr(gateway: Gateway) -> None:
    with pytest.raises(RigError, match="exit code 1: no such relay") as caught:
        gateway.run(["sh", "-c", "echo no such relay >&2; exit 1"])
    assert not caught.value.definite
    with pytest.raises(RigError, match="exit code 127"):
        gateway.run(["no-such-command-here"])


@given(ARGUMENT_LISTS)
@settings(max_examples=quick_or_long(15, 60))
@example(
    ["; touch /tmp/owned", "$(id)", "`id`", "'", '"', "\\", "!!", "*", "~", "-rf", "", "a\nb\r\n\tc", "\x1b[31m", "é😀"]
)
@example(["--", "--signal=KILL", "\x01\x02\x03\x04\x1b\x7f"])
def test_arguments_arrive_byte_for_byte(gateway: Gateway, arguments: list[str]) -> None:
    assert json.loads(gateway.run([*ECHO_COMMAND, *arguments]).stdout) == arguments


def test_invalid_argv_is_rejected_before_running(gateway: Gateway) -> None:
    count_before = len(gateway.commands)
    for argv in (["echo", "a\0b"], ["echo", "\ud800"], []):
        with pytest.raises(UsageError):
            gateway.run(argv)
    assert len(gateway.commands) == count_before


def test_undecodable_output_is_replaced(gateway: Gateway) -> None:
    assert gateway.run(["printf", r"\377\376ok"]).stdout == "\ufffd\ufffdok"


def test_command_stdin_is_empty(gateway: Gateway) -> None:
    assert gateway.run(["cat"], timeout_s=5).stdout == ""


def test_timed_out_command_is_killed_remotely(gateway: Gateway, tmp_path: Path) -> None:
    script = f"trap '' TERM; echo $$ > {tmp_path}/pid; while :; do sleep 0.05; done"
    with pytest.raises(RigError, match=r"timed out after 0\.3 s") as caught:
        gateway.run(["sh", "-c", script], timeout_s=0.3)
    assert not caught.value.definite
    wait_for_exit([int((tmp_path / "pid").read_text())])


@pytest.mark.long
def test_process_that_keeps_the_output_open_is_not_waited_for(sshd: Sshd) -> None:
    with closing(SshGateway(sshd.spec)) as gateway:
        with pytest.raises(RigError, match="no answer after"):
            gateway.run(["sh", "-c", "sleep 12 &"], timeout_s=0.5)
        assert gateway.run(["echo", "next"]).stdout == "next\n"


def test_gateway_is_thread_safe(gateway: Gateway) -> None:
    with ThreadPoolExecutor(12) as pool:
        outputs = list(pool.map(lambda number: gateway.run(["echo", str(number)]).stdout, range(24)))
    assert outputs == [f"{number}\n" for number in range(24)]


# Only over SSH.


def test_threads_share_one_connection(sshd: Sshd) -> None:
    gateway = SshGateway(sshd.spec)
    script = "echo $SSH_CONNECTION"
    with ThreadPoolExecutor(4) as pool:
        peers = set(pool.map(lambda _number: gateway.run(["sh", "-c", script]).stdout, range(8)))
    gateway.close()
    assert len(peers) == 1


def test_session_limit_waits_without_reconnecting(tmp_path: Path) -> None:
    with Sshd(tmp_path, max_sessions=2) as server:
        gateway = SshGateway(server.spec)
        with ThreadPoolExecutor(8) as pool:
            peers = list(pool.map(lambda _number: gateway.run(["sh", "-c", "echo $SSH_CONNECTION"]).stdout, range(24)))
        gateway.close()
    assert len(peers) == 24
    assert len(set(peers)) == 1


def test_unstarted_command_retries_on_new_connection(sshd: Sshd) -> None:
    gateway = SshGateway(sshd.spec)
    gateway.run(["true"])
    assert gateway._connection is not None
    # The transport still looks alive to the next command, whose session then cannot be opened.
    gateway._connection.transport.sock.shutdown(socket.SHUT_RDWR)
    assert gateway.run(["echo", "again"]).stdout == "again\n"
    gateway.close()


def expect_connection_error(spec: GatewaySpec) -> str:
    gateway = SshGateway(spec)
    with pytest.raises(RigError) as caught:
        gateway.run(["true"])
    gateway.close()
    assert caught.value.definite
    assert gateway.commands == []
    return str(caught.value)


def test_unknown_host_is_rejected_with_fingerprint(sshd: Sshd, tmp_path: Path) -> None:
    empty_known_hosts = tmp_path / "known_hosts"
    empty_known_hosts.write_text("")
    message = expect_connection_error(dataclasses.replace(sshd.spec, known_hosts=str(empty_known_hosts)))
    fingerprint = subprocess.run(
        ["ssh-keygen", "-lf", str(sshd.directory / "host_key.pub")], capture_output=True, text=True, check=True
    ).stdout.split()[1]
    assert "unknown host, refused" in message
    assert fingerprint in message
    assert f"ssh-keyscan -p {sshd.port} 127.0.0.1" in message
    assert empty_known_hosts.read_text() == ""


def test_changed_host_key_is_rejected(sshd: Sshd) -> None:
    sshd.trust_host_key("other_key")
    try:
        assert "is it another machine" in expect_connection_error(sshd.spec)
    finally:
        sshd.trust_host_key("host_key")


def test_wrong_key_and_missing_files_are_reported(sshd: Sshd) -> None:
    other_key = str(sshd.directory / "other_key")
    assert f"the key {other_key} was refused" in expect_connection_error(dataclasses.replace(sshd.spec, key=other_key))
    assert "private key file does not exist" in expect_connection_error(dataclasses.replace(sshd.spec, key="/none/key"))
    assert "known hosts file does not exist" in expect_connection_error(
        dataclasses.replace(sshd.spec, known_hosts="/none/hosts")
    )


def spec_with_known_hosts(sshd: Sshd, tmp_path: Path, content: bytes) -> GatewaySpec:
    """The same server for who has that in known_hosts."""
    (tmp_path / "hosts").write_bytes(content)
    return dataclasses.replace(sshd.spec, known_hosts=str(tmp_path / "hosts"))


def can_log_in(spec: GatewaySpec) -> bool:
    gateway = SshGateway(spec)
    try:
        return gateway.run(["echo", "in"]).stdout == "in\n"
    finally:
        gateway.close()


UNRELATED_HOST_KEY = b"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl\n"


@pytest.mark.parametrize(
    "prefix",
    [
        b"@cert-authority *.example.com " + UNRELATED_HOST_KEY,
        b"@revoked * " + UNRELATED_HOST_KEY,
        b"127.0.0.1 2048 65537 1234567890\n",  # of SSH 1
        "# Zoë\nZoë ".encode("latin-1") + UNRELATED_HOST_KEY,
        b"127.0.0.1 ssh-ed25519 AAAA\n",
        b"\xef\xbb\xbf",
        b"",
    ],
    ids=["authority", "revoked", "SSH 1", "Latin-1", "half a key", "mark of UTF-8", "nothing"],
)
def test_unsupported_known_hosts_lines_are_skipped(sshd: Sshd, tmp_path: Path, prefix: bytes) -> None:
    assert can_log_in(spec_with_known_hosts(sshd, tmp_path, prefix + sshd.known_hosts.read_bytes()))


def test_known_hosts_supports_patterns_and_hashes(sshd: Sshd, tmp_path: Path) -> None:
    key = (sshd.directory / "host_key.pub").read_bytes()
    name = f"[127.0.0.1]:{sshd.port}".encode()
    assert can_log_in(spec_with_known_hosts(sshd, tmp_path, b"gone,[127.0.0.?]:* " + key))
    assert "unknown host" in expect_connection_error(
        spec_with_known_hosts(sshd, tmp_path, b"[127.*,!" + name + b" " + key)
    )
    spec = spec_with_known_hosts(sshd, tmp_path, sshd.known_hosts.read_bytes())
    subprocess.run(["ssh-keygen", "-q", "-H", "-f", spec.known_hosts], check=True, capture_output=True)
    assert Path(spec.known_hosts).read_bytes().startswith(b"|1|")
    assert can_log_in(spec)


def test_host_known_by_rsa_key_is_accepted(sshd: Sshd, tmp_path: Path) -> None:
    key = (sshd.directory / "rsa_key.pub").read_bytes()
    assert can_log_in(spec_with_known_hosts(sshd, tmp_path, f"[127.0.0.1]:{sshd.port} ".encode() + key))


@pytest.mark.parametrize("indent", [b"", b"  ", b"\t"])
def test_revoked_known_key_is_rejected(sshd: Sshd, tmp_path: Path, indent: bytes) -> None:
    """Wherever its line begins, as ssh reads it."""
    key = (sshd.directory / "host_key.pub").read_bytes()
    message = expect_connection_error(
        spec_with_known_hosts(sshd, tmp_path, sshd.known_hosts.read_bytes() + indent + b"@revoked * " + key)
    )
    assert "revokes its key" in message


@pytest.mark.parametrize("prefix", [b"# ", b"  # ", "# Å ".encode()])
def test_commented_out_key_is_not_trusted(sshd: Sshd, tmp_path: Path, prefix: bytes) -> None:
    """A byte of UTF-8 may look like the end of a line."""
    assert "unknown host" in expect_connection_error(
        spec_with_known_hosts(sshd, tmp_path, prefix + sshd.known_hosts.read_bytes())
    )


@dataclasses.dataclass
class SlowServer(paramiko.ServerInterface):
    """Lets everybody in after `login_s`. If `may_answer` is given, it waits for that and refuses the command."""

    login_s: float = 0.0
    may_answer: threading.Event | None = None

    def get_allowed_auths(self, _username: str) -> str:
        return "publickey"

    def check_auth_publickey(self, _username: str, _key: paramiko.PKey) -> int:
        threading.Event().wait(self.login_s)
        return paramiko.common.AUTH_SUCCESSFUL

    def check_channel_request(self, _kind: str, _number: int) -> int:
        return paramiko.common.OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel: paramiko.Channel, _command: bytes) -> bool:
        if self.may_answer is not None:
            return not self.may_answer.wait()
        output = f"{MARKER}in\n".encode()
        threading.Timer(0.1, lambda: (channel.sendall(output), channel.send_exit_status(0), channel.close())).start()
        return True


@contextmanager
def serve_one_connection(sshd: Sshd, server: SlowServer, greeting_s: float = 0.0) -> Iterator[GatewaySpec]:
    """greeting_s: it says nothing for so long."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        known_hosts = sshd.directory / "slow_hosts"
        known_hosts.write_bytes(f"[127.0.0.1]:{port} ".encode() + (sshd.directory / "host_key.pub").read_bytes())

        def serve() -> None:
            connection = listener.accept()[0]
            time.sleep(greeting_s)
            transport = paramiko.Transport(connection)
            transport.add_server_key(paramiko.PKey.from_path(sshd.directory / "host_key"))
            transport.start_server(server=server)

        threading.Thread(target=serve, daemon=True).start()
        yield dataclasses.replace(sshd.spec, port=port, known_hosts=str(known_hosts))


def test_failed_logins_leave_no_connection_open(sshd: Sshd, tmp_path: Path) -> None:
    """Once ten connections are open that have not logged in, sshd begins to drop new ones."""
    (tmp_path / "nobody").write_text("")
    for spec in [
        dataclasses.replace(sshd.spec, known_hosts=str(tmp_path / "nobody")),
        dataclasses.replace(sshd.spec, key=str(sshd.directory / "other_key")),
    ]:
        old_transports = {thread for thread in threading.enumerate() if isinstance(thread, paramiko.Transport)}
        expect_connection_error(spec)
        new_transports = [
            thread
            for thread in threading.enumerate()
            if isinstance(thread, paramiko.Transport) and thread not in old_transports
        ]
        assert not any(transport.is_active() for transport in new_transports)


@pytest.mark.long
def test_login_that_was_given_up_goes_on(sshd: Sshd) -> None:
    with serve_one_connection(sshd, SlowServer(), CONNECT_TIMEOUT_S + 1) as spec, closing(SshGateway(spec)) as gateway:
        with pytest.raises(RigError, match="no connection"):
            gateway.run(["echo", "in"])
        assert gateway.run(["echo", "in"]).stdout == "in\n"


def test_slow_login_is_not_rejection(sshd: Sshd) -> None:
    with serve_one_connection(sshd, SlowServer(login_s=CONNECT_TIMEOUT_S + 0.5)) as spec:
        assert can_log_in(spec)
    message = explain_login_error(
        sshd.spec, SshGateway(sshd.spec).login, paramiko.AuthenticationException("Authentication timeout.")
    )
    assert "no login within" in message


@pytest.mark.timeout(60)
@pytest.mark.parametrize("start_command", [SshGateway.run, SshGateway.open_stream])
def test_unconfirmed_start_of_command_is_given_up(sshd: Sshd, start_command: Callable[..., object]) -> None:
    may_answer = threading.Event()
    with serve_one_connection(sshd, SlowServer(may_answer=may_answer)) as spec, closing(SshGateway(spec)) as gateway:
        with pytest.raises(RigError, match="is its link up"):
            start_command(gateway, ["true"])
        may_answer.set()


def test_encrypted_key_is_reported_or_uses_agent(sshd: Sshd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    key, askpass_script = tmp_path / "locked", tmp_path / "ask"
    for suffix in ("", ".pub"):
        Path(f"{key}{suffix}").write_bytes(Path(f"{sshd.spec.key}{suffix}").read_bytes())
    key.chmod(0o600)
    subprocess.run(["ssh-keygen", "-q", "-p", "-P", "", "-N", "secret", "-f", key], check=True, capture_output=True)
    spec = dataclasses.replace(sshd.spec, key=str(key))
    assert "has a passphrase" in expect_connection_error(spec)
    agent_spec = dataclasses.replace(spec, agent=True)
    monkeypatch.setenv("SSH_AUTH_SOCK", str(tmp_path / "agent"))
    assert f"ssh-add {key}" in expect_connection_error(agent_spec)
    askpass_script.write_text("#!/bin/sh\necho secret\n")
    askpass_script.chmod(0o700)
    with subprocess.Popen(["ssh-agent", "-D", "-a", tmp_path / "agent"], stdout=subprocess.DEVNULL) as agent:
        try:
            wait_until((tmp_path / "agent").exists, "the agent listens")
            environment = {**os.environ, "SSH_ASKPASS": str(askpass_script), "SSH_ASKPASS_REQUIRE": "force"}
            subprocess.run(["ssh-add", "-q", key], env=environment, check=True, capture_output=True)
            assert can_log_in(agent_spec)
        finally:
            agent.terminate()


def test_rejected_logins_back_off(tmp_path: Path) -> None:
    """A computer that boots lets nobody in at first; OpenSSH from 9.8 on shuts out who fails too often."""
    with Sshd(tmp_path) as server:
        gateway = SshGateway(dataclasses.replace(server.spec, key=str(tmp_path / "other_key")))
        attempt_count = 0
        while server.refused_login_count < 2:
            attempt_count += 1
            time.sleep(0.01)
            with pytest.raises(RigError, match="was refused"):
                gateway.run(["true"])
        (tmp_path / "let_in_later").write_bytes((tmp_path / "other_key.pub").read_bytes())
        assert wait_for_computer(gateway, 30.0) is None
        gateway.close()
        assert (attempt_count > 10, server.refused_login_count) == (True, 2)


def test_closed_and_silent_ports_are_reported(sshd: Sshd) -> None:
    with socket.socket() as closed_socket:
        closed_socket.bind(("127.0.0.1", 0))
        port = closed_socket.getsockname()[1]
    assert "is the gateway on, and sshd running" in expect_connection_error(dataclasses.replace(sshd.spec, port=port))
    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        assert "no connection" in expect_connection_error(
            dataclasses.replace(sshd.spec, port=silent_server.getsockname()[1])
        )


def test_lost_connection_is_reestablished(tmp_path: Path) -> None:
    with Sshd(tmp_path) as server:
        gateway = SshGateway(server.spec)
        assert gateway.run(["echo", "1"]).stdout == "1\n"
        errors: list[RigError] = []

        def run_long_command() -> None:
            try:
                gateway.run(["sleep", "20"], timeout_s=30)
            except RigError as error:
                errors.append(error)

        thread = threading.Thread(target=run_long_command)
        thread.start()
        wait_until(lambda: "sleep" in "".join(descendant_commands(server._process.pid).values()), "the command runs")
        server.stop()
        thread.join(10)
        assert not thread.is_alive()
        assert [error.definite for error in errors] == [False]
        with pytest.raises(RigError):
            gateway.run(["echo", "2"])
        server.start()
        assert gateway.run(["echo", "3"]).stdout == "3\n"
        gateway.close()


def test_forwarded_port_flushes_before_closing(sshd: Sshd, tmp_path: Path, terminal: tuple[int, str]) -> None:
    board_fd, port = terminal
    for attempt in range(5):
        forwarder = PortForwarder()
        spec = dataclasses.replace(sshd.spec, tools=str(tmp_path / "tools"))
        local_fd = os.open(forwarder.forward_ports(spec, {"b1": port})["b1"], os.O_WRONLY | os.O_NOCTTY)
        os.write(local_fd, b"%d" % attempt)
        os.close(local_fd)
        forwarder.close()
        assert select.select([board_fd], [], [], 10.0)[0], f"turn {attempt}"
        assert os.read(board_fd, 100) == b"%d" % attempt


def test_local_commands_leave_no_pipes_open() -> None:
    gateway, open_count = LocalGateway(), count_open_files()
    with disable_gc():
        for program in ("true", "false", "no-such-program") * 5:
            gateway.run([program], check=False)
        assert count_open_files() < open_count + 15  # threads of earlier tests may open some meanwhile


def test_local_gateway_needs_no_files() -> None:
    gateway = LocalGateway()
    assert gateway.run(["echo", "hello"]).stdout == "hello\n"
    gateway.close()
