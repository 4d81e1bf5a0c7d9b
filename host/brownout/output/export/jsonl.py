"""Exports a run's register operations as JSON Lines that `brownout check` can read. Must not judge a run."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from ...history.folder import load_history
from ...util.atomic_write import write_text
from .operations import JepsenEvent, history_to_jepsen_events

SUFFIX = ".jsonl"


def export(run_folder: Path, output_path: Path) -> Path:
    lines = (
        json.dumps(_event_to_json(event), ensure_ascii=False) + "\n"
        for event in history_to_jepsen_events(load_history(run_folder, kinds=()))
    )
    write_text(output_path, "".join(lines))
    return output_path


def _event_to_json(event: JepsenEvent) -> dict[str, Any]:
    """An event as a JSON object; `error` and `found` appear only if they are set."""
    json_keys = {"time_ns": "time", "function": "f"}
    fields = {json_keys.get(name, name): value for name, value in vars(event).items()}
    return {name: value for name, value in fields.items() if value is not None or name not in ("error", "found")}
