"""Run by test_real_systemd.py: the unit from the guide to long runs, with a script in the place of Brownout."""

import json
import subprocess
import sys
from pathlib import Path

from mqtt_helpers import wait_until
from under_systemd import TIMEOUT_S, start_user_manager

# It is killed, then its rig fails, and then it ends with the code under test.
SCRIPT = """#!/bin/sh
echo "$@" >> starts
case $(wc -l < starts) in 1) kill -9 $$;; 2) exit 4;; *) exit $(cat code);; esac
"""


def write_in_home(name, text):
    path = Path.home() / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def list_starts(code):
    write_in_home("bench/code", code)
    starts = write_in_home("bench/starts", "")
    done = starts.with_name("soak.done")
    done.unlink(missing_ok=True)
    subprocess.run(["systemctl", "--user", "start", "soak"], check=True)
    wait_until(done.exists, "the night is over", TIMEOUT_S)
    subprocess.run(["systemctl", "--user", "restart", "soak"], check=True)  # as after a reboot
    assert subprocess.check_output(["systemctl", "--user", "show", "-P", "ConditionResult", "soak"]) == b"no\n"
    return starts.read_text().splitlines()


unit = Path(sys.argv[1]).read_text().split("```ini\n")[1].split("```")[0]
write_in_home(".config/systemd/user/soak.service", unit.replace("RestartSec=60", "RestartSec=0"))
write_in_home("brownout/.venv/bin/brownout", SCRIPT).chmod(0o755)
start_user_manager()
Path(sys.argv[2]).write_text(json.dumps({code: list_starts(code) for code in "0123"}))
