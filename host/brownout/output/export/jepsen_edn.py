"""Exports a run's register operations as EDN, one map per line, like Jepsen's history.edn. Must not judge a run.

With several keys, each value is a pair `[key value]`, as in Jepsen's independent tests. With one key, values are plain,
as Knossos expects, and the key has its own field.
"""

from __future__ import annotations

from pathlib import Path

from ...consistency.linearizability.edn import format_edn
from ...history.folder import load_history
from ...util.atomic_write import write_text
from .operations import JepsenEvent, history_to_jepsen_events

SUFFIX = ".edn"


def export(run_folder: Path, output_path: Path) -> Path:
    events = history_to_jepsen_events(load_history(run_folder, kinds=()))
    use_key_value_pairs = len({event.key for event in events}) > 1
    write_text(output_path, "".join(_format_event(event, use_key_value_pairs) + "\n" for event in events))
    return output_path


def _format_event(event: JepsenEvent, use_key_value_pairs: bool) -> str:
    if use_key_value_pairs:
        return format_edn_map(event, event.function, format_edn((event.key, event.value)))
    return format_edn_map(event, event.function, format_edn(event.value), key=format_edn(event.key))


def format_edn_map(event: JepsenEvent, function: str, value: str, **extra_fields: str) -> str:
    """Formats an event as Jepsen does. `value` and `extra_fields` must already be EDN."""
    fields = {
        "index": str(event.index),
        "time": format_edn(event.time_ns),
        "process": str(event.process),
        "type": f":{event.type}",
        "f": f":{function}",
        **extra_fields,
        "value": value,
    }
    if event.error is not None:
        fields["error"] = format_edn(event.error)
    if event.found is not None:
        fields["found"] = format_edn(event.found)
    return "{" + ", ".join(f":{name} {text}" for name, text in fields.items()) + "}"
