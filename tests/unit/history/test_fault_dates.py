"""A fault lasts from the first change that it makes until the last one is undone."""

from dataclasses import asdict

from brownout.history.fault_dates import Dated, date_beginning, date_end
from brownout.history.types import CHANGES, FaultRecord, FaultStage, ObservedChange


def record_link_changes(stage, is_taken, spans_ns):
    changes = [asdict(ObservedChange("link rule", board, is_taken, *span_ns)) for board, span_ns in spans_ns.items()]
    fields = {"id": "f01", "kind": "split", "boards": ("b1", "b2"), "support": "physical", "planned_ns": 0}
    return FaultRecord(**fields, stage=stage, at_ns=999, evidence={CHANGES: changes})


def test_fault_spans_the_changes_of_all_its_links():
    records = [
        record_link_changes(FaultStage.APPLIED, True, {"b1": (30, 40), "b2": (10, 20)}),
        record_link_changes(FaultStage.HEALED, False, {"b1": (100, 120), "b2": (300, 340)}),
    ]
    assert date_beginning(records, is_triggered=False) == Dated(15, 10, 20)
    assert date_end(records) == Dated(320, 300, 340)
