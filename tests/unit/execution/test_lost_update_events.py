"""A power cut may lose the event of an update. Once digests have settled that, no later heal waits for the event."""

import threading
from random import Random
from types import SimpleNamespace

import pytest
from brownout.execution.cluster_state import ClusterState
from brownout.execution.quiet.agreement import ReportedAgreement
from brownout.history.held_versions import STORE
from brownout.history.types import DELIVERY_NS
from history_builder import HistoryBuilder

BOARDS = {"b1": 1, "b2": 2, "b3": 3}


def report_update(agreement, boards, key, stamp):
    fields = {"key": key, "value": "v", "stamp": stamp, "writer": 1}
    agreement.on_events(SimpleNamespace(board=board, kind="merged", fields=fields, received_ns=0) for board in boards)


@pytest.mark.parametrize("seed", range(5))
def test_heal_under_load_waits_only_for_what_digests_have_not_settled(seed):
    silent, *others = Random(seed).sample(list(BOARDS), len(BOARDS))
    cluster = SimpleNamespace(wait_for_equal_digests=lambda *_arguments, **_options: True, custom_digests=dict)
    agreement = ReportedAgreement(cluster, BOARDS, {}, ())
    report_update(agreement, others, "kept", 1)
    agreement.begin(BOARDS)
    assert not agreement.find_lag(BOARDS)

    cluster.wait_for_equal_digests = lambda *_arguments, **_options: False
    agreement.begin(BOARDS)
    assert not agreement.find_lag(BOARDS)

    report_update(agreement, others, "kept", 2)
    agreement.begin(BOARDS)
    assert agreement.find_lag(BOARDS) == {STORE: [silent]}


@pytest.mark.parametrize("seed", range(5))
def test_silent_boards_agree_after_a_change_that_leaves_their_digests(seed):
    """The writer's event of a needless delete is lost. The others merge it, and have no new digest to report."""
    random = Random(seed)
    writer, *others = random.sample(list(BOARDS), len(BOARDS))
    period_ms = random.choice([100, 1000, 5000])
    builder = HistoryBuilder(len(BOARDS))
    builder.boot()
    builder.emit_digests()
    for board in others:
        builder.emit(board, "merged", key="gone", value=None, stamp=9, writer=BOARDS[writer], number=1, repair=True)

    clock = SimpleNamespace(condition=threading.Condition, now_ns=lambda: 0)
    cluster = ClusterState(clock)
    agreement = ReportedAgreement(cluster, BOARDS, {}, (), period_ms)
    cluster.on_events(builder.events)
    agreement.on_events(builder.events)
    agreement.begin(BOARDS)

    clock.now_ns = lambda: period_ms * 1_000_000 + DELIVERY_NS
    assert agreement.find_lag(BOARDS) == {STORE: [writer]}, "a new digest may still be on its way"
    clock.now_ns = lambda: (period_ms + 1000) * 1_000_000 + DELIVERY_NS
    assert not agreement.find_lag(BOARDS)
