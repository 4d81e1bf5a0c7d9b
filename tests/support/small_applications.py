"""Writes an application of one file with its campaign, for tests of rules, clients and `lab`."""

from __future__ import annotations

from brownout import read_campaign
from drawn_applications import simulate_campaign

CAMPAIGN = """
fault = [{faults}]
[campaign]
name = "small"
duration_s = {duration_s}
boards = {boards}
[under_test]
program = "app"
works = {{ line = "^alive" }}
every_s = 2
back_within_s = 8
files = {{ name = "{{board}}" }}
{keys}
[checks]
converge_within_s = 2
{checks}
"""
CUT = '{ kind = "cut", select = ["b1"], at_s = 2, for_s = 1 }'
# One value, with a default, behind a console. `serve` may be replaced.
SETTING = """
import os, select, sys, time
console = select.poll()
console.register(sys.stdin, select.POLLIN)
value = open("value").read() if "value" in os.listdir() else "default"
def serve(request, verb, new=None):
    global value
    if verb == "set":
        value = new
        with open("value", "w") as file:
            file.write(value)
    print(request, "is", value)
{more}
while True:
    print("alive")
    if console.poll(500):
        serve(*sys.stdin.readline().split())
"""
SETTING_REQUESTS = """
requests.put = { text = '{request} set {value}', ok = { line = '^{request} is' } }
requests.get = { text = '{request} get', ok = { line = '^{request} is (?P<value>.+)' } }
"""


def write_application(folder, source, keys, *, rules="", faults=CUT, boards=1, duration_s=4, checks=""):
    (folder / "app").mkdir(exist_ok=True)
    (folder / "app" / "main.py").write_text(source)
    if rules:
        (folder / "rules.py").write_text(rules)
        checks = f'file = "rules.py"\n{checks}'
    path = folder / "small.toml"
    path.write_text(CAMPAIGN.format(faults=faults, keys=keys, boards=boards, duration_s=duration_s, checks=checks))
    return path


def simulate_application(folder, source, keys, **options):
    """Returns its history and its verdict."""
    return simulate_campaign(read_campaign(write_application(folder, source, keys, **options)))


def find_check(document, name):
    return next(check for check in document["checks"] if check["name"] == name)
