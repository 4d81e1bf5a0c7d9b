"""The result of a power-cut search, with the evidence for each finding. The fields are the keys of its JSON."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from ..util.plurals import inflect
from .target import BEGUN_ERASE, BETWEEN, ERASE, FLASH, INSIDE

TYPICAL_ERASE_MS, TYPICAL_WRITE_MS = 45.0, 0.5  # of a sector and of a page of serial NOR flash
MOMENT_TEXTS = {
    BETWEEN: "a clean cut between two operations is enough",
    INSIDE: "the cut has to come inside a write or erase",
    BEGUN_ERASE: "only an erase interrupted at its very start fails; that is the harshest assumption about a chip, and"
    " --no-begun-erases leaves it out",
}


@dataclass(frozen=True)
class DamagingCut:
    """A cut that breaks something. operation: 0 if it was broken without any cut.

    byte: how many of the operation's bytes had changed. heard: the last value that the program reported.
    kind, address, length, path: of the operation. cause: the missing call, if the target can name it.
    lines_before: the last lines before the cut. lines_after: those of the start after it.
    saved_as: the flash or folder that the cut left; saved for the first cut of each finding.
    finding: its number; cuts with one cause share it. stack: of the write that is to blame, the innermost call first.
    moment: when the power has to fail. exposed_erases, exposed_writes: from the first clean cut that fails to the next
    that does not; counted for the first cut of a finding in a flash.
    """

    operation: int
    byte: int
    at_s: float
    what: str
    detail: str
    told: str  # a description of the operation
    cut: str = ""
    heard: str = ""
    kind: str = ""
    address: int = 0
    length: int = 0
    path: str = ""
    cause: str = ""
    lines_before: tuple[str, ...] = ()
    lines_after: tuple[str, ...] = ()
    saved_as: str = field(default="", compare=False)
    finding: int = field(default=0, compare=False)
    stack: tuple[str, ...] = field(default=(), compare=False)
    stack_hint: str = field(default="", compare=False)
    moment: str = field(default="", compare=False)
    exposed_erases: int = field(default=0, compare=False)
    exposed_writes: int = field(default=0, compare=False)


@dataclass
class OperationCoverage:
    """One operation of the starts without a cut. number: the first part of its cuts' names.

    at_s: since its start, which is number `boot`. tried, broken: counts of states, including those of second cuts.
    """

    number: int
    boot: int
    kind: str
    description: str
    at_s: float
    address: int
    length: int
    path: str = ""
    tried: int = 0
    broken: int = 0


@dataclass
class PowerCutResult:
    """The result of a search. `operations` and `promises` are counted in the first start.

    cuts: the starts after a cut. states_tried, of `states`: these, and the states that equal one of them.
    """

    operations: int = 0
    cuts: int = 0
    promises: int = 0
    broken: list[DamagingCut] = field(default_factory=list)
    seconds: float = 0.0
    ended: str = "all"  # all | time | interrupted
    unsure: list[str] = field(default_factory=list)  # the reasons why the search is incomplete
    text: str = ""  # the program's output after the cut, if a single cut was requested
    second_operations: int = 0
    said: list[str] = field(default_factory=list)  # the program's last lines without a cut
    storage: str = "flash"  # flash | folder
    states: int = 0
    states_tried: int = 0
    notes: list[str] = field(default_factory=list)  # remarks that do not change the verdict
    timeline: list[OperationCoverage] = field(default_factory=list)
    sampled_operations: int = 0  # of a folder: those that can leave more states than were listed
    skipped_operations: int = 0  # late ones like earlier ones, which were not cut
    run_on_cuts: int = 0  # after these, the program ran on through an erase or a compaction
    has_later_operations: bool = False  # a start went on beyond those of the timeline
    skipped_begun_erases: int = 0  # states that the user has left out
    is_single_cut: bool = False

    @property
    def verdict(self) -> str:
        """The verdict, as for a run: "valid" if nothing broke and the search was complete."""
        return "invalid" if self.broken else "unknown" if self.unsure else "valid"


def format_stack(frames: Sequence[str], hint: str = "") -> str:
    return " < ".join(frames) + (f" ({hint})" if hint else "")


def describe_mildest_cut(cut: DamagingCut, result: PowerCutResult) -> str:
    """cut: the first of its finding. Returns an empty string if the search cannot say."""
    if not cut.moment or result.is_single_cut:
        return ""
    if result.ended != "all" and cut.moment != BETWEEN:
        return f"so far, one {cut.moment}; the search ended early"
    counts = {"erase": cut.exposed_erases, "write": cut.exposed_writes}
    if not (parts := [f"{count:,} {inflect(count, name)}" for name, count in counts.items() if count]):
        return MOMENT_TEXTS[cut.moment]
    exposed_ms = cut.exposed_erases * TYPICAL_ERASE_MS + cut.exposed_writes * TYPICAL_WRITE_MS
    return (
        f"{MOMENT_TEXTS[cut.moment]}; such a save is exposed for {' and '.join(parts)}, which take about"
        f" {exposed_ms:.0f} ms on typical NOR flash"
    )


def describe_sampling(result: PowerCutResult) -> str:
    """Says which states were enumerated, and which sampled."""
    count = len(result.timeline) - result.skipped_operations
    parts = [f"{count:,} of {len(result.timeline):,} operations were cut"] if result.skipped_operations else []
    if result.storage == FLASH:
        parts.append("torn bits are sampled")
    elif result.sampled_operations:
        parts.append(f"the states of {result.sampled_operations:,} of them are sampled")
    if result.skipped_begun_erases:
        parts.append("erases interrupted at their very start were left out")
    if result.has_later_operations:
        parts.append("later operations were not cut")
    return ", ".join(parts) or "none sampled"


def damage_kind(cut: DamagingCut) -> tuple[str, bool, str]:
    """Returns what similar cuts have in common. Run folders without numbered findings are grouped by it."""
    return cut.what, cut.kind == ERASE, cut.cause


def first_cut_per_damage_kind(cuts: Sequence[DamagingCut]) -> list[tuple[DamagingCut, int]]:
    """Returns the first cut of each finding, and how many cuts it has."""
    by_kind: dict[object, list[DamagingCut]] = {}
    for cut in cuts:
        by_kind.setdefault(cut.finding or damage_kind(cut), []).append(cut)
    return [(group[0], len(group)) for group in by_kind.values()]
