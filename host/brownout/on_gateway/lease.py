#!/usr/bin/env -S python3 -IS
"""Runs on a gateway: changes links for a limited time, and undoes each change automatically unless it is renewed.

    brownout-lease set LEASE_S rate=BYTES_PER_S line,DEVICE...    limits the device's outgoing bandwidth: tc-tbf(8)
    brownout-lease set LEASE_S delay=MS|loss=PERCENT line,DEVICE...    delay or loss by tc-netem(8), if available
    brownout-lease set LEASE_S off air,DEVICE...           disables hostapd's access point, for all its stations
    brownout-lease set LEASE_S off air,DEVICE,MAC...       disconnects one station, and denies it for the lease
    brownout-lease renew LEASE_S WHAT...    extends the leases; exits with 3 if a change is no longer in effect
    brownout-lease clear [WHAT...]          undoes changes, whoever made them; prints those that it undid
    brownout-lease counts WHAT...           JSON: each change in effect -> what the kernel or hostapd reports
    brownout-lease netem                    JSON: whether the kernel has netem, and tc's error output

Every change expires (a dead man's switch). Each has two guards: processes that outlive the session and undo the change
when its lease runs out. If one is killed, the other replaces it. The next call undoes anything that is still left over.
Needs Python 3.9, tc or hostapd_cli, and permission to run them. Must not touch anything that has no lease, and must not
know about boards.
"""

import contextlib
import fcntl
import json
import os
import re
import select
import socket
import subprocess
import sys
import time

DEVICE = "[A-Za-z0-9_][A-Za-z0-9_.@:-]{0,14}"
STATION = "[0-9a-f]{2}(?::[0-9a-f]{2}){5}"
WHAT = re.compile("(line|air),(%s)(?:,(%s))?" % (DEVICE, STATION), re.ASCII)
LONGEST_LEASE_S = 3600.0
QUEUE = "500ms"  # packets queued for longer are dropped, as in a router
LEAST_BURST = 4096  # bytes: two packets; a smaller bucket might never hold enough tokens for one
BURST_S = 0.02
NOT_STANDING = 3
OVERDUE_S = 1.0  # a lease that expired this long ago has lost its guards
AGAIN_S = 1.0  # a guard that fails to undo its change retries at this interval, up to TRIES times
TRIES = 300
KERNELS = "0:"  # the handle of the kernel's default queueing disciplines
NO_NETEM = ("kind is unknown", "No such file or directory")  # tc's messages since and before Linux 4.17


class Failed(Exception):
    """A tool failed, or the arguments are wrong. The message is shown to the user."""


def call(*words):
    """Runs a tool and returns (exit code, stdout, stderr). Adds the sbin folders, which not every user has on PATH."""
    environment = dict(os.environ, PATH=os.environ.get("PATH", "/usr/bin:/bin") + ":/usr/sbin:/sbin")
    try:
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, env=environment, timeout=15)
    except (OSError, subprocess.TimeoutExpired) as error:
        return 127, "", "%s: %s" % (words[0], error)
    return done.returncode, done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace").strip()


class Line:
    """The outgoing traffic of a network device."""

    kept = ""

    def __init__(self, device):
        self.device = device

    def set(self, how):
        name, _, amount = how.partition("=")
        if name == "rate":
            rate = number(amount, 1, 1e10)
            burst = max(LEAST_BURST, int(rate * BURST_S))
            words = ["tbf", "rate", "%dbps" % rate, "burst", "%d" % burst, "latency", QUEUE]
        elif name == "delay":
            words = ["netem", "delay", "%gms" % number(amount, 0.01, 60000)]
        elif name == "loss":
            words = ["netem", "loss", "%g%%" % number(amount, 0.01, 100)]
        else:
            raise Failed("%r is not a valid setting for a line" % how)
        code, _, said = call("tc", "qdisc", "replace", "dev", self.device, "root", *words)
        if code:
            lacks = words[0] == "netem" and any(word in said for word in NO_NETEM)
            raise Failed(said + (': this kernel has no netem; set %s = "proxy" in [links]' % name if lacks else ""))

    def root(self):
        """Returns the kernel's description of the device's root queueing discipline."""
        code, shown, _ = call("tc", "-s", "-j", "qdisc", "show", "dev", self.device)
        return next((entry for entry in json.loads(shown or "[]") if entry.get("root")), {}) if not code else {}

    def taken(self):
        """Returns why the device is off limits, or "". `tc qdisc replace` would destroy an owner's discipline."""
        root = self.root()
        if root.get("handle", KERNELS) == KERNELS:
            return ""
        return 'its owner has set the queueing discipline %s; use "proxy" in [links] instead of tc' % root.get("kind")

    def keep(self):
        """Saves nothing, because the kernel restores its default discipline automatically."""

    def look(self):
        """Returns the counters of the device's tbf or netem discipline, or None if it has neither."""
        root = self.root()
        if root.get("kind") not in ("tbf", "netem"):
            return None
        return {key: root.get(key, 0) for key in ("packets", "bytes", "overlimits", "drops")}

    def undo(self):
        """Removes the discipline. If the device has disappeared, so has the discipline."""
        if self.look() is not None:
            code, _, said = call("tc", "qdisc", "del", "dev", self.device, "root")
            if code and self.look() is not None:
                raise Failed(said)


class Air:
    """A hostapd access point, or one of its stations. hostapd_cli exits with 0 whatever hostapd answers.

    hostapd checks its accept list before its deny list, so a station has to be removed from the accept list too. `kept`
    is the station's former entry there, such as VLAN_ID=0. It is stored in the lease, to outlive this process.
    """

    kept = ""

    def __init__(self, device, station):
        self.device = device
        self.station = station

    def ask(self, *words):
        code, answer, said = call("hostapd_cli", "-i", self.device, *words)
        if code:
            raise Failed(said or "hostapd_cli: exit code %d" % code)
        return answer

    def tell(self, *words):
        answer = self.ask(*words).strip()
        if answer != "OK":
            raise Failed("hostapd answered %r to %r" % (answer[:60], " ".join(words)))

    def enabled(self):
        state = re.search("^state=(.*)$", self.ask("status"), re.MULTILINE)
        if state is None:
            raise Failed("hostapd did not report its state")
        return state.group(1) != "DISABLED"

    def set(self, how):
        if how != "off":
            raise Failed("%r is not a valid setting for an access point" % how)
        if self.station:
            self.tell("deny_acl", "ADD_MAC", self.station)
            if self.kept:
                self.tell("accept_acl", "DEL_MAC", self.station)
            self.tell("deauthenticate", self.station)
        elif self.enabled():
            self.tell("disable")

    def listed(self, name):
        """Returns the station's entry in that access list, or an empty string if it is not listed."""
        return dict(re.findall("^(%s) (\\S*)$" % STATION, self.ask(name, "SHOW"), re.MULTILINE)).get(self.station, "")

    def taken(self):
        return "" if self.look() is None else "it is already off, without a lease; is someone else using it?"

    def keep(self):
        self.kept = self.listed("accept_acl") if self.station else ""

    def look(self):
        """The stations that are still connected; None if the access point is on, or the station not denied."""
        if self.station:
            if not self.listed("deny_acl") or self.listed("accept_acl"):
                return None
        elif self.enabled():
            return None
        stations = re.findall("^(%s)$" % STATION, self.ask("all_sta"), re.MULTILINE)
        return {"stations": [name for name in stations if self.station in (None, name)]}

    def undo(self):
        if self.station:
            if self.kept:
                self.tell("accept_acl", "ADD_MAC", self.station, self.kept)
            self.tell("deny_acl", "DEL_MAC", self.station)
        elif not self.enabled():
            self.tell("enable")


def thing(what):
    found = WHAT.fullmatch(what)
    if not found or (found.group(1) == "line" and found.group(3)):
        raise Failed("unknown target %r; use line,DEVICE or air,DEVICE or air,DEVICE,MAC" % what)
    return Line(found.group(2)) if found.group(1) == "line" else Air(found.group(2), found.group(3))


def folder():
    path = "/run/brownout-lease" if os.geteuid() == 0 else "/tmp/brownout-lease-%d" % os.geteuid()
    os.makedirs(path, mode=0o700, exist_ok=True)
    if os.stat(path).st_uid != os.geteuid():
        raise Failed("%s belongs to another user" % path)
    return path


def ending():
    """Returns the suffix of lease files. It names the network namespace, since device names can recur in others."""
    return "@%d.lease" % os.stat("/proc/self/ns/net").st_ino


def leases():
    """Returns the names of all targets that have, or had, a lease in this network namespace."""
    return sorted(name[: -len(ending())] for name in os.listdir(folder()) if name.endswith(ending()))


def now_s():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Lease:
    """A target's locked lease file. It holds `token deadline` and the target's `kept`, or is empty without a lease."""

    def __init__(self, what):
        self.thing = thing(what)
        self.what = what

    def __enter__(self):
        self.file = os.open(os.path.join(folder(), self.what + ending()), os.O_RDWR | os.O_CREAT, 0o600)
        fcntl.flock(self.file, fcntl.LOCK_EX)
        words = os.read(self.file, 200).split()
        self.token, self.until_s = (words[0].decode(), float(words[1])) if len(words) > 1 else ("", 0.0)
        self.thing.kept = words[2].decode() if len(words) > 2 else ""
        return self

    def write(self, token, until_s):
        self.token, self.until_s = token, until_s
        os.ftruncate(self.file, 0)
        os.pwrite(self.file, b"%s %f %s" % (token.encode(), until_s, self.thing.kept.encode()) if token else b"", 0)

    def end(self):
        self.thing.undo()
        self.write("", 0.0)

    def __exit__(self, *_error):
        os.close(self.file)


def put(lease_s, how, what):
    """Applies a change. Its guard starts first, so that a call killed half-way leaves nothing permanent behind."""
    with Lease(what) as lease:
        token, was = os.urandom(8).hex(), lease.token
        if not was:
            if taken := lease.thing.taken():
                raise Failed("%s: %s" % (what, taken))
            lease.thing.keep()
        lease.write(token, now_s() + lease_s)
        guard(what, token)
        try:
            lease.thing.set(how)
        except Failed:
            if not was:
                with contextlib.suppress(Failed):  # keeps the first error, which says why it failed
                    lease.thing.undo()
                lease.write("", 0.0)
            raise


def guard(what, token):
    """Starts a process that watches the lease, independent of this one."""
    child = os.fork()
    if child:
        os.waitpid(child, 0)
        return
    os.setsid()
    if os.fork():
        os._exit(0)
    nothing = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(nothing, stream)
    os.closerange(3, 256)  # drops the inherited lock on the lease, which belongs to the parent
    os.chdir("/")
    try:
        watch(what, token)
    finally:
        os._exit(0)


def watch(what, token):
    """Undoes the change when its lease expires, unless a newer lease replaced it. Keeps a second guard alive."""
    peer, failures = None, 0
    while failures < TRIES:
        with Lease(what) as lease:
            left_s = lease.until_s - now_s()
            if lease.token != token:
                return
            if left_s <= 0:
                try:
                    lease.end()
                    return
                except Failed:  # a guard has nowhere to report this; hostapd may be restarting
                    failures += 1
                    left_s = AGAIN_S
        if peer is None:
            peer = second()
        if select.select([peer], [], [], left_s)[0]:  # readable only when the peer has exited or was killed
            peer.close()
            peer = None


def second():
    """Forks a second guard that continues from here. Each guard's socket closes when the other guard dies."""
    mine, its = socket.socketpair()
    child = os.fork()
    if child:
        os.waitpid(child, 0)
        its.close()
        return mine
    if os.fork():
        os._exit(0)
    mine.close()
    return its


def sweep():
    """Undoes changes that have outlived their leases, which happens if both guards are killed together."""
    for what in leases():
        with Lease(what) as lease:
            if lease.token and lease.until_s < now_s() - OVERDUE_S:
                with contextlib.suppress(Failed):  # a command for this target will report the failure
                    lease.end()


def each(do, names):
    """Calls `do` for each name, and returns the results. Failures are raised together at the end."""
    given, failures = [], []
    for what in names:
        try:
            given.append(do(what))
        except Failed as error:
            failures.append("%s: %s" % (what, error))
    if failures:
        raise Failed("; ".join(failures))
    return given


def renew(lease_s, what):
    with Lease(what) as lease:
        if not lease.token or lease.thing.look() is None:
            return NOT_STANDING
        lease.write(lease.token, now_s() + lease_s)
    return 0


def clear(what):
    """Ends a lease. Returns its name if there was one."""
    with Lease(what) as lease:
        if not lease.token:
            return None
        lease.end()
        return what


def netem():
    """Tests whether the kernel has netem, by trying it in a temporary network namespace."""
    options = "-n" if os.geteuid() == 0 else "-rn"
    code, _, said = call("unshare", options, "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms")
    lacks = any(word in said for word in NO_NETEM) and "unshare:" not in said
    return {"netem": True if not code else False if lacks else None, "said": said}


def number(word, least, most):
    try:
        value = float(word)
    except ValueError:
        value = least - 1
    if not least <= value <= most:
        raise Failed("%r is not a number from %g to %g" % (word, least, most))
    return value


def main():
    verb, words = (sys.argv[1] if len(sys.argv) > 1 else ""), sys.argv[2:]
    if verb == "netem" and not words:
        print(json.dumps(netem()))
        return 0
    sweep()
    if verb == "set" and len(words) > 2:
        for what in words[2:]:
            put(number(words[0], 0.1, LONGEST_LEASE_S), words[1], what)
        return 0
    if verb == "renew" and len(words) > 1:
        lease_s = number(words[0], 0.1, LONGEST_LEASE_S)
        return max(each(lambda what: renew(lease_s, what), words[1:]))
    if verb == "clear":
        print(json.dumps([what for what in each(clear, words or leases()) if what]))
        return 0
    if verb == "counts" and words:
        looks = [(what, thing(what).look()) for what in words]
        print(json.dumps({what: found for what, found in looks if found is not None}))
        return 0
    print(__doc__, file=sys.stderr)
    return 2


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as error:
        sys.exit("brownout-lease: %s" % error)
