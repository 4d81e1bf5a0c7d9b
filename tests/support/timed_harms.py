"""Firmware that does one kind of harm on one board, and only at a certain time. It wraps the node, not the sources.

Each case has a campaign that gives the harm half a minute, and is long over before the closing examination.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from brownout.consistency.workloads import operation_definition
from brownout.labs.simulated.factories import BoardFactories
from brownout.protocols.registry import OPERATION_IDS, PROTOCOLS
from brownout_node.core import schema
from brownout_node.core.node import Node
from sim_runner import parse_campaign_text, run_on_sim

SILENCE, REFUSAL, STALE_ANSWER, LOST_WRITE, LOST_DELETION = (
    "silence",
    "refusal",
    "stale-answer",
    "lost-write",
    "lost-deletion",
)
DEAFNESS, KEEPS_DEAD, SUSPECTS_OFTEN, REVIVES_ABSENT = "deafness", "keeps-dead", "suspects-often", "revives-absent"
WRONG_VIEWS = (KEEPS_DEAD, SUSPECTS_OFTEN, REVIVES_ABSENT)
WHENS = OTHER_DOWN, AFTER_REBOOT, BETWEEN_FAULTS, MID_LONG_RUN = ("other-down", "rebooted", "between", "long-run")
HARMFUL_BOARD, VICTIM, OTHER_BOARD = 2, 1, 4
DELETIONS = ("delete", "remove", "put")  # a `put` of null
GATE_OPERATIONS = ("trip", "reset", "hand_over")  # they take a board out of service, so no steady load has them
PROTOCOL_SETS = {
    "membership": ["membership"],
    "lifeguard": ["lifeguard"],
    "gossip": ["membership", "gossip"],
    "vote": ["membership", "vote"],
    "stake": ["membership", "stake"],
    "byzantine": ["adversary", "byzantine"],
    **{name: ["membership", name] for name in ("mirror", "sampling", "commit", "work")},
}
LONG_RUN_FAULTS = [("isolate", OTHER_BOARD, at_s, 1) for at_s in (*range(2, 50, 6), *range(92, 120, 6))]
# when -> (the campaign's duration, its faults as (kind, board, at_s, for_s), the boot that does harm, from, until)
SCHEDULES = {
    OTHER_DOWN: (44, [("cut", OTHER_BOARD, 1, 39)], 1, 2, 39),
    AFTER_REBOOT: (44, [("cut", HARMFUL_BOARD, at_s, 0.5) for at_s in (3, 39)], 2, 0, 35),
    BETWEEN_FAULTS: (44, [("isolate", OTHER_BOARD, at_s, 1) for at_s in (1, 40)], 1, 3, 39),
    MID_LONG_RUN: (124, LONG_RUN_FAULTS, 1, 54, 90),
}


class TimedCase(NamedTuple):
    protocol: str
    operation: str  # empty for a harm to the whole protocol
    harm: str
    when: str

    def __str__(self) -> str:
        return "-".join(filter(None, self))


def _own_operations(protocol: str) -> list[str]:
    names = (name for name in PROTOCOLS[protocol].operations if name not in (*GATE_OPERATIONS, "admit"))
    return [name for name in names if protocol != "stake" or name not in PROTOCOLS["vote"].operations]


def _harms_of(operation: str) -> list[str]:
    is_read = operation_definition(None, operation).value is None and operation != "delete"
    own_harms = [STALE_ANSWER] if is_read else [LOST_WRITE] * (operation not in ("delete", "remove"))
    return [SILENCE, REFUSAL, *own_harms, *[LOST_DELETION] * (operation in DELETIONS)]


def all_timed_cases() -> Iterator[TimedCase]:
    for protocol in PROTOCOL_SETS:
        rows = [(name, harm) for name in _own_operations(protocol) for harm in _harms_of(name)]
        rows += [("", harm) for harm in (DEAFNESS, *WRONG_VIEWS * (PROTOCOLS[protocol].acts_as == "membership"))]
        for operation, harm in rows:
            for when in (OTHER_DOWN,) if harm == REVIVES_ABSENT else WHENS:
                yield TimedCase(protocol, operation, harm, when)


class HarmfulNode(Node):
    def __init__(self, case: TimedCase, *arguments: object) -> None:
        self._case = case
        self._first_answers: dict[str, tuple] = {}
        self._read_keys: dict[tuple[int, int], str] = {}
        self._next_wrong_view_ms = 0
        super().__init__(*arguments)
        protocol = self.protocol(PROTOCOLS[case.protocol].acts_as)
        if case.harm == DEAFNESS:
            for kind in protocol.kinds:
                self.handle(kind, partial(self._hear, self._handlers[kind]))
        if case.harm == KEEPS_DEAD:
            hear = protocol._hear
            protocol._hear = lambda rows: hear([row for row in rows if row[0] != VICTIM or not self._is_harmful()])

    def _is_harmful(self) -> bool:
        _, _, boot, from_s, until_s = SCHEDULES[self._case.when]
        return self.boot == boot and from_s * 1000 <= self.now_ms < until_s * 1000

    def _hear(self, handler, source, kind, fields):
        if not self._is_harmful():
            handler(source, kind, fields)

    def tick(self, *arguments):
        super().tick(*arguments)
        if self._case.harm in WRONG_VIEWS and self._is_harmful() and self.now_ms >= self._next_wrong_view_ms:
            self._next_wrong_view_ms = self.now_ms + 8000
            membership, is_revival = self.protocol("membership"), self._case.harm == REVIVES_ABSENT
            index = membership._index[OTHER_BOARD if is_revival else VICTIM]
            if membership._states[index] == (schema.DEAD if is_revival else schema.ALIVE):
                state = schema.ALIVE if is_revival else schema.SUSPECT
                membership._change(index, state, membership._incarnations[index])

    def command(self, client, request, operation, key, value, expected, now_ms):
        self.now_ms = now_ms
        is_target = self._case.operation and operation == OPERATION_IDS[self._case.operation]
        harm = self._case.harm if is_target and self._is_harmful() else None
        if harm == LOST_WRITE or (harm == LOST_DELETION and (value is None or self._case.operation != "put")):
            Node.reply(self, client, request, schema.OK, None, 0)
        elif harm == REFUSAL:
            Node.reply(self, client, request, schema.BUSY, None, 0)
        elif harm != SILENCE:
            if is_target and self._case.harm == STALE_ANSWER:
                self._read_keys[client, request] = key
            super().command(client, request, operation, key, value, expected, now_ms)

    def reply(self, client, request, status, value, height):
        if (client, request) in self._read_keys and status == schema.OK:
            first_answer = self._first_answers.setdefault(self._read_keys[client, request], (value, height))
            value, height = first_answer if self._is_harmful() else (value, height)
        super().reply(client, request, status, value, height)


def write_campaign(case: TimedCase) -> str:
    duration_s, faults, *_ = SCHEDULES[case.when]
    text = f'[campaign]\nname = "timed"\nduration_s = {duration_s}\nvoters = 4\n'
    text += f"protocols = {PROTOCOL_SETS[case.protocol]}\n[workload]\n"
    if case.protocol == "gossip":
        text += "rumours_per_s = 6\ndeletes = 0.4\n"
    elif names := _own_operations(case.protocol):
        weights = dict.fromkeys(names, 1) | {case.operation or names[0]: 3}
        weights |= {"add": 3} if case.operation == "remove" else {}  # or most removes would find nothing
        text += f"mix = {{ {', '.join(f'{name} = {weight}' for name, weight in weights.items())} }}\n"
        text += f"operations_per_s = {1 if case.protocol == 'work' else 5}\n"
        text += "keys = 40\n" * (case.protocol == "commit")  # with few accounts, locks explain most refusals
        text += "ebb = 0.5\n" * (case.harm == LOST_DELETION and case.operation == "put")
    if case.protocol == "lifeguard":  # by default its limits are as long as the harm
        text += "[protocol.lifeguard]\nhealth_most = 2\nsuspicion_most = 3\n"
    for kind, board, at_s, for_s in faults:
        text += f'[[fault]]\nkind = "{kind}"\nselect = ["b{board}"]\nat_s = {at_s}\nfor_s = {for_s}\n'
    return text


def make_factories(case: TimedCase, config) -> BoardFactories:
    is_harmful = config["board"] == HARMFUL_BOARD
    return BoardFactories(node=partial(HarmfulNode, case)) if is_harmful else BoardFactories()


def run_timed_case(case: TimedCase):
    return run_on_sim(parse_campaign_text(write_campaign(case)), parts=partial(make_factories, case), traced=False)
