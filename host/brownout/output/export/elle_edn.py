"""Exports a run's register operations as EDN transactions for elle.rw-register. Must not judge a run.

Each operation becomes a transaction of reads `[:r key value]` and writes `[:w key value]`; a cas has one of each.
"""

from __future__ import annotations

from pathlib import Path

from ...consistency.linearizability.edn import format_edn
from ...history.folder import load_history
from ...util.atomic_write import write_text
from .jepsen_edn import format_edn_map
from .operations import JepsenEvent, history_to_jepsen_events

SUFFIX = ".edn"


def export(run_folder: Path, output_path: Path) -> Path:
    lines = (
        format_edn_map(event, "txn", f"[{' '.join(_format_transaction_steps(event))}]") + "\n"
        for event in history_to_jepsen_events(load_history(run_folder, kinds=()))
    )
    write_text(output_path, "".join(lines))
    return output_path


def _format_transaction_steps(event: JepsenEvent) -> list[str]:
    key = format_edn(event.key)
    if event.function == "read":
        return [f"[:r {key} {format_edn(event.value)}]"]
    if event.function == "write":
        return [f"[:w {key} {format_edn(event.value)}]"]
    expected, new = event.value
    read_value = expected if event.type == "ok" else None  # the old value is known only if the cas succeeded
    return [f"[:r {key} {format_edn(read_value)}]", f"[:w {key} {format_edn(new)}]"]
