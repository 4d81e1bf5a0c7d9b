"""A desk: real boards on the serial ports of this or other machines. Each run starts its own broker and links."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Self

from ...config.rig.file import Rig
from ...config.rig.outlets import read_outlets
from ...config.rig.wired import WiredLabConfig, desk_fault_support, read_jig_commands, read_safety_limits
from ...util.toml_reader import TomlTable


@dataclass(frozen=True)
class DeskSpec(WiredLabConfig):
    fits_campaigns = stretches_campaigns = True

    has_switches: bool = False  # some board has an outlet

    @property
    def is_persistent(self) -> bool:
        return self.has_switches

    @classmethod
    def is_selected_by(cls, document: TomlTable) -> bool:
        return super().is_selected_by(document) and "links" not in document

    @classmethod
    def read_wiring(cls, document: TomlTable, gateways: Sequence[str]) -> Self:
        """A switch without a gateway is connected to this machine."""
        outlets = document.get_named_tables("power").items()
        return cls(
            {name: read_outlets(name, table, ("", *gateways), "") for name, table in outlets},
            read_jig_commands(document),
            read_safety_limits(document),
        )

    @classmethod
    def read(cls, document: TomlTable, rig: Rig) -> Rig:
        rig = super().read(document, rig)
        if "faults" not in document:
            rig = replace(rig, support=desk_fault_support(rig.boards, rig.place.jig, rig.place.outlets))
        return rig.with_place(has_switches=any(board.outlet for board in rig.boards))


PLACE = DeskSpec
