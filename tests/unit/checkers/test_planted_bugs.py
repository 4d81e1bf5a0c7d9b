"""Bugs that only a client, or a closer look at the events, can see. Each is invalid under a shipped campaign."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from patched_firmware import copy_and_patch_firmware, run_with_firmware

pytestmark = pytest.mark.rest

# name -> (campaign, file, old, new, check, what it says)
BUGS = {
    "store-always-full": (
        "demo", "register", "len(self.values) >= self.config.store_keys", "True", "answers", "with full",
    ),
    "transfer-of-one-digit": (
        "commit", "commit", "(target, int(amount)) if", "(target, int(amount[0])) if", "answers", "the transfers leave",
    ),
    "transfer-of-one-byte": (
        "commit", "commit", "(target, int(amount)) if", "(target, int(amount) & 255) if",
        "answers", "the transfers leave",
    ),
    "transfer-applied-with-one-byte": (
        "commit", "commit_shard", "-txn[7] if key == txn[5] else txn[7])", "(txn[7] & 255) * (key != txn[5] or -1))",
        "answers", "the transfers leave",
    ),
    "never-readmitted": (
        "wiped-voter", "catchup", "self.vote.pool.submit(command)", "pass", "examination", "its right to vote",
    ),
    "dead-at-once": (
        "minority-down", "membership", "self._change(self._target, _SUSPECT,", "self._change(self._target, _DEAD,",
        "membership", "without suspecting it first",
    ),
    "overlong-suspicion": (
        "minority-down", "membership", "return self.node.config.suspicion_ms",
        "return 2 * self.node.config.suspicion_ms", "membership", "dead only after",
    ),
    "byzantine-forgets-a-decision": (
        "byzantine", "byzantine", "self.register.finish(height)",
        "self.register.finish(height) if node.board != 3 else setattr(self.register, 'next_height', height + 1)",
        "byzantine", "forgot a decision",
    ),
    "byzantine-leader-out-of-turn": (
        "byzantine", "byzantine", "voters[(index + view) %", "voters[(index + view + 1) %", "byzantine", "the turn of",
    ),
    "mirror-forgets-its-updates": (
        "mirror", "mirror", "        self._load_journal(stored)\n",
        "        self._load_journal(stored)\n        self.rows, self.vector, self._hash_xor = {}, {}, 0\n",
        "mirror", "lost its own update",
    ),
    "restore-drops-a-value": (
        "disaster", "recovery", "            self.vote.superseded()\n",
        "            register.values.pop('k0', None)\n            self.vote.superseded()\n", "recovery", "differs",
    ),
    "post-unanswered-at-one-board": (
        "work", "work", "height + 1 >= self._confirmations",
        "height + 1 >= self._confirmations and self.node.board != 2",
        "examination", "b2 did not serve post",
    ),
}  # fmt: skip


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("name", BUGS)
def test_planted_bug_is_invalid(name: str, tmp_path: Path) -> None:
    campaign, module, old, new, check_name, words = BUGS[name]
    firmware = copy_and_patch_firmware(tmp_path / "firmware", f"core/{module}.py", old, new)
    arguments = ("run", campaign, "--rig", "sim", "--seed", "1", "--json")
    checks = json.loads(run_with_firmware(firmware, *arguments, folder=tmp_path).stdout)["checks"]
    details = {check["name"]: check["detail"] for check in checks if check["verdict"] == "invalid"}
    assert words in details.get(check_name, ""), details
