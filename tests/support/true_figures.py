"""Computes every figure by brute force from the boards' real states, as docs/concepts/convergence.md defines it.

It shares no code with the product, and must not import any. Times are in nanoseconds until a figure is written down.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from statistics import median
from typing import NamedTuple

MS = 1_000_000
TOGETHER = 50 * MS
JOIN_LIMIT = 15_000 * MS
CLOCK_ERROR = 5 * MS
NOTHING = (0, 0)
REFUSALS = ("busy", "refused", "stale", "unsent")


class Between(NamedTuple):
    """A share that depends on the exact moment at which it is taken."""

    low: float
    high: float


class Downtime(NamedTuple):
    """The bounds of a downtime: the longest time without a quorum, and the longest without an answer.

    waited_ms: the longest time in which clients waited in vain, which the stated error has to reach.
    """

    low_ms: float
    high_ms: float
    waited_ms: float = 0.0

    def admits(self, reported, tolerance_ms):
        reported = reported if isinstance(reported, dict) else {"ms": reported or 0.0}
        is_covered = self.waited_ms <= reported["ms"] + reported.get("error_ms", math.inf) + tolerance_ms
        return is_covered and self.low_ms - tolerance_ms <= reported["ms"] <= self.high_ms + tolerance_ms


class Moment(NamedTuple):
    """The world from `at` on. had: board -> key -> the newest version that it has had since it last lost its store."""

    at: int
    running: frozenset
    boards: dict
    had: dict
    cuts: dict


class Time(NamedTuple):
    ms: float
    is_unfinished: bool = False


def rank_of(count, percent):
    return max(1, math.ceil(count * percent / 100))


def pick(times, percent):
    """A percentile is exact only if it would stay the same however long the unfinished times turned out to be."""

    def select(values):
        return median(values) if percent == 50 else sorted(values)[rank_of(len(times), percent) - 1]

    least = select(time.ms for time in times)
    most = select(math.inf if time.is_unfinished else time.ms for time in times)
    return Time(least, most > least)


def write_time(time):
    return None if time is None else {"ms": time.ms, "more_than": time.is_unfinished}


def summarise(times):
    if not times:
        return {"count": 0}
    picks = {
        name: pick(times, percent)
        for name, percent in (("min", 0), ("p50", 50), ("p90", 90), ("p99", 99), ("max", 100))
    }
    return {
        "count": len(times),
        **{name: time.ms for name, time in picks.items()},
        "unfinished": sum(time.is_unfinished for time in times),
        "more_than": [name for name, time in picks.items() if time.is_unfinished],
    }


def write_median(times):
    middle = times and pick(times, 50)
    return (
        {"median": middle.ms, "more_than": middle.is_unfinished, "count": len(times), "low": None, "high": None}
        if times
        else None
    )


class Truth:
    """shift_change, shift_update: given a board and the time of one of its changes or writes, how much later that is
    taken to be. stop_shifts: board, or (board, time) -> the same for its stops.
    """

    def __init__(self, observation, shift_change=lambda board, at: 0, shift_update=None, stop_shifts=None):
        self.history = history = observation.history
        self.zero, self.end = history.manifest["began_ns"], history.manifest["ended_ns"]
        self.numbers = {name: number for number, name, _ in history.manifest["roster"]}
        self.voters = {name for _, name, weight in history.manifest["roster"] if weight}
        self.protocols = history.manifest["protocols"]
        shift_update = shift_update or shift_change
        self.event_times = {key: at + shift_change(key[0], at) for key, at in observation.event_times_ns.items()}
        self.moments = self.replay(observation, shift_change, stop_shifts or {})
        self.starts = [moment.at for moment in self.moments]
        writers = {number: name for name, number in self.numbers.items()}
        self.updates = sorted(
            (at + shift_update(writers[writer], at), key, (stamp, writer))
            for key, stamp, writer in sorted(observation.held)
            for at in [observation.created_ns[key, stamp, writer]]
        )
        self.spreads = {share: [self.spread(*update, share) for update in self.updates] for share in (0.5, 0.9, 1)}
        self.requests = self.read_requests()
        self.faults = self.read_faults(observation)
        self.alarms = {
            "false_suspicions": self.find_false_alarms("suspects"),
            "false_deaths": self.find_false_alarms("dead"),
        }

    # The world.

    def replay(self, observation, shift_change, stop_shifts):
        changes, last_at = [], {}
        for at, board, state in observation.states:
            shift = (
                stop_shifts.get((board, at), stop_shifts.get(board, 0)) if state is None else shift_change(board, at)
            )
            last_at[board] = max(last_at.get(board, 0), at + shift)
            changes.append((last_at[board], "state", board, state))
        changes.sort(key=lambda change: change[0])
        running, switches = set(), []
        for at, _, board, state in changes:
            if (state is not None) != (board in running):
                running ^= {board}
                switches.append((at, frozenset(running)))
        groups = []  # a stop, or the starts within TOGETHER of the first of them
        for (_, before), (at, boards) in zip([(0, frozenset()), *switches], switches, strict=False):
            if boards > before and groups and groups[-1][0] is not None and at - groups[-1][0] < TOGETHER:
                groups[-1][1:] = at, boards
            else:
                groups.append([at if boards > before else None, at, boards])
        changes += [(at, "running", None, boards) for _, at, boards in groups]
        changes += [(at, "links", cause, pairs) for at, cause, pairs in observation.links]
        moments = [Moment(-1, frozenset(), {}, {board: {} for board in self.numbers}, {})]
        forgotten, holders = {}, set()
        for at, what, name, value in sorted(changes, key=lambda change: change[0]):
            moment = moments[-1]._replace(at=at)
            if what == "running":
                moment = moment._replace(running=value)
            elif what == "links":
                moment = moment._replace(cuts={**moment.cuts, name: value})
            elif value is not None:
                had = {board: dict(versions) for board, versions in moment.had.items()}
                if value.is_wiped:
                    had[name] = {}
                    holders.discard(name)
                    if not holders:
                        forgotten, had = {}, {board: {} for board in had}
                elif name in moment.boards:
                    for key, item in moment.boards[name].store.items():
                        if key not in value.store:
                            forgotten[key] = max(item[:2], forgotten.get(key, NOTHING))
                holders |= {name} if value.store else set()
                boards = {**moment.boards, name: value}
                for board, state in boards.items():
                    for key in {*state.store, *forgotten}:
                        version = state.store[key][:2] if key in state.store else forgotten[key]
                        had[board][key] = max(version, had[board].get(key, NOTHING))
                moment = moment._replace(boards=boards, had=had)
            if moments[-1].at == at:
                moments.pop()
            moments.append(moment)
        return moments

    def at(self, time):
        return self.moments[bisect_right(self.starts, time) - 1]

    def since(self, time):
        index = bisect_right(self.starts, time)
        yield self.moments[index - 1]._replace(at=time)
        yield from self.moments[index:]

    def time_until(self, start, condition):
        at = next((moment.at for moment in self.since(start) if condition(moment)), None)
        return Time(max(0, self.end - start) / MS, True) if at is None else Time((at - start) / MS)

    def read_faults(self, observation):
        faults = []
        for fault_id in dict.fromkeys(record.id for record in self.history.faults):
            stages = {str(record.stage): record for record in reversed(self.history.faults) if record.id == fault_id}
            if "applied" in stages:
                kind = stages["applied"].kind
                begin = stages["applied"].at_ns
                if "proven" in stages and {"operation", "point"} & set(stages["applied"].evidence):  # it was only armed
                    stops = [stop for stop in observation.stops if stop[0] <= stages["proven"].at_ns]
                    begin = max(at for at, board in stops if board in stages["applied"].boards)
                is_healed = "healed" in stages
                reported = stages["healed"].evidence if is_healed else {}
                end = reported.get("undone_ns", stages["healed"].at_ns) if is_healed else self.end
                if kind == "link_flap" and is_healed:  # it is recorded as healed after a further pause
                    end = max(
                        at for at, cause, _ in observation.links if cause in observation.causes[fault_id] and at < end
                    )
                boots = [
                    boot
                    for boot in observation.boots
                    if isinstance(entry := reported.get(boot["board"]), dict) and entry.get("boot") == boot["number"]
                ]
                faults.append(
                    {
                        "id": fault_id,
                        "kind": kind,
                        "boards": stages["applied"].boards,
                        "planned": stages["planned"].at_ns,
                        "begin": begin,
                        "end": end,
                        "causes": observation.causes[fault_id],
                        "stops": fault_id in observation.stopping,
                        "is_healed": is_healed,
                        "is_proven": "proven" in stages and "unproven" not in stages,
                        "boots": boots,
                        "slow_joins": [boot["cut_off_until"] for boot in boots if "cut_off_until" in boot],
                        "switched_on": {
                            boot["board"]
                            for boot in boots
                            if abs(reported[boot["board"]].get("powered_ns", math.inf) - boot["powered"]) < TOGETHER
                        },
                    }
                )
        return faults

    # The store and the log.

    def spread(self, written, key, version, share):
        def is_reached(moment):
            holders = [board for board in moment.running if moment.had[board].get(key, NOTHING) >= version]
            return moment.running and len(holders) >= share * len(moment.running) - 1e-9

        return self.time_until(written, is_reached)

    def stale_share(self, updates, delay):
        reads = [
            moment.had[board].get(key, NOTHING) < version
            for written, key, version in updates
            if written + delay <= self.end
            for moment in [self.at(written + delay)]
            for board in moment.running
        ]
        return sum(reads) / len(reads) if reads else None

    def stale_range(self, updates, delay):
        shares = [self.stale_share(updates, max(0, delay + error)) for error in (-CLOCK_ERROR, 0, CLOCK_ERROR)]
        known = [share for share in shares if share is not None]
        return None if shares[1] is None else Between(min(known), max(known))

    def catch_up_store(self, healed, only=None, gone=frozenset()):
        then = self.at(healed)
        survivors, only = then.running - gone, frozenset(then.boards) - gone if gone else only
        versions_at_heal = [(key, version) for board in survivors for key, version in then.had[board].items()]
        return self.time_until_all(
            healed,
            only,
            lambda moment, board: all(
                moment.had[board].get(key, NOTHING) >= version for key, version in versions_at_heal
            ),
        )

    def catch_up_log(self, healed, only=None):
        then = self.at(healed)
        return self.time_until_height(
            healed, max([1, *(then.boards[board].next_height for board in then.running)]), only
        )

    def time_until_height(self, start, next_height, only):
        return self.time_until_all(start, only, lambda moment, board: moment.boards[board].next_height >= next_height)

    def time_until_all(self, start, only, has_it):
        def is_done(moment):
            boards = moment.running if only is None else moment.running & only
            return boards and all(has_it(moment, board) for board in boards)

        return self.time_until(start, is_done)

    @staticmethod
    def count_states(moment):
        stores = (moment.boards[board].store.items() for board in moment.running)
        return len({frozenset(entry for entry in store if entry[1][2] is not None) for store in stores})

    def divergence(self, begin, end):
        total = longest = stretch = 0
        moments = [moment for moment in self.since(begin) if moment.at < end]
        for moment, until in zip(moments, [*(moment.at for moment in moments[1:]), end], strict=True):
            length = until - moment.at if self.count_states(moment) > 1 else 0
            stretch = stretch + length if length else 0
            total, longest = total + length, max(longest, stretch)
        slack = 3 * CLOCK_ERROR / (end - begin)
        share = total / (end - begin)
        return {
            "share": Between(share - slack, share + slack),
            "longest": write_time(Time(longest / MS, bool(stretch) and end >= self.end)),
        }

    def lag_ms(self, board, time):
        """The age of the oldest update that the board lacks."""
        had = self.at(time).had[board]
        return max([0, *(time - at for at, key, version in self.updates if had.get(key, NOTHING) < version)]) / MS

    # Views.

    @staticmethod
    def can_talk(moment, first, second):
        def is_linked(one, other):
            return not any((one, other) in cut or (other, one) in cut for cut in moment.cuts.values())

        return {first, second} <= moment.running and any(
            is_linked(first, helper) and is_linked(helper, second) for helper in moment.running
        )

    def suspects(self, moment, observer, subject, belief="suspects"):
        return observer in moment.boards and self.numbers[subject] in getattr(moment.boards[observer], belief)

    def find_false_alarms(self, belief):
        period = self.history.plan["timing"].get("probe_period_ms", 500) * MS
        return [
            after.at
            for before, after in zip(self.moments, self.moments[1:], strict=False)
            for observer, state in after.boards.items()
            if state is not before.boards.get(observer)
            for subject in self.numbers
            if self.suspects(after, observer, subject, belief) and not self.suspects(before, observer, subject, belief)
            if all(
                self.can_talk(moment, observer, subject)
                for moment in self.since(after.at - period)
                if moment.at <= after.at
            )
        ]

    def wrong_views(self, fault, is_heal):
        """(subject, the time until the view was right) for each view that the fault, or its heal, made wrong."""
        cases = []
        links = {link for moment in self.moments for cause in fault["causes"] for link in moment.cuts.get(cause, ())}
        until = max([fault["end"], *fault["slow_joins"]]) + (TOGETHER if is_heal else 0)
        for before, after in zip(self.moments, self.moments[1:], strict=False):
            if not fault["planned"] <= after.at <= until:
                continue
            if (before.running, before.cuts) == (after.running, after.cuts):
                continue
            for observer in before.running & after.running:
                if before.cuts.get(f"frozen {observer}") or after.cuts.get(f"frozen {observer}"):
                    continue
                for subject in self.numbers:
                    if subject in before.running ^ after.running:
                        is_its = fault["stops"] and subject in fault["boards"]
                    else:
                        is_its = {(observer, subject), (subject, observer)} & links
                    was, is_now = self.can_talk(before, observer, subject), self.can_talk(after, observer, subject)
                    if is_its and was != is_now == is_heal and self.suspects(after, observer, subject) == is_heal:
                        cases.append((subject, self.time_until_right(after.at, observer, subject, is_heal)))
        return cases

    def time_until_right(self, start, observer, subject, is_reachable):
        for moment in self.since(start):
            if observer not in moment.running or self.can_talk(moment, observer, subject) != is_reachable:
                return Time((moment.at - start) / MS, True)
            if self.suspects(moment, observer, subject) != is_reachable:
                return Time((moment.at - start) / MS)
        return Time((self.end - start) / MS, True)

    # Clients.

    def read_requests(self):
        """class -> (planned, until, was it served, was it refused, name) for each operation."""
        timeout = round(self.history.plan["workload"]["operation_timeout_s"] * 1e9)
        requests = {"log": [], "gossip": []}
        for operation in self.history.operations:
            is_refused = str(operation.outcome) == "fail" and operation.status in REFUSALS
            if operation.status == "full" and operation.finished_ns is not None:  # from a board whose flash has failed
                is_refused = (operation.answered or operation.board) not in self.at(operation.finished_ns).running
            is_served = operation.finished_ns is not None and not is_refused
            until = (
                operation.finished_ns
                if is_served
                else operation.gave_up_ns or min(self.end, operation.invoked_ns + timeout)
            )
            requests["gossip" if operation.operation in ("write", "delete") else "log"].append(
                (operation.planned_ns or operation.invoked_ns, until, is_served, is_refused, operation.operation)
            )
        return requests

    def outage(self, requests, begin, end):
        answers = sorted(until for _, until, is_served, *_ in requests if is_served)
        waits = [
            (planned, min([until, *(answer for answer in answers if answer > planned)]) if not is_served else until)
            for planned, until, is_served, *_ in requests
        ]
        waits = [wait for wait in waits if wait[0] <= end and wait[1] >= begin]
        points = sorted({begin, end, *(at for wait in waits for at in wait if begin < at < end)})
        longest, stretch = (0, 0), 0
        for start, until in zip(points, points[1:], strict=False):
            is_waiting = any(planned <= start and until <= over for planned, over in waits)
            stretch = (0 if start in answers else stretch) + until - start if is_waiting else 0
            longest = max(longest, (stretch, until))
        is_cut_short = longest[1] == end and any(planned <= end < over for planned, over in waits)
        return (
            Time(longest[0] / MS, not is_cut_short and not any(answer >= longest[1] for answer in answers))
            if waits
            else None
        )

    @staticmethod
    def list_gaps(requests, begin, end):
        """(from, until) for the parts of that time between two answers."""
        answers = sorted(until for _, until, is_served, *_ in requests if is_served and begin < until < end)
        return list(zip([begin, *answers], [*answers, end], strict=True))

    def find_return(self, requests, end):
        return min((until for at, until, is_served, *_ in requests if is_served and at >= end), default=self.end)

    def bound_downtime(self, name, begin, end, waited=None):
        """Counts the voters that run. A split may also leave no quorum, which only makes the lower bound weaker."""
        needs_quorum = name == "log" and "vote" in self.protocols and "stake" not in self.protocols
        weights = {board: weight for _, board, weight in self.history.manifest["roster"]}
        gaps, longest = self.list_gaps(self.requests[name], begin, end), 0
        for start, until in gaps if self.requests[name] else ():
            stretch = 0
            points = [start, *(at for at in self.starts if start < at < until), until]
            for at, next_at in zip(points, points[1:], strict=False):
                running = self.at(at).running
                has_quorum = 2 * sum(map(weights.get, running)) > sum(weights.values())
                stretch = 0 if (has_quorum if needs_quorum else running) else stretch + next_at - at
                longest = max(longest, stretch)
        return Downtime(longest / MS, max(until - start for start, until in gaps) / MS, waited.ms if waited else 0.0)

    def bound_fault_downtime(self, name, begin, end):
        requests = self.requests[name]
        high_ms = self.bound_downtime(name, begin, max(end, self.find_return(requests, end))).high_ms
        # A request that is not retried during a quiet heal does not show that its client wanted service then.
        silences = (record.evidence.get("quiet_from_ns", -1) for record in self.history.faults)
        quiet_from = next((at for at in silences if begin <= at <= end), None)
        waited = self.downtime(requests, begin, end) if quiet_from is None else self.outage(requests, begin, quiet_from)
        return self.bound_downtime(name, begin, end, waited)._replace(high_ms=high_ms)

    def downtime(self, requests, begin, end):
        """As clients see it. It lasts until a request is served that came after the fault."""
        answers = [until for planned, until, is_served, *_ in requests if is_served and planned >= end]
        all_answers = [until for _, until, is_served, *_ in requests if is_served]
        last = end + 2000 * MS  # what begins later, while nobody waits, is not due to the fault
        for planned, until, is_served, *_ in sorted(requests):
            over = until if is_served else min([until, *(answer for answer in all_answers if answer > planned)])
            last = max(last, over) if planned <= last else last
        longest = self.outage(requests, begin, min([last, *answers]))
        has_never_returned = not answers and any(planned >= end for planned, *_ in requests)
        return Time(longest.ms, True) if longest and has_never_returned else longest

    @staticmethod
    def latencies(requests):
        return [Time((until - planned) / MS, not is_served) for planned, until, is_served, *_ in requests]

    # Votes. Their steps leave no state to read, so they are the boards' events, at the true time of each.

    def steps(self, kind):
        events = (event for event in self.history.events if event.kind == kind)
        return sorted(
            (
                (self.event_times[event.board, event.boot, event.sequence], event.board, event.boot, event.fields)
                for event in events
            ),
            key=lambda step: step[0],
        )

    def decisions(self):
        """The times on the proposer, until all voters, and of the three delays."""

        def vote_of(fields):
            return fields["height"], fields["round"], fields["value_id"]

        proposals = {vote_of(step[3]): step for step in reversed(self.steps("proposed"))}
        prevotes, precommits = (
            {(board, boot, vote_of(fields)): at for at, board, boot, fields in self.steps(kind)}
            for kind in ("prevoted", "precommitted")
        )
        prevotes = {key: at for key, at in precommits.items() if key[2][1] == 0} | prevotes  # one vote may be both
        own, everywhere, delays, first_votes = [], [], ([], [], []), {}
        for at, board, boot, fields in self.steps("decided"):
            vote, key = vote_of(fields), (board, boot, vote_of(fields))
            if fields["caught_up"]:
                continue
            is_first = fields["height"] not in first_votes
            proposal = proposals.get(first_votes.setdefault(fields["height"], vote))
            if proposal and is_first:
                everywhere.append(self.time_until_height(proposal[0], fields["height"] + 1, self.voters))
            if proposal and proposal[1:3] == (board, boot):
                own.append(Time((at - proposal[0]) / MS))
            if vote in proposals and key in prevotes and key in precommits:
                times = proposals[vote][0], prevotes[key], precommits[key], at
                for place, delay in enumerate(delays):
                    delay.append(Time(max(0, times[place + 1] - times[place]) / MS))
        return own, everywhere, delays

    def failovers(self):
        """For cuts of the proposer: the times until the next decision, and of the first height that needed a round."""
        aimed = {fault["id"] for fault in self.history.plan["faults"] if fault["select"] == "proposer"}
        decided = self.steps("decided")
        firsts = {fields["height"]: (at, fields) for at, _, _, fields in reversed(decided) if not fields["caught_up"]}
        openings = {(board, fields["height"]) for _, board, _, fields in self.steps("proposed") if not fields["round"]}
        commits, takeovers = [], []
        for fault in (fault for fault in self.faults if fault["id"] in aimed):
            height = max([0, *(fields["height"] for at, _, _, fields in decided if at < fault["begin"])])
            later = sorted(
                (first for first in firsts.values() if first[0] >= fault["begin"]), key=lambda first: first[0]
            )
            ends = [Time((at - fault["begin"]) / MS) for at, fields in later if fields["height"] > height]
            commits += [*ends, Time((self.end - fault["begin"]) / MS, True)][:1]
            starts = [fault["begin"], *(at for at, _ in later)]
            takeovers += [
                Time((at - start) / MS) if fields["round"] else Time((fault["end"] - start) / MS, True)
                for start, (at, fields) in zip(starts, later, strict=False)
                if start < fault["end"]
                if fields["round"] or (at >= fault["end"] and (fault["boards"][0], fields["height"]) in openings)
            ][:1]
        return commits, takeovers

    # The figures, laid out as in `brownout report --format json`.

    def period(self, begin, end):
        indexes = [index for index, update in enumerate(self.updates) if begin <= update[0] < end]
        updates = [self.updates[index] for index in indexes]
        alarm_counts = {name: sum(begin <= at < end for at in times) for name, times in self.alarms.items()}
        return {
            "spread_ms": summarise([self.spreads[1][index] for index in indexes]),
            "staleness": {f"after_{ms}_ms": self.stale_range(updates, ms * MS) for ms in (10, 100, 1000)}
            if updates
            else None,
            "divergence": self.divergence(begin, end) if self.updates and end > begin else None,
            "outage": {name: self.bound_downtime(name, begin, end) for name in self.requests},
            "latency_ms": {
                name: summarise(self.latencies(request for request in requests if begin <= request[0] < end))
                for name, requests in self.requests.items()
            },
            **{
                name: {"count": count, "per_minute": count * 60e9 / (end - begin)}
                if "membership" in self.protocols and end > begin
                else None
                for name, count in alarm_counts.items()
            },
        }

    def join_end(self, boot):
        return min(boot.get("joined", math.inf), boot.get("stopped", math.inf), boot["booted"] + JOIN_LIMIT, self.end)

    def recovered(self, fault):
        """When it was over, and the boards that it restarted had joined."""
        return max([fault["end"], *(self.join_end(boot) for boot in fault["boots"] if boot["has_broker"])])

    def boot_and_join(self, fault):
        boots = [
            Time((boot["booted"] - boot["powered"]) / MS)
            for boot in fault["boots"]
            if boot["board"] in fault["switched_on"]
        ]
        joins = [
            Time((self.join_end(boot) - boot["booted"]) / MS, self.join_end(boot) != boot.get("joined"))
            for boot in fault["boots"]
            if boot["has_broker"]
        ]
        return {"boot": boots, "join": joins}

    def end_with_silence(self, time, fault):
        """Boards that never catch up are timed until a quiet heal gives up, and the clients begin again."""
        records = [record for record in self.history.faults if record.id == fault["id"]]
        sent = [operation.invoked_ns for operation in self.history.operations if operation.invoked_ns > fault["end"]]
        if not sent or not any("quiet_from_ns" in record.evidence for record in records):
            return time
        return Time((min(sent) - self.recovered(fault)) / MS, True)

    def fault_row(self, fault):
        begin, end = fault["begin"], fault["end"]
        edges = [self.zero, self.end, *(other[edge] for other in self.faults for edge in ("begin", "end"))]
        # Boards that are cut off for good go on running, but only the survivors can catch up.
        lasting = [other for other in self.faults if not other["is_healed"] and other["begin"] <= end]
        is_cut_off = any(other["kind"] in ("isolate", "split", "one_way") for other in lasting)
        gone = frozenset(self.history.manifest.get("lost_boards", ()) if is_cut_off else ())
        store = self.catch_up_store(self.recovered(fault), None, gone) if self.updates and fault["is_healed"] else None
        if store and store.is_unfinished:
            store = self.end_with_silence(store, fault)
        log = self.catch_up_log(self.recovered(fault)) if "vote" in self.protocols and fault["is_healed"] else None
        views = {
            name: [time for _, time in self.wrong_views(fault, name == "heal")]
            if "membership" in self.protocols
            else []
            for name in ("fault", "heal")
        }
        return {
            "fault": fault["id"],
            "kind": fault["kind"],
            "began_s": (begin - self.zero) / 1e9,
            "lasted_ms": (end - begin) / MS,
            **{
                name: write_time(pick(times, 100)) if times else None
                for name, times in self.boot_and_join(fault).items()
            },
            "catch_up": {"store": write_time(store), "log": write_time(log)},
            "membership": {
                name: {"first": write_time(pick(times, 0)), "last": write_time(pick(times, 100))} if times else None
                for name, times in views.items()
            },
            "before": self.period(max(edge for edge in edges if edge < begin), begin),
            "during": self.period(begin, end)
            | {"outage": {name: self.bound_fault_downtime(name, begin, end) for name in self.requests}},
            "after": self.period(end, min([self.end, *(edge for edge in edges if edge > end)])),
        }

    def recovery_row(self, fault):
        healed, has_log = fault["end"], "vote" in self.protocols
        height = max(state.next_height for state in self.at(healed).boards.values())
        height = max(
            [
                height,
                *(
                    state.next_height
                    for moment in self.moments
                    if moment.at <= healed
                    for state in moment.boards.values()
                ),
            ]
        )
        decision = self.time_until(
            healed, lambda moment: any(state.next_height > height for state in moment.boards.values())
        )
        answers = [until for planned, until, is_served, *_ in self.requests["log"] if is_served and planned >= healed]
        catch_up = self.catch_up_log if has_log else self.catch_up_store
        boards = fault["boards"] if has_log or self.updates else ()
        times = {board: catch_up(self.recovered(fault), {board}) for board in boards}
        return {
            "fault": fault["id"],
            "kind": fault["kind"],
            "healed_s": (healed - self.zero) / 1e9,
            "first_decision_s": None if decision.is_unfinished else decision.ms / 1e3,
            "first_operation_s": (min(answers) - healed) / 1e9 if answers else None,
            "caught_up_s": {board: None if time.is_unfinished else time.ms / 1e3 for board, time in times.items()},
        }

    def first_suspicions(self):
        times = []
        for fault in self.faults if "membership" in self.protocols else ():
            if not fault["is_proven"]:  # it is not judged, and so gives no sample
                continue
            cases = self.wrong_views(fault, False)
            times += [
                pick([time for name, time in cases if name == subject], 0) for subject in {name for name, _ in cases}
            ]
        return times

    def figures(self, round_count):
        rows = [self.fault_row(fault) for fault in self.faults]
        own, everywhere, delays = self.decisions()
        commits, takeovers = self.failovers()
        requests = [request for class_requests in self.requests.values() for request in class_requests]
        latencies = {
            name: self.latencies(request for request in requests if request[4] == name) for *_, name in requests
        }
        overall, last = self.period(self.zero, self.end), self.moments[-1]
        overall["spread_ms"] = summarise(self.spreads[1])
        samples = {
            **dict(
                zip(
                    ("proposal_to_prevote_ms", "prevote_to_precommit_ms", "precommit_to_decision_ms"),
                    delays,
                    strict=True,
                )
            ),
            **{f"operation_{name}_ms": times for name, times in latencies.items()},
            "spread_ms": self.spreads[1],
            "first_suspicion_ms": self.first_suspicions(),
            "failover_commit_ms": commits,
            "failover_takeover_ms": takeovers,
        }
        lacking = [
            last.had[board].get(key, NOTHING) < version for _, key, version in self.updates for board in last.running
        ]
        round_ms = self.history.plan["timing"].get("gossip_period_ms", 200)
        stale_shares = [self.stale_range(self.updates, number * round_ms * MS) for number in range(round_count)]
        metrics = {
            "decision_ms_on_the_proposers_clock": summarise(own),
            "decision_ms_until_all_voters": summarise(everywhere),
            "operation_ms": {name: summarise(times) for name, times in latencies.items()},
            "gossip_ms_to_half": summarise(self.spreads[0.5]),
            "gossip_ms_to_nine_tenths": summarise(self.spreads[0.9]),
            "gossip_items": {
                "written": len(self.updates),
                "on_all": sum(not time.is_unfinished for time in self.spreads[1]),
            },
            "overall": overall,
            "faults": [{name: value for name, value in row.items() if name not in ("before", "after")} for row in rows],
            "recovery": [
                self.recovery_row(fault)
                for fault in sorted(self.faults, key=lambda fault: fault["end"])
                if fault["is_healed"]
            ],
            "failover": {"commit_ms": summarise(commits), "takeover_ms": summarise(takeovers)},
        }
        analysis = {
            "metrics": {name: write_median(times) for name, times in samples.items()},
            "rumours": {
                "updates": len(self.updates),
                "residue": sum(lacking) / len(lacking) if lacking else None,
                "round_ms": round_ms,
                "curve": [
                    {"round": number, "share": Between(1 - stale.high, 1 - stale.low)}
                    for number, stale in enumerate(stale_shares)
                    if stale
                ],
            },
            "faults": rows,
            "detection": {
                "first_ms": write_median(samples["first_suspicion_ms"]),
                "false_suspicions": len(self.alarms["false_suspicions"]) if "membership" in self.protocols else None,
            },
        }
        return {"metrics": metrics, "analysis": analysis}
