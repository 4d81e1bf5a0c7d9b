"""abd: registers that every board may write and read, kept on a majority, in the style of ABD.

A request takes two phases. First its board asks a majority for their entries, and picks the newest. Then it stores an
entry on a majority: for a put a newer one, for a get the one that it found. Entries are ordered by (version, writer).
A put must not be repeated at another board, where it would get a second version.
"""

from . import codec, schema

ASK, FOUND, STORE, STORED = 200, 201, 202, 203
PUT, GET = 200, 201
MESSAGES = (
    (ASK, "abd_ask", "boot:u number:u key:k"),
    (FOUND, "abd_found", "boot:u number:u version:u writer:u value:v"),
    (STORE, "abd_store", "boot:u number:u key:k version:u writer:u value:v"),
    (STORED, "abd_stored", "boot:u number:u"),
)
OPERATIONS = ((PUT, "abd_put", {"means": "put", "again": False}), (GET, "abd_get", {"means": "get"}))
OPTIONS = "period_ms:200:10:60000"
_JOURNAL = 0x31000  # one record for each key, from here on
_RECORD = "kuuv"
_EMPTY = (0, 0, None)  # version, writer, value
_MOST_JOBS = 32
_GIVE_UP_MS = 5000


def is_newer(entry, other):
    return (entry[0], entry[1]) > (other[0], other[1])


class Job:
    """A client's request that this board is working on."""

    def __init__(self, client, request, operation, key, value, deadline):
        self.client = client
        self.request = request
        self.operation = operation
        self.key = key
        self.value = value
        self.deadline = deadline
        self.awaits = FOUND
        self.entry = _EMPTY
        self.answered = []


class Abd:
    kinds = (ASK, FOUND, STORE, STORED)
    operations = (PUT, GET)

    def __init__(self, node, stored):
        self.node = node
        self.period_ms = node.config.options_of("abd", OPTIONS)["period_ms"]
        self.quorum = len(node.config.roster) // 2 + 1
        self.entries = {}
        self.slots = {}
        while stored.get(_JOURNAL + len(self.slots)) is not None:
            key, version, writer, value = codec.unpack(_RECORD, stored.get(_JOURNAL + len(self.slots)))
            self.entries[key] = (version, writer, value)
            self.slots[key] = len(self.slots)
        self.jobs = {}  # by (boot, number)
        self.number = 0
        self.last_put = {}  # for each client
        node.set_timer("resend", self.period_ms, self._resend)

    def on_command(self, client, request, operation, key, value, expected):
        if operation == PUT and request <= self.last_put.get(client, -1):
            return
        if operation == PUT:
            self.last_put[client] = request
        if len(self.jobs) >= _MOST_JOBS:
            self.node.reply(client, request, schema.BUSY, None, 0)
            return
        self.number += 1
        name = (self.node.boot, self.number)
        self.jobs[name] = Job(client, request, operation, key, value, self.node.now_ms + _GIVE_UP_MS)
        self._send(name)
        self._count(self.node.board, FOUND, name, self.entries.get(key, _EMPTY))

    def on_message(self, source, kind, fields):
        name = (fields[0], fields[1])
        if kind == ASK:
            self.node.send(source, FOUND, name + self.entries.get(fields[2], _EMPTY))
        elif kind == STORE:
            self._keep(fields[2], tuple(fields[3:]))
            self.node.send(source, STORED, name)
        else:
            self._count(source, kind, name, tuple(fields[2:]))

    def _count(self, source, kind, name, entry):
        job = self.jobs.get(name)
        if job is None or kind != job.awaits:
            return
        if source in job.answered:
            return
        job.answered.append(source)
        if job.awaits == FOUND and is_newer(entry, job.entry):
            job.entry = entry
        if len(job.answered) < self.quorum:
            return
        if job.awaits == FOUND:
            self._begin_storing(name, job)
        else:
            self._finish(name, job)

    def _begin_storing(self, name, job):
        if job.operation == PUT:
            own = self.entries.get(job.key, _EMPTY)  # another put of this board may have come in between
            version = max(job.entry[0], own[0]) + 1
            job.entry = (version, self.node.board, job.value)
        job.awaits = STORED
        job.answered = []
        self._keep(job.key, job.entry)
        self._send(name)
        self._count(self.node.board, STORED, name, None)

    def _finish(self, name, job):
        del self.jobs[name]
        self.node.reply(job.client, job.request, schema.OK, job.entry[2], 0)

    def _keep(self, key, entry):
        if not is_newer(entry, self.entries.get(key, _EMPTY)):
            return
        if key not in self.slots:
            self.slots[key] = len(self.slots)
        self.entries[key] = entry
        self.node.persist(_JOURNAL + self.slots[key], codec.pack(_RECORD, (key,) + entry))

    def _send(self, name):
        job = self.jobs[name]
        if job.awaits == FOUND:
            self.node.send(schema.ALL, ASK, name + (job.key,))
        else:
            self.node.send(schema.ALL, STORE, name + (job.key,) + job.entry)

    def _resend(self):
        for name in sorted(self.jobs):
            if self.node.now_ms >= self.jobs[name].deadline:
                del self.jobs[name]
            else:
                self._send(name)
        self.node.set_timer("resend", self.period_ms, self._resend)


PROTOCOL = Abd
