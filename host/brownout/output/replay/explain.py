"""Looks for a single flipped bit that explains why a board's state differed from its replay.

A board reports only a CRC-32 of its state, so each bit of the replayed state is flipped in turn until the CRC-32
matches. That reveals the field and the value that the board held. A flip that had already caused further changes is not
found. Floats are the other known cause. Must leave the state unchanged.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ...execution.recording.contents import MissingMessageError
from ...execution.recording.recording import Recording
from ...execution.recording.stream import STATE, StreamEntry
from ...history.manifest import Manifest
from ...protocols.portability.members import find_first_float
from .engine import BoardReplay, BootReplayResult, RunReplay, sort_by_time, state_target_name

SEARCH_TIMEOUT_S = 20.0
INTEGER_BITS = 63  # tried per integer
MAX_TARGETS = 3  # the number of differing states to try
MODELS_WITH_64_BIT_FLOATS = ("virtual", "raspberry-pi")

LeafValue = tuple[str, Any, Callable[[Any], None]]


class _StopReplayError(Exception):
    """Stops the replay once an explanation is found or the search gives up."""


def explain_first_difference(recording: Recording, results: Sequence[BootReplayResult]) -> None:
    """Adds an explanation to the earliest difference of the run, if there is one."""
    differing = sort_by_time(recording, results)
    if not differing or recording.has_other_firmware:  # which explains it better
        return
    earliest = differing[0]
    assert earliest.difference is not None
    explanation = BitFlipSearch(recording, earliest).run() or _explain_by_floats(recording, earliest.board)
    if explanation is not None:
        earliest.difference = replace(earliest.difference, found=explanation)


def _explain_by_floats(recording: Recording, board: str) -> str | None:
    """A microcontroller computes with floats of 32 bits, and a replay with those of 64."""
    plan = recording.history.plan
    model = next(entry.get("model") for entry in plan["boards"] if entry["name"] == board)
    if Manifest.of(recording.history).rung != "chip" and model in (None, *MODELS_WITH_64_BIT_FLOATS):
        return None
    for file, source in plan.get("sources", {}).items():
        if file != plan.get("checker") and (line := find_first_float(source)):
            return (
                f"floats would explain it: {file}:{line} computes with them, and they have 32 bits on {board}, but 64"
                " in a replay; use integers where a replay has to be exact"
            )
    return None


class BitFlipSearch:
    """Replays the board again, and searches for a flipped bit whenever a state's checksum differs."""

    def __init__(self, recording: Recording, result: BootReplayResult) -> None:
        self._result = result
        self._explanation: str | None = None
        self._tried_target_count = 0
        self._state_entries: Iterator[StreamEntry] = iter(())
        self._deadline_s = time.monotonic() + SEARCH_TIMEOUT_S
        self._replay = RunReplay(recording)
        self._board = self._replay.board(result.board)
        self._board.on_boot = self._on_boot

    def run(self) -> str | None:
        with suppress(_StopReplayError, MissingMessageError):
            self._replay.run()
        return self._explanation

    def _on_boot(self, board: BoardReplay) -> None:
        assert board.boot is not None and board.node is not None
        if board.boot.number == self._result.boot:
            self._state_entries = iter([entry for step in board.boot.steps for entry in step if entry.kind == STATE])
            board.node.on_state = self._on_state_checksum

    def _on_state_checksum(self, target: Any, crc: int) -> None:
        entry = next(self._state_entries, None)
        if entry is None or entry.crc == crc:
            return
        self._explanation = self._find_flipped_bit(target, entry.crc, entry.now_ms)
        self._tried_target_count += 1
        if (
            self._explanation is not None
            or self._tried_target_count == MAX_TARGETS
            or time.monotonic() > self._deadline_s
        ):
            raise _StopReplayError

    def _find_flipped_bit(self, target: Any, expected_crc: int, now_ms: int) -> str | None:
        node = self._board.node
        assert node is not None
        seen = [
            node,
            node.config,
            node._stored,
            *(other_target for other_target in node.targets() if other_target is not target),
        ]
        # The target itself is never replaced.
        for path, value, setter in list(_leaf_values(state_target_name(target), target, lambda _new: None, seen)):
            for flipped_value in _single_bit_flips(value):
                setter(flipped_value)
                is_match = node.state_of(target) == expected_crc
                setter(value)
                if is_match:
                    return (
                        f"one flipped bit would explain it: {path} was {flipped_value!r} on the board at {now_ms} ms,"
                        f" not {value!r}"
                    )
            if time.monotonic() > self._deadline_s:
                return None
        return None


def _leaf_values(path: str, value: Any, setter: Callable[[Any], None], seen: list[Any]) -> Iterator[LeafValue]:
    """Yields (path, value, setter) for every plain value inside this one."""
    if isinstance(value, (int, bytes, bytearray)):
        yield path, value, setter
    elif isinstance(value, (tuple, list)):
        for index, element in enumerate(value):
            yield from _leaf_values(f"{path}[{index}]", element, _element_setter(value, index, setter), seen)
    elif isinstance(value, dict):
        for key, element in value.items():
            yield from _leaf_values(f"{path}[{key!r}]", element, partial(value.__setitem__, key), seen)
    elif hasattr(value, "__dict__") and not callable(value) and not any(other is value for other in seen):
        seen.append(value)
        for name, element in sorted(vars(value).items()):
            yield from _leaf_values(f"{path}.{name}", element, partial(vars(value).__setitem__, name), seen)


def _element_setter(sequence: Any, index: int, set_sequence: Callable[[Any], None]) -> Callable[[Any], None]:
    return lambda new: set_sequence(type(sequence)([*sequence[:index], new, *sequence[index + 1 :]]))


def _single_bit_flips(value: Any) -> Iterator[Any]:
    """Yields the value with each of its bits flipped in turn."""
    if isinstance(value, bool):
        yield not value
    elif isinstance(value, int):
        for bit in range(INTEGER_BITS):
            yield value ^ 1 << bit
    else:
        for index in range(len(value)):
            for bit in range(8):
                flipped = bytearray(value)
                flipped[index] ^= 1 << bit
                yield type(value)(flipped)
