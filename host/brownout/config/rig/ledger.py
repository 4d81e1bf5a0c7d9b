"""Records the wear of a rig's boards, and which of them are set aside, in a file beside the rig file.

The file holds the time of each power cut and flash erase, so that the [safety] budgets apply across runs, processes and
reboots. An exhausted budget raises a RigError that says when it is available again. Must not touch the bench.
"""

from __future__ import annotations

import json
import shlex
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ...errors import RigError
from ...util.atomic_write import write_text
from ...util.durations import format_duration
from ...util.plurals import format_count
from .lock import lock_rig_folder, path_beside, user_name

SET_ASIDE_BOARD_ADVICE = "name another board, or run brownout rig take-back"
MINUTE_S, HOUR_S, DAY_S = 60.0, 3600.0, 86_400.0
PERIOD_S = 600.0
BLOCK_BYTES = 4096  # the size of one flash erase
MAX_CHIP_V, MAX_USB_V = 3.6, 5.25  # the maximum voltage of a 3.3 V chip, and of a USB port


def ledger_path(rig_file: str) -> Path:
    return path_beside(rig_file, ".ledger.json")


@dataclass(frozen=True)
class SafetySpec:
    """Limits on the wear of each board.

    erases_per_day: flash erases; 0 means the rate at which the flash of the board's model lasts a year.
    most_volts: the highest supply voltage, even when forced; 0 means MAX_CHIP_V or MAX_USB_V, whichever the boards run
    on.
    forced: set by --force. Usage is still counted, but nothing is refused.
    """

    cycles_per_hour: int = 3600
    cycles_per_minute: int = 240
    erases_per_day: int = 0
    stagger_s: float = 0.0
    most_volts: float = 0.0
    forced: bool = False

    def voltage_limit_v(self, volts: float) -> float:
        """The highest voltage allowed for boards that normally run on `volts`."""
        return self.most_volts or (MAX_CHIP_V if volts <= MAX_CHIP_V else MAX_USB_V)


@dataclass(frozen=True)
class WearBudget:
    """At most `limit` in any `window_s` seconds. setting: its name in [safety]."""

    setting: str
    description: str
    limit: int
    window_s: float
    window_name: str

    def time_until_available_s(
        self, past_times_s: Sequence[float], planned_offsets_s: Sequence[float], now_s: float
    ) -> float:
        """Seconds until uses at `planned_offsets_s` from now fit; infinity if they exceed the budget alone."""
        if not self._is_within_limit((), planned_offsets_s):
            return float("inf")
        candidate_waits_s = [
            0.0,
            *sorted(time_s + self.window_s - now_s for time_s in past_times_s if now_s - time_s < self.window_s),
        ]
        return next(
            (
                wait_s
                for wait_s in candidate_waits_s
                if self._is_within_limit(past_times_s, [now_s + wait_s + offset_s for offset_s in planned_offsets_s])
            ),
            float("inf"),
        )

    def _is_within_limit(self, past_times_s: Sequence[float], planned_times_s: Sequence[float]) -> bool:
        all_times_s = sorted([*past_times_s, *planned_times_s])
        return all(
            bisect_right(all_times_s, time_s) - bisect_right(all_times_s, time_s - self.window_s) <= self.limit
            for time_s in planned_times_s
        )


def power_cycle_budgets(safety: SafetySpec) -> tuple[WearBudget, ...]:
    return (
        WearBudget("cycles_per_minute", "power cycles", safety.cycles_per_minute, MINUTE_S, "minute"),
        WearBudget("cycles_per_hour", "power cycles", safety.cycles_per_hour, HOUR_S, "hour"),
    )


class WearLedger:
    """The ledger of one rig. safety: its budgets; if they are forced, usage is counted but nothing is refused.

    File: {"boards": {name: {"cuts": [s since 1970], "erases": [[s, count]], "erased": count, "aside": {...}}}}
    """

    def __init__(self, rig_file: str, safety: SafetySpec, clock: Callable[[], float] = time.time) -> None:
        self.rig_file = rig_file
        self.path = ledger_path(rig_file)
        self.safety = safety
        self._clock = clock

    # Power.

    def record_power_cuts(self, boards: Sequence[str], *, may_refuse: bool = True) -> None:
        """Counts one power cut for each board. If a budget is exhausted, may raise RigError and count nothing."""
        with self._edit_entries() as entries:
            now_s = self._clock()
            if may_refuse and not self.safety.forced:
                for board in boards:
                    self._require_board_cut_budget(board, _power_cut_times_s(entries, board), [0.0], now_s, "power off")
            for board in boards:
                recent_times_s = [time_s for time_s in _power_cut_times_s(entries, board) if now_s - time_s < HOUR_S]
                _get_or_create_board_entry(entries, board)["cuts"] = [*recent_times_s, round(now_s, 3)]

    def require_cut_budget(self, planned_cuts: Mapping[str, Sequence[float]], requester: str) -> None:
        """Raises RigError if these cuts (board -> seconds from now) exceed the budgets."""
        if self.safety.forced:
            return
        entries = self._read_entries()
        for board, offsets_s in planned_cuts.items():
            self._require_board_cut_budget(
                board, _power_cut_times_s(entries, board), offsets_s, self._clock(), requester
            )

    def _require_board_cut_budget(
        self,
        board: str,
        past_times_s: Sequence[float],
        planned_offsets_s: Sequence[float],
        now_s: float,
        requester: str,
    ) -> None:
        for budget in power_cycle_budgets(self.safety):
            recent_count = sum(now_s - time_s < budget.window_s for time_s in past_times_s)
            self._raise_if_over_budget(
                budget,
                board,
                recent_count,
                len(planned_offsets_s),
                budget.time_until_available_s(past_times_s, planned_offsets_s, now_s),
                now_s,
                requester,
            )

    # Flash.

    def record_erases(self, erases_by_board: Mapping[str, int], run_id: str = "") -> None:
        """Counts erases that have already happened, so it never refuses.

        run_id: they are all that this run has made so far, and those that it has reported before count only once.
        """
        with self._edit_entries() as entries:
            now_s = self._clock()
            for board, total in erases_by_board.items():
                entry = _get_or_create_board_entry(entries, board)
                counted = entry.get("erased_in_run", {}).get(run_id, 0)
                count = max(0, total - counted)
                if run_id:
                    entry["erased_in_run"] = {run_id: counted + count}
                recent_erases = [
                    [time_s, erase_count] for time_s, erase_count in entry.get("erases", ()) if now_s - time_s < DAY_S
                ]
                # A run reports often, so its reports of one period share an entry.
                is_same_period = bool(recent_erases) and recent_erases[-1][0] // PERIOD_S == now_s // PERIOD_S
                earlier_count = recent_erases.pop()[1] if run_id and is_same_period else 0
                entry["erases"] = [*recent_erases, [round(now_s, 3), earlier_count + count]]
                entry["erased"] = entry.get("erased", 0) + count

    def require_erase_budget(
        self, planned_erases: Mapping[str, int], rated_erases: Mapping[str, int], requester: str
    ) -> None:
        """Raises RigError if these erases exceed a board's budget."""
        if self.safety.forced:
            return
        entries, now_s = self._read_entries(), self._clock()
        for board, count in planned_erases.items():
            entry = entries.get(board, {})
            lifetime_erase_count = entry.get("erased", 0)
            if lifetime_erase_count + count > rated_erases[board]:
                raise RigError(
                    f"{requester}: the flash of {board} has had {lifetime_erase_count} of the"
                    f" {rated_erases[board]} erases that its model is "
                    f"rated for ({self.path}): brownout rig set-aside {board}, or --force"
                )
            daily_limit = self.safety.erases_per_day or max(1, rated_erases[board] // 365)
            budget = WearBudget("erases_per_day", "erases of flash", daily_limit, DAY_S, "day")
            past_times_s = [
                time_s
                for time_s, erase_count in entry.get("erases", ())
                if now_s - time_s < DAY_S
                for _ in range(min(erase_count, daily_limit))
            ]
            recent_count = sum(erase_count for time_s, erase_count in entry.get("erases", ()) if now_s - time_s < DAY_S)
            wait_s = (
                0.0
                if recent_count + count <= daily_limit
                else _time_until_erases_allowed_s(past_times_s, daily_limit - count, now_s)
            )
            self._raise_if_over_budget(budget, board, recent_count, count, wait_s, now_s, requester)

    def _raise_if_over_budget(
        self,
        budget: WearBudget,
        board: str,
        recent_count: int,
        planned_count: int,
        wait_s: float,
        now_s: float,
        requester: str,
    ) -> None:
        if not wait_s:
            return
        limit_text = (
            f"the budget of any {budget.window_name} is {budget.limit} ({budget.setting} in [safety] of the rig file)"
        )
        if wait_s == float("inf"):
            raise RigError(
                f"{requester}: {board} would have {planned_count} {budget.description} close together,"
                f" and {limit_text}; "
                "use a milder campaign, a larger budget, or --force"
            )
        available_at = time.strftime("%H:%M:%S", time.gmtime(now_s + wait_s))
        recent_text = format_count(recent_count, budget.description.removesuffix("s"), budget.description)
        raise RigError(
            f"{requester}: {board} has had {recent_text} within the"
            f" last {budget.window_name}, and {limit_text}; "
            f"free again in {format_duration(wait_s)}, at {available_at} UTC; or --force"
        )

    # Boards that are set aside.

    def set_aside_reasons(self) -> dict[str, str]:
        """board -> who set it aside, when and why."""
        return {
            board: f"quarantined by {entry['aside']['who']} on {entry['aside']['since_utc']}: {entry['aside']['why']}"
            for board, entry in self._read_entries().items()
            if "aside" in entry
        }

    def set_board_aside(self, board: str, reason: str) -> None:
        since_utc = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(self._clock()))
        with self._edit_entries() as entries:
            _get_or_create_board_entry(entries, board)["aside"] = {
                "who": user_name(),
                "since_utc": since_utc,
                "why": reason,
            }

    def return_to_service(self, board: str) -> bool:
        """Lets a board be used again. True if it had been set aside."""
        with self._edit_entries() as entries:
            return _get_or_create_board_entry(entries, board).pop("aside", None) is not None

    # The latest use, for boards that have no gateway to remember it.

    def list_last_uses(self, boards: Sequence[str]) -> list[dict[str, Any]]:
        entries = self._read_entries()
        return [entries[board]["last_use"] for board in boards if "last_use" in entries.get(board, ())]

    def record_use(self, boards: Sequence[str], who: Mapping[str, Any]) -> None:
        with self._edit_entries() as entries:
            for board in boards:
                _get_or_create_board_entry(entries, board)["last_use"] = who

    # The file.

    def _read_entries(self) -> dict[str, Any]:
        try:
            entries = json.loads(self.path.read_text(encoding="utf-8"))["boards"]
            for board, entry in entries.items():
                _validate_entry(board, entry)
        except FileNotFoundError:
            return {}
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise RigError(
                f"{self.path} cannot be read ({error}): repair it, or remove it and lose the record of the boards' wear"
            ) from None
        return dict(entries)

    @contextmanager
    def _edit_entries(self) -> Iterator[dict[str, Any]]:
        """Locks the file and yields the boards' entries; writes them back unless an error is raised."""
        with lock_rig_folder(str(self.path)):
            entries = self._read_entries()
            yield entries
            write_text(self.path, json.dumps({"boards": entries}, sort_keys=True) + "\n")


def _get_or_create_board_entry(entries: dict[str, Any], board: str) -> dict[str, Any]:
    entry: dict[str, Any] = entries.setdefault(board, {})
    return entry


def _power_cut_times_s(entries: Mapping[str, Any], board: str) -> list[float]:
    return list(entries.get(board, {}).get("cuts", ()))


def _validate_entry(board: str, entry: Any) -> None:
    numbers = [*entry.get("cuts", ()), *(number for pair in entry.get("erases", ()) for number in pair)]
    aside = entry.get("aside", {"who": "", "since_utc": "", "why": ""})
    if not all(isinstance(number, int | float) for number in [*numbers, entry.get("erased", 0)]):
        raise ValueError(f"{board}: numbers expected")
    if not {"who", "since_utc", "why"} <= set(aside):
        raise ValueError(f"{board}: aside needs who, since_utc and why")


def _time_until_erases_allowed_s(past_times_s: Sequence[float], allowed_count: int, now_s: float) -> float:
    """Seconds until at most `allowed_count` of the past uses are less than a day old."""
    if allowed_count < 0:
        return float("inf")
    return sorted(past_times_s)[len(past_times_s) - allowed_count - 1] + DAY_S - now_s


def read_set_aside_boards(rig_file: str) -> dict[str, str]:
    """Maps each board that is set aside to the reason."""
    return WearLedger(rig_file, SafetySpec()).set_aside_reasons()


def format_set_aside_advice(rig_file: str, boards: Sequence[str]) -> str:
    commands = [f"brownout rig set-aside {board} --why dead --rig {shlex.quote(rig_file)}" for board in boards]
    return f"To go on without {', '.join(boards)}: {'; '.join(commands)}"


class FlashWearCounter:
    """Adds up the flash erases that boards report. Their counters restart at each boot."""

    def __init__(self, earlier_erases: Mapping[str, int] | None = None) -> None:
        self._earlier_erases = earlier_erases or {}  # by board, from before a break
        self._erases_by_boot: dict[tuple[str, int], int] = {}

    def on_events(self, events: Sequence[Any]) -> None:
        """A telemetry subscriber."""
        for event in events:
            if event.kind == "metrics":
                boot = (event.board, event.boot)
                self._erases_by_boot[boot] = max(self._erases_by_boot.get(boot, 0), int(event.fields["erases"]))

    def erases_by_board(self) -> dict[str, int]:
        totals = dict(self._earlier_erases)
        for (board, _boot), count in list(self._erases_by_boot.items()):  # another thread adds to it
            totals[board] = totals.get(board, 0) + count
        return totals
