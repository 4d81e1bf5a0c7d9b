"""`cluster.json`: the cluster that a rig's boards are flashed for outside a run, and who has had a genesis record.

It lies in the folder of a persistent lab, or beside the rig file. Restoring a whole cluster gives it a new number and a
saved state to start from. A board that is flashed again later must get the same settings. This module must not choose
the number, or decide who gets a genesis record; founding.py does.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any

from ..config.rig.lock import path_beside
from ..errors import RigError
from ..protocols.registry import DEFAULT_PROTOCOLS
from ..util.atomic_write import write_text

FILE_NAME = "cluster.json"
CAMPAIGN_FILE_NAME = "campaign-cluster"  # the number for which the last campaign flashed the boards


class Genesis(StrEnum):
    DUE = "due"  # no board has ever run with this number in this cluster
    BEGUN = "begun"  # a board has got the record, and perhaps its configuration too
    PAST = "past"  # a board may have voted with this number


@dataclass(frozen=True)
class Seat:
    """A board number of the cluster. name: the rig's board that has it."""

    name: str
    genesis: Genesis


@dataclass(frozen=True)
class Incarnation:
    """cluster: its number. options: its protocols' options, which are the same on every board.

    seats: by board number. Empty if the host has no record of this cluster's founding.
    departed: the boards that have been flashed for a run, or given back, and so belong to no such cluster any more.
    is_over: runs have taken so many voters that the others are no majority.
    """

    cluster: int = 1
    protocols: tuple[str, ...] = DEFAULT_PROTOCOLS
    options: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    seats: Mapping[int, Seat] = field(default_factory=dict)
    departed: tuple[str, ...] = ()
    is_over: bool = False

    @property
    def board_settings(self) -> dict[str, Any]:
        """The keys that every board's config.json has."""
        settings: dict[str, Any] = {}
        if self.protocols != DEFAULT_PROTOCOLS:
            settings["protocols"] = list(self.protocols)
        if self.options:
            settings["options"] = {name: dict(protocol_options) for name, protocol_options in self.options.items()}
        return settings


def path_beside_rig(rig_file: str) -> Path:
    return path_beside(rig_file, f".{FILE_NAME}")


def read_cluster_file(path: Path) -> Incarnation:
    """Returns the first incarnation, without a record of its founding, if there is no such file."""
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
        seats = document.get("seats", {})
        return Incarnation(
            int(document["cluster"]),
            tuple(document["protocols"]),
            dict(document["options"]),
            {int(number): Seat(seat["name"], Genesis(seat["genesis"])) for number, seat in seats.items()},
            tuple(document.get("departed", ())),
            bool(document.get("is_over")),
        )
    except FileNotFoundError:
        return Incarnation()
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise RigError(
            f"{path} cannot be read: {error!r}; remove it, and `brownout flash` asks the boards for their cluster"
        ) from error


def write_cluster_file(path: Path, incarnation: Incarnation) -> None:
    write_text(path, json.dumps(asdict(incarnation), indent=2, sort_keys=True) + "\n")


def read_incarnation(directory: Path) -> Incarnation:
    """Returns the incarnation of the persistent lab in `directory`."""
    return read_cluster_file(directory / FILE_NAME)


def write_incarnation(directory: Path, incarnation: Incarnation) -> None:
    write_cluster_file(directory / FILE_NAME, incarnation)


def write_campaign_cluster(directory: Path, cluster: int) -> None:
    write_text(directory / CAMPAIGN_FILE_NAME, f"{cluster}\n")


def read_campaign_cluster(directory: Path) -> int | None:
    try:
        return int((directory / CAMPAIGN_FILE_NAME).read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return None


def remove_incarnation(directory: Path) -> None:
    """Removes the file. Call this when the boards' flash is erased."""
    (directory / FILE_NAME).unlink(missing_ok=True)
