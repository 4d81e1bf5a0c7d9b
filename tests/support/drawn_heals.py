"""Draws whole campaigns, from all kinds of fault, for the sound and flawed ways of drawn_recovery.py."""

import math
from dataclasses import dataclass
from pathlib import Path
from random import Random

from brownout.config.faults import kinds
from generated_faults import SIM_KINDS, draw_fault, protocols_for, sites_for

PROTOCOL_FILE = Path(__file__).with_name("drawn_recovery.py")
WAYS = SOUND, READINGS, FORGETS, WAITS_FOR_LULL, NEVER_REPAIRS = range(5)
FLAW_EVENT = "drawn_flaw"
COMMON_KINDS = ("cut", "split", "isolate", "one_way")
DURATION_S = 9


@dataclass(frozen=True)
class DrawnCase:
    way: int
    text: str

    @property
    def is_sound(self):
        return self.way in (SOUND, READINGS)


def draw_case(seed):
    random = Random(f"heals {seed}")
    way, boards = WAYS[seed % len(WAYS)], [f"b{number}" for number in range(1, random.randint(3, 7) + 1)]
    # Every second fault is of a kind that nearly all campaigns have.
    names = [random.choice(random.choice((COMMON_KINDS, SIM_KINDS))) for _ in range(random.randint(1, 4))]
    # `restore` brings the built-in log, whose restored voter needs a majority of the others until the end.
    is_gentle = "restore" in names
    faults = "".join(_draw_fault_table(random, name, boards, is_gentle) for name in names)
    rate_per_s = round(math.exp(random.uniform(math.log(0.5), math.log(50))), 2)
    protocols = protocols_for(names, [str(PROTOCOL_FILE)])
    header = format_campaign(way, len(boards), rate_per_s, protocols)
    return DrawnCase(way, header + faults + sites_for(random, names, boards))


def format_campaign(way, board_count=3, rate_per_s=10, protocols=(str(PROTOCOL_FILE),), duration_s=DURATION_S):
    period_ms = 600 if way == FORGETS else 200
    model = 'model = "counter"\nkeys = 1' if way == FORGETS else "mix = { drawn_add = 3, drawn_total = 1 }"
    return (
        f'[campaign]\nname = "heals"\nduration_s = {duration_s}\nvoters = {board_count}\n'
        f"protocols = {list(protocols)}\n"
        f"[protocol.drawn_recovery]\nway = {way}\nperiod_ms = {period_ms}\ndeadline_ms = 2000\n"
        "[checks]\nconverge_within_s = 2\noperations_at_least = 1\n"
        "allow_idle_faults = true\n"  # a drawn fault may hit a board that another has taken
        f"[workload]\noperations_per_s = {rate_per_s}\n{model}\n"
    )


def _draw_fault_table(random, name, boards, is_gentle):
    shuffled = random.sample(boards, len(boards))
    hit_count = len(boards) if name == "blackout" else random.randint(1, 1 if is_gentle else len(boards) // 2)
    hit_boards, others = sorted(shuffled[:hit_count]), sorted(shuffled[hit_count:])
    lines = draw_fault(random, name, hit_boards, others, round(random.uniform(0.3, 3), 2)).splitlines()
    shapes = [shape for shape, voter_count in kinds.MIN_VOTERS_BY_SHAPE.items() if voter_count <= len(boards)]
    shape = random.choice([*shapes, ""]) if name == "split" else ""
    if shape:
        lines = [line for line in lines if not line.startswith("groups")] + [f'shape = "{shape}"']
    can_last = name in kinds.LASTING_KINDS and shape in ("", *kinds.LASTING_SHAPES)
    if can_last and random.random() < 0.15 and not is_gentle:
        lines = [line for line in lines if not line.startswith("for_s")] + ["for_good = true"]
    return f"[[fault]]\nat_s = {random.uniform(0.5, 4.5):.2f}\n" + "\n".join(lines) + "\n"
