"""Keeps the names of earlier releases working for programs that use them. Nothing else in Brownout may use this.

`brownout` installs CompatFinder as an import hook, which Python then consults for each of Brownout's modules:
  - a module that was moved or removed (`brownout.bed`) becomes an alias of its successor (`brownout.labs.testbed`);
  - a module that still exists but has lost some names (`brownout.contracts`) is loaded, and provides those as well.
Using an old name raises a DeprecationWarning with the new one. modules.py, names.py and renamed.py map old names to new
ones; left.py and measured.py hold the code that only such programs still need.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

from .aliases import add_member_aliases, read_renames
from .modules import MODULES, PACKAGES
from .names import NAMES, REMOVED_CONSTANTS, REMOVED_METHODS, REMOVED_PARAMETERS, RENAMED_PARAMETERS, RESTORED_CLASSES
from .renamed import RENAMED

ROOT = __name__.rpartition(".")[0]  # every path below is relative to this package
WITH_FORMER_NAMES = {*MODULES, *RENAMED, *(row.rpartition(".")[0] for row in (*NAMES, *RESTORED_CLASSES))}
FORMER_PREFIXES = tuple(f"{package}." for package in PACKAGES)


class CompatFinder:
    """Finds modules of earlier releases."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        root, _, module_path = name.partition(".")
        if root != ROOT or not (module_path in WITH_FORMER_NAMES or f"{module_path}.".startswith(FORMER_PREFIXES)):
            return None
        spec = PathFinder.find_spec(name, path)
        if spec is not None and spec.origin is not None:  # a folder that git left behind has no origin
            spec.loader = _ExtendingLoader(name, spec.origin)
            return spec
        if not (successors := find_successors(module_path)):
            return None
        loader: Any = _AliasLoader()
        return ModuleSpec(name, loader, origin=f"{ROOT}.{successors[0]}", is_package=True)


def find_successors(module_path: str) -> list[str]:
    """The modules that replace a former one: two if it was a module in one release, and a package in another."""
    targets = [table[module_path] for table in (PACKAGES, MODULES) if module_path in table]
    package = module_path
    while not targets and (package := package.rpartition(".")[0]):
        if package in PACKAGES:
            targets.append(PACKAGES[package] + module_path.removeprefix(package))
    return [end for target in targets for end in ([target] if _module_exists(target) else find_successors(target))]


def _module_exists(module_path: str) -> bool:
    """Whether today's release has this module."""
    package, _, _ = module_path.rpartition(".")
    if package and not _module_exists(package):
        return False
    folders = vars(import_module(f"{ROOT}.{package}".rstrip("."))).get("__path__", [])
    spec = PathFinder.find_spec(f"{ROOT}.{module_path}", folders)
    return spec is not None and spec.origin is not None


class _ExtendingLoader(SourceFileLoader):
    """Loads a module that still exists, and adds its former names. Its current names take precedence."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        module_path = module.__name__.removeprefix(f"{ROOT}.")
        module.__dict__["__getattr__"] = lambda name: _resolve_former_name(module, name)
        add_member_aliases(module, read_renames(module_path))
        for row, restorer in RESTORED_CLASSES.items():
            owner, _, class_name = row.rpartition(".")
            if owner == module_path:
                import_module(f"{__name__}.{restorer}").restore_former_fields(getattr(module, class_name))


class _AliasModule(ModuleType):
    """An alias of a moved module. Setting an attribute also sets it in the successor, if it exists there."""

    def __call__(self, *arguments: Any, **keywords: Any) -> Any:
        """`brownout.run` was a package as well as a function, so its alias must be callable."""
        return getattr(self, self.__name__.rpartition(".")[2])(*arguments, **keywords)

    def __dir__(self) -> list[str]:
        return sorted({*vars(self), *self.__all__})

    def __setattr__(self, name: str, value: Any) -> None:
        module_path = self.__name__.removeprefix(f"{ROOT}.")
        is_set_by_import = name.startswith("__") or isinstance(value, _AliasModule)
        if not is_set_by_import and (location := _locate_name(module_path, name)):
            setattr(import_module(f"{ROOT}.{location[0]}"), location[1], value)
        super().__setattr__(name, value)


class _AliasLoader:
    """Loads a moved module as an alias of its successor."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return _AliasModule(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        module_path = module.__name__.removeprefix(f"{ROOT}.")
        successors = find_successors(module_path)
        warnings.warn(f"{module.__name__} is now {ROOT}.{successors[0]}", DeprecationWarning, stacklevel=2)
        names = [row.rpartition(".")[2] for row in NAMES if row.rpartition(".")[0] == module_path]
        for successor in successors:
            names += [*vars(import_module(f"{ROOT}.{successor}")), *read_renames(successor).names]
        module.__dict__["__all__"] = [name for name in names if not name.startswith("_") and "." not in name]
        module.__dict__["__getattr__"] = lambda name: _resolve_former_name(module, name)


def _locate_name(module_path: str, name: str) -> tuple[str, str] | None:
    """Returns the current module and name of what a former module offered."""
    if row := NAMES.get(f"{module_path}.{name}"):
        owner, _, current_name = row.rpartition(".")
        return owner, current_name
    for owner in (*filter(_module_exists, [module_path]), *find_successors(module_path)):
        current_name = read_renames(owner).names.get(name, name)
        if current_name in vars(import_module(f"{ROOT}.{owner}")):
            return owner, current_name
    return None


def _resolve_former_name(module: ModuleType, name: str) -> Any:
    """The `__getattr__` of a module that was moved, or that has lost names."""
    module_path = module.__name__.removeprefix(f"{ROOT}.")
    row = f"{module_path}.{name}"
    if name in REMOVED_CONSTANTS.get(module_path, {}):
        return REMOVED_CONSTANTS[module_path][name]
    # Python asks for `__path__` at each `from ... import`, so special names must not cost a look at the disk.
    # It imports a submodule only after it failed to get it as an attribute.
    is_left_to_python = name.startswith("__") or (row not in NAMES and (row in MODULES or _module_exists(row)))
    location = None if is_left_to_python else _locate_name(module_path, name)
    if location is None:
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
    owner, current_name = location
    if current_name != name or not isinstance(module, _AliasModule) or [owner] != find_successors(module_path)[:1]:
        is_public = sys.modules[ROOT].MODULE_BY_NAME.get(current_name) == owner
        advice = current_name if is_public else f"{owner}.{current_name}"
        warnings.warn(f"{ROOT}.{row} is now {ROOT}.{advice}", DeprecationWarning, stacklevel=3)
    value = getattr(import_module(f"{ROOT}.{owner}"), current_name)
    value = _restore_interface(value, row, read_renames(owner).parameters.get(current_name))
    module.__dict__[name] = value
    return value


def _restore_interface(value: Any, row: str, renamed_parameters: dict[str, str] | None) -> Any:
    """Gives a function or class the parameters and methods that it had under its former name `row`."""
    calls = import_module(f"{__name__}.calls")
    if renamed_parameters and isinstance(value, type):
        calls.patch_constructor(value, tuple(renamed_parameters.items()))
    elif renamed_parameters:
        value = calls.accept_former_keywords(value, renamed_parameters)
    if row in REMOVED_PARAMETERS:
        value = calls.accept_removed_parameter(value, *REMOVED_PARAMETERS[row])
    if row in RENAMED_PARAMETERS:
        value = calls.accept_former_keywords(value, RENAMED_PARAMETERS[row])
    for method in REMOVED_METHODS.get(row, "").split():
        setattr(value, method, getattr(import_module(f"{__name__}.left"), method))
    return value
