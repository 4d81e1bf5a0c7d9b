"""The tables [timing] and [bounds], which go into the boards' configuration. The firmware has their defaults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...protocols.registry import single_board_config
from ...util.toml_keys import CAMPAIGN_FILE, TIME, Key, Need, TableKeys, integer_in
from ...util.toml_reader import MAX_SEED, TomlTable
from ..faults.kinds import NOT_SIMULATED

MAX_DELAY_IN_TIMEOUTS = 0.1  # a message that takes no longer than this share of a timeout is not late
VOTING_TIMEOUTS = ("propose_timeout_ms", "vote_timeout_ms")
TIMING_KEYS = TableKeys(CAMPAIGN_FILE, "[timing]", "The intervals and timeouts of Brownout's firmware.", {
    "tick_ms": Key(integer_in(1, 1000),
        "interval between calls of each protocol's `on_tick`", None, stretch=TIME),
    "gossip_period_ms": Key(integer_in(10, 60_000),
        "interval between gossip rounds; there is at most one round per `tick_ms`", None, stretch=TIME),
    "gossip_fanout": Key(integer_in(1, 8),
        "number of peers to which a board sends its recent updates in each gossip round", None),
    "gossip_rounds": Key(integer_in(0, 1000),
        "for how many gossip rounds a board passes an update on, where sending it at once (`gossip_early`) counts as a"
        " round; 0 derives it from the number of boards and `gossip_fanout`", None),
    "gossip_feedback": Key(integer_in(0, 1),
        "if 1, receivers of gossip report which updates were new to them, and the sender then passes those on for"
        " longer", None),
    "gossip_early": Key(integer_in(0, 1),
        "if 1, a board may send a new update at once; if 0, it waits for the next gossip round", None),
    "random_order": Key(integer_in(0, 1),
        "if 1, the peer to probe or to compare stores with is picked at random each time instead of from a shuffled"
        " list", None),
    "sync_period_ms": Key(integer_in(10, 86_400_000),
        "interval at which a board compares its gossip store with a peer's (anti-entropy); one that is refilling a "
        "lost store uses `gossip_period_ms`", None, stretch=TIME),
    "probe_period_ms": Key(integer_in(10, 60_000),
        "interval at which a board pings a peer; with `lifeguard`, a slow board lengthens this and "
        "`probe_timeout_ms`", None, stretch=TIME),
    "probe_timeout_ms": Key(integer_in(5, 60_000),
        "how long a board waits for the reply to a probe before it asks others to try; must be less than the probe"
        " period", None, stretch=TIME),
    "suspicion_ms": Key(integer_in(10, 600_000),
        "time until a suspected peer is declared dead; with `lifeguard`, the shortest such time", None, stretch=TIME),
    "propose_timeout_ms": Key(integer_in(10, 60_000),
        "the longest time that a voter waits for a proposal; the protocol `byzantine` has its own options"
        " instead of this key and the next two", None, stretch=TIME),
    "vote_timeout_ms": Key(integer_in(10, 60_000),
        "how long a voter waits for more votes after a quorum (normally a majority of the voters) has voted",
        None, stretch=TIME),
    "timeout_step_ms": Key(integer_in(0, 60_000),
        "how much `propose_timeout_ms` and `vote_timeout_ms` grow with each of the first 10 failed rounds of voting on"
        " a log entry", None, stretch=TIME),
    "resend_ms": Key(integer_in(10, 60_000),
        "interval at which a board repeats its votes, and its requests for decisions that it knows it has missed",
        None, stretch=TIME),
    "fetch_period_ms": Key(integer_in(10, 60_000),
        "interval at which a board polls its peers for missed decisions. A voter that keeps finding none polls less "
        "often", None, stretch=TIME),
    "catch_up_early": Key(integer_in(0, 1),
        "if 1, a board [asks for what it has missed](../internals/algorithms.md#catching-up-early) without waiting "
        "for its timers; if 0, `on_reachable` is never called. With `[[step]]` tables, the default is 0", None),
    "notice_absence": Key(integer_in(0, 1),
        "if 1, voters [do not wait for a voter that has fallen silent](../internals/algorithms.md#absent-voters), "
        "and both halves of an even split look for each other. With `[[step]]` tables, the default is 0", None),
    "digest_period_ms": Key(integer_in(10, 600_000),
        "interval at which a board reports a hash of its state; most protocols skip the report if nothing has changed",
        None, stretch=TIME),
    "metrics_period_ms": Key(integer_in(10, 600_000),
        "interval at which a board reports its counters in a `metrics` event", None, stretch=TIME, needs=NOT_SIMULATED),
    "seed": Key(integer_in(0, MAX_SEED),
        "seeds the boards' random numbers, and so random timeouts; defaults to the run's seed", None),
})  # fmt: skip
BOUND_KEYS = TableKeys(CAMPAIGN_FILE, "[bounds]",
    "The sizes of the stores and queues in Brownout's firmware. Lower them to test, in a short run, what happens when"
    " they fill up.", {
    "log_entries": Key(integer_in(2, 64),
        "number of decided log entries that a board keeps for peers that have fallen behind", None),
    "store_keys": Key(integer_in(8, 64),
        "number of keys at which the voted store or the gossip store refuses new ones from clients", None),
    "sessions": Key(integer_in(9, 32),
        "largest number of clients whose last reply the voted store remembers, to recognise repeated requests", None),
    "pool": Key(integer_in(8, 64),
        "size of a board's queue of requests that wait to enter the log. When it is full, the board refuses those "
        "that other boards forward. Its own clients have a separate limit of half this number", None,
        needs=Need("a log other than `byzantine`", lambda use: "byzantine" not in use.campaign.protocols)),
    "journal_blocks": Key(integer_in(6, 32),
        "size of the journal, in which a board stores its state, in flash blocks", None),
    "fetch_bytes": Key(integer_in(1, 420),
        "size of one reply to a peer that has missed log entries; the default is 96 on an ESP32 with Wi-Fi", None),
})  # fmt: skip


def find_tolerated_delay_ms(timing: Mapping[str, Any]) -> float:
    """By how much a link or a gateway may delay each message without troubling boards that have these settings."""
    config = single_board_config({name: timing[name] for name in VOTING_TIMEOUTS if timing.get(name) is not None})
    return float(MAX_DELAY_IN_TIMEOUTS * min(getattr(config, name) for name in VOTING_TIMEOUTS))


def read_board_settings(document: TomlTable) -> dict[str, int]:
    table = document.get_table("timing", {})
    config = single_board_config(timing := TIMING_KEYS.read(table))
    if config.probe_timeout_ms >= config.probe_period_ms:
        raise table.make_error("probe_timeout_ms", str(config.probe_timeout_ms), "less than probe_period_ms")
    return timing | BOUND_KEYS.read(document.get_table("bounds", {}))
