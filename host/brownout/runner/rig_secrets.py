"""Lists the secrets of a rig, so that a run's record never holds them."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from ..config.rig.file import Rig
from ..history.secret_search import list_environment_secrets
from ..labs.bench import BenchSpec


def list_rig_secrets(rig: Rig) -> dict[str, str]:
    """The Wi-Fi password, from the rig file or the environment, and those of a bench's broker, with their places."""
    places = {(rig.wifi or {}).get("password") or "": "wifi", **list_environment_secrets()}
    if isinstance(rig.place, BenchSpec):
        with suppress(OSError, ValueError, TypeError):  # the lab says what is wrong with that file
            passwords = dict(json.loads(Path(rig.place.broker.passwords).read_bytes()))
            places |= {str(password): f"broker {user}" for user, password in passwords.items()}
    return places
