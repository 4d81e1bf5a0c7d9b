"""The verdict of an outage run lists each finding with its board and time, and counts what went well."""

from __future__ import annotations

from brownout.verdicts import check_history
from outage_script import OutageScript


def test_findings_have_times_without_console() -> None:
    script = OutageScript(works=("topic", "{board}/up"), alone=None)
    for second in (*range(10), *range(21, 30), *range(41, 50), 60, 61):
        if second in (21, 41):  # the first time it is back at once, the second time after nine seconds
            script.at(second - 11).set_network(False, "b1").at(20.5 if second == 21 else 32).set_network(True, "b1")
        script.at(second).observer.on_mqtt_message("b1/up", b"")
    check = next(check for check in check_history(script.history())["checks"] if check["name"] == "comes back")
    assert (check["metrics"]["survived"], check["metrics"]["outages"]) == (1, 2)
    assert [(finding["detail"][:21], finding["evidence"]) for finding in check["findings"]] == [
        ("b1 did not work again", [{"board": "b1", "at_s": 32.0}]),
        ("b1 did not work from ", [{"board": "b1", "at_s": 49.0}]),
    ]
