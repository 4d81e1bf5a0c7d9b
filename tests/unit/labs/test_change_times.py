"""What dates a change of power: the order in which uhubctl switches a hub's halves, ports, and signs of life."""

import pytest
from brownout.drivers.uhubctl import Uhubctl
from brownout.history.types import BoardEvent
from brownout.labs.signs_of_life import DELIVERY_SLACK_NS, SignsOfLife

MS = 10**6


@pytest.mark.parametrize(("versions", "is_early"), [("3.00 2.10", False), ("2.10 3.00", True), ("2.00", False)])
def test_port_loss_dates_a_cut_only_if_usb2_half_comes_last(versions, is_early):
    output = "".join(
        f"Current status for hub 1-1 [2109:2817, USB {version}, 4 ports]\n" for version in versions.split()
    )
    assert Uhubctl("1-1", {}).drops_ports_early(output) == is_early


def test_late_delivery_is_no_later_sign_of_life():
    signs = SignsOfLife()

    def deliver(boot, kind, now_ms, received_ms):
        event = BoardEvent(board="b1", boot=boot, sequence=1, now_ms=now_ms, stamp=0, kind=kind, fields={},
                           received_ns=received_ms * MS, channel="serial")  # fmt: skip
        signs.on_events([event])

    deliver(1, "boot", 0, 1400)  # it has waited for its port
    deliver(1, "decided", 500, 1502)
    deliver(1, "decided", 900, 2700)  # a busy host
    assert (signs.first_ns("b1"), signs.last_ns("b1", 2000 * MS)) == (1002 * MS, 1902 * MS - DELIVERY_SLACK_NS)
    deliver(2, "boot", 0, 5000)
    deliver(1, "member", 950, 5100)
    assert (signs.first_ns("b1"), signs.last_ns("b1", 2000 * MS)) == (5000 * MS, None)
