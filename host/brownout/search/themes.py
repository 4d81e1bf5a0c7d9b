"""The themes of the search, and which one a seed gets. rare_conditions.py draws what each theme needs.

A theme stresses one part of the boards. Pure; uses the caller's random generator.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from ..config.campaign.file import Campaign
from ..config.faults.kinds import KINDS, LINK_KINDS, POWER_FAULTS
from ..protocols.registry import PROTOCOLS, ProtocolInfo, filter_protocols
from .custom_protocols import has_own_code

SESSIONS_THEME = "more clients than a store keeps sessions for"
STATE_COPIES_THEME = "a board that is away again and again, and copies states"
RUMOURS_THEME = "writes and deletes of few items"
BURST_THEME = "boards that write the same items at the same moment"
JOURNAL_THEME = "a journal that goes round, of boards that lose power"
DISPUTES_THEME = "rounds that some boards see and others do not"
OPERATORS_THEME = "operators who do not wait for each other"
DRAIN_THEME = "clients who take away all there is"
ADVERSARY_THEME = "the adversary's turn"  # where it cannot act, such a seed is drawn like a mixed one
TORN_STEPS_THEME = "power that fails in the middle of a step"
MERGES_THEME = "stores that fill up on both sides of a split"
ONE_LINK_THEME = "one link that is cut, so that probes need helpers"
LATE_RUMOURS_THEME = "rumours that come after their keys were deleted, and after a restart"
REFUTATION_THEME = "a suspected board that returns, unheard by one other, and then stays off"
MIXED_THEME = "a little of everything"
LONG_RUN_THEMES = frozenset(
    (SESSIONS_THEME, STATE_COPIES_THEME, JOURNAL_THEME, OPERATORS_THEME, TORN_STEPS_THEME)
)  # themes that need longer runs
# themes whose load suits other themes' faults
LOAD_THEMES = frozenset((SESSIONS_THEME, RUMOURS_THEME, OPERATORS_THEME, DRAIN_THEME, MIXED_THEME))
# The themes that now and then take the place of another -> how long their faults go on.
OCCASIONAL_FAULTY_S = {ONE_LINK_THEME: 3.2, LATE_RUMOURS_THEME: 3.2, REFUTATION_THEME: 7.2}
ONE_LINK_PERIOD, LATE_RUMOURS_PERIOD, REFUTATION_PERIOD = 23, 19, 25  # in seeds: how often they do
BURST_PERIOD = 3  # in rotations: how often a burst takes the place of RUMOURS_THEME
HAND_OVER_OPERATION = "hand_over"


@dataclass(frozen=True)
class SeedTheme:
    """uses_few_boards: use the smallest cluster that tolerates a failure, which is quick to simulate.

    runs_alone: leave out the campaign's own faults (except byzantine ones) and noise, which would disturb the theme.
    """

    name: str
    uses_few_boards: bool = False
    runs_alone: bool = False


def choose_theme(campaign: Campaign, seed: int, random: Random) -> SeedTheme:
    """Picks a seed's theme. Consecutive seeds rotate through the themes, so that none is left out for long.

    Some themes share one slot in the rotation: few bugs need them, and the other themes find most bugs sooner.
    """
    if (occasional := _find_occasional_theme(campaign, seed)) is not None:
        return SeedTheme(occasional, uses_few_boards=True, runs_alone=True)
    themes, shared_themes = applicable_themes(campaign), _slot_sharing_themes(campaign)
    rotation, slot = divmod(seed, len(themes) + bool(shared_themes))
    name = themes[slot] if slot < len(themes) else shared_themes[rotation % len(shared_themes)]
    if name == RUMOURS_THEME and rotation % BURST_PERIOD == 1 and not campaign.workload.operations:
        return SeedTheme(BURST_THEME, runs_alone=True)
    uses_few_boards = name != MIXED_THEME and not campaign.workload.operations
    return SeedTheme(
        name,
        uses_few_boards and random.random() < 0.85,
        uses_few_boards and name != SESSIONS_THEME and random.random() < 0.8,
    )


def _find_occasional_theme(campaign: Campaign, seed: int) -> str | None:
    """Each of these themes tests one mechanism of a default protocol, and seldom needs a second seed for that."""
    acting = {PROTOCOLS[name].acts_as for name in campaign.protocols}
    if campaign.workload.operations or campaign.network or campaign.churn or campaign.voters < 3:
        return None
    if seed % ONE_LINK_PERIOD == 0 and "membership" in acting and not set(LINK_KINDS).isdisjoint(campaign.kinds):
        return ONE_LINK_THEME
    # This theme divides the boards for seconds. Each side of a mined chain would make its own blocks final.
    # It leaves out `lifeguard` too, whose deadlines are too long for it.
    is_lucky = filter_protocols(lambda protocol: protocol.chance, campaign.protocols)
    can_refute = "membership" in campaign.protocols and POWER_FAULTS & set(campaign.kinds) and not is_lucky
    if seed % REFUTATION_PERIOD == 0 and can_refute:
        return REFUTATION_THEME
    return LATE_RUMOURS_THEME if seed % LATE_RUMOURS_PERIOD == 0 and "gossip" in acting else None


def applicable_themes(campaign: Campaign) -> list[str]:
    protocols = campaign.protocols
    themes = (
        [SESSIONS_THEME, STATE_COPIES_THEME, DISPUTES_THEME]
        if filter_protocols(lambda protocol: protocol.decides, protocols)
        else []
    )
    themes += [RUMOURS_THEME] if "gossip" in protocols else []
    themes += [JOURNAL_THEME] if filter_protocols(lambda protocol: protocol.bounded, protocols) == protocols else []
    themes += [OPERATORS_THEME] if filter_protocols(supports_hand_over, protocols) else []
    themes += (
        [DRAIN_THEME] if any(campaign.workload.operation_spec(name).takes for name in campaign.workload.mix) else []
    )
    return [*themes, MIXED_THEME]


def _slot_sharing_themes(campaign: Campaign) -> list[str]:
    """Returns the themes that share one slot in the rotation."""
    merges = [MERGES_THEME] if filter_protocols(lambda protocol: protocol.changes, campaign.protocols) else []
    if not has_own_code(campaign):
        return [ADVERSARY_THEME, TORN_STEPS_THEME, *merges]
    # A user's code meets the adversary in most seeds. Its restarts tear no step, but only a program has steps that can
    # be torn: the journal stores all that a protocol has written in one step, or nothing.
    return [TORN_STEPS_THEME, *merges] if campaign.subject.stores_by_itself and can_restart_boards(campaign) else merges


def can_restart_boards(campaign: Campaign) -> bool:
    """A program need not survive a restart unless its campaign cuts power."""
    return not campaign.subject.stores_by_itself or any(KINDS[kind].power_effect for kind in campaign.kinds)


def supports_hand_over(protocol: ProtocolInfo) -> bool:
    return HAND_OVER_OPERATION in protocol.operations
