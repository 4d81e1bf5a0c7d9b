"""Gives `asyncio` the names and parameters of the chip's release, whichever release the interpreter is."""

import asyncio

from . import chip, settings

_QUEUE_NAMES = ("Queue", "QueueEmpty", "QueueFull")


def _refuse_keyword(function, keyword):
    def call(*arguments, **options):
        if keyword in options:
            raise TypeError("unexpected keyword argument '%s'" % keyword)
        return function(*arguments, **options)

    return call


def adapt():
    for name, keyword in settings["positional_only"].items():
        owner = asyncio.StreamReader if name.startswith("Stream.") else asyncio
        name = name.split(".")[-1]
        setattr(owner, name, _refuse_keyword(getattr(owner, name), keyword))
    if not chip["has_task_queue"]:
        for name in _QUEUE_NAMES:
            asyncio._attrs.pop(name, None)  # the names that it loads on their first use
    elif "Queue" not in asyncio._attrs:
        from . import task_queue

        for name in _QUEUE_NAMES:
            setattr(asyncio, name, getattr(task_queue, name))
