"""Keeps the rules of link faults made by hand in a file beside the rig file, from one command to the next.

The proxy knows its rules by their ids, but nftables, tc and hostapd know only addresses and devices. Whether a rule
still holds is always asked of its gateway.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from ...config.rig.lock import path_beside
from ...contracts import Link
from ...on_gateway.links.rule import LinkRule
from ...util.atomic_write import write_text
from .links import BenchLink


@contextmanager
def keep_manual_rules(link: Link, rig_file: str, *, read_only: bool = False) -> Iterator[list[str]]:
    """Yields a warning for each earlier rule whose gateway could not be asked.

    read_only: the command holds no lock on the rig, so another may be changing the file.
    """
    warnings: list[str] = []
    if not isinstance(link, BenchLink):
        yield warnings
        return
    path = path_beside(rig_file, ".links.json")
    with suppress(FileNotFoundError, ValueError, TypeError):  # the rules of a damaged file expire by themselves
        rules = [
            LinkRule(rule_id, action, tuple(sources), tuple(targets), amount=amount)
            for rule_id, action, sources, targets, amount in json.loads(path.read_text(encoding="utf-8"))
        ]
        warnings = link.adopt(rules)
    if read_only:
        yield warnings
        return
    try:
        yield warnings
    finally:
        if rows := [
            (rule.id, rule.action, rule.sources, rule.targets, rule.amount) for rule in link.rules_beside_proxy
        ]:
            write_text(path, json.dumps(rows) + "\n")
        else:
            path.unlink(missing_ok=True)
