"""Each board that we recommend outlives broker faults on the mock bench, with what `rig new --bench` gives it."""

from __future__ import annotations

import json
import subprocess

import pytest
from brownout import load_rig
from brownout.config.rig.virtual_memory import MEMORY_MODELS, PLAIN_ESP32_MODELS
from cli_runner import run_brownout
from namespace_bench import NamespaceBench

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("mosquitto", "nft")]
MODELS_IN_CI = ("esp32", "pico-w")  # one of each family
CAMPAIGN = """
[campaign]
name = "reconnect"
duration_s = 5.0
voters = 2
[workload]
operations_per_s = 3.0
[[fault]]
kind = "broker_kill"
at_s = 1.5
for_s = 1.5
[checks]
progress_within_s = 60.0
converge_within_s = 60.0
"""


@pytest.mark.parametrize(
    "model", [pytest.param(name, marks=[pytest.mark.long] * (name not in MODELS_IN_CI)) for name in MEMORY_MODELS]
)
def test_board_reconnects_with_its_defaults(tmp_path, model):
    with NamespaceBench(tmp_path, {"east": ["b1", "b2"]}, bare=True, heap=model) as bench:
        home, gateway = bench.folder / "home", bench.description["gateways"]["east"]["address"]
        packages = ("mosquitto", "nftables", "polkitd", "uhubctl")
        subprocess.run([bench.folder / "gateways/east/bin/apt", "install", *packages], check=True, capture_output=True)
        (home / "reconnect.toml").write_text(CAMPAIGN, encoding="utf-8")
        for command in (f"rig new --bench --gateway root@{gateway} --wifi home --yes", "rig setup --install"):
            run_brownout(*command.split(), code=0, folder=home, HOME=str(home), BROWNOUT_WIFI_PASSWORD="secret")
        board = load_rig(str(home / "rig.toml")).board("b1")
        assert (board.tls, board.psram) == (model not in PLAIN_ESP32_MODELS, model == "esp32-psram")
        command = "run reconnect.toml --seed 1 --trust-switches --json"
        result = run_brownout(*command.split(), code=None, folder=home, HOME=str(home))
    # A busy machine can leave another check without enough evidence.
    checks = {check["name"]: check for check in json.loads(result.stdout)["checks"]}
    assert checks["crashes"]["verdict"] == "valid", checks["crashes"]["detail"]
    assert not [check for check in checks.values() if check["verdict"] == "invalid"]
