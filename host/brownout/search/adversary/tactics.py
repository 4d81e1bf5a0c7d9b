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
    DOUBLES = "doubled messages"
    LATE_COPIES = "late copies"
    RESTARTS = "restarts"
    WIPE = "a wiped journal"
    REQUESTS = "requests at cues"
    SIEGES = "sieges"
    LONG_CUT = "a long cut"
    LOW_LIMITS = "limits at their minimum"


# The share of the seeds that use each means.
SHARE_BY_MEANS = {
    Means.MESSAGE_CUES: 0.6,
    Means.EVENT_CUES: 0.65,
    Means.WRITE_CUES: 0.85,
    Means.OBSERVATION_CUES: 0.5,
    Means.BUSIEST: 0.85,
    # Each of these makes a strike weaker than a plain cut, so a seed gets few of them.
    Means.BROADCAST_CUTS: 0.45,
    Means.COMPANIONS: 0.4,
    Means.ONE_WAY_CUTS: 0.4,
    Means.CUTS_BY_KIND: 0.3,
    Means.RESTARTS: 0.45,
    Means.WIPE: 0.15,
    Means.DOUBLES: 0.3,
    Means.LATE_COPIES: 0.6,
    Means.REQUESTS: 0.6,
    Means.SIEGES: 0.7,
    Means.LONG_CUT: 0.08,
    Means.LOW_LIMITS: 0.7,
}


@dataclass(frozen=True)
class Tactics:
    """Times are in timeouts: the longest time that the protocol waits for anything, such as an election timeout.

    length: how long the adversary acts.
    respite: the longest time for which it leaves boards alone once they have recovered.
    cue_share: the share of the sorts of cue at which it strikes.
    frenzy: any step that writes or reports something counts as at least this rare.
    load: the most requests that clients make in each timeout, on average. Requests take most of a run's time.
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
        length=random.choice((6, 15, 15, 30, 40)),
        respite=random.choice((0.3, 1, 1, 3)),
        cue_share=random.choice((0.3, 0.5, 0.7)),
        frenzy=random.choice((0, 0.15, 0.15, 0.5)),
        load=random.choice((0.5, 0.5, 1, 1, 2, 6)),
    )
