"""`select`, with the function of that name, which the unix port leaves out."""

from select import POLLERR, POLLHUP, POLLIN, POLLOUT, poll


def select(readers, writers, others, timeout_s=None):
    groups, poller = ((readers, POLLIN), (writers, POLLOUT), (others, POLLERR | POLLHUP)), poll()
    for stream in (stream for streams, _ in groups for stream in streams):
        poller.register(stream, sum(mask for streams, mask in groups if stream in streams))
    ready = poller.poll(-1 if timeout_s is None else int(1000 * timeout_s))
    return tuple([entry[0] for entry in ready if entry[0] in streams and entry[1] & mask] for streams, mask in groups)
