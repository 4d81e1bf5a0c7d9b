"""A persistent virtual lab. One user at a time locks it, and leaves it running afterwards."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from ..flashed import Flashed
from ..in_use import held, holder
from ..kinds import Look
from ..lab import Lab, LabSetup
from ..virtual.kind import Virtual
from ..virtual.lab import VirtualLab


class Kept(Flashed):
    @contextmanager
    def lab(self, who: str, setup: LabSetup | None = None, *, reads: bool = False) -> Iterator[Lab]:
        lab = VirtualLab.attach(self.place.directory)
        if reads:
            yield lab
            return
        with held(self.place.directory, who, by_hand=setup is None):
            yield lab

    def alone(self, who: str) -> AbstractContextManager[None]:
        return held(self.place.directory, who, by_hand=True)

    def holder(self) -> str:
        return holder(self.place.directory)

    def looks(self) -> Iterator[Look]:
        from .. import doctor

        yield from Virtual(self.rig).looks()
        yield "lab", partial(doctor.lab, self.place.directory)
        yield from super().looks()


KIND = Kept
