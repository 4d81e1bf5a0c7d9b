"""Keeps the user's key, with which the tables of stand-ins are encrypted.

Without it, the secrets of all earlier runs are lost. So it is made only if there is none, and is never replaced.
"""

from __future__ import annotations

import logging
import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from ..util.atomic_write import write_bytes
from ..util.disk_cache import cache_folder, state_folder

if TYPE_CHECKING:
    from cryptography.fernet import Fernet

KEY_FILE = "stand-ins.key"
# A key that could not be stored is passed in the environment to the processes that carry out a run's trials.
TEMPORARY_KEY_VARIABLE = "BROWNOUT_TEMPORARY_KEY"


def encrypt(data: bytes) -> bytes:
    from cryptography.fernet import Fernet  # late, since most commands need none

    key = _read_key(path := state_folder() / KEY_FILE)
    if key is None:
        try:
            key = _store_first_key()
        except (OSError, ValueError) as error:
            key = Fernet(_make_temporary_key(f"{path} cannot be used: {_describe(error, path)}"))
    return key.encrypt(data)


def decrypt(data: bytes) -> bytes | None:
    """Returns None if the data was encrypted with a key that this user does not have."""
    from cryptography.fernet import Fernet, InvalidToken

    path, problem = state_folder() / KEY_FILE, ""
    keys = [_read_key(path), _read_key(cache_folder(KEY_FILE))]
    if keys[0] is None and (os.path.lexists(path) or os.path.lexists(cache_folder(KEY_FILE))):
        try:
            keys.append(_store_first_key())
        except (OSError, ValueError) as error:
            problem = _describe(error, path)
    if TEMPORARY_KEY_VARIABLE in os.environ:
        keys.append(Fernet(os.environ[TEMPORARY_KEY_VARIABLE]))

    for key in filter(None, keys):
        with suppress(InvalidToken):
            return key.decrypt(data)
    if problem:
        _warn_once(f"{path} cannot be used: {problem}. Until it can, runs are read with stand-ins for their secrets")
    return None


def _read_key(path: Path) -> Fernet | None:
    from cryptography.fernet import Fernet

    with suppress(OSError, ValueError):
        return Fernet(path.read_bytes())
    return None


def _store_first_key() -> Fernet:
    """Stores the key that earlier releases kept in the cache, or else a new one, unless the user has one by now."""
    import portalocker
    from cryptography.fernet import Fernet

    path = state_folder() / KEY_FILE
    if not os.path.lexists(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        # Of several first runs, one writes the key. The others wait here, and then read it.
        with path.with_suffix(".lock").open("ab") as lock_file:
            try:
                portalocker.lock(lock_file, portalocker.LOCK_EX)
            except portalocker.LockException as error:
                raise OSError(0, "its folder does not allow locks") from error
            if not os.path.lexists(path):
                write_bytes(path, _read_cached_key() or Fernet.generate_key(), private=True)
    return Fernet(path.read_bytes())


def _read_cached_key() -> bytes | None:
    """Raises OSError if there is one that cannot be read now, since a new key would keep it from being taken over."""
    path = cache_folder(KEY_FILE)
    if not os.path.lexists(path):
        return None
    key = path.read_bytes()
    return key if _read_key(path) else None


def _make_temporary_key(problem: str) -> str:
    from cryptography.fernet import Fernet

    if TEMPORARY_KEY_VARIABLE not in os.environ:
        _warn_once(
            f"{problem}. This run's secrets are masked, but later commands cannot put them back. Repair that, or set"
            " XDG_STATE_HOME to a folder of your own"
        )
    return os.environ.setdefault(TEMPORARY_KEY_VARIABLE, Fernet.generate_key().decode())


def _describe(error: OSError | ValueError, path: Path) -> str:
    if isinstance(error, ValueError):
        return "it holds no key, so restore or remove it"
    other_file = f"{error.filename}: " if error.filename not in (None, str(path)) else ""
    return f"{other_file}{error.strerror}"


@cache
def _warn_once(problem: str) -> None:
    """Python prints it on standard error, unless the program has set up a log."""
    logging.getLogger(__name__).warning("warning: the key for secrets at %s", problem)
