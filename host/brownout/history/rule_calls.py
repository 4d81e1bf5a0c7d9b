"""Keeps the simulator's calls of a check file's functions for the manifest, and reads them back.

`eventually` and `check` run after the simulator. Repeating these calls gives them the variables that `always` had.
"""

from __future__ import annotations

import base64
import io
import pickle
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NoReturn

BATCH_CALLS = 1000
MAX_CHARACTERS = 16_000_000  # of all batches together
PICKLE_PROTOCOL = 4

RuleCall = tuple[int, str, Sequence[Mapping[str, Any]]]  # time, the function's name, and its arguments


class RuleCallLog:
    """Successive calls have most of their values in common, and pickling a batch stores each of those only once."""

    def __init__(self, max_characters: int = MAX_CHARACTERS) -> None:
        self._pending: list[RuleCall] = []
        self._batches: list[str] | None = []
        self._max_characters = max_characters

    def append(self, at_ns: int, function: str, arguments: Sequence[Mapping[str, Any]]) -> None:
        self._pending.append((at_ns, function, [dict(boards) for boards in arguments]))
        if len(self._pending) == BATCH_CALLS:
            self._pack_pending()

    def finish(self) -> list[str] | None:
        """Returns the batches, or None if not all calls could be kept."""
        self._pack_pending()
        return self._batches

    def _pack_pending(self) -> None:
        calls, self._pending = self._pending, []
        if self._batches is None or not calls:
            return
        try:
            _PlainPickler(stream := io.BytesIO(), PICKLE_PROTOCOL).dump(calls)
        except pickle.PicklingError:
            self._batches = None
            return
        self._batches.append(base64.b64encode(zlib.compress(stream.getvalue())).decode())
        if sum(map(len, self._batches)) > self._max_characters:
            self._batches = None


class _PlainPickler(pickle.Pickler):
    def reducer_override(self, value: object) -> NoReturn:
        raise pickle.PicklingError(f"{type(value).__name__} is not a plain value")


class _PlainUnpickler(pickle.Unpickler):
    """Refuses every class and function, so that reading a stored run cannot call any."""

    def find_class(self, module: str, name: str) -> NoReturn:
        raise pickle.UnpicklingError(f"{module}.{name} is not a plain value")


def iter_logged_calls(batches: Iterable[str]) -> Iterator[RuleCall]:
    for batch in batches:
        yield from _PlainUnpickler(io.BytesIO(zlib.decompress(base64.b64decode(batch)))).load()
