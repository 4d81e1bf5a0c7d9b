"""The schema of all messages, events and journal records. It is append-only.

Everything that is sent over a network or cable, or must survive a power cut, is defined here once. Ids are never
reused: a retired row keeps its id and is marked as retired. The reference page in docs/ is generated from these rows.
This file must not import anything but constants from its sibling modules, and contains no logic.

A row is (id, name, fields); fields are `name:type` separated by spaces. Types:
  u  unsigned integer below 2**63        i  signed integer, magnitude below 2**63
  o  boolean                             k  text, 1 to 32 bytes of UTF-8 (a key or a short name)
  t  text, at most 64 bytes              v  text of at most 64 bytes, or null (a value)
  d  8 bytes, or null (a digest or id)   b  bytes, at most 400
  f  number, rounded to a float of 32 bits
  [...]n  a list of at most n tuples of the types inside
"""

VERSION = 1  # first element of every protocol message
MAX_MESSAGE = 512  # bytes, header included; a transport may guarantee less (250)

# Addresses other than a single board.
ALL = 0  # every board of the bed; board ids start at 1
VOTERS = -1  # the boards with weight above zero
HOST = -2  # the controller: clients and telemetry

# A protocol message is the CBOR array [VERSION, cluster, source, boot, sequence, kind, *fields].
HEADER = "version:u cluster:u source:u boot:u sequence:u kind:u"

PING = 16
PING_REQUEST = 17
ACK = 18
RUMOUR = 32
SYNC = 33
REPAIR = 34
NEWS = 35
REQUEST = 48
PROPOSAL = 49
PREVOTE = 50
PRECOMMIT = 51
FETCH = 52
ENTRIES = 53
STATE_FETCH = 54
STATE_PAGE = 55
ASK_PROPOSAL = 56
READ_QUESTION = 57
READ_ANSWER = 58
COMMAND = 64
REPLY = 65
TRAP = 80
DESCRIBE = 81
TELEMETRY_ACK = 82

MESSAGES = (
    # membership (SWIM). An update is (board, state, incarnation).
    (PING, "ping", "probe:u updates:[uuu]8"),
    (PING_REQUEST, "ping_request", "probe:u target:u updates:[uuu]8"),
    (ACK, "ack", "probe:u target:u updates:[uuu]8"),
    # gossip. An item is (key, value or null for a tombstone, stamp, writer, number): stamp is the writer's hybrid
    # logical clock, number counts the writer's own updates from 1. A version vector entry is (writer, number). A writer
    # that lost its journal counts from boot * 2**24 + 1. digest is null in a reply; stamp is the sender's clock.
    (RUMOUR, "rumour", "items:[kvuuu]4"),
    (SYNC, "sync", "exchange:u page:u pages:u reply:o versions:[uu]40 digest:d"),
    (REPAIR, "repair", "exchange:u last:o items:[kvuuu]4 versions:[uu]12 stamp:u"),
    (NEWS, "news", "updates:[ku]4"),  # (key, stamp) of a rumour's new updates; only with gossip_feedback
    # vote. value is an encoded BATCH, and value_id the first 8 bytes of its SHA-256. A null value_id is a nil vote.
    (REQUEST, "request", "client:u request:u operation:u key:k value:v expected:v"),
    (PROPOSAL, "proposal", "height:u round:u valid_round:i value:b"),
    (PREVOTE, "prevote", "height:u round:u value_id:d"),
    (PRECOMMIT, "precommit", "height:u round:u value_id:d"),
    (FETCH, "fetch", "height:u"),  # "my next undecided height"
    (ENTRIES, "entries", "first:u next:u values:[b]8"),  # decided values from `first`; sender's next undecided height
    (STATE_FETCH, "state_fetch", "height:u page:u"),
    (STATE_PAGE, "state_page", "height:u page:u pages:u data:b"),
    (ASK_PROPOSAL, "ask_proposal", "height:u round:u"),  # the sender waits in this round; whoever has it answers
    (READ_QUESTION, "read_question", "client:u request:u"),
    (READ_ANSWER, "read_answer", "client:u request:u next:u active:o"),
    # clients and the controller; source is the client's id, at least FIRST_CLIENT.
    (COMMAND, "command", "request:u operation:u key:k value:v expected:v"),
    (REPLY, "reply", "client:u request:u status:u value:v height:u"),
    (TRAP, "trap", "point:u count:u action:u"),
    (DESCRIBE, "describe", "request:u"),
    (TELEMETRY_ACK, "telemetry_ack", "boot:u sequence:u"),  # acknowledges all events up to this one; 0: resend all
)

FIRST_CLIENT = 1000
FIRST_OWN = 0x20000000  # + board, up to LAST_OWN: the client id of a board's own commands, which get no reply
LAST_OWN = 0x200003E7

# One decided value: the commands of a batch, in order. A batch that fits a proposal is at most 384 bytes.
BATCH = "[uuukvv]8"  # (client, request, operation, key, value, expected)
MAX_BATCH_BYTES = 384

# Operations. Those on the log are linearizable; those on the gossip store are eventually consistent.
PUT = 1
GET = 2
CAS = 3
ADMIT = 4  # key: decimal board id, value: decimal boot; made by boards, never by clients
WRITE = 16
DELETE = 17
READ = 18
OPERATIONS = (
    (PUT, "put"),
    (GET, "get"),
    (CAS, "cas"),
    (ADMIT, "admit"),
    (WRITE, "write"),
    (DELETE, "delete"),
    (READ, "read"),
)

# Reply status. `busy`, `full`, `expired` and `refused` mean that the operation definitely did not happen.
OK = 0
MISMATCH = 1  # cas: the key did not hold `expected`
BUSY = 2  # the board's bounded queue of pending requests is full
FULL = 3  # the store has reached its maximum number of keys
EXPIRED = 4  # the client's session was evicted; take a new client id
REFUSED = 5  # the board cannot serve this operation (unknown, or it is still catching up)
STALE = 6  # the read was answered from the board's local state, which may be behind
STATUSES = (
    (OK, "ok"),
    (MISMATCH, "mismatch"),
    (BUSY, "busy"),
    (FULL, "full"),
    (EXPIRED, "expired"),
    (REFUSED, "refused"),
    (STALE, "stale"),
)

# Membership states, in the order in which they override each other at the same incarnation.
ALIVE = 0
SUSPECT = 1
DEAD = 2

# Trap points and actions.
AFTER_PERSIST = 1
AFTER_SEND = 2
HALT = 1
POWER_OFF = 2

# The journal's condition at boot.
JOURNAL_VALID = 0
JOURNAL_MISSING = 1
JOURNAL_INVALID = 2

# An event is the CBOR array [boot, sequence, now_ms, stamp, kind, *fields]; sequence counts from 1 in each boot.
EVENT_HEADER = "boot:u sequence:u now_ms:u stamp:u kind:u"

BOOT = 1
FILE = 2
CONNECTED = 3
REJECTED = 4
METRICS = 5
TRAPPED = 6
SAFE_MODE = 7
LOST_EVENTS = 8
DESCRIBED = 9
DIGEST = 10
FLIGHT = 11
NEWER = 12
DEGRADED = 13
LEFT_OUT = 14
WAITED = 15
MEMBER = 16
WRITTEN = 32
MERGED = 33
FORGOTTEN = 34
PROPOSED = 48
PREVOTED = 49
PRECOMMITTED = 50
DECIDED = 51
APPLIED = 52
ROUND = 53
ADMITTED = 54
CAUGHT_UP = 55
SUBMITTED = 56
UPDATE_HELD = 95

EVENTS = (
    # First event of a boot: the durable state that the board starts from. journal: JOURNAL_*. may_vote: this board may
    # send votes. next_height: first undecided height. The locked and voted fields belong to next_height; -1: none.
    (
        BOOT,
        "boot",
        "implementation:t version:t firmware:d reset_cause:t journal:u may_vote:o next_height:u round:u locked_round:i"
        " locked:d prevote_round:i prevoted:d precommit_round:i precommitted:d incarnation:u gossip_number:u",
    ),
    (FILE, "file", "name:t hash:d"),  # one firmware file and its first 8 bytes of SHA-256
    (CONNECTED, "connected", "transport:k"),
    (REJECTED, "rejected", "source:i reason:t"),  # a message that was malformed, foreign or forged
    # system_least, system_free: on an ESP32, the bytes that the system has free for Wi-Fi, at least since boot and now;
    # 0 on other boards. dropped: QoS-0 messages over MQTT that the board could not send, or had no room to receive
    (
        METRICS,
        "metrics",
        "heap_used:u heap_free:u ticks:u late_1ms:u late_5ms:u late_20ms:u late_100ms:u late_more:u late_worst_ms:u"
        " received:u sent:u persists:u programs:u erases:u system_least:u system_free:u dropped:u"
        " journal_bytes:u",  # the last field that fits: the codec writes arrays of up to 23 items
    ),
    (TRAPPED, "trapped", "point:u count:u action:u"),
    (SAFE_MODE, "safe_mode", "reason:t"),
    (LOST_EVENTS, "lost_events", "first:u last:u"),  # dropped from the full ring before they were delivered
    (DESCRIBED, "described", "request:u files:u"),  # the answer to DESCRIBE is complete
    (DIGEST, "digest", "protocol:k height:u digest:d count:u"),  # state of one protocol, at a height where it has one
    (FLIGHT, "flight", "at:u data:b"),  # a piece of this boot's recording (recorder.py); at: its offset
    # count: messages so far that had fields of a later release; emitted at the 1st, 2nd, 4th, 8th, ..
    (NEWER, "newer", "source:i kind:u count:u"),
    # the flash or the heap has failed, or sockets are out of memory: the board sits out until it can restart
    (DEGRADED, "degraded", "reason:t"),
    # events that were kept out of the ring because it was filling up and no verdict depends on them; three bytes each:
    # the low two bytes of its number, and its kind
    (LEFT_OUT, "left_out", "events:b"),
    (WAITED, "waited", "ms:u"),  # time spent waiting for a steady supply, while flash reads or writes failed
    (MEMBER, "member", "board:u state:u incarnation:u"),
    (WRITTEN, "written", "key:k value:v stamp:u number:u"),  # a local multi-writer write or delete, durable
    (MERGED, "merged", "key:k value:v stamp:u writer:u number:u repair:o"),  # another board's update was applied here
    # dropped without trace: a tombstone that every board has seen, or an item that a peer has deleted and forgotten
    (FORGOTTEN, "forgotten", "key:k stamp:u writer:u"),
    (PROPOSED, "proposed", "height:u round:u value_id:d valid_round:i"),
    (PREVOTED, "prevoted", "height:u round:u value_id:d valid_round:i"),  # valid_round: of the proposal voted for
    (PRECOMMITTED, "precommitted", "height:u round:u value_id:d"),
    (DECIDED, "decided", "height:u round:u value_id:d weight:u caught_up:o"),  # weight of the precommits that were seen
    (APPLIED, "applied", "height:u client:u request:u operation:u key:k value:v expected:v status:u result:v"),
    (ROUND, "round", "height:u round:u proposer:u"),  # entered a round above 0
    (ADMITTED, "admitted", "board:u height:u"),  # may vote from this height on
    (CAUGHT_UP, "caught_up", "first:u next:u source:u"),
    (SUBMITTED, "submitted", "client:u request:u operation:u"),  # a client's command was accepted for the log
    (UPDATE_HELD, "update_held", "key:t version:u writer:u"),
)

# Journal keys. A record's value is the given fields, encoded with codec.pack().
JOURNAL_GENESIS = 1  # cluster:u board:u ; written only when the board is flashed, so its absence shows a lost journal
JOURNAL_BOOT = 2  # boot:u ; counts the board's starts, from a large random number if the journal was lost
JOURNAL_CLOCK = 3  # ceiling:u ; upper limit of all timestamps issued so far
JOURNAL_INCARNATION = 4  # incarnation:u ; a counter that rises at each boot, and when the board is wrongly suspected
JOURNAL_STANDING = 5  # may_vote:o from_height:u ; written when a board that lost its journal may vote again
JOURNAL_VOTE = 16  # height:u round:u prevote_round:i prevoted:d precommit_round:i precommitted:d ; latest own votes
JOURNAL_LOCK = 17  # height:u locked_round:i locked:d valid_round:i valid:d ; the batch that the board is locked on
JOURNAL_HEIGHT = 18  # next_height:u base:u floor:u bank:u ; the first undecided log position
JOURNAL_GOSSIP_NUMBER = 32  # number:u ; the number of this board's latest gossip write
JOURNAL_GOSSIP_VECTOR = 33  # + page (0 to 13): versions:[uu]40 ; the gossip writes seen, saved only occasionally
JOURNAL_GOSSIP_HORIZON = 48  # stamp:u ; after a lost journal: rumours up to this timestamp add no key
JOURNAL_PROPOSED = 0x40  # + slot: the proposed batches that the board's votes on the undecided log position refer to
JOURNAL_SESSION = 0x100  # + 32 * bank + slot: a client's last request and its answer
JOURNAL_REGISTER = 0x200  # + 64 * bank + slot: a key and value of the voted store
JOURNAL_ITEM = 0x300  # + slot (0 to 95, 192 to 287): an item of the gossip store; + 96 + slot: an older write to it
JOURNAL_LOG = 0x10000  # + slot (height modulo `log_entries`): a decided log entry, kept for boards that catch up
LOG_ENTRIES = 64
MAX_KEYS = 64  # registers of the voted store; and, separately, items of the gossip store, tombstones included
MAX_SESSIONS = 32


# Meanings, for firmware/schema.md:
# message ping: Asks whether a board is alive. Each entry of `updates` is (board, state, incarnation); see the event
#   `member`. With `lifeguard`, state 3 marks a suspicion that the sender raised itself.
# message ping_request: Asks a board to ping `target`, which has not answered the sender.
# message ack: Answers a ping: `target` is alive.
# message rumour: Spreads recent gossip writes, each as (key, value, timestamp, writer, the write's number).
# message sync: Says which gossip writes the sender has, so that the receiver can send the missing ones. Each entry of
#   `versions` is a writer, and the number up to which the sender has seen all its writes. A writer that has lost its
#   journal starts a new range of numbers, which gets its own entry.
# message repair: Answers `sync` with the missing writes.
# message news: Tells the sender of a `rumour` which of its writes this board first learned in the current period of
#   gossip. Sent only if `gossip_feedback` is set.
# message request: Passes a client's command to the voters, to be put into the log.
# message proposal: Proposes a batch of commands for a log position. `value` is the batch. `valid_round` is the earlier
#   round in which a quorum prevoted for this batch, or -1 if the proposer made the batch from its waiting commands.
# message prevote: The first of a round's two votes. `value_id` is the hash of a batch, or null to vote for none.
# message precommit: The second of a round's two votes. A quorum of these for one batch in the same round decides the
#   log position.
# message fetch: Asks for the decided log entries from `height` on.
# message entries: Answers `fetch` with log entries from position `first` on, or with none if the sender no longer keeps
#   those asked for. `next` is the sender's first undecided position.
# message state_fetch: Asks for a page of the voted store, when the sender is too far behind to catch up from the log.
# message state_page: Carries one page of a copy of the voted store.
# message ask_proposal: Asks for a round's proposal, which the sender has missed.
# message read_question: Asks the voters how far they are, so that the sender can answer this `get` without the log.
# message read_answer: Answers `read_question`. `next` is the sender's first undecided position, and `active` says
#   whether the sender has begun to vote on it.
# message command: A client asks a board to carry out an operation.
# message reply: A board answers a client's `command`.
# message trap: The host tells a board to fail at an exact point: after it has written to its journal (`point` 1) or
#   sent messages (`point` 2) `count` times. The board then halts (`action` 1) or imitates a power cut (`action` 2): an
#   ESP32 goes into deep sleep, and a Pico resets.
# message describe: The host asks a board to list its firmware files, as `file` events.
# message telemetry_ack: The host acknowledges the events that came over the serial cable, up to number `sequence`. A
#   `sequence` of 0 asks for the unacknowledged ones again.
# operation put: Sets a key of the voted store.
# operation get: Reads a key of the voted store.
# operation cas: Compare-and-set: sets a key of the voted store if it holds the `expected` value.
# operation admit: Lets a board that lost its journal vote again. Boards request this themselves.
# operation write: Sets a key of the gossip store.
# operation delete: Deletes a key of the gossip store.
# operation read: Reads the board's own copy of a key of the gossip store.
# status ok: The operation succeeded.
# status mismatch: The operation's condition was not met, as when a compare-and-set finds another value.
# status busy: Not carried out now, for example because the board's queue of requests is full; an earlier attempt may
#   have been.
# status full: Not carried out now, because the store has no room or the board's flash has failed; an earlier attempt
#   may have been.
# status expired: Not carried out now, because the boards no longer remember this client; an earlier attempt may have
#   been. The client must take a new id.
# status refused: Not carried out now, for example because the board does not know the operation or is catching up; an
#   earlier attempt may have been.
# status stale: A read was answered from the board's own state, which may be out of date.
# event boot: The board has started, with this firmware and stored state. `journal` is 0 if valid, 1 if missing, 2 if
#   invalid. With the protocol `vote` or `stake`, the fields from `round` to `precommitted` say how it had voted on
#   `next_height`, its first undecided log position.
# event file: The name and hash of one firmware file. Firmware that is frozen into MicroPython counts as one file.
# event connected: The board has connected to the MQTT broker or, if it is a Maelstrom node, has answered `init`.
# event rejected: The board discarded a message, for example one that was malformed, forged or from another cluster. It
#   reports only a limited number of these in each boot.
# event metrics: Periodic figures: memory in bytes, and counts of late timer ticks, messages and flash operations.
#   `late_1ms` to `late_more` are a histogram of how late the ticks were. `system_free` is the memory that an ESP32 has
#   left for Wi-Fi, and `system_least` a lower bound on its lowest value since the boot. `journal_bytes` is the
#   size of the journal's live records.
# event trapped: The board has reached the point that a `trap` message set.
# event safe_mode: The firmware has crashed three times in a row, and stays at the MicroPython prompt. `reason` is
#   the last error.
# event lost_events: Some or all events numbered `first` to `last` were dropped, because the board had no room for them.
# event described: The answer to a `describe` message is complete.
# event digest: A hash of one protocol's state, by which the host compares boards.
# event flight: A piece of the board's recording of its inputs, from which `brownout replay` repeats a run. `at` is the
#   piece's offset in the recording.
# event newer: The board has received `count` messages with fields from a later release.
# event degraded: The flash has failed or memory has run out. The board stops its protocols until it can restart.
# event left_out: The board's event buffer was filling up, so it omitted some less important events, such as `metrics`
#   and `member`. `events` has three bytes for each: the low 16 bits of its number, and its kind.
# event waited: The board waited this long for a steady supply, because flash operations were failing.
# event member: The board now considers `board` alive (`state` 0), suspect (1) or dead (2). `incarnation` is a counter
#   that a board raises to refute a suspicion.
# event written: The board has stored a gossip write or deletion of its own.
# event merged: The board has applied a gossip write that it received from another board.
# event forgotten: The board has dropped its last record of a deleted gossip key. Boards keep a record of a deletion
#   until all of them have seen it.
# event proposed: The board has proposed a batch of commands for a log position. `valid_round` is the earlier round in
#   which a quorum prevoted for this batch, or -1 if the board made the batch from its waiting commands.
# event prevoted: The board has cast the first of a round's two votes. `valid_round` is copied from the proposal that it
#   voted for.
# event precommitted: The board has cast the second of a round's two votes.
# event decided: The board has learned which batch is decided for a log position. `weight` is the voting weight of the
#   precommits that it saw for the batch, or 0 if it got the decision from another board (`caught_up`).
# event applied: The board has carried out a command from the log, with this result.
# event round: The board has entered a voting round after the first for this log position.
# event admitted: `board`, which had lost its journal, may vote again from log position `height` on.
# event caught_up: The board has advanced from log position `first` to `next` with data from the board `source`, or from
#   a backup if `source` is 0.
# event submitted: The board has accepted a client's command for the log. Most reads are answered without that.
# event update_held: Your own protocol or program says that the board holds this version of `key`, with `node.holds`.
# bound LOG_ENTRIES: The most decided log entries that a board keeps for others to catch up from.
# bound MAX_KEYS: The default number of keys (`store_keys`) at which the voted store, or the gossip store, refuses a
#   client's new key.
# bound MAX_SESSIONS: The most clients whose last answer the voted store keeps, so that a repeated request is not
#   carried out twice.
