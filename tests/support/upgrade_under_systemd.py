"""Run by test_real_systemd.py under a real systemd: upgrades a gateway whose own mosquitto served a bench at port 1883.

python upgrade_under_systemd.py SCRIPT FOUND.json
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

from mqtt_helpers import is_listening, wait_until

TIMEOUT_S = 20.0
FILES_OF_EARLIER_RELEASES = {
    "/etc/mosquitto/conf.d/brownout.conf": "listener 1883\nallow_anonymous true\n",
    "/etc/systemd/system/mosquitto.service.d/brownout.conf": "[Service]\nRestart=no\n",
}


def run_command(*argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, capture_output=True, text=True, check=False)


def run_script(*argv: str) -> dict[str, object]:
    """Runs the owner's script, and describes the brokers after it."""
    result = run_command("sh", *argv)
    wait_until(lambda: is_listening(1883), f"a broker listens after {result}", TIMEOUT_S)
    units = ("mosquitto", "brownout-broker")
    return {
        "exit_code": result.returncode,
        "active": [unit for unit in units if not run_command("systemctl", "is-active", unit).returncode],
        "enabled": [unit for unit in units if not run_command("systemctl", "is-enabled", unit).returncode],
        "earlier_files": sum(Path(name).exists() for name in FILES_OF_EARLIER_RELEASES),
    }


def main() -> None:
    script, results_path = sys.argv[1:]
    run_command("useradd", "--create-home", "brownout")
    run_command("systemctl", "start", "dbus", "systemd-logind")
    run_command("/usr/lib/systemd/systemd-udevd", "--daemon")  # its unit wants a /sys that it can write to
    for name, text in FILES_OF_EARLIER_RELEASES.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    run_command("systemctl", "daemon-reload")
    run_command("systemctl", "enable", "--now", "mosquitto")
    wait_until(lambda: is_listening(1883), "the earlier broker listens", TIMEOUT_S)
    Path("/tmp/broken.sh").write_text(Path(script).read_text().replace("-----BEGIN ", "-----NO "))  # an unusable key
    results = {
        "failed": run_script("/tmp/broken.sh"),
        "upgraded": run_script(script),
        "again": run_script(script),
        "removed": run_script(script, "--remove"),
    }
    Path(results_path).write_text(json.dumps(results))


main()
