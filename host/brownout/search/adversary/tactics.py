"""Draws the means that one seed's adversary uses. Each seed leaves some out, since a means can also hide a bug.

That is swarm testing (Groce et al., ISSTA 2012). Pure.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from random import Random


class Means(StrEnum):
    MESSAGE_CUES = "cues: messages"
    EVENT_CUES = "cues: events"
    WRITE_CUES = "cues: writes to the journal"
    OBSERVATION_CUES = "cues: observations"
    BUSIEST = "strikes at the busiest board"
    BROADCAST_CUTS = "cuts inside a broadcast"
    COMPANIONS = "cuts around several boards"
    ONE_WAY_CUTS = "one-way cuts"
    CUTS_BY_KIND = "cuts by kind of message"
    OVERLAPS = "new cuts beside old ones"
    HOLDS = "held messages"
    DOUBLES = "doubled messages"
    LATE_COPIES = "late copies"
    RESTARTS = "restarts"
    REQUESTS = "requests at cues"
    SIEGES = "sieges"
    LONG_CUT = "a long cut"
    LOW_LIMITS = "limits at their minimum"


# The share of the seeds that use each means.
SHARE_BY_MEANS = dict.fromkeys(Means, 0.6) | {
    Means.BUSIEST: 0.75,
    Means.OVERLAPS: 0.4,
    Means.ONE_WAY_CUTS: 0.4,
    Means.MESSAGE_CUES: 0.8,
    Means.EVENT_CUES: 0.8,
    Means.WRITE_CUES: 0.8,
    Means.DOUBLES: 0.4,
    Means.LONG_CUT: 0.1,
}


@dataclass(frozen=True)
class Tactics:
    """Times are in timeouts: the longest time that the protocol waits for anything, such as an election timeout.

    length: how long the adversary acts.
    respite: the longest time for which it leaves boards alone once they have recovered.
    cue_share: the share of the sorts of cue at which it strikes.
    frenzy: any step that writes or reports something counts as at least this rare.
    load: the clients' requests in each timeout, beside those at cues.
    """

    means: frozenset[Means]
    length: float
    respite: float
    cue_share: float
    frenzy: float
    load: float


def draw_tactics(random: Random) -> Tactics:
    return Tactics(
        means=frozenset(means for means, share in SHARE_BY_MEANS.items() if random.random() < share),
        length=random.choice((6, 15, 30, 45)),
        respite=random.choice((0.3, 1, 1, 4)),
        cue_share=random.choice((0.2, 0.35, 0.5)),
        frenzy=random.choice((0, 0, 0.2, 0.6)),
        load=random.choice((0.4, 1, 1, 4)),
    )
