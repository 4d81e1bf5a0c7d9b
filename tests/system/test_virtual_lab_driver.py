"""The drivers against a real lab through its real gateway, and labs that are kept."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout.contracts import Switches
from brownout.errors import RigError
from brownout.labs.virtual.lab import LabOptions, VirtualLab, down, status, up
from brownout.labs.virtual.switches import lab_switches
from driver_contract import BOARDS, DriverContract
from processes import is_gone

pytestmark = [pytest.mark.system, pytest.mark.needs("sshd")]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualLab]:
    said: list[str] = []
    started = VirtualLab.start(tmp_path_factory.mktemp("lab"), LabOptions(tuple(BOARDS)), said.append)
    assert any(line.startswith("gateway: ssh") for line in said)
    yield started
    started.close()
    assert not started.is_alive or not (started.directory / "lab.json").exists()


@pytest.fixture(scope="module")
def switches(lab: VirtualLab) -> Iterator[Switches]:
    opened = lab_switches(lab.document)
    assert opened.gateway.transport == "ssh"
    yield opened
    opened.close()


class TestRealLab(DriverContract):
    pass


def test_a_kept_lab_stays_until_it_is_taken_down(tmp_path: Path) -> None:
    with pytest.raises(RigError, match="no lab is running"):
        VirtualLab.attach(tmp_path)
    document = up(tmp_path, LabOptions(("b1",), local_gateway=True))
    try:
        attached = VirtualLab.attach(tmp_path)
        assert attached.document == document
        assert attached.broker_address("b1") != attached.broker_address()
        attached.close()
        assert status(tmp_path)["running"]
        with pytest.raises(RigError, match="lab"):
            up(tmp_path, LabOptions(("b1",), local_gateway=True))
    finally:
        said = down(tmp_path)
    assert "has ended" in said
    assert not status(tmp_path)["running"]
    assert is_gone(document["pid"])


def test_what_keeps_a_lab_from_starting_is_said(tmp_path: Path) -> None:
    with pytest.raises(RigError, match="did not start"):
        VirtualLab.start(tmp_path / "lab", LabOptions(("not a name",)))
