"""Comes before each file of probes. A probe is a function whose result, or whose error, is its answer."""

import json

probes = []


def probe(function):
    probes.append(function)


def outcome(function, *arguments, **options):
    """The result of a call, or its error. Programs tell OSErrors apart by their argument, and others by their type."""
    try:
        result = function(*arguments, **options)
    except OSError as error:
        return "OSError %s" % error.args[0]
    except Exception as error:
        return type(error).__name__
    if isinstance(result, bytes):
        return repr(result)
    return result if result is None or isinstance(result, (bool, int, str, list, tuple)) else "an object"


def clean_up():
    """Called after each probe. A file that needs it defines its own."""


def run_probes(prefix):
    for function in probes:
        print("\nanswer", json.dumps([prefix + function.__name__, outcome(function)]))
        clean_up()
    print("\nend of probes")
