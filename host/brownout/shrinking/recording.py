"""Simulates a run again, and notes the inputs of its boards as steps. Must not change the run."""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property, partial
from operator import itemgetter
from typing import Any

from brownout_node import hooks
from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError

from ..config.campaign.led_steps import OFF, ON, TORN, WIPED, Leading, Step
from ..config.campaign.planner import Plan
from ..config.rig.file import Rig
from ..consistency.workloads import client_operations, operation_id
from ..contracts import Progress, quiet
from ..execution.session import RunSession
from ..execution.steps.injector import StepInjector
from ..execution.steps.leader import NS_PER_MS
from ..execution.steps.post import Letter, Post
from ..labs.simulated.board import SimBoard
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.runs import simulate
from ..labs.simulated.testbed import SimTestbed
from ..labs.simulated.world import HOST_SOURCE
from .absences import USUAL_TRANSIT_MS, Absences, mark_off_boards, measure_steps
from .link_record import FOR_EVER_NS, LinkFaults, LinkRecord


class Recording:
    """The inputs that the boards of one run took, as steps.

    `run` is the simulated run. Times are those of its engine.
    """

    def __init__(self, plan: Plan, rig: Rig, noise: NetworkNoise | None, progress: Progress = quiet) -> None:
        self.timed_steps: list[tuple[int, Step]] = []
        self.first_boots_ns: dict[str, int] = {}
        self.has_listeners = False  # whether protocols were told that their link had come up
        self.links = LinkRecord()
        self._post = Post(plan)
        self._letters: dict[tuple[str, bytes], Letter] = {}  # by receiver and message
        self._requests: set[tuple[int, int]] = set()
        names = client_operations(plan.workload.get("model"), plan.protocols)
        self._operation_names = {operation_id(name, plan.protocols): name for name in reversed(list(names))}
        make_testbed = partial(_RecordedTestbed, self)
        self.plan = plan
        self.noisy_until_ns = 0  # until then, the network may lose or delay any message by itself
        self.step_times_ns: dict[int, int] = {}  # by label, for the steps that have been listed
        self.run = simulate(
            plan,
            rig,
            weather=noise,
            traced=False,
            checked=False,
            course=self._create_session,
            make_testbed=make_testbed,
            progress=progress,
        )

    def _create_session(self, *arguments: Any) -> RunSession:
        self._session = RunSession(*arguments)
        return self._session

    @cached_property
    def _link_faults(self) -> LinkFaults:
        network = self.plan.network
        max_usual_ns = round((USUAL_TRANSIT_MS + (network.worst_conditions[0] if network else 0.0)) * NS_PER_MS)
        ended_ns = self.run.history.manifest["ended_ns"]
        return self.links.measure(self._post.letters, ended_ns, max_usual_ns, self.noisy_until_ns)

    def measure_absences(self) -> Absences:
        """For how long the run's boards were off, and its links silent."""
        if self.plan.steps and isinstance(injector := self._session.injector, StepInjector):
            return measure_steps(injector.leader, self.plan.leading)
        return self._link_faults.absences

    def measure_leading(self) -> Leading:
        """What the run's faults have done to its messages."""
        letters, leading = self._post.letters, self._link_faults.leading
        if self.plan.program is None:
            return leading
        return replace(leading, message_types=tuple(sorted({letter.kind for letter in letters})))

    def list_steps(self, until_ns: int) -> list[Step]:
        """The steps up to that time, with the waits between them, and each with its own label."""
        steps = []
        for label, (at_ns, step) in enumerate(self._iter_steps(until_ns)):
            steps.append(replace(step, label=label))
            self.step_times_ns[label] = at_ns
        return list(mark_off_boards(steps))

    def _iter_steps(self, until_ns: int) -> Iterator[tuple[int, Step]]:
        """Each with its time. A wait ends when a link becomes faulty or sound, so that it has one set of those."""
        now_ns = min(self.first_boots_ns.values(), default=0)
        for board, boot_ns in self.first_boots_ns.items():
            yield now_ns, Step(board=board, late_ms=(boot_ns - now_ns) / NS_PER_MS)
        spans_by_link = self._link_faults.spans
        edges = sorted((at_ns, link) for link, spans in spans_by_link.items() for span in spans for at_ns in span)
        faulty_links: tuple[str, ...] = ()
        entries: Iterator[tuple[int, str | Step]] = heapq.merge(edges, self.timed_steps, key=itemgetter(0))
        for at_ns, entry in entries:
            if at_ns > until_ns:
                break
            if at_ns > now_ns:
                yield now_ns, Step(wait_ms=(at_ns - now_ns) / NS_PER_MS, faulty_links=faulty_links)
                now_ns = at_ns
            if isinstance(entry, str):
                faulty_links = tuple(sorted({*faulty_links} ^ {entry}))
            else:
                yield now_ns, replace(entry, faulty_links=faulty_links) if faulty_links else entry
        yield now_ns, Step(wait_ms=max(0, until_ns - now_ns) / NS_PER_MS, faulty_links=faulty_links)

    def note_sent(self, board: str, address: int, data: bytes, at_ns: int) -> None:
        for letter in self._post.add(board, address, data, 0, at_ns):
            self._letters[letter.receiver, data] = letter

    def name_input(self, board: str, source: int, data: bytes, at_ns: int) -> Step | None:
        """The step that gives the board this message; None if steps cannot."""
        if source == schema.HOST:
            return self._name_request(board, data)
        if not data:
            self.has_listeners = True
            return Step(board=board, connects=True)
        if (letter := self._letters.get((board, data))) is None:
            return None
        step = replace(self._post.name(letter, 0), sent_in=None)
        self._post.note_delivery(letter, at_ns)
        return step

    def _name_request(self, board: str, data: bytes) -> Step | None:
        try:
            _cluster, client, _boot, _sequence, kind, fields = codec.decode_message(data)
        except MessageError:
            return None
        if kind == hooks.START:
            return Step(board=board, starts=True)
        if kind != schema.COMMAND or client == HOST_SOURCE or fields[1] not in self._operation_names:
            return None
        request, operation, key, value, expected = fields
        is_copy = (client, request) in self._requests
        self._requests.add((client, request))
        name = self._operation_names[operation]
        return Step(board=board, request=name, key=key, value=value, expected=expected, client=client, again=is_copy)


class _RecordedTestbed(SimTestbed):
    def __init__(self, recording: Recording, *arguments: Any, **options: Any) -> None:
        self._recording = recording
        super().__init__(*arguments, **options)
        network, links = self.world.network, self.plan.network
        network.rules_listener = lambda pairs: recording.links.note_rules(pairs, self.engine.now_ns)
        if links is not None and any(links.worst_conditions):
            recording.noisy_until_ns = FOR_EVER_NS
        elif not network.noise.is_disabled:
            until_s = network.noise.until_s
            recording.noisy_until_ns = FOR_EVER_NS if until_s is None else round(until_s * 1e9)

    def _make_board(self, *arguments: Any) -> SimBoard:
        return _RecordedBoard(self._recording, *arguments)


class _RecordedBoard(SimBoard):
    def __init__(self, recording: Recording, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._recording, self._steps = recording, recording.timed_steps
        # As they were before its latest work: the number of steps, and of its flash operations and its torn ones.
        self._step_count = self._write_count = self._torn_count = 0
        self._has_effects = True  # False while its latest work has neither stored nor sent anything

    def _note(self, step: Step) -> None:
        self._steps.append((self.engine.now_ns, step))

    def begin(self, *arguments: Any) -> None:
        if self.name in self._recording.first_boots_ns:
            self._note(Step(board=self.name, power=ON))
        self._recording.first_boots_ns.setdefault(self.name, self.engine.now_ns)
        self._recording.links.note_boot(self.name, self.engine.now_ns)
        super().begin(*arguments)

    def note_link_up(self) -> None:
        self._recording.links.note_link_up(self.name, self.engine.now_ns)
        super().note_link_up()

    def work(self, *, tick: bool = False) -> None:
        if self.node is None or self.halted or self.is_paused:
            return
        self._step_count, self._has_effects = len(self._steps), False
        self._write_count, self._torn_count = self.flash.operation_count, self.flash.torn_count
        for source, data in self.inbox if isinstance(self.inbox, list) else ():
            if (step := self._recording.name_input(self.name, source, bytes(data), self.engine.now_ns)) is not None:
                self._note(step)
        super().work(tick=tick)
        self._has_effects = True

    def _send(self, destination: int, data: bytes) -> None:
        if destination < schema.FIRST_CLIENT:
            self._recording.note_sent(self.name, destination, bytes(data), self.engine.now_ns)
        super()._send(destination, data)
        self._has_effects = True

    def _drop_volatile_state(self) -> None:
        if self.node is not None:
            self._note_stop()
            self._recording.links.note_stop(self.name, self.engine.now_ns)
        super()._drop_volatile_state()

    def _note_stop(self) -> None:
        now_ns, write_count = self.engine.now_ns, self.flash.operation_count - self._write_count
        if self.crashes and self.crashes[-1].at_ns == now_ns:
            return  # the same steps will make it crash again
        if self.flash.torn_count > self._torn_count:
            step = Step(board=self.name, power=TORN, write=write_count, byte=self.flash.cut_byte)
            self._steps.insert(self._step_count, (now_ns, step))
        elif self._has_effects or write_count:
            # A nanosecond later, so that a tick at this very moment still comes first.
            self._steps.append((now_ns + 1, Step(board=self.name, power=OFF)))
        else:  # the power went before its last inputs had any effect
            self._steps[self._step_count :] = [(now_ns, Step(board=self.name, power=OFF))]

    def wipe(self) -> None:
        for index, (at_ns, step) in reversed(list(enumerate(self._steps))):
            if step.board == self.name and step.power is not None:
                self._steps[index] = at_ns, Step(board=self.name, power=WIPED)
                break
        super().wipe()

    def adjust_clock(self, ppm: int, ms: int) -> None:
        super().adjust_clock(ppm, ms)
        self._note(Step(board=self.name, drift_ppm=self.drift_ppm, ahead_ms=self.ahead_ms))
