"""Every set of kinds of faults follows from what the kinds' own rows say; each is written out here once.

A kind that is missing in one of them is no error anywhere else: a board that it darkens would be accused of silence.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import brownout
import pytest
from brownout.checkers import crashes, promises, sites, voting
from brownout.checkers.analysis.run import run
from brownout.checkers.analysis.timeline import run_index, unplanned
from brownout.checkers.of_protocols import check_breaker as breaker
from brownout.config.faults import kinds
from brownout.config.faults.kinds import KINDS
from brownout.execution.faults import injector, links
from brownout.labs.bench import budgets
from brownout.measuring.metrics import failover, reroutes
from brownout.subjects.own_firmware.checks import lockstep, reconnects, work_timeline

POWER_OFF_KINDS = (
    "cut cycle power_flap blackout reset cut_mid_write sag wipe restore bitrot upgrade trap uptime cut_new_file"
)
KIND_SETS = (
    (kinds.BYZANTINE_KINDS, "silent equivocate lie replay_old delay_votes corrupt"),
    (kinds.SITE_KINDS, "broker bridge uplink"),
    (kinds.LINK_KINDS, "isolate split one_way loss delay bandwidth link_flap roaming drop hold duplicate"),
    (
        kinds.kinds_where(lambda kind: kind.handler == kinds.CONDITION),
        "bitrot full worn skew drift jump pressure",
    ),
    (
        kinds.NEMESIS_KINDS,
        "cut cycle power_flap blackout reset cut_mid_write sag isolate split loss delay bandwidth link_flap roaming"
        " broker_kill broker_stall trap unplug",
    ),
    (kinds.kinds_where(lambda kind: kind.needs_length), "link_flap bridge pause skew drift age"),
    (kinds.JOURNAL_LOSS_KINDS, "wipe restore bitrot"),
    (kinds.POWER_FAULTS, "cut cycle power_flap blackout reset cut_mid_write wipe"),
    (kinds.SUPPLY_KINDS, "sag"),
    (kinds.BROKER_FAULTS, "broker_kill broker_stall"),
    (run_index.POWER_OFF_KINDS, POWER_OFF_KINDS),
    (run_index.TRIGGERED_POWER_OFF_KINDS, "cut_mid_write trap"),
    (run_index.BROKER_KINDS, "broker_kill broker_stall broker_off broker bridge"),
    (kinds.DEVICE_KINDS, "broker_off broker_refuse broker_drop retained_command"),
    (kinds.WORLD_KINDS, "cut_new_file slow_join web_error silent_visitor age"),
    (run.JOURNAL_FAULT_KINDS, "wipe restore bitrot worn"),
    (promises.CLEAN_POWER_OFF_KINDS, "cut cycle blackout cut_mid_write trap"),
    (voting.PROVEN_OFF_KINDS, "cut cycle blackout cut_mid_write wipe restore upgrade"),
    (sites.WITHHOLDING_KINDS, "drop hold"),
    (breaker.SEPARATING_FAULT_KINDS, "isolate split roaming pause"),
    (failover.FAILOVER_KINDS, "cut cycle"),
    (reroutes.REROUTE_FAULT_KINDS, "broker bridge uplink"),
    (tuple(filter(links.blocks_all_messages, KINDS)), "isolate split one_way"),
    (frozenset(budgets.SINGLE_CUT_KINDS), "cut cycle blackout upgrade wipe restore cut_mid_write trap"),
    (kinds.FLICKER_KINDS, "power_flap"),
    (promises.ROTTING_KINDS, "bitrot"),
    (crashes.LASTING_DAMAGE_KINDS, "sag bitrot worn"),
    (sites.ROUTE_KINDS, "broker uplink"),
    (lockstep.FLEET_WIDE_KINDS, "broker_kill broker_refuse"),
    (reconnects.PORT_CLOSING_KINDS, "broker_kill broker_off roaming"),
    (work_timeline.DISTURBING_KINDS, "loss delay bandwidth sag unplug retained_command pause silent_visitor age"),
    (work_timeline.DELAYED_KINDS, "power_flap link_flap sag cut_mid_write broker_drop cut_new_file"),
    (
        unplanned.REBOOTING_KINDS,
        f"{POWER_OFF_KINDS} full worn pressure unplug retained_command pause silent_visitor age",
    ),
)


@pytest.mark.parametrize(("derived", "expected"), KIND_SETS, ids=[expected for _derived, expected in KIND_SETS])
def test_derived_kind_sets_match_expected(derived: frozenset[str] | tuple[str, ...], expected: str) -> None:
    names = expected.split()
    assert derived == (tuple(names) if isinstance(derived, tuple) else frozenset(names))


def test_every_fault_kind_has_handler() -> None:
    assert {kind.handler for kind in KINDS.values()} == set(injector.FAULT_HANDLERS)


def iter_named_kinds(source: str) -> Iterator[tuple[int, str]]:
    """Yields (line, name) where the source compares a kind with a name, or lists names of kinds."""
    constants = {name: value for name, value in vars(kinds).items() if isinstance(value, str)}
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Compare):
            operands = [node.left, *node.comparators]
            subjects = [ast.unparse(operand).lower().removesuffix("']") for operand in operands]
            if not any(subject.endswith(("kind", "kinds", "kind.name")) for subject in subjects):
                continue
            operands = [part for operand in operands for part in getattr(operand, "elts", [operand])]
        elif isinstance(node, ast.Tuple | ast.List | ast.Set):
            operands = [part for part in node.elts if isinstance(part, ast.Constant)]
            if not all(part.value in KINDS for part in operands) or {part.value for part in operands} <= OTHER_WORDS:
                continue
        else:
            continue
        for operand in operands:
            name = getattr(operand, "value", None) if isinstance(operand, ast.Constant) else None
            name = name or constants.get(ast.unparse(operand).removeprefix("kinds."))
            if name in KINDS:
                yield node.lineno, name


OTHER_WORDS = {"broker", "cut", "hold", "wipe", "reset"}  # they also name groups of kinds, causes and changes


@pytest.mark.rest
def test_analysis_names_no_kind() -> None:
    """What checks, figures and reports need to know of a kind is a column of FaultKind."""
    package = Path(brownout.__file__).parent
    paths = [path for folder in ("checkers", "history", "output") for path in (package / folder).rglob("*.py")]
    found = {f"{path.relative_to(package)}:{at}" for path in paths for at in iter_named_kinds(path.read_text())}
    assert len(paths) > 100 and found == set()


@pytest.mark.parametrize(
    "source",
    [
        'outage.kind == "cut"',
        "fault.kind != UPTIME",
        'line["kind"] in ("broker", "cut")',
        '"power_flap" not in fault_kinds',
        'SLOW = frozenset(("loss", "delay"))',
        'seen & {"sag"}',
    ],
)
def test_named_kind_is_found(source: str) -> None:
    assert list(iter_named_kinds(source))
