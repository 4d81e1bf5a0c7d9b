"""The one table of checks: when each applies, how much of a run it needs, and whether its findings hold at once.

Every way of judging reads it: a whole run, a long run in pieces, the lookout during a run, and the estimate of memory.
The checks themselves are in checkers/ and in the protocols' folders. Must not know how they work.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import cache
from typing import Any

from ...history.stored_plan import StoredPlan
from ...history.types import CONVERGING_KEY, DELETIONS_KEY, EXAMINATION_KEY
from ...protocols.check_file import CHECK, EVENTUALLY, read_check_file
from ...protocols.check_module import locate_check_file
from ...protocols.operations import LOG_OPERATIONS
from ...protocols.registry import DEFAULT_PROTOCOLS, PROTOCOLS, observable_protocols
from ...subject_table import SubjectPart, find_subject
from ...util import resources


class Needs(Enum):
    PIECE = auto()  # one piece of the run at a time
    OPERATIONS = auto()  # all operations at once, but no events
    FOLDER = auto()  # the whole run, of which a long run's folder yields what the check asks for
    EVERYTHING = auto()  # the whole run in memory, so that it cannot be judged in pieces


class Holds(Enum):
    """When a violation that the check finds during a run is final."""

    AT_ONCE = auto()  # it rests on events that have arrived, never on the absence of one
    IF_COMPLETE = auto()  # once no event is held up any more
    IF_ALL_HEARD = auto()  # the same, and no board is off
    AT_END = auto()


@dataclass(frozen=True)
class RunFacts:
    """plan, manifest: as in the run's folder. subjects: the protocols, those that they act as, and log operations."""

    plan: Mapping[str, Any]
    manifest: Mapping[str, Any]
    subjects: frozenset[str]


@dataclass(frozen=True)
class CheckRow:
    """name: as in the verdict. module: under brownout.checkers if it has another name, or its full path."""

    name: str
    applies: Callable[[RunFacts], object]
    holds: Holds
    needs: Needs = Needs.PIECE
    module: str = ""
    is_of_protocol: bool = False  # it is in the folder of the protocol of that name


@dataclass(frozen=True)
class WithAny:
    """The condition that the boards have loaded one of these protocols, or served one of these operations."""

    names: tuple[str, ...]

    def __call__(self, facts: RunFacts) -> bool:
        return not self.names or not facts.subjects.isdisjoint(self.names)


def _with(*names: str) -> WithAny:
    return WithAny(names)


def _has_answers_to_judge(facts: RunFacts) -> object:
    cluster = facts.manifest.get(EXAMINATION_KEY, {}).get("cluster", {})
    return cluster.get("models") or cluster.get("own_operations")


def _declares_progress(facts: RunFacts) -> object:
    return "vote" not in facts.subjects and facts.manifest.get("checks", {}).get("progress_needs")


def _has_own_states(facts: RunFacts) -> object:
    return facts.manifest.get("digests") or (facts.manifest.get(CONVERGING_KEY) and not facts.manifest.get("finished"))


def _has_script(facts: RunFacts) -> object:
    return any(map(facts.manifest.get, ("script", "steps", "fails_in_simulator"))) or facts.plan.get("needs_chance")


def _in_manifest(name: str) -> Callable[[RunFacts], object]:
    return lambda facts: facts.manifest.get(name)


def _has_workload_key(name: str) -> Callable[[RunFacts], object]:
    return lambda facts: facts.plan.get("workload", {}).get(name)


ALWAYS = _with()
# fmt: off
# In the order in which the verdict lists them. The checks in the protocols' own folders come between the two parts.
LEADING_ROWS = (
    CheckRow("agreement",       _with("vote"),                           Holds.AT_ONCE),
    CheckRow("promises",        _with("vote", "membership", "gossip"),   Holds.AT_ONCE),
    CheckRow("voting",          _with("vote"),                           Holds.AT_ONCE),
    CheckRow("validity",        _with("vote", "gossip"),                 Holds.AT_ONCE),
    CheckRow("durability",      _with("vote", "gossip", *LOG_OPERATIONS), Holds.IF_ALL_HEARD),
    CheckRow("linearizability", _with("vote", *LOG_OPERATIONS),          Holds.AT_ONCE, module="register"),
    CheckRow("gossip",          _with("gossip"),                         Holds.IF_COMPLETE),
    CheckRow("membership",      _with("membership"),                     Holds.IF_COMPLETE),
)
_CRASHES = CheckRow("crashes", ALWAYS, Holds.AT_ONCE)
# These watch the run itself. That they pass says nothing yet about the system under test.
RUN_HEALTH_ROWS = (
    _CRASHES,
    CheckRow("faults",          ALWAYS,                                  Holds.AT_END),
    CheckRow("order",           _has_script,                             Holds.AT_END),
    CheckRow("telemetry",       ALWAYS,                                  Holds.AT_END),
)
_CLIENT_ROWS = (
    CheckRow("answers",         _has_answers_to_judge,                   Holds.IF_COMPLETE),
    CheckRow("examination",     lambda facts: facts.manifest.get(EXAMINATION_KEY, {}).get("is_due"), Holds.AT_END),
    CheckRow("deletions",       lambda facts: DELETIONS_KEY in facts.manifest.get(EXAMINATION_KEY, {}), Holds.AT_END),
)
TRAILING_ROWS = (
    CheckRow("liveness",        ALWAYS,                                  Holds.AT_END),
    CheckRow("majority",        _with("vote"),                           Holds.IF_COMPLETE),
    CheckRow("recovery",        _with("vote"),                           Holds.AT_ONCE),
    *RUN_HEALTH_ROWS,
)
_CAMPAIGN_ROWS = (
    CheckRow("majority",        _declares_progress,                      Holds.IF_COMPLETE),
    CheckRow("sites",           lambda facts: facts.plan.get("sites"),   Holds.AT_END, Needs.EVERYTHING),
    CheckRow("digests",         _has_own_states,                         Holds.IF_COMPLETE),
    CheckRow("updates",         _in_manifest("keeps_updates"),           Holds.AT_END),
    CheckRow("leaks",           _in_manifest("leak"),                    Holds.AT_END),
    CheckRow("workload",        _has_workload_key("model"),              Holds.AT_END, Needs.OPERATIONS),
    CheckRow("availability",    _has_workload_key("availability"),       Holds.AT_END, Needs.OPERATIONS),
)
# fmt: on
# Their findings rest on what the boards did, and not on how long a run waits for them.
SAFETY_CHECKS = tuple(row.name for row in (*LEADING_ROWS, *TRAILING_ROWS) if row.holds is Holds.AT_ONCE)
RUN_HEALTH_CHECKS = tuple(row.name for row in RUN_HEALTH_ROWS)


@cache
def _list_protocol_rows() -> list[CheckRow]:
    names = (folder.name for folder in resources.protocol_folders() if (folder / f"check_{folder.name}.py").exists())
    return [CheckRow(name, _with(name), Holds.IF_COMPLETE, Needs.EVERYTHING, is_of_protocol=True) for name in names]


def _find_subjects(protocols: Iterable[str], operation_names: Iterable[str]) -> frozenset[str]:
    names = tuple(protocols)
    # Only the log's operations count: another could have a protocol's name, and wrongly enable its checks.
    log_operations = set(operation_names).intersection(LOG_OPERATIONS)
    return frozenset((*names, *(PROTOCOLS[name].acts_as for name in names if name in PROTOCOLS), *log_operations))


class ChecksPart(SubjectPart):
    """Which checks a subject gets. This is asked before a run too, to estimate the memory that they need."""

    def list_checks(self, plan: StoredPlan) -> list[CheckRow]:
        """Its rows, in the verdict's order. Those for the workload and the user's own check follow."""
        return [*LEADING_ROWS, *_list_protocol_rows(), *_CLIENT_ROWS, *TRAILING_ROWS]

    def explain_missing_observations(self, protocols: Sequence[str]) -> str:
        """Why boards with these protocols give the user's rules no observations; empty if they do."""
        return "" if observable_protocols(protocols) else "no protocol has the method observe(self)"


def select_rows(
    plan: Mapping[str, Any], manifest: Mapping[str, Any], operation_names: Iterable[str] = ()
) -> list[CheckRow]:
    """The checks of a run. Before it begins, its manifest is empty. operation_names: those that clients have used."""
    protocols = (manifest or plan).get("protocols", DEFAULT_PROTOCOLS)
    facts = RunFacts(plan, manifest, _find_subjects(protocols, operation_names))
    subject = find_subject(plan)
    rows = [*ChecksPart.of(subject).list_checks(StoredPlan.from_json(plan)), *_CAMPAIGN_ROWS]
    if "crashes" not in manifest and not subject.is_seen_from_outside:
        rows.remove(_CRASHES)  # they were not watched for, so nobody can claim that there were none
    if (file := plan.get("checker")) is not None:
        locate_check_file(file, plan.get("checker_path", ""))
        contents = read_check_file(file, plan["sources"][file])
        parts, holds = contents.parts, Holds.IF_COMPLETE if contents.holds_at_once else Holds.AT_END
        if parts - {CHECK}:
            rows.append(CheckRow("invariants", ALWAYS, Holds.AT_ONCE, Needs.FOLDER))
        if EVENTUALLY in parts:
            rows.append(CheckRow("eventually", ALWAYS, Holds.AT_END, Needs.FOLDER))
        if CHECK in parts or not parts:  # for a file that has nothing, this check says what it lacks
            rows.append(CheckRow(file, ALWAYS, holds, Needs.FOLDER, "custom"))
    return [row for row in rows if row.applies(facts)]
