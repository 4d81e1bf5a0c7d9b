"""A time limit ends `explore` and `shrink` wherever they are. The tests ring the alarm themselves, and time nothing."""

import signal
import subprocess

import pytest
from brownout.cli import last_find
from brownout.search import one_seed
from brownout.search.shrink import shrink
from cli_runner import run_brownout, run_brownout_json
from notes_protocol import add, write_notes

pytestmark = pytest.mark.rest


def ring_alarm(*_arguments, **_options):
    assert 0 < signal.getitimer(signal.ITIMER_REAL)[0] <= 302
    signal.raise_signal(signal.SIGALRM)


def test_explore_cuts_a_seed_short_and_says_so(tmp_path, monkeypatch):
    write_notes(tmp_path)
    monkeypatch.setattr(one_seed, "try_first", ring_alarm)
    screen = run_brownout("explore", "notes.toml", "--time-limit", "5m", "--jobs", "1", folder=tmp_path, code=3).stdout
    assert "cut the last seed short" in screen


def test_the_limit_of_shrink_covers_the_repetition_of_a_seed_and_each_simulation(tmp_path, monkeypatch):
    write_notes(tmp_path, *add(request="1 / 0"))
    run_brownout_json(tmp_path, "explore", "notes.toml", "--jobs", "1", allowed_codes=(1,))

    def time_out(arguments, *, timeout, **_options):
        assert 0 <= timeout <= 300
        raise subprocess.TimeoutExpired(arguments, timeout)

    with monkeypatch.context() as patch:
        patch.setattr(last_find.subprocess, "run", time_out)
        assert "longer than the --time-limit" in run_brownout("shrink", folder=tmp_path, code=2).stderr

    run_brownout("run", "notes.toml", "--rig", "sim", folder=tmp_path, code=1)
    monkeypatch.setattr(shrink, "choose_check", ring_alarm)
    assert "give it more: brownout shrink" in run_brownout("shrink", folder=tmp_path, code=2).stderr
