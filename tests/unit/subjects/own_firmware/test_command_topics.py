"""Which of a device's topics `new outage` may send test messages to."""

import pytest
from brownout.subjects.own_firmware.wizard.command_topics import rank_harmless_topics


@pytest.mark.parametrize("level", ["ota", "ota_url", "OtaUrl", "start_ota_now", "startOta", "fota_url", "Upgrade"])
def test_update_topics_get_no_test_messages(level):
    harmless_topics = ["cmnd/tasmota_D851A7/Power", "lamp/rotate", "meter/total"]
    assert rank_harmless_topics([f"lamp/{level}", *harmless_topics]) == harmless_topics
