"""A bench behind gateways, one user at a time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial

from ...config.campaign.planner import Plan
from ...config.rig.boards import BoardSpec
from ...config.rig.file import Rig
from ...config.rig.ledger import read_set_aside_boards
from ...errors import RigError, UsageError
from ..flashed import FlashedLabKind
from ..kinds import DoctorCheck, SkippedCheck
from ..lab import Lab, LabSetup
from ..speed import rig_with_slowest_pace
from . import gateways_needing_netem, require_gateway
from .lab import BenchLab
from .plan_validation import validate_bench_plan
from .power import PowerFeed
from .qualify import read_saved_capacity, saved_benchmark_times


class BenchKind(FlashedLabKind):
    def validate_plan(self, plan: Plan, *, trust_switches: bool) -> None:
        PowerFeed.for_boards(self.rig.boards)  # every run begins with a power cycle of the microcontrollers
        validate_bench_plan(plan, self.rig, trust_switches=trust_switches)

    def rig_with_measured_speed(self, boards: Sequence[str]) -> Rig:
        """Uses the times that `rig qualify` measured."""
        benchmark_us = {
            board: duration_us
            for board, duration_us in saved_benchmark_times(self.rig.source).items()
            if board in boards
        }
        return rig_with_slowest_pace(self.rig, benchmark_us) if benchmark_us else self.rig

    def read_gateway_capacity(self) -> tuple[str, float] | None:
        capacity = read_saved_capacity(self.rig.source)
        return None if capacity is None else (self.spec.links.gateway, capacity)

    @contextmanager
    def open_lab(self, holder: str, setup: LabSetup | None = None, *, read_only: bool = False) -> Iterator[Lab]:
        """Locks the bench even if `read_only` is set, because its serial ports are opened."""
        if setup is not None and self.spec.only_servers:
            raise UsageError(
                f"{self.rig.source} has no broker, so it runs only campaigns with [server]; remove `only_servers` from"
                " it, and run: brownout rig setup --install"
            )
        with self.lock_boards(holder) as guard, closing(BenchLab(self.rig, guard)) as lab:
            if setup is not None:
                lab.undo_faults_if_host_dies(setup.board_names)
                self._warn_of_computers(setup)
            if setup is not None and setup.foreign is not None:
                lab.prepare_for_devices()
            yield lab

    def _warn_of_computers(self, setup: LabSetup) -> None:
        """Names what is wrong with a Pi's disk or radio. One that does not answer yet is waited for later."""
        from .. import premises

        for line in premises.describe_failures(list(premises.list_computer_checks(self.rig, setup.board_names))):
            setup.progress(f"warning: {line}", 1, 1)

    @contextmanager
    def open_board_port(self, board: str) -> Iterator[str]:
        require_gateway(self.rig, board)
        with closing(BenchLab(self.rig, carried_boards=[board])) as lab:
            lab.require_free_ports([board])
            if lab.wait_for_ports([board]):
                board_spec = self.rig.board(board)
                reason = lab.explain_missing_ports([board]) or "try: brownout rig doctor"
                raise RigError(f"no serial port {board_spec.port} on gateway {board_spec.gateway}; {reason}")
            yield lab.serial_port(board)

    def check_board(self, board: BoardSpec) -> str:
        from .. import doctor

        if reason := read_set_aside_boards(self.rig.source).get(board.name):
            return SkippedCheck(reason)
        require_gateway(self.rig, board.name)
        return (
            doctor.check_computer(self.rig, board) if board.computer else doctor.check_port_at_gateway(self.rig, board)
        )

    def doctor_checks(self) -> Iterator[DoctorCheck]:
        from .. import doctor

        if self.spec.only_servers:
            yield from (check for check in super().doctor_checks() if check[0] not in ("broker", "boards' network"))
        else:
            yield from super().doctor_checks()
            yield "link proxy", partial(doctor.check_link_proxy, self.rig)
        for name in (name for name in self.rig.computers if name not in read_set_aside_boards(self.rig.source)):
            yield f"servers {name}", partial(doctor.check_pi_for_servers, self.rig, name)
        if self.spec.links.isolate.startswith("nftables"):
            yield "nftables", partial(doctor.check_nftables, self.rig)
        if any(board.outlet for board in self.rig.boards):
            yield "qualified", partial(doctor.check_qualification, self.rig)
        for name in gateways_needing_netem(self.rig):
            yield f"netem {name}", partial(doctor.check_netem, self.rig, name)
        for name, access_point in self.spec.access_points.items():
            yield f"access point {name}", partial(doctor.check_access_point, self.rig, access_point)


KIND = BenchKind
