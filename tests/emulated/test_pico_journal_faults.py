"""The faults that real boards get at their prompt, on an emulated Pico with a stock image and our firmware."""

import os
import time
from contextlib import contextmanager

import pytest
from brownout.hardware.flashing.journal_at_prompt import open_journal_at_prompt
from brownout.hardware.flashing.restart import restart_board
from brownout.hardware.transport.cables import SerialHub
from brownout.hardware.transport.telemetry import Telemetry
from brownout_node.core import schema
from cli_runner import run_brownout
from mqtt_helpers import wait_until
from test_pico_port import IMAGE_VARIABLE, running_pico


@contextmanager
def listening(port):
    telemetry = Telemetry("bed", time.monotonic_ns, boards=["b1"])
    hub = SerialHub("bed", 1, {"b1": str(port)}, telemetry, starting=["b1"])
    hub.start()
    try:
        yield telemetry
    finally:
        hub.close()


def restart_and_read_journal_state(port):
    restart_board("b1", str(port), 115_200)
    with listening(port) as telemetry:
        wait_until(lambda: any(event.kind == "boot" for event in telemetry.events()), "it boots", 120.0)
        return next(event.fields["journal"] for event in telemetry.events() if event.kind == "boot")


@pytest.mark.long
@pytest.mark.skipif(IMAGE_VARIABLE not in os.environ, reason=f"{IMAGE_VARIABLE} names no image")
def test_pico_is_reset_rotted_and_wiped_at_its_prompt(tmp_path):
    with running_pico(tmp_path, os.environ[IMAGE_VARIABLE]) as port:
        (tmp_path / "rig.toml").write_text(
            f'[[board]]\nname = "b1"\nmodel = "pico"\nmesh = "serial"\nport = "{port}"\n'
        )
        run_brownout("flash", code=0, folder=tmp_path)
        assert restart_and_read_journal_state(port) == schema.JOURNAL_VALID

        with open_journal_at_prompt("b1", str(port), 115_200) as journal:
            headers = journal.read_headers()
            block = next(index for index, header in enumerate(headers) if header != b"\xff" * 16)
            bits = [(block * 4096, 0), (block * 4096 + 1, 1), (block * 4096 + 4095, 7)]  # one rises, two fall
            assert journal.flip(bits) == [(0x42, 0x43), (0x4A, 0x48), (0xFF, 0x7F)]
            journal.flip(bits)
            assert journal.read_headers() == headers
        assert restart_and_read_journal_state(port) == schema.JOURNAL_VALID

        with open_journal_at_prompt("b1", str(port), 115_200) as journal:
            journal.wipe()
            assert set(journal.read_headers()) == {b"\xff" * 16}
        assert restart_and_read_journal_state(port) != schema.JOURNAL_VALID
