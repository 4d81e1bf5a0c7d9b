"""A stand-in gateway with one processor, in simulated time, and a simulated run whose switches are behind it.

Each login and each command needs some of that processor, so they slow each other down. One that the host has given up
goes on. Only paramiko and the threads of the serial tunnel are replaced: the connection's rules, the lock's sessions,
the watch for gateways and the run are the product's own.
"""

from __future__ import annotations

import re
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from types import SimpleNamespace

from brownout.config.rig.boards import GatewaySpec
from brownout.errors import RigError
from brownout.hardware.gateway.connection import CONNECT_TIMEOUT_S, GatewayUnreachableError, SshGateway
from brownout.hardware.gateway.lock_session import LockSession
from brownout.hardware.gateway.login_shell import MARKER
from brownout.hardware.gateway.serial_tunnel import RETRY_S
from brownout.labs.bench.outages import GatewayPresence
from brownout.labs.shared_lock import RENEWAL_INTERVAL_S
from simulated_mishaps import UnluckyTestbed

# What each takes alone at the speed 1, which is about a third of its time in the guest of `make real-gateway`.
HANDSHAKE_S, LOGIN_S, SHELL_S, TOOL_S, PYTHON_S = 0.4, 0.4, 0.05, 0.4, 0.4
COLD_FACTOR = 5  # the first tool after a boot loads the kernel's modules
SLICE_S = 0.1
TIMED_OUT = 124


class Machine:
    """processes: those that the host has started, and that have not ended."""

    def __init__(self, clock, speed):
        self.clock, self.speed = clock, speed
        self.is_up, self.is_cold, self.boot_number = True, False, 0
        self.processes, self.most_processes, self.started = [], 0, []
        self._busy_count = 0

    def compute(self, work_s, limit_s=float("inf")):
        """Returns False if the limit or a reboot has come first."""
        boot_number, deadline_ns = self.boot_number, self.clock.now_ns() + limit_s * 1e9
        self._busy_count += 1
        while work_s > 0 and boot_number == self.boot_number and self.clock.now_ns() < deadline_ns:
            share = self.speed / self._busy_count
            self.clock.sleep(min(SLICE_S, work_s / share))
            work_s -= SLICE_S * share
        self._busy_count -= 1
        return work_s <= 0

    @contextmanager
    def keep_process(self, name):
        self.processes.append(name)
        self.started.append(name)
        self.most_processes = max(self.most_processes, len(self.processes))
        try:
            yield
        finally:
            self.processes.remove(name)

    def start_services(self, count, work_s):
        for _ in range(count):
            self.clock.start(partial(self.compute, work_s), "a service starts")

    def reboot(self, down_s, service_count, service_s):
        self.is_up, self.is_cold = False, True
        self.boot_number += 1
        self.clock.sleep(down_s)
        self.is_up = True
        self.start_services(service_count, service_s)


class Connection:
    """As much of Fabric's connection, and of paramiko's client and transport, as SshGateway uses."""

    channel_timeout = CONNECT_TIMEOUT_S
    watch_peer = nullcontext

    def __init__(self, machine):
        self.machine, self.client, self.transport = machine, self, self
        self.has_exchanged_keys = self._is_closed = False
        self._boot_number = machine.boot_number

    @property
    def is_connected(self):
        return not self._is_closed and self._boot_number == self.machine.boot_number

    def is_answering(self, _timeout_s):
        return self.is_connected

    def close(self):
        self._is_closed = True

    def open(self):
        with self.machine.keep_process("login"):
            self.has_exchanged_keys = self.machine.compute(HANDSHAKE_S)
            if not (self.is_connected and self.machine.compute(LOGIN_S)):
                raise GatewayUnreachableError("gateway east: no connection")

    def run(self, line, **_options):
        limit_s, program = re.search(r"timeout -k \d+ (\S+) (\S+)", line).groups()
        outcome = SimpleNamespace(exited=-1, stdout=MARKER, stderr="")

        def run_process():
            with self.machine.keep_process(program):
                work_s = {"true": 0.0, "hangs": float("inf")}.get(program, TOOL_S)
                if work_s and self.machine.is_cold:
                    work_s, self.machine.is_cold = work_s * COLD_FACTOR, False
                has_ended = self.machine.compute(SHELL_S) and self.machine.compute(work_s, float(limit_s))
                if self.is_connected:
                    outcome.exited = 0 if has_ended else TIMED_OUT

        process = self.machine.clock.start(run_process, program)
        while process.is_alive() and self.is_connected:
            process.join(1.0)
        return outcome

    def open_session(self):
        return Session(self)


class Session:
    """A program in Python that answers each line, and ends with its session."""

    event = SimpleNamespace(set=lambda: None)

    def __init__(self, connection):
        self.transport, self._machine = connection, connection.machine
        self._has_started, self._has_ended = self._machine.clock.signal(), self._machine.clock.signal()
        self._is_closed, self._request_count, self._greeting = False, 0, MARKER.encode()

    def exec_command(self, line):
        self._machine.clock.start(
            partial(self._serve, "keeper" if "keeps the lock" in line.replace("' '", "") else "agent"), "serves"
        )

    def _serve(self, name):
        with self._machine.keep_process(name):
            self._machine.compute(PYTHON_S)
            self._has_started.set()
            while self.transport.is_connected and not self._is_closed:
                self._machine.clock.sleep(0.5)
        self._has_ended.set()

    def _greet(self):
        greeting, self._greeting = self._greeting, b""
        return greeting

    def sendall(self, _data):
        self._request_count += 1

    def recv(self, _most):
        self._has_started.wait()
        if self._request_count and self.transport.is_connected:
            self._request_count -= 1
            return self._greet() + b'{"granted": true}\n'
        self._has_ended.wait()
        return b""

    def recv_stderr_ready(self):
        return False

    def close(self):
        self._is_closed = True


class StandInGateway(SshGateway):
    def __init__(self, machine):
        super().__init__(GatewaySpec("east", "ssh", host="stand-in.invalid", user="pi"), clock=machine.clock)
        self._machine = machine

    def _open_connection(self):
        if not self._machine.is_up:
            self.clock.sleep(CONNECT_TIMEOUT_S)
            raise GatewayUnreachableError("gateway east: no connection (timed out)")
        self._shake_hands(connection := Connection(self._machine))
        return connection


class CommandSwitch:
    """A switch that needs a command on the gateway for each call."""

    def __init__(self, switch, gateway):
        self._switch, self._gateway = switch, gateway

    def __getattr__(self, name):
        def call(*arguments, **options):
            if name != "silences":
                self._gateway.run(["tool"])
            return getattr(self._switch, name)(*arguments, **options)

        return call


class WeakGatewayTestbed(UnluckyTestbed):
    """Keeps the sessions that a run on a bench has: the serial agent, the probe, and two keepers."""

    def __init__(self, run_plan, speed, reboots):
        """reboots: for each, when it comes after the last one's end, and the arguments of `Machine.reboot`."""
        super().__init__(run_plan, [])
        self.machine = Machine(self.clock, speed)
        self._reboots, self._gateway = reboots, StandInGateway(self.machine)
        self._tunnel = SimpleNamespace(broken_since_ns=None, last_break_ns=None, lock_error=None)
        self._presence = GatewayPresence()
        self._presence.add_gateway(self._gateway, self._tunnel)
        for name in ("power", "link"):
            setattr(self, name, CommandSwitch(getattr(self, name), self._gateway))
        tasks = [self._carry_ports, partial(self._probe, StandInGateway(self.machine)), self._reboot]
        tasks += [partial(self._keep_lock, LockSession(StandInGateway(self.machine), path)) for path in ("a", "b")]
        for task in tasks:
            self.clock.start(task, "uses the gateway")

    def unreachable_gateways(self):
        return self._presence.list_unreachable()

    def _reboot(self):
        for after_s, *arguments in self._reboots:
            self.clock.sleep(after_s)
            self.machine.reboot(*arguments)

    def _carry_ports(self):
        while True:
            with suppress(RigError):
                stream = self._gateway.open_stream(["agent"])
                self._tunnel.broken_since_ns, self.world.has_gateway = None, True
                stream.receive()
                self._tunnel.broken_since_ns, self.world.has_gateway = self.now_ns(), False
            self.clock.sleep(RETRY_S)

    def _probe(self, gateway):
        while True:
            with suppress(RigError):
                gateway.open_stream(["probe"]).receive()
            self.clock.sleep(RENEWAL_INTERVAL_S)

    def _keep_lock(self, session):
        while True:
            with suppress(RigError):
                session.request("hold")
            self.clock.sleep(RENEWAL_INTERVAL_S)
