"""Changes of one line that once passed a protocol's shipped campaign and 20 seeds of `explore`, and an endless loop."""

from __future__ import annotations

import itertools
from pathlib import Path

import pytest
from brownout import plan, simulate
from brownout.labs.simulated import watchdog
from brownout.labs.simulated.factories import BoardFactories
from brownout_node.core.node import Node
from mutations import hunt_in_copy, protocol_files
from patched_firmware import copy_and_patch_firmware
from sim_runner import SIM_RIG, find_check, parse_campaign_text, run_on_sim

STALE_STAKE = '"10 " + row[1].partition(" ")[2] if command[3][:-1] == "stake/" else row and row[1],'
SURVIVORS = {
    "polls-not-in-a-row": ("sampling", "decision.row = 0", "pass"),
    "divided-for-ever": ("sampling", "self._prefer_commonest(key, decision)", "pass"),
    "assigned-twice": ("mirror", "reply[1] == request:", "reply[1] == request and operation == INCREMENT:"),
    "members-cut-short": ("mirror", "encode()) > 64", "encode()) <= 64"),
    "stale-stake": ("reads", "row and row[1],", STALE_STAKE),
    "own-block-not-adopted": ("work", "self._adopt_branch(block_id, self.node.board)", "pass"),
    "posted-twice": ("work", "post[4] = True\n                return", "pass"),
    "sound-backup-refused": ("recovery", "[:8] != checksum", "[:8] == checksum"),
    "forwarded-transfer-dropped": ("commit", "parsed(value) if operation == TRANSFER", "parsed(value) if False"),
    "commit-told-early": ("commit", "self.active[slot][_STATE] == _COMMITTED", "True"),
    "hundreds-in-doubt": ("commit", "prepared = self.shard.prepared.get(txn_id)", "pass"),
    "no-state-after-boot": ("byzantine_catchup", "if self._frozen_state is None:", "if False:"),
    "tombstones-for-ever": ("gossip", "and known(self.vector, outline):", "and False:"),
    "too-many-values": ("ballot", "referenced_ids = [", "misnamed_ids = ["),
    "nobody-is-suspected": ("membership", "self._states[self._target] == _ALIVE", "False"),
    "accepted-request-refused": ("hand_over", "client and entry[1] == request", "client and False"),
    "stranded-after-a-total-wipe": ("gossip", "self.empty_peers |= 1 << peers.index(source)", "pass"),
    "batch-without-limit": ("byzantine_pool", "free_bytes -= len(codec.pack(_COMMAND_SPEC, command))", "pass"),
}


@pytest.mark.long
@pytest.mark.parametrize("name", SURVIVORS)
def test_former_survivor_is_caught(name: str, tmp_path: Path) -> None:
    module, old, new = SURVIVORS[name]
    protocol = "stake" if name == "stale-stake" else module  # it shares its reads with `vote`
    campaigns = next(campaigns for file, campaigns in protocol_files() if file.stem == protocol)
    firmware = copy_and_patch_firmware(tmp_path / "firmware", f"core/{module}.py", old, new)
    assert hunt_in_copy(firmware, campaigns, 20).startswith(("campaign", "explore"))


@pytest.mark.rest
def test_endless_loop_is_a_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    def loop_for_ever(*_request: object) -> None:
        while True:
            pass

    def make_node(*arguments: object) -> Node:
        node = Node(*arguments)
        node.protocol("vote").on_command = loop_for_ever
        return node

    monkeypatch.setattr(watchdog, "LIMIT_S", 0.5)
    campaign = parse_campaign_text('[campaign]\nname = "loop"\nvoters = 1\nduration_s = 1\nprotocols = ["vote"]\n')
    crashes = find_check(run_on_sim(campaign, parts=lambda _config: BoardFactories(node=make_node)), "crashes")
    assert crashes["verdict"] == "invalid"
    assert "does not end (test_former_survivors.py:" in crashes["detail"]


@pytest.mark.long
def test_dropped_requests_are_caught_on_a_calibrated_rig() -> None:
    def make_node(*arguments: object) -> Node:
        node = Node(*arguments)
        vote, counter = node.protocol("vote"), itertools.count()
        serve = vote.on_command
        vote.on_command = lambda *request: None if next(counter) % 10 == 9 else serve(*request)
        return node

    campaign = parse_campaign_text('[campaign]\nname = "drops"\nvoters = 3\nduration_s = 30\nprotocols = ["vote"]\n')
    for rig in SIM_RIG, SIM_RIG.with_place(latency_ms=(3.0, 12.0), boot_ms=900.0, work_ms=2.0):
        run = simulate(plan(campaign, rig, 1), rig, parts=lambda _config: BoardFactories(node=make_node))
        assert "a second try was answered at once" in find_check(run, "answers")["detail"]
