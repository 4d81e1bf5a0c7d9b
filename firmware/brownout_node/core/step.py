"""Carries out a node's effects in the only safe order: persist, then send, then emit.

Whatever a replica promises, such as a vote, must be on flash before anybody hears of it. Otherwise a power cut could
make it forget a promise that others rely on. etcd's Raft library has the same rule for its `Ready`. Boards and the
simulator both run this code. It must not interpret, reorder or merge the effects.
"""

from . import schema


# native
def step(node, journal, send, emit, after=None):
    """Carries out the effects that `node` has collected, and returns whether there were any.

    journal.append(records)  stores all records, or stores none and raises JournalError. Then nothing is sent, and
                             replica.py decides whether to try again.
    send(to, data)           sends one message to a board, a client or a group.
    emit(data)               reports one event to the host.
    after(point)             optional. It is called once the records are stored and once the messages are sent, so
                             that a fault can stop the board at exactly that point.

    `send` and `emit` must not raise MemoryError: once the records are stored, the step counts as done.
    """
    ready = node.take_ready()
    if ready is None:
        return False
    records, messages, events = ready
    if records:
        journal.append(records)
        if after is not None:
            after(schema.AFTER_PERSIST)
    for to, data in messages:
        send(to, data)
    if messages and after is not None:
        after(schema.AFTER_SEND)
    for data in events:
        emit(data)
    return True
