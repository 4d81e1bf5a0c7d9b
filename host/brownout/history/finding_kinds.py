"""The kinds of violation, and what a user can do about a check that is unknown. Both are stored in verdict.json."""

from enum import StrEnum


class FindingKind(StrEnum):
    """Of violations at the same time, the kind that is listed first is told, since it may explain the others."""

    CRASH = "crash"  # the firmware stopped, or restarted by itself
    LOST = "lost"  # something that was acknowledged or stored is gone
    CONTRADICTION = "contradiction"  # two steps or answers cannot both be right, or a step breaks a rule
    STALE = "stale"  # an answer lacks something newer, which is not known to be lost
    REFUSAL = "refusal"  # a board did not work, or did not serve what it owed
    LATE = "late"  # a time limit ran out


class Rule(StrEnum):
    """The rules for which other code asks. A check may name further ones, to keep its findings in separate groups."""

    HANG = "hang"  # a program did not finish a step
    LEAK = "leak"  # free memory falls with each reconnect
    IDLE_AFTER_LOGIN = "idle after login"  # a board is connected again, but does not work
    NO_WEB_CALL = "no web call"  # a board no longer calls its web server


class Remedy(StrEnum):
    RAISE_LIMIT = "it happened in the end, so raise the limit if that time is acceptable"
    WAIT = "wait for its end; `brownout watch` follows it"
    RUN_TO_END = "run it again, to its end"
    COPY_FOLDER = "copy the run's folder again"
    KEEP_FILES = "make that board's disk keep its files; `brownout rig doctor` tests that"
    SLOW_BOOT = "read that board's log in serial/, and raise its `boots_within_s` if it is only slow"
    SUSPECT_FIRMWARE = (
        "suspect that board's firmware, and read its log in serial/; `unexplained_at_most` allows some of these"
    )
    MEND_EQUIPMENT = "repair the equipment (`brownout rig doctor`), then run `brownout heal`"
    CHECK_CABLE = "check that board's USB cable, or allow the loss with `lost_boards_at_most`"
    CHECK_LOST_BOARD = "check that board's supply and cable, or allow the loss with `lost_boards_at_most`"
    CHECK_SUPPLY = "check that board's supply and cable, then the rig with `brownout rig doctor`"
    ALLOW_UNJUDGED = "run it again, or allow some with `unjudged_faults_percent`"
    SEPARATE_SWITCHES = "use a hub that switches each port by itself; `uhubctl` marks those with ppps"
    LONGER_FAULT = "let the fault last longer, or add load for it to act on"
    ADD_LOAD = "add load for it to act on"
    SEPARATE_FAULTS = (
        "let it begin after the fault that it overlaps; in [nemesis], make `every_s` longer than `for_s` and a boot"
    )
    LONGER_WAIT = "raise that wait's `within_s`, or look whether a fault prevents what it waits for"
    LOOSEN_SCRIPT = "leave more time before that step, or give each request a `client` of its own"
    LEFT_STEPS = "fixed code may do that; if the file also passes with the bug put back, find and shrink it again"
    UNCHECKED_STEPS = "put the bug back; if the file fails, shrink that run, and if not, find and shrink the bug again"
    STALE_STEPS = (
        "the steps no longer fit the code: correct that one, or put the bug back, and find and shrink it again"
    )
    NOT_MENDED = "the bug is not fixed: see it with --rig sim, or run this again on a quiet machine"
    SHRINK_FOR_RIG = "run it with --rig sim, then restate that run for this rig with `brownout shrink --rig RIG`"
    FREE_THE_HOST = "stop other work on this computer, use fewer boards, or use the simulator (--rig sim)"
    SEND_LESS = "find out why the firmware sends so many messages, or lower the load"
    RELIEVE_GATEWAY = (
        "stop other work on the gateway, and let `brownout rig qualify` measure it again; if the rate of messages is"
        " far above the usual one, suspect the firmware"
    )
    CHECK_SWITCHES = "check the rig with `brownout rig doctor`, and its switches with `brownout rig qualify`"
    MORE_LOAD = "raise `duration_s` or `operations_per_s` in the campaign"
    MORE_OPERATIONS = "add an [[operation]] after the last fault, and as many in all as `operations_at_least` asks for"
    START_THE_PROTOCOL = "let the protocol begin in `on_start`, `on_tick` or a timer, and read the run's warnings"
    ADD_AN_OUTAGE = "add a [[fault]] that stops the health signal; `brownout sweep` only needs metrics"
    LET_FAULTS_COME = "let the faults come sooner than the end of the campaign or `until`, on a rig that has them"
    ADD_A_CHECK = "add clients in [workload], or a rule in the file of [checks]; `brownout sweep` only needs metrics"
    CONNECT_CABLES = "connect each board's USB cable, so that its events do not depend on Wi-Fi, or lower the load"
    FEWER_OVERLAPS = "use more keys or fewer clients, so that fewer operations overlap on one key"
    READ_EVIDENCE = "read this check's evidence in the report, remove the cause, and run it again"
