"""The example MQTT loops survive outages of the broker, and fail without the lines that are there for them.

They run on the stubs of their libraries in devices/mqtt_libraries.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from cli_runner import run_in_process

pytestmark = pytest.mark.rest

EXAMPLES = Path(__file__).parents[2] / "host/brownout/subjects/bundled/examples"
LIBRARIES = Path(__file__).parent / "devices/mqtt_libraries"
CAMPAIGN = """
campaign = {{ name = "loop", duration_s = 60, boards = 1 }}
fault = [
    {{ kind = "broker_kill", at_s = 12, for_s = 3 }},
    {{ kind = "broker_refuse", at_s = 18, for_s = 1, reason = "closed" }},
    {{ kind = "broker_refuse", at_s = 22, for_s = 1, reason = "closed afterwards" }},
    {{ kind = "broker_drop", at_s = 26, for_s = 1, times = 1, way = "closed" }},
    {{ kind = "broker_refuse", at_s = 30, for_s = 8 }},
    {{ kind = "cycle", select = "all", at_s = 31, for_s = 1 }},
    {last_fault}
]

[under_test]
program = "app"
board = "esp32"
works = {{ topic = "shed/degrees" }}
every_s = 2
back_within_s = 15
notice_within_s = 30
ask = {{ every_s = 1, text = "{{count}}", topic = "shed/set" }}
"""
# mqtt_as notices a dead connection by itself, so only the other loop has to show that.
LAST_FAULTS = {"umqtt_loop.py": '{ kind = "isolate", select = "all", at_s = 55, for_s = 3 },', "mqtt_as_loop.py": ""}


def run_example(folder, name, source):
    shutil.copytree(LIBRARIES, folder / "app")
    (folder / "app/main.py").write_text(source)
    (folder / "loop.toml").write_text(CAMPAIGN.format(last_fault=LAST_FAULTS[name]))
    return run_in_process("run", "loop.toml", "--rig", "sim", "--seed", "1", folder=folder)


@pytest.mark.parametrize("name", LAST_FAULTS)
def test_example_is_valid(tmp_path, name):
    result = run_example(tmp_path, name, (EXAMPLES / name).read_text())
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "right", "wrong"),
    [
        ("umqtt_loop.py", "except Exception", "except OSError"),
        ("umqtt_loop.py", "< 15_000", "< 15_000_000"),
        ("mqtt_as_loop.py", "except OSError", "except ValueError"),
        ("mqtt_as_loop.py", 'subscribe("shed/set")', 'subscribe("shed/set")\n        return'),
    ],
)
def test_example_is_invalid_without_its_remedy(tmp_path, name, right, wrong):
    source = (EXAMPLES / name).read_text()
    assert right in source
    result = run_example(tmp_path, name, source.replace(right, wrong))
    assert result.returncode == 1, result.stdout + result.stderr
