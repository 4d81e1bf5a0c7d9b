"""Outage tests for users' own firmware, which runs unmodified and is judged only by its observable behaviour."""

from __future__ import annotations

from pathlib import Path

from ....config.campaign.planner import Plan
from ....config.campaign.under_test import NETWORK_KINDS, UnderTest
from ....config.faults.kinds import HOST
from ....config.rig.file import Rig
from ....contracts import Progress
from ....errors import UsageError
from ....execution.base_session import SessionTestbed
from ....labs.bench import BenchSpec
from ....labs.emulated import ChipSpec
from ....labs.kinds import lab_kind_for
from ....labs.virtual import VirtualSpec
from ....labs.virtual.command import BoardCommand
from ..projects.project import find_start
from ..virtual_only import SKIP_ADVICE, explain_virtual_fault, explain_virtual_keys
from .lab_needs import list_quiet_boards, runs_projects


def require_rig_support(plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
    """Raises UsageError or RigError if this rig cannot carry out a plan with [under_test]."""
    assert plan.under_test is not None
    _require_projects_where_needed(plan.under_test, rig)
    if list_quiet_boards(plan.under_test, [board.name for board in plan.boards]) and not runs_projects(rig):
        raise UsageError(
            "`running` in `works` needs virtual MicroPython boards; name a line or a topic that shows their work"
        )
    if plan.under_test.search_s:
        command_for_search(rig)
    if isinstance(rig.place, ChipSpec):
        from .chips import load_chip_firmware

        load_chip_firmware(rig.place.image, plan.under_test.program)
        if plan.under_test.works[0] in NETWORK_KINDS:
            raise UsageError("emulated chips have no network: `works` in [under_test] must be a console line")
        return
    runs_project = runs_projects(rig)
    if not runs_project:
        _require_named_topics(plan, plan.under_test)
    _require_possible_faults(plan, runs_project=runs_project)
    if plan.under_test.certificate and isinstance(rig.place, BenchSpec):
        raise UsageError(
            "boards on a bench use the bench's own broker, so `certificate` and `key` in [under_test] do not apply"
        )
    lab_kind_for(rig).validate_plan(plan, trust_switches=trust_switches)
    if runs_project:
        if not plan.under_test.program:
            raise UsageError(
                "virtual boards need firmware: `program` in [under_test], a folder with a main.py; or `run` in the "
                "[virtual] table of a rig file, the command of an emulator"
            )
        for program in plan.under_test.all_programs:
            find_start(Path(program))


def require_possible_inputs(plan: Plan, rig: Rig) -> None:
    """The same for the inputs that Python code gives while the run goes on."""
    assert plan.under_test is not None
    _require_projects_where_needed(plan.under_test, rig)
    if isinstance(rig.place, ChipSpec) and any(entry.topic for entry in plan.under_test.inputs):
        raise UsageError("emulated chips have no network; type on the console instead")
    if not runs_projects(rig):
        _require_named_topics(plan, plan.under_test)


def _require_named_topics(plan: Plan, under_test: UnderTest) -> None:
    """A command may work a heater or a valve, so a real device gets none on a topic that Brownout has chosen."""
    topics = [fault.parameters["topic"] for fault in plan.faults if fault.kind == "retained_command"]
    topics += [under_test.ask.topic] if under_test.ask else []
    topics += [form.topic for form in under_test.requests.values()]
    topics += [entry.topic for entry in under_test.inputs] if plan.is_driven else []
    for topic in (topic for topic in topics if topic in under_test.suggested_topics):
        raise UsageError(
            f"this campaign sends commands on {topic}, a topic that `brownout new outage` chose for virtual boards."
            " If they are safe for your real device, delete it from `suggested_topics` in [under_test]; otherwise"
            " delete the `ask`, the `requests` and the `retained_command` faults that use it"
        )


def _require_possible_faults(plan: Plan, *, runs_project: bool) -> None:
    """runs_project: whether the boards are virtual MicroPython boards."""
    if any(HOST in fault.parameters.get(end, ()) for fault in plan.faults for end in ("from", "to")):
        raise UsageError("with your own firmware, `one_way` acts between boards; `isolate` cuts one off from the host")
    for reason in () if runs_project else filter(None, map(explain_virtual_fault, plan.faults)):
        raise UsageError(reason)


def _require_projects_where_needed(under_test: UnderTest, rig: Rig) -> None:
    if runs_projects(rig):
        return
    if reasons := explain_virtual_keys(under_test):
        lines = [f"{key}: {reason}" for key, reason in reasons.items()]
        raise UsageError("\n".join(lines if rig.place.creates_boards else [*lines, SKIP_ADVICE]))
    for name, value in under_test.observe.items():
        if value.topic and isinstance(rig.place, ChipSpec):
            raise UsageError(f"observe.{name}: emulated chips have no network; name a console line instead")
    if isinstance(rig.place, ChipSpec) and any(form.uses_broker for form in under_test.requests.values()):
        raise UsageError("emulated chips have no network: `requests` in [under_test] must use the console")
    if isinstance(rig.place, ChipSpec) and (under_test.programs or under_test.state_signs):
        raise UsageError("emulated chips have no network, and so no roles and nothing to agree on; use --rig virtual")


def command_for_search(rig: Rig) -> BoardCommand:
    """Returns the boards' command. Raises UsageError if the power-cut search cannot run it."""
    command = rig.place.command if isinstance(rig.place, VirtualSpec) else None
    if command is None or command.missing_write_cut_requirement or not (command.flash or command.erased_bytes):
        raise UsageError(
            f"`search_s` in [under_test] needs boards that are a command with a `flash`, and {rig.name} has none;"
            " remove that key to run the other checks"
        )
    return command


def create_testbed(
    plan: Plan, rig: Rig, directory: Path | None, progress: Progress, source: str = ""
) -> SessionTestbed:
    """Returns the testbed for a plan with [under_test]. directory: the run's folder, or None in a search."""
    if isinstance(rig.place, ChipSpec):
        from .chips import BlackBoxChipTestbed

        return BlackBoxChipTestbed(rig, plan, progress)
    if rig.place.imports_firmware:
        from .simulated import SimulatedProjectTestbed

        return SimulatedProjectTestbed(rig, plan, directory, progress)
    from .testbed import BlackBoxTestbed

    assert directory is not None
    return BlackBoxTestbed(rig, plan, directory, progress, source)
