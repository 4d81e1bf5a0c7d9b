"""What the tests of exhaustive searches share: boards that just run, and the command with a changed firmware."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from brownout.labs.simulated.flash import PowerLostError
from brownout.search.exhaustive.board import ASYNCHRONOUS_TIMINGS, CLUSTER_ID, MAX_TIMEOUT_TICKS, TICK_MS
from brownout.search.exhaustive.messages import MessageTable, PutCommand
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.node import Node
from brownout_node.core.step import step
from cluster import WipeableJournal
from patched_firmware import run_with_firmware


def run_exhaustive_search(firmware: Path | None, *arguments: str, hash_seed: str = "0") -> tuple[int, dict[str, Any]]:
    completed = run_with_firmware(firmware, "exhaustive", "--json", *arguments, PYTHONHASHSEED=hash_seed)
    assert completed.stdout, completed.stderr
    return completed.returncode, json.loads(completed.stdout)


class ReferenceBoard:
    """One board that just runs: never frozen, never taken for another one, on a journal in memory."""

    def __init__(
        self, number: int, board_count: int, messages: MessageTable, timings: dict[str, int] = ASYNCHRONOUS_TIMINGS
    ) -> None:
        roster = [[member, f"b{member}", 1] for member in range(1, board_count + 1)]
        config_values = {"cluster": CLUSTER_ID, "board": number, "bed": "small", "seed": 1, "roster": roster}
        self.number = number
        self.config = Config({**config_values, "protocols": ["vote"], "notice_absence": 0, **timings})
        self.messages = messages
        self.journal = WipeableJournal(number, CLUSTER_ID)
        self.sent_message_ids: set[int] = set()
        self.effects_until_cut = -1
        self.start()

    def start(self) -> None:
        self.effects_until_cut = -1
        self.node = Node(self.config, self.journal, ("live", "", bytes(8), "power"), 0)
        self.run_step()

    def run_step(self) -> bool:
        return bool(step(self.node, self, self.send, lambda _data: None))

    def count_effect_or_cut_power(self) -> None:
        if self.effects_until_cut == 0:
            raise PowerLostError
        self.effects_until_cut -= 1

    def append(self, records: list[tuple[int, bytes | None]]) -> None:
        self.count_effect_or_cut_power()
        self.journal.append(records)

    def send(self, to: int, data: bytes) -> None:
        self.count_effect_or_cut_power()
        self.sent_message_ids.add(self.messages.intern_encoded(to, data))

    def apply_input(self, kind: str, argument: int, commands: list[PutCommand], cut_after_effects: int = -1) -> int:
        """One input; power goes after `cut_after_effects` effects, below zero it stays. How many effects there were."""
        self.effects_until_cut = effect_budget = cut_after_effects if cut_after_effects >= 0 else 1000
        now_ms = self.node.now_ms
        try:
            if kind == "deliver":
                message = self.messages.by_number[argument]
                self.node.receive(message.source, message.data, now_ms)
            elif kind == "submit":
                client, _board, key, value = commands[argument]
                self.node.command(client, 1, schema.PUT, key, value, None, now_ms)
            elif kind == "restart":
                raise PowerLostError
            else:
                for tick in range(1, MAX_TIMEOUT_TICKS + 1):
                    self.node.tick(now_ms + tick * TICK_MS)
                    self.run_step()
                    if self.effects_until_cut < effect_budget:
                        break
            self.run_step()
        except PowerLostError:
            self.start()
        return effect_budget - self.effects_until_cut

    @property
    def decided_log(self) -> dict[int, bytes]:
        packed = [self.journal.get(key) for key in self.journal.keys(schema.JOURNAL_LOG, schema.JOURNAL_LOG + 64)]
        return dict(codec.unpack("ub", entry) for entry in packed)
