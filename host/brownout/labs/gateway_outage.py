"""Lets a long series of runs outlast a gateway that reboots, or somebody's short use of the bench between two runs."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from typing import TypeVar

from ..config.rig.file import Rig
from ..config.rig.lock import BenchInUseError
from ..contracts import Gateway
from ..errors import RigError
from ..hardware.gateway.connection import GatewayUnreachableError, LoginRefusedError, open_gateway
from .shared_lock import require_unused

PATIENCE_S = 600.0  # for each run
RETRY_INTERVAL_S = 2.0
REFUSED_RETRY_INTERVAL_S = 10.0  # sshd blocks a client whose logins fail more often
Result = TypeVar("Result")


def retry_after_outage(
    rig: Rig, attempt: Callable[[], Result], report: Callable[[str], object], *, waits_for_lock: bool
) -> Result:
    """Calls `attempt` again after a RigError, once the rig is back. Raises the last error if it stays away.

    One failure gets a second try in any case, since a gateway may be back before anybody has asked it.
    """
    deadline_s, has_spare_try = None, any(spec.transport == "ssh" for spec in rig.gateways.values())
    while True:
        try:
            return attempt()
        except RigError as error:
            deadline_s = deadline_s or time.monotonic() + PATIENCE_S
            if not rig.boards or (isinstance(error, BenchInUseError) and not waits_for_lock):
                raise
            with ExitStack() as stack:
                # The connections last for the whole wait, so that a slow login is not begun again and again.
                specs = (spec for name, spec in rig.gateways.items() if name not in rig.computers)
                gateways = [stack.enter_context(closing(open_gateway(spec))) for spec in specs]
                obstacle = first_obstacle = _find_obstacle(rig, gateways)
                if obstacle:
                    report(f"waiting for up to {max(0, deadline_s - time.monotonic()) / 60:.0f} min: {obstacle}")
                while obstacle:
                    if time.monotonic() > deadline_s:
                        raise
                    time.sleep(
                        REFUSED_RETRY_INTERVAL_S if isinstance(obstacle, LoginRefusedError) else RETRY_INTERVAL_S
                    )
                    obstacle = _find_obstacle(rig, gateways)
            if first_obstacle:
                report("the bench is back; the run starts again")
            elif has_spare_try:
                has_spare_try = False
                report(f"the run failed, and starts again: {error}")
            else:
                raise


def _find_obstacle(rig: Rig, gateways: Sequence[Gateway]) -> RigError | None:
    """What keeps a run from starting and may pass by itself; None if there is nothing of that kind."""
    try:
        for gateway in gateways:
            gateway.run(["true"])
        require_unused(rig)
    except (GatewayUnreachableError, LoginRefusedError, BenchInUseError) as error:  # logins fail during a boot
        return error
    except RigError:
        return None
    return None
