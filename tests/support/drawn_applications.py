"""Draws campaigns for the three sound applications in applications/, each of which can have a flaw planted.

A flaw prints a line when it comes into play. To print the verdicts of 200 campaigns of each sort:
python tests/support/drawn_applications.py 200
"""

from __future__ import annotations

import sys
from collections import Counter
from pathlib import Path
from random import Random

from brownout import load_rig, plan, simulate, verdicts
from brownout.config.campaign.settings import apply_settings
from brownout.util.toml_reader import TomlTable

FOLDER = Path(__file__).with_name("applications")
POWER_KINDS = ("cut", "cycle", "reset", "power_flap", "blackout")
LINK_KINDS = ("isolate", "split", "one_way", "loss", "delay")
BROKER_KINDS = ("broker_kill", "broker_stall", "broker_drop", "roaming")
# A paused controller would leave its valve open, and it writes to its flash only once.
KINDS_BY_APPLICATION = {
    "shop": (*POWER_KINDS, *LINK_KINDS, *BROKER_KINDS, "cut_mid_write", "pause"),
    "tally": (*POWER_KINDS, "cut_mid_write", "pause"),
    "valves": (*POWER_KINDS, *LINK_KINDS),
}
TURNS = ("valves", "tally", "shop", "tally", "valves")  # a run of the shop costs five times as much as another


def load_application(name, tables=None, **settings):
    """tables: they replace the file's. settings: as for `--set`, with __ for each dot."""
    document = TomlTable.read(FOLDER / f"{name}.toml")
    document = TomlTable({**document.values, **(tables or {})}, document.source)
    return apply_settings(document, {key.replace("__", "."): value for key, value in settings.items()})


def draw_fault(random, kind, boards, at_s):
    fault = {"kind": kind, "at_s": at_s}
    if kind not in ("reset", "power_flap"):
        fault["for_s"] = random.choice((0.3, 1, 2.5, 12) if kind in POWER_KINDS else (2.5, 4, 12))
    if kind in ("cut", "cycle", "reset", "power_flap", "cut_mid_write", "isolate"):
        fault["select"] = random.sample(boards, random.randint(1, max(1, len(boards) - 1)))
    if kind == "pause":
        fault["select"] = [random.choice(boards)]
    if kind == "one_way":
        fault["from"], fault["to"] = ([board] for board in random.sample(boards, 2))
    amounts = {"loss": {"percent": random.choice((20, 50))}, "delay": {"ms": random.choice((20, 150))}}
    amounts["split"] = {"shape": random.choice(("halves", "majority-minority"))}
    amounts["broker_drop"] = {"times": 2}
    return fault | amounts.get(kind, {})


def draw_campaign(seed, *, is_flawed=False):
    random, name = Random(f"applications {seed}"), TURNS[seed % len(TURNS)]
    board_count = 1 if name == "tally" else random.choice((3, 3, 3, 4, 5))
    boards = [f"b{number}" for number in range(1, board_count + 1)]
    kinds = random.choices(KINDS_BY_APPLICATION[name], k=random.randint(1, 3))
    if is_flawed:  # each flaw needs a restart
        kinds[random.randrange(len(kinds))] = random.choice(POWER_KINDS)
    faults, at_s = [], 0.0
    for kind in kinds:
        at_s = round(at_s + random.uniform(1, 4), 3)
        faults.append(draw_fault(random, kind, boards, at_s))
        at_s += faults[-1].get("for_s", 2) * random.choice((0.5, 1, 1))  # some overlap
    duration_s = max(fault["at_s"] + fault.get("for_s", 3) for fault in faults) + 2
    settings = {"campaign__boards": board_count, "campaign__duration_s": duration_s}
    settings["under_test__values__flawed"] = is_flawed
    if name != "tally":
        settings["under_test__values__boards"] = board_count
    if name != "valves":
        settings["workload__operations_per_s"] = random.choice((1, 2, 4))
    if name == "shop":  # a board may take longer to join than a request may take to succeed
        settings["under_test__values__join_s"] = random.choice((0, 0, 0, 3, 14))
    return load_application(name, {"fault": faults}, **settings)


def simulate_campaign(campaign, seed=1):
    """Returns its history and its verdict."""
    rig = load_rig("sim")
    result = simulate(plan(campaign, rig, seed), rig)
    return result.history, verdicts.build_verdict(result.history, result.found)


def has_flaw_come_into_play(history):
    return any(event.kind == "line" and event.fields["text"].startswith("flaw:") for event in history.events)


def list_objections(document):
    checks = (check for check in document["checks"] if check["verdict"] in ("invalid", "unknown"))
    return [f"{check['verdict']} {check['name']}: {check['detail']}" for check in checks]


def print_verdicts(seeds, is_flawed):
    counts = Counter()
    for seed in seeds:
        campaign = draw_campaign(seed, is_flawed=is_flawed)
        history, document = simulate_campaign(campaign, seed)
        has_flaw = has_flaw_come_into_play(history)
        counts[campaign.name, "flaw in play" if has_flaw else "no flaw in play", str(document["verdict"])] += 1
        if document["verdict"] != ("invalid" if has_flaw else "valid"):
            print(seed, campaign.name, [fault.kind for fault in campaign.faults], list_objections(document), flush=True)
    for key, count in sorted(counts.items()):
        print(*key, count, sep=", ")


if __name__ == "__main__":
    for flawed in (False, True):
        print_verdicts(range(int(sys.argv[1])), flawed)
