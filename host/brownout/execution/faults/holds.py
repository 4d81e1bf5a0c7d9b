"""Which faults hold which resources, such as a board's power or a site's broker, and what each demands of them.

A resource's state follows from the demands of all faults that hold it, so it is back to normal when the last of them
ends. Every fault takes and returns resources through `ActiveFault.take` and `ActiveFault.release`. Must not act.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

# switch(names, before, after) brings these instances of a resource from one state to another. None is the normal one.
Switch = Callable[[list[str], Any, Any], None]


@dataclass(frozen=True)
class Resource:
    """A kind of thing that faults take away. Its instances have names, which for most are the names of boards."""

    name: str
    # The state that these demands lead to. None if demands cannot be combined: a fault then waits until those with
    # other demands have ended.
    combine: Callable[[Sequence[Any]], Any] | None = any
    is_set_by_each: bool = False  # each fault sets it, even if another holds it already: a restart may have undone it
    shares_lock_with: str = ""  # another resource that the same device switches
    # A command that has failed may have acted all the same. One that gives something back can be sent again anyway,
    # unless it is relative. One that takes something can only if it arms nothing and counts nothing.
    can_take_twice: bool = False
    is_relative: bool = False  # its commands add to the state, instead of setting it

    def can_repeat_switch(self, new_state: Any) -> bool:
        return not self.is_relative and (new_state is None or self.can_take_twice)


def _add_up(demands: Sequence[tuple[int, ...]]) -> tuple[int, ...]:
    return tuple(map(sum, zip(*demands, strict=True)))


POWER = Resource("power", can_take_twice=True)
SUPPLY = Resource("supply", min, shares_lock_with=POWER.name, can_take_twice=True)  # the demand is a voltage
PROCESSOR = Resource("processor", is_set_by_each=True, can_take_twice=True)  # paused
FIRMWARE = Resource("firmware")  # halted by a trap
CABLE = Resource("cable", can_take_twice=True)
CLOCK = Resource("clock", _add_up, is_relative=True)  # the demand is (parts per million, milliseconds ahead)
BROKER = Resource("broker", max, can_take_twice=True)  # named by site; the demand is a brokers.BrokerMode
BRIDGE = Resource("bridge", can_take_twice=True)  # named by its two sites
UPLINK = Resource("uplink", can_take_twice=True)  # named by site and board
LINK_RULE = Resource("link rule")  # named by id; the device that applies rules combines those on the same link
FLASH = Resource("flash", None)
HEAP = Resource("heap", None)
BEHAVIOUR = Resource("behaviour", None, is_set_by_each=True)
TRAP = Resource("trap", None)  # a board has room for one trap, and for one armed cut
ARMED_CUT = Resource("armed cut", None)
WEB_SERVER = Resource("web server", None)
ARMED_FILE = Resource("armed file", None)
RETAINED_MESSAGE = Resource("retained message", None, is_set_by_each=True)  # named by topic and board


class Holds:
    """The holds on all instances of one resource. Thread-safe."""

    def __init__(self, resource: Resource = POWER) -> None:
        self._combine = resource.combine
        self._demands: dict[str, dict[str, Any]] = {}  # instance -> fault -> its demand, oldest first
        self._lock = threading.Lock()

    def hold(self, fault: str, boards: Iterable[str], demand: Any = True) -> list[str]:
        """Sets a fault's demand on these instances. Returns those that no fault held before."""
        names = tuple(boards)
        with self._lock:
            newly_held = [name for name in names if not self._demands.get(name)]
            for name in names:
                self._demands.setdefault(name, {})[fault] = demand
            return newly_held

    def release(self, fault: str, boards: Iterable[str]) -> list[str]:
        """Releases a fault's hold on these instances. Returns those that are now free."""
        with self._lock:
            released = [name for name in boards if self._demands.get(name, {}).pop(fault, None) is not None]
            return [name for name in released if not self._demands[name]]

    def state(self, name: str) -> Any:
        """The state that the demands on this instance lead to; None if there are none."""
        with self._lock:
            demands = list(self._demands.get(name, {}).values())
        if not demands:
            return None
        return demands[0] if self._combine is None else self._combine(demands)

    def accepts(self, names: Iterable[str], demand: Any) -> bool:
        """Whether this demand can be met on all these instances, beside those of the faults that hold them."""
        return self._combine is not None or all(self.state(name) in (None, demand) for name in names)

    def holders(self, name: str) -> list[str]:
        with self._lock:
            return list(self._demands.get(name, ()))

    def held_boards(self) -> set[str]:
        with self._lock:
            return {name for name, demands in self._demands.items() if demands}

    def boards_held_by(self, fault: str) -> list[str]:
        with self._lock:
            return [name for name, demands in self._demands.items() if fault in demands]
