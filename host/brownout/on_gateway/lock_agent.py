"""Runs on a gateway: keeps the lock of a bench, for all computers that use it. The host sends this text with each call.

    python3 -c TEXT FILE

FILE holds the reservation, the process that is using the bench, the queue, and the last use that changed the boards.
Each line of input is a request in JSON, and is answered by a line with `granted` and that state:

    {"do": "show"}
    {"do": "hold", "who": WHO, "is_continued": B}           repeated as a sign of life, until `release`
    {"do": "reserve", "who": WHO, "for_s": S, "wait": B}    with `wait`, repeated until it is granted
    {"do": "unlock", "force": B}                            ends the reservation; with `force`, the process's turn too
    {"do": "guard", "undo": [ARGV...], "after_s": S}        repeated until `release`; see `Session.undo_if_abandoned`
    {"do": "end_run"}                                       the holder's run no longer awaits a resume
    {"do": "release"}

A process's turn and a place in the queue last as long as this program, which ends with its input, or after SILENCE_S
without a request. Needs only Python 3.9. Must not know about boards.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

SILENCE_S = 30.0
UNDO_TIMEOUT_S = 60.0
Record = dict[str, Any]


def identify_process(pid: int) -> list[object] | None:
    """Distinguishes a process from later ones with its pid, also after a reboot. None if it is gone."""
    try:
        with open("/proc/%d/stat" % pid, encoding="utf-8") as file:
            fields = file.read().rpartition(")")[2].split()
        with open("/proc/sys/kernel/random/boot_id", encoding="utf-8") as file:
            return None if fields[0] == "Z" else [pid, fields[19], file.read().strip()]
    except OSError:
        return None


def is_alive(entry: Record) -> bool:
    return bool(identify_process(entry["session"][0]) == entry["session"])


def have_same(keys: Sequence[str], first: Record, second: Record) -> bool:
    return all(first[key] == second[key] for key in keys)


def is_same_user(first: Record, second: Record) -> bool:
    return have_same(("owner", "host"), first, second)


def is_same_holder(process: Record, who: Record) -> bool:
    """A process may come back on a new connection, and a run in a new process."""
    if who.get("use") and process.get("use") == who["use"]:
        return have_same(("owner", "host", "purpose"), process, who)
    return have_same(("owner", "host", "pid", "started"), process, who)


def was_used_by_another(last_use: Record | None, who: Record) -> bool:
    return last_use is not None and bool(who.get("use")) and last_use["use"] != who["use"]


@contextlib.contextmanager
def edit_state(path: str) -> Iterator[Record]:
    """Yields the state without what has expired. It is rewritten in place, which a full disk usually allows."""
    os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
    with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        text = file.read()
        state: Record = {"reservation": None, "process": None, "queue": [], "guard": None, "last_use": None}
        with contextlib.suppress(ValueError):  # it is new, or the gateway lost power while writing it
            state.update(json.loads(text))
        if state["reservation"] and state["reservation"]["until"] < time.time():
            state["reservation"] = None
        if state["process"] and not is_alive(state["process"]):
            state["process"] = None
        state["queue"] = list(filter(is_alive, state["queue"]))
        yield state
        if json.dumps(state) != text:
            file.seek(0)
            file.write(json.dumps(state))
            file.truncate()
            os.fsync(file.fileno())


def read_process_lock(path: os.PathLike[str]) -> Record | None:
    """The entry of the process that has the bench; None if there is none."""
    with contextlib.suppress(OSError, ValueError), open(path, encoding="utf-8") as file:
        process = json.load(file)["process"]
        return process if process and is_alive(process) else None
    return None


class Session:
    """The requests of one host's process. Each returns whether it is granted."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.id = identify_process(os.getpid())
        self.has_held = False
        self.undo_commands: list[list[str]] = []
        self.undo_after_s = 0.0

    def is_mine(self, entry: Record | None) -> bool:
        return entry is not None and entry["session"] == self.id

    def is_next(self, state: Record, who: Record) -> bool:
        return not state["queue"] or self.is_mine(state["queue"][0]) or is_same_user(state["queue"][0], who)

    def do_show(self, _state: Record) -> bool:
        return True

    def do_hold(self, state: Record, who: Record, is_continued: bool = False) -> bool:
        """Whoever changes the boards has an id, `use`. is_continued: it is refused if another one has come since."""
        process, reservation = state["process"], state["reservation"]
        if self.has_held:
            return self.is_mine(process)
        if is_continued and was_used_by_another(state["last_use"], who):
            return False
        if process is not None:
            self.has_held = is_same_holder(process, who)
        else:
            self.has_held = self.is_next(state, who) if reservation is None else is_same_user(reservation, who)
        if self.has_held:
            state["process"] = dict(who, session=self.id)
            if who.get("use"):
                state["last_use"] = who
        return self.has_held

    def do_reserve(self, state: Record, who: Record, for_s: float, wait: bool) -> bool:
        queue = state["queue"]
        if wait and not any(map(self.is_mine, queue)):
            queue.append(dict(who, for_s=for_s, session=self.id))
        if (
            state["process"]
            or state["reservation"]
            or not (self.is_mine(queue[0]) if wait else self.is_next(state, who))
        ):
            return False
        state["queue"] = [entry for entry in queue if not self.is_mine(entry)]
        state["reservation"] = dict(who, until=time.time() + for_s)
        return True

    def do_unlock(self, state: Record, force: bool) -> bool:
        state.update(dict.fromkeys(("reservation", "process") if force else ("reservation",)))
        return True

    def do_guard(self, state: Record, undo: list[list[str]], after_s: float) -> bool:
        self.undo_commands, self.undo_after_s = undo, after_s
        state["guard"] = {"session": self.id}
        return True

    def do_end_run(self, state: Record) -> bool:
        if self.is_mine(state["process"]) and "run" in (state["last_use"] or {}):
            state["last_use"]["run"]["awaits_resume"] = False
        return True

    def do_release(self, state: Record) -> bool:
        self.undo_commands = []
        if self.is_mine(state["process"]):
            state["process"] = None
        return True

    def answer(self, line: bytes) -> bytes:
        request = json.loads(line)
        with edit_state(self.path) as state:
            is_granted = getattr(self, "do_" + request.pop("do"))(state, **request)
        place = next((index for index, entry in enumerate(state["queue"]) if self.is_mine(entry)), None)
        return json.dumps(dict(state, granted=is_granted, place=place, now=time.time())).encode() + b"\n"

    def serve(self) -> float:
        """Returns for how long the host has been silent."""
        pending = b""
        while select.select([0], [], [], self.undo_after_s or SILENCE_S)[0]:
            data = os.read(0, 65536)
            if not data:
                return 0.0
            *lines, pending = (pending + data).split(b"\n")
            with contextlib.suppress(BrokenPipeError):  # the end of the input follows
                os.write(1, b"".join(map(self.answer, lines)))
        return self.undo_after_s

    def undo_if_abandoned(self, silent_s: float) -> None:
        """Runs the guard's commands `after_s` after the host has vanished, unless another guard has taken over."""
        if not self.undo_commands:
            return
        time.sleep(self.undo_after_s - silent_s)
        with edit_state(self.path) as state:
            for argv in self.undo_commands if self.is_mine(state["guard"]) else ():
                with contextlib.suppress(OSError, subprocess.TimeoutExpired):  # nobody is left to tell
                    null = subprocess.DEVNULL
                    subprocess.run(argv, stdin=null, stdout=null, stderr=null, timeout=UNDO_TIMEOUT_S, check=False)


if __name__ == "__main__":
    session = Session(os.path.join(os.path.expanduser("~"), sys.argv[1]))
    session.undo_if_abandoned(session.serve())
