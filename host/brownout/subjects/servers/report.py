"""The servers' section of the report."""

from __future__ import annotations

from html import escape

from ...checkers.analysis.run.run import Run
from ...output.report_part import ReportPart
from .subject import Servers


class ServerReport(Servers, ReportPart):
    def list_report_sections(self, run: Run) -> list[tuple[str, str]]:
        if "addresses" not in run.history.manifest:  # the servers did not start
            return []
        logs = ", ".join(
            f'<a href="serial/{escape(board)}.log">{escape(board)}</a> ({escape(address)})'
            for board, address in run.history.manifest["addresses"].items()
        )
        html = (
            f"<p>Each board ran <code>{escape(self.server.start)}</code>. Their output: {logs}.</p>"
            f'<p>The client was <code>{escape(self.server.client)}</code>. <a href="clients.log">Its exceptions</a>'
            " count as requests that were not served.</p>"
        )
        return [("Servers", html)]


SUBJECT = ServerReport
