"""The short names of the plugin's fixtures. They must never hide a fixture of a project, or of another plugin."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from types import ModuleType
from typing import TYPE_CHECKING

import pytest
from _pytest import fixtures

if TYPE_CHECKING:
    from ... import Lab, Rig, RunResult

NAMES = ("lab", "campaign", "rig", "boards", "lab_seed")


def collect_unclaimed_fixtures(config: pytest.Config) -> ModuleType:
    """Returns a plugin with those whose names no other plugin has.

    A conftest goes before all plugins anyway, and may extend our fixture. Among plugins, the last loaded would win.
    """
    plugins = (plugin for name, plugin in config.pluginmanager.list_name_plugin() if not name.endswith("conftest.py"))
    claimed_names = {name for plugin in plugins for name in _iter_fixture_names(plugin)}
    holder = ModuleType(__name__)
    vars(holder).update({name: globals()[name] for name in NAMES if name not in claimed_names})
    return holder


def _iter_fixture_names(plugin: object) -> Iterator[str]:
    """pytest has no public way to tell a fixture. If a release lacks this one, its sessions must still start."""
    find_marker = getattr(fixtures, "getfixturemarker", lambda _value: None)
    for owner in (plugin, *type(plugin).__mro__):
        for name, value in list(getattr(owner, "__dict__", {}).items()):
            if isinstance(marker := find_marker(value), fixtures.FixtureFunctionMarker):
                yield marker.name or name


@pytest.fixture(scope="session")
def rig(brownout_rig: Rig) -> Rig:
    """Short for brownout_rig."""
    return brownout_rig


@pytest.fixture(scope="session")
def boards(brownout_boards: list[str]) -> list[str]:
    """Short for brownout_boards."""
    return brownout_boards


@pytest.fixture
def lab_seed(brownout_seed: int) -> int:
    """Short for brownout_seed."""
    return brownout_seed


@pytest.fixture
def lab(brownout_lab: Lab) -> Lab:
    """Short for brownout_lab."""
    return brownout_lab


@pytest.fixture
def campaign(brownout_campaign: Callable[..., RunResult]) -> Callable[..., RunResult]:
    """Short for brownout_campaign."""
    return brownout_campaign
