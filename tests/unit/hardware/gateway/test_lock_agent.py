"""The gateway's lock, with real processes as its sessions."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import ExitStack

import pytest
from brownout.hardware.gateway.setup import ON_GATEWAY_FOLDER

PROGRAM = (ON_GATEWAY_FOLDER / "lock_agent.py").read_text(encoding="utf-8")


@pytest.fixture
def open_session(tmp_path):
    with ExitStack() as stack:

        def start(owner, host="laptop", program=PROGRAM, **more):
            command = [sys.executable, "-IS", "-c", program, str(tmp_path / "lock.json")]
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            who = {"owner": owner, "host": host, "purpose": "", "pid": process.pid, "started": "1", **more}

            def request(verb, **fields):
                fields |= {"who": who} if verb in ("hold", "reserve") else {}
                process.stdin.write(json.dumps({"do": verb, **fields}).encode() + b"\n")
                process.stdin.flush()
                return json.loads(process.stdout.readline())["granted"]

            request.process = process
            return request

        yield start


def test_lock_expires_when_its_holder_falls_silent(open_session):
    sleeper, other = (
        open_session("anna", program=PROGRAM.replace("SILENCE_S = 30.0", "SILENCE_S = 0.3")),
        open_session("ben"),
    )
    assert sleeper("hold")
    sleeper.process.wait(30)
    assert other("hold")
    assert not open_session("anna")("hold")


def test_reservation_admits_only_its_owner_at_her_computer(open_session):
    assert open_session("pi")("reserve", for_s=60, wait=False)
    assert not open_session("pi", "another laptop")("hold")
    assert open_session("pi")("hold")
    assert not open_session("pi")("hold")


def test_expired_reservation_and_damaged_file_block_nobody(open_session, tmp_path):
    (tmp_path / "lock.json").write_text('{"reservation": {"ow')
    assert open_session("anna")("reserve", for_s=-1, wait=False)
    assert open_session("ben")("hold")


def test_queue_is_served_in_order_and_forgets_the_dead(open_session):
    holder, *waiters = (open_session(name) for name in ("anna", "ben", "cleo", "dan"))
    assert holder("hold")
    assert not any(waiter("reserve", for_s=60, wait=True) for waiter in waiters)
    holder("release")
    waiters[0].process.kill()
    waiters[0].process.wait()
    assert not open_session("eve")("hold")
    assert [waiter("reserve", for_s=60, wait=True) for waiter in waiters[:0:-1]] == [False, True]


@pytest.mark.parametrize(("ending", "is_undone"), [("vanishes", True), ("releases", False), ("is replaced", False)])
def test_guard_acts_only_for_a_host_that_vanished(open_session, tmp_path, ending, is_undone):
    guard, successor = open_session("anna"), open_session("ben")
    successor("show")
    guard("guard", undo=[["no such tool"], ["touch", str(tmp_path / "undone")]], after_s=1.0)
    if ending == "releases":
        guard("release")
    elif ending == "is replaced":
        successor("guard", undo=[], after_s=60)
    guard.process.stdin.close()
    guard.process.wait(30)
    assert (tmp_path / "undone").exists() == is_undone


def test_run_takes_its_own_lock_back_and_no_other(open_session):
    earlier_process = open_session("anna", use="night")
    assert earlier_process("hold")
    assert not open_session("anna", use="another night")("hold")
    assert not open_session("anna", "another laptop", use="night")("hold", is_continued=True)
    assert open_session("anna", use="night")("hold", is_continued=True)
    assert not earlier_process("hold")


@pytest.mark.parametrize(("visitor", "may_go_on"), [({}, True), ({"use": "flash"}, False)])
def test_run_goes_on_only_if_nobody_has_changed_its_boards(open_session, visitor, may_go_on):
    for session in open_session("anna", use="night"), open_session("ben", **visitor):
        assert session("hold") and session("release")
    assert open_session("anna", use="night")("hold", is_continued=True) == may_go_on
