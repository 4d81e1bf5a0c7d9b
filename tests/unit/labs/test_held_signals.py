"""Ctrl-C during a simulated run never tears a board's step, and always ends the run."""

import json
import signal
from itertools import count
from random import Random
from types import SimpleNamespace

import pytest
from brownout import runner
from brownout.config.campaign.file import load_campaign
from brownout.config.rig.file import load_rig
from brownout.labs.simulated import held_signals
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.flash import SimFlash
from brownout.labs.simulated.tasks import VirtualClock
from brownout.subjects.programs.real_time import RealTimeEngine


def press_ctrl_c():
    signal.raise_signal(signal.SIGINT)


def run_with_call(engine, call):
    """Makes the call in the middle of a run that would go on for an hour."""
    clock = VirtualClock(engine)
    engine.call_at(1000, call)
    clock.run(lambda: clock.sleep(3600))


@pytest.mark.parametrize("make_engine", [SimEngine, RealTimeEngine])
@pytest.mark.parametrize("signals_at_once", [1, 2])
def test_call_is_finished_before_the_interrupt(make_engine, signals_at_once, monkeypatch):
    monkeypatch.setattr(held_signals, "time", SimpleNamespace(monotonic=lambda: 0.0))
    engine, finished = make_engine(), []

    def call():
        for _ in range(signals_at_once):
            press_ctrl_c()
        finished.append(True)

    with pytest.raises(KeyboardInterrupt):
        run_with_call(engine, call)
    assert finished
    assert engine.now_ns < 3600e9
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if isinstance(engine, RealTimeEngine):
        engine.close()


def test_second_ctrl_c_does_not_wait_for_the_call(monkeypatch):
    monkeypatch.setattr(held_signals, "time", SimpleNamespace(monotonic=count().__next__))
    survived = []

    def call():
        for press in (1, 2):
            press_ctrl_c()
            survived.append(press)

    with pytest.raises(KeyboardInterrupt):
        run_with_call(SimEngine(), call)
    assert survived == [1]


def test_ctrl_c_during_the_last_call_is_not_lost():
    with pytest.raises(KeyboardInterrupt):
        VirtualClock(SimEngine()).run(press_ctrl_c)


@pytest.mark.rest
@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(8))
def test_ctrl_c_during_a_write_to_flash_blames_no_board(seed, tmp_path, monkeypatch):
    write, write_numbers, finished = SimFlash.writeblocks, count(), []
    interrupted_write = Random(seed).randrange(40, 120)

    def write_and_interrupt(*arguments):
        write(*arguments)
        if next(write_numbers) == interrupted_write:
            press_ctrl_c()
            finished.append(True)

    monkeypatch.setattr(SimFlash, "writeblocks", write_and_interrupt)
    with pytest.raises(KeyboardInterrupt, match="the rig is healed"):
        runner.run(load_campaign("soak"), load_rig("sim"), seed, tmp_path)
    (folder,) = tmp_path.iterdir()
    assert json.loads((folder / "verdict.json").read_text())["verdict"] == "unknown"
    assert finished
