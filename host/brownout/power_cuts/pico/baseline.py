"""The Pico's starts without a power cut: how long they run, when they take input, and what they reveal.

Must not cut power, or judge promises.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from ...labs.emulated.image import new_chip
from ..expected_values import FOUND
from ..runner import StartProgress
from .boot import PIO, STEP_NS, ChipBoot
from .program import ProgramUnderTest

ERASE_NS, PROGRAM_NS = 45_000_000, 400_000  # see docs/guides/chips.md


def format_missing_features(features: Sequence[str]) -> list[str]:
    return [f"the program used hardware that is not emulated: {', '.join(features)}"] if features else []


def explain_first_boot(boot: ChipBoot) -> list[str]:
    """Returns the reasons why a search that rests on this start is incomplete."""
    program, operations, (has_ended, damage) = boot.program, boot.finished_flash_operations, boot.program_end_status()
    if damage is not None or not operations:
        return format_missing_features(boot.chip.lacks)  # any of them may be the cause
    reasons = format_missing_features(boot.missing_features)
    if not has_ended and boot.chip.now_ns - operations[-1].at_ns < 0.2 * program.lasts_ns:
        reasons.append(
            f"the program was still writing after {program.lasts_ns / 1e9:g} s, and what it writes later was not tried"
        )
    return reasons


def learn_from_boots(first_boot: ChipBoot, second_boot: ChipBoot) -> ProgramUnderTest:
    """Returns the program, updated with what its first two starts revealed."""
    return replace(
        first_boot.program,
        is_silent=not second_boot.console.lines,
        works_without_pio=any(PIO in boot.chip.lacks for boot in (first_boot, second_boot))
        and PIO not in first_boot.missing_features + second_boot.missing_features,
        greeting=first_boot.text_before_input if first_boot.text_before_input == second_boot.text_before_input else "",
    )


def run_first_boot(program: ProgramUnderTest, progress: StartProgress) -> ChipBoot:
    """Runs the first start. Its `program` says when and where the program takes input.

    That is most likely once it has printed its opening lines, on their port. If input there makes it write nothing,
    input is tried at once (a menu that times out), on the other port, and late (a silent start).
    """
    if not program.takes_input:
        return run_boot(program, program.flash, 1, program.lasts_ns, progress)
    opening_end_ns, port, has_usb = _watch_opening(program, progress)
    attempts = [(opening_end_ns, port), (0, port)]
    if program.typed_lines or program.setup_lines:
        attempts += [(opening_end_ns, int(not port))] if has_usb else []
    attempts.append((program.lasts_ns // 2, port))
    boots = []
    for listens_ns, input_port in dict.fromkeys(attempts):
        candidate = replace(program, listens_ns=listens_ns, input_port=input_port)
        boot = run_boot(candidate, program.flash, 1, program.lasts_ns, progress)
        operations = boot.finished_flash_operations
        if operations and operations[-1].at_ns >= boot.user.first_input_ns:
            return boot
        boots.append(boot)
        if boot.promise_count:  # it saves by itself, and the input only asks for what it found
            break
    return boots[0]


def _watch_opening(program: ProgramUnderTest, progress: StartProgress) -> tuple[int, int, bool]:
    """Runs a start without input for half its time.

    Returns when it last printed new text, the port to type on, and whether it has a USB port. Text that differs from
    earlier text only in numbers is not new, so a status line does not count. Nor does a report of a write.
    """
    program = replace(program, typed_lines=(), setup_lines=(), button_gpios=())
    boot = _power_on(program, program.flash, 1)
    seen_texts, opening_end_ns, until_ns = {""}, 0, program.lasts_ns // 2
    while boot.chip.now_ns < until_ns and not boot.program_end_status()[0]:
        reports = boot.run_until(min(until_ns, boot.chip.now_ns + STEP_NS))
        progress(boot.chip.now_ns // 1_000_000, until_ns // 1_000_000)
        if any(report.kind != FOUND for report in reports):
            break
        text = re.sub(r"[-\d.\s]+", "", boot.console.last_text)
        if not any(seen_text.startswith(text) for seen_text in seen_texts):
            seen_texts.add(text)
            opening_end_ns = boot.chip.now_ns
    return opening_end_ns, boot.input_port, boot.chip.is_connected


def suggest_input(boot: ChipBoot) -> str:
    """Advice for a program that wrote nothing."""
    program = boot.program
    if not (program.typed_lines or program.button_gpios):
        return "; if it saves on request, name a line to type with --ask or a button with --press"
    if not boot.user.is_done:
        return (
            ""
            if boot.program_end_status()[0]
            else "; the time was over before all input was given, so try a longer --lasts"
        )
    return "; if it takes only CR or only LF for the end of a line, try --enter" if program.typed_lines else ""


def run_boot(
    program: ProgramUnderTest,
    flash: bytes,
    boot_number: int,
    until_ns: int,
    progress: StartProgress = lambda done, total: None,
) -> ChipBoot:
    """Runs the program from this flash until it ends, or for `until_ns`.

    A program that takes input gets that time for the input, and again after it, since it may save much later.
    """
    boot = _power_on(program, flash, boot_number)
    chip, end_ns = boot.chip, program.listens_ns + until_ns
    while chip.now_ns < end_ns and (not boot.program_end_status()[0] or _may_write_at_prompt(boot)):
        boot.run_until(min(end_ns, chip.now_ns + STEP_NS))
        if boot.user.is_done:
            end_ns = max(end_ns, boot.user.last_input_ns + until_ns)
        progress(chip.now_ns // 1_000_000, end_ns // 1_000_000)
    boot.finish()
    return boot


def _power_on(program: ProgramUnderTest, flash: bytes, boot_number: int) -> ChipBoot:
    chip = new_chip()
    chip.write_flash(0, flash)
    chip.power_on(seed=boot_number)
    return ChipBoot(chip, program, record_writes=True, boot_number=boot_number)


def _may_write_at_prompt(boot: ChipBoot) -> bool:
    """Whether an interpreter waits at its prompt after input. Some write their cache back only later."""
    return boot.program.takes_input and not boot.program.is_micropython and boot.console.has_prompt


def count_complete_operations(boot: ChipBoot) -> int:
    """Returns how many operations precede an unfinished last write, since stopping in it would be a power cut.

    Programs that write constantly pause between writes, not inside them.
    """
    operations = boot.finished_flash_operations
    pauses_ns = [
        later.at_ns - earlier.at_ns - (ERASE_NS if earlier.is_erase else PROGRAM_NS)
        for earlier, later in pairwise(operations)
    ]
    if not pauses_ns or boot.is_between_writes:
        return len(operations)
    return max(count for count, pause_ns in enumerate(pauses_ns, 1) if pause_ns >= max(pauses_ns) / 2)
