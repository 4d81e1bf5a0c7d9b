"""A power cut may lose the event of an update. Once digests have settled that, no later heal waits for the event."""

from random import Random
from types import SimpleNamespace

import pytest
from brownout.execution.quiet.agreement import ReportedAgreement
from brownout.history.held_versions import STORE

BOARDS = {"b1": 1, "b2": 2, "b3": 3}


def report_update(agreement, boards, key, stamp):
    fields = {"key": key, "value": "v", "stamp": stamp, "writer": 1}
    agreement.on_events(SimpleNamespace(board=board, kind="merged", fields=fields, received_ns=0) for board in boards)


@pytest.mark.parametrize("seed", range(5))
def test_heal_under_load_waits_only_for_what_digests_have_not_settled(seed):
    silent, *others = Random(seed).sample(list(BOARDS), len(BOARDS))
    cluster = SimpleNamespace(wait_for_equal_digests=lambda *_arguments: True, custom_digests=dict)
    agreement = ReportedAgreement(cluster, BOARDS, {}, ())
    report_update(agreement, others, "kept", 1)
    agreement.begin(BOARDS)
    assert not agreement.find_lag(BOARDS)

    cluster.wait_for_equal_digests = lambda *_arguments: False
    agreement.begin(BOARDS)
    assert not agreement.find_lag(BOARDS)

    report_update(agreement, others, "kept", 2)
    agreement.begin(BOARDS)
    assert agreement.find_lag(BOARDS) == {STORE: [silent]}
