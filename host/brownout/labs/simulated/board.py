"""One simulated board: the firmware's own replica, journal and telemetry ring, on models of flash, clock and links.

Takes the place of the firmware's shell.py in virtual time. Power can go at any effect of a step, and any request for
memory can fail. Must not look into messages.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator, Mapping
from heapq import heappush
from random import Random
from typing import Any, Protocol

from brownout_node.core import schema
from brownout_node.core.errors import JournalError
from brownout_node.core.node import Node
from brownout_node.degraded import Degraded
from brownout_node.follower import Follower, follow
from brownout_node.replica import TELEMETRY_DELAY_MS, UNSTEADY_MS, Replica
from brownout_node.storage.journal import Journal, format_genesis

from ...config.campaign.led_steps import STEPS_OPTION
from ...execution.steps.orders import Records
from ...hardware.flashing import next_release
from ...history.types import Crash
from ...protocols.own_modules import copy_config, own_modules
from ...protocols.programs.journal_store import STORE_ADDRESS, required_journal_bytes, unpack_records
from ...protocols.programs.lines import ProgramError
from ...protocols.programs.protocol import configured_store_bytes
from ...protocols.user_code import is_own_error, user_code_location
from . import SimSpec
from .engine import SimEngine
from .factories import BoardFactories
from .flash import PowerLostError
from .observer import Observer
from .ring import SimTelemetryRing
from .shared_roster import build_config
from .uplink import MAX_SILENCE_NS, SimUplink
from .watchdog import EndlessLoopError

MAX_BOOT_JITTER_MS = 20.0  # so that ticks of different boards fall at different times
TELEMETRY_DELAY_NS = TELEMETRY_DELAY_MS * 1_000_000
RESTART_NS = 50_000_000  # from a crash to power-on
IMPLEMENTATION = "cpython sim"
MAX_WAITING_MESSAGES = 2000  # what a socket and a broker hold for a board; later ones are lost
MAX_INBOX = 64  # a board that is flooded, or goes on after a pause, takes the rest one read of its socket at a time
MESSAGES_PER_READ = 16
READ_INTERVAL_NS = 5_000_000


class BoardWorld(Protocol):
    """What a board needs from its surroundings (see world.py). depart_ns: when the message leaves the board."""

    engine: SimEngine

    def mesh(self, board: SimBoard, to: int, data: bytes, depart_ns: int) -> None: ...

    def reply(self, board: SimBoard, client: int, data: bytes, depart_ns: int) -> None: ...

    def events_by_cable(self, board: SimBoard, previous: int, events: bytes) -> None: ...

    def events_by_broker(self, board: SimBoard, packet: int, events: bytes) -> None: ...

    def power_changed(self, board: SimBoard) -> None: ...

    def home(self, name: str) -> str: ...

    def broker_answers(self, site: str, name: str) -> bool: ...


class _HaltedError(Exception):
    """A trap halted the board in the middle of a step."""


class PoweredBoard:
    """The state that simulated boards, emulated chips and Maelstrom nodes share, for the world and the testbed."""

    def __init__(self, world: Any, name: str, number: int) -> None:
        self.world = world
        self.engine = world.engine
        self.name = name
        self.number = number
        self.on = False
        self.plugged = True
        self.power_on_count = 0
        self.generation = 0  # changes with the power; calls that were scheduled in an earlier one do nothing
        self.exit_reason = ""
        self.crashes: list[Crash] = []
        self.last_output_ns = 0
        self.drift_ppm = 0
        self.allocations_left: int | None = None  # allocations until one fails; None: there is enough memory
        self.release = 1
        self.is_paused = False
        self.next_uptime_us = 0  # where its clock begins at the next power-on; only a chip has such a counter

    def set_paused(self, is_paused: bool) -> None:
        self.is_paused = is_paused and self.on

    def read_uptime_us(self) -> int:
        return 0

    def _mark_powered_off(self, reason: str) -> None:
        self.on = False
        self.exit_reason = reason
        self.is_paused = False
        self.generation += 1
        self.world.power_changed(self)


class SimBoard(PoweredBoard, Replica):
    """config: its config.json."""

    world: BoardWorld
    engine: SimEngine
    hooks: Any = None  # the node's start and timers, if a protocol uses them
    observer: Observer | None = None
    follower: Follower | None = None  # if the host leads this boot through a campaign's steps
    stored_batches: list[Records] | None = None  # if it is a list, each write to the journal is added to it
    _timer_call_ns: int | None = None  # when the earliest call of `_on_timer` is scheduled

    has_addressed_peer = False  # in any of its boots
    sent_count = sent_bytes = 0  # its messages in all of its boots

    def __init__(
        self,
        world: BoardWorld,
        name: str,
        config: Mapping[str, Any],
        spec: SimSpec,
        firmware_info: tuple[str, bytes],
        seed: int,
        factories: BoardFactories | None = None,
    ) -> None:
        self.config = build_config(config)
        super().__init__(world, name, self.config.board)
        self.mesh = self.config.mesh
        self.wired = None if self.config.routes else self.mesh == "serial"  # a constant by_cable, or None with routes
        self.spec = spec
        self._factories = factories or BoardFactories()
        self.flash = self._factories.flash(int(spec.program_ms * 1e6), int(spec.erase_ms * 1e6))
        self.flash.blocks = min(self.flash.blocks, self.config.journal_blocks)
        self.flash.grow_to_size(required_journal_bytes(configured_store_bytes(self.config)))
        self.node: Node | Degraded | None = None
        self.journal: Journal | None = None
        self.inbox: Any = []
        self.halted = False
        self._waiting_messages: list[tuple[int, bytes]] = []  # those that it has not read yet
        self.degraded: list[str] = []  # the reason for each time that it became degraded
        self.ahead_ms = 0
        self.boot_times_ns: dict[str, int | None] = {}  # boot number -> when its clock started
        self._clock_generation = -1  # the one in which its clock was last started
        self.failed_allocations = 0  # allocations that failed since the last call of set_memory_pressure()
        self._firmware_info = firmware_info
        self._random = Random(f"{seed} board {name}")
        self._paused_ns = 0  # when its last pause began
        self.uplink = SimUplink(self, world.home(name), self._random)
        self._work_ns = int(spec.work_ms * 1e6)
        self._tick_ns = self.config.tick_ms * 1_000_000
        self._effects_left = -1
        self._stores_left = -1
        format_genesis(self.flash, self.config.cluster, self.number)

    @property
    def by_cable(self) -> bool:
        """Whether its messages to other boards currently go over the serial cable."""
        return self.mesh == "serial" or (self.uplink.routes is not None and self.uplink.by_cable)

    def imitate_next_release(self) -> None:
        """Makes its messages look like those of the next release. The code that runs stays the same."""
        if self.release == next_release.RELEASE:
            return
        self.release = next_release.RELEASE
        implementation, firmware = self._firmware_info
        self._firmware_info = (f"{implementation}, next release", bytes(byte ^ 0xFF for byte in firmware))

    # Power.

    def power_on(self, cause: str = "power") -> None:
        if self.on:
            return
        self.on = True
        self.halted = False
        self.generation += 1
        self.power_on_count += 1
        self._unreadable_ms = 0  # how long this boot has waited for its flash
        self.exit_reason = ""
        jitter_ns = int(self._random.random() * (MAX_BOOT_JITTER_MS * 1e6))
        self.engine.call_at(
            self.engine.now_ns + int(self.spec.boot_ms * 1e6) + jitter_ns, self._run_boot, self.generation, cause
        )
        self.world.power_changed(self)

    def power_off(self, why: str = "switched off") -> None:
        if not self.on:
            return
        self.on = False
        self.exit_reason = why
        self._drop_volatile_state()
        self.world.power_changed(self)

    def power_off_after_effects(self, effect_count: int) -> None:
        """Cuts the power after so many more effects; 0 cuts it before the next one.

        This does nothing to a board that is off, so that its next boot is not affected.
        """
        if self.on:
            self._effects_left = effect_count

    def power_off_at_store(self, stores_to_skip: int) -> None:
        """Cuts the power just before a program's late store: one that follows a message in the same step.

        stores_to_skip: how many late stores to let pass first.
        """
        if self.on:
            self._stores_left = stores_to_skip

    def reset(self) -> None:
        """Pulls the reset pin; the supply stays on."""
        if self.on:
            self.on = False
            self._drop_volatile_state()
            self.power_on("reset")

    def wipe(self) -> None:
        """Erases the journal. Call it only while the power is off."""
        self.flash.wipe()

    def set_paused(self, is_paused: bool) -> None:
        was_paused, self.is_paused = self.is_paused, is_paused and self.on
        if was_paused and not is_paused:
            self._read_waiting_messages(self.generation)
        elif self.is_paused and not was_paused:
            self._paused_ns = self.engine.now_ns
            if self.observer is not None:
                self.observer.freeze(self.name)
            self.engine.call_at(self._paused_ns + MAX_SILENCE_NS, self._expire_keep_alive, self._paused_ns)

    def _expire_keep_alive(self, paused_ns: int) -> None:
        if self.is_paused and self._paused_ns == paused_ns:
            self.uplink.disconnect()

    def _read_waiting_messages(self, generation: int) -> None:
        if generation != self.generation or self.is_paused:
            return
        self.inbox += self._waiting_messages[:MESSAGES_PER_READ]
        del self._waiting_messages[:MESSAGES_PER_READ]
        self.work()
        if self._waiting_messages:
            self.engine.call_at(self.engine.now_ns + READ_INTERVAL_NS, self._read_waiting_messages, generation)

    def _drop_volatile_state(self) -> None:
        self.generation += 1
        self.is_paused = False
        self._waiting_messages = []
        self.node = self.hooks = self._timer_call_ns = None
        if self.follower is not None:
            del self.follower, self.work, self.upkeep, self._send  # it has replaced these methods for its boot
        if self.observer is not None:
            self.observer.drop(self.name)
        self.uplink.on_power_lost()
        self._effects_left = -1
        self._stores_left = -1
        self.allocations_left = None

    def _run_boot(self, generation: int, cause: str) -> None:
        if generation != self.generation:
            return
        if self.is_paused:
            self.engine.call_at(self.engine.now_ns + self._tick_ns, self._run_boot, generation, cause)
            return
        self._clock_origin_ns = self._drift_updated_ns = self.engine.now_ns
        self._last_clock_ms = 0
        self._clock_generation = generation
        self._busy_until_ns = 0
        self._is_step_scheduled = self._is_flush_scheduled = False
        self.uplink.reset_at_boot()
        try:
            self.journal = self._factories.journal(self.flash)
            self.journal.open()
            implementation, firmware = self._firmware_info
            boot_info = (IMPLEMENTATION, implementation, firmware, cause)
            with own_modules(self.config.protocols):
                config = copy_config(self.config)
                node = self._factories.node(config, self.journal, boot_info, self._random.getrandbits(24))
        except PowerLostError:
            self.power_off("power failed while it started")
            return
        except JournalError:
            self._unreadable_ms += UNSTEADY_MS
            self.engine.call_at(self.engine.now_ns + UNSTEADY_MS * 1_000_000, self._run_boot, generation, cause)
            return
        except BaseException as error:
            self._handle_crash(error)
            return
        self._note_boot_time(str(node.boot))
        self.begin(node, self._unreadable_ms)
        if STEPS_OPTION in config.options:
            self.follower = follow(self)
        self.telemetry = SimTelemetryRing(self, self.uplink.publish if self.mesh == "mqtt" else None, True)
        self.work()
        self.engine.call_at(self.engine.now_ns + self._tick_ns, self._on_tick, generation)
        if self.mesh == "mqtt":
            self.engine.call_at(
                self.engine.now_ns + int(self.spec.connect_ms * 1e6), self.uplink.try_to_connect, generation
            )

    def _note_boot_time(self, boot: str) -> None:
        """A damaged journal may repeat a boot number. If the host has heard of both boots, neither gets a time."""
        earlier_ns = self.boot_times_ns.get(boot, self.engine.now_ns + 1)
        is_repeated = earlier_ns is None or earlier_ns <= self.last_output_ns
        self.boot_times_ns[boot] = None if is_repeated else self.engine.now_ns

    def _handle_crash(self, error: BaseException) -> None:
        """Records an uncaught error of the firmware and restarts the board, as main.py does."""
        if not is_own_error(error):
            raise error
        is_hung = isinstance(error, EndlessLoopError)
        if isinstance(error, ProgramError):
            message, trace = str(error), error.output
        else:
            frame = traceback.extract_tb(error.__traceback__)[-2 if is_hung else -1]  # the last is the watchdog's
            place = f"{frame.filename.rpartition('/')[2]}:{frame.lineno}"
            if isinstance(error, Exception):
                message = f"{type(error).__name__}: {error} ({place})"
            else:
                message = f"{type(error).__name__} ({user_code_location(error) or place})"
            trace = "".join(traceback.format_exception(error))
        is_hang = is_hung or (isinstance(error, ProgramError) and error.is_hung)
        self.crashes.append(Crash(self.name, self.engine.now_ns, message, trace, is_hang=is_hang))
        never_booted = self.power_on_count == 1 and self.node is None
        self._drop_volatile_state()
        self.on = False
        self.exit_reason = message
        if is_hung or (isinstance(error, ProgramError) and (error.is_hung or never_booted)):
            return  # no restart: each attempt would cost seconds of real time
        generation = self.generation
        self.engine.call_at(
            self.engine.now_ns + RESTART_NS, lambda: self.power_on("soft") if self.generation == generation else None
        )

    # Time.

    def now_ms(self) -> int:
        """The board's own clock: milliseconds since its boot, including drift. It never goes backwards."""
        now_ns = self.engine.now_ns
        if self.drift_ppm:
            self._clock_origin_ns -= (now_ns - self._drift_updated_ns) * self.drift_ppm // 1_000_000
            self._drift_updated_ns = now_ns
        now_ms = (now_ns - self._clock_origin_ns) // 1_000_000 + self.ahead_ms
        if now_ms > self._last_clock_ms:
            self._last_clock_ms = now_ms
            return now_ms
        return self._last_clock_ms

    now = now_ms

    @property
    def is_clock_running(self) -> bool:
        return self._clock_generation == self.generation

    def counted_ms(self) -> int:
        """What its clock would show if it could run backwards. Reading this changes nothing."""
        drifted_ns = (self.engine.now_ns - self._drift_updated_ns) * self.drift_ppm // 1_000_000
        return (self.engine.now_ns - self._clock_origin_ns + drifted_ns) // 1_000_000 + self.ahead_ms

    @property
    def uptime_ns(self) -> int:
        """The true time since its boot, whatever faults have done to its clock."""
        return self.engine.now_ns - self._clock_origin_ns

    def adjust_clock(self, ppm: int, ms: int) -> None:
        """Makes the clock run `ppm` faster from now on, and jump ahead by `ms`."""
        if self.is_clock_running:
            self.now_ms()  # account for the time so far at the old rate
            self._drift_updated_ns = self.engine.now_ns
        self.drift_ppm += ppm
        self.ahead_ms += ms

    # Memory.

    def set_memory_pressure(self, allowed_allocations: int | None) -> None:
        """Makes allocations fail after so many more, until the next boot. None ends the memory pressure."""
        if allowed_allocations is not None:
            self.failed_allocations = 0
        self.allocations_left = allowed_allocations if self.node is not None or allowed_allocations is None else None

    def _simulate_allocation(self) -> None:
        """Marks a place where a real board allocates memory. Raises MemoryError under memory pressure."""
        if self.allocations_left is None or self.is_degraded:
            return
        if self.allocations_left == 0:
            self.failed_allocations += 1
            raise MemoryError
        self.allocations_left -= 1

    def _inbox_under_pressure(self, inbox: list[tuple[int, bytes]], tick: bool) -> Iterator[tuple[int, bytes]]:
        assert self.node is not None
        self.node.now_ms = self.now_ms()  # as the node does before it allocates anything
        for message in inbox:
            self._simulate_allocation()
            yield message
        if tick:
            self._simulate_allocation()

    # The hooks that the firmware's replica.py calls.

    def _pause(self, job: Iterator[int]) -> None:
        wait_ms = next(job, None)
        if wait_ms is not None:
            self.engine.call_at(self.engine.now_ns + wait_ms * 1_000_000, self._resume_job, self.generation, job)

    def _resume_job(self, generation: int, job: Iterator[int]) -> None:
        if generation == self.generation:
            self._try_firmware_call(self._pause, job)

    def _stand_in(self, error: Exception) -> Degraded:
        self.degraded.append(str(error) or "memory")
        if self.observer is not None:
            self.observer.drop(self.name)
        return Degraded(self.node, self.journal, error, self.telemetry.sequence, lambda: self.allocations_left is None)

    def _restart(self) -> None:
        self._drop_volatile_state()
        self.on = False
        self.power_on("soft")

    def trapped(self, action: int) -> None:
        if action == schema.POWER_OFF:
            raise PowerLostError
        self.halted = True
        raise _HaltedError

    def _try_firmware_call(self, call: Callable[..., None], *arguments: Any) -> bool:
        """Calls the firmware outside of a step; returns whether it still runs."""
        try:
            call(*arguments)
        except PowerLostError:
            self.power_off("power failed inside a flash operation")
        except BaseException as error:
            self._handle_crash(error)
        else:
            return True
        return False

    def _on_tick(self, generation: int) -> None:
        if generation != self.generation or self.halted:
            return
        engine = self.engine
        engine.order = order = engine.order + 1  # call_at inlined, since most calls of a large run are ticks
        heappush(engine.heap, (engine.now_ns + self._tick_ns, order, self._on_tick, (generation,)))
        if self.is_paused:
            return
        if self.follower is None or self.follower.released_ms is not None:  # otherwise the host gives it its ticks
            self.work(tick=True)
        if generation == self.generation and self._try_firmware_call(self.upkeep) and self.telemetry.has_pending_events:
            self.telemetry.flush(self.now_ms())

    def protocol_digest(self, protocol: str) -> str | None:
        """The digest of the protocol's state; None if the board is off, crashed or degraded, or has no digest."""
        if self.node is None or isinstance(self.node, Degraded):
            return None
        compute_digest, digest = getattr(self.node.protocol(protocol), "digest", bytes), bytearray()
        self._try_firmware_call(lambda: digest.extend(compute_digest()))
        return digest.hex() if any(digest) else None

    # Inputs.

    def receive(self, source: int, data: bytes) -> None:
        """Bytes have arrived from a board, or from the host (schema.HOST)."""
        if self.node is None or self.halted:
            return
        if self.is_paused or self._waiting_messages or len(self.inbox) >= MAX_INBOX:
            if not (self.is_paused or self._waiting_messages):
                self.engine.call_at(self.engine.now_ns + READ_INTERVAL_NS, self._read_waiting_messages, self.generation)
            if len(self._waiting_messages) < MAX_WAITING_MESSAGES:
                self._waiting_messages.append((source, data))
            return
        if self.uplink.routes is not None:
            self.uplink.on_message_received()
        self.inbox.append((source, data))
        if self._is_step_scheduled:
            return
        if self.engine.now_ns >= self._busy_until_ns:
            self.work()
        else:
            self._is_step_scheduled = True
            self.engine.call_at(self._busy_until_ns, self._run_deferred_step, self.generation)

    @property
    def is_computing(self) -> bool:
        """Whether its last input may still have effects. Only a program in real time takes that long."""
        return False

    def obey(self, order: tuple[int, int, int, bytes]) -> None:
        """Carries out an order of the host, while that leads it."""
        assert self.follower is not None
        self._try_firmware_call(self.follower.obey, *order)

    def _run_deferred_step(self, generation: int) -> None:
        if generation == self.generation:
            self._is_step_scheduled = False
            self.work()

    def work(self, *, tick: bool = False) -> None:
        """Runs one step of the replica, accounts for its time, and handles power cuts, traps and crashes in it."""
        if self.node is None or self.halted or self.is_paused:
            return
        messages, hooks = self.inbox, self.hooks
        message_count = len(messages)
        if hooks is not None:
            hooks.expired_name = None
        self._depart_ns = self.engine.now_ns + message_count * self._work_ns
        self._has_sent = False  # whether this step has sent a message
        if self.allocations_left is not None:
            self.inbox = self._inbox_under_pressure(self.inbox, tick)
        try:
            eventful = Replica.work(self, tick)
        except PowerLostError:
            self.power_off("power failed in the middle of a step")
            return
        except _HaltedError:
            return
        except BaseException as error:
            self._handle_crash(error)
            return
        if eventful is not None and self.node is not None:
            if self.hooks is not None:
                self._schedule_timer()
            if self.observer is not None and not self.is_degraded:
                self.observer.read(self, (messages, tick, hooks and hooks.expired_name))
        if eventful or (message_count and eventful is not None):
            if self.flash.busy_ns:
                self._depart_ns += self.flash.busy_ns
                self.flash.busy_ns = 0
            self._busy_until_ns = self._depart_ns
            if eventful and not self._is_flush_scheduled and self.node is not None:
                self._is_flush_scheduled = True
                self.engine.call_at(self._depart_ns + TELEMETRY_DELAY_NS, self._flush_telemetry, self.generation)

    def _schedule_timer(self) -> None:
        """A call that comes too early, because its timer was moved or the clock drifts, only schedules the next."""
        if self.hooks.due_ms is not None:
            wait_ms = max(1, self.hooks.due_ms - self.counted_ms())
            into_ms_ns = 0 if self.drift_ppm else (self.engine.now_ns - self._clock_origin_ns) % 1_000_000
            at_ns = self.engine.now_ns - into_ms_ns + wait_ms * 10**12 // (1_000_000 + max(0, self.drift_ppm))
            if self._timer_call_ns is None or at_ns < self._timer_call_ns:
                self._timer_call_ns = at_ns
                self.engine.call_at(at_ns, self._on_timer, self.generation, at_ns)

    def _on_timer(self, generation: int, at_ns: int) -> None:
        if generation == self.generation and at_ns == self._timer_call_ns:
            self._timer_call_ns = None
            self.work()

    def _flush_telemetry(self, generation: int) -> None:
        if generation == self.generation and not self.halted:
            self._is_flush_scheduled = False
            if not self.is_paused:
                self.telemetry.flush(self.now_ms())

    # Effects. Power can fail before and after each.

    def append(self, records: list[tuple[int, bytes | None]]) -> None:
        assert self.journal is not None
        may_fail = self._effects_left >= 0 or self.allocations_left is not None
        if may_fail:
            self._count_effect()
            self._simulate_allocation()
        self.journal.append(records)
        if self.stored_batches is not None:
            self.stored_batches.append(records)
        self._depart_ns += self.flash.busy_ns
        self.flash.busy_ns = 0
        if may_fail:
            self._simulate_allocation()
            self._count_effect()

    def _count_effect(self) -> None:
        if self._effects_left >= 0:
            if self._effects_left == 0:
                raise PowerLostError
            self._effects_left -= 1

    def _send(self, destination: int, data: bytes) -> None:
        if destination == STORE_ADDRESS:
            if self._stores_left >= 0 and self._has_sent:
                if self._stores_left == 0:
                    raise PowerLostError
                self._stores_left -= 1
            if self._has_sent:
                self._ready = None  # a step cannot be repeated once it has sent a message
            self.append(unpack_records(data))
            if self._after is not None:
                self._after(schema.AFTER_PERSIST)
            return
        self._has_sent = True
        self.sent_count += 1
        self.sent_bytes += len(data)
        if self._effects_left >= 0:
            self._count_effect()
        if self.allocations_left is not None:
            try:
                self._simulate_allocation()
            except MemoryError:
                return  # as on a board: the message is lost, and the step goes on
        if destination >= schema.FIRST_CLIENT and destination not in self.config.names:  # the 1,000th board has that id
            self.world.reply(self, destination, data, self._depart_ns)
        else:
            self.has_addressed_peer = True
            self.world.mesh(self, destination, data, self._depart_ns)

    # The cable, as hardware/transport/telemetry.py sees it.

    busy = False

    def send_events(self, previous: int, events: bytes) -> bool:
        self.last_output_ns = self.engine.now_ns
        if self.plugged:
            self.world.events_by_cable(self, previous, events)
        return True

    def acknowledge(self, boot: int, sequence: int) -> None:
        if self.node is not None and self.node.boot == boot:
            self.telemetry.acknowledge(sequence, self.now_ms())
            if not self.is_paused:
                self.telemetry.flush(self.now_ms())

    # The broker, as uplink.py sees it.

    def can_reach_broker(self, site: str) -> bool:
        return self.world.broker_answers(site, self.name)

    def send_events_by_broker(self, packet: int, events: bytes) -> None:
        self.world.events_by_broker(self, packet, events)
