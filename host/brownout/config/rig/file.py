"""Reads a rig from TOML: its boards, how to reach them, and the kinds of fault that it supports.

This module reads the parts that every rig has. The parts that depend on the kind of lab are a LabConfig, and each
folder of labs/ defines one. This is only data: it must not open a port or contact a gateway.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from importlib import import_module
from pathlib import Path
from types import MappingProxyType
from typing import Any, ClassVar

from ...contracts import Support
from ...errors import UsageError
from ...util import resources
from ...util.plurals import format_count
from ...util.toml_keys import BOOLEAN, IDENTIFIER, RIG_FILE, Key, TableKeys, one_of, text_up_to
from ...util.toml_reader import TomlTable, spelling_hint
from ..faults.kinds import KINDS
from .boards import BoardModel, BoardSpec, GatewaySpec, load_board_model
from .ledger import SafetySpec, read_set_aside_boards
from .lock import BoardUse
from .sim_timing import SimSettings
from .sites import Sites, read_sites
from .tags import matching_board_names

RIG_KEYS = TableKeys(RIG_FILE, "[rig]", "Settings of the whole rig.", {
    "name": Key(IDENTIFIER, "the rig's name in reports; lower-case letters, digits, - and _"),
    "description": Key(text_up_to(400), "a one-line description of the rig", ""),
    "bed": Key(IDENTIFIER, "the first level of all MQTT topics of Brownout's firmware", "bed"),
    "fit_campaigns": Key(BOOLEAN,
        "whether a bench scales down a campaign that asks for more boards, to no fewer than three voters. A local rig"
        " always does", False),
    "only_servers": Key(BOOLEAN,
        "whether a bench of Pis runs only [existing servers](../guides/servers.md), and so needs no broker", False),
})  # fmt: skip
FAULT_SUPPORT_KEYS = TableKeys(RIG_FILE, "[faults]",
    'Each key is a [kind of fault](faults.md) that the rig can cause, as in `cut = "physical"`. The values `physical`'
    " and `injected` both allow the fault, and document whether it really happens or software imitates it. The default,"
    " `absent`, makes it unavailable. A listed fault still needs its equipment, such as an adjustable supply for"
    " `sag`.\n\nWithout this table, a local rig and a `[virtual]` rig with `run` get the faults that the rest of the"
    " file makes possible. Other rigs get none.", {
    name: Key(one_of(map(str, Support)), kind.summary, str(Support.ABSENT)) for name, kind in KINDS.items()
})  # fmt: skip


@dataclass(frozen=True)
class BrokerSpec:
    host: str
    port: int = 1883


class LabConfig:
    """Where a rig's boards are: the part of a rig file that is specific to one kind of lab, and that lab's abilities.

    Each folder of labs/ names its subclass as `PLACE` in its __init__.py, where it is discovered automatically. The
    values here are defaults. The folder's kind.py opens the lab.
    """

    table_header: ClassVar[str]  # the table that selects this place in a rig file, such as "[sim]"
    rung: ClassVar[str]
    # further tables that it allows, besides `table_header` and those of every rig
    tables: ClassVar[tuple[str, ...]] = ()

    needs_linux = True  # it uses pseudo-terminals, process groups or /proc
    creates_boards = False  # its boards exist only during a run: up to `most_boards` boards of `model`
    most_boards = 0
    model = "virtual"
    is_serial_only = False  # its boards have no network of their own
    imports_firmware = False  # its boards run the firmware that Python has imported, and cannot load another folder
    heap = ""  # of boards that have the memory which the rig file gives them: a size, or the platform to imitate
    fits_campaigns = False  # campaigns that need more boards are made smaller
    stretches_campaigns = False  # campaigns are slowed down to match its boards
    is_wired = False  # its boards are real: switches and boots take time, and only a prompt reaches their flash
    jig: Mapping[str, tuple[str, ...]] = MappingProxyType({})  # commands for what is wired to boards
    outlets: Mapping[str, Any] = MappingProxyType({})  # name of a [power] table -> its OutletsSpec
    safety: SafetySpec | None = None

    @property
    def boot_timeout_s(self) -> float:
        """The boot timeout of the boards that it creates."""
        return BoardModel.boots_within_s

    @property
    def is_persistent(self) -> bool:
        """Whether changes to its boards outlive the run."""
        return not self.creates_boards

    @property
    def pace(self) -> tuple[str, float] | None:
        """The value of Rig.pace, if the rig file alone determines it."""
        return None

    @property
    def cli_args(self) -> tuple[str, ...]:
        """The command-line arguments, besides --rig, that select the same rig."""
        return ()

    @property
    def lab_name(self) -> str:
        """Its folder in labs/."""
        return type(self).__module__.rpartition(".")[2]

    @classmethod
    def is_selected_by(cls, document: TomlTable) -> bool:
        return cls.table_header.strip("[]") in document

    @classmethod
    def read(cls, document: TomlTable, rig: Rig) -> Rig:
        """Returns the rig with this place, and with its boards if the file lists them."""
        raise NotImplementedError

    def describe_missing_support(self, kind: str, boards: Sequence[BoardSpec]) -> str:
        """Describes what the rig file lacks for this kind of fault; empty if the rig has no real boards."""
        return ""

    def describe_idle_keys(self, boards: Sequence[BoardSpec], kinds: Sequence[str], is_outage_test: bool) -> list[str]:
        """A warning for each key of the rig file that cannot take effect for these boards and kinds of fault."""
        return []


@dataclass(frozen=True)
class Rig:
    """A validated rig. `boards` is empty if they are created for each run."""

    name: str
    source: str  # the file that it was read from
    rung: str
    description: str
    bed: str  # prefix of its topics
    support: Mapping[str, Support]  # every kind of fault
    boards: tuple[BoardSpec, ...] = ()
    broker: BrokerSpec | None = None
    gateways: Mapping[str, GatewaySpec] = field(default_factory=dict)
    wifi: Mapping[str, Any] | None = None
    sites: Sites | None = None  # for campaigns that name none
    chosen: tuple[str, ...] | None = None  # the boards that campaigns may use; None means all
    tags: str | None = None  # the --where that chose them
    measured: tuple[str, float] | None = None  # the measured pace: (reason, slowdown relative to a Pico)
    is_forced: bool = field(default=False, compare=False, repr=False)  # by --force
    place: LabConfig = field(default_factory=LabConfig)
    use: BoardUse | None = None  # see `in_use`

    @property
    def capacity(self) -> int:
        return self.place.most_boards if self.place.creates_boards else len(self.for_campaigns)

    @property
    def for_campaigns(self) -> tuple[BoardSpec, ...]:
        return tuple(board for board in self.boards if self.chosen is None or board.name in self.chosen)

    def to_flash(self) -> Rig:
        """Returns the rig without the boards that have no model, and so keep their own firmware."""
        if all(board.model for board in self.boards):
            return self
        chosen = tuple(board.name for board in self.for_campaigns if board.model)
        if not chosen:
            raise UsageError(
                f"{self.source}: no board has a `model`, so none is flashed. `brownout new outage` tests the firmware "
                "that they already have; `brownout rig new --ask --force` detects MicroPython even while a program is "
                "running"
            )
        return replace(self, chosen=chosen)

    def where(self, tags: str) -> Rig:
        """Returns the rig, limited for campaigns to the boards that match `tags`; see tags.py."""
        if not self.boards:
            raise UsageError(f"--where: the boards of rig {self.name!r} are created for each run")
        chosen = matching_board_names(tags, self.boards)
        if not chosen:
            raise UsageError(f"--where: {self.source}: no board matches {tags}")
        return replace(self, chosen=chosen, tags=tags)

    @property
    def computers(self) -> tuple[str, ...]:
        """The boards that are reached by SSH themselves, each the gateway of its name."""
        return tuple(board.name for board in self.boards if board.computer)

    def boots_within_s(self, board: str, measured_s: float = 0.0) -> float:
        """The longest time allowed from power-on to the board's boot event.

        measured_s: how long a boot has taken. Twice that is allowed, unless the rig file sets the board's limit.
        """
        if not self.boards:
            return max(self.place.boot_timeout_s, 2 * measured_s)
        spec = self.board(board)
        return spec.boots_within_s or max(load_board_model(spec.model).boots_within_s, 2 * measured_s)

    @property
    def pace(self) -> tuple[str, float]:
        """(reason, factor) by which campaigns are slowed down for these boards, relative to Picos, or their gateway."""
        if not self.place.stretches_campaigns:
            return "", 1.0
        paces = (slowest_model_slowdown(self.board_models), self.place.pace, self.measured)
        return max(filter(None, paces), key=lambda pace: pace[1], default=("", 1.0))

    @property
    def board_models(self) -> list[BoardModel]:
        """The models of the boards that take part in campaigns."""
        names = {board.model for board in self.for_campaigns} or {self.place.model}
        return [load_board_model(name) for name in names]

    @property
    def safety(self) -> SafetySpec | None:
        """The wear budgets; None if the rig does not switch the power of real boards."""
        return self.place.safety

    @property
    def can_switch_all_chips(self) -> bool:
        """Whether this is a rig of real boards in which each microcontroller has an outlet."""
        has_switches = self.safety is not None and self.place.is_persistent
        return has_switches and all(board.outlet or board.computer for board in self.boards)

    def in_use(self) -> Rig:
        """For whoever changes what the boards hold. Once it has locked them, no earlier run can be resumed."""
        return replace(self, use=self.use or BoardUse())

    def forced(self, force: bool = True) -> Rig:
        """Returns the rig with budgets that count usage but refuse nothing. Boards that lack memory are flashed."""
        if not force:
            return self
        rig = self.with_place(safety=replace(self.safety, forced=True)) if self.safety else self
        return replace(rig, is_forced=True)

    def with_image(self, image: Path) -> Rig:
        """Returns the rig with this image on its emulated chips."""
        if not hasattr(self.place, "image"):
            raise UsageError(f"--image: the boards of rig {self.name!r} are not emulated chips; use --rig chip")
        return self.with_place(image=image)

    @property
    def sim_times(self) -> dict[str, Any]:
        """What its [sim] changes of the simulator's times; empty for other rigs."""
        if isinstance(self.place, SimSettings) and self.place.imports_firmware:
            return self.place.list_changed_times()
        return {}

    def with_place(self, **changes: Any) -> Rig:
        place: Any = self.place  # a subclass that has these fields
        return replace(self, place=replace(place, **changes))

    def is_recording(self, board: str) -> bool:
        """Whether a board records its inputs for replay, unless the flasher finds no room for that."""
        return not self.boards or self.board(board).flight is not False

    def board(self, name: str) -> BoardSpec:
        for board in self.boards:
            if board.name == name:
                return board
        if not self.boards:
            raise UsageError(
                f"{self.source}: the boards of rig {self.name!r} exist only while a campaign runs; start a persistent "
                "lab with `brownout lab up`, and use --rig lab"
            )
        names = [board.name for board in self.boards]
        raise UsageError(
            f"{self.source}: unknown board {name!r}{spelling_hint(name, names)}; allowed: {', '.join(names)}"
        )


@dataclass(frozen=True)
class PlannedBoard:
    """A board's role in a run: its number in the protocol, its voting weight, and how it reaches the others."""

    board: int
    name: str
    weight: int
    mesh: str
    model: str


def load_rig(name: str) -> Rig:
    """Loads a rig by the name of a bundled rig, or by the path of its file."""
    bundled_names = resources.toml_names_in(resources.rigs_directory())
    if name in bundled_names:
        return read_rig(resources.rigs_directory() / f"{name}.toml")
    if os.sep in name or name.endswith(".toml"):
        return read_rig(Path(name))
    raise UsageError(
        f"--rig: unknown rig {name!r}{spelling_hint(name, bundled_names)}; allowed: {', '.join(bundled_names)},"
        " or the path of a rig file"
    )


def read_rig(path: Path) -> Rig:
    return parse_rig(TomlTable.read(path))


@cache
def lab_config_classes() -> tuple[type[LabConfig], ...]:
    """The LabConfig class of each folder of labs/, sorted by rung."""
    folder = Path(__file__).parents[2] / "labs"
    root_package = __name__.split(".")[0]
    names = [path.parent.name for path in folder.glob("*/kind.py")]
    classes: list[type[LabConfig]] = [import_module(f"{root_package}.labs.{name}").PLACE for name in names]
    return tuple(sorted(classes, key=lambda config_class: (config_class.rung, config_class.__module__), reverse=True))


def parse_rig(document: TomlTable) -> Rig:
    """Builds a rig from its document. Relative paths start at the folder of the rig file."""
    headers_by_backend: dict[str, list[str]] = {}  # backend -> table headers
    for config_class in lab_config_classes():
        headers_by_backend[config_class.rung] = list(
            dict.fromkeys((*headers_by_backend.get(config_class.rung, ()), config_class.table_header))
        )
    headers = [header for backend_headers in headers_by_backend.values() for header in backend_headers]
    tables = [table for config_class in lab_config_classes() for table in config_class.tables]
    document.reject_unknown_keys("rig", "faults", "sites", *(header.strip("[]") for header in headers), *tables)
    selected = [config_class for config_class in lab_config_classes() if config_class.is_selected_by(document)]
    if len(selected) != 1:
        key = selected[1].table_header.strip("[]") if selected else "board"
        raise document.make_error(
            key, f"the file describes {len(selected)} kinds of boards", f"one of {', '.join(headers)}"
        )
    config_class = selected[0]
    rig_table = document.get_table("rig", {"name": config_class.rung})
    # The tables show the kind of rig. Files of earlier releases also state it, as `rung`.
    rig_table.reject_unknown_keys(*RIG_KEYS, *{"rung"} & rig_table.values.keys())
    if "rung" in rig_table and rig_table.get_choice("rung", tuple(headers_by_backend)) != config_class.rung:
        choices = [
            f"{backend} with {' or '.join(headers_by_backend[backend])}" for backend in sorted(headers_by_backend)
        ]
        raise rig_table.make_error("rung", repr(rig_table.get_text("rung")), ", ".join(choices))
    for name in ("broker", "gateway", "wifi"):
        if name in document and name not in config_class.tables:
            raise document.make_error(
                name,
                f"cannot be used with {config_class.table_header}",
                f"rig, {config_class.table_header.strip('[]')}, faults",
            )
    values = {name: RIG_KEYS.get(rig_table, name) for name in RIG_KEYS.without("fit_campaigns", "only_servers")}
    support = {kind: Support(text) for kind, text in FAULT_SUPPORT_KEYS.read(document.get_table("faults", {})).items()}
    rig = Rig(**values, source=document.source, rung=config_class.rung, support=support)
    if "sites" in document:
        if not config_class.creates_boards:
            raise document.make_error("sites", "this rig has a single broker", "[sites] only with [virtual] or [sim]")
        rig = replace(rig, sites=read_sites(document.get_table("sites")))
    return config_class.read(document, rig)


def slowest_model_slowdown(models: Sequence[BoardModel]) -> tuple[str, float] | None:
    """Returns (reason, factor) for the slowest of these models, or None if none is declared slower than a Pico."""
    slowest_model = max(models, key=lambda model: model.slower)
    return (f"`slower` of the model {slowest_model.name}", slowest_model.slower) if slowest_model.slower > 1 else None


def choose_boards(
    rig: Rig, campaign_name: str, voter_count: int, learner_count: int, serial_only_count: int
) -> tuple[PlannedBoard, ...]:
    """Assigns roles to a rig's boards. Raises UsageError, naming `campaign_name`, if the rig has too few.

    Voters come first. The serial-only boards are the last ones, whether they are learners or voters.
    """
    board_count = voter_count + learner_count
    if board_count > rig.capacity:
        raise UsageError(
            f"{rig.source}: campaign {campaign_name!r} needs {format_count(board_count, 'board')}"
            f" ({format_count(voter_count, 'voter')},"
            f" {format_count(learner_count, 'learner')}); "
            f"rig {rig.name!r} has {rig.capacity}"
        )
    if rig.place.creates_boards:
        serial_count = board_count if rig.place.is_serial_only else serial_only_count
        meshes = ["mqtt"] * (board_count - serial_count) + ["serial"] * serial_count
        chosen = [BoardSpec(f"b{number}", rig.place.model, mesh=mesh) for number, mesh in enumerate(meshes, 1)]
    else:
        chosen = _choose_existing_boards(rig, campaign_name, board_count, serial_only_count)
    return tuple(
        PlannedBoard(number, board.name, 1 if number <= voter_count else 0, board.mesh, board.model)
        for number, board in enumerate(chosen, 1)
    )


def _choose_existing_boards(rig: Rig, campaign_name: str, board_count: int, serial_only_count: int) -> list[BoardSpec]:
    """Chooses among existing boards. All have a cable, so any can be serial-only, but not all have a network."""
    set_aside_reasons = read_set_aside_boards(rig.source)
    usable = [board for board in rig.for_campaigns if board.name not in set_aside_reasons]
    networked = [board for board in usable if board.mesh == "mqtt"]
    exclusion_note = (
        "; without " + ", ".join(f"{board}, {reason}" for board, reason in set_aside_reasons.items())
        if set_aside_reasons
        else ""
    )
    if len(networked) < board_count - serial_only_count:
        raise UsageError(
            f"{rig.source}:"
            f" campaign {campaign_name!r} needs {format_count(board_count - serial_only_count, 'board')} with mesh ="
            " 'mqtt'; "
            f"rig {rig.name!r} has {len(networked)}{exclusion_note}"
        )
    if len(usable) < board_count:
        raise UsageError(
            f"{rig.source}: campaign {campaign_name!r} needs {format_count(board_count, 'board')};"
            f" rig {rig.name!r} has {len(usable)}{exclusion_note}"
        )
    mqtt_boards = networked[: board_count - serial_only_count]
    serial_boards = [board for board in usable if board not in mqtt_boards][:serial_only_count]
    return [*mqtt_boards, *(replace(board, mesh="serial") for board in serial_boards)]
