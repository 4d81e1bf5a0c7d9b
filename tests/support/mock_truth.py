"""Holds a run on the mock bench to the mock's own log of what really had power and links."""

import json
from collections import Counter

from brownout.history.folder import load_history
from brownout.history.types import observed_changes
from brownout.measuring.metrics.figures import measure_run

IN_FLIGHT_NS = 150_000_000  # what a message that has passed the rule may still take to reach its board
MIN_SILENCE_NS = 300_000_000  # the mock logs no shorter ones
AFTER_DELAY_MS = 1500.0  # what a board on a busy machine may add to the mock's delay, with one retry to connect
CLOCK_SLACK_MS = 5.0  # between two ways of dating one event


class MockTruth:
    def __init__(self, lab_folder, run_folder):
        self.history = load_history(run_folder)
        self.figures = measure_run(self.history)
        manifest = self.history.manifest
        zero_ns = manifest["clock"]["monotonic_began_ns"]
        entries = [json.loads(line) for line in (lab_folder / "log" / "truth.jsonl").read_text().splitlines()]
        entries = [
            {key: value - zero_ns if key.endswith("_ns") else value for key, value in entry.items()}
            for entry in entries
        ]
        self.silences = [entry for entry in entries if "silent_source" in entry]
        self.starts = [entry for entry in entries if "loaded_ns" in entry]
        self.power_changes = [
            entry for entry in entries if manifest["began_ns"] <= entry.get("at_ns", -1) <= manifest["ended_ns"]
        ]
        self.recorded_power_changes = [
            change for change in observed_changes(self.history.faults) if change.resource == "power"
        ]

    def true_times_ns(self, change):
        return [
            entry["at_ns"]
            for entry in self.power_changes
            if (entry["board"], entry["has_power"]) == (change.board, not change.is_taken)
            and change.earliest_ns <= entry["at_ns"] <= change.latest_ns
        ]

    def assert_power_agrees(self):
        """Each recorded change happened within its interval, and nothing else happened. Returns their number."""
        for change in self.recorded_power_changes:
            assert len(self.true_times_ns(change)) == 1, (change, self.power_changes)
        assert Counter((change.board, not change.is_taken) for change in self.recorded_power_changes) == Counter(
            (entry["board"], entry["has_power"]) for entry in self.power_changes
        )
        return len(self.recorded_power_changes)

    def assert_links_agree(self):
        """No message passed a link between two networked boards while it was recorded as cut. Returns their number."""
        networked = {board["name"] for board in self.history.plan["boards"] if board["mesh"] == "mqtt"}
        readable = {(entry["silent_source"], entry["board"]) for entry in self.silences}  # not with TLS
        link_count = 0
        for outage in self.figures.run.outages:
            changes = [change for change in outage.changes if change.resource == "link rule"]
            if not changes:
                continue
            from_ns = max(change.latest_ns for change in changes if change.is_taken) + IN_FLIGHT_NS
            until_ns = min(change.earliest_ns for change in changes if not change.is_taken)
            faults = [fault for fault in self.figures.run.timeline.link_faults if fault.fault == outage.fault]
            cut_links = {link for fault in faults if fault.effect == "cut" for link in fault.links}
            for source, target in cut_links & readable if until_ns - from_ns > MIN_SILENCE_NS else ():
                if {source, target} <= networked:
                    assert any(
                        (entry["silent_source"], entry["board"]) == (source, target)
                        and entry["from_ns"] <= from_ns <= until_ns <= entry["until_ns"]
                        for entry in self.silences
                    ), (outage.fault, source, target, from_ns, until_ns)
                    link_count += 1
        return link_count

    def dated_events(self, kind):
        """(time, event), by the boards' clocks and the quickest delivery of each boot."""
        began_ns = {}
        for event in self.history.events:
            start_ns = event.received_ns - event.now_ms * 10**6
            began_ns[event.board, event.boot] = min(start_ns, began_ns.get((event.board, event.boot), start_ns))
        events = [event for event in self.history.events if event.kind == kind]
        return sorted(((began_ns[e.board, e.boot] + e.now_ms * 10**6, e) for e in events), key=lambda pair: pair[0])

    def assert_fail_over_figures_agree(self):
        """For cuts of single boards. Returns (figure, recorded ms, true ms, stated bound in ms) for each figure."""
        numbers = {name: number for number, name, _ in self.history.manifest["roster"]}
        rows = {row["fault"]: row for row in self.figures.fault_rows(())}
        outages = {outage.fault: outage for outage in self.figures.run.outages}
        decisions, members, comparisons = self.dated_events("decided"), self.dated_events("member"), []
        for failover in self.figures.failovers:
            (cut_ns,) = self.true_times_ns(outages[failover.fault].stops[failover.board][0])
            height = max(event.fields["height"] for at_ns, event in decisions if at_ns < cut_ns)
            later = [(at_ns, event) for at_ns, event in decisions if event.fields["height"] > height]
            comparisons.append(("commit", failover.commit_ms, (later[0][0] - cut_ns) / 1e6, failover.commit_error_ms))
            if failover.takeover_ms is not None:
                end_ns, taken_over = next(pair for pair in later if pair[1].fields["round"])
                previous_ns = next(
                    at for at, event in decisions if event.fields["height"] == taken_over.fields["height"] - 1
                )
                true_ms = (end_ns - max(previous_ns, cut_ns)) / 1e6
                comparisons.append(("takeover", failover.takeover_ms, true_ms, failover.takeover_error_ms))
            row = rows[failover.fault]
            first = row["membership"]["fault"]["first"]
            if not first["more_than"]:
                suspected_ns = next(
                    at_ns
                    for at_ns, event in members
                    if at_ns > cut_ns and event.fields["board"] == numbers[failover.board] and event.fields["state"]
                )
                comparisons.append(
                    ("suspicion", first["ms"], (suspected_ns - cut_ns) / 1e6, row["dated_within_ms"]["fault"])
                )
        for comparison in comparisons:
            _, recorded_ms, true_ms, bound_ms = comparison
            assert abs(recorded_ms - true_ms) <= bound_ms + CLOCK_SLACK_MS, comparison
        return comparisons

    def assert_no_true_suspicion_is_false(self, probe_ns=500_000_000):
        """A suspicion that is called false is not about a board that really lacked power, or came from one."""
        names = {number: name for number, name, _ in self.history.manifest["roster"]}
        false_times_ns = [suspicion.at_ns for suspicion in self.figures.run.views.false_suspicions]
        false_times_ns = [at_ns for at_ns in false_times_ns if at_ns >= self.history.manifest["began_ns"]]
        for event in self.history.events:
            if event.kind == "member" and event.fields["state"]:
                at_ns, subject = self.figures.run.times.happened_ns(event), names[event.fields["board"]]
                changes = [
                    entry for entry in self.power_changes if entry["board"] == subject and entry["at_ns"] <= at_ns
                ]
                was_off = changes and (not changes[-1]["has_power"] or at_ns - changes[-1]["at_ns"] < probe_ns)
                assert not (was_off and at_ns in false_times_ns), event
        return len(false_times_ns)

    def assert_restart_figures_agree(self):
        """Boot, join and catch-up of each fault that cut the power. Returns (figure, recorded ms, true ms) for each."""
        comparisons = []
        outages = {outage.fault: outage for outage in self.figures.run.outages}
        wifi_boards = {board["name"] for board in self.figures.run.plan.boards if board["mesh"] != "serial"}
        for row in (row for row in self.figures.fault_rows(()) if row["boot"]):
            returns = [c for c in outages[row["fault"]].changes if c.resource == "power" and not c.is_taken]
            boots_ms, starts = [], []
            for change in returns:
                (powered_ns,) = self.true_times_ns(change)
                starts.append(
                    next(s for s in self.starts if s["board"] == change.board and s["loaded_ns"] > powered_ns)
                )
                boots_ms.append((starts[-1]["loaded_ns"] - powered_ns) / 1e6)
            # The mock knows when its own delays ended. The rest of the loading, and the connection, come after them.
            bound_ms = row["dated_within_ms"]["boot"] + CLOCK_SLACK_MS
            assert max(boots_ms) - bound_ms <= row["boot"]["ms"] <= max(boots_ms) + AFTER_DELAY_MS, (row, boots_ms)
            comparisons.append(("boot", row["boot"]["ms"], max(boots_ms)))
            # A board that has only a cable joins no network, and has its link as soon as it has loaded.
            wifi_starts = [start for start in starts if start["board"] in wifi_boards]
            if wifi_starts:
                join_ms = max((start["joined_ns"] - start["loaded_ns"]) / 1e6 for start in wifi_starts)
                assert abs(row["join"]["ms"] - join_ms) <= AFTER_DELAY_MS, (row, join_ms)
                comparisons.append(("join", row["join"]["ms"], join_ms))
            else:
                assert row["join"] is None, row
            # The mock knows when the catch-up began: when the last of these boards had its network.
            if (catch_up := row["catch_up"]["log"]) and catch_up["ms"]:
                joined_ns = max(start["joined_ns" if start in wifi_starts else "loaded_ns"] for start in starts)
                end_ns = self.figures.run.timeline.recovered_ns(outages[row["fault"]]) + catch_up["ms"] * 1e6
                assert abs(catch_up["ms"] - (end_ns - joined_ns) / 1e6) <= AFTER_DELAY_MS, row
                comparisons.append(("catch-up", catch_up["ms"], (end_ns - joined_ns) / 1e6))
        return comparisons
