"""Judges histories that other tools recorded: one with `check_file`, or a folder with known answers from the shell.

    python -m brownout.consistency.linearizability.histories DIR

compares the answers with the folder's `linearizable.json`, which maps file names to whether each is linearizable, or
with its subfolders `good` and `bad`. It exits with 1 if any differs. Parsing belongs in recorded.py, not here.
"""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Protocol, TypeVar

from ...errors import UsageError
from ...history.gc_tuning import disable_gc
from ...util import text_decoding
from ...util.columns import pad_columns
from ...util.plurals import format_count, inflect
from . import edn
from .edn import to_json_value
from .formats import (
    FORMAT_BY_EXTENSION,
    PARSERS_BY_FORMAT,
    HistoryFormatError,
    RecordedEvent,
    guess_format,
    refuse_line_numbers,
)
from .keys import KeyResult, check_key, check_keys
from .models import ANY_VALUE, MODELS, UNSET, Call, SequentialModel
from .recorded import CallSource, events_to_calls, find_time_reversal, read_events
from .search import SearchAnswer

MAX_FILE_BYTES = 1_000_000_000
INITIAL_GUESS_STEPS = 100_000
# an unquoted word or date parses as one of these, and is taken as a string
BARE_WORD_KINDS = (edn.SYMBOL, edn.UNREADABLE)
VERDICT_BY_ANSWER = {SearchAnswer.YES: "valid", SearchAnswer.NO: "invalid", SearchAnswer.OPEN: "unknown"}


class HistoryFileResult(Protocol):
    """What the checker of any model returns for a file. elapsed_s: for reading and checking."""

    file_format: str
    elapsed_s: float

    @property
    def verdict(self) -> str: ...


ResultT = TypeVar("ResultT", bound=HistoryFileResult)


@dataclass
class LinearizabilityResult:
    """Every key's result; answer is the worst of them."""

    answer: SearchAnswer
    key_results: dict[Any, KeyResult]
    operation_count: int
    elapsed_s: float = 0.0  # reading and searching
    file_format: str = ""
    # failed key -> an initial value that explains it
    guessed_initial_values: Mapping[Any, Any] = field(default_factory=dict)
    calls_by_key: Mapping[Any, list[Call]] = field(default_factory=dict, repr=False)  # by key

    @property
    def verdict(self) -> str:
        return VERDICT_BY_ANSWER[self.answer] if self.has_answered_call else "unknown"

    @property
    def has_answered_call(self) -> bool:
        """A history without one proves nothing: any order explains it."""
        calls = [call for key_calls in self.calls_by_key.values() for call in key_calls]
        return any(call.end is not None for call in calls) if calls else self.operation_count > 0

    @property
    def step_count(self) -> int:
        return sum(key_result.step_count for key_result in self.key_results.values())

    @property
    def failed_keys(self) -> list[Any]:
        """The keys that have a counter-example."""
        return [key for key, key_result in self.key_results.items() if key_result.answer is SearchAnswer.NO]

    @property
    def undecided_keys(self) -> list[tuple[Any, KeyResult]]:
        return [
            (key, key_result) for key, key_result in self.key_results.items() if key_result.answer is SearchAnswer.OPEN
        ]

    def format_counter_example(self, key: Any) -> list[str]:
        """Describes in lines of text why a key failed, with the calls of its counter-example."""
        key_result = self.key_results[key]
        rows = [_format_call_row(call, call is key_result.culprit) for call in key_result.counter_example]
        lines = [f"key {format_value(key)} is not linearizable; these {len(rows)} of its calls are enough to show it"]
        if not key_result.is_minimal:
            lines[0] += " (shrinking reached its limit, so fewer may be enough)"
        return lines + [line.rstrip() for line in format_columns(rows)]


def format_columns(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Formats rows as aligned columns. An empty column takes no space."""
    for row, cells in zip(rows, pad_columns(rows), strict=True):
        yield "  " + "  ".join([*filter(None, cells[:-1]), row[-1]])


def format_value(value: Any) -> str:
    """A value for people to read."""
    return "nothing" if value is None else repr(value) if isinstance(value, str) else edn.format_edn(value)


def _format_call_row(call: Call, is_culprit: bool) -> tuple[str, str, str, str]:
    """(lines of the file, process, what was done, a note), as text."""
    source: CallSource = call.source
    last_line = "" if source.last_line is None else str(source.last_line)
    if call.action in ("cas", "mismatch"):
        description = f"cas {format_value(call.argument[0])} to {format_value(call.argument[1])}"
        if call.action == "mismatch":
            description += f" found {'another value' if call.result is UNSET else format_value(call.result)}"
    else:
        description = f"{call.action} {format_value(call.result if call.action in ('read', 'get') else call.argument)}"
    if is_culprit:
        note = "no order explains this one"
    elif call.end is not None:
        note = ""
    else:
        note = "may or may not have happened" if source.last_line is None else "not known to have happened by then"
    return f"lines {source.first_line}-{last_line}", f"process {format_value(source.process)}", description, note


def _call_to_json(key: Any, call: Call, is_culprit: bool) -> dict[str, Any]:
    """One call of a counter-example in `result_to_json`."""
    source: CallSource = call.source
    entry = {
        "key": to_json_value(key),
        "process": to_json_value(source.process),
        "first_line": source.first_line,
        "last_line": source.last_line,
        "function": call.action,
        "value": to_json_value(call.argument),
        "result": None if call.result is UNSET else to_json_value(call.result),
        "known": call.end is not None,
    }
    return entry | ({"note": "no order explains this one"} if is_culprit else {})


def result_to_json(result: LinearizabilityResult) -> dict[str, Any]:
    """The output of `brownout check --json` for a history: a verdict and one check, as for a run."""
    failed_keys = result.failed_keys
    undecided_keys = [key for key, _key_result in result.undecided_keys]
    if failed_keys:
        detail = (
            f"{len(failed_keys)} of {format_count(len(result.key_results), 'key')}"
            f" {inflect(len(failed_keys), 'is', 'are')} not linearizable,"
            f" {format_value(failed_keys[0])} first"
        )
    elif undecided_keys:
        detail = f"the search was given up for {len(undecided_keys)} keys, {format_value(undecided_keys[0])} first"
    elif not result.has_answered_call:
        detail = "no operation took effect for certain, so there is nothing to check"
    else:
        detail = (
            f"{format_count(result.operation_count, 'operation')} on {format_count(len(result.key_results), 'key')}"
            f" {inflect(result.operation_count, 'has', 'have')} an order that explains"
            f" {inflect(result.operation_count, 'it', 'them')}"
        )
    evidence = [
        _call_to_json(key, call, call is result.key_results[key].culprit)
        for key in failed_keys
        for call in result.key_results[key].counter_example
    ]
    metrics = {
        "operations": result.operation_count,
        "keys": len(result.key_results),
        "keys_not_linearizable": [to_json_value(key) for key in failed_keys],
        "keys_given_up": [to_json_value(key) for key in undecided_keys],
        "keys_not_minimal": [to_json_value(key) for key in failed_keys if not result.key_results[key].is_minimal],
        "search_steps": result.step_count,
    }
    return single_check_verdict_json("linearizability", result, detail, evidence, metrics)


def single_check_verdict_json(
    check_name: str, result: HistoryFileResult, detail: str, evidence: list[Any], metrics: dict[str, Any]
) -> dict[str, Any]:
    """A verdict with a single check, in the form of a run's verdict.json."""
    check = {"name": check_name, "verdict": result.verdict, "detail": detail, "evidence": evidence}
    metrics = metrics | {"seconds": round(result.elapsed_s, 3)}
    return {"verdict": result.verdict, "checks": [check | {"metrics": metrics}]}


@disable_gc()
def check_file(
    path: Path,
    form: str | None,
    model: str,
    steps: int | None = None,
    *,
    initial: Any = UNSET,
    cas_mismatch: bool = False,
    order: str | None = None,
    leftovers: bool = False,
) -> LinearizabilityResult:
    """Judges one file. Raises HistoryFormatError, with the file and line, if it cannot be read.

    file_format: None guesses it from the file's name or beginning.
    initial: every key's initial value; by default the model's. cas_mismatch: see recorded.read_calls.
    order: `lines` or `times`. None uses the lines, but raises HistoryFormatError if the times would give another
    answer.
    leftovers: each key may begin with an unknown value.
    """
    started_s = time.perf_counter()
    sequential_model = MODELS[model]
    if initial is not UNSET:
        sequential_model = replace(sequential_model, initial=initial)

    def check_events(events: list[RecordedEvent], by_time: bool) -> LinearizabilityResult:
        calls_by_key = events_to_calls(events, model, cas_mismatch=cas_mismatch, by_time=by_time)
        key_results = check_keys(calls_by_key, sequential_model, steps)
        return LinearizabilityResult(
            _worst_search_answer(key_results),
            key_results,
            sum(map(len, calls_by_key.values())),
            calls_by_key=calls_by_key,
        )

    result = check_history_file(path, form, order, read_events, check_events)
    guessed_initial_values: dict[Any, Any] = {}
    failed_keys = result.failed_keys if initial is UNSET and not sequential_model.observes_substrings else []
    for key in failed_keys:
        value, key_result = _search_initial_value(
            result.calls_by_key[key], sequential_model, steps if leftovers else INITIAL_GUESS_STEPS // len(failed_keys)
        )
        if leftovers:
            result.key_results[key] = key_result
        elif key_result.answer is SearchAnswer.YES:
            guessed_initial_values[key] = value
    return replace(
        result,
        answer=_worst_search_answer(result.key_results),
        elapsed_s=time.perf_counter() - started_s,
        guessed_initial_values=guessed_initial_values,
    )


def _worst_search_answer(key_results: Mapping[Any, KeyResult]) -> SearchAnswer:
    answers = {key_result.answer for key_result in key_results.values()}
    return next((answer for answer in (SearchAnswer.NO, SearchAnswer.OPEN) if answer in answers), SearchAnswer.YES)


def check_history_file(
    path: Path,
    file_format: str | None,
    order: str | None,
    parse_events: Callable[[str, str], list[RecordedEvent]],
    check_events: Callable[[list[RecordedEvent], bool], ResultT],
) -> ResultT:
    """Reads a file's events and returns the result of `check_events(events, whether to order them by time)`.

    For file_format, order and errors, see `check_file`.
    """
    started_s = time.perf_counter()
    try:
        text = read_history_text(path)
        file_format = file_format or detect_format(path, text)
        result = _check_in_event_order(parse_events(text, file_format), order, check_events)
    except HistoryFormatError as error:
        raise HistoryFormatError(f"{path}: {error}") from None
    result.file_format, result.elapsed_s = file_format, time.perf_counter() - started_s
    return result


def _check_in_event_order(
    events: list[RecordedEvent], order: str | None, check_events: Callable[[list[RecordedEvent], bool], ResultT]
) -> ResultT:
    result = check_events(events, order == "times")
    if order is not None or (reversal := find_time_reversal(events)) is None:
        return result
    previous, event = reversal
    try:
        verdict_by_time = check_events(events, True).verdict
        time_outcome = f"it is {verdict_by_time.upper()}"
    except HistoryFormatError:
        verdict_by_time, time_outcome = "", "it is not a well-formed history"
    if verdict_by_time == result.verdict:
        return result
    raise HistoryFormatError(
        f"line {event.line}: its time is {format_value(event.time)},"
        f" and that of line {previous.line} is {format_value(previous.time)}."
        f" By the order of the lines the history is {result.verdict.upper()}, by the times {time_outcome}; say which"
        " counts: --order times (clients' logs were put one after the other) or --order lines (a clock was set back)"
    )


def _search_initial_value(
    calls: Sequence[Call], model: SequentialModel, step_budget: int | None
) -> tuple[Any, KeyResult]:
    """Searches for an initial value that explains the calls of a key. Returns the value and the result.

    Tries the values seen by calls that began before the first update ended. If none fits, prefers an undecided search.
    """
    first_update_end = min(
        (call.end for call in calls if call.end is not None and call.action not in model.read_actions), default=None
    )
    early_calls = [
        call
        for call in sorted(calls, key=lambda call: call.start)
        if first_update_end is None or call.start <= first_update_end
    ]
    candidates = [value for call in early_calls for value in model.observed_values(call) if value is not ANY_VALUE]
    attempts: list[tuple[Any, KeyResult]] = []
    for value in dict.fromkeys([*candidates, object()]):  # the last stands for a value that no call saw
        attempts.append((value, check_key(calls, replace(model, initial=value), step_budget)))
        if attempts[-1][1].answer is SearchAnswer.YES:
            return attempts[-1]
    return next((attempt for attempt in attempts if attempt[1].answer is SearchAnswer.OPEN), attempts[0])


def parse_initial_value(text: str | None, model_name: str) -> Any:
    """Parses --initial as EDN. A bare word is taken as a string, and so is any value for the model kv-append."""
    if text is None:
        return UNSET
    if model_name == "kv-append":
        return text
    try:
        values = [value for _, value in edn.parse_values(text)]
    except edn.EdnError as error:
        raise HistoryFormatError(
            f"--initial {text}: {error}; put a string with such characters in quotation marks"
        ) from None
    is_value = len(values) == 1 and not (isinstance(values[0], edn.EdnAtom) and values[0].kind in BARE_WORD_KINDS)
    return values[0] if is_value else text


def read_history_text(path: Path) -> str:
    """Reads a file's text. Raises HistoryFormatError if it is not text or is too large."""
    size_bytes = path.stat().st_size
    if size_bytes > MAX_FILE_BYTES:
        raise HistoryFormatError(f"{size_bytes:,} bytes; the limit is {MAX_FILE_BYTES:,}")
    try:
        return text_decoding.decode_text(path.read_bytes(), MAX_FILE_BYTES)
    except UsageError as error:
        raise HistoryFormatError(str(error)) from None


def detect_format(path: Path, text: str) -> str:
    """Determines the format from the file's extension, ignoring case, or else from the beginning of the text."""
    uncompressed_path = path.with_suffix("") if path.suffix.lower() == ".gz" else path
    file_format = FORMAT_BY_EXTENSION.get(uncompressed_path.suffix.lower()) or guess_format(text)
    if file_format is None:
        refuse_line_numbers(text)
        raise HistoryFormatError(
            f"line 1: neither {path.suffix or 'a name without an extension'} nor its content shows the format; give"
            f" --format: {', '.join(PARSERS_BY_FORMAT)}"
        )
    return file_format


def check_with_guessed_model(path: Path) -> SearchAnswer:
    """Judges one file of a folder, by the model that its functions belong to."""
    is_kv_append = re.search(r"\W(get|put|append)\W", read_history_text(path)) is not None
    return check_file(path, None, "kv-append" if is_kv_append else "cas-register").answer


def read_expected_answers(folder: Path) -> dict[str, bool]:
    """File -> whether it is linearizable, from linearizable.json or from subfolders `good` and `bad`, as in Knossos."""
    if not (folder / "linearizable.json").exists() and (folder / "good").is_dir():
        files = [path for subfolder in ("good", "bad") for path in (folder / subfolder).glob("*.edn")]
        return {str(path.relative_to(folder)): path.parent.name == "good" for path in files}
    answers: dict[str, bool] = json.loads((folder / "linearizable.json").read_text(encoding="utf-8"))
    return answers


def main(arguments: list[str]) -> int:
    """Compares the answers with the folder's. Returns 0 if all agree, 1 if any differs, 2 if it cannot be read."""
    if len(arguments) != 1:
        print("usage: python -m brownout.consistency.linearizability.histories DIR", file=sys.stderr)
        return 2
    folder = Path(arguments[0])
    try:
        answers = read_expected_answers(folder)
    except (OSError, ValueError) as error:
        print(f"{folder / 'linearizable.json'}: {error}", file=sys.stderr)
        return 2
    mismatch_count = 0
    for name, expected in sorted(answers.items()):
        started_s = time.perf_counter()
        try:
            answer = check_with_guessed_model(folder / name)
        except (OSError, HistoryFormatError) as error:
            print(error, file=sys.stderr)
            return 2
        agrees = answer is (SearchAnswer.YES if expected else SearchAnswer.NO)
        mismatch_count += not agrees
        elapsed_ms = (time.perf_counter() - started_s) * 1000
        print(f"{'agrees ' if agrees else 'DIFFERS'}  {name:28} {answer.value:18} {elapsed_ms:8.1f} ms")
    print(f"{len(answers) - mismatch_count} of {len(answers)} answers agree")
    return 1 if mismatch_count else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
