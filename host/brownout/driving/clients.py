"""What a driven run has if its boards serve clients, whatever they run: requests, and a random load."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ..config.campaign.fault_spec import MAX_DURATION_S
from ..config.campaign.workload import PlannedOperation, read_operation
from ..consistency.protocols import ProtocolModels
from ..consistency.protocols.model import Circumstances
from ..errors import UsageError
from ..execution.examination import describe_cluster
from ..execution.session import RunSession
from ..util.toml_reader import TomlTable
from .client_script import OpenClientSteps
from .session import DrivenSession

REQUEST_KEYS = ("key", "value", "expected", "null")


class DrivenClients(DrivenSession, RunSession):
    injector: OpenClientSteps

    def read_request(self, board: str, operation: str, keys: Mapping[str, Any]) -> PlannedOperation:
        """Returns the request for the next step. Raises UsageError."""
        self._require_clients()
        TomlTable(dict(keys), "lab", "request").reject_unknown_keys(*REQUEST_KEYS)
        values = {**self.injector.place_next_request(), "operation": operation, "boards": [board], "only": True}
        table = TomlTable({**values, **keys}, "lab", "request")
        return read_operation(table, MAX_DURATION_S, self.campaign.workload.model, self.campaign.protocols)

    def _require_clients(self) -> None:
        if not self.campaign.workload.operations:
            raise UsageError("the protocols of these boards serve no requests")

    def require_load(self) -> None:
        self._require_clients()
        if not replace(self.campaign.workload, operations=()).has_load:
            raise UsageError(
                f"{self.campaign.source} has no random load; give its [workload] `clients` and `operations_per_s`"
            )

    def finish_script(self) -> None:
        """After the script, clients repeat its kinds of request. One of those has to show that the boards work."""
        script = self.injector
        script.end_loads(list(script.open_loads))
        script.end_faults(list(script.open_faults))
        self.wait_before_closing_request()
        for closing_request in self.campaign.workload.operations:
            if all(entry.operation != closing_request.operation for entry in script.operations):
                script.send(replace(closing_request, **script.place_next_request()))
                script.wait_for_answer(len(script.operations) - 1)
        self.wait_before_last_step()
        script.wait_until_up()

    def wait_before_closing_request(self) -> None:
        """For boards that may still be starting when their faults have ended."""

    def wait_before_last_step(self) -> None:
        """For boards that have to report something before the run can end."""

    def adopt_requests(self) -> None:
        # A script that was interrupted before its first request keeps the closing one, or it would have a random load.
        operations = self.injector.list_operations() or self.campaign.workload.operations
        workload = self.campaign.workload
        if operations:
            workload = replace(workload, operations=operations).with_loads(self.injector.loads, self.plan.protocols)
        self.campaign = replace(self.campaign, workload=workload)
        self.plan = replace(self.plan, workload=self.campaign.workload.to_json())
        self.workload.plan = self.campaign.workload
        # The closing examination and the checks expect of the boards what the clients have asked for.
        cluster = describe_cluster(self.plan)
        self._cluster = replace(self._cluster, has_repeats=cluster.has_repeats, own_operations=cluster.own_operations)
        self._models = ProtocolModels(self._cluster, Circumstances(), lambda _problem: None)
        self.prepare_closing()
