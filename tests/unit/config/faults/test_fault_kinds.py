"""Every set of kinds of faults follows from what the kinds' own rows say; each is written out here once.

A kind that is missing in one of them is no error anywhere else: a board that it darkens would be accused of silence.
"""

from __future__ import annotations

import pytest
from brownout.checkers import promises, sites, voting
from brownout.checkers.analysis import failover, reroutes, run, run_index
from brownout.compat import left
from brownout.config.faults import kinds
from brownout.config.faults.kinds import KINDS
from brownout.execution.faults import injector, links
from brownout.labs.bench import budgets
from brownout.subjects.protocols import check_breaker as breaker

POWER_OFF_KINDS = "cut cycle power_flap blackout reset cut_mid_write sag wipe restore bitrot upgrade trap uptime"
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
    (kinds.JOURNAL_LOSS_KINDS, "wipe restore bitrot"),
    (kinds.POWER_FAULTS, "cut cycle power_flap blackout reset cut_mid_write wipe"),
    (kinds.SUPPLY_KINDS, "sag"),
    (kinds.BROKER_FAULTS, "broker_kill broker_stall"),
    (run_index.POWER_OFF_KINDS, POWER_OFF_KINDS),
    (run_index.TRIGGERED_POWER_OFF_KINDS, "cut_mid_write trap"),
    (run_index.BROKER_KINDS, "broker_kill broker_stall broker_off broker bridge"),
    (kinds.DEVICE_KINDS, "broker_off broker_refuse broker_drop retained_command"),
    (run.JOURNAL_FAULT_KINDS, "wipe restore bitrot worn"),
    (promises.CLEAN_POWER_OFF_KINDS, "cut cycle blackout cut_mid_write trap"),
    (voting.PROVEN_OFF_KINDS, "cut cycle blackout cut_mid_write wipe restore upgrade"),
    (left.AWAY_KINDS, POWER_OFF_KINDS.replace("uptime", "isolate roaming")),
    (sites.WITHHOLDING_KINDS, "drop hold"),
    (breaker.SEPARATING_FAULT_KINDS, "isolate split roaming pause"),
    (failover.FAILOVER_KINDS, "cut cycle"),
    (reroutes.REROUTE_FAULT_KINDS, "broker bridge uplink"),
    (tuple(filter(links.blocks_all_messages, KINDS)), "isolate split one_way"),
    (budgets.SINGLE_CUT_KINDS, "cut cycle blackout upgrade wipe restore"),
    (left.POWER, "cut cycle power_flap blackout reset cut_mid_write"),
    (left.CABLE, "unplug"),
    (left.ONE_BROKER, "broker_kill broker_stall"),
    (left.BROKERS, "broker_kill broker_stall broker bridge uplink"),
    (left.STORAGE, "wipe restore"),
    (left.STORAGE_BY_JIG, "wipe"),
)


@pytest.mark.parametrize(("derived", "expected"), KIND_SETS, ids=[expected for _derived, expected in KIND_SETS])
def test_derived_kind_sets_match_expected(derived: frozenset[str] | tuple[str, ...], expected: str) -> None:
    names = expected.split()
    assert derived == (tuple(names) if isinstance(derived, tuple) else frozenset(names))


def test_every_fault_kind_has_handler() -> None:
    assert {kind.handler for kind in KINDS.values()} == set(injector.FAULT_HANDLERS)
