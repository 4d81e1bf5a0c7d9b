"""Which sockets have which local port, by the rules of lwIP, which both chips use."""

import errno

from . import host_files, host_time
from .errors import chip_error

_LINGER_MS = 120000  # TCP's TIME-WAIT
# By the host's descriptor, so that the garbage collector can still close a socket: (kind and port, may reuse, listens).
_holders = {}
_lingering = {}  # kind and port -> until when a closed connection keeps the port


def _is_open(descriptor):
    try:
        return host_files.stat("/proc/self/fd/%d" % descriptor)[0] >> 12 == 0xC  # it is a socket
    except OSError:
        return False


def take(descriptor, address, may_reuse, listens):
    """Raises OSError if the port is in use. address: (whether it is TCP, the port).

    Sockets share a port only if all of them have SO_REUSEADDR, and even then only one may listen.
    """
    for other, (other_address, other_may_reuse, other_listens) in list(_holders.items()):
        can_share = may_reuse and other_may_reuse and not (listens and other_listens)
        if other != descriptor and other_address == address and not can_share and _is_open(other):
            raise chip_error(errno.EADDRINUSE)
    if not may_reuse and _lingering.get(address, 0) > host_time.ticks_ms():
        raise chip_error(errno.EADDRINUSE)
    if address[1]:
        _holders[descriptor] = address, may_reuse, listens


def inherit(descriptor, listener):
    """A connection that a server has accepted has that server's port."""
    if listener in _holders:
        _holders[descriptor] = _holders[listener][:2] + (False,)


def release(descriptor, lingers=False):
    """lingers: it is a connection that this side closes first."""
    holder = _holders.pop(descriptor, None)
    if holder and lingers:
        _lingering[holder[0]] = host_time.ticks_ms() + _LINGER_MS
