"""Tells `new outage` what a running program has: its pins, its variables, the MACs it knows, and a file it lacks."""

import builtins
import errno
import sys

import machine

from . import system_os, watch

MAX_FLAGS, MAX_ENTRIES, MAX_MACS, MAX_DEPTH = 16, 8, 8, 3
MAX_VARIABLES, MAX_VALUE_LENGTH = 12, 16
# Going through a program's variables takes time, so most looks repeat what the last one found.
LOOKS_PER_READING, LOOKS_OF_SEARCHES = 7, (0, 42, 182, 322, 882)
_findings = {}
_look_count = 0
_has_seen_end = False


def describe():
    """Each key is a kind and a name. The host's wizard/surveyor.py reads them."""
    global _look_count, _has_seen_end
    names = __import__("__main__").__dict__
    if _look_count in LOOKS_OF_SEARCHES or watch.has_program_ended != _has_seen_end:
        _has_seen_end = watch.has_program_ended
        _findings["macs known"] = " ".join(_list_macs(names))
    if _look_count % LOOKS_PER_READING == 0:
        _read_values(names, _findings)
    _look_count += 1
    return _findings


def _read_values(names, findings):
    for expression, read in machine.outputs.items():
        findings["output " + expression] = read()
    for number, idle_level in machine.inputs.items():
        if isinstance(number, int):
            findings["input %d" % number] = idle_level
            findings["flag machine.Pin(%d).value()" % number] = machine.read_level(number)
    for expression, value in sorted(_iter_flags(names))[:MAX_FLAGS]:
        findings["flag int(%s)" % expression] = int(value)
    for name in sorted(name for name in names if _is_plain_variable(name, names[name]))[:MAX_VARIABLES]:
        findings["variable " + name] = names[name]


def _is_plain_variable(name, value):
    """Whether it is a number or a word, and is not named like a constant."""
    is_plain = type(value) is int or (type(value) is str and len(value) <= MAX_VALUE_LENGTH)
    return is_plain and name[0].islower()


def _iter_flags(names):
    """Yields the variables that are 0 or 1, also inside short lists and dictionaries."""
    for name, value in names.items():
        if _is_flag(value):
            yield name, value
        elif type(value) in (list, dict) and len(value) <= MAX_ENTRIES:
            for key, entry in value.items() if isinstance(value, dict) else enumerate(value):
                if _is_flag(entry) and type(key) in (int, str, bytes):
                    yield "%s[%r]" % (name, key), entry


def _is_flag(value):
    return type(value) in (bool, int) and value in (0, 1)


def _list_macs(names):
    macs = []
    _collect_macs(names, MAX_DEPTH, macs)
    for _, module in sorted(sys.modules.items()):
        variables = getattr(module, "__dict__", {})
        if not variables.get("__file__", "/rom").startswith("/rom"):
            _collect_macs(variables, MAX_DEPTH, macs)
    return macs[:MAX_MACS]


def _collect_macs(value, depth, macs):
    if type(value) in (dict, list, tuple, set):
        for entry in value if depth else ():
            _collect_macs(entry, depth - 1, macs)
            if isinstance(value, dict):
                _collect_macs(value[entry], depth - 1, macs)
        return
    digits = ""
    if isinstance(value, bytes) and len(value) == 6 and not all(32 <= byte < 127 for byte in value):
        digits = value.hex()
    elif isinstance(value, str) and len(value) in (12, 17):
        digits = value.replace(":", "").lower()
    is_mac = len(digits) == 12 and not digits.strip("0123456789abcdef") and digits.strip("0")
    # An odd first byte means a group. The lab's own MACs differ only in their first and last bytes.
    if is_mac and not int(digits[:2], 16) & 1 and digits[2:8] != "b0b0b0" and digits not in macs:
        macs.append(digits)


def _noting_missing_file(function):
    def call(path, *arguments, **options):
        try:
            return function(path, *arguments, **options)
        except OSError as error:
            if error.errno == errno.ENOENT:
                _findings["missing file"] = path
            raise

    return call


# A web server usually catches this error, and answers 404.
builtins.open, system_os.stat = _noting_missing_file(open), _noting_missing_file(system_os.stat)
