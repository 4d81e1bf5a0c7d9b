"""The runs of one test: it starts them, ends its lab at the right time, and marks them if the test fails."""

from __future__ import annotations

import inspect
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from ... import Lab, Rig, RunResult, load_campaign, run
from ...driving.driver import Driver
from ...driving.failures import Situation, describe_failure
from ...errors import RigError, UnsupportedFaultError, UsageError
from ...execution.recording.rerun_command import command_for_run
from ...history.failed_test import write_failed_test
from ...history.folder import REPORT, VERDICT
from ...output.report import write_report
from ...output.report.evidence import format_evidence_line
from ...util.terminal_escape import escape_for_terminal
from .options import read_runs_folder

__tracebackhide__ = True  # pytest then shows the line of the test that has failed, and not this file
MAX_EVIDENCE_LINES = 5
LIFETIME_ADVICE = "its run ends with the test's body, or with the last fixture that has `lab` among its arguments"
# How pytest counts and shows a report: (category, letter, word).
NO_STATUS, STATUS_BY_OUTCOME = ("", "", ""), {"passed": ("passed", ".", "PASSED"), "failed": ("failed", "F", "FAILED")}


class FixtureLab(Lab):
    """A lab whose run the plugin ends."""

    @property
    def driver(self) -> Driver:
        return self._driver


class RunsOfTest:
    def __init__(self, item: pytest.Function, tmp_path: Path) -> None:
        self._item = item
        kept_folder = read_runs_folder(item.config)
        self._runs_folder = kept_folder or tmp_path / "runs"
        self._campaign_results: list[RunResult] = []
        self._driver: Driver | None = None
        self._lab_holders = {"lab", "brownout_lab"}  # the fixtures that are the lab, or have got it from another
        self._lasts_into_teardown = False
        self._verdict_error: BaseException | None = None  # if it was raised in the teardown
        self._withheld_outcome: dict[str, Any] | None = None
        self._has_failed = False
        self._is_lab_report_due = kept_folder is not None
        self._are_campaign_reports_due = False

    # Starting runs.

    def run_campaign(self, name: str | Path, rig: Rig, seed: int) -> RunResult:
        self._campaign_results.append(run(load_campaign(str(name)), rig, seed, self._runs_folder))
        return self._campaign_results[-1]

    def start_lab(self, rig: Rig, seed: int) -> Lab:
        name = self._item.originalname.removeprefix("test_")
        try:
            lab = FixtureLab(self._find_marked_campaign(), rig=rig, seed=seed, out=self._runs_folder, name=name)
            lab.driver.start()
        except (UsageError, RigError) as error:
            raise pytest.fail.Exception(str(error), pytrace=False) from None
        self._driver = lab.driver
        self._driver.lifetime_advice = LIFETIME_ADVICE
        return lab

    def _find_marked_campaign(self) -> str | None:
        """A relative path starts at the test's folder, the current one, or the one in which pytest was called."""
        item = self._item
        marker = item.get_closest_marker("brownout_lab") or item.get_closest_marker("lab")
        if marker is None:
            return None
        arguments = [*marker.args, *marker.kwargs.values()]
        if len(arguments) != 1 or marker.kwargs.keys() - {"campaign"}:
            raise UsageError(f'@pytest.mark.{marker.name} takes one campaign, as in @pytest.mark.lab("valves.toml")')
        if arguments[0] is None:
            return None
        folders = (item.path.parent, Path.cwd(), item.config.invocation_params.dir)
        return str(
            next((folder / arguments[0] for folder in folders if (folder / arguments[0]).is_file()), arguments[0])
        )

    # Ending the lab's run.

    def note_fixture(self, definition: pytest.FixtureDef[Any]) -> None:
        """Called as another fixture is set up. If it may use the lab in its teardown, the run lasts until then."""
        if self._driver is None or self._lab_holders.isdisjoint(definition.argnames):
            return
        self._lab_holders.add(definition.argname)
        if inspect.isgeneratorfunction(definition.func) or "request" in definition.argnames:
            self._lasts_into_teardown = True

    def end_passed_body(self) -> None:
        if self._driver is not None and not self._lasts_into_teardown:
            self._driver.finish(None)

    def end_failed_body(self, error: BaseException) -> None:
        """It raises nothing, since pytest is about to report this error."""
        driver = self._driver
        if driver is None:
            return
        if self._lasts_into_teardown and not isinstance(error, KeyboardInterrupt):
            driver.explain(error)
            return
        try:
            driver.finish(error)
        except KeyboardInterrupt as interrupt:
            if not isinstance(error, KeyboardInterrupt):
                raise
            error.args = interrupt.args  # these say where the run is, and whether the rig is healed
        except (Exception, pytest.fail.Exception) as later_error:
            error.add_note(f"then the run could not be ended: {type(later_error).__name__}: {later_error}")

    def tear_down_lab(self) -> None:
        """Ends the run if it has outlasted the test's body, or if that body never began."""
        assert self._driver is not None
        try:
            self._driver.finish(None)
        except AssertionError as error:
            result = self._driver.handover.result
            # A test that was cut short may well leave too little to judge.
            if self._withheld_outcome is not None or (result is not None and result.verdict == "invalid"):
                self._verdict_error = error
                self._mark_runs(error)
                raise

    # What pytest reports.

    def revise_report(self, report: pytest.TestReport, error: BaseException | None) -> None:
        """Called with the report of each phase, and the error that has ended that phase.

        If a test's body passes while its run goes on, its outcome is withheld until the teardown has given the verdict.
        """
        if report.when == "call" and error is None and self._lasts_into_teardown:
            self._withhold_outcome(report)
        elif report.when == "teardown" and self._withheld_outcome is not None:
            self._conclude(report, error, self._withheld_outcome)
        if report.failed and isinstance(error, UnsupportedFaultError) and self._may_skip():
            report.outcome = "skipped"
            report.longrepr = (str(self._item.path), (self._item.location[1] or 0) + 1, f"Skipped: {error.reason}")
        if report.failed and error is not None:
            self._mark_runs(error)
            self._add_sections(report)
        if report.when == "teardown":
            self.write_reports()

    def _withhold_outcome(self, report: pytest.TestReport) -> None:
        """The outcome is not always a plain pass, since the test may be marked as one that has to fail."""
        fields = vars(report)
        self._withheld_outcome = {
            name: fields.pop(name) for name in ("outcome", "longrepr", "wasxfail") if name in fields
        }
        fields.update(outcome="passed", longrepr=None, brownout_status=NO_STATUS)

    def _conclude(self, report: pytest.TestReport, error: BaseException | None, withheld: dict[str, Any]) -> None:
        if error is None:
            vars(report).update(withheld)
        if (error is None or error is self._verdict_error) and not hasattr(report, "wasxfail"):
            vars(report).update(brownout_status=STATUS_BY_OUTCOME[report.outcome])

    def _may_skip(self) -> bool:
        """A violation that the test has met until then must not be lost."""
        has_violation = any(result.verdict == "invalid" for result in self._list_results())
        return not has_violation and not self._item.config.getoption("brownout_require_faults")

    def _list_results(self) -> list[RunResult]:
        lab_result = None if self._driver is None else self._driver.handover.result
        return [*self._campaign_results, *filter(None, [lab_result])]

    def _add_sections(self, report: pytest.TestReport) -> None:
        """Adds the evidence of each run, and puts the paths of their reports among the properties for JUnit."""
        sections = {}
        for result in self._list_results():
            title = "passed Brownout's own checks" if result.verdict == "valid" else f"is {result.verdict}"
            sections[result.folder] = title, _format_failure_section(result)
        driver = self._driver
        if driver is not None and driver.folder is not None and (driver.handover.is_running or driver.is_judged):
            sections.setdefault(driver.folder, ("is saved", f"report: {driver.folder / REPORT}"))
        for folder, (title, text) in sections.items():
            report.sections.append((f"brownout: {folder.name} {title}", text))
            for properties in (self._item.user_properties, report.user_properties):
                if (entry := ("brownout_report", str(folder / REPORT))) not in properties:
                    properties.append(entry)

    # What the runs' folders keep.

    def _mark_runs(self, error: BaseException) -> None:
        """The test's first failure counts."""
        if self._has_failed:
            return
        self._has_failed = self._is_lab_report_due = self._are_campaign_reports_due = True
        name, root = self._item.nodeid, self._item.config.rootpath
        with suppress(FileNotFoundError):  # the test, or the teardown of `tmp_path`, has removed the folder
            if self._driver is not None:
                self._driver.record_failure(name, error, root)
            for result in self._campaign_results:
                write_failed_test(result.folder, describe_failure(name, error, Situation(), root))

    def write_reports(self) -> None:
        """A lab's report takes a quarter of a short test's time, so it is written only if somebody may read it."""
        if self._is_lab_report_due and self._driver is not None:
            self._is_lab_report_due = False
            self._driver.write_report()
        if self._are_campaign_reports_due:
            self._are_campaign_reports_due = False
            for result in self._campaign_results:
                if (result.folder / VERDICT).exists():
                    write_report(result.folder)


def _format_failure_section(result: RunResult) -> str:
    lines = [f"report: {result.folder / REPORT}"]
    for check in result.document["checks"]:
        if check["verdict"] != "valid":
            lines.append(f"{check['name']}: {check['verdict']}: {check['detail']}")
            lines += [f"    {format_evidence_line(evidence)}" for evidence in check["evidence"][:MAX_EVIDENCE_LINES]]
    if (command := command_for_run(result.folder)) is not None:
        lines.append(f"again: {command}")
    return escape_for_terminal("\n".join([*lines, f"step by step: brownout replay {shlex.quote(str(result.folder))}"]))
