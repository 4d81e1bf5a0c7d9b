"""A run's state so far: its boards, links, votes, faults and curves, built from the lines in its folder.

Pure: takes lines as they are in the files, and returns a snapshot or the changes since the last call. Its size does not
grow with the run. Must not judge: its findings are those that the judge has written to the folder.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from brownout_node.core import schema

from ...checkers.analysis.holdings.store_holdings import StoreContents, read_item
from ...checkers.analysis.run.first_violation import describe_affected_boards
from ...checkers.analysis.timeline.run_index import TRIGGERED_POWER_OFF_KINDS
from ...config.faults.kinds import HOST, POWERS_OFF, SITE_KINDS, kinds_where
from ...config.faults.kinds import KINDS as FAULT_KINDS
from ...config.faults.planned import PlannedFault, link_rules
from ...config.rig.sites import Sites
from ...history.events import BootArrivals
from ...history.fault_dates import date_beginning, date_end
from ...history.folder import parse_fault
from ...history.stored_plan import StoredPlan
from ...history.types import DIGEST_CHANGES_KEY, NOT_TESTED, FaultRecord, FaultStage, check_status
from ...history.verdict import CheckDocument, VerdictDocument
from ...measuring.metrics.fault_summary import pick_headline_figures
from ...protocols.registry import DEFAULT_PROTOCOLS, PROTOCOLS, filter_protocols
from ...protocols.votes import VoteStep
from ...subject_table import find_subject
from ..check_topics import describe_checks
from ..report.convergence import describe_headline_figures
from ..report.cost_text import describe_degradations, describe_withdrawal, list_decay_remarks
from ..report_part import LiveSection, ReportPart
from ..story.clock import RunClock
from ..story.words import ShortNames
from .site_links import site_fault_rules
from .time_series import LatencyHistogram, TimeSeries
from .votes import VoteTracker

MAX_MISHAPS = 5
MAX_LOG_LINES, MAX_NEWS_LINES = 200, 12
NEWS_KINDS = (
    "fault applied",
    "fault unproven",
    "fault healed",
    "metrics",
    "violation",
    "infrastructure",
    "observed",
    "outlook",
    "degraded",
)
ACTIVE_STAGES = (FaultStage.APPLIED, FaultStage.PROVEN, FaultStage.UNPROVEN)
IMMEDIATE_POWER_LOSS_KINDS = kinds_where(lambda kind: kind.power_effect == POWERS_OFF and not kind.is_stop_delayed)
MEMBER_STATES = {schema.ALIVE: "alive", schema.SUSPECT: "suspect", schema.DEAD: "dead"}
LINK_GROUPS = ("link", "message")
WILDCARD_ENDPOINT = "*"
# Events that get a line in the event log, along with those that protocols name. Votes and decisions have a table.
LOGGED_EVENTS = (
    "boot",
    "trapped",
    "safe_mode",
    "degraded",
    "lost_events",
    "rejected",
    "member",
    "round",
    "admitted",
    "caught_up",
)
# Boot fields left out of the log: the report shows what a board runs, and its votes are reported again if needed.
UNLOGGED_FIELDS = (
    *("implementation", "version", "firmware", "gossip_number", "locked", "locked_round"),
    *("prevoted", "prevote_round", "precommitted", "precommit_round"),
)
TOTAL_KEYS = ("received", "lost", "missing", "gaps", "decisions", "conflicts", "operations", "ok", "fail", "info")


class LiveState:
    """Feed it through the `on_*` methods; read `snapshot` or `pop_changes`."""

    def __init__(self, name: str = "") -> None:
        self.run: dict[str, Any] = {"name": name, "state": "starting", "verdict": None, "checks": []}
        self.run["report"] = False
        self.run["violations"] = []  # the first of each check, found while the run goes on
        self.run["waiting_note"] = ""  # names the checks that wait for the end
        self.run["remarks"] = []  # on costs that decay
        self.run["mishaps"], self.run["why_not_valid"] = [], None  # the latest, and why the run cannot end valid
        self.run["judged_s"] = self.run["behind_s"] = None  # how far the judging has got, and how long ago that was
        self.last_fault_figures: Mapping[str, Any] = {}
        self.run["converges"] = True  # whether the boards' states converge by themselves
        self.boards: dict[str, dict[str, Any]] = {}
        self.faults: dict[str, dict[str, Any]] = {}
        self.votes = VoteTracker()
        self.firmware: LiveSection | None = None  # set if the boards run the user's own firmware
        self.links: list[dict[str, Any]] = []
        self._conflicts: dict[str, dict[str, Any]] = {}  # violated check of decisions -> its first violation
        self._states: dict[str, dict[str, str | None]] = {}
        self.log_lines: deque[dict[str, Any]] = deque(maxlen=MAX_LOG_LINES)
        self.news: deque[dict[str, Any]] = deque(maxlen=MAX_NEWS_LINES)
        self.totals: dict[str, Any] = dict.fromkeys(TOTAL_KEYS, 0)
        self.newest_event: dict[str, Any] | None = None
        self.time_series = TimeSeries()
        self.decision_latency = LatencyHistogram()
        self._manifest: Mapping[str, Any] = {}
        self._board_names: list[str] = []
        self._logged_events = {*LOGGED_EVENTS}
        self._has_voting_log = True  # boot events describe a board's voting status only for such a log
        self._sites: Sites | None = None
        self._routes: dict[str, str] = {}  # of the boards that have changed theirs since they booted
        self._planned_faults: dict[str, PlannedFault] = {}
        self._further_ids: set[str] = set()
        self._open_fault_records: dict[str, list[FaultRecord]] = {}
        self._active_faults: dict[str, dict[str, Any]] = {}
        self._arrivals_by_boot: dict[tuple[str, int], BootArrivals] = {}
        self._stores: dict[str, StoreContents] = {}  # board -> its gossip store, by the events that report changes
        self._digest_errors: dict[str, int] = {}  # board -> how its last own digest differed from that, by lost events
        self._own_converging_protocols: Sequence[str] = ()
        self._invoked_ns: dict[int, int] = {}
        self._evicted_missing_count = 0
        self.log_line_count = 0
        self._new_line_count = 0
        self._dirty_sections: set[str] = {"run"}
        self._dirty_boards: set[str] = set()
        self._dirty_faults: set[str] = set()

    # Documents.

    def on_manifest(self, manifest: Mapping[str, Any]) -> None:
        for key in ("campaign", "seed", "rung", "rig", "started_utc", "reason", "unhealed"):
            if key in manifest:
                self.run[key] = manifest[key]
        if "began_ns" in manifest and self.run.get("began_ns") != manifest["began_ns"]:
            self.run["began_ns"] = manifest["began_ns"]  # from now on, show campaign time, as the report does
            self.time_series.restart_at(manifest["began_ns"])
        for number, name, weight in manifest.get("roster", ()):
            board = self._get_or_add_board(name)
            self.votes.board_names[number] = name
            board["number"], board["role"] = number, f"voter, weight {weight}" if weight else "learner"
            self._dirty_boards.add(name)
        self._own_converging_protocols = manifest.get(DIGEST_CHANGES_KEY, ())
        self.run["converges"] |= bool(self._own_converging_protocols)
        self._manifest = manifest
        self._set_clock()
        self._dirty_sections.add("run")

    def _set_clock(self) -> None:
        """A long run's moments are times of day, as in its report. The manifest and the plan may come in any order."""
        clock = RunClock.for_run(self._manifest, self.run)
        self.run["zero_of_day_s"] = None if clock.zero_unix_s is None else clock.zero_of_day_s

    def on_plan(self, plan: Mapping[str, Any]) -> None:
        self.run["duration_s"] = plan.get("duration_s")
        self._set_clock()
        protocols = plan.get("protocols", DEFAULT_PROTOCOLS)
        if self.firmware is None:
            self.firmware = ReportPart.of(find_subject(plan)).create_live_section(StoredPlan.from_json(plan))
        self._has_voting_log = bool(filter_protocols(lambda protocol: protocol.acts_as == "vote", protocols))
        logging_protocols = filter_protocols(lambda protocol: protocol.told, protocols)
        self._logged_events = {
            *LOGGED_EVENTS,
            *(event for name in logging_protocols for event in PROTOCOLS[name].told.split()),
        }
        self.votes.on_plan(plan)
        self._sites = Sites.from_json(plan["sites"]) if plan.get("sites") else None
        self.run["protocols"] = plan.get("protocols")
        self.run["neighbours"] = (plan.get("network") or {}).get("neighbours") or None  # None in a full mesh
        self.run["converges"] = bool(
            filter_protocols(lambda protocol: protocol.changes, protocols) or self._own_converging_protocols
        )
        self._dirty_sections.add("votes")
        # A fault of the further round may never come, so it is listed only once it has begun.
        self._further_ids = {one["id"] for one in plan.get("further_faults", ())}
        self._planned_faults |= {one["id"]: PlannedFault.from_json(one) for one in plan.get("further_faults", ())}
        for entry in plan.get("faults", ()):
            fault = PlannedFault.from_json(entry)
            self._planned_faults[fault.id] = fault
            self.faults.setdefault(
                fault.id,
                {
                    "id": fault.id,
                    "kind": fault.kind,
                    "boards": list(fault.boards),
                    "targets": describe_affected_boards(entry, fault.boards, len(plan.get("boards", ()))),
                    "select": fault.select,
                    "stage": "to come",
                    "planned_s": fault.at_s,  # campaign time; later stages use the run's clock
                    "times": {},
                },
            )
            self._dirty_faults.add(fault.id)
        self._dirty_sections.add("run")

    def on_failed_test(self, summary: str) -> None:
        if self.run.get("failed_test") != summary:
            self.run["failed_test"] = summary
            self._dirty_sections.add("run")

    def on_verdict(self, verdict: VerdictDocument) -> None:
        self.run["verdict"] = verdict.get("verdict")
        self.run["checks"] = [
            {"name": check["name"], "verdict": check["verdict"], "detail": str(check["detail"])}
            | {"tested": check_status(check) != NOT_TESTED}
            for check in verdict.get("checks", ())
        ]
        self._dirty_sections.add("run")
        self.update_findings(verdict.get("checks", ()))
        if (first := verdict.get("first")) and first["at_s"] is not None and self.firmware is None:
            self.on_news({**first, "type": "violation"})  # a short run, or one that is over, has left no news
        if verdict.get("metrics", {}).get("costs"):
            self.run["remarks"] = describe_degradations(verdict)
        self._conflicts.clear()
        for check in verdict.get("checks", ()):
            if check["verdict"] == "invalid":
                self._note_conflict(check["name"], check.get("first") or check)
        for row in verdict.get("metrics", {}).get("faults", ()) if self.firmware is None else ():
            if "during" in row:  # earlier releases lack it
                self._show_fault_figures(row["fault"], pick_headline_figures(row))

    def on_news(self, news: Mapping[str, Any]) -> None:
        at_ns = self.run.get("began_ns", 0) + round(news["at_s"] * 1e9)
        if news["type"] == "judged":
            self.run["waiting_note"] = describe_waiting_checks(news.get("waiting_checks", ()))
            self.run["judged_s"] = news["at_s"]
        elif news["type"] == "fault":
            self._show_fault_figures(news["fault"], news)
            self._add_log_line(at_ns, news["fault"], "metrics", describe_headline_figures(news))
        elif news["type"] == "mishap":
            self.run["mishaps"] = [*self.run["mishaps"], f"{news['time_of_day'] or ''} {news['text']}".strip()][
                -MAX_MISHAPS:
            ]
            self._add_log_line(at_ns, news["subject"], "infrastructure", self.run["mishaps"][-1])
        elif news["type"] == "decay":
            withdrawals = [describe_withdrawal(news["withdrawn"])] if news.get("withdrawn") else []
            for remark in (*list_decay_remarks(news["decays"]), *withdrawals):
                self.run["remarks"] = [*self.run["remarks"], remark]
                self._add_log_line(at_ns, "", "observed", remark)
        elif news["type"] == "outlook":
            self.run["why_not_valid"] = None if news["can_be_valid"] else news["text"]
            self._add_log_line(at_ns, "", "outlook", news["text"])
        elif all(news["check"] != violation["check"] for violation in self.run["violations"]):
            detail = ShortNames([news["detail"]], self.votes.board_names).shorten(news["detail"])
            self.run["violations"].append({key: news[key] for key in ("check", "at_s", "when")} | {"detail": detail})
            self._add_log_line(at_ns, news["check"], "violation", detail)
            if self.run["verdict"] is None:
                self._note_conflict(news["check"], news)
        self._dirty_sections.add("run")

    def _note_conflict(self, check: str, violation: Mapping[str, Any]) -> None:
        """Lists the first violation of a check, if that check compares the boards' decisions."""
        if check in ("agreement", *self.votes.tables):
            at_s = violation.get("at_s")
            at_ns = None if at_s is None else self.run.get("began_ns", 0) + round(at_s * 1e9)
            self._conflicts[check] = {"at_ns": at_ns, "who": violation.get("board"), "text": violation["detail"]}
            self._dirty_sections |= {"conflicts", "totals"}

    def _show_fault_figures(self, fault_id: str, figures: Mapping[str, Any]) -> None:
        if fault_id in self.faults:
            self.faults[fault_id]["figures"] = describe_headline_figures(figures).replace("   ", ", ")
            self.last_fault_figures = figures
            self._dirty_faults.add(fault_id)

    def measure_judging_delay(self) -> None:
        if self.run["judged_s"] is not None and self.newest_event is not None:
            recorded_s = (self.newest_event["received_ns"] - self.run.get("began_ns", 0)) / 1e9
            if (behind_s := max(0, round(recorded_s - self.run["judged_s"]))) != self.run["behind_s"]:
                self.run["behind_s"] = behind_s
                self._dirty_sections.add("run")

    def update_findings(self, checks: Sequence[CheckDocument]) -> None:
        if self.firmware is not None:
            self.firmware.update_findings(checks)
            self._dirty_sections.add("firmware")

    def mark_report_written(self) -> None:
        if not self.run["report"]:
            self.run["report"] = True
            self._dirty_sections.add("run")

    def set_run_state(self, state: str) -> None:
        """starting | running | judging | ended | interrupted | abandoned | unreadable."""
        if self.run["state"] != state:
            self.run["state"] = state
            self._dirty_sections.add("run")

    # Lines.

    def on_event(self, line: Mapping[str, Any]) -> None:
        board_name, boot, kind, at_ns = line["board"], line["boot"], line["kind"], line["received_ns"]
        if not self._record_event_if_new(board_name, boot, line["sequence"]):
            return
        self.totals["received"] += 1
        self._dirty_sections.add("totals")
        if self.newest_event is None or at_ns >= self.newest_event["received_ns"]:
            keys = ("board", "boot", "sequence", "kind", "received_ns")
            self.newest_event = {key: line[key] for key in keys}
            self._dirty_sections.add("newest")  # sent once, for a page to measure its delay
        self.time_series.advance_to(at_ns)
        board = self._get_or_add_board(board_name)
        board["events"] += 1
        board["last"], board["last_ns"] = kind, max(at_ns, board["last_ns"] or 0)
        self._dirty_boards.add(board_name)
        fields = line["fields"]
        if self.firmware is not None:
            self.firmware.on_event(line)
            if kind == "boot":
                self._on_boot(board, line, fields)
            if kind in ("boot", "crash"):
                self._add_log_line(at_ns, board_name, kind, fields.get("error") or fields["reset_cause"])
            return
        step = self.votes.steps.get(kind)
        if step is not None:
            self._record_vote(board, line, step)
        else:
            # A protocol may prefix an event's name with its own: byzantine_admitted is handled as admitted.
            handler = getattr(self, f"_on_{kind}", None) or getattr(self, f"_on_{kind.partition('_')[2]}", None)
            if handler is not None:
                handler(board, line, fields)
        if kind in self._logged_events:
            logged_fields = {
                key: value for key, value in fields.items() if value is not None and key not in UNLOGGED_FIELDS
            }
            if kind == "member":
                logged_fields = {"board": fields["board"], "seen": MEMBER_STATES[fields["state"]]}
            self._add_log_line(
                at_ns, board_name, kind, ", ".join(f"{key} {value}" for key, value in logged_fields.items())
            )

    def _record_event_if_new(self, board: str, boot: int, sequence: int) -> bool:
        key = (board, boot)
        arrivals = self._arrivals_by_boot.get(key)
        if arrivals is None:
            board_keys = [boot_key for boot_key in self._arrivals_by_boot if boot_key[0] == board]
            for boot_key in board_keys[:-3]:  # duplicates from such old boots would count twice, but are never sent
                self._evicted_missing_count += self._arrivals_by_boot.pop(boot_key).missing_count()
            arrivals = self._arrivals_by_boot[key] = BootArrivals()
        return arrivals.record_arrival(sequence)

    def _on_boot(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        board["boot"], board["boot_ns"] = line["boot"], line["received_ns"]
        if line["received_ns"] >= board["off_ns"]:
            board["state"] = "up"
        board["implementation"] = f"{fields['implementation']} {fields['version']}".strip()
        board["note"] = ""
        if self._sites and board["name"] in self._routes:
            self._on_rerouted(board, line, {"to": self._sites.home_site(board["name"])})
        if self._has_voting_log:
            self._on_standing(board, line, fields)
        if self._stores and fields["journal"] != schema.JOURNAL_VALID:
            self._stores[board["name"]], self._digest_errors[board["name"]] = StoreContents(), 0
        if self._stores:
            self._record_store(board["name"], line["received_ns"])

    def _on_rerouted(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        self._routes[board["name"]] = fields.get("to", "")
        self.links = self._affected_links()
        self._dirty_sections.add("links")

    def _on_standing(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        board["may_vote"], board["height"] = fields["may_vote"], fields["next_height"] - 1
        board["note"] = "" if fields["may_vote"] or board.get("role") == "learner" else "may not vote"

    def _on_degraded(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        board["note"] = f"{line['kind'].replace('_', ' ')}: {fields['reason']}"

    _on_safe_mode = _on_degraded

    def _on_admitted(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        if fields["board"] == board.get("number"):
            board["may_vote"], board["note"] = True, ""

    def _on_lost_events(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        self.totals["lost"] += fields["last"] - fields["first"] + 1

    def _on_digest(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        protocol, digest = fields["protocol"], fields["digest"]
        board["digests"] = {**board["digests"], protocol: (digest or "")[:8]}
        if protocol == "gossip" and digest and board["name"] in self._stores:
            self._digest_errors[board["name"]] = int(digest, 16) ^ self._stores[board["name"]].digest
            self._record_store(board["name"], line["received_ns"])
        elif protocol in self._own_converging_protocols or filter_protocols(lambda row: row.changes, (protocol,)):
            self._record_state(protocol, board["name"], digest, line["received_ns"])

    def _on_merged(self, board: dict[str, Any], line: Mapping[str, Any], fields: Mapping[str, Any]) -> None:
        if line["kind"] in ("written", "merged", "forgotten"):  # not a protocol's own NAME_merged
            store = self._stores.setdefault(board["name"], StoreContents())
            (store.forget if line["kind"] == "forgotten" else store.hold)(read_item(fields, board["number"] or 0))
            self._record_store(board["name"], line["received_ns"])

    _on_written = _on_forgotten = _on_merged

    def _record_store(self, name: str, at_ns: int) -> None:
        digest = self._stores.setdefault(name, StoreContents()).digest ^ self._digest_errors.get(name, 0)
        self._record_state("gossip", name, f"{digest:016x}", at_ns)

    def _record_state(self, protocol: str, name: str, digest: str | None, at_ns: int) -> None:
        self._states.setdefault(protocol, {})[name] = digest
        self.time_series.record_digest_count(at_ns, self.distinct_digest_count())
        self._dirty_sections.add("digests")

    @property
    def digests(self) -> dict[str, dict[str, str | None]]:
        """Protocol -> running board -> the digest of its state."""
        return {
            protocol: {name: digest for name, digest in states.items() if self.boards[name]["state"] != "off"}
            for protocol, states in self._states.items()
        }

    def distinct_digest_count(self) -> int:
        """The number of different states among the running boards, in the protocol where it is highest."""
        return max((len(set(board_digests.values())) for board_digests in self.digests.values()), default=0)

    def _record_vote(self, board: dict[str, Any], line: Mapping[str, Any], step: VoteStep) -> None:
        decision = self.votes.on_event(step, line, board["number"] or board["name"])
        self._dirty_sections.add("votes")
        if step.event in self.votes.height_events:
            board["height"] = max(board["height"] or 0, line["fields"]["height"])
        if decision is None:
            return
        if decision.is_first:
            self.totals["decisions"] += 1
            self.time_series.count_decision(line["received_ns"])
        if decision.latency_ms is not None:
            self.decision_latency.add(decision.latency_ms)
            self.time_series.record_latency(line["received_ns"], "decision_ms", decision.latency_ms)

    # Clients, faults, gaps.

    def on_operation(self, line: Mapping[str, Any]) -> None:
        self._dirty_sections.add("totals")
        if line["type"] == "invoke":
            self.totals["operations"] += 1
            self._invoked_ns[line["index"]] = line.get("planned_ns", line["time_ns"])
            self.time_series.advance_to(line["time_ns"])
            return
        invoked_ns = self._invoked_ns.pop(line["index"], None)
        self.totals[line["type"]] += 1
        if line["type"] == "ok" and invoked_ns is not None and line["time_ns"] is not None:
            self.time_series.record_latency(line["time_ns"], "operation_ms", (line["time_ns"] - invoked_ns) / 1e6)

    def on_fault(self, line: Mapping[str, Any]) -> None:
        fault_id, stage, at_ns = line["id"], line["stage"], line["at_ns"]
        entry = self.faults.setdefault(fault_id, {"id": fault_id, "kind": line["kind"], "select": None, "times": {}})
        entry |= {"stage": stage, "boards": list(line["boards"]), "support": line["support"]}
        planned = vars(self._planned_faults[fault_id]) if fault_id in self._planned_faults else {}
        entry["targets"] = describe_affected_boards(planned, line["boards"], len(self.boards))
        entry["planned_ns"] = line["planned_ns"]
        if fault_id in self._further_ids:
            entry["is_further"] = True
        entry["times"] = {**entry["times"], stage: at_ns, **self._date_fault(line)}
        self._dirty_faults.add(fault_id)
        if self.firmware is not None and stage == FaultStage.APPLIED and "planned_s" in entry:
            self.firmware.schedule_delay_s = (at_ns - self.run.get("began_ns", 0)) / 1e9 - entry["planned_s"]
        self.time_series.advance_to(at_ns)
        kind = FAULT_KINDS.get(line["kind"])
        entry["group"] = "" if kind is None else kind.group
        entry["dark"] = kind is not None and bool(kind.power_effect)
        if entry["dark"]:
            for name in line["boards"]:
                self._update_power_state(self._get_or_add_board(name), line)
        self._active_faults[fault_id] = entry
        if stage == FaultStage.HEALED:
            del self._active_faults[fault_id]
        self.links = self._affected_links()
        self._dirty_sections.add("links")
        if self.firmware is None or stage in (FaultStage.APPLIED, FaultStage.UNPROVEN):  # an overnight run has hundreds
            name = f"{fault_id} {line['kind']}" + " (further round)" * (fault_id in self._further_ids)
            self._add_log_line(entry["times"][stage], entry["targets"] or "rig", f"fault {stage}", name)

    def _date_fault(self, line: Mapping[str, Any]) -> dict[str, int]:
        """When the fault really began and ended, as far as its records up to this one say."""
        records = self._open_fault_records.setdefault(line["id"], [])
        records.append(parse_fault(line))
        if line["stage"] == FaultStage.HEALED:
            del self._open_fault_records[line["id"]]
        beginning = date_beginning(records, is_triggered=line["kind"] in TRIGGERED_POWER_OFF_KINDS)
        moments = {FaultStage.APPLIED: beginning, FaultStage.HEALED: date_end(records)}
        return {str(stage): moment.at_ns for stage, moment in moments.items() if moment is not None}

    def _update_power_state(self, board: dict[str, Any], line: Mapping[str, Any]) -> None:
        """Updates a board's power state for one stage of a power fault."""
        stage, at_ns = line["stage"], line["at_ns"]
        lost_power = (stage == FaultStage.APPLIED and line["kind"] in IMMEDIATE_POWER_LOSS_KINDS) or (
            stage == FaultStage.PROVEN and _shows_power_off(line["evidence"].get(board["name"]))
        )
        # faults and events are separate files; a boot may be read first
        if lost_power and (board["boot_ns"] or 0) < at_ns:
            board["state"], board["off_ns"] = "off", at_ns
        elif stage == FaultStage.HEALED and board["state"] == "off":
            board["state"] = "up"
        if self._states:  # only the states of running boards count
            self.time_series.record_digest_count(at_ns, self.distinct_digest_count())
            self._dirty_sections.add("digests")
        self._dirty_boards.add(board["name"])

    def _affected_links(self) -> list[dict[str, Any]]:
        """Every directed pair that a fault now affects, once for each fault."""
        links = []
        for fault_id, entry in self._active_faults.items():
            planned = self._planned_faults.get(fault_id)
            kind = FAULT_KINDS.get(entry["kind"])
            if planned is None or kind is None or entry["stage"] not in ACTIVE_STAGES:
                continue
            try:
                if self._sites and kind.name in SITE_KINDS:
                    routes = {name: self._sites.home_site(name) for name in self._board_names} | self._routes
                    rules = site_fault_rules(planned, entry["boards"], self._sites, routes)
                elif kind.group in LINK_GROUPS:
                    rules = list(link_rules(planned, entry["boards"], self._board_names))
                else:
                    continue
            except (KeyError, ValueError):
                continue  # not a rule between boards; the page lists it below the links
            # A board without a connection receives nothing either.
            reversed_rules = [
                replace(rule, sources=rule.targets, targets=rule.sources) for rule in rules if rule.action == "reset"
            ]
            for rule in (*rules, *reversed_rules):
                for source in self._expand_wildcard_endpoints(rule.sources, rule.targets):
                    for target in self._expand_wildcard_endpoints(rule.targets, rule.sources):
                        if source != target:
                            links.append(
                                {
                                    "from": source,
                                    "to": target,
                                    "action": rule.action,
                                    "amount": rule.amount,
                                    "only": bool(rule.kinds or rule.height or rule.nth or rule.body),
                                    "fault": fault_id,
                                }
                            )
        return links

    def _expand_wildcard_endpoints(self, endpoints: tuple[str, ...], opposite: tuple[str, ...]) -> list[str]:
        if WILDCARD_ENDPOINT not in endpoints:
            return list(endpoints)
        return [name for name in (*self._board_names, HOST) if name not in opposite]

    def on_gap(self, line: Mapping[str, Any]) -> None:
        self.totals["gaps"] += 1
        text = f"boot {line['boot']}, events {line['first']} to {line['last']}: {line['reason']}"
        self._add_log_line(None, line["board"], "gap", text)
        self._dirty_sections.add("totals")

    # Views.

    def _get_or_add_board(self, name: str) -> dict[str, Any]:
        board: dict[str, Any] | None = self.boards.get(name)
        if board is None:
            board = dict.fromkeys(("number", "boot", "boot_ns", "height", "last", "last_ns", "may_vote"))
            board |= {
                "name": name,
                "role": "",
                "state": "not heard",
                "off_ns": 0,
                "digests": {},
                "events": 0,
                "note": "",
            }
            self.boards[name] = board
            self._board_names.append(name)
        return board

    def _add_log_line(self, at_ns: int | None, source: str, kind: str, text: str) -> None:
        self.log_lines.append({"at_ns": at_ns, "who": source, "what": kind, "text": text})
        if kind in NEWS_KINDS:  # kept apart, since the boards' own lines would soon push them out of the log
            self.news.append(self.log_lines[-1])
            self._dirty_sections.add("news")
        self._new_line_count += 1
        self.log_line_count += 1

    def advance_time_to(self, at_ns: int) -> None:
        """Advances to the host's current time, for a run in progress."""
        self.time_series.advance_to(at_ns)
        if self.firmware is not None:
            self.firmware.now_ns = max(self.firmware.now_ns, at_ns)

    def snapshot(self) -> dict[str, Any]:
        self.totals["missing"] = self._evicted_missing_count + sum(
            arrivals.missing_count() for arrivals in self._arrivals_by_boot.values()
        )
        self.totals["conflicts"] = len(self._conflicts)
        return {
            "run": self.run,
            "boards": self.boards,
            "faults": self.faults,
            "votes": self.votes.to_json(),
            "firmware": self.firmware and self.firmware.to_json(self.run.get("began_ns")),
            "links": self.links,
            "digests": self.digests,
            "conflicts": list(self._conflicts.values()),
            "lines": list(self.log_lines),
            "news": list(self.news),
            "totals": self.totals,
            "newest": self.newest_event,
            "curves": list(self.time_series.points.values()),
        }

    def pop_changes(self) -> dict[str, Any] | None:
        """Returns the changes since the last call: single boards, faults, seconds and lines, other parts in full."""
        self.measure_judging_delay()
        points = self.time_series.pop_changes()
        if not (points or self._dirty_sections or self._dirty_boards or self._dirty_faults or self._new_line_count):
            return None
        snapshot = self.snapshot()
        changed = {name: snapshot[name] for name in self._dirty_sections}
        if self.firmware is not None:
            changed["firmware"] = snapshot["firmware"]
        if self._dirty_boards:
            changed["boards"] = {name: self.boards[name] for name in self._dirty_boards}
        if self._dirty_faults:
            changed["faults"] = {fault_id: self.faults[fault_id] for fault_id in self._dirty_faults}
        if self._new_line_count:
            changed["lines"] = list(self.log_lines)[-min(self._new_line_count, MAX_LOG_LINES) :]
        if points:
            changed["curves"] = points
        self._dirty_sections.clear()
        self._dirty_boards.clear()
        self._dirty_faults.clear()
        self._new_line_count = 0
        return changed


def describe_waiting_checks(names: Sequence[str]) -> str:
    """What follows "so far", to tell what is not checked until the run has ended."""
    return f" (checked at the end: {describe_checks(names)})" if names else ""


def _shows_power_off(evidence: Any) -> bool:
    return isinstance(evidence, Mapping) and evidence.get("on") is False
