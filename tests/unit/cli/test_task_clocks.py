"""Without a terminal, the periodic progress line shows how long each current task has been running."""

from __future__ import annotations

from types import SimpleNamespace

from brownout.cli.progress import LiveProgress, TaskTimer
from brownout.hardware.flashing.flash import _SlowBoardReporter


def test_boards_have_separate_clocks() -> None:
    clocks = TaskTimer(0.0)
    for now_s in range(9):
        clocks.record_report("b1: reading", False, now_s)
        clocks.record_report("b2: reading" if now_s < 5 else "b2: writing", False, now_s)
    assert clocks.describe_running_tasks(8.0) == "b1: reading (8 s so far); b2: writing (3 s so far)"


def test_note_is_not_repeated_as_a_task() -> None:
    clocks = TaskTimer(0.0)
    clocks.record_report("booting", False, 1.0)
    clocks.record_report("the campaign is slowed down", True, 5.0)
    assert clocks.describe_running_tasks(21.0) == "booting (20 s so far)"


def test_finished_and_replaced_tasks_are_dropped() -> None:
    clocks = TaskTimer(0.0)
    clocks.record_report("healing", False, 0.0)
    clocks.record_report("collecting", False, 0.5)
    assert clocks.describe_running_tasks(4.5) == "collecting (4 s so far)"
    clocks.record_report("collecting", True, 6.0)
    assert clocks.describe_running_tasks(10.0) == "working (4 s so far)"
    clocks.record_report("healing", False, 11.0)
    assert clocks.describe_running_tasks(15.0) == "healing (4 s so far)"


def test_many_tasks_are_summarised() -> None:
    clocks = TaskTimer(0.0)
    for number in range(20):
        clocks.record_report(f"b{number}", False, 0.0)
    assert clocks.describe_running_tasks(1.0).endswith("b3 (1 s so far); 16 more")


def test_silence_is_broken_by_the_latest_report_if_there_is_one(capsys, monkeypatch):
    """Otherwise each report would be followed by a second line that only names the same task."""
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr("brownout.cli.progress.time", SimpleNamespace(monotonic=lambda: clock.now_s))
    progress = LiveProgress(live=False)
    for second in range(17):
        clock.now_s = float(second)
        if second < 10:
            progress("shrink", second, 0, f"try {second}")
        progress.break_silence(clock.now_s)
    lines = capsys.readouterr().err.splitlines()
    assert lines == ["shrink: try 0", "shrink: try 4", "shrink: try 8", "shrink: try 9", "shrink (16 s so far)"]


def test_terminal_keeps_a_row_only_for_what_is_going_on(monkeypatch) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    notes = []
    with LiveProgress() as progress:
        monkeypatch.setattr(progress, "print_above", notes.append)
        for report in [("flashing", 0, 5), ("b1: reading", 0, 0), ("b1: reading", 1, 1), ("flashing", 5, 5)]:
            progress(*report)
        for report in [("b1: reading", 1, 1), ("a warning", 1, 1), ("a warning", 1, 1), ("judging", 0, 1)]:
            progress(*report)
        assert [task.description for task in progress._bars.tasks] == ["judging"]
        progress("judging", 1, 1)
        assert [task.description for task in progress._bars.tasks] == ["working"]
    assert notes == ["a warning"]


def test_each_step_of_a_slow_board_ends_although_it_changes_at_any_moment() -> None:
    class HurriedSession:
        steps = iter(["interrupting it", "interrupting it", "reading its files", "writing", "writing", "restarting"])

        @property
        def step(self):
            return next(self.steps), 0, 0

    is_open = {}
    reporter = _SlowBoardReporter(lambda what, done, _total: is_open.update({what: not done}))
    reporter._slow_at_s, reporter.sessions["b1"] = 0.0, HurriedSession()
    for _ in range(3):
        reporter.report_steps()
    reporter.sessions.clear()
    reporter.report_steps()
    assert len(is_open) > 1 and not any(is_open.values())
