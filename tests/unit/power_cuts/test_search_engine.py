"""The power-cut engine on a model target, whose programs are generators and whose time is simulated."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from brownout.errors import UsageError
from brownout.power_cuts.command_runner import search_command
from brownout.power_cuts.dialogue import Dialogue
from brownout.power_cuts.engine import SearchOptions
from brownout.power_cuts.planned_cuts import parse_cut_name
from brownout.power_cuts.result import PowerCutResult, describe_sampling
from brownout.power_cuts.target import DEAD, DESTROYED, FAILED, FORGOTTEN, GARBAGE, UNABLE_TO_STORE
from model_target import TORN, Cells, ModelTarget, Program, Starved, Step, with_cell

Steps = Iterator[Step]


def search(
    program: Program, cell_count: int = 4, dialogue: Dialogue | None = None, cut: str | None = None, **options: Any
) -> PowerCutResult:
    target = ModelTarget(program, cell_count)
    only_path, first_start_operations = parse_cut_name(cut) if cut else (None, None)
    result = search_command(
        target, dialogue or Dialogue(), SearchOptions(only_path=only_path, **options), None, first_start_operations
    )
    assert (target.running_boots, target.is_closed) == ([], True)
    return result


def damage_kinds(result: PowerCutResult) -> set[str]:
    return {cut.what for cut in result.broken}


def newest_count(cells: list[object]) -> int:
    return max((cell for cell in cells if isinstance(cell, int)), default=0)


def counter(save_count: int | None = 6, mistakes: dict[int, str] | None = None, pause_s: float = 0.01) -> Program:
    """A counter that goes round the cells. mistakes: by the count at which each is made."""

    def program(cells: list[object], _typed: list[str]) -> Steps:
        count = newest_count(cells)
        if count:
            yield f"found count {count}"
        for count in itertools.islice(itertools.count(count + 1), save_count):  # noqa: B020
            mistake, cell = (mistakes or {}).get(count), count % len(cells)
            if mistake == "promises early":
                yield f"promised count {count}"
            for other in range(len(cells)) if mistake == "erases all" else [cell]:
                if cells[other] is not None:
                    yield other, None
            if mistake == "erases newest":
                yield (count - 1) % len(cells), None
            yield cell, count
            if mistake != "promises early":
                yield f"promised count {count}"
            yield pause_s

    return program


def list_losing_states(program: Program, cell_count: int) -> dict[str, tuple[Cells, int]]:
    """The simple model: steps through two starts, and names each state that holds less than was promised."""
    cells: list[object] = [None] * cell_count
    promised_count, number, losing_states = 0, 0, {}
    for _ in range(2):
        for step in program(cells, []):
            states = {}
            if isinstance(step, tuple):
                number += 1
                cells[step[0]] = step[1]
                states[f"{number}.1"] = with_cell(tuple(cells), step[0], TORN)
            elif isinstance(step, str) and step.startswith("promised"):
                promised_count = int(step.split()[-1])
            if number:
                states[f"{number}.2"] = tuple(cells)
            for name, state in states.items():
                if newest_count(list(state)) < promised_count:
                    losing_states[name] = state, promised_count
    return losing_states


@pytest.mark.repeats(keep=35)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(60))
def test_findings_match_simple_model(seed: int) -> None:
    generator = random.Random(seed)
    cell_count, save_count = generator.randint(2, 5), generator.randint(2, 12)
    kinds = generator.choices(["promises early", "erases all", "erases newest"], k=generator.randint(0, 2))
    program = counter(save_count, {generator.randint(2, save_count): kind for kind in kinds})
    losing_states = list_losing_states(program, cell_count)
    result = search(program, cell_count, jobs=generator.randint(1, 4), may_fork=seed % 10 == 0)
    assert result.verdict == ("invalid" if losing_states else "valid")
    assert {losing_states[cut.cut] for cut in result.broken} == set(losing_states.values())  # equal states count once
    assert result.states_tried == result.states == 2 * len(result.timeline) == sum(row.tried for row in result.timeline)
    assert sum(row.broken for row in result.timeline) == len(result.broken)
    for cut in result.broken[:2]:
        assert search(program, cell_count, cut=cut.cut).broken == [cut]


@pytest.mark.parametrize(
    ("mistake", "kinds", "kinds_if_it_may_forget"),
    [("promises early", {FORGOTTEN}, set()), ("erases all", {FORGOTTEN, DESTROYED}, {DESTROYED})],
)
def test_may_forget_accepts_only_recent_losses(mistake: str, kinds: set[str], kinds_if_it_may_forget: set[str]) -> None:
    program = counter(6, {4: mistake, 10: mistake})
    assert kinds_if_it_may_forget <= damage_kinds(search(program)) <= kinds
    assert search(program).verdict == "invalid"
    assert damage_kinds(search(program, may_forget=True)) == kinds_if_it_may_forget


def test_destroyed_key_is_not_hidden_by_forgotten_one() -> None:
    def program(cells: list[object], _typed: list[str]) -> Steps:
        count = newest_count(cells[:2])
        yield f"found count {count}"
        yield 0.2
        if isinstance(cells[2], int):
            yield "found name meter"
        else:
            yield 2, 1
            yield "promised name meter"
        for count in range(count + 1, count + 4):  # noqa: B020
            yield f"promised count {count}"
            yield 2, 1
            yield count % 2, count

    assert DESTROYED in damage_kinds(search(program))
    assert damage_kinds(search(program, may_forget=True)) == {DESTROYED}


def test_finding_has_evidence(tmp_path: Path) -> None:
    cut = search(counter(6, {2: "erases newest"}), evidence_folder=tmp_path).broken[0]
    assert (cut.cut, cut.kind, cut.address, cut.length) == ("2.2", "erase", 64, 64)  # the mildest
    assert (cut.lines_before, cut.lines_after) == (("promised count 1",), ("promised count 1",))
    assert Path(cut.saved_as).read_text() == repr((None, None, None, None))


def test_endless_program_is_recorded_until_it_has_rewritten() -> None:
    result = search(counter(None), 8)
    assert (result.verdict, result.promises, result.notes) == ("valid", 10, [])


@pytest.mark.rest
@pytest.mark.parametrize("mistake", ["erases all", "erases newest"])
def test_new_sort_of_save_after_the_rewrites_is_cut(mistake: str) -> None:
    program = counter(None, {200: mistake})
    result = search(program, 8)
    cut = result.broken[0]
    assert "acknowledged as 199" in cut.detail and result.skipped_operations > 300
    assert describe_sampling(result).endswith("later operations were not cut")
    assert search(program, 8, cut=cut.cut).broken == [cut]


def test_late_save_destroys_old_data_in_second_start() -> None:
    program = counter(None, {200: "erases all", 400: "erases all"})
    cut = search(program, 8, may_forget=True).broken[0]
    assert cut.what == DESTROYED and search(program, 8, may_forget=True, cut=cut.cut).broken == [cut]


def test_rare_rewrite_of_another_sector_is_cut() -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        if cells[4] == "meter":
            yield "found name meter"
        for step in counter(None)(cells[:4], typed):
            yield from [(step[0], None), step] if isinstance(step, tuple) and step[1] else [step]
            if step == "promised count 200" or (isinstance(step, float) and cells[4] != "meter"):
                yield from [(4, None), (4, "meter"), "promised name meter"]

    assert "name was acknowledged" in search(program, 5).broken[0].detail


def test_cut_in_second_start_of_endless_program_can_be_repeated() -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        return counter(None, {12: "erases all"} if any(cells) else {})(cells, typed)

    cut = search(program, 8).broken[0]
    assert cut.cut.endswith("/12")
    assert search(program, 8, cut=cut.cut).broken == [cut]


def test_recording_without_erase_says_so() -> None:
    finished, unfinished = search(counter(3), 100), search(counter(None, pause_s=1.0), 100)
    assert (finished.verdict, finished.notes) == ("valid", ["the program erased nothing, so no erase was cut"])
    assert unfinished.verdict == "unknown"
    assert "had not yet erased" in unfinished.unsure[0]


def test_recording_waits_for_late_first_erase() -> None:
    result = search(counter(None, {31: "erases all"}, pause_s=1.0), 30)
    assert DESTROYED in damage_kinds(result)


def test_interrupted_search_has_tried_telling_states_first() -> None:
    def interrupt(done: int, _total: int) -> None:
        if done == 16:
            raise KeyboardInterrupt

    def program(cells: list[object], typed: list[str]) -> Steps:
        for cell in range(len(cells)) if not any(cells) else ():
            yield cell, None
        yield from counter(0 if newest_count(cells) else 44)(cells, typed)

    result = search(program, 40, progress=interrupt, jobs=1)
    assert (result.verdict, result.ended, result.states_tried, result.states) == ("unknown", "interrupted", 16, 176)
    assert result.unsure == ["16 of 176 states were tried, the riskiest first"]
    assert [row.tried for row in result.timeline if row.kind == "erase"] == [0] * 40 + [2] * 4


def test_search_can_end_soon_after_a_finding() -> None:
    result = search(counter(6, {2: "erases newest"}), time_after_finding_s=0.0, jobs=1)
    assert (result.verdict, result.ended) == ("invalid", "time")
    assert search(counter(), time_after_finding_s=0.0).verdict == "valid"


def test_time_limit_includes_starts_without_cut() -> None:
    result = search(counter(), time_limit_s=0.0)
    assert (result.verdict, result.ended, result.cuts) == ("unknown", "time", 0)


def after_torn_cell(reaction: Program) -> Program:
    """A sound counter, apart from what it does first when it sees a torn cell."""

    def program(cells: list[object], typed: list[str]) -> Steps:
        if TORN in cells:
            yield from reaction(cells, typed)
        yield from counter()(cells, typed)

    return program


def test_slow_repair_is_waited_for() -> None:
    assert search(after_torn_cell(lambda *_: iter(["repairing", 15.0]))).verdict == "valid"


@pytest.mark.parametrize("position", [0, 1, 6])
def test_waiting_for_a_core_is_no_hang(position: int) -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        is_starved = cells == [None, 1, TORN, None]
        for index, step in enumerate(counter()(cells, typed)):
            yield from [Starved(60), step] if is_starved and index == position else [step]

    assert search(program).verdict == "valid"


def test_hang_is_invalid() -> None:
    result = search(after_torn_cell(lambda *_: iter(["mount failed", 1e6])))
    assert {(cut.what, cut.detail) for cut in result.broken} == {(DEAD, "it hangs; its last line is `mount failed`")}
    assert "1.1" in {cut.cut for cut in result.broken}  # before any promise


def test_program_must_store_after_recovery() -> None:
    def stop_storing(cells: list[object], typed: list[str]) -> Steps:
        yield from counter(0)(cells, typed)
        yield from ("storage is busy", 1e6)

    def store_in_vain(cells: list[object], typed: list[str]) -> Steps:
        yield from counter(0)(cells, typed)
        for _ in range(50):
            yield from (f"promised count {newest_count(cells) + 1}", 0.01)
        yield 1e6

    assert UNABLE_TO_STORE in damage_kinds(search(after_torn_cell(stop_storing)))
    result = search(after_torn_cell(store_in_vain))
    assert "it recovers, but after the next start: count was acknowledged as 2, and is 1" in {
        cut.detail for cut in result.broken
    }


def test_mistake_in_repair_needs_depth_two() -> None:
    def repair(cells: list[object], _typed: list[str]) -> Steps:
        count = newest_count(cells)
        yield from [(cell, None) for cell in range(len(cells))]
        yield count % len(cells), count

    assert search(after_torn_cell(repair)).verdict == "valid"
    cut = search(after_torn_cell(repair), depth=2).broken[0]
    assert "," in cut.cut
    assert search(after_torn_cell(repair), cut=cut.cut).broken == [cut]


def failing_once(*steps: Step) -> Program:
    """Takes these steps and fails, at its first start on a torn state after a promise, and never again."""
    failures = itertools.count()

    def fail_once(cells: list[object], _typed: list[str]) -> Steps:
        if newest_count(cells) > 1 and not next(failures):
            yield from steps
            raise ValueError("exit code 1")

    return after_torn_cell(fail_once)


@pytest.mark.parametrize("jobs", [1, 2])
@pytest.mark.parametrize("steps", [(), (1e6,), ("found count 1", 1e6)], ids=["exits", "hangs", "wrong value"])
def test_intermittent_failure_is_unknown(steps: tuple[Step, ...], jobs: int) -> None:
    result = search(failing_once(*steps), jobs=jobs)
    assert result.verdict == "unknown"
    assert "not when it was repeated" in result.unsure[0]


def test_program_that_cannot_run_twice_at_once_is_started_alone() -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        is_first_trial = TORN in cells and not next(torn_starts)  # it fails even if the threads happen to take turns
        if is_first_trial or len(target.running_boots) > 1:
            raise ValueError("address in use")
        yield from counter()(cells, typed)

    target, torn_starts = ModelTarget(program), itertools.count()
    result = search_command(target, Dialogue(), SearchOptions(jobs=2))
    assert result.verdict == "valid"
    assert "one at a time" in result.notes[0]


def test_default_that_is_corrected_late_is_waited_for() -> None:
    assert search(after_torn_cell(lambda *_: iter(["found count 0", 0.2]))).verdict == "valid"


@pytest.mark.parametrize(
    ("default", "after_damage", "verdict"),
    [(None, 77, "valid"), (0, 0, "valid"), (0, 77, "unknown"), (None, 65535, "invalid"), (0, -1, "invalid")],
)
def test_value_before_first_promise_must_pass_for_default(default: int | None, after_damage: int, verdict: str) -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        if not newest_count(cells) and (value := after_damage if TORN in cells else default) is not None:
            yield f"found count {value}"
        yield from counter()(cells, typed)

    result = search(program)
    assert (result.verdict, damage_kinds(result) - {GARBAGE}) == (verdict, set())
    assert any("taken for its default" in note for note in result.notes) == ((default, after_damage) == (None, 77))


@pytest.mark.parametrize(("mistakes", "verdict"), [({}, "valid"), ({3: "erases newest"}, "invalid")])
def test_promises_that_begin_in_second_start_are_checked(mistakes: dict[int, str], verdict: str) -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        if any(cells):
            yield from counter(3, mistakes)(cells, typed)
        else:
            yield 0, "formatted"

    result = search(program, 8)
    assert result.verdict == verdict


@pytest.mark.parametrize(("files", "reason"), [([], "keeps that elsewhere"), (["meter"], "no loss could show")])
def test_value_that_is_not_in_the_storage_is_unknown(files: list[str], reason: str) -> None:
    other_files = list(files)

    def program(_cells: list[object], _typed: list[str]) -> Steps:
        yield from (f"found name {name}" for name in other_files)
        other_files[:] = ["meter"]
        yield from ("promised name meter", (0, "a log line"))

    result = search(program)
    assert result.verdict == "unknown"
    assert reason in result.unsure[0]


STAGED, TRIED, CONFIRMED = range(3)


def updater(behaviour: str) -> Program:
    """A boot loader with a trial boot, and an application that stages version 2 once."""

    def program(cells: list[object], _typed: list[str]) -> Steps:
        is_trial = cells[STAGED] == 1 and cells[TRIED] is None
        is_stuck = behaviour == "restarts for ever" and cells[TRIED] == TORN
        if behaviour == "bricks" and cells[TRIED] == TORN:
            raise ValueError("no bootable image")
        if is_trial:
            yield TRIED, 1
        version = 2 if is_trial or is_stuck or cells[CONFIRMED] == 1 else 1
        yield f"found version {version}"
        if is_stuck or (is_trial and behaviour in ("fails its test", "restarts for ever")):
            yield "self-test failed, restarting"
            return
        if is_trial and behaviour == "confirms late":
            yield "promised version 2"
        if is_trial and behaviour != "never confirms":
            yield CONFIRMED, 1
        if not is_trial or behaviour != "never confirms":
            yield f"promised version {version}"
        if cells[STAGED] != 1:
            yield from ("saving version 2", (STAGED, 1), "update staged, restarting")
            return
        yield 1e6

    return program


@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize(
    ("behaviour", "kinds"),
    [
        ("confirms", set()),
        ("never confirms", set()),
        ("fails its test", set()),
        ("confirms late", {FORGOTTEN, DESTROYED}),
        ("bricks", {FAILED}),
        ("restarts for ever", {DEAD}),
    ],
)
def test_update_boots_old_or_new_until_confirmed(behaviour: str, kinds: set[str], depth: int) -> None:
    result = search(updater(behaviour), depth=depth)
    assert (damage_kinds(result), result.unsure) == (kinds, [])
    assert result.operations >= 2  # the trial boot is recorded, too


@pytest.mark.parametrize(("behaviour", "verdict"), [("confirms", "valid"), ("bricks", "invalid")])
def test_update_needs_no_promise_of_old_version(behaviour: str, verdict: str) -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        is_updated = cells[STAGED] == 1
        yield from (step for step in updater(behaviour)(cells, typed) if is_updated or step != "promised version 1")

    result = search(program)
    assert (result.verdict, result.unsure) == (verdict, [])


def test_value_lost_in_announced_restart_is_invalid() -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        yield from counter(3)(cells, typed)
        if cells[0] is None:
            yield from ((0, "restarted"), "restarting")
            return

    def forgetful(cells: list[object], typed: list[str]) -> Steps:
        if cells[0] == "restarted" and newest_count(cells) == 3:
            yield 3, None
        yield from program(cells, typed)

    assert search(program, 16).verdict == "valid"
    assert search(forgetful, 16).broken[0].detail == "count was acknowledged as 3, and is 2"


@pytest.mark.parametrize(
    ("behaviour", "kinds"), [("sound", set()), ("stays in its loader", {DEAD}), ("has one copy", {DESTROYED})]
)
def test_program_without_promises_is_searched(behaviour: str, kinds: set[str]) -> None:
    def program(cells: list[object], _typed: list[str]) -> Steps:
        yield "loader 1.0"
        if behaviour == "stays in its loader" and TORN in cells:
            yield from ("no bootable image", 1e6)
        for tick in range(100):
            cell = 0 if behaviour == "has one copy" else tick % 2
            yield from ((cell, None), (cell, tick)) if tick < 3 else ()
            yield from (f"measured {tick} degrees", 0.5)

    result = search(program)
    assert (damage_kinds(result), result.verdict) == (kinds, "invalid" if kinds else "unknown")
    assert "it acknowledged no value" in result.unsure[-1]


def test_formatting_in_several_passes_destroys_nothing() -> None:
    """As CircuitPython does: it writes its first sector, erases it, and writes it again."""

    def program(cells: list[object], _typed: list[str]) -> Steps:
        if cells[0] != "formatted":
            yield from ((0, None), (0, "boot sector"), (0, None), (0, "formatted"))
        yield "ready"

    result = search(program)
    assert (result.broken, result.verdict, result.ended) == ([], "unknown", "all")


@pytest.mark.parametrize(("cell_count", "verdict"), [(1, "invalid"), (2, "valid")])
def test_typed_lines_make_program_save(cell_count: int, verdict: str) -> None:
    def program(cells: list[object], typed: list[str]) -> Steps:
        while True:
            yield 0.01
            line = typed.pop(0) if typed else ""
            count = newest_count(cells)
            if line == "show":
                yield f"found count {count}"
            elif line:
                cell = (count + 1) % len(cells)
                yield from (f"saving count {count + 1}", (cell, None), (cell, count + 1))

    assert search(program, cell_count, Dialogue(typed_lines=("show", "add {count}"))).verdict == verdict
    assert "wrote nothing to its flash" in search(program, cell_count).unsure[0]


def test_failure_without_cut_is_usage_error() -> None:
    def program(_cells: list[object], _typed: list[str]) -> Steps:
        yield "no such sensor"
        raise ValueError("exit code 1")

    with pytest.raises(UsageError, match=r"fails even without a power cut: .*exit code 1.*no such sensor"):
        search(program)


@pytest.mark.parametrize("cut", ["99.1", "1.3", "0.1", "1.1,99.1"])
def test_unknown_cut_is_usage_error(cut: str) -> None:
    with pytest.raises(UsageError, match="no such cut"):
        search(counter(), cut=cut)


@pytest.mark.rest
@pytest.mark.parametrize("jobs", [1, 3])
@pytest.mark.parametrize("saves_per_start", [3, 40])
@pytest.mark.parametrize(("harm", "kinds"), [("none", set()), ("loses", {FORGOTTEN, DESTROYED}), ("exits", {FAILED})])
def test_harm_at_next_erase_is_found(harm: str, kinds: set[str], saves_per_start: int, jobs: int) -> None:
    """The last cell holds a name. The counter goes round the others, and does harm when it erases a torn one."""

    def program(cells: list[object], _typed: list[str]) -> Steps:
        count = newest_count(cells)
        yield from [f"found count {count}"] * bool(count) + ["found name meter"] * (cells[-1] == "meter")
        if cells[-1] != "meter":
            yield from ((-1 % len(cells), "meter"), "promised name meter")
        cell = cells.index(count) if count else -1
        for count in range(count + 1, count + 1 + saves_per_start):  # noqa: B020
            cell = (cell + 1) % 4
            if cells[cell] == TORN and cell % 2:
                cell = (cell + 1) % 4
            if not cell % 2 and cells[cell + 1] == TORN and harm != "none" and count > 6:
                if harm == "exits":
                    raise ValueError("exit code 1")
                yield len(cells) - 1, None
            yield from ((other, None) for other in (cell, cell + 1) if not cell % 2 and cells[other] is not None)
            yield from ((cell, count), f"promised count {count}")

    result = search(program, 5, jobs=jobs)
    assert damage_kinds(result) <= kinds and result.verdict == ("invalid" if kinds else "valid")
    assert any("more saves" in cut.detail for cut in result.broken) == bool(kinds)


def test_failures_until_the_next_write_are_one_finding() -> None:
    result = search(counter(6, {4: "erases all"}))
    assert len({cut.operation for cut in result.broken}) > 1
    assert {cut.finding for cut in result.broken} == {1} and result.broken[0].kind == "erase"


def test_silent_formatting_that_outlasts_the_recording_is_no_hang() -> None:
    def program(cells: list[object], _typed: list[str]) -> Steps:
        if cells[0] != "formatted":
            yield 0, "formatted"
            for number in range(30):
                yield 1, number
                yield 1.0
        yield "ready"

    result = search(program)
    assert (result.verdict, result.broken) == ("unknown", [])
