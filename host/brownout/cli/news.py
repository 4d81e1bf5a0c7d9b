"""Prints what the judging finds while a run goes on, and notifies when that cannot wait for the end."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from ..config.campaign.file import Campaign
from ..output.live.state import describe_waiting_checks
from ..output.report.convergence import describe_headline_figures
from ..output.report.cost_text import describe_withdrawal, list_decay_remarks
from . import series

LABEL_WIDTH = 30
MIN_REMAINING_S = 30.0  # nearer to the end of a campaign, the notification of a violation waits for the report
MAX_MISHAP_NOTIFICATIONS = 5  # a board with a loose cable must not page anybody all night


class NewsPrinter:
    """notify_command: runs at the first violation of any run, at a mishap that needs a person, when a run can no
    longer end valid, and when it is resumed. The run does not wait for it.

    stops_at_violation: the run then ends, and notifies anyway.
    """

    def __init__(self, notify_command: str | None, *, as_json: bool, stops_at_violation: bool = False) -> None:
        self._notify_command, self._as_json = notify_command, as_json
        self._notifications: list[threading.Thread] = []
        self._may_notify_violation = not stops_at_violation
        self._mishap_notification_count = 0
        self._last_notified_s: dict[tuple[str, int], float] = {}  # run -> the time of its last mishap that notified
        self._outlooks: dict[tuple[str, int], str] = {}  # run -> what stands in for "valid so far"
        self._told_waiting_checks: dict[tuple[str, int], list[str]] = {}  # run -> the checks that wait for its end
        self._alarms: dict[tuple[str, int], set[str]] = {}  # run -> the costs that it has said to grow

    def show(self, print_line: Callable[[str], None], campaign: Campaign, seed: int, news: Mapping[str, Any]) -> None:
        run = campaign.name, seed
        if news["type"] == "violation":
            self._outlooks[run] = "INVALID earlier"
            found = f"{news['check']}: {news['detail']}"
            text = f"{' '.join([*news['faults'], news['when']]):{LABEL_WIDTH}}   INVALID {found}"
            is_early = campaign.duration_s - news["at_s"] >= MIN_REMAINING_S
            if self._may_notify_violation and is_early and not campaign.expects:
                self._may_notify_violation = False
                self._notify(news, run, "invalid", found)
        elif news["type"] == "fault":
            label = f"{news['fault']} {news['kind']} {news['boards']}"
            label += " (further round)" if news.get("is_further") else ""
            parts = f"{label:{LABEL_WIDTH}}", describe_headline_figures(news), self._describe_status(news, run)
            text = "   ".join(filter(None, parts))
        elif news["type"] == "decay":
            alarms, withdrawn = self._alarms.setdefault(run, set()), news.get("withdrawn", ())
            alarms.difference_update(withdrawn)
            alarms.update(decay["figure"] for decay in news["decays"])
            remarks = list_decay_remarks(news["decays"]) + ([describe_withdrawal(withdrawn)] if withdrawn else [])
            text = " ".join(["observed:", *remarks])
        elif news["type"] == "resume":
            text = news["text"]
            self._notify(news, run, "unknown", text)
        else:
            text = news["text"]
            self._follow_mishap(news, run)
        minutes, seconds = divmod(max(0, int(news["at_s"])), 60)
        print_line(f"{news.get('time_of_day') or f'{minutes // 60:02}:{minutes % 60:02}:{seconds:02}'}  {text}")

    def withdraw_alarms(
        self, print_line: Callable[[str], None], campaign: Campaign, seed: int, verdict: Mapping[str, Any]
    ) -> None:
        """For a run that is over: those about degradations that its verdict does not have."""
        alarms, costs = self._alarms.pop((campaign.name, seed), set()), verdict.get("metrics", {}).get("costs") or {}
        if costs.get("decays") is not None and (withdrawn := alarms - {decay["figure"] for decay in costs["decays"]}):
            print_line(f"observed: {describe_withdrawal(withdrawn)}")

    def _describe_status(self, news: Mapping[str, Any], run: tuple[str, int]) -> str:
        """What a fault's line ends with. The checks that wait for the end are named once, and again if they change."""
        if not news["is_proven"]:
            return "unproven"
        if not news.get("is_judged", True):
            return "not judged"
        if run in self._outlooks:
            return self._outlooks[run]
        waiting_checks = list(news.get("waiting_checks", ()))
        is_told = self._told_waiting_checks.get(run) == waiting_checks
        self._told_waiting_checks[run] = waiting_checks
        return f"valid so far{'' if is_told else describe_waiting_checks(waiting_checks)}"

    def _follow_mishap(self, news: Mapping[str, Any], run: tuple[str, int]) -> None:
        is_hopeless = news["type"] == "outlook" and not news["can_be_valid"]
        if is_hopeless:
            self._outlooks.setdefault(run, "UNKNOWN at best")
        elif news["type"] == "outlook" and self._outlooks.get(run) == "UNKNOWN at best":
            del self._outlooks[run]
        # A lost board and the changed outlook that follows from it are one call for a person.
        is_follow_up = is_hopeless and news["at_s"] - self._last_notified_s.get(run, -MIN_REMAINING_S) < MIN_REMAINING_S
        needs_person = (is_hopeless and not is_follow_up) or news.get("needs_person")
        if needs_person and self._mishap_notification_count < MAX_MISHAP_NOTIFICATIONS:
            self._mishap_notification_count += 1
            self._last_notified_s[run] = news["at_s"]
            self._notify(news, run, "unknown", news["text"])

    def _notify(self, news: Mapping[str, Any], run: tuple[str, int], verdict: str, found: str) -> None:
        if self._notify_command is None:
            return
        folder = Path(news["folder"])
        rows = [{"campaign": run[0], "seed": run[1], "found": found, "verdict": verdict, "name": folder.name}]
        notification = threading.Thread(
            target=series.run_notify_command,
            args=(self._notify_command, series.combine_exit_codes([verdict]), rows, folder.parent),
            kwargs={"as_json": self._as_json, "is_running": True},
            name="notify",
        )
        self._notifications.append(notification)
        notification.start()

    def wait_for_notification(self) -> None:
        for notification in self._notifications:
            notification.join()
