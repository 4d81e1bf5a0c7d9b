"""Computes catch-ups, downtimes and spreads from the logs of witnessed_runs.py, and puts Brownout's beside them.

Of the run's record, the true figures use only the clients' requests, and the period in which to look for each fault.
"""

import math
from collections import defaultdict
from statistics import median
from typing import NamedTuple

from brownout.history.folder import load_history
from brownout.measuring.metrics.figures import measure_run
from true_figures import Truth

SURELY_STORED_NS = 1_000_000_000


class Comparison(NamedTuple):
    """stated: the figure as JSON has it."""

    figure: str
    kind: str
    true_ms: float
    stated: dict

    @property
    def is_true(self):
        """A figure without a stated error counts as a miss, so that a `?` on everything cannot pass."""
        if "error_ms" not in self.stated:
            return False
        difference_ms = round(self.true_ms, 3) - self.stated["ms"]  # JSON has three decimals
        if self.stated["more_than"]:
            return difference_ms >= -self.stated["error_ms"]
        return abs(difference_ms) <= self.stated["error_ms"]


class Life:
    """One boot of a board. held: (state, key) -> [(since when, version)]."""

    def __init__(self):
        self.boot_ns = self.join_ns = self.stop_ns = math.inf
        self.held = defaultdict(list)

    def restart(self):
        """A board drops a deleted key after a while, and then no longer logs at its boot that it had the deletion."""
        next_life = Life()
        for item, versions in self.held.items():
            next_life.held[item] = [entry for entry in versions if entry[0] < self.stop_ns - SURELY_STORED_NS][-1:]
        return next_life

    def arrival_ns(self, item, version):
        return min((at_ns for at_ns, held in self.held[item] if held >= version), default=math.inf)


class WitnessedRun:
    def __init__(self, folder, run_folder):
        self.history = load_history(run_folder)
        self.zero_ns = self.history.manifest["clock"]["monotonic_began_ns"]
        self.switches = self.read_log(folder / "switches.log")
        stops = [(at_ns, board, what) for at_ns, what, board in self.switches if what == "stop"]
        self.lives, self.written_ns, current = [], {}, defaultdict(Life)
        for at_ns, board, what, *words in sorted([*stops, *self.read_log(folder / "boards.log")]):
            life = current[board]
            if what == "stop":
                life.stop_ns = at_ns
                current[board] = life.restart()
            elif what == "boot":
                life.boot_ns = at_ns
                self.lives.append(life)
            elif what == "join":
                life.join_ns = min(life.join_ns, at_ns)
            else:
                item, version = (what, words[0]), tuple(map(int, words[1:]))
                life.held[item].append((at_ns, version))
                self.written_ns.setdefault((item, version), at_ns)

    def read_log(self, path):
        return sorted((int(at) - self.zero_ns, *words) for at, *words in map(str.split, path.read_text().splitlines()))

    def list_running(self, at_ns):
        return [life for life in self.lives if life.boot_ns <= at_ns < life.stop_ns]

    def time_until_held_ms(self, start_ns, versions):
        """Until every running board has these versions."""
        complete_ns = {
            life: max([start_ns, *(life.arrival_ns(item, version) for item, version in versions.items())])
            for life in self.lives
        }
        changes_ns = {at_ns for life in self.lives for at_ns in (life.boot_ns, life.stop_ns, complete_ns[life])}
        for at_ns in sorted(at_ns for at_ns in {start_ns, *changes_ns} if at_ns >= start_ns):
            running = self.list_running(at_ns)
            if running and all(complete_ns[life] <= at_ns for life in running):
                return (at_ns - start_ns) / 1e6
        return math.inf

    def catch_up_ms(self, state, start_ns):
        newest = {}
        for life in self.list_running(start_ns):
            for item, versions in life.held.items():
                for at_ns, version in versions:
                    if item[0] == state and at_ns <= start_ns:
                        newest[item] = max(version, newest.get(item, version))
        return self.time_until_held_ms(start_ns, newest)

    def date_fault(self, records, is_of_links):
        """Returns its beginning, its end, and when its boards had joined again."""
        from_ns, until_ns = records[0].at_ns, records[-1].at_ns
        own_switches = [switch for switch in self.switches if (switch[1] == "link") == is_of_links]
        changes_ns = [at_ns for at_ns, _, _ in own_switches if from_ns <= at_ns <= until_ns]
        restarted = [life for life in self.list_running(until_ns) if life.boot_ns > from_ns and not is_of_links]
        end_ns = max((life.boot_ns for life in restarted), default=changes_ns[-1])
        return changes_ns[0], end_ns, max([end_ns, *(min(life.join_ns, life.stop_ns) for life in restarted)])

    def compare(self, link_kinds):
        figures, records = measure_run(self.history), self.history.fault_records()
        clients = ClientTruth(self.history)
        comparisons = []
        for row in figures.fault_rows(["during"]):
            if row.get("is_further") and not row["is_quiet"]:
                continue  # writes go on during its catch-up
            begin_ns, end_ns, joined_ns = self.date_fault(records[row["fault"]], row["kind"] in link_kinds)
            for state, stated in row["catch_up"].items():
                comparisons.append(Comparison("catch-up", row["kind"], self.catch_up_ms(state, joined_ns), stated))
            for name, stated in row["during"]["outage"].items():
                requests = clients.requests[name]
                waited = clients.downtime(requests, begin_ns, end_ns)
                if stated or waited:
                    # Between its true dates, the clients show only this much: how long they waited, and had no answer.
                    gaps = clients.list_gaps(requests, begin_ns, clients.find_return(requests, end_ns))
                    longest_gap_ms = max(until_ns - from_ns for from_ns, until_ns in gaps) / 1e6
                    nearest_ms = min(longest_gap_ms, max(waited.ms if waited else 0, stated["ms"] if stated else 0))
                    comparisons.append(Comparison("downtime", row["kind"], nearest_ms, stated or {}))
        for spread in figures.spreads:
            item, version = ("store", spread.update.key), spread.update.version
            true_ms = self.time_until_held_ms(self.written_ns[item, version], {item: version})
            comparisons.append(Comparison("spread", "", true_ms, spread.all.to_json()))
        return comparisons


class ClientTruth(Truth):
    """The part of the simulator's brute-force model that needs only the clients' requests."""

    def __init__(self, history):
        self.history, self.end = history, history.manifest["ended_ns"]
        self.requests = self.read_requests()


def describe_comparisons(comparisons):
    """One line for each figure, as in the table of docs/concepts/convergence.md."""
    lines = []
    for figure in ("catch-up", "downtime", "spread"):
        cases = [case for case in comparisons if case.figure == figure]
        errors_ms = [case.stated["error_ms"] for case in cases if "error_ms" in case.stated]
        lines.append(
            f"{figure}: {sum(case.is_true for case in cases)} of {len(cases)} within their error,"
            f" {len(cases) - len(errors_ms)} without one; median error {median(errors_ms or [math.nan]):.1f} ms"
        )
    return "\n".join(lines)
