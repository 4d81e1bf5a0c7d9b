"""Collects the passwords that are known before a run begins, so that its record never holds them."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from ..config.rig.file import Rig
from ..history.password_search import list_environment_passwords
from ..labs.bench import BenchSpec
from .planning import PlannedRun


def list_known_passwords(planned: PlannedRun) -> set[str]:
    """Those of the rig, and of the user's project."""
    return list_rig_passwords(planned.rig) | planned.subject.list_passwords()


def list_rig_passwords(rig: Rig) -> set[str]:
    """The Wi-Fi password, from the rig file or the environment, and the passwords of a bench's broker."""
    passwords = {(rig.wifi or {}).get("password") or "", *list_environment_passwords()}
    if isinstance(rig.place, BenchSpec):
        with suppress(OSError, ValueError, TypeError):  # the lab says what is wrong with that file
            passwords.update(map(str, dict(json.loads(Path(rig.place.broker.passwords).read_bytes())).values()))
    return passwords - {""}
