"""Undoes everything that faults may have left on a rig: links, broker, cables, power, conditions.

Each thing by itself and each gateway by itself, so that one that does not answer holds up nothing else; on a bench
again for a while, since a gateway that restarts is back soon. Switches and boards say what has power, not what a run
noted. Must not judge, and must not say "healed" of what it has not seen alive.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import partial

from ..contracts import Power, Switches
from ..errors import RigError, Unhealed

WITHIN_S = 20.0  # where gateways are remote; another answers or does not
AGAIN_S = 0.5


class Dark(RigError):
    """These boards have no power, and could not be given any."""

    def __init__(self, boards: Sequence[str], why: str) -> None:
        super().__init__(why, definite=False)
        self.boards = tuple(boards)


def light(power: Power, boards: Sequence[str], settle: Callable[[Sequence[str]], None]) -> list[str]:
    """Give power to those of these boards that have none; which they were. Dark names those that stay without."""
    dark = _dark(power, boards)
    if not dark:
        return []
    said = ""
    try:
        power.on(list(dark))
    except RigError as error:  # what the switches say next decides
        said = f"; {error}"
    settle(list(dark))
    if still := _dark(power, list(dark)):
        told = ", ".join(f"{board} has no power: {why}" for board, why in still.items())
        raise Dark(list(still), f"{told}{said}")
    return list(dark)


def _dark(power: Power, boards: Sequence[str]) -> dict[str, str]:
    """The boards that are not seen alive -> why. A switch that cannot say how it stands is not believed to be on."""
    found = {}
    for board, state in power.state(boards).items():
        word = state.evidence.get("switch", "on" if state.on else "off")
        if word != "on":
            found[board] = f"its switch says {word}"
        elif not state.on:
            found[board] = (
                "its switch says on, and its serial port does not come; is it plugged in? If the port has a new name, "
                "brownout rig discover shows the names that stay"
            )
    return found


class Healing:
    """groups: the boards, by the gateways that they hang at. settle: waits until what has power can be reached.

    remote: the gateways are machines of their own, which may be away for a while, and know more than this process may.
    """

    def __init__(
        self, switches: Switches, groups: Sequence[Sequence[str]], settle: Callable[[Sequence[str]], None], remote: bool
    ) -> None:
        self._switches = switches
        self._settle = settle
        self._remote = remote
        self.done: list[str] = []
        self._cut = False
        self._steps: dict[str, Callable[[], None]] = {"links": self._links, "broker": self._broker}
        for boards in groups:
            self._steps[f"power of {', '.join(boards)}"] = partial(self._boards, boards)
        if switches.conditions is not None:
            self._steps["conditions"] = partial(self._undo, switches.conditions.heal)
        if switches.supply is not None:  # before boards are asked whether they have power
            self._steps = {"voltage": partial(self._undo, switches.supply.restore), **self._steps}

    def run(self, within_s: float | None, again: str) -> list[str]:
        """Sentences about what was undone. Unhealed names what is left when the time is out.

        within_s: how long what fails is tried again, if not as long as is usual. again: the command that does the same.
        """
        usual_s = WITHIN_S if self._remote else 0.0
        until_s = time.monotonic() + (usual_s if within_s is None else within_s)
        while left := self._attempt():
            if time.monotonic() > until_s:
                raise Unhealed(left, again)
            time.sleep(AGAIN_S)
        return self.done

    def _attempt(self) -> dict[str, RigError]:
        """Do what is left to do; what failed, and why."""
        left: dict[str, RigError] = {}
        for what, step in list(self._steps.items()):
            try:
                step()
                del self._steps[what]
            except Dark as error:
                left[f"power of {', '.join(error.boards)}"] = error
            except RigError as error:
                left[what] = error
        return left

    def _links(self) -> None:
        link = self._switches.link
        try:
            self._cut = self._cut or bool(link.counts())
        except RigError:  # not what it should be: it is cleared all the same, and that says whether it worked
            self._cut = True
        if self._cut or self._remote:
            link.clear()
        if self._cut:
            self.done.append("links cleared")

    def _broker(self) -> None:
        broker = self._switches.broker
        state = broker.state()
        broker.start()
        if not state.get("running", True) or state.get("stalled"):
            self.done.append("broker started")

    def _boards(self, boards: Sequence[str]) -> None:
        cable, power = self._switches.cable, self._switches.power
        unplugged = [board for board, plugged in cable.state(boards).items() if not plugged]
        if unplugged:
            cable.plug(unplugged)
            self.done.append(f"cables plugged in: {', '.join(unplugged)}")
        self._settle(boards)
        if lit := light(power, boards, self._settle):
            self.done.append(f"power switched on: {', '.join(lit)}")

    def _undo(self, undo: Callable[[], list[str]]) -> None:
        self.done += undo()
