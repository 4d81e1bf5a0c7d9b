"""Lets functions and classes be called with the parameters that they had in the preview release."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from typing import Any


def called_as_then(found: Any, name: str, place: int) -> Any:
    """Wraps a function or class so that it accepts, and ignores, the removed parameter `name` at position `place`."""
    if inspect.isclass(found):
        return type(found.__name__, (found,), {"__init__": called_as_then(found.__init__, name, place)})
    signature = inspect.signature(found)
    parameters = list(signature.parameters.values())
    is_last = all(parameter.default is not parameter.empty for parameter in parameters[place:])
    default = None if is_last else inspect.Parameter.empty
    parameters.insert(place, inspect.Parameter(name, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=default))
    call: Callable[..., Any] = found

    @functools.wraps(call)
    def then(*arguments: Any, **options: Any) -> Any:
        options.pop(name, None)
        return call(*arguments[:place], *arguments[place + 1 :], **options)

    then.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return then


def named_as_then(found: Any, names: Mapping[str, str]) -> Any:
    """Wraps a function or class so that it accepts its parameters' former names. names: old name -> new name."""
    if inspect.isclass(found):
        return type(found.__name__, (found,), {"__init__": named_as_then(found.__init__, names)})
    call: Callable[..., Any] = found
    then = {now: name for name, now in names.items()}

    @functools.wraps(call)
    def named(*arguments: Any, **options: Any) -> Any:
        return call(*arguments, **{names.get(name, name): value for name, value in options.items()})

    signature = inspect.signature(call)
    parameters = [one.replace(name=then.get(one.name, one.name)) for one in signature.parameters.values()]
    named.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return named
