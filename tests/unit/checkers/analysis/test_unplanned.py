"""What no fault explains is named, with board and time; what a fault, a board or a rig does by design is not."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.checkers import crashes, faults, liveness
from brownout.checkers.analysis.run.anomalies import find_anomalies
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.analysis.timeline.unplanned import POWER_LOSS, RESTART, SILENCE, UnplannedIncident
from brownout.config.rig.file import load_rig
from brownout.history.consoles.lines import ConsoleLineReader
from brownout.history.consoles.parser import ConsoleParser
from brownout.history.consoles.replica_console import ReplicaConsole
from brownout.history.consoles.tracebacks import TracebackFinder
from brownout.history.types import Verdict
from brownout.verdicts import check_history
from history_builder import SECOND_NS, HistoryBuilder, build_healthy_run
from simulated_ports import LOADS, POWER_ON, READ_ERROR, ROM_WATCHDOG, format_rom_start
from unplanned_failures import assert_power_losses_are_reported, simulate_unplanned_failures

BOUND_S = 5.0  # of the run that history_builder makes


def unplanned_incidents(builder: HistoryBuilder, **manifest: object) -> list[UnplannedIncident]:
    return Run(builder.history(**manifest)).unplanned


def emit_metrics(builder: HistoryBuilder, *boards: str, for_s: float) -> None:
    for _ in range(int(for_s / 2)):
        builder.advance_time(2.0)
        for board in boards:
            builder.emit(board, "metrics", channel="mqtt", late_worst_ms=1)


# A plug that somebody pulls.


def test_unplanned_power_loss_keeps_verdict_valid() -> None:
    builder = build_healthy_run()
    pulled_s = builder.now_ns / SECOND_NS
    builder.advance_time(15.0)
    builder.boot("b2")
    builder.write("b1", "shape", "square")
    builder.emit_digests()
    history = builder.history()
    (anomaly,) = find_anomalies(history)
    assert (anomaly.kind, anomaly.board) == (POWER_LOSS, "b2")
    assert f"last heard at {pulled_s:.1f} s, started again at {pulled_s + 15:.1f} s" in anomaly.detail
    check = faults.check(Run(history))
    assert check.verdict is Verdict.VALID
    assert "1 fault applied, proven and healed. No fault explains that b2 lost power" in check.detail
    assert [check["name"] for check in check_history(history)["checks"] if check["verdict"] != "valid"] == []


def test_missed_bound_verdict_depends_on_reset_cause() -> None:
    for cause, verdict in (("power on", Verdict.UNKNOWN), ("watchdog", Verdict.INVALID)):
        builder = build_healthy_run()
        builder.run_operation("put", "k0", "x", boards=["b1", "b2"], voting=["b1", "b2"])
        builder.advance_time(BOUND_S - 1)
        builder.boot("b3", reset_cause=cause)
        builder.advance_time(BOUND_S - 1)  # less than the bound since it is back, more since it fell behind
        builder.run_operation("put", "k0", "y", boards=["b1", "b2"], voting=["b1", "b2"])
        check = liveness.check(Run(builder.history()))
        assert check.verdict is verdict, check
        assert "b3" in check.detail
    assert [event.kind for event in unplanned_incidents(builder)] == [RESTART]


def test_cut_is_unproven_if_others_lost_power() -> None:
    builder = build_healthy_run()
    builder.record_fault("f02", "cut", "planned", "b2")
    builder.record_fault("f02", "cut", "applied", "b2")
    builder.record_fault("f02", "cut", "proven", "b2")
    builder.advance_time(1.0)
    builder.boot("b1", "b2", "b3")  # one switch for all ports
    builder.record_fault("f02", "cut", "healed", "b2")
    check = faults.check(Run(builder.history()))
    assert check.verdict is Verdict.UNKNOWN
    assert check.detail.startswith(
        "fault f02 (cut) does not count as proven, since others lost power too: b1 lost power, last heard"
    )
    assert "; b3 lost power" in check.detail
    assert check.metrics["proven"] == 1


def test_isolation_is_unproven_if_board_lost_power() -> None:
    builder = build_healthy_run()
    builder.record_fault("f02", "isolate", "planned", "b2")
    builder.record_fault("f02", "isolate", "applied", "b2")
    builder.advance_time(1.0)
    builder.record_fault("f02", "isolate", "proven", "b2")
    builder.boot("b2")
    builder.record_fault("f02", "isolate", "healed", "b2")
    check = faults.check(Run(builder.history()))
    assert (check.verdict, "fault f02 (isolate) does not count as proven" in check.detail) == (Verdict.UNKNOWN, True)


@pytest.mark.rest
def test_simulator_reports_unplanned_failures(tmp_path: Path) -> None:
    assert_power_losses_are_reported(simulate_unplanned_failures(load_rig("sim"), tmp_path))


# Silence.


def test_silent_or_stalled_board_is_reported() -> None:
    builder = build_healthy_run()
    builder.manifest["timing"] = {"metrics_period_ms": 3000}  # this world had 8 s of quiet before
    emit_metrics(builder, "b1", "b2", "b3", for_s=8.0)
    since_s = builder.now_ns / SECOND_NS
    emit_metrics(builder, "b1", "b2", for_s=12.0)
    (silence,) = unplanned_incidents(builder)
    assert (silence.kind, silence.description) == (SILENCE, f"b3 was not heard from after {since_s:.1f} s")
    emit_metrics(builder, "b1", "b2", "b3", for_s=4.0)
    (stall,) = unplanned_incidents(builder)
    assert (stall.kind, stall.description) == (
        SILENCE,
        f"b3 was unresponsive from {since_s:.1f} s to {since_s + 14:.1f} s",
    )
    start_ns = round(since_s * SECOND_NS)
    assert not unplanned_incidents(
        builder, host_lag={"late_ns": [[start_ns, start_ns + 9 * SECOND_NS]], "bound_ms": 2000}
    )
    processor_load = {"bound_percent": 50, "spells": [[start_ns, start_ns + SECOND_NS // 2, 60]]}
    assert unplanned_incidents(builder, processor=processor_load) == [stall], (
        "half a second of a busy machine explains no more than that"
    )


# What has its reason.


@pytest.mark.parametrize(
    ("kind", "after_s"),
    [
        *((kind, 0.0) for kind in ("cut", "cycle", "power_flap", "blackout", "reset", "wipe", "restore", "upgrade")),
        *((kind, 0.0) for kind in ("cut_mid_write", "trap", "unplug", "bitrot")),
        *((kind, 9.0) for kind in ("full", "worn", "pressure")),  # the board looks by itself whether it can start
    ],
)
def test_boot_explained_by_fault_is_not_reported(kind: str, after_s: float) -> None:
    builder = build_healthy_run()
    for stage in ("planned", "applied", "proven"):
        builder.record_fault("f02", kind, stage, "b2")
    if not after_s:
        builder.boot("b2")
    builder.record_fault("f02", kind, "healed", "b2")
    if after_s:
        builder.advance_time(after_s)
        builder.boot("b2", reset_cause="reset")
    assert not unplanned_incidents(builder)
    builder.advance_time(60.0)
    builder.boot("b2")
    assert [event.kind for event in unplanned_incidents(builder)] == [POWER_LOSS]


def test_unproven_trap_explains_later_boot() -> None:
    builder = build_healthy_run()
    for stage in ("planned", "applied", "unproven", "healed"):
        builder.record_fault("f02", "trap", stage, "b2")
    builder.advance_time(20.0)
    builder.boot("b2")
    assert not unplanned_incidents(builder)


def test_slow_boot_after_heal_is_not_reported() -> None:
    builder = build_healthy_run()
    for stage in ("planned", "applied", "proven"):
        builder.record_fault("f02", "cut", stage, "b2")
    builder.record_fault("f02", "cut", "healed", "b2", b2={"booted": False})
    builder.advance_time(20.0)
    builder.boot("b2")
    assert not unplanned_incidents(builder)
    builder.advance_time(20.0)
    builder.boot("b2")
    assert len(unplanned_incidents(builder)) == 1


def test_restart_after_degradation_reports_reason() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "degraded", reason="memory")
    builder.boot("b1", reset_cause="soft")
    (restart,) = unplanned_incidents(builder)
    assert (restart.kind, "it had given up: memory" in restart.description) == (RESTART, True)


@pytest.mark.parametrize(("kind", "boards"), [("isolate", ("b2",)), ("broker_stall", ())])
def test_broker_loss_restart_is_planned_only_during_outage(kind: str, boards: tuple[str, ...]) -> None:
    builder = build_healthy_run()
    for stage in ("planned", "applied", "proven"):
        builder.record_fault("f02", kind, stage, *boards)
    builder.advance_time(300.0)
    builder.boot("b2", reset_cause="no broker")
    builder.record_fault("f02", kind, "healed", *boards)
    assert not unplanned_incidents(builder)
    builder.advance_time(300.0)
    builder.boot("b2", reset_cause="no broker")
    (restart,) = unplanned_incidents(builder)
    assert (restart.kind, "reset cause: no broker" in restart.description) == (RESTART, True)


def test_boots_during_rig_startup_are_not_reported() -> None:
    builder = build_healthy_run()
    builder.boot("b1")
    assert unplanned_incidents(builder)
    assert not unplanned_incidents(builder, began_ns=builder.now_ns)


# Firmware that ends with an error.


def test_crash_restart_is_reported_only_as_crash() -> None:
    builder = build_healthy_run()
    crash = {"board": "b2", "at_ns": builder.now_ns, "error": "IndexError: x (gossip.mpy:5)", "trace": "Traceback"}
    builder.boot("b2", reset_cause="reset")
    history = builder.history(crashes=[crash])
    check = crashes.check(Run(history))
    assert check.verdict is Verdict.INVALID
    assert check.detail == f"the firmware of b2 ended with {crash['error']}, at {crash['at_ns'] / SECOND_NS:.1f} s"
    assert check.evidence[0]["trace"] == "Traceback"
    assert not Run(history).unplanned


def test_memory_error_is_excused_only_under_pressure() -> None:
    for kind, verdict in (("pressure", Verdict.VALID), ("cut", Verdict.INVALID)):
        builder = build_healthy_run()
        builder.record_fault("f02", kind, "applied", "b2")
        crash = {"board": "b2", "at_ns": builder.now_ns, "error": "MemoryError: ", "trace": ""}
        assert crashes.check(Run(builder.history(crashes=[crash]))).verdict is verdict


TRACEBACK_HEADER = "Traceback (most recent call last):"
FRAME_LINES = ['  File "main.py", line 85, in main', '  File "brownout_node/core/gossip.mpy", line 145, in on_tick']


@pytest.mark.parametrize(
    ("lines", "errors"),
    [
        ([TRACEBACK_HEADER, *FRAME_LINES, "IndexError: out of range"], ["IndexError: out of range (gossip.mpy:145)"]),
        (
            ["half a line" + TRACEBACK_HEADER, *FRAME_LINES, "OSError: 5", "more", TRACEBACK_HEADER, "E: 2"],
            ["OSError: 5 (gossip.mpy:145)", "E: 2"],
        ),
        (
            [
                "brownout: degraded",
                TRACEBACK_HEADER,
                *FRAME_LINES,
                "JournalError: full",
                TRACEBACK_HEADER,
                "KeyError: 1",
            ],
            ["KeyError: 1"],
        ),
        ([TRACEBACK_HEADER, *FRAME_LINES, "KeyboardInterrupt: "], []),
        ([TRACEBACK_HEADER, '  File "<stdin>", line 1', "SyntaxError: invalid syntax"], []),  # our frames, in safe mode
        ([TRACEBACK_HEADER, '  File "<stdin>", line 1', FRAME_LINES[0], "OSError: 5"], ["OSError: 5 (main.py:85)"]),
        (["MemoryError: allocating 1024 bytes"], ["MemoryError: allocating 1024 bytes"]),
        (["brownout: degraded", "MemoryError: "], []),
        (
            [TRACEBACK_HEADER, *[FRAME_LINES[0]] * 200, "IndexError: after many frames"],
            ["IndexError: after many frames (main.py:85)"],
        ),
    ],
)
def test_traceback_parser_reports_only_fatal_errors(lines: list[str], errors: list[str]) -> None:
    tracebacks = TracebackFinder()
    crash_reports = [tracebacks.feed(line) for line in lines]
    assert [crash[0] for crash in crash_reports if crash] == errors


@pytest.mark.parametrize(
    ("console", "kind"),
    [
        (POWER_ON + READ_ERROR + ROM_WATCHDOG + LOADS, POWER_LOSS),
        (POWER_ON + ROM_WATCHDOG + LOADS, POWER_LOSS),
        (READ_ERROR + ROM_WATCHDOG + LOADS, POWER_LOSS),
        (ROM_WATCHDOG + LOADS, RESTART),
        (POWER_ON + READ_ERROR + ROM_WATCHDOG + LOADS + format_rom_start("0x8 (TG1WDT_SYS_RESET)"), RESTART),
        (b"", RESTART),
    ],
)
def test_reset_by_the_rom_after_power_on_is_not_the_firmwares_watchdog(console: bytes, kind: str) -> None:
    builder = build_healthy_run()
    builder.advance_time(3.0)
    reader, parser = ReplicaConsole("b2", lambda: builder.now_ns, []), ConsoleParser()
    for number, line in enumerate(ConsoleLineReader().feed(console), 1):
        reader.feed(line)
        parser.feed(line, number)
    builder.boot("b2", reset_cause="wdt")
    (incident,) = unplanned_incidents(builder, console_resets=list(map(vars, reader.resets)))
    assert (incident.kind, bool(incident.watchdog)) == (kind, kind == RESTART)
    # Users' own firmware prints the cause that the chip gives it.
    assert parser.is_consistent_with_power_loss("WDT_RESET") == (kind == POWER_LOSS)
