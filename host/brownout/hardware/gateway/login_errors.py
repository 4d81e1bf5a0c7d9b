"""Says why a login over SSH has failed, and what to do. A feature of `ssh` that Brownout lacks is named."""

from __future__ import annotations

import re
import shlex
import socket
from pathlib import Path

import paramiko
from paramiko.ssh_exception import IncompatiblePeer

from ...config.rig.boards import GatewaySpec
from .login_keys import LoginKeys, SecondFactorError, TooManyKeysError, describe_pkcs11_remedy, is_login_timeout
from .patience import OverdueError
from .ssh_config import SshLogin
from .ssh_keys import HostKeyMismatchError, KnownHostPolicy, RevokedHostKeyError, UnknownHostError, known_hosts_name

LOGIN_TIMEOUT_S = 30.0  # PAM, a slow disk or a failing DNS lookup can take long; sshd itself waits for 120 s
# A word of paramiko's complaint -> what it is about, the option of sshd_config, and a value that paramiko has.
ALGORITHM_REMEDIES = {
    "kex": ("key exchange method", "KexAlgorithms", "curve25519-sha256@libssh.org"),
    "ciphers": ("cipher", "Ciphers", "aes256-ctr"),
    "macs": ("message authentication code", "MACs", "hmac-sha2-256-etm@openssh.com"),
    "host key": ("type of host key", "HostKeyAlgorithms", "ssh-ed25519"),
}
# Options with which ssh may know a host that no file lists, or get in without a key.
OTHER_HOST_CHECKS = ("KnownHostsCommand", "VerifyHostKeyDNS", "NoHostAuthenticationForLocalhost")
OTHER_LOGINS = ("ControlPath", "HostbasedAuthentication", "GSSAPIAuthentication")


def explain_login_error(
    spec: GatewaySpec,
    login: SshLogin,
    error: Exception,
    keys: LoginKeys | None = None,
    policy: KnownHostPolicy | None = None,
    proxy_output: str = "",
) -> str:
    """proxy_output: the last lines that the login's ProxyCommand has written to standard error."""
    if isinstance(error, UnknownHostError | RevokedHostKeyError | HostKeyMismatchError) and policy is not None:
        reason = _explain_host_key(login, error, policy)
    elif isinstance(error, IncompatiblePeer):
        reason = _explain_algorithms(error)
    elif isinstance(error, paramiko.AuthenticationException):
        reason = _explain_refusal(spec, login, error, keys)
    else:
        reason = _explain_absence(spec, login, error, proxy_output)
    return f"gateway {spec.name}: {login.user}@{login.host}:{login.port}: {reason}"


def _ssh_arguments(spec: GatewaySpec, login: SshLogin) -> str:
    return f"-p {login.port} {login.user}@{spec.host}"


def _explain_host_key(login: SshLogin, error: Exception, policy: KnownHostPolicy) -> str:
    files = [path for path in login.known_hosts if Path(path).is_file()]
    name = known_hosts_name(*login.host_key_names[0])
    if isinstance(error, RevokedHostKeyError):
        sources = " or ".join(filter(None, [*files, login.revoked_host_keys]))
        return f"refused: {sources} revokes its key ({error}) as compromised"
    if isinstance(error, HostKeyMismatchError):
        return (
            f"the host key is not the one in {', '.join(files)}; is it another machine, or reinstalled? Its key is "
            f"{error}. If that is right, forget the old one: {shlex.join(['ssh-keygen', '-R', name, '-f', files[0]])}"
        )
    notes = [f"Despite @cert-authority, {policy.certificate_problem}. "] if policy.certificate_problem else []
    if login.options.get("stricthostkeychecking", [""])[0] in ("false", "no", "off", "accept-new"):
        notes.append("Brownout checks host keys whatever StrictHostKeyChecking says. ")
    notes += [f"Brownout lacks {option}. " for option in OTHER_HOST_CHECKS if login.option(option.lower())]
    # ssh-keyscan knows neither jump hosts nor aliases.
    is_scannable = not login.is_indirect and not login.option("hostkeyalias")
    source = (
        ["ssh-keyscan", "-p", str(login.port), login.host]
        if is_scannable
        else ["echo", f"{name} {policy.presented_key}"]
    )
    file = Path(login.known_hosts[0])
    make_folder = "" if file.parent.is_dir() else f"mkdir -p -m 700 {shlex.quote(str(file.parent))} && "
    remedy = f"{make_folder}{shlex.join(source)} >> {shlex.quote(str(file))}"
    return f"unknown host, refused. {''.join(notes)}Its key is {error}. If that is right: {remedy}"


def _explain_algorithms(error: IncompatiblePeer) -> str:
    match = re.search(f"no acceptable ({'|'.join(ALGORITHM_REMEDIES)})", str(error))
    if match is None:
        return f"paramiko, Brownout's SSH library, cannot talk to its sshd: {error}"
    subject, option, value = ALGORITHM_REMEDIES[match[1]]
    return (
        f"its sshd offers no {subject} that paramiko, Brownout's SSH library, has; add {value} to {option} in its "
        "sshd_config, and reload sshd"
    )


def _explain_refusal(spec: GatewaySpec, login: SshLogin, error: Exception, keys: LoginKeys | None) -> str:
    if is_login_timeout(error):
        return (
            f"no login within {LOGIN_TIMEOUT_S:g} s; is the gateway busy, or is sshd waiting for DNS "
            "(`UseDNS no` in sshd_config)?"
        )
    only_key = f"add `Match User {login.user}` with `AuthenticationMethods publickey` to its sshd_config"
    if isinstance(error, SecondFactorError):
        return f"its sshd wants a second factor ({error}), and Brownout logs in by key alone; {only_key}"
    if isinstance(error, paramiko.BadAuthenticationType):
        methods = ", ".join(error.allowed_types)
        return (
            f"its sshd takes only {methods}, and Brownout logs in by key alone; "
            + f"{only_key} and `PubkeyAuthentication yes`"
        )
    offered = ", ".join(keys.offered if keys else ())
    if keys and keys.unsigned:
        return (
            f"it would take the key {', '.join(keys.unsigned)}, but ssh-agent refuses to sign with that. Confirm its "
            "use, or plug in its security key. Brownout cannot use a key that is bound to hosts (`ssh-add -h`)"
        )
    if isinstance(error, TooManyKeysError):
        return (
            f"its sshd hung up after it had refused the key {offered} (too many authentication failures), before all "
            "keys were offered; name the right one as `key` in the rig file, with `agent = true` if it is in ssh-agent"
        )
    notes = [str(problem).removeprefix(f"gateway {spec.name}: ") for problem in (keys.problems if keys else ())]
    if provider := login.option("pkcs11provider"):
        notes.append(describe_pkcs11_remedy(provider))
    lacking = ["passwords", *(option for option in OTHER_LOGINS if login.option(option.lower()))]
    return (
        f"the key {offered} was refused; is its public key in authorized_keys there? "
        + "".join(f"Also, {note}. " for note in notes)
        + f"Brownout does not use {' or '.join(lacking)}; "
        + f"this installs a key: ssh-copy-id {_ssh_arguments(spec, login)}"
    )


def _explain_absence(spec: GatewaySpec, login: SshLogin, error: Exception, proxy_output: str) -> str:
    if login.proxy_command:
        words = f"says: {proxy_output}" if proxy_output else "says nothing"
        if isinstance(error, OverdueError):
            return f"no connection: {error} (if its ProxyCommand is slow, raise ConnectTimeout); that command {words}"
        return f"no connection through its ProxyCommand, which {words} ({str(error) or type(error).__name__})"
    note = ""
    if interface := login.option("bindinterface"):
        note = f" Brownout lacks BindInterface; give the address of {interface} as BindAddress"
    if isinstance(error, OSError) and not isinstance(error, socket.gaierror):
        return f"no connection ({error}); is the gateway on, and sshd running at that port?{note}"
    if isinstance(error, socket.gaierror):
        return f"no such host name ({error.strerror}); is it spelled right, and the machine on?"
    return f"no connection: {str(error) or type(error).__name__}{note}; try: ssh {_ssh_arguments(spec, login)}"
