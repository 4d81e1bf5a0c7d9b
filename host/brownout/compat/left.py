"""Code that only programs written for the preview release still use, through names.py. Nothing else may need it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import click
from brownout_node.core.schema import VOTERS
from brownout_node.replica import MAINTAIN_TICKS as MAINTAIN_TICKS

from ..checkers import select_checks
from ..checkers.analysis.failover import ClientWaitIndex
from ..checkers.analysis.run import Run
from ..checkers.gossip_store import GossipItem, iter_board_updates
from ..cli import main
from ..cli.benchmarks.workbench import Workbench
from ..cli.common import combine_options
from ..config.campaign.board_settings import TIMING_KEYS
from ..config.campaign.check_table import LEADING_ROWS, TRAILING_ROWS, WithAny
from ..config.campaign.file import CheckLimits
from ..config.campaign.planner import Plan
from ..config.faults import kinds
from ..config.faults.kinds import kinds_where
from ..config.faults.planned import PlannedFault
from ..config.rig.file import Rig
from ..config.rig.ledger import read_set_aside_boards
from ..config.rig.usb_ports import USB_PORT_KINDS
from ..contracts import Gateway, Switches
from ..errors import RigError
from ..execution.faults.failures import release_all
from ..execution.faults.injector import FaultInjector, execute_fault
from ..execution.faults.lifecycle import ActiveFault
from ..hardware.flashing.chip_image import ESP32_IMAGE_OFFSETS, ImageTarget
from ..history.events import BootArrivals
from ..history.folder import RunFolder
from ..history.types import BoardEvent, Operation
from ..labs import doctor
from ..labs.bench import BenchSpec
from ..labs.bench.lab import BenchLab
from ..labs.kept import PersistentLabSpec
from ..labs.simulated import SimSpec
from ..labs.simulated.flight import RecordedSimTestbed
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.testbed import SimTestbed
from ..labs.testbed import Testbed
from ..labs.virtual.lab import VirtualLab
from ..protocols.registry import DEFAULT_PROTOCOLS, PROTOCOLS, client_request_event_names, filter_protocols
from ..search.exhaustive.board import COMMAND, TIME_OUT, InputOutcome, ModelBoard
from ..search.exhaustive.search import StateSpaceSearch
from ..util.toml_reader import TomlTable
from . import measured
from .calls import accept_former_keywords

# The kinds of faults that each switch of a rig takes part in.
POWER = kinds_where(lambda kind: kind.group == "power" and kind.handler == kinds.POWER)
CABLE = kinds_where(lambda kind: kind.handler == kinds.CABLE)
ONE_BROKER = kinds_where(lambda kind: kind.handler == kinds.BROKER)
BROKERS = kinds_where(lambda kind: kind.handler in (kinds.BROKER, kinds.SITES))
STORAGE = kinds_where(lambda kind: kind.journal_effect == kinds.JOURNAL_LOST and kind.power_effect == kinds.POWERS_OFF)
STORAGE_BY_JIG = kinds_where(lambda kind: kind.name in STORAGE and kind.handler == kinds.POWER)
TRAP_POINTS, TRAP_ACTIONS = tuple(kinds.TRAP_POINTS), tuple(kinds.TRAP_ACTIONS)  # the names without their numbers
CONDITIONS = kinds_where(lambda kind: kind.handler == kinds.CONDITION)
CHECKERS = tuple(select_checks(PROTOCOLS))
# A check in a protocol's folder needs that protocol.
_PROTOCOLS_BY_CHECK_NAME = {
    row.module or row.name: row.applies.names
    for row in (*LEADING_ROWS, *TRAILING_ROWS)
    if isinstance(row.applies, WithAny)
}
_NAME_BY_CHECK = {check: check.__module__.rpartition(".")[2].removeprefix("check_") for check in CHECKERS}
NEEDS = {check: frozenset(_PROTOCOLS_BY_CHECK_NAME.get(name, (name,))) for check, name in _NAME_BY_CHECK.items()}
NAMING = client_request_event_names()
BROKEN = ("refused", "stale")
CONVERGENT = filter_protocols(lambda row: row.changes, PROTOCOLS)
VOTED_LOGS = set(filter_protocols(lambda row: row.acts_as == "vote", PROTOCOLS))
LOADED = tuple(name for name in PROTOCOLS if name not in DEFAULT_PROTOCOLS)
DEFAULT_QUORUM_MS = 600  # for the circuit breaker
DEFAULT_TIMING = {"probe_period_ms": 500, "suspicion_ms": 2000}
KEPT_HEIGHTS, MOST_CONFLICTS = 512, 20  # of the live page, when it still looked for conflicts itself
MOST_VALUES = 2_000  # per sample
PARTS = (("style", "css"), ("fit", "js"), ("pens", "js"), ("theme", "js"))  # the parts of an HTML page
SHIPPED = {name: protocol.votes for name, protocol in PROTOCOLS.items() if protocol.votes}

# The table for a run without operations.
EMPTY = """
CREATE TEMP TABLE operations (number BIGINT, process BIGINT, client BIGINT, request BIGINT, operation VARCHAR,
    key VARCHAR, value VARCHAR, expected VARCHAR, board VARCHAR, invoked_ns BIGINT, finished_ns BIGINT, outcome VARCHAR,
    result VARCHAR, status VARCHAR, height BIGINT)
"""

# From the host's own MQTT client.
REFUSED = 0x80  # in a SUBACK (MQTT 3.1.1, section 3.9.3)
SILENT_PINGS = 4  # unanswered pings, half a KEEP_ALIVE_S apart, after which a broker counts as gone


class Seen:
    def __init__(self) -> None:
        self._sequences = BootArrivals()

    def add(self, number: int) -> bool:
        return self._sequences.record_arrival(number)

    def missing(self) -> int:
        return self._sequences.missing_count()


def seconds(at_ns: int | None) -> str:
    return "–" if at_ns is None else f"{at_ns / 1e9:.2f} s"


def waits_ms(
    operations: Iterable[Operation], taken: Iterable[BoardEvent], board: str, cut_ns: int, healed_ns: int | None
) -> tuple[float | None, float | None]:
    """`ClientWaitIndex.longest_waits_ms` for one outage."""
    return ClientWaitIndex(operations, taken).longest_waits_ms(board, cut_ns, healed_ns)


def newest_items(run: Run) -> dict[str, GossipItem]:
    """The newest update to each key that any board ever held."""
    newest: dict[str, GossipItem] = {}
    for board in run.boots:
        for _, key, item in iter_board_updates(run, board):
            if key is not None and item is not None and (key not in newest or newest[key][:2] < item[:2]):
                newest[key] = item
    return newest


def is_bench(directory: Path) -> bool:
    """Whether the lab that runs in that directory, or last ran there, is a bench."""
    return (directory / "gateways").is_dir()


def open_switches(rig: Rig) -> Switches:
    """The switches of a lab that was started with `brownout lab up`."""
    if not isinstance(rig.place, PersistentLabSpec):
        raise RigError(f"rig {rig.name!r} has nothing that can be switched by hand; start a lab: brownout lab up")
    return VirtualLab.attach(rig.place.directory).open_switches()


def prepare(bed: Testbed, boards: Sequence[str]) -> Callable[[], None]:
    return bed.prepare_upgrade(boards)


def reconnect(bed: Testbed, boards: Sequence[str]) -> None:
    bed.reconnect(boards)


READINGS, READ_WITHIN_S, SLACK_MS = 5, 5.0, 25.0  # of the proof of a clock fault from events


class FaultLife(ActiveFault):
    def __init__(self, injector: FaultInjector, fault: PlannedFault) -> None:
        super().__init__(injector, fault)

    def run(self) -> None:
        try:
            execute_fault(self)
        except Exception:
            release_all(self)
            raise


# From `brownout explore --exhaustive`.
Command = TypeVar("Command")
bounds_options = combine_options(
    *(click.option(f"--{name}", type=int) for name in ("boards", "commands", "crashes", "timeouts", "depth"))
)


def search_and_show(bounds: dict[str, Any], time_limit_s: float | None, as_json: bool) -> int:
    args = [arg for name, value in bounds.items() if value is not None for arg in (f"--{name}", str(value))]
    args += [] if time_limit_s is None else ["--time-limit", f"{time_limit_s}s"]
    return main(["exhaustive", *args, *(["--json"] if as_json else [])])


# From the exhaustive search.


class Local(NamedTuple):
    core: int
    sent: frozenset[int]
    wrong: str


class Member:
    """One board and the messages that it has sent so far. Its local states are numbered."""

    def __init__(self, board: ModelBoard) -> None:
        self.board, self.start = board, 0
        self.locals = [Local(board.initial_state, frozenset(), "")]

    def core(self, local: int) -> int:
        return self.locals[local].core

    def log(self, local: int) -> dict[int, bytes]:
        return self.board.decided_log(self.core(local))

    def offers(self, local: int, target: int) -> tuple[int, ...]:
        all_messages = self.board.messages.by_number
        return tuple(sorted([sent for sent in self.locals[local].sent if all_messages[sent].to in (target, VOTERS)]))

    def arrivals(self, local: int, message: int, cuts: bool) -> tuple[int, ...]:
        return tuple(
            [self.after(local, outcome) for outcome in self.board.input_outcomes(self.core(local), message, cuts)]
        )

    def after(self, local: int, outcome: InputOutcome) -> int:
        next_local = Local(outcome.next_state, self.locals[local].sent.union(outcome.sent), outcome.violation)
        self.locals += [next_local] if next_local not in self.locals else []
        return self.locals.index(next_local)


def locals_of(self: StateSpaceSearch, state: Any) -> list[int]:
    return list(state.board_states)


def next_states(self: StateSpaceSearch, state: Any) -> Iterator[Any]:
    return (step.next_state for step in self.cluster.possible_steps(state))


def wrong(self: StateSpaceSearch, state: Any, parent: Any) -> str:
    return next(
        (self.step_violation(parent, step) for step in self.cluster.possible_steps(parent) if step.next_state == state),
        "",
    )


# From the rig file's parser: the tables for benches, and the tables that determine the rung.
BENCH_TABLES = ("power", "links", "jig", "safety", "access_point")
SHAPES = {"virtual": "virtual", "lab": "virtual", "sim": "sim", "chip": "chip", "board": "bench"}


TIMINGS = tuple(TIMING_KEYS)


def read_bench(document: TomlTable, gateways: Sequence[str]) -> BenchSpec | None:
    return BenchSpec.read_wiring(document, gateways) if "links" in document else None


def access_point(rig: Rig, name: str) -> str:
    assert isinstance(rig.place, BenchSpec)
    return doctor.check_access_point(rig, rig.place.access_points[name])


def aside(rig: Rig) -> dict[str, str]:
    return read_set_aside_boards(rig.source)


class SimBed(SimTestbed):
    def __init__(self, spec: SimSpec, plan: Plan, rig: Rig, **more: Any) -> None:
        super().__init__(plan, replace(rig, place=spec), **more)


class RecordedSimBed(RecordedSimTestbed):
    def __init__(
        self, spec: SimSpec, plan: Plan, rig: Rig, directory: Path, weather: NetworkNoise | None = None
    ) -> None:
        super().__init__(plan, replace(rig, place=spec), directory, weather)


# Removed methods, under their former names.


def serial_log(self: RunFolder, board: str) -> Path:
    """The file for a board's console output."""
    return self.path / "serial" / f"{board}.log"


def gateway_of(self: BenchLab, board: str) -> Gateway:
    return self._gateways[self.rig.board(board).gateway]


def deliver(self: ModelBoard, core: int, message: int, cuts: bool) -> tuple[InputOutcome, ...]:
    return self.input_outcomes(core, message, cuts)


def submit(self: ModelBoard, core: int, index: int, cuts: bool) -> tuple[InputOutcome, ...]:
    return self.input_outcomes(core, COMMAND - index, cuts)


def time_out(self: ModelBoard, core: int, cuts: bool) -> tuple[InputOutcome, ...]:
    return self.input_outcomes(core, TIME_OUT, cuts)


bed = accept_former_keywords(Workbench.get_testbed, {"boards": "board_count"})
close_bed, make_bed = Workbench.close_testbed, Workbench.make_testbed
firmware_with_nulls, run, script_command = measured.firmware_with_nulls, measured.run, measured.script_command


AWAY_KINDS = frozenset(kinds_where(lambda kind: kind.power_effect or kind.separation == kinds.ISOLATES_BOARDS)) - {
    kinds.PAUSE,
    kinds.UPTIME,
    *kinds.WORLD_KINDS,
}


MODELS_BY_VENDOR = tuple((part, kind.likely_model) for kind in USB_PORT_KINDS.values() for part in kind.name_parts)


def esptool_command(target: ImageTarget, verb: str, *arguments: str, start_board: bool = True) -> list[str]:
    """Returns an esptool command. write-flash and verify-flash get the target's image as their arguments."""
    before = "default-reset" if target.reset else "no-reset"
    after = "hard-reset" if target.reset and start_board else "no-reset"
    options = ["--chip", target.chip, "--port", target.port, "--before", before, "--after", after]
    if verb not in ("write-flash", "verify-flash"):
        return [sys.executable, "-m", "esptool", *options, verb, *arguments]
    offset = ESP32_IMAGE_OFFSETS[target.chip] if target.offset is None else target.offset
    return [sys.executable, "-m", "esptool", *options, verb, hex(offset), str(target.image.absolute())]


FINISHED_CHECKS = ("liveness", "gossip", "membership", "durability", "linearizability", "answers", "examination")
SHORT_CHECKS = CheckLimits(1.0, 1.0, 0)
