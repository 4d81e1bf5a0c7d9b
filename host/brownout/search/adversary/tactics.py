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
    CHASES = "chases"
    PATIENCE = "strikes only after a recovery"
    BROADCAST_CUTS = "cuts inside a broadcast"
    COMPANIONS = "cuts around several boards"
    CUTS_BY_KIND = "cuts by kind of message"
    DOUBLES = "doubled messages"
    LATE_COPIES = "late copies"
    ECHOES = "echoes"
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
    Means.WIPE: 0.3,
    Means.DOUBLES: 0.5,
    Means.LATE_COPIES: 0.6,
    Means.ECHOES: 0.3,
    Means.REQUESTS: 0.65,
    Means.SIEGES: 0.7,
    Means.LONG_CUT: 0.08,
    Means.LOW_LIMITS: 0.75,
}
# A seed has at most one of these styles. With None, it strikes at cues.
WEIGHT_BY_STYLE = {Means.CHASES: 5, None: 3, Means.PATIENCE: 2}
# These means take the place of a plain cut in some strikes. A deep bug needs several strikes in a row to be of the
# right sort, which is unlikely in a seed that mixes many sorts. So a seed draws only a few of them, by these weights.
WEIGHT_BY_VARIATION = {Means.BROADCAST_CUTS: 2, Means.COMPANIONS: 3, Means.CUTS_BY_KIND: 1.5, Means.RESTARTS: 3.5}
VARIATION_COUNTS = (0, 1, 1, 1, 2, 2, 2)


@dataclass(frozen=True)
class Tactics:
    """Times are in timeouts: the longest time that the protocol waits for anything, such as an election timeout.

    length: how long the adversary acts.
    respite: the longest time for which it leaves boards alone once they have recovered.
    cue_share: the share of the sorts of cue at which it strikes.
    frenzy: any step that writes or reports something counts as at least this rare.
    load: the most requests that clients make in each timeout, on average. Requests take most of a run's time.
    restart_share: the share of the strikes that restart a board, if the seed has that means.
    grace: for so long after a strike, a chase counts no steps. Without it, it often hits a board that is catching up.
    """

    means: frozenset[Means]
    length: float
    respite: float
    cue_share: float
    frenzy: float
    load: float
    restart_share: float
    grace: float


def draw_tactics(random: Random) -> Tactics:
    common_means = [means for means, share in SHARE_BY_MEANS.items() if random.random() < share]
    style = random.choices(list(WEIGHT_BY_STYLE), list(WEIGHT_BY_STYLE.values()))[0]
    variation_count = random.choice(VARIATION_COUNTS)
    variations = random.choices(list(WEIGHT_BY_VARIATION), list(WEIGHT_BY_VARIATION.values()), k=variation_count)
    # A chase needs many changes of leader. A short run shows damage that later work would cover up.
    lengths = (30, 40) if style is Means.CHASES else (6, 15, 30, 30, 40)
    return Tactics(
        means=frozenset(common_means + variations + ([style] if style else [])),
        length=random.choice(lengths),
        respite=random.choice((0.3, 1, 1, 3)),
        cue_share=random.choice((0.3, 0.5, 0.7)),
        frenzy=random.choice((0, 0.15, 0.15, 0.5)),
        load=random.choice((0.5, 0.5, 1, 1, 2, 6)),
        grace=random.choice((0, 0.6)),
        restart_share=random.choice((0.35, 0.35, 0.7)),
    )
