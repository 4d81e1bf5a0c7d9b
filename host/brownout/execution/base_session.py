"""Carries out one run of any subject: starts the boards, applies the load and the faults, and heals them.

A run ends in a fixed order: all faults are healed, a further round repeats some, the boards get time to work again,
clients make their final reads, the boards' last events are collected, and each board is examined. A subject's session
fills in these steps, which are the public methods below. The same code runs in real and in simulated time, because it
waits only through the testbed's clock. Checkers give the verdict.
"""

from __future__ import annotations

import importlib.metadata
import os
import queue
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict
from datetime import datetime, timedelta
from functools import cache, partial
from typing import Any, Protocol, Self, TypeVar, runtime_checkable

from ..config.campaign.planner import Plan
from ..config.campaign.slow_boots import SwitchTime, with_boot_pauses
from ..config.faults.planned import PlannedFault
from ..config.rig.file import Rig
from ..contracts import Progress
from ..errors import HealError, RigError, UsageError, join_with_cleanup_error
from ..hardware.transport.mqtt import Connector
from ..history.absences import BEGAN_AT_KEY, RESUMES_KEY
from ..history.manifest_rules import RunPhase
from ..history.types import (
    Gap,
    History,
)
from ..history.upgrade import FORMAT_KEY, RUN_FORMAT
from ..util.durations import format_duration
from .equipment_log import describe_error
from .faults.campaign_clock import CampaignClock
from .faults.injector import FaultInjector
from .faults.testbed import FaultTestbed
from .mishap_watch import MishapWatch
from .resumption import Resumption
from .run_record import RunRecord
from .run_record import RunRecorder as RunRecorder
from .survey import RunSurvey

FAULT_END_TIMEOUT_S = 60.0  # how long faults may outlast the campaign, for boards that come back slowly
POLL_INTERVAL_S = 0.05
TICK_S = 0.2  # how often a long wait looks after the live judging
MAX_PHASE_ATTEMPTS = 3  # a closing phase that a mishap has disturbed begins again
FINAL_HEALING = "the final healing"
MIN_ANNOUNCED_S = 60.0  # a run says when it will end, unless that is sooner than this
Result = TypeVar("Result")


@cache
def brownout_version() -> str:
    return importlib.metadata.version("brownout")


class RunStoppedError(Exception):
    """Ends a run early, for a reason that is no failure of the rig. What was recorded until then is judged."""


@runtime_checkable
class WearingBoards(Protocol):
    def require_wear_budget(self) -> None:
        """Raises RigError once a board has spent its budget of flash erases."""

    def can_afford(self, faults: Sequence[PlannedFault]) -> bool:
        """Whether the budgets of power cuts allow these faults now."""


class SessionTestbed(FaultTestbed, Protocol):
    """What a session needs from the boards and their surroundings, in addition to what faults need."""

    lost_boards: frozenset[str]  # `heal` does not wait for these

    def drive(self, function: Callable[[], None]) -> None:
        """Calls `function` in a context in which it may wait: directly, or as a task of the simulator."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *exception: object) -> None: ...

    @property
    def connect(self) -> Connector: ...

    def facts(self) -> dict[str, Any]:
        """Entries for the manifest, once the boards are up."""

    def last_facts(self) -> dict[str, Any]:
        """Entries for the manifest, at the end of the run."""

    def wait_for_held_events(self) -> None:
        """Waits until a slow gateway has passed on the events that it has got so far."""

    def check_standing(self) -> None:
        """Raises RigError if something that the boards need, such as the broker, has died unexpectedly."""

    def heal(self) -> list[str]: ...


class BaseSession:
    """The state of one run while it lasts."""

    announces_end = True  # False if the faults wait for the boards, so that the end is not known
    injector: FaultInjector  # once the faults have started
    workload: Any  # what `create_workload` has returned
    first_s = 0.0  # where on the campaign's clock it begins
    _campaign_clock: CampaignClock

    def __init__(
        self,
        plan: Plan,
        rig: Rig,
        record: RunRecord | RunRecorder,
        testbed: SessionTestbed,
        progress: Progress = lambda *_arguments: None,
    ) -> None:
        self.plan = plan
        self.rig = rig
        self.record = RunRecord.of(record)
        self.progress = progress
        self.testbed = testbed
        self.watch = MishapWatch(testbed)
        self.survey = RunSurvey(testbed, self.watch, testbed.last_facts)
        self.manifest: dict[str, Any] = self.initial_manifest()
        self.on_tick: Callable[[Any], None] = lambda _session: None  # called now and then during the campaign
        # Whether the user's check fails on a record. Whoever will judge the run sets it, since a session cannot.
        self.fails_own_check: Callable[[History], bool] = lambda _history: False
        self.is_in_own_check = False  # it stays true if that call is interrupted
        self.gaps: list[Gap] = []

    def run(self) -> None:
        """Carries out the run, and completes its record.

        RigError, KeyboardInterrupt and OSError (the record could not be written) are noted in the record and raised
        again. One case is not: after a firmware crash, a RigError is the firmware's doing, so the run is judged as it
        is, unless the rig could not be healed.
        """
        try:
            self.testbed.drive(self._run_phases)
        except (RigError, OSError) as error:
            if isinstance(error, HealError):
                self.manifest["unhealed"] = str(error)
            self.manifest["crashes"] = self.survey.list_crashes()
            self.finish_record(finished=False, reason=str(error))
            if isinstance(error, (OSError, HealError)) or not (self.testbed.crashes and self.record.is_open):
                raise
        except RunStoppedError as error:
            self.finish_record(finished=False, reason=str(error))
        except KeyboardInterrupt:
            self.finish_record(finished=False, reason="interrupted")
            raise
        except UsageError as error:
            self.finish_record(finished=False, reason=str(error))
            raise
        else:
            self.finish_record(finished=True)

    def resume(self, resumption: Resumption) -> None:
        """Has `run` continue the run that its record has taken over. The stored plan has its pauses already."""
        self.manifest = resumption.build_open_manifest() | {"host_pid": os.getpid()}
        self.survey.resumption = resumption
        self.first_s = resumption.find_campaign_s(self.plan)

    def _run_phases(self) -> None:
        self.record.write_manifest(self.manifest)
        with self.testbed:
            stop_recording = self._begin_record() if self.resumption is None else self._continue_record(self.resumption)
            self._prepare_load_and_faults()
            try:
                self._run_load_and_faults()
                self._run_closing_phases()
                self.manifest["finished"] = True
                self._note_end_of_use()
            except BaseException as error:
                if isinstance(error, RunStoppedError):
                    self._note_end_of_use()
                self._abort(error)
                raise
            finally:
                self._stop_and_sum_up()
            has_leftovers = self.injector.lasting or self.plan.network or "unhealed" in self.manifest
            if has_leftovers and not self.rig.place.creates_boards:
                stop_recording()
                self._try_to_heal()  # what lasted for the run must not outlast it
            self._note_boards_left_out()

    def _note_end_of_use(self) -> None:
        if self.rig.use is not None:
            self.rig.use.is_over = True

    def _begin_record(self) -> Callable[[], None]:
        """Records the boards and their events. Returns a function that ends the latter."""
        self.manifest |= self.describe_boards()
        self._add_boot_pauses()
        self.record.write_manifest(self.manifest)
        stop_recording = self.testbed.telemetry.subscribe(self.record.append_events)
        self.record.append_events(self.testbed.telemetry.events())  # earlier ones; readers drop duplicates
        self.on_boards_up()
        self.workload = self.create_workload()
        return stop_recording

    def _continue_record(self, resumption: Resumption) -> Callable[[], None]:
        """The same for a run that is resumed, once its testbed has found the boards unchanged."""
        self.record.reopen(self.manifest)
        self.on_boards_up()
        self.workload = self.create_workload()
        self.recall_load(resumption)
        now_ns = self.testbed.now_ns()
        for record in resumption.iter_fault_endings(now_ns):
            self.record.append_fault(record)
        resumption.end_break(now_ns, self.first_s)
        self.manifest |= {key: resumption.facts[key] for key in (RESUMES_KEY, "surroundings")}
        return self.testbed.telemetry.subscribe(self.record.append_events, with_earlier=True)

    def _prepare_load_and_faults(self) -> None:
        self.record.prepare_campaign()
        injector = self.injector = self.create_injector(self.workload, self._begin_campaign())
        injector.network = self.plan.network or injector.network
        injector.is_brief = bool(self.plan.workload.get("is_brief"))
        injector.watch = self.watch
        self._campaign_clock = injector.campaign_clock
        self.record.begin_campaign(self.manifest, self.testbed, self.survey, self._campaign_clock.elapsed_s)

    def _run_load_and_faults(self) -> None:
        self.workload.start(self.testbed.connect)
        self.start_watch()
        if self.only_examines:
            self._close_roster()
            return
        self.injector.start()
        self.record.write_manifest(self.manifest)  # the live page needs `began_ns`
        self.wait_for_campaign_duration(self.injector.start_ns)
        self.end_faults(self.injector)
        self.outlast_mishaps(self.wait_for_progress)
        self.outlast_mishaps(self.testbed.check_standing)  # so that clients do not wait for a broker that has died

    def _run_closing_phases(self) -> None:
        self.workload.stop()
        self.raise_background_error()
        try:
            if not self.only_examines:
                self.outlast_mishaps(partial(self.run_final_reads, self.workload))
                self.outlast_mishaps(self.collect_final_events)
                self.injector.confirm_lasting_faults()
            self.examine_boards(self.workload)
        except queue.Empty:
            raise RunStoppedError("the host was too slow: its clients stalled in the final reads") from None

    def _abort(self, error: BaseException) -> None:
        self.record.begin_break()
        self.injector.abort()
        self.injector.join(FAULT_END_TIMEOUT_S)
        self._note_boards_left_out()
        self._heal_after_error(error)

    def _stop_and_sum_up(self) -> None:
        self.record.begin_break()
        self.watch.stop()
        self.workload.close()
        self.gaps = self.survey.list_gaps()
        facts = self.survey.describe_end()
        self.manifest |= facts
        self.record.sum_up(facts, self.gaps)

    @property
    def resumption(self) -> Resumption | None:
        return self.record.resumption

    @property
    def only_examines(self) -> bool:
        return self.resumption is not None and self.resumption.phase is RunPhase.EXAMINATION

    @property
    def coming_faults(self) -> tuple[PlannedFault, ...]:
        """Those of the plan that no earlier process has begun."""
        begun_ids = self.resumption.faults if self.resumption else ()
        return tuple(fault for fault in self.plan.faults if fault.id not in begun_ids)

    # The steps that a subject's session may fill in or extend, in the order in which they happen.

    def initial_manifest(self) -> dict[str, Any]:
        """The manifest as it is before the boards start."""
        plan = self.plan
        return {
            FORMAT_KEY: RUN_FORMAT,
            "campaign": plan.campaign,
            "seed": plan.seed,
            "rung": plan.rung,  # the kind of rig: sim, chip, virtual or bench
            "rig": plan.rig,
            "rig_file": self.rig.source,
            "started_utc": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "brownout_version": brownout_version(),
            "host_pid": os.getpid(),
            "roster": [[board.board, board.name, board.weight] for board in plan.boards],
            "timing": dict(plan.timing),
            "protocols": list(plan.protocols),
            "checks": dict(plan.checks),
            "finished": False,
        }

    def describe_boards(self) -> dict[str, Any]:
        """Entries for the manifest, once the boards are up."""
        boards = [{**asdict(board), "files": {}} for board in self.plan.boards]
        return {"boards": boards, **self.testbed.facts()}

    def on_boards_up(self) -> None:
        """Called once their events are recorded, before any load."""

    def create_workload(self) -> Any:
        """The load: an object with `start(connect)`, `stop()` and `close()`."""
        raise NotImplementedError

    def recall_load(self, resumption: Resumption) -> None:
        """Tells the workload what the run has done before its break."""

    @property
    def runs_step_by_step(self) -> bool:
        """Whether each step of the plan waits for the one before it, so that the plan needs no pauses for boots."""
        return False

    def create_injector(self, workload: Any, start_ns: int) -> FaultInjector:
        return FaultInjector(self.testbed, self.coming_faults, self.record.append_fault, start_ns)

    def start_watch(self) -> None:
        """Starts to look for mishaps, if the boards have ports that must stay."""

    def wait_for_campaign_duration(self, start_ns: int) -> None:
        """Waits for the campaign's duration, and reports progress."""
        duration_s = self.plan.duration_s
        while (elapsed_s := self._measure_elapsed_s(start_ns)) < duration_s or self.injector.has_steps_left:
            self.progress(f"campaign {self.plan.campaign}", int(elapsed_s * 10), int(duration_s * 10))
            self._tick()
            self.on_campaign_tick()
            if self.should_end_early():
                break
            self.testbed.clock.sleep(TICK_S if self.injector.has_steps_left else min(TICK_S, duration_s - elapsed_s))
        self.progress(f"campaign {self.plan.campaign}", int(duration_s * 10), int(duration_s * 10))

    def on_campaign_tick(self) -> None:
        """Called now and then until the campaign's duration is over."""

    def should_end_early(self) -> bool:
        """Whether the campaign is over before its duration."""
        return False

    def raise_background_error(self) -> None:
        """Raises an error that another thread has met, if the run cannot go on after it."""
        self.record.confirm()
        if self.watch.error is not None:
            raise self.watch.error
        if self.rig.safety is not None and isinstance(self.testbed, WearingBoards):
            self.testbed.require_wear_budget()

    def end_faults(self, injector: FaultInjector) -> None:
        self.progress("healing", 0, 1)
        self._wait_for_boards(injector)
        may_wait = self.rig.place.is_wired or self.runs_step_by_step or injector.patient_faults
        if may_wait or (injector.quiet_from_ns and injector.campaign_clock.paused_ns):
            self.manifest["waited_s"] = round(injector.campaign_clock.paused_ns / 1e9, 1)
        self.run_further_round(injector)
        if not (injector.lasting or self.plan.network):  # it would undo those too
            self.outlast_mishaps(self._try_to_heal)
        self._close_roster()
        self.manifest["healed_ns"] = self.testbed.now_ns()
        self.record.end_faults()
        self.progress("healing", 1, 1)

    def run_further_round(self, injector: FaultInjector) -> None:
        """Called once the campaign's own faults are over, and their boards are back."""

    def keep_to_survivors(self) -> None:
        """Called if some boards are gone for good, so that later steps do not wait for them."""

    def wait_for_progress(self) -> None:
        """Gives the boards the time that they are allowed to work again after the last heal."""

    def run_final_reads(self, workload: Any) -> None:
        """Reads what the boards hold, after the load has stopped."""

    def collect_final_events(self) -> None:
        """Waits for what the boards have yet to report."""

    def examine_boards(self, workload: Any) -> None:
        """Makes the closing examination, if there is one."""

    # What all subjects share.

    def _begin_campaign(self) -> int:
        """Notes the campaign's time zero, and returns it. After a break, returns a time zero that leaves that out."""
        now_ns: int = self.testbed.now_ns()
        self.manifest.setdefault("began_ns", now_ns)
        self.manifest["time_origin"] = "stored times count from before flashing; subtract began_ns for printed ones"
        if self.plan.rung in ("virtual", "bench"):
            now = datetime.now().astimezone()
            self.manifest.setdefault(BEGAN_AT_KEY, now.isoformat(timespec="milliseconds"))
            self._announce_end(now)
        return now_ns - int(self.first_s * 1e9)

    def _announce_end(self, now: datetime) -> None:
        duration_s = self.plan.duration_s - self.first_s
        if duration_s >= MIN_ANNOUNCED_S and self.announces_end:
            end = now + timedelta(seconds=duration_s)
            end_text = f"{end:%H:%M}" if end.date() == now.date() else f"{end:%H:%M on %A}"
            what = "the rest of the campaign" if self.resumption else "the campaign"
            self.progress(f"{what} takes {format_duration(duration_s)}, and ends at about {end_text}", 1, 1)

    def _close_roster(self) -> None:
        """From now on, a board that is absent stays lost."""
        self.watch.accepts_returns = False
        if self.injector.lasting or self.watch.absent_boards:
            self.keep_to_survivors()

    def _wait_while(self, condition: Callable[[], object]) -> None:
        """Keeps the live judging and the errors of other threads in view meanwhile."""
        while condition():
            self._tick()
            self.testbed.clock.sleep(POLL_INTERVAL_S)

    def _tick(self) -> None:
        self.raise_background_error()
        if self.record.phase < RunPhase.HEALED:
            self.on_tick(self)

    def outlast_mishaps(self, phase: Callable[[], Result]) -> Result:
        """Runs a closing phase while all is calm. If a mishap disturbs it, the boards get their whole time again."""
        attempt = 0
        while True:
            attempt += 1
            self.watch.look()
            if obstacle := self.watch.obstacle:
                self.progress(f"waiting, since {obstacle}", 1, 1)
            self._wait_while(lambda: not self.watch.is_calm)
            started_ns, error = self.testbed.now_ns(), None
            try:
                result = phase()
            except (RigError, queue.Empty) as raised:  # the latter: clients that a stall has held up
                error = raised
            self.record.confirm()  # Without a record no request was sent, so the phase has shown nothing.
            self.watch.survey_lab()
            if self.watch.calm_since_ns() <= started_ns or attempt == MAX_PHASE_ATTEMPTS:
                if error is not None:
                    raise error
                return result

    def _with_boot_pauses(self) -> Plan:
        """If switches or boots are slow, the plan gets a pause after each fault that restarts boards."""
        if "boot_s" not in self.manifest or self.runs_step_by_step:
            return self.plan
        switch_times = {board: SwitchTime(*entry) for board, entry in self.manifest.get("switch_times", {}).items()}
        return with_boot_pauses(self.plan, self.manifest["boot_s"], switch_times)

    def _add_boot_pauses(self) -> None:
        paused_plan = self._with_boot_pauses()
        if paused_plan is not self.plan:
            extra_s = self.manifest["paused_s"] = round(paused_plan.duration_s - self.plan.duration_s, 3)
            reason = f"it waits for the power switches, and {self.manifest['boot_s']:g} s for each boot"
            self.progress(f"the campaign takes {extra_s:g} s longer on this rig, because {reason}", 1, 1)
            self.plan = paused_plan
            self.record.write_plan(paused_plan.to_document())

    def finish_record(self, *, finished: bool, reason: str | None = None) -> None:
        """Writes the final manifest, which completes the record."""
        if not finished:
            self.manifest["finished"] = False
            self.manifest["reason"] = reason
        self.record.finish(self.manifest, self.gaps)

    def _measure_elapsed_s(self, start_ns: int) -> float:
        """By the campaign's clock. Before it counts as over, the watch may set that back for a stall."""
        if self.testbed.now_ns() - start_ns - self._campaign_clock.paused_ns >= self.plan.duration_s * 1e9:
            self.watch.look()
        return (self.testbed.now_ns() - start_ns - self._campaign_clock.paused_ns) / 1e9

    def _wait_for_boards(self, injector: FaultInjector) -> None:
        """A board is back once its faults have ended and it has booted and joined. The deadlines begin only then."""
        self._wait_for_last_faults(injector)
        self.watch.look()
        self._wait_while(lambda: self.watch.obstacle)
        injector.end_repairs()
        self._wait_while(lambda: self.watch.is_any_boot_awaited() or injector.list_joining_boards())
        self._wait_while(lambda: not self.watch.is_calm)
        self._wait_while(injector.is_heal_awaited)

    def _wait_for_last_faults(self, injector: FaultInjector) -> None:
        """Gives the faults time to end, and their boards time to boot. That time begins again after a stall."""
        from_ns = self.testbed.now_ns()
        limit_ns = (FAULT_END_TIMEOUT_S + max(self.watch.boot_limits_s.values(), default=0.0)) * 1e9
        while not injector.join(TICK_S):
            self._tick()
            if self.testbed.now_ns() - max(from_ns, self.watch.last_stall_ns()) > limit_ns:
                injector.abort()
                injector.join(FAULT_END_TIMEOUT_S)
                return

    def _try_to_heal(self) -> None:
        """Each fault has been undone by now, or its boards are set aside. So the run goes on if this fails."""
        started_ns, log = self.testbed.now_ns(), self.watch.equipment_log
        try:
            self.testbed.heal()
        except Exception as error:
            self.manifest["unhealed"] = describe_error(error)
            log.begin(FINAL_HEALING, error, started_ns)
            log.end(FINAL_HEALING, is_given_up=True)
            self.watch.look_after_failed_healing()
        else:
            self.manifest.pop("unhealed", None)

    def _heal_after_error(self, error: BaseException) -> None:
        """Heals the rig after an error. If healing fails too, the message names both failures."""
        if isinstance(error, HealError):
            return
        try:
            self.testbed.heal()
        except RigError as heal_error:
            if isinstance(heal_error, HealError):
                self.manifest["unhealed"] = str(heal_error)
            if isinstance(error, RigError) and str(heal_error) != str(error):
                raise RigError(join_with_cleanup_error(error, heal_error), definite=False) from error

    def _note_boards_left_out(self) -> None:
        """Healing does not wait for lost boards, so they may be dark. The note has `brownout heal` look after them."""
        if self.rig.place.is_persistent and (lost_boards := sorted(self.testbed.lost_boards)):
            self.manifest.setdefault("unhealed", f"the run has left {', '.join(lost_boards)} out of its healing")
        if self.rig.place.is_persistent and "unhealed" in self.manifest and self.manifest["finished"]:
            self.progress("the rig is not healed; once its equipment works again, run: brownout heal", 1, 1)
