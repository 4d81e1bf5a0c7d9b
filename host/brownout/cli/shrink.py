"""brownout shrink: finds the smallest campaign that still shows a run's violation."""

from __future__ import annotations

import math
import shlex
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.core import ParameterSource

from ..errors import RigError, UsageError
from ..history.search_record import find_counterexample
from ..util.atomic_write import write_text
from ..util.deadline import TimeIsUp, interrupt_at
from ..util.outputs import require_output, write_output
from ..util.plurals import format_count
from ..util.processor_time import read_processor_s
from .common import FOLDER, PATH, json_option, parse_positive_duration, plain_option, warn_of_idle_options
from .consent import trust_code_option
from .firmware import prepare_to_execute, recorded_firmware_source
from .last_find import RunOrFindParamType, read_time_left_s, start_clock
from .printing import echo_line, print_result, rich_console
from .progress import LiveProgress
from .screen import SCREEN_LINES

if TYPE_CHECKING:
    from ..config.campaign.file import Campaign
    from ..config.rig.file import Rig
    from ..history.verdict import CheckDocument
    from ..search.shrink.shrink import ShrinkResult
    from ..shrinking.explicit import FailedRun

    RunOnRig = Callable[[Campaign, int], list[CheckDocument]]  # takes a seed

DEFAULT_TIME_LIMIT = "5m"
GRACE_S = 1.0  # a simulation that has begun may take so much longer than the time limit
LONGER_FACTOR = 6  # for the time limit of a command that finishes the shrinking
SUMMARY_LINES = 6  # of the last screen, besides the story and the failure rates


@click.command()
@click.argument("run", type=RunOrFindParamType(path_type=Path), default="latest")
@click.option(
    "--out", "file", type=PATH, default=Path("minimal.toml"), show_default=True, help="The campaign to write."
)
@click.option(
    "--check",
    help="The name of the check that must keep failing. By default, Brownout picks one that the run failed. It "
    "prefers `crashes`, `promises` and `voting`, because these checks point at one board's mistake rather than "
    "at its consequences.",
)
@click.option(
    "--time-limit",
    metavar="TIME",
    default=DEFAULT_TIME_LIMIT,
    show_default=True,
    is_eager=True,
    callback=start_clock,
    help="Stop after this time with the smallest campaign so far. A run on --rig that has begun is finished.",
)
@click.option(
    "--verify",
    type=click.IntRange(0, 1000),
    default=0,
    help="Afterwards, run the reduced campaign this many times on --rig, and count how often the check fails.",
)
@click.option(
    "--rig",
    "rig_name",
    default="virtual",
    show_default=False,
    help="The rig on which the result is to fail. Without it, the result is for the simulator, and --verify uses "
    "`virtual`.",
)
@click.option(
    "--firmware",
    type=FOLDER,
    metavar="FOLDER",
    help="The firmware for runs on --rig, and for the simulator if the run did not record its own. FOLDER is a "
    "copy of Brownout's `firmware/`.",
)
@trust_code_option
@click.option("--runs", "folder", type=PATH, default=Path("runs"), help="The folder for the runs on --rig.")
@plain_option
@json_option
def shrink(
    run: Path,
    file: Path,
    check: str | None,
    time_limit: str,
    verify: int,
    rig_name: str,
    firmware: Path | None,
    folder: Path,
    as_json: bool,
) -> int:
    """Reduce a failing RUN to a minimal campaign.

    Removes faults, client requests, messages and boards, as long as a check that RUN failed still fails in the
    simulator. The result lists the few steps that break the rule, or else is a campaign of faults. If the run recorded
    its firmware or your MicroPython project, that copy is used. No fault gets longer than it was in the run. Right
    after `explore`, the default for RUN is what that has found.

    It then counts how often the result fails with seeds that it has not used. A result that does not always fail gets
    a table `[chance]` that fixes the seed, or `repeat`, with which `run` tries several seeds.

    Of a long run, on any rig, it first tries the minute before the violation, and wider intervals only if that minute
    does not fail by itself.

    With --rig, the result is meant to fail on that rig, where the host replays the steps on the boards. What the
    simulator cannot show, such as a defect of a board or a server, is reduced by runs on the rig itself.

    On success the exit code is 1 (invalid), because the reduced campaign still fails the check. It is 2 if the
    failure cannot be reproduced.
    """
    run = find_counterexample(run) or run  # the run itself has passed then
    prepare_to_execute(run, recorded_firmware_source(run) or firmware)
    from ..config.rig.file import load_rig
    from ..shrinking.explicit import read_failed_run

    is_rig_given = click.get_current_context().get_parameter_source("rig_name") is not ParameterSource.DEFAULT
    rig = load_rig(rig_name)
    target = rig if is_rig_given and rig_name != "sim" else None
    if firmware and recorded_firmware_source(run) and (not (verify or target) or rig_name == "sim"):
        warn_of_idle_options(["firmware"], "the simulator runs the firmware that the run has recorded")
        firmware = None
    time_limit_s = parse_positive_duration(time_limit)
    recorded_run = _recall_program(read_failed_run(run))
    require_output(file)
    _reject_source_conflicts(file.parent, recorded_run.plan_json.get("sources", {}))
    run_on_rig = partial(_run_once, rig=rig, folder=folder, firmware=firmware)
    job = _ShrinkJob(recorded_run, file, target)
    options = {"--rig": target and rig_name, "--check": check, "--firmware": firmware, "--out": file}
    started_s, left_s, result = read_processor_s(), read_time_left_s(click.get_current_context()), None
    try:
        with suppress(TimeIsUp), interrupt_at(None if target else time.monotonic() + left_s + GRACE_S):
            result = job.run(check, left_s, run_on_rig)
        if result is None:
            return _report_cut_short(job, file, _format_longer_command(run, options, time_limit_s), as_json)
        result = replace(result, processor_seconds=read_processor_s() - started_s)
        verified = _verify_on_rig(file, result.check, recorded_run.violated_checks, verify, rig_name, run_on_rig)
    except KeyboardInterrupt as interrupt:  # a run on the rig says whether that is healed
        notes = [f"the smallest so far is kept in {file}" if job.is_written and file.exists() else "", str(interrupt)]
        raise KeyboardInterrupt("\n".join(filter(None, notes))) from None
    document = _shrink_result_to_json(result, file, rig_name, verified)
    finish = ""
    if result.ended == "time limit":
        finish = document["finish"] = _format_longer_command(run, options, max(time_limit_s, result.seconds))
    print_result(as_json, document, lambda: _print_shrink_result(result, run, file, rig_name, verified, finish))
    return 1


def _report_cut_short(job: _ShrinkJob, file: Path, finish: str, as_json: bool) -> int:
    """The time limit has ended in the middle of a simulation."""
    if not job.is_written:
        raise UsageError(f"the --time-limit has ended before the failure was reproduced; give it more: {finish}")
    lines = [f"written   {file}", "note      the time limit has cut the shrinking short", f"finish it {finish}"]
    print_result(as_json, {"file": str(file), "ended": "time limit", "finish": finish}, lines)
    return 1


def _recall_program(run: FailedRun) -> FailedRun:
    from ..labs.run_part import RunPart
    from ..subject_table import find_subject

    assert run.folder is not None
    run_part = RunPart.of(find_subject(run.plan_json))
    plan_json = run_part.recall_program(
        run.plan_json, run.folder, lambda note: echo_line(f"note      {note}", err=True)
    )
    return replace(run, plan_json=plan_json)


class _ShrinkJob:
    """Shrinks one run, shows the progress, and keeps the smallest campaign so far in the file."""

    def __init__(self, recorded_run: FailedRun, file: Path, target: Rig | None) -> None:
        self._recorded_run, self._file, self._target = recorded_run, file, target
        self._step, self._size_note = "reproducing the violation", ""
        self.is_written = False

    def run(self, check: str | None, time_limit_s: float, run_on_rig: RunOnRig) -> ShrinkResult:
        from ..config.rig.file import load_rig
        from ..search.shrink.reproduce.on_rig import RigOracle
        from ..search.shrink.shrink import NotReproducedError, choose_check, shrink_on_rig, shrink_run

        recorded_run, target, deadline_s = self._recorded_run, self._target, time.monotonic() + time_limit_s
        with LiveProgress() as progress:

            def show_count(noun: str, plural: str, count: int) -> None:
                progress("shrink", count, 0, f"{self._step}, {format_count(count, noun, plural)}{self._size_note}")

            try:
                result = shrink_run(
                    recorded_run,
                    load_rig("sim"),
                    check=check,
                    time_limit_s=time_limit_s,
                    progress=self._on_step,
                    on_simulation=partial(show_count, "try", "tries"),
                    on_smallest=self._save,
                    target=target,
                    prefers_steps=True,
                )
                self._save(result.campaign, f"{_name_checks(result)}, {_describe_count(result, 'sim')}")
                return replace(result, campaign=_restore_own_names(result.campaign, recorded_run.plan_json))
            except NotReproducedError:
                if target is None or recorded_run.plan_json["rung"] == "sim":
                    raise
            check, seed = choose_check(recorded_run, check), recorded_run.plan_json["seed"]
            oracle = RigOracle(
                target,
                check,
                [seed],
                deadline_s=deadline_s,
                on_smallest=partial(self._save, check=check),
                on_simulation=partial(show_count, f"run on {target.name}", f"runs on {target.name}"),
                run_campaign=lambda campaign: _list_violated(run_on_rig(campaign, seed)),
            )
            result = shrink_on_rig(recorded_run, oracle, self._on_step)
            self._save(result.campaign, f"{check}, {_describe_count(result, target.name)}")
            return result

    def _on_step(self, step: str, size: dict[str, int]) -> None:
        self._step, self._size_note = step, f"; the smallest so far has {_format_campaign_size(size)}"

    def _save(self, campaign: Campaign, check: str) -> None:
        from ..config.campaign.file import CampaignPart
        from ..config.campaign.toml_format import format_campaign
        from ..history.stand_ins import TABLE_SUFFIX, StandIns

        campaign = _restore_own_names(campaign, self._recorded_run.plan_json)
        campaign = CampaignPart.of(campaign.subject).with_paths_from(campaign, self._file.parent)
        stand_ins = StandIns.read(self._recorded_run.folder or Path())
        table = self._file.with_suffix(TABLE_SUFFIX)
        table.unlink(missing_ok=True)
        if (masked := stand_ins.mask(campaign)) != campaign:
            stand_ins.save(table.parent, table.name)
            campaign = masked
        for name, source in campaign.sources.items() if not self.is_written else ():
            write_text(self._file.parent / name, source)
        plan_json = self._recorded_run.plan_json
        comment = (
            f"Shrunk by `brownout shrink` from seed {plan_json['seed']} of {plan_json['campaign']}: violates {check}."
        )
        write = write_text if self.is_written else write_output
        self.is_written = True  # set first, because an interrupt may arrive right after the write
        write(self._file, format_campaign(campaign, comment, is_compact=bool(self._target or campaign.steps)))


def _name_checks(result: ShrinkResult) -> str:
    """The one whose story the result tells comes first."""
    return f"{result.first_check} and then {result.check}" if result.first_check else result.check


def _restore_own_names(campaign: Campaign, plan_json: Mapping[str, Any]) -> Campaign:
    """Calls the boards as the run's file of outages or links did, if it is certain which board is which."""
    from ..config.campaign.led_steps import LINK_ARROW
    from ..config.campaign.topology_support import rename_boards

    own_names = plan_json.get("own_names", {})
    names = [own_names[board["name"]] for board in plan_json["boards"] if board["name"] in own_names]
    # Steps only ever lose their last board, but a campaign of faults may lose any, and the others then move up.
    is_certain = bool(campaign.steps) or campaign.boards == len(plan_json["boards"])
    numbered = tuple(f"b{number}" for number in range(1, campaign.boards + 1))
    if not (names and is_certain and campaign.names in ((), numbered)) or LINK_ARROW in "".join(names):
        return campaign
    names = [*names, *numbered[len(names) :]][: campaign.boards]
    return replace(rename_boards(replace(campaign, names=numbered), names), names=tuple(names))


def _reject_source_conflicts(folder: Path, sources: dict[str, str]) -> None:
    """Raises UsageError if the run's own protocols or check would overwrite files that have changed since."""
    for name, source in sources.items():
        target = folder / name
        if Path(name).name != name:
            raise UsageError(f"the run names {name!r} as one of its files, but that path is outside its folder")
        if target.exists() and (not target.is_file() or target.read_bytes() != source.encode()):
            raise UsageError(
                f"{target}: differs from the run's version, which shrink writes next to the campaign; "
                f"give a folder without it: --out FOLDER/minimal.toml"
            )


def _format_campaign_size(size: dict[str, int]) -> str:
    """A random load lists no operations, so their number is left out rather than called 0."""
    counts = {plural: count for plural, count in size.items() if count or (plural == "faults" and "steps" not in size)}
    return ", ".join(format_count(count, plural.removesuffix("s")) for plural, count in counts.items())


def _run_once(campaign: Campaign, seed: int, *, rig: Rig, folder: Path, firmware: Path | None) -> list[CheckDocument]:
    from .. import runner as runner

    return runner.run(replace(campaign, repeat=1), rig, seed, folder, firmware=firmware).document["checks"]


def _list_violated(checks: Sequence[CheckDocument]) -> list[str]:
    return [entry["name"] for entry in checks if entry["verdict"] == "invalid"]


class Verification(NamedTuple):
    """What the runs of --verify have shown. other_checks: of those that did not violate the result's check."""

    runs: int
    violated: int
    other_checks: dict[str, int]  # another check that the original run has failed -> how many of them failed it
    doubt: str  # why the last of them has not shown the failure, if one of its checks says so


def _verify_on_rig(
    file: Path, check: str, original_checks: Sequence[str], run_count: int, rig_name: str, run_on_rig: RunOnRig
) -> Verification:
    from .. import load_campaign

    campaign, violated_count, other_checks, doubt = load_campaign(str(file)), 0, Counter[str](), ""
    with LiveProgress() as progress:
        for seed in range(1, run_count + 1):
            progress(f"verify on {rig_name}", seed - 1, run_count)
            checks = run_on_rig(campaign, seed)
            if check in (violated := _list_violated(checks)):
                violated_count += 1
            else:
                other_checks.update(name for name in violated if name in original_checks)
                doubt = _explain_miss(checks, check)
            progress(f"verify on {rig_name}", seed, run_count)
    return Verification(run_count, violated_count, dict(other_checks), doubt)


def _explain_miss(checks: Sequence[CheckDocument], name: str) -> str:
    """What that check has said instead, and whether the boards diverged from the steps."""
    skips = [check["metrics"].get("skipped_steps") for check in checks if check["name"] == "order"]
    reasons = [f"the boards could not take {format_count(count, 'step')}" for count in skips if count]
    reasons += [f"{name} said: {check['detail']}" for check in checks if check["name"] == name]
    return "; ".join(reasons)


def _shrink_result_to_json(result: ShrinkResult, file: Path, rig: str, verified: Verification) -> dict[str, Any]:
    document = {key: value for key, value in vars(result).items() if key != "campaign"}
    document |= {"file": str(file), "repeat": result.campaign.repeat}
    if verified.runs:
        document["verified"] = {"rig": rig, "runs": verified.runs, "violated": verified.violated}
    if verified.violated < verified.runs:
        document["verified"] |= {"other_checks": verified.other_checks, "doubt": verified.doubt}
    return document


def _print_shrink_result(
    result: ShrinkResult, run: Path, file: Path, rig: str, verified: Verification, finish: str
) -> None:
    from ..execution.recording import rerun_command

    console = rich_console()
    rates = list(_describe_failure_rates(result, rig, verified))
    is_told = result.ended == "smallest" or result.campaign.steps
    if is_told and not result.runs_on_rig:
        _print_story_of(result.campaign, SCREEN_LINES - SUMMARY_LINES - len(rates))
    window = "" if result.window_s is None else ", from {:.0f} s to {:.0f} s of the run".format(*result.window_s)
    console.print(f"from      {_format_campaign_size(result.before)}{window}")
    duration = "" if result.campaign.steps else f", {result.campaign.duration_s:g} s"
    console.print(f"to        {_format_campaign_size(result.after)}{duration} ({result.ended})")
    first_line, *further_lines = rates
    console.print(f"violates  {_name_checks(result)}, {first_line}")
    for line in further_lines:
        console.print(f"          {line}")
    tries = format_count(result.tries, "run" if result.runs_on_rig else "simulation")
    console.print(f"written   {file}, after {tries} in {result.seconds:.1f} s")
    # Use the run's firmware, since the campaign may pass with the installed firmware.
    fails_on_rig = result.rig and not result.campaign.chance
    console.print(f"run it    {rerun_command.command_for_campaign(file, run, rig if fails_on_rig else 'sim')}")
    if finish:
        console.print("note      the time limit has cut the shrinking short")
        console.print(f"finish it {finish}", soft_wrap=True)


def _format_longer_command(run: Path, options: Mapping[str, object], spent_s: float) -> str:
    """The same command with more time."""
    arguments = ["brownout", "shrink", str(run), "--time-limit", f"{math.ceil(LONGER_FACTOR * spent_s / 60)}m"]
    for option, value in options.items():
        arguments += [option, str(value)] if value else []
    return shlex.join(arguments)


def _print_story_of(campaign: Campaign, max_lines: int) -> None:
    """Simulates the result once more, and tells how it fails."""
    from .. import runner as runner
    from ..config.rig.file import load_rig
    from ..output.story import read_story
    from .closing import print_story

    # The result is written by now, so a simulation that cannot run only leaves out the story.
    with tempfile.TemporaryDirectory(prefix="brownout-") as folder, suppress(RigError, UsageError):
        run = runner.run(campaign, load_rig("sim"), campaign.chance.get("seed", 1), Path(folder))
        story = read_story(run.document, run.folder)
        if story is not None:
            print_story(story, max_lines)


def _describe_count(result: ShrinkResult, rig: str) -> str:
    if counts := result.runs_on_rig:
        return f"in {counts['violated']} of its {format_count(counts['runs'], 'run')} on {rig} while it was shrunk"
    assert result.fresh_runs is not None
    runs = format_count(result.fresh_runs["runs"], "simulated run")
    return f"in {result.fresh_runs['violated']} of {runs} with fresh seeds"


def _describe_failure_rates(result: ShrinkResult, rig: str, verified: Verification) -> Iterator[str]:
    yield _describe_count(result, rig)
    if result.runs_on_rig:
        yield "only boards show this failure; the simulator did not reproduce it"
    if result.campaign.repeat > 1:
        yield f"one pass proves no fix, so `run` repeats it up to {result.campaign.repeat} times"
    if result.rate_on_model is not None:
        yield f"and in {100 * result.rate_on_model:.0f}% of simulated runs that are as slow as {rig}"
    if result.needs:
        yield f"it is not reliable on {rig}, since it needs {result.needs}"
    elif result.campaign.chance:
        yield "its [chance] fixes the timing, so it holds only in the simulator; --rig RIG restates it for boards"
    elif result.campaign.steps and result.rig:
        yield "the host replays its steps, and holds the protocols' clocks between those"
    if result.lacks_steps:
        yield "no list of steps was found that fails with only the run's faults, so it is a campaign of faults"
    if verified.runs:
        yield f"fails in {verified.violated} of {format_count(verified.runs, 'run')} on {rig}"
    for name, count in verified.other_checks.items():
        yield f"{count} of the others failed {name}, as the original run did"
    if verified.doubt:
        yield f"in the last run without that failure, {verified.doubt}"
