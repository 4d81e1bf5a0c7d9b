"""The debug log has each command of a gateway with its time and answer, and no secret."""

import re

import pytest
from brownout.hardware.gateway.connection import LocalGateway
from brownout.hardware.gateway.debug_log import LOG_VARIABLE, log_command


@pytest.fixture
def log_file(tmp_path, monkeypatch):
    monkeypatch.setenv(LOG_VARIABLE, str(tmp_path / "debug.log"))
    return tmp_path / "debug.log"


def test_command_is_logged_with_time_and_answer(log_file):
    LocalGateway("east").run(["sh", "-c", "echo on; echo hot >&2; exit 3"], check=False)
    assert re.fullmatch(
        r"\d{4}-\S+ east \(exit 3 after [\d.]+ s\) \$ sh -c .*\n    on\n    hot\n", log_file.read_text()
    )


@pytest.mark.parametrize(
    "argv",
    [
        ["curl", "http://admin:hunter2@plug/off"],
        ["curl", "http://plug/cm?user=admin&password=hunter2&cmnd=off"],
        ["curl", "-u", "admin:hunter2", "off"],
        ["curl", "-H", "Authorization: Bearer hunter2", "off"],
        ["sh", "-c", "mosquitto_pub -P 'my hunter2' -m off"],
        ["snmpset", "-v2c", "-c", "hunter2", "off"],
        ["sshpass", "-p", "hunter2", "ssh", "pdu", "off"],
        ["curl", "-uadmin:hunter2", "off"],
        ["http", "--auth", "admin:hunter2", "off"],
        ["curl", "http://plug/off?pwd=hunter2&auth_key=hunter2"],
        ["switch", "--api-key", "hunter2", "off"],
        ["switch", '{"password": "my hunter2", "to": "off"}'],
    ],
)
def test_secrets_are_masked_in_commands_and_answers(log_file, argv):
    log_command("east", argv, "exit 0", " ".join(argv))
    assert (log_file.read_text().count("hunter2"), log_file.read_text().count("off")) == (0, 2)


def test_unwritable_log_stops_no_command(log_file, capsys):
    log_file.mkdir()
    assert LocalGateway().run(["echo", "on"]).stdout == "on\n"
    assert LOG_VARIABLE in capsys.readouterr().err
