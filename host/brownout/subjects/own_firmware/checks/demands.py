"""The ways in which [under_test] asks for a test; see checkers/asked_for.py."""

from __future__ import annotations

from collections.abc import Callable

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.run.verdict_part import Demand
from ....config.campaign.under_test import DEFAULT_FOUND_PATTERN, DEFAULT_PROMISED_PATTERN, UnderTest
from ....history.types import Check
from ....util.plurals import join_names
from . import lockstep
from .agreement import (
    ADD_INPUTS,
    BLACKOUTS_KEY,
    IDLE_OUTAGES_KEY,
    LET_SIDES_DIFFER,
    NOTHING_TO_SETTLE,
    RESTARTS_KEY,
    SETTLED_KEY,
    TESTED_OUTAGES_KEY,
    UNTESTED_PARTITIONS_KEY,
)
from .observations import find_gap_in_observations
from .one_leader import ELECTIONS_KEY
from .remembers import AFTER_PROMISE_KEY, BY_SETTING_KEY
from .shown_states import SINGLE_KEY
from .still_listens import NO_ANSWERS
from .uptime import is_record_of_search, under_test_config

CUT_AFTER_STORING = "add a power cut that comes after a board has stored a new value"
MEND_OBSERVATIONS = "compare that key with the program, or give the boards `inputs` that lead there"
NO_RESTART_AFTER_STORING = "no board restarted after it had stored a new value"


def _if_set(is_set: Callable[[UnderTest], object]) -> Callable[[Run], object]:
    return lambda run: is_set(under_test_config(run))


def _find_gap_in_partitions(_run: Run, check: Check) -> str:
    if check.metrics.get(SETTLED_KEY) != 0:
        return ""
    if not check.tested:
        return check.detail
    if check.metrics.get(UNTESTED_PARTITIONS_KEY):
        return "the state never changed during a partition"
    return NOTHING_TO_SETTLE.format("partition")


def _can_change_after_outages(under_test: UnderTest) -> bool:
    """A trial has the later inputs of its campaign only if they have times. Other changes end with its outage."""
    has_only_timed_inputs = bool(under_test.inputs) and all(entry.at_s is not None for entry in under_test.inputs)
    return not under_test.by_kind or has_only_timed_inputs


def _find_gap_in_outages(_run: Run, check: Check) -> str:
    tested_kinds = check.metrics.get(TESTED_OUTAGES_KEY, ())
    kinds = [f"`{kind}`" for kind in check.metrics.get(IDLE_OUTAGES_KEY, ()) if kind not in tested_kinds]
    return f"the state never changed during or after {join_names(kinds)}" if kinds else ""


def _find_gap_in_restarts(_run: Run, check: Check) -> str:
    """The restart of one board cannot make up for a blackout, since the others may give it the value back."""
    counts = check.metrics.get(BLACKOUTS_KEY, check.metrics.get(RESTARTS_KEY, {}))
    if counts and all(counts.values()):
        return ""
    keys = [f"`{key}`" for key, count in counts.items() if not count and key != SINGLE_KEY]
    event = "blackout" if BLACKOUTS_KEY in check.metrics else "restart"
    return f"no {event} showed whether a changed value{f' of {join_names(keys)}' if keys else ''} is kept"


def _find_gap_in_leaders(_run: Run, check: Check) -> str:
    if not check.tested:
        return check.detail
    return "" if check.metrics.get(ELECTIONS_KEY) else "no board took over while its leader was away"


def _find_gap_in_stored_values(_run: Run, check: Check) -> str:
    if not check.tested:
        return check.detail
    if check.metrics.get("promises") and not check.metrics.get(AFTER_PROMISE_KEY):
        return NO_RESTART_AFTER_STORING
    keys = [f"`{key}`" for key, count in check.metrics.get(BY_SETTING_KEY, {}).items() if not count]
    return f"no board restarted after it had stored a new {join_names(keys)}" if keys else ""


def _find_early_restarts(_run: Run, check: Check) -> str:
    """Even the default patterns ask for a test once the firmware makes promises and the campaign restarts it."""
    has_new_promises = check.metrics.get(BY_SETTING_KEY)
    return NO_RESTART_AFTER_STORING if has_new_promises and not check.metrics[AFTER_PROMISE_KEY] else ""


def _find_gap_in_retries(_run: Run, check: Check) -> str:
    counts = (check.metrics.get(key, 0) for key in (lockstep.COMPARED_KEY, lockstep.COINCIDING_KEY))
    return lockstep.explain_missing_evidence(*counts) if check.tested else check.detail


def _names_stored_values(under_test: UnderTest) -> bool:
    patterns = {under_test.promised, under_test.found, under_test.forgot}
    return bool(patterns - {"", DEFAULT_PROMISED_PATTERN, DEFAULT_FOUND_PATTERN})


def _names_local_work(under_test: UnderTest) -> bool:
    signs = [(under_test.alone, under_test.works), *((one.alone, one.works) for one in under_test.boards.values())]
    return any(alone not in (None, works) for alone, works in signs)


def _is_state_only_for_rules(run: Run) -> bool:
    """A single board has nobody to agree with."""
    under_test = under_test_config(run)
    state = under_test.state
    return under_test.has_rules and state is not None and len(state.boards or run.boards) == 1


def _asks_for_answers(run: Run) -> object:
    """Requests may also serve only to make a board work, store a value or show its state."""
    under_test = under_test_config(run)
    has_other_use = under_test.state_signs or run.of("promised") or any(map(under_test.works_by_delivery, run.boards))
    return under_test.ask and not (under_test.ask.unanswered or has_other_use)


def excuse_records_of_search(demand: Demand) -> Demand:
    return demand._replace(is_excused=lambda run: is_record_of_search(run) or demand.is_excused(run))


# fmt: off
DEMANDS = (
    Demand(("under_test.state", "under_test.inputs"), "`state`", "agreement", lambda _run: True, ADD_INPUTS,
           is_excused=_is_state_only_for_rules),
    Demand(("under_test.state.lasts",), "`lasts`", "agreement", _if_set(lambda one: one.state and one.state.lasts),
           "let an input change the state before the power is cut, and give none until the boards agree again",
           _find_gap_in_restarts),
    Demand(("under_test.state",), "`state`", "agreement", _if_set(_can_change_after_outages),
           "give one of the `inputs` after that outage", _find_gap_in_outages),
    Demand(("under_test.state",), "`state`", "agreement", lambda _run: True, LET_SIDES_DIFFER, _find_gap_in_partitions,
           applies_to_one_kind=True),
    Demand(("under_test.leads", "under_test.follows"), "`leads`", "one leader", _if_set(lambda one: one.leads),
           "cut the leader's power for longer than `converge_within_s`; if it may be any board, cut each in turn",
           _find_gap_in_leaders),
    Demand(("under_test.promised", "under_test.found", "under_test.forgot"), "the stored values", "remembers",
           _if_set(_names_stored_values), CUT_AFTER_STORING, _find_gap_in_stored_values),
    Demand(("under_test.promised",), "the stored values", "remembers", lambda _run: True,
           CUT_AFTER_STORING, _find_early_restarts),
    Demand(("under_test.reason",), "`reason`", "reset reasons", _if_set(lambda one: one.reason),
           "add a power cut, and let `reason` match a line that follows it"),
    Demand(("under_test.alone",), "`alone`", "works alone", _if_set(_names_local_work),
           "add a network outage that lasts several times `every_s`"),
    Demand(("under_test.ask",), "`ask`", "still listens", _asks_for_answers,
           "send a request that the firmware answers, a few times before the first fault; or remove `ask`",
           lambda _run, check: "" if check.metrics.get("outages") else NO_ANSWERS),
    Demand(("under_test.staggered",), "`staggered`", "reconnects", _if_set(lambda one: one.staggered),
           "let three boards or more retry through a long `broker_refuse` or `broker_kill`; or remove `staggered`",
           _find_gap_in_retries),
    Demand(("under_test.observe",), "`always`", "invariants", lambda _run: True, MEND_OBSERVATIONS,
           find_gap_in_observations, is_excused=lambda run: run.plan.is_driven),
    Demand(("under_test.observe",), "`eventually`", "eventually", lambda _run: True, MEND_OBSERVATIONS,
           find_gap_in_observations, is_excused=lambda run: run.plan.is_driven),
)
# fmt: on
