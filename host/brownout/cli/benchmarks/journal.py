"""Counts the flash operations per durable write: page programs, and erases, which wear the flash out.

Five simulated boards write to the firmware's journal under load. Formatting must not be counted.
"""

from __future__ import annotations

from brownout_node.storage.journal import Journal

from ... import load_campaign, load_rig, plan, simulate
from ...labs.simulated.factories import BoardFactories
from ...labs.simulated.flash import SimFlash
from .measurements import Measurement
from .workbench import SEED, Workbench

CAMPAIGN = "split-brain"
MAX_OPERATIONS_PER_WRITE = {"page programs": 1.05, "erases": 0.03}


def measure(workbench: Workbench) -> list[Measurement]:
    journals: list[Journal] = []

    def open_journal(flash: SimFlash) -> Journal:
        journals.append(Journal(flash))
        return journals[-1]

    workbench.progress("writes of simulated boards", 0, 1)
    rig = load_rig("sim")
    simulate(
        plan(load_campaign(CAMPAIGN), rig, SEED), rig, parts=lambda _document: BoardFactories(journal=open_journal)
    )
    write_count = sum(journal.appends for journal in journals)
    operation_counts = {
        "page programs": sum(journal.programs for journal in journals),
        "erases": sum(journal.erases for journal in journals),
    }
    note = f"mean of {len(journals)} boards in {CAMPAIGN}; includes blocks erased in advance"
    return [
        Measurement.from_values(
            f"{operation} for a durable write",
            operation_counts[operation] / write_count,
            "",
            target,
            samples=write_count,
            note=note,
        )
        for operation, target in MAX_OPERATIONS_PER_WRITE.items()
    ]
