"""Lets supplies sink and come back: the brown-out itself.

Proven by the supply's own reading where the voltage is lowest. What the boards did is told when it is over: they went
on, or started anew, for whatever reason they give.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import pairwise
from typing import Any

from ...faults.voltage import between, corners, lowest
from ...history.types import FaultStage
from .life import ActiveFault

STEP_S = 0.01  # a supply that takes longer for a command makes fewer and larger steps
SLACK_V, SLACK = 0.05, 0.02  # by which a reading may be off: so much, or that share of it


def run(life: ActiveFault) -> None:
    parameters, testbed = life.fault.parameters, life.testbed
    known_v = life.shared.sags.own_v
    for board, reading in life.supply.read(life.boards).items():
        if reading.volts:  # one that is off reads 0 V
            known_v.setdefault(board, round(reading.volts, 2))  # of the first sag: nothing else changes it
    own_v = {board: known_v[board] for board in life.boards if board in known_v}
    boots, starts, from_ns = testbed.watch.boots(life.boards), _starts(life), testbed.now_ns()
    life.note(FaultStage.APPLIED, {**parameters, "last_boots": boots})
    proofs: list[bool] = []

    def look() -> None:
        if not proofs:
            proofs.append(_prove(life, own_v))

    try:
        for turn in range(int(parameters["times"])):
            late_s = from_ns / 1e9 + turn * float(parameters["period_s"]) - testbed.now_ns() / 1e9
            if life.shared.stop.wait(max(0.0, late_s)) or not _sink(life, own_v, look):
                break
    finally:
        _set(life, own_v)
    life.note(FaultStage.HEALED, _what_they_did(life, boots, starts, from_ns))


def _sink(life: ActiveFault, own_v: Mapping[str, float], look: Callable[[], None]) -> bool:
    """One sag; False where the run is broken off. look: called at the lowest point."""
    testbed, stop = life.testbed, life.shared.stop
    began_ns = testbed.now_ns()
    course = corners(life.fault.for_s, life.fault.parameters)
    bottom = lowest(course)
    for place, (before, after) in enumerate(pairwise(course), 1):
        is_level = before.volts == after.volts
        while (left_s := after.at_s - (testbed.now_ns() - began_ns) / 1e9) > 0:
            if stop.wait(left_s if is_level else min(STEP_S, left_s)):
                return False
            if not is_level:
                at_s = (testbed.now_ns() - began_ns) / 1e9
                _set(life, {board: between(before, after, at_s, own) for board, own in own_v.items()})
        if not is_level:
            _set(life, {board: after.of(own) for board, own in own_v.items()})  # whatever a step has left out
        if place == bottom:
            look()
        # A supply that is slow to get there, or to be read, stays there as long as any other.
        began_ns += max(0, testbed.now_ns() - began_ns - int(after.at_s * 1e9))
    return True


def _set(life: ActiveFault, volts: Mapping[str, float]) -> None:
    with life.shared.switching(volts):
        changed = life.shared.sags.want(life.fault.id, volts)
        for now_v in sorted(set(changed.values())):
            life.supply.set([board for board in changed if changed[board] == now_v], now_v)


def _prove(life: ActiveFault, own_v: Mapping[str, float]) -> bool:
    told = {"dip_v", "to_v"} & set(life.fault.parameters)
    wanted = min(float(life.fault.parameters[name]) for name in told)
    readings = life.supply.read(life.boards)
    most_v = wanted + max(SLACK_V, SLACK * wanted)
    low = [
        board
        for board, reading in readings.items()
        if reading.volts <= most_v and reading.volts < own_v.get(board, 0.0) and (reading.volts or not wanted)
    ]
    evidence: dict[str, Any] = {}
    for board, reading in readings.items():
        current = {} if reading.amperes is None else {"amperes": reading.amperes}
        evidence[board] = {"volts": reading.volts, **current, **dict(reading.evidence)}
    proven = len(low) == len(life.boards)  # a supply that is off reads 0 V, whatever it was told
    life.record_proof(proven, evidence)
    return proven


def _starts(life: ActiveFault) -> dict[str, Any]:
    """How often each board has started, where its switch counts that."""
    return {board: state.evidence.get("starts") for board, state in life.testbed.power.state(life.boards).items()}


def _what_they_did(
    life: ActiveFault, boots: Mapping[str, int], starts: Mapping[str, Any], from_ns: int
) -> dict[str, dict[str, Any]]:
    """Boards that have started since, or have given up and are about to, tell of a new boot; the others went on."""
    now, heard = _starts(life), life.testbed.watch.boots(life.boards)

    def anew(boards: Iterable[str]) -> list[str]:
        return [
            board
            for board in boards
            if now[board] != starts[board]
            or heard.get(board) != boots.get(board)
            or life.testbed.watch.degraded(board, from_ns) is not None
        ]

    dark = [board for board, state in life.testbed.power.state(life.boards).items() if not state.on]  # by another fault
    restarted = anew(board for board in life.boards if board not in dark)
    went_on = [board for board in life.boards if board not in (*dark, *restarted)]
    return {
        **{board: {"on": False} for board in dark},
        **{board: {"went_on": True} for board in went_on},
        **life.boot_evidence(restarted, boots),
    }
