"""Brownout and `ssh` log in to real sshds under many configurations. They must arrive as the same user, at the same
server, from the same address; or Brownout names what it lacks. With a wrong host key, Brownout is always refused.

In the configurations, {pi} is the usual way to the server, and {home} is the home folder of the test.
"""

from __future__ import annotations

import base64
import getpass
import os
import shutil
import subprocess
from contextlib import ExitStack, closing, contextmanager

import pytest
from brownout.errors import RigError
from brownout.hardware.gateway.connection import SshGateway
from brownout.hardware.gateway.ssh_config import parse_destination, resolve_login
from mqtt_helpers import wait_until
from sshd import Sshd

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("sshd", "ssh-keygen", "ssh")]
WHO_AND_WHERE = "set -- $SSH_CONNECTION; echo $(id -un) $1 $3 $4"
ADDRESS = "HostName 127.0.0.1\nPort {port}"
SERVER_LINES = {
    "pi": "TrustedUserCAKeys {keys}/user_ca.pub\nHostCertificate {keys}/host-cert.pub\nHostKey {keys}/host",
    "door": "",
    "quantum": "KexAlgorithms sntrup761x25519-sha512@openssh.com",
    "chacha": "Ciphers chacha20-poly1305@openssh.com",
    "two_keys": "AuthenticationMethods publickey,publickey",
    "two_factors": "AuthenticationMethods publickey,password",
    "password": "AuthenticationMethods password",
}
WORKING = {
    "plain": "Host pi\n{pi}",
    "trailing comment": "Host pi\nHostName 127.0.0.1  # under the desk\nPort {port} # ssh\nIdentityFile {keys}/ed25519",
    "apostrophe in a comment": "Host pi # Ada's\n{pi}",
    "equals signs and case": "HOST=pi\nhostname = 127.0.0.1\nPORT={port}\nidentityfile={keys}/ed25519",
    "line ends of Windows": "Host pi\r\nHostName 127.0.0.1\r\nPort {port}\r\nIdentityFile {keys}/ed25519\r",
    "patterns": "Host !pi *\nPort 1\nHost p? other\n{pi}",
    "first value wins": "Host pi\n{pi}\nHost *\nUser nobody\nPort 1".replace("{pi}", "User {user}\n{pi}"),
    "include": "Include {home}/.ssh/conf.d/*",
    "include for another host": "Host other\nInclude {home}/.ssh/nobody\nHost pi\n{pi}",
    "match host": "Host pi\nHostName 127.0.0.1\nMatch host 127.0.0.1\n{pi}",
    "match originalhost": "Match originalhost pi\n{pi}",
    "match exec": 'Match exec "test %n != pi"\nUser nobody\nMatch exec true\n{pi}',
    "match final": "Host pi\nHostName 127.0.0.1\nMatch final all\n{pi}",
    "match user": "Host pi\nUser {user}\nMatch user {user}\n{pi}",
    "match localuser": "Match localuser nobody\nUser nobody\nMatch localuser {user}\n{pi}",
    "options of other systems": "IgnoreUnknown UseKeychain\nUseKeychain yes\nAddKeysToAgent no\n{pi}",
    "shared connections": "ControlMaster auto\nControlPath none\nCompression yes\n{pi}",
    "rsa key": ADDRESS + "\nIdentityFile {keys}/rsa",
    "ecdsa key": ADDRESS + "\nIdentityFile {keys}/ecdsa",
    "key in PEM": ADDRESS + "\nIdentityFile {keys}/pem",
    "key in PKCS8": ADDRESS + "\nIdentityFile {keys}/pkcs8",
    "space in the key's path": ADDRESS + '\nIdentityFile "{keys}/my key"',
    "tokens in the key's path": "IdentityFile {keys}/%r@%h\n" + ADDRESS,
    "variable in the key's path": ADDRESS + "\nIdentityFile ${{KEY_FOLDER}}/ed25519",
    "wrong and missing keys first": "IdentityFile {keys}/none\nIdentityFile {keys}/stranger\n{pi}",
    "IdentityAgent": ADDRESS + "\nIdentityAgent {agent}",
    "IdentityAgent by variable": ADDRESS + "\nIdentityAgent $OTHER_AGENT",
    "IdentityAgent none": "IdentityAgent none\n{pi}",
    "public key picks from the agent": ADDRESS
    + "\nIdentityAgent {agent}\nIdentitiesOnly yes\nIdentityFile {keys}/ed25519.pub",
    "passphrase, key in the agent": ADDRESS + "\nIdentityAgent {agent}\nIdentitiesOnly yes\nIdentityFile {keys}/locked",
    "CertificateFile": ADDRESS + "\nIdentityFile {keys}/stranger\nCertificateFile {keys}/lab-cert.pub",
    "certificate beside the key": ADDRESS + "\nIdentityFile {keys}/certified",
    "rsa certificate": ADDRESS + "\nIdentityFile {keys}/certified_rsa",
    "expired certificate beside a good key": ADDRESS + "\nIdentityFile {keys}/expired",
    "certificate in the agent": ADDRESS + "\nIdentityAgent {certificate_agent}",
    "host certificate": "{pi}\nUserKnownHostsFile {home}/authority",
    "HostKeyAlias": "{pi}\nHostKeyAlias attic\nUserKnownHostsFile {home}/alias",
    "host listed without its port": "{pi}\nUserKnownHostsFile {home}/portless",
    "several known hosts": '{pi}\nUserKnownHostsFile {home}/missing "{home}/known hosts"',
    "system's known hosts": "{pi}\nUserKnownHostsFile {home}/missing\nGlobalKnownHostsFile {home}/.ssh/known_hosts",
    "ProxyJump": "Host pi\n{pi}\nProxyJump door",
    "ProxyJump with user and port": "Host pi\n{pi}\nProxyJump {user}@127.0.0.1:{door_port} # hall",
    "two jump hosts": "Host pi\n{pi}\nProxyJump door,ssh://door",
    "ProxyCommand before HostName": "Host pi\nProxyCommand {ssh} -W %h:%p door\n{pi}",
    "ProxyCommand with the alias": "Host pi\n{pi}\nProxyCommand sh -c 'test %n = pi && exec {ssh} -W %h:%p door'",
    "ProxyCommand before ProxyJump": "Host pi\n{pi}\nProxyCommand none\nProxyJump nowhere.invalid",
    "BindAddress": "{pi}\nBindAddress 127.0.0.2\nAddressFamily inet\nConnectTimeout 20",
    "two keys in a row": "IdentityFile {keys}/rsa\nPort {two_keys_port}\n{pi}",
}
LACKING = {
    "Port {quantum_port}\n{pi}": "no key exchange method .* KexAlgorithms",
    "Port {chacha_port}\n{pi}": "no cipher .* Ciphers",
    "Port {two_factors_port}\n{pi}": r"second factor \(password\)",
    "Port {password_port}\n{pi}": "takes only password",
    "{pi}\nProxyCommand true\nProxyUseFdpass yes": "lacks ProxyUseFdpass",
    "{pi}\nUserKnownHostsFile {home}/missing\nKnownHostsCommand /bin/cat {home}/.ssh/known_hosts": "lacks KnownHosts",
    ADDRESS + "\nIdentityFile {keys}/locked": "does not ask for a passphrase.*ssh-add",
    ADDRESS + "\nIdentityFile {keys}/fido": "FIDO security key.*ssh-add",
    ADDRESS + "\nIdentityFile none\nPKCS11Provider /lib/card.so": "ssh-add -s /lib/card.so",
    ADDRESS + "\nIdentityFile none\nIdentityAgent {home}/gone": "gone .IdentityAgent. has no key",
    ADDRESS
    + "\nIdentityFile {keys}/stranger\nControlPath {home}/master": "not use passwords or ControlPath.*ssh-copy-id",
    "Colour blue\n{pi}": "Bad configuration option: colour",
}
FIDO_TYPE = "sk-ssh-ed25519@openssh.com"
FIDO_BLOB = b"".join(len(part).to_bytes(4, "big") + part for part in (FIDO_TYPE.encode(), bytes(32), b"ssh:"))
FIDO_KEY = f"{FIDO_TYPE} {base64.b64encode(FIDO_BLOB).decode()}\n"


def keygen(*args):
    subprocess.run(["ssh-keygen", "-q", *map(str, args)], check=True, capture_output=True)


def make_keys(folder):
    """Returns the public keys that the servers let in."""
    user = getpass.getuser()
    rsa = ("-t", "rsa", "-b", "2048")
    kinds = {"rsa": rsa, "certified_rsa": rsa, "ecdsa": ("-t", "ecdsa")}
    kinds |= {"pem": (*rsa, "-m", "PEM"), "pkcs8": ("-t", "ecdsa", "-m", "PKCS8")}
    for name in (*kinds, "ed25519", "stranger", "certified", "expired", "user_ca", "host_ca", "host"):
        keygen(*kinds.get(name, ("-t", "ed25519")), "-N", "", "-f", folder / name)
    for name in ("my key", f"{user}@127.0.0.1", "locked"):
        shutil.copy(folder / "ed25519", folder / name)
    keygen("-p", "-P", "", "-N", "secret", "-a", "1", "-f", folder / "locked")
    (folder / "fido.pub").write_text(FIDO_KEY)
    shutil.copy(folder / "stranger.pub", folder / "lab.pub")
    for name in ("certified", "certified_rsa", "lab"):
        keygen("-s", folder / "user_ca", "-I", name, "-n", user, folder / f"{name}.pub")
    keygen("-s", folder / "user_ca", "-I", "old", "-n", user, "-V", "20200101:20200102", folder / "expired.pub")
    keygen("-s", folder / "host_ca", "-I", "pi", "-h", "-n", "127.0.0.1", folder / "host.pub")
    allowed = ("ed25519", "rsa", "ecdsa", "pem", "pkcs8", "expired")
    return "".join((folder / f"{name}.pub").read_text() for name in allowed)


@contextmanager
def agent_with(path, key):
    with subprocess.Popen(["ssh-agent", "-D", "-a", path], stdout=subprocess.DEVNULL) as agent:
        try:
            wait_until(path.exists, "the agent listens")
            subprocess.run(["ssh-add", "-q", key], env={**os.environ, "SSH_AUTH_SOCK": str(path)}, check=True)
            yield path
        finally:
            agent.terminate()


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """The servers, and what the configurations may name."""
    keys = tmp_path_factory.mktemp("keys")
    allowed = make_keys(keys)
    with ExitStack() as stack:
        servers = {}
        for name, lines in SERVER_LINES.items():
            server = Sshd(tmp_path_factory.mktemp(name))
            (server.directory / "let_in_later").write_text(allowed)
            config = server.directory / "config"
            config.write_text(f"{lines.format(keys=keys)}\n{config.read_text()}")
            if name == "pi":
                shutil.copy(keys / "host.pub", server.directory / "host_key.pub")
                server.trust_host_key("host_key")
            servers[name] = stack.enter_context(server)
        names = {f"{name}_port": server.port for name, server in servers.items()}
        names |= {"keys": keys, "port": servers["pi"].port, "user": getpass.getuser()}
        names["agent"] = stack.enter_context(agent_with(keys / "a", keys / "ed25519"))
        names["certificate_agent"] = stack.enter_context(agent_with(keys / "c", keys / "certified"))
        names["pi"] = (ADDRESS + "\nIdentityFile {keys}/ed25519").format(**names)
        yield servers, names


@pytest.fixture
def configure(world, tmp_path, monkeypatch):
    """Writes a configuration and the files that it may name. host_key, authority: what those files say of `pi`."""
    servers, names = world
    keys, folder = names["keys"], tmp_path / ".ssh"
    for variable, value in {"HOME": tmp_path, "KEY_FOLDER": keys, "OTHER_AGENT": names["agent"]}.items():
        monkeypatch.setenv(variable, str(value))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (folder / "conf.d").mkdir(parents=True)
    (folder / "conf.d" / "pi").write_text(f"Host pi\n{names['pi']}\n")
    (folder / "nobody").write_text("Host *\nUser nobody\n")

    def write(text, host_key="host", authority="host_ca"):
        key = (keys / f"{host_key}.pub").read_text()
        known = "".join(f"[127.0.0.1]:{server.port} {key}" for server in servers.values())
        if host_key == "host":
            known = "".join(server.known_hosts.read_text() for server in servers.values())
        else:  # the jump host stays known, so that it is the target that is refused
            known += servers["door"].known_hosts.read_text()
        (folder / "known_hosts").write_text(known)
        (tmp_path / "known hosts").write_text(known)
        (tmp_path / "alias").write_text(f"attic {key}" + servers["pi"].known_hosts.read_text())
        (tmp_path / "portless").write_text(f"127.0.0.1 {key}")
        (tmp_path / "authority").write_text("@cert-authority * " + (keys / f"{authority}.pub").read_text())
        # ssh does not follow $HOME to the known hosts.
        ending = "\nHost door\nHostName 127.0.0.1\nPort {door_port}\nHost door 127.0.0.1\nIdentityFile {keys}/ed25519\n"
        ending += "Host *\nUserKnownHostsFile {home}/.ssh/known_hosts\nBatchMode yes\nUpdateHostKeys no\n"
        (folder / "config").write_text((text + ending).format(**names, home=tmp_path, ssh=f"ssh -F {folder}/config"))
        return folder / "config"

    return write


def log_in():
    with closing(SshGateway(parse_destination("pi", "pi"))) as gateway:
        return gateway.run(["sh", "-c", WHO_AND_WHERE]).stdout


@pytest.mark.repeats(keep=6)
@pytest.mark.parametrize("case", WORKING)
def test_login_arrives_where_ssh_does(configure, case):
    config = configure(WORKING[case])
    expected = subprocess.run(["ssh", "-F", config, "pi", WHO_AND_WHERE], capture_output=True, text=True, check=False)
    assert expected.returncode == 0, expected.stderr
    assert log_in() == expected.stdout


@pytest.mark.parametrize("case", WORKING)
@pytest.mark.repeats(keep=16)
def test_wrong_host_key_is_refused(configure, case):
    configure(WORKING[case] + "\nHost *\nStrictHostKeyChecking no", host_key="stranger", authority="user_ca")
    with pytest.raises(RigError, match="^gateway pi: .*(host key is not the one|unknown host, refused)"):
        log_in()


@pytest.mark.parametrize("text", LACKING, ids=LACKING.values())
def test_lacking_feature_is_named(configure, text):
    configure(text)
    with pytest.raises(RigError, match=LACKING[text]):
        log_in()


@pytest.mark.parametrize(
    "lines",
    [
        "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null",
        "UserKnownHostsFile none",
        'StrictHostKeyChecking accept-new\nUserKnownHostsFile "{home}/new folder/hosts"',
        "HostKeyAlias cellar\nUserKnownHostsFile {home}/new",
        "ProxyJump door\nUserKnownHostsFile {home}/new",
    ],
)
def test_remedy_for_unknown_host_works(configure, world, lines):
    config = configure("Host pi\n{pi}\n" + lines)
    config.with_name("known_hosts").write_text(world[0]["door"].known_hosts.read_text())
    with pytest.raises(RigError, match="unknown host") as caught:
        log_in()
    subprocess.run(str(caught.value).partition("If that is right: ")[2], shell=True, check=True, capture_output=True)
    assert log_in()


def test_host_certificate_must_name_the_host(configure):
    configure(WORKING["host certificate"] + "\nHostKeyAlias other")
    with pytest.raises(RigError, match="certificate is for 127.0.0.1, not for other"):
        log_in()


@pytest.mark.parametrize("revoked", ["host", "host_ca"])
@pytest.mark.parametrize("is_binary", [False, True])
def test_revoked_host_keys_are_refused(configure, world, tmp_path, revoked, is_binary):
    configure(WORKING["host certificate"] + "\nRevokedHostKeys {home}/revoked")

    def revoke(name):
        key = world[1]["keys"] / f"{name}.pub"
        keygen("-k", "-f", tmp_path / "revoked", key) if is_binary else shutil.copy(key, tmp_path / "revoked")

    revoke("stranger")
    assert log_in()
    revoke(revoked)
    with pytest.raises(RigError, match="revokes its key"):
        log_in()


def test_tokens_are_expanded_after_the_host_name(configure):
    configure("Host pi5\nProxyCommand ssh -W %h:%p door\nHostName %h.local")
    assert resolve_login(parse_destination("pi", "pi5")).proxy_command == "ssh -W pi5.local:22 door"


@pytest.mark.parametrize("case", ["plain", "trailing comment", "apostrophe in a comment", "include", "ProxyJump"])
def test_configuration_is_read_without_ssh(configure, monkeypatch, case):
    configure(WORKING[case])
    expected = log_in()
    monkeypatch.setenv("PATH", "/nowhere")
    assert log_in() == expected
