"""Disrupts links (tc, hostapd) through `brownout-lease` on a gateway, which undoes each change when its lease ends.

Must not know about rules or boards, and must not make any change without a lease.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from ...contracts import CommandResult, Gateway
from ...errors import LeaseExpiredError, RigError, run_all_collecting_errors
from .renewals import LeaseRenewal

LEASE_TOOL_TIMEOUT_S = 20.0
LEASE_ENDED_EXIT_CODE = 3  # brownout-lease's exit code if a change that it should renew has already ended


class LeaseTarget(NamedTuple):
    """The target of a lease on one gateway: `line,DEVICE`, `air,DEVICE` or `air,DEVICE,MAC`."""

    gateway: str
    target: str


class GatewayLeases:
    """gateways: by name. tools: gateway -> path of brownout-lease. lease_s: how long changes last if not renewed."""

    def __init__(self, gateways: Mapping[str, Gateway], tools: Mapping[str, str], lease_s: float) -> None:
        self._gateways = gateways
        self._tool_paths = tools
        self._lease_argument = f"{lease_s:g}"
        # Gateway -> its leased targets. The sets are replaced, never modified, because the renewal threads read them.
        self._active_targets: dict[str, frozenset[str]] = dict.fromkeys(tools, frozenset())
        self._locks = {name: threading.Lock() for name in tools}  # keeps `clear` from undoing a concurrent `set`

    def _run_lease_tool(self, gateway: str, *args: str, check: bool = True) -> CommandResult:
        return self._gateways[gateway].run(
            [self._tool_paths[gateway], *args], timeout_s=LEASE_TOOL_TIMEOUT_S, check=check
        )

    def _query_lease_tool(self, gateway: str, *args: str) -> Any:
        result = self._run_lease_tool(gateway, *args)
        try:
            return json.loads(result.stdout) if result.stdout.strip() else {}
        except ValueError:
            message = f"gateway {gateway}: brownout-lease answered {result.stdout[:100]!r}"
            raise RigError(message, definite=False) from None

    @staticmethod
    def _group_by_gateway(targets: Iterable[LeaseTarget]) -> dict[str, list[str]]:
        grouped: dict[str, list[str]] = {}
        for target in dict.fromkeys(targets):
            grouped.setdefault(target.gateway, []).append(target.target)
        return grouped

    def apply_change(self, change: str, targets: Iterable[LeaseTarget]) -> None:
        """Applies `change` to these targets for one lease period. Targets that are already set are renewed."""
        for gateway, names in self._group_by_gateway(targets).items():
            with self._locks[gateway]:
                self._active_targets[gateway] |= set(names)  # recorded first, in case the call fails half-way
                self._query_lease_tool(gateway, "set", self._lease_argument, change, *names)

    def renewals(self) -> list[LeaseRenewal]:
        return [LeaseRenewal(self._gateways[name], partial(self._renew_leases, name)) for name in self._tool_paths]

    def _renew_leases(self, gateway: str) -> None:
        """Renews all leases on the gateway. An expired change is not reapplied; `read_counters` reports it."""
        names = sorted(self._active_targets[gateway])
        if not names:
            return
        result = self._run_lease_tool(gateway, "renew", self._lease_argument, *names, check=False)
        if result.exit_code not in (0, LEASE_ENDED_EXIT_CODE):
            raise RigError(f"gateway {gateway}: {result.stderr.strip()[-300:]}", definite=False)

    def clear_changes(
        self, targets: Iterable[LeaseTarget], still_needed: Callable[[], Collection[LeaseTarget]] = tuple
    ) -> None:
        """Undoes the changes to these targets. still_needed: returns those that others need, which are kept."""
        run_all_collecting_errors(
            partial(self._release_targets, gateway, names, still_needed)
            for gateway, names in self._group_by_gateway(targets).items()
        )

    def _release_targets(
        self, gateway: str, names: Iterable[str], still_needed: Callable[[], Collection[LeaseTarget]]
    ) -> None:
        with self._locks[gateway]:
            needed = still_needed()
            released = [name for name in names if LeaseTarget(gateway, name) not in needed]
            self._active_targets[gateway] -= set(released)  # even if `clear` fails: then the lease runs out
            if released:
                self._query_lease_tool(gateway, "clear", *released)

    def clear_all(self) -> int:
        """Undoes every leased change on the gateways, whichever host made it, and returns how many there were."""
        return sum(
            run_all_collecting_errors(partial(self._clear_gateway_leases, gateway) for gateway in self._tool_paths)
        )

    def _clear_gateway_leases(self, gateway: str) -> int:
        with self._locks[gateway]:
            self._active_targets[gateway] = frozenset()
            return len(self._query_lease_tool(gateway, "clear"))

    def read_counters(self, targets: Iterable[LeaseTarget]) -> dict[LeaseTarget, dict[str, Any]]:
        """Returns the gateway's counters for each target. Raises LeaseExpiredError if a change has ended."""
        counters: dict[LeaseTarget, dict[str, Any]] = {}
        for gateway, names in self._group_by_gateway(targets).items():
            answer = self._query_lease_tool(gateway, "counts", *names)
            for name in names:
                if name not in answer:
                    raise LeaseExpiredError(
                        f"gateway {gateway}: the fault on {name} ended early: the gateway or its service "
                        "was restarted, or the lease ran out; results since then are meaningless, so run it again"
                    )
                counters[LeaseTarget(gateway, name)] = answer[name]
        return counters
