"""`errno` with the chip's numbers. The stand-ins work with Linux's, and translate an error before a program sees it."""

import errno as host_errno

from . import chip, stepped

__name__ = "errno"  # as an AttributeError names it
HOST_EISCONN = 106  # MicroPython has no name for it
EBUSY, ECONNREFUSED = 16, 111  # the interpreter has only one of these, by its release
errorcode = {}
_numbers = {HOST_EISCONN: chip["error_numbers"].get("EISCONN", HOST_EISCONN)}  # Linux's -> the chip's
for _number, _name in list(host_errno.errorcode.items()) + [(EBUSY, "EBUSY"), (ECONNREFUSED, "ECONNREFUSED")]:
    if _name in chip["missing_errors"]:
        globals().pop(_name, None)
    else:
        _numbers[_number] = globals()[_name] = chip["error_numbers"].get(_name, _number)
        errorcode[_numbers[_number]] = _name
_PlainError = OSError


class OSError(_PlainError):
    """An error that the interpreter would print under Linux's name for its number. Programs search that text."""

    def __str__(self):
        number = self.args[0]
        return "[Errno %d] %s" % (number, errorcode[number]) if number in errorcode else str(number)

    def __repr__(self):
        return "OSError: " + str(self)  # a traceback ends with this


def chip_error(host_number):
    """The exception that the chip raises where Linux has this error."""
    number = _numbers.get(host_number, host_number)
    is_printed_alike = number == host_number and (number in errorcode) == (number in host_errno.errorcode)
    error = _PlainError(number) if is_printed_alike else OSError(number)
    if stepped:
        stepped.caught_errors.note(error)
    return error


def call_host(method, *arguments):
    """Calls a method of one of the host's sockets."""
    try:
        return method(*arguments)
    except _PlainError as error:
        host_number = error.args[0]
    raise chip_error(host_number)
