"""How the boards of a program are started, and which clients they get."""

from __future__ import annotations

from collections.abc import Sequence

from ...config.rig.file import Rig
from ...execution.load.wire import ChunkedWireFormat, JsonWireFormat, WireFormat
from ...execution.replica_testbed import ReplicaTestbed
from ...execution.session import ClientsPart
from ...labs.kinds import RunSetup, lab_kind_for
from ...labs.run_part import RunPart
from .subject import Programs


class ProgramRun(Programs, RunPart, ClientsPart):
    def create_testbed(self, rig: Rig, setup: RunSetup) -> ReplicaTestbed:
        """In the simulator a program is a protocol like any other. Virtual boards are its processes."""
        if rig.place.imports_firmware:
            return lab_kind_for(rig).create_testbed(setup)
        from .lines_testbed import JsonLinesTestbed
        from .maelstrom_testbed import MaelstromTestbed

        testbed_class = MaelstromTestbed if self._is_maelstrom else JsonLinesTestbed
        return testbed_class(self.program, setup.plan, rig, setup.directory)

    def choose_wire_format(self) -> type[WireFormat]:
        return JsonWireFormat if self._is_maelstrom else ChunkedWireFormat

    def list_digest_protocols(self, protocols: Sequence[str]) -> Sequence[str]:
        return super().list_digest_protocols(protocols) if self.program.same is False else protocols


SUBJECT = ProgramRun
