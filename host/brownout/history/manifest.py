"""A run's manifest as a typed record, for those who read it.

    run.manifest.crashes              in a check or a report
    Manifest.of(history).roster       where there is no index of the run

The stored form is manifest.json, whose keys are the fields' names. Sessions and testbeds write it as a dictionary, and
`History.manifest` keeps that. A default is what holds if the key is missing, as in runs of earlier releases.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Annotated, Any, NotRequired, TypedDict, get_type_hints

from ..protocols.operations import OperationGroup
from ..protocols.registry import DEFAULT_PROTOCOLS
from .manifest_rules import Join, RunPhase
from .types import History

Entries = Mapping[str, Any]
HEALED, CLOSED, GATHER, ADD = RunPhase.HEALED, RunPhase.CLOSED, Join.GATHER, Join.ADD


def select_known_fields(record_class: Any, document: Entries) -> dict[str, Any]:
    """Leaves out the keys that are null or have no field, which only their writer or one check knows."""
    known = record_class.__dataclass_fields__
    return {key: value for key, value in document.items() if key in known and value is not None}


class CrashEntry(TypedDict):
    board: str
    at_ns: int
    error: str
    trace: str
    is_native: NotRequired[bool]
    is_hang: NotRequired[bool]


class FinalDigests(TypedDict):
    same: bool  # the protocol promises that all boards reach the same state
    boards: dict[str, str]  # the last digest of each board


class ObservedChangeEntry(TypedDict):
    board: str
    boot: int
    at_ns: int
    text: str  # the step, and the values that it changed


class BrokenInvariant(TypedDict):
    words: str  # the author's
    changes: list[ObservedChangeEntry]  # the last one broke it


class ObservedSeries(TypedDict):
    points: list[tuple[float, float]]  # (seconds since the campaign began, value)
    mean: float | None  # over time


class ObservedRun(TypedDict):
    """What the rules of a user's check made of the observations of simulated boards."""

    changes: int
    values: dict[str, float | None]  # of the metrics
    series: dict[str, ObservedSeries]
    has_changed: NotRequired[bool]  # some board has shown something else than at first
    measured_ns: NotRequired[int]  # when the metrics were taken
    until_ns: NotRequired[int]  # when `until` first held
    violation: NotRequired[BrokenInvariant]
    log: NotRequired[list[tuple[int, str, dict[str, str | None]]]]  # for `eventually`; see observation_log.py
    unclear: NotRequired[dict[str, str]]  # see ObservationRules.unclear_results
    unseen_stops: NotRequired[int]  # how often a board came back before `always` was called without it
    calls: NotRequired[list[str] | None]  # see rule_calls.py; None if they are needed, but could not be kept
    error: NotRequired[str]  # in the user's `observe` or check


class LateStep(TypedDict):
    step: str
    reason: str


class WaitRecord(TypedDict):
    at_s: float  # on the campaign's clock
    what: str
    waited_s: float
    is_met: bool


class ScriptRecord(TypedDict):
    steps: int  # the faults, requests and waits that were carried out
    late: list[LateStep]
    waits: list[WaitRecord]


class StaleSteps(TypedDict, total=False):
    """Signs that the code has changed since the steps were written. Each list has indexes of steps."""

    unstruck: list[int]  # power cuts that never came
    renamed: list[int]  # deliveries of a type of message that the code no longer has
    differing: list[int]  # the boards did something else than the step's `did` says
    unchecked: list[int]  # they have set a timer that their `did`, of an earlier release, does not cover


class StepsRecord(StaleSteps):
    skipped: list[int]  # the indexes of the steps that were not possible, as when their message was never sent
    held_s: float  # for how long the protocols' clocks stood still, in all
    released_ns: int | None  # when the boards began to run freely; None if the run ended before that


class MissedHeal(TypedDict):
    """A heal after which the run gave up waiting. faults: none if it waited before its further round."""

    faults: list[str]
    state: str  # one of those in held_versions.py
    boards: list[str]  # those that were behind
    waited_s: float


class Leak(TypedDict):
    """A board's memory or journal, which went on growing while the clients were silent."""

    board: str
    what: str
    part: str  # of memory: the attribute or variable that grew most
    bytes: list[int]  # before the campaign, when the silence began, and when it ended
    silent_s: float


class MessageStorm(TypedDict):
    board: str
    from_ns: int
    until_ns: int
    messages: int  # how many the board received in that time
    kind: NotRequired[str]  # the commonest


@dataclass(frozen=True)
class Manifest:
    """What is known of a run besides its events. Times count on the host's clock, from before the boards were flashed.

    Two marks say what a resume does with a field. A RunPhase is the phase that writes it: a run that goes back before
    that phase forgets it. A Join says how its values from before and after the break combine; without one, the later
    value holds.
    """

    # What was run. This is known before the boards start.
    campaign: str | None = None
    seed: int | None = None
    rung: str | None = None  # the kind of rig: sim, chip, virtual or bench
    rig: str | None = None
    started_utc: str | None = None
    brownout_version: str | None = None
    roster: Sequence[tuple[int, str, int]] = ()  # each board's number, name and weight
    protocols: Sequence[str] = DEFAULT_PROTOCOLS
    timing: Mapping[str, int] = field(default_factory=dict)  # the boards' settings that the campaign has changed
    checks: Entries = field(default_factory=dict)  # the campaign's limits; `Run.limits` has them with their defaults
    expects: Sequence[str] = ()  # the checks that should find a violation
    digest_changes: Sequence[str] = ()  # the protocols whose boards report each change of their digest
    converging: Sequence[str] = ()  # the users' protocols that promise that all boards reach the same state
    runs_as_written: bool = False  # it lists its operations, and needs none after the last heal; earlier releases did
    has_short_vote: bool = False  # `vote` may skip round 0's prevotes, and the log for a read; in earlier releases not
    operation_groups: Sequence[OperationGroup] = ()  # of a user's operations, if any of them says what it needs
    serving_boards: Mapping[str, Sequence[str]] = field(default_factory=dict)  # by operation, unless all serve it
    watched_operations: Sequence[str] = ()  # a user's operations that have to be served again after the last heal
    keeps_updates: bool = False  # a user's protocol reports updates with `holds`, and does not say that it forgets
    weather: Entries = field(default_factory=dict)  # the simulator's random loss and delay
    sim: Entries = field(default_factory=dict)  # the times with which the simulator ran
    pace: str = ""  # says why the campaign was slowed down, if the boards' measured speed was the reason

    # The boards, once they are up.
    boards: Sequence[Entries] = ()  # each one's versions and firmware files
    firmware_flashed: Entries = field(default_factory=dict)
    program_files: Entries = field(default_factory=dict)  # this and the next: see program_files.py
    program_on_boards: Entries = field(default_factory=dict)
    memory_limits: Entries = field(default_factory=dict)  # by board: the limits that fit its firmware to its memory
    short_of_memory: Sequence[str] = ()  # the boards that were flashed only because of --force
    boots_within_s: Mapping[str, float] = field(default_factory=dict)  # by board: the time allowed for a boot
    broker: Entries = field(default_factory=dict)
    interpreter: Entries = field(default_factory=dict)  # `path` and `release` of the MicroPython of virtual boards
    gateway: Annotated[Entries, GATHER] = field(default_factory=dict)  # with the commands that were run over SSH

    # The course of the run. A time is None if the run did not get that far.
    began_ns: int | None = None  # the campaign's time zero
    further_from_ns: int | None = None  # when the further round began, and the metrics of the whole run end
    missed_heals: Sequence[MissedHeal] = ()
    healed_ns: Annotated[int | None, HEALED] = None
    # The quiet that the boards got because the user's check had failed, as (from, until).
    settling_ns: Annotated[Sequence[int] | None, HEALED] = None
    # How many requests would fill a journal, if the run has made fewer than it had meant to for that reason.
    filling_requests: int | None = None
    ended_ns: Annotated[int | None, CLOSED] = None
    paused_s: float = 0.0  # what was added to the plan for slow switches and boots
    waited_s: float = 0.0  # how long the campaign's clock stood still while faults waited for real boards
    fails_in_simulator: Sequence[str] = ()  # for a shrunk campaign on boards: the checks that its code fails there
    divergence_in_simulator: Mapping[str, Any] | None = None  # the same for the metric `left_steps`
    script: ScriptRecord | None = None  # only if its steps were carried out one by one
    steps: StepsRecord | None = None  # only if the host led the boards through [[step]] tables
    finished: bool = False  # if not, it was stopped or is still going, and the boards may not have settled
    reason: Annotated[str | None, CLOSED] = None  # why it was stopped
    unhealed: Annotated[str | None, CLOSED] = None  # why `brownout heal` has to look after the rig
    operations: Annotated[int | None, CLOSED] = None  # how many a finished run has recorded
    files: Annotated[Entries | None, CLOSED] = None  # the checksums of a finished run's files
    examination: Entries = field(default_factory=dict)  # what the closing examination asked of which cluster, and when

    # What became of the boards.
    crashes: Annotated[Sequence[CrashEntry], CLOSED] = ()
    console_resets: Annotated[Sequence[Entries], GATHER] = ()  # each a ConsoleReset
    lost_boards: Annotated[Sequence[str], HEALED] = ()  # those that were gone for good when the faults had ended
    dead_boards: Annotated[str, CLOSED] = ""  # a sentence about those that fell silent for good, and may be broken
    no_quorum: Annotated[bool, HEALED] = False  # too few voters were left to promise progress
    # By protocol, for those of users.
    digests: Annotated[Mapping[str, FinalDigests], HEALED] = field(default_factory=dict)
    boot_times_ns: Mapping[str, Entries] = field(default_factory=dict)  # simulated: board -> boot -> its clock's zero
    cost_readings: Mapping[str, Sequence[str]] = field(default_factory=dict)  # simulated; see cost_readings.py
    memory_growth: Mapping[str, str] = field(default_factory=dict)  # the same
    traffic_readings: Annotated[Sequence[str], GATHER] = ()  # on boards; see cost_readings.py
    chips: Mapping[str, Entries] = field(default_factory=dict)  # by board: what its emulated chip has noticed
    carried: Entries = field(default_factory=dict)  # the programs that sent any message, to boards or to services
    observed: ObservedRun | None = None
    network: Annotated[Entries | None, ADD] = None  # what the links of the campaign's [network] did to messages
    were_silent: bool = False  # simulated: no board has sent a message to another
    # By the `until` of the user's check; `not_begun` has the faults that were still to come.
    ended_early: Annotated[bool, HEALED] = False
    leak: Annotated[Leak | None, HEALED] = None
    storm: MessageStorm | None = None  # it ended a brief run in the simulator
    trace_hash: str | None = None  # of all that happened in a simulation

    # How well the run was observed.
    surroundings: Annotated[Sequence[Entries], GATHER] = ()  # failures of the test equipment
    # `from_ns` and `until_ns` of each break, which ended with a restart of the boards.
    resumes: Annotated[Sequence[Entries], GATHER] = ()
    may_not_survive_restart: bool = False  # a resume has restarted a user's code, which its campaign never does
    untested_edit: str = ""  # in stored runs only: a sentence on code that was edited before a resume
    lab_failure: Entries | None = None  # `from_ns` and `what` of a failure that changed what boards had stored
    host_lag: Annotated[Entries, GATHER] = field(default_factory=dict)  # when the host read events late
    processor: Annotated[Entries | None, GATHER] = None  # when virtual boards had to wait for a processor
    disk_waits: Annotated[Sequence[Sequence[int]], GATHER] = ()  # each a DiskWait
    lost_frames: Annotated[Entries | None, ADD] = None  # by board: what its serial cable lost
    malformed: Annotated[Entries | None, ADD] = None  # what arrived from boards and could not be read
    # `board`, `boot` and `at_ns` of each board's first boot number used twice.
    repeated_boots: Annotated[Sequence[Entries], GATHER] = ()

    # Only in outage tests.
    not_begun: Annotated[Sequence[str], HEALED] = ()  # the ids of the faults that were skipped
    missed_too_often: bool = False  # they were skipped because of `stop_after_misses`, not Ctrl-C
    # By board: why its sign of work could not be read.
    sign_errors: Annotated[Mapping[str, str], GATHER] = field(default_factory=dict)
    memory: Annotated[Entries, GATHER] = field(default_factory=dict)  # by board: its heap over time
    flash_changes: Annotated[Entries | None, GATHER] = None  # by board: how many were seen, and how many were cut
    stand_ins: Annotated[Sequence[str], GATHER] = ()  # the hardware that virtual boards imitated
    # Over which virtual boards addressed each other without the broker, such as UDP.
    direct_links: Annotated[Sequence[str], GATHER] = ()
    # The MACs and addresses to which they sent, and which no board had.
    unknown_peers: Annotated[Sequence[str], GATHER] = ()
    counts_syns: bool = True  # attempts to connect were seen even while the broker's port was closed

    # Added when the folder is loaded, and never stored.
    is_in_progress: bool = False
    damage: Annotated[Sequence[str], CLOSED] = ()  # a sentence for each part of the record that could not be read

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Manifest:
        return cls(**select_known_fields(cls, document))

    @classmethod
    def of(cls, history: History) -> Manifest:
        return cls.from_json(history.manifest)

    @property
    def is_mock_bench(self) -> bool:
        """Only the boards of a mock are processes whose wait for a processor can be recorded."""
        return self.rung == "bench" and self.processor is not None


@cache
def _list_marks() -> dict[str, tuple[object, ...]]:
    hints = get_type_hints(Manifest, include_extras=True)
    return {name: getattr(hint, "__metadata__", ()) for name, hint in hints.items()}


def forget_later_phases(entries: Entries, phase: RunPhase) -> dict[str, Any]:
    """The entries without those that are written only after this phase."""
    later_phases = {later for later in RunPhase if later > phase}
    return {key: value for key, value in entries.items() if later_phases.isdisjoint(_list_marks().get(key, ()))}


def join_parts(earlier: Entries, later: Entries) -> dict[str, Any]:
    """The entries for a whole run, from those of its parts before and after a break."""
    joined = {**earlier, **later}
    for key in earlier.keys() & later.keys():
        # An entry without a field is a lab's or a subject's own list of what it has seen.
        marks = _list_marks().get(key, (GATHER,))
        join = next((mark for mark in marks if isinstance(mark, Join)), Join.REPLACE)
        joined[key] = join.combine(earlier[key], later[key])
    return joined
