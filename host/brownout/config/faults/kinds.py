"""The table of all kinds of faults, with their parameters and requirements.

Rig files state which of these kinds a rig supports, campaign files use them, and the planner and the documentation read
the same rows. This module is data only: nothing here plans or applies a fault.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from brownout_node.core import schema

from ...util.toml_keys import Need

TRIGGERS = ("proposal in flight",)  # values of `when`; execution/cluster_state.py waits for them
SELECTOR_WORDS = (
    *("one", "minority", "majority", "all", "proposer", "follower"),
    *("voters", "learners", "serial", "malicious", "beyond"),
)
SELECTOR_SYNONYMS = {"leader": "proposer"}
FOLLOWER = "follower"
RUN_TIME_SELECTORS = ("proposer", FOLLOWER)  # their board is known only when the fault starts
CANDIDATES = "candidates"  # among the parameters of a fault on a `follower`: two voters, of which one is no proposer
SPARED = "spared"  # among those of a fault on the `proposer`: a board that it must not hit, and the one to hit instead
SITE_SELECTOR_PREFIX = "site:"  # prefix of the selector `site:NAME`, which selects that site's boards
DAMAGED_FIRST = "damaged first"  # for the parameter `backup` of a restore
FOR_GOOD = "for_good"  # among a fault's parameters: it is never healed
LASTING_KINDS = ("cut", "isolate", "split", "loss", "delay")  # the kinds that may have it
LASTING_SHAPES = ("halves", "majority-minority")  # a graph that lasts is a topology
SELECTOR_HELP = (
    ", ".join(SELECTOR_WORDS)
    + ', random:K (K boards drawn by the seed), random:K%, site:NAME, or a list of board names such as ["b1"]'
)
# the shapes of a split
MIN_VOTERS_BY_SHAPE = {"halves": 1, "majority-minority": 3, "ring": 4, "bridge": 3, "star": 3, "chain": 3}
SHAPES = tuple(MIN_VOTERS_BY_SHAPE)
NEMESIS_SHAPES = SHAPES[:4]  # with more to draw from, the same seed would give another plan
# Each name maps to its number in the trap command that is sent to a board.
TRAP_POINTS = {"after persist": schema.AFTER_PERSIST, "after send": schema.AFTER_SEND}
TRAP_ACTIONS = {"halt": schema.HALT, "power off": schema.POWER_OFF}
BITROT_BOARD_STATES = ("off", "running")
HAND_OVER = "hand over"  # value of `first`: what a board does before it loses power
AT_THE_END = "at the end"  # value of `arrive`: when the copies of a `duplicate` are delivered
WEAR_MODES = ("fails", "sticks")
LOGIN_REFUSALS = ("not authorised", "unavailable", "no answer", "closed", "closed afterwards")
WEB_ERRORS = ("refused", "silent", "503")
# The ways in which `isolate` can hit users' own firmware -> the action of its link rules.
ISOLATION_ACTIONS = {"dropped": "drop", "resumes": "suspend", "reset": "forget", "no internet": "offline"}
SAG_LEVELS_V = (2.2, 2.45, 2.5, 2.55, 2.6, 2.65)  # for an ESP32: the first resets it, the others make its flash fail
BITROT_BIT_COUNTS = (1, 1, 4, 16, 64)  # any log detects many flips, but a single one only if it checks every record
# Counter -> the microseconds since the start at which it wraps. Each is a multiple of those before, which wrap too.
WRAP_US_BY_COUNTER = {"ticks_us": 2**30, "time_us_32": 2**32, "ticks_ms": 1000 * 2**30, "millis": 1000 * 2**32}
JUMP_RANGE_MS = 20, 3_600_000  # for a clock that counts ticks; a wall clock may also step back, and by years
YEAR_MS, MAX_JUMP_YEARS = 31_557_600_000, 100
HOST = "host"  # in `from` and `to`: the controller with its clients
NOT_SIMULATED = Need("boards that are not simulated", lambda use: not use.rig or use.rig.rung != "sim")


@dataclass(frozen=True)
class FaultParameter:
    """A key that one kind of fault accepts in addition to the common keys.

    type: integer | number | choice | kinds | pattern (for a program's message) | ends (board names or "host") | site |
        sites (two that are connected) | topic | text.
    low, high: for a number. random_values: the values from which a random fault picks.
    is_varied_by_search: whether a search also picks from `random_values`, overriding the campaign's value.
    """

    name: str
    type: str
    low: float = 0
    high: float = 0
    default: float | str | None = None
    required: bool = False
    choices: tuple[str, ...] = ()
    unit: str = ""
    random_values: Sequence[Any] = ()
    is_varied_by_search: bool = False
    meaning: str = field(default="", kw_only=True)  # for the reference; a test requires it
    needs: Need | None = field(default=None, kw_only=True)


# Which part of the host injects a kind: the keys of FAULT_HANDLERS in injector.py.
POWER, SUPPLY, LINKS, BROKER, SITES, CABLE = "power", "supply", "links", "broker", "sites", "cable"
TRAP, MALICIOUS, CONDITION, UPGRADE, RESTORE = "trap", "malice", "condition", "upgrade", "restore"
PAUSE, UPTIME = "pause", "uptime"
DEVICE = "device"  # the kinds that exist only for users' own firmware
WORLD = "world"  # and only for a MicroPython project, whose stand-ins carry them out
# How a kind affects its boards' power.
POWERS_OFF = "off"  # they are powered off as soon as the fault is applied, and its proof confirms that
RESTARTS = "anew"  # they restart at some point during the fault
OFF_WHEN_TRIGGERED = "sprung"  # applying the fault only arms it; they are off from the moment it is proven
# How it affects their journals.
JOURNAL_LOST, JOURNAL_AT_RISK = "lost", "at_risk"
MINORITY_SELECTORS = ("one", "one", "minority", "proposer")  # the selectors from which a random fault picks
# What it cuts off from the rest of the cluster.
ISOLATES_BOARDS, SPLITS_GROUPS = "boards", "groups"
# What it does to the links that it affects.
CUT = "cut"  # no message passes
DOUBTFUL = "doubtful"  # the record cannot say what passes when: a filter, a malicious board, a change of route
SLOWED = "slowed"  # messages pass, but some are lost or late
# What it does to its boards' clocks.
RUNS_OFF, STEPS_AND_WAITS, STEPS_FOR_GOOD, WRAPS = "rate", "step and wait", "step", "wrap"


@dataclass(frozen=True)
class FaultKind:
    """Everything that is known about one kind of fault. `kinds_where` selects kinds by these fields.

    default_selector: None if the kind does not select boards.
    default_duration_s: None if the campaign must give one, 0 if the fault is instantaneous.
    Checks, figures and reports know a kind only by these fields, so a forgotten field causes wrong verdicts.
    """

    name: str
    group: str  # power | link | broker | message | board | firmware | serial | storage | clock | memory
    summary: str
    handler: str
    default_selector: str | None = None
    default_duration_s: float | None = None
    parameters: tuple[FaultParameter, ...] = ()
    power_effect: str = ""  # POWERS_OFF | RESTARTS | OFF_WHEN_TRIGGERED; empty if its boards keep running
    journal_effect: str = ""  # JOURNAL_LOST | JOURNAL_AT_RISK; empty if the journal is unaffected
    stops_broker: bool = False  # or the route to another site's broker, so unselected boards may notice too
    separation: str = ""  # ISOLATES_BOARDS | SPLITS_GROUPS; empty if there is no full separation
    cuts_pairs: bool = False  # no message may pass between the pairs that its proof counts
    withholds_messages: bool = False  # individual messages are lost or late
    measures_failover: bool = False  # if it hits the proposer, the time until another board takes over is measured
    allowed_in_nemesis: bool = False  # may be drawn at random, because it needs nothing that only a person can choose
    # the selectors from which a random fault picks, if there are more than two voters
    random_selectors: tuple[str, ...] = ()
    needs_chip: bool = False  # needs wires to a chip's pins, so it is unavailable on boards that are computers
    link_effect: str = ""  # CUT | DOUBTFUL | SLOWED; empty if every message still arrives in time
    clock_effect: str = ""  # RUNS_OFF | STEPS_AND_WAITS | STEPS_FOR_GOOD | WRAPS
    is_intermittent: bool = False  # what it takes away comes and goes while it lasts
    is_stop_delayed: bool = False  # its boards stop at some time after it is applied, if at all
    interrupts_write: bool = False  # its boards lose power inside a flash operation
    damages_flash: bool = False  # a board may find the damage long after the fault
    freezes_boards: bool = False  # they keep their state and their connections, but do nothing
    may_restart_boards: bool = False  # as a side effect, such as a watchdog that bites
    leaves_command: bool = False  # boards receive it whenever they connect, and may act on it seconds later
    hides_work: bool = False  # a board may show no sign of work, although it keeps its power and its network
    takes_route: bool = False  # boards lose their route to one site's broker, and may take another
    closes_port: bool = False  # attempts to connect do not get as far as a login
    refuses_logins: bool = False
    fails_fast: bool = False  # all boards notice it at once, and each attempt to connect fails at once
    loses_sessions: bool = False  # the broker forgets its subscriptions
    erases_files: bool = False  # the boards rightly lose all that they have stored
    makes_copies: bool = False  # of messages
    needs_length: bool = False  # what it does, or how it is proven, depends on its duration from the start

    @property
    def has_duration(self) -> bool:
        return self.default_duration_s != 0

    @property
    def can_stay_open(self) -> bool:
        """Whether a fault that a test begins without `for_s` lasts until the test heals it."""
        return self.default_duration_s is None and not self.needs_length


_MESSAGE_FILTER_PARAMETERS = (
    FaultParameter("kinds", "kinds", meaning="limits the fault to these types of message, such as `proposal`"),
    FaultParameter(
        "height",
        "integer",
        0,
        2**31,
        meaning="limits the fault to messages whose first field is this position in the replicated log",
    ),
    FaultParameter(
        "body",
        "pattern",
        meaning="for a `[program]`: limits the fault to messages whose JSON body has these fields and values",
    ),
    FaultParameter(
        "nth",
        "integer",
        1,
        1_000_000,
        meaning=(
            "with 3, only the third matching message is affected. Each pair of sender and receiver is counted "
            "separately"
        ),
    ),
    FaultParameter(
        "from", "ends", meaning="the senders whose messages are affected; by default all boards, but not `host`"
    ),
    FaultParameter(
        "to", "ends", meaning="the receivers whose messages are affected; by default all boards, but not `host`"
    ),
)

_VICTIM_PARAMETERS = (
    FaultParameter(
        "to",
        "ends",
        meaning="the boards that receive the false value, by default half of those that are not malicious",
        needs=Need("the kind `equivocate`", lambda use: use.table.values["kind"] == "equivocate"),
    ),
)
_HAND_OVER_PARAMETERS = (
    FaultParameter(
        "first",
        "choice",
        choices=(HAND_OVER,),
        meaning=(
            "a planned shutdown: each board first gets up to 5 s to [hand "
            "over](../../firmware/protocols/hand_over/hand_over.md) its turns to propose. It needs the protocol "
            "`hand_over`"
        ),
    ),
)  # a planned restart, not a crash


# fmt: off
_ALL_KINDS = (
    FaultKind("cut", "power", "the boards lose power until the fault ends",
              POWER, "one", power_effect=POWERS_OFF, random_selectors=MINORITY_SELECTORS, measures_failover=True,
              allowed_in_nemesis=True, parameters=_HAND_OVER_PARAMETERS),
    FaultKind("cycle", "power", "a power cycle: off, then straight back on",
              POWER, "one", 0.3, power_effect=POWERS_OFF, random_selectors=MINORITY_SELECTORS, measures_failover=True,
              allowed_in_nemesis=True, parameters=_HAND_OVER_PARAMETERS),
    FaultKind("power_flap", "power", "the power goes off and on several times in quick succession",
              POWER, "one", 0.0, power_effect=RESTARTS, random_selectors=MINORITY_SELECTORS,
              allowed_in_nemesis=True, is_intermittent=True, parameters=(
                  FaultParameter("times", "integer", 1, 50, default=3, meaning="the number of power cycles"),
                  FaultParameter("period_s", "number", 0.02, 60, default=0.3, unit="seconds",
                                 meaning="the length of one cycle, half of it with the power off"),
              )),
    FaultKind("blackout", "power", "the boards, by default all, lose power together or one after another",
              POWER, "all", power_effect=POWERS_OFF, allowed_in_nemesis=True, parameters=(
                  FaultParameter("stagger_s", "number", 0, 60, default=0, unit="seconds",
                                 meaning="the pause between switching off one board and the next"),
              )),
    FaultKind("reset", "power", "the board is restarted, normally with the power on: by its reset pin, or from its"
              " MicroPython prompt",
              POWER, "one", 0.0, power_effect=RESTARTS, random_selectors=MINORITY_SELECTORS, allowed_in_nemesis=True),
    FaultKind("cut_mid_write", "power", "the power fails partway through a chosen flash write or erase",
              POWER, "one", 0.5, power_effect=OFF_WHEN_TRIGGERED, allowed_in_nemesis=True, needs_chip=True,
              interrupts_write=True, parameters=(
                  FaultParameter("operation", "integer", 1, 100_000, default=1,
                                 random_values=range(1, 21), is_varied_by_search=True,
                                 meaning="which flash write or erase is interrupted, counted from the start of the"
                                 " fault"),
                  FaultParameter("byte", "integer", 0, 4096, default=7,
                                 random_values=range(256), is_varied_by_search=True,
                                 meaning="how far that flash operation gets before the power fails: in bytes for a"
                                 " write that is longer than this, and in 256ths of the whole for an erase"),
              )),
    FaultKind("cut_new_file", "power", "the boards start from a fresh flash, and lose power when their program has"
              " created a file, before that has any contents",
              WORLD, "all", 0.5, power_effect=RESTARTS, is_intermittent=True, erases_files=True, parameters=(
                  FaultParameter("nth", "integer", 1, 8, default=1,
                                 meaning="which of the files that the program creates is left empty"),
                  FaultParameter("within_s", "number", 1, 86_400, default=30, unit="seconds",
                                 meaning="how long after the start the fault waits for that file"),
              )),
    FaultKind("sag", "power",
              "the supply voltage drops to a chosen level and recovers; the boards may keep running or restart",
              SUPPLY, "one", 0.5, power_effect=RESTARTS, allowed_in_nemesis=True,
              is_intermittent=True, is_stop_delayed=True, damages_flash=True, hides_work=True, parameters=(
                  FaultParameter("to_v", "number", 0, 5.25, required=True, unit="volts", random_values=SAG_LEVELS_V,
                                 meaning="the lowered supply voltage, which is held for `for_s`"),
                  FaultParameter("down_s", "number", 0, 3600, default=0.1, unit="seconds",
                                 meaning="how long the voltage takes to fall to `to_v`"),
                  FaultParameter("up_s", "number", 0, 3600, default=0.1, unit="seconds",
                                 meaning="how long the voltage takes to rise back to normal"),
                  FaultParameter("dip_v", "number", 0, 5.25, unit="volts",
                                 meaning="the voltage of a short dip in the middle of the sag",
                                 needs=Need("a higher `to_v`", lambda use: use.get("dip_v") < use.get("to_v"))),
                  FaultParameter("dip_s", "number", 0.001, 60, default=0.02, unit="seconds",
                                 meaning="the length of the dip to `dip_v`, limited to `for_s`",
                                 needs=Need("`dip_v`", lambda use: "dip_v" in use.table)),
                  FaultParameter("times", "integer", 1, 100_000, default=1, meaning="the number of sags"),
                  FaultParameter("period_s", "number", 0, 3600, default=1, unit="seconds",
                                 meaning="the time from the start of one sag to the start of the next, unless a sag"
                                 " takes longer", needs=Need("`times` above 1", lambda use: use.get("times") > 1)),
              )),
    FaultKind("isolate", "link", "all network messages to and from the boards are dropped, including the host's",
              LINKS, "one", separation=ISOLATES_BOARDS, random_selectors=MINORITY_SELECTORS, cuts_pairs=True,
              allowed_in_nemesis=True, link_effect=CUT, parameters=(
                  FaultParameter("way", "choice", choices=tuple(ISOLATION_ACTIONS),
                                 meaning="with your own firmware: [what becomes of the open connection]"
                                 "(outage-tests.md#dead-connections); by default it is `dropped`"),
              )),
    FaultKind("split", "link", "a network partition: the groups of boards cannot reach each other",
              LINKS, separation=SPLITS_GROUPS, cuts_pairs=True, allowed_in_nemesis=True, link_effect=CUT),
    FaultKind("one_way", "link", "messages in one direction are lost",
              LINKS, cuts_pairs=True, link_effect=CUT, parameters=(
                  FaultParameter("from", "ends", required=True, meaning="the senders whose messages are lost"),
                  FaultParameter("to", "ends", required=True,
                                 meaning="the receivers that no longer get messages from those senders"),
              )),
    FaultKind("loss", "link", "a percentage of the messages that the boards exchange is lost",
              LINKS, "all", allowed_in_nemesis=True, link_effect=SLOWED, hides_work=True, parameters=(
                  FaultParameter("percent", "number", 0.1, 100, required=True, unit="percent", random_values=(5.0,
                                 10.0, 20.0), meaning="the share of the messages that is lost. With your own firmware,"
                                 " or Linux's traffic control (`tc`), it is a share of TCP packets, which are then sent"
                                 " again"),
              )),
    FaultKind("delay", "link", "the messages that the boards exchange are delayed",
              LINKS, "all", allowed_in_nemesis=True, link_effect=SLOWED, hides_work=True, parameters=(
                  FaultParameter("ms", "number", 1, 60_000, required=True, unit="milliseconds", random_values=(20.0,
                                 50.0, 100.0), meaning="the delay that is added to each message"),
              )),
    FaultKind("bandwidth", "link", "the messages that the boards exchange are rate-limited",
              LINKS, "all", allowed_in_nemesis=True, link_effect=SLOWED, hides_work=True, parameters=(
                  FaultParameter("bytes_per_s", "number", 100, 1e9, required=True, unit="bytes per second",
                                 random_values=(4000.0, 16000.0), meaning="the highest rate from each sender to each"
                                                " receiver. If the rig causes the fault with Linux's traffic control"
                                                " (`tc`), the limit applies to all traffic to a board together"),
              )),
    FaultKind("link_flap", "link", "the boards are isolated and reconnected several times",
              LINKS, "one", random_selectors=MINORITY_SELECTORS, allowed_in_nemesis=True, needs_length=True,
              link_effect=CUT, is_intermittent=True, parameters=(
                  FaultParameter("times", "integer", 1, 50, default=3,
                                 meaning="how many times the network is cut within `for_s`"),
              )),
    FaultKind("roaming", "link", "an access point goes down, and all its boards lose Wi-Fi until it returns. Where the"
              " rig cannot take Wi-Fi away, only their connections to the broker fail",
              LINKS, "all", separation=ISOLATES_BOARDS, random_selectors=("minority", "all"), allowed_in_nemesis=True,
              link_effect=CUT, closes_port=True, parameters=(
                  FaultParameter("channel", "integer", 1, 13,
                                 meaning="for a MicroPython project: the channel on which the access point returns"),
              )),
    FaultKind("slow_join", "link", "the boards' next join of Wi-Fi is slow. Combine it with a fault that makes them"
              " join, and let it outlast that by `join_s`",
              WORLD, "all", parameters=(
                  FaultParameter("join_s", "number", 0.8, 60, default=8, unit="seconds",
                                 meaning="how long the join takes, instead of 0.8 s"),
              )),
    FaultKind("web_error", "link", "the web servers that the boards call fail",
              WORLD, "all", parameters=(
                  FaultParameter("way", "choice", default=WEB_ERRORS[0], choices=WEB_ERRORS,
                                 meaning="whether a server refuses the connection, never answers the request, or"
                                 " answers with that status and a text that is not JSON"),
              )),
    FaultKind("broker_kill", "broker", "the broker is killed, and restarts without its state",
              BROKER, stops_broker=True, allowed_in_nemesis=True,
              link_effect=CUT, closes_port=True, fails_fast=True, loses_sessions=True),
    FaultKind("broker_stall", "broker", "the broker stops responding, and resumes later",
              BROKER, stops_broker=True, allowed_in_nemesis=True, link_effect=CUT),
    FaultKind("broker_off", "broker", "like `broker_kill`, but nothing answers at its port, as when its machine is off",
              DEVICE, stops_broker=True, closes_port=True, loses_sessions=True),
    FaultKind("broker_refuse", "broker", "the broker drops its clients and refuses their logins",
              DEVICE, refuses_logins=True, fails_fast=True, parameters=(
                  FaultParameter("reason", "choice", default=LOGIN_REFUSALS[0], choices=LOGIN_REFUSALS,
                                 meaning="the error with which the broker answers an MQTT login, or"
                                 " [what it does instead](faults.md#brokers)"),
                  FaultParameter("tries", "integer", 1, 1000, default=1,
                                 meaning="how often each board must be [refused](faults.md#brokers)"),
              )),
    FaultKind("broker_drop", "broker", "the boards' connections to the broker are reset repeatedly, each time after all"
              " boards have reconnected",
              DEVICE, None, 25.0, is_intermittent=True, parameters=(
                  FaultParameter("times", "integer", 1, 10_000, default=25,
                                 meaning="how many times the connections are [reset](faults.md#brokers)"),
                  FaultParameter("way", "choice", choices=("closed",),
                                 meaning="the connections are closed in order, instead of being reset"),
              )),
    FaultKind("broker", "broker", "one site's broker is killed, and restarts without its state; the others stay up",
              SITES, stops_broker=True, link_effect=CUT, takes_route=True, loses_sessions=True, parameters=(
                  FaultParameter("site", "site", required=True, meaning="the site whose broker is killed"),
              )),
    FaultKind("bridge", "broker", "the bridge between the brokers of two sites is cut; each side runs on its own",
              SITES, stops_broker=True, link_effect=CUT, needs_length=True, parameters=(
                  FaultParameter("between", "sites", required=True,
                                 meaning="two neighbouring sites, in the order of `[sites]`"),
              )),
    FaultKind("uplink", "link",
              "the selected boards can no longer connect to one site's broker, which keeps running and stays reachable"
              " by other routes",
              SITES, "one", link_effect=CUT, takes_route=True, parameters=(
                  FaultParameter("site", "site", required=True,
                                 meaning="the site whose broker the selected boards can no longer reach"),
              )),
    FaultKind("drop", "message", "the messages that match a filter, such as a type or a sender, are dropped",
              LINKS, withholds_messages=True, link_effect=CUT, parameters=_MESSAGE_FILTER_PARAMETERS),
    FaultKind("hold", "message", "the messages that match a filter are held back until the fault ends",
              LINKS, withholds_messages=True, link_effect=CUT, parameters=_MESSAGE_FILTER_PARAMETERS),
    FaultKind("duplicate", "message", "the messages that match a filter are delivered several times",
              LINKS, makes_copies=True, parameters=(
                  *_MESSAGE_FILTER_PARAMETERS,
                  FaultParameter("copies", "integer", 1, 10, default=1, meaning="how many extra copies are delivered"),
                  FaultParameter("late_ms", "integer", 1, 600_000, unit="milliseconds",
                                 meaning="the copies arrive this much later, even if the fault has ended by then, or"
                                 " other faults drop the original or cut the link; by default they follow at once"),
                  FaultParameter("arrive", "choice", choices=(AT_THE_END,),
                                 meaning="like `late_ms`, but the copies are kept until the fault ends"),
              )),
    FaultKind("retained_command", "message", "a command is left on the broker as a retained MQTT message, so a board"
              " receives it again each time it subscribes",
              DEVICE, "all", may_restart_boards=True, leaves_command=True, hides_work=True, parameters=(
                  FaultParameter("topic", "topic", required=True,
                                 meaning="the MQTT topic of the retained command, which may have `{board}`"),
                  FaultParameter("text", "text", required=True,
                                 meaning="the payload of the retained message; `{board}` becomes the board's name"),
              )),
    FaultKind("silent_visitor", "message", "a visitor connects to a board's web server, and sends no request. The"
              " server has `for_s` to give up on it",
              WORLD, "all", may_restart_boards=True, hides_work=True, parameters=(
                  FaultParameter("port", "integer", 1, 65_535, default=80, meaning="the port of that server"),
                  FaultParameter("way", "choice", default="stays", choices=("stays", "leaves"),
                                 meaning="whether the visitor never closes its connection, or does so after a second"),
              )),
    FaultKind("trap", "board", "the firmware halts, shuts down or resets at an exact point: right after it has written"
              " to flash, or has sent messages",
              TRAP, "one", 0.5, power_effect=OFF_WHEN_TRIGGERED, allowed_in_nemesis=True, parameters=(
                  FaultParameter("point", "choice", default="after persist", choices=tuple(TRAP_POINTS),
                                 random_values=tuple(TRAP_POINTS),
                                 meaning="when the board stops: right after it has written its state to flash, or has"
                                 " sent messages"),
                  FaultParameter("count", "integer", 1, 1_000_000, default=1,
                                 random_values=range(1, 31), is_varied_by_search=True,
                                 meaning="the board stops when it has reached `point` this many times"),
                  FaultParameter("action", "choice", default="power off", choices=tuple(TRAP_ACTIONS),
                                 meaning=("whether the board hangs or shuts down. A real ESP32 shuts down into deep "
"sleep, and a real Pico resets; Brownout then switches its outlet off. A local "
"rig without power switches always uses `halt`")),
              )),
    FaultKind("pause", "board", "the board freezes and then resumes, as in a long garbage collection or erase",
              PAUSE, "one", separation=ISOLATES_BOARDS, needs_length=True,
              link_effect=CUT, freezes_boards=True, may_restart_boards=True, hides_work=True),
    *(
        FaultKind(name, "board", f"a malicious board {summary}", MALICIOUS, "malicious", 2.0, _VICTIM_PARAMETERS,
                  link_effect=DOUBTFUL)
        for name, summary in (
            ("silent", "sends nothing to other boards"),
            ("equivocate", "sends different values to different boards"),
            ("lie", "sends false hashes and values"),
            ("replay_old", "resends old messages"),
            ("delay_votes", "delays its proposals and votes"),
            ("corrupt", "sends messages with flipped bytes"),
        )
    ),
    FaultKind("upgrade", "firmware", "the boards are flashed with an imitation of a newer release of Brownout's"
              " firmware, and are power-cycled",
              UPGRADE, "one", 0.3, power_effect=POWERS_OFF, is_stop_delayed=True),
    FaultKind("unplug", "serial", "the serial cable is unplugged", CABLE, "one", allowed_in_nemesis=True,
              link_effect=CUT, may_restart_boards=True, hides_work=True),
    FaultKind("wipe", "storage", "the board's journal is erased while its power is off",
              POWER, "one", 0.5, power_effect=POWERS_OFF, journal_effect=JOURNAL_LOST, needs_chip=True),
    FaultKind("restore", "storage",
              "like `wipe`, but the board then gets a backup of its state that the host took before the power cut. The"
              " campaign's `protocols` must include `recovery`",
              RESTORE, "one", 0.5, power_effect=POWERS_OFF, journal_effect=JOURNAL_LOST, needs_chip=True, parameters=(
                  FaultParameter("age_s", "number", 0, 3600, default=1.0, unit="seconds",
                                 meaning="how long before the power cut the backup is taken"),
                  FaultParameter("backup", "choice", choices=(DAMAGED_FIRST,),
                                 meaning="the board first gets a damaged copy of the backup, which it must refuse"),
              )),
    FaultKind("bitrot", "storage", "bits flip in the journal's older blocks, and the board restarts",
              CONDITION, "one", 0.5, power_effect=RESTARTS, journal_effect=JOURNAL_LOST,
              damages_flash=True, parameters=(
                  FaultParameter("bits", "integer", 1, 4096, default=16, random_values=BITROT_BIT_COUNTS,
                                 is_varied_by_search=True, meaning="how many bits flip. One of them always damages a "
                                     "stored record"),
                  FaultParameter("board", "choice", default="off", choices=BITROT_BOARD_STATES,
                                 meaning="whether the board is off or running while the bits flip"),
              )),
    FaultKind("full", "storage", "erases and writes of the journal fail because there is no space left",
              CONDITION, "one"),
    FaultKind("worn", "storage",
              "sectors of the journal wear out: erases and writes fail, or silently do nothing",
              CONDITION, "one", journal_effect=JOURNAL_AT_RISK, damages_flash=True, parameters=(
                  FaultParameter("sectors", "integer", 1, 32, default=24,
                                 meaning="how many of the journal's 32 flash sectors wear out; at most all of them, if"
                                 " the campaign makes the journal smaller"),
                  FaultParameter("after", "integer", 0, 1_000_000, default=0,
                                 meaning="roughly how many more writes and erases of the journal succeed before the"
                                 " worn sectors begin to fail"),
                  FaultParameter("way", "choice", default="fails", choices=WEAR_MODES,
                                 meaning="whether a worn sector reports an error, or silently keeps its content"),
              )),
    FaultKind("skew", "clock",
              "the board's clock jumps ahead; after the fault's duration, it stops until real time catches up",
              CONDITION, "one", clock_effect=STEPS_AND_WAITS, needs_length=True, parameters=(
                  FaultParameter("ms", "integer", 20, 3_600_000, required=True, unit="milliseconds",
                                 meaning="how far the clock is set ahead"),
              )),
    FaultKind("drift", "clock", "the board's clock runs too fast or too slow",
              CONDITION, "one", clock_effect=RUNS_OFF, needs_length=True, parameters=(
                  FaultParameter("ppm", "integer", -900_000, 9_000_000, required=True, unit="parts per million",
                                 meaning="the clock's rate error; a negative value makes it slow"),
              )),
    FaultKind("jump", "clock", "the board's clock jumps forward and stays ahead. With your own MicroPython program, the"
              " date and time step in either direction, and the ticks go on",
              CONDITION, "one", 0.0, clock_effect=STEPS_FOR_GOOD, parameters=(
                  FaultParameter("ms", "integer", -MAX_JUMP_YEARS * YEAR_MS, MAX_JUMP_YEARS * YEAR_MS,
                                 unit="milliseconds", meaning="how far the clock jumps. Except with your own program"
                                 f" for MicroPython, it is required, and from {JUMP_RANGE_MS[0]} ms to an hour"),
                  FaultParameter("years", "integer", -MAX_JUMP_YEARS, MAX_JUMP_YEARS,
                                 meaning="with your own MicroPython program: years of 365.25 days, added to `ms`"),
              )),
    FaultKind("uptime", "clock", "the board restarts with its clock set far ahead, so that a time counter such as"
              " `millis()` overflows at the end of the fault's duration, or sooner if it cannot count that long",
              UPTIME, "one", 5.0, power_effect=RESTARTS, clock_effect=WRAPS, parameters=(
                  FaultParameter("counter", "choice", default="millis", choices=tuple(WRAP_US_BY_COUNTER),
                                 meaning="the [time counter](faults.md#clocks) that overflows"),
              )),
    FaultKind("age", "clock", "the values of `ticks_ms()` that a program does not renew grow 6.3 days old, which is"
              " more than `ticks_diff` can tell. They stay so until the board restarts",
              WORLD, "all", may_restart_boards=True, hides_work=True, needs_length=True),
    FaultKind("pressure", "memory",
              "the boards' heap is filled until only a chosen amount is free; a restart frees it. The simulator instead"
              " makes an allocation fail at random",
              CONDITION, "one", parameters=(
                  FaultParameter("kib", "integer", 0, 128, default=8, unit="kibibytes",
                                 meaning="how much heap memory stays free", needs=NOT_SIMULATED),
              )),
)
# fmt: on


KINDS: dict[str, FaultKind] = {kind.name: kind for kind in _ALL_KINDS}


SYNONYMS = {"partition": "split"}  # aliases, accepted in campaigns and on the command line


def canonical_kind_name(name: str) -> str:
    """Returns the canonical name of a kind, given that name or a synonym."""
    return SYNONYMS.get(name, name)


def kinds_where(predicate: Callable[[FaultKind], object]) -> tuple[str, ...]:
    """Returns the names of the kinds that satisfy the predicate, in table order."""
    return tuple(kind.name for kind in _ALL_KINDS if predicate(kind))


def kind_named(name: str) -> FaultKind:
    """Returns the row of a recorded fault. A kind that only a later release knows gets one that claims nothing."""
    return KINDS.get(name) or FaultKind(name, "", "", "")


ROAMING = "roaming"  # affects all boards on one access point; see execution/faults/radio.py
POWER_FAULTS = frozenset(kinds_where(lambda kind: kind.handler == POWER))
BROKER_FAULTS = frozenset(kinds_where(lambda kind: kind.handler == BROKER))
LINK_KINDS = kinds_where(lambda kind: kind.handler == LINKS)  # applied as link rules: see contracts.Link
# While these last, a board can still connect to its broker.
KEEPS_CONNECTIONS_KINDS = frozenset(kinds_where(lambda kind: kind.handler in (LINKS, CONDITION, MALICIOUS))) - {
    "isolate",
    "link_flap",
    ROAMING,
}
SITE_KINDS = kinds_where(lambda kind: kind.handler == SITES)  # affect sites' brokers and the routes to them
BYZANTINE_KINDS = kinds_where(lambda kind: kind.handler == MALICIOUS)  # in the order of adversary.py's behaviours
PAIR_CUT_KINDS = frozenset(kinds_where(lambda kind: kind.cuts_pairs))
JOURNAL_LOSS_KINDS = frozenset(kinds_where(lambda kind: kind.journal_effect == JOURNAL_LOST))
SUPPLY_KINDS = kinds_where(lambda kind: kind.handler == SUPPLY)
CABLE_KINDS = kinds_where(lambda kind: kind.handler == CABLE)
DEVICE_KINDS = kinds_where(lambda kind: kind.handler == DEVICE)
WORLD_KINDS = kinds_where(lambda kind: kind.handler == WORLD)
CLOCK_KINDS = kinds_where(lambda kind: kind.group == "clock")
FLICKER_KINDS = frozenset(kinds_where(lambda kind: kind.handler == POWER and kind.is_intermittent))
CHIP_ONLY_KINDS = kinds_where(lambda kind: kind.needs_chip)
DESK_KINDS = (  # these need no switched power or wiring, only links, the broker or the board itself
    "reset",
    *kinds_where(lambda kind: kind.handler in (LINKS, BROKER, DEVICE, MALICIOUS, TRAP)),
)
NEMESIS_KINDS = kinds_where(lambda kind: kind.allowed_in_nemesis)  # the kinds that a [nemesis] may draw


# Faults that act on a board from outside, and so work with any firmware.
BLACK_BOX_FAULTS = (
    *("cut", "cycle", "power_flap", "blackout", "reset", "cut_mid_write", "sag", "pause", "uptime", "jump"),
    *("isolate", "split", "one_way", "loss", "delay", "bandwidth", "link_flap", "roaming", "duplicate"),
    *("broker_kill", "broker_stall", "broker_off", "broker_refuse", "broker_drop", "retained_command", "unplug"),
    *WORLD_KINDS,
)
# Emulated chips have no network when they run users' own firmware.
WIRED_FAULTS = (*POWER_FAULTS, *SUPPLY_KINDS, *CABLE_KINDS, PAUSE, UPTIME)
