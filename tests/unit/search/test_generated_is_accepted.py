"""Every variation of `explore` and every file of `shrink` passes the same validation as a user's file."""

from random import Random

import brownout
import pytest
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.faults.kinds import KINDS
from brownout.errors import UsageError
from brownout.search.adversary.attack import Attack
from brownout.search.seed_runs import THEME_PERIOD, draw_seed
from brownout.search.shrink.shrink import shrink_run
from brownout.shrinking.explicit import read_failed_run
from sim_runner import SIM_RIG

PROTOCOL = """
from . import schema

MESSAGES = ((200, "count_tell", "count:u"),)
OPERATIONS = ((200, "bump"), (201, "peek"))


class Count:
    kinds, operations = (200,), (200, 201)

    def __init__(self, node, stored):
        self.node, self.count = node, 0

    def on_command(self, client, request, operation, key, value, expected):
        self.count += operation == 200
        self.node.send(schema.ALL, 200, (self.count,))
        self.node.reply(client, request, schema.OK, None, 0)

    def on_message(self, source, kind, fields):
        self.count = max(self.count, fields[0])

    def observe(self):
        return {"count": self.count}


PROTOCOL = Count
"""
CHECK = """
def always(boards, before):
    assert all(board["count"] >= before[name]["count"] for name, board in boards.items()), "a count went back"
"""
# The keys that a kind of fault needs, each with values to draw from.
KEYS = {
    "sag": ["to_v = 2.5", "to_v = 2.2, times = 2, period_s = 0.9"],
    "split": ['shape = "halves"', 'shape = "majority-minority"', 'groups = [["b1"], ["b2", "b3", "b4"]]'],
    "one_way": ['from = ["b1"], to = ["b4"]', 'from = ["b3", "b4"], to = ["b1"]'],
    "loss": ["percent = 10"],
    "delay": ["ms = 30"],
    "bandwidth": ["bytes_per_s = 8000"],
    "drop": ['from = ["b4"]', 'to = ["b1"], nth = 2'],
    "hold": ['from = ["b2"]'],
    "duplicate": ['to = ["b4"], late_ms = 300', "copies = 2"],
    "power_flap": ["times = 2", "times = 5, period_s = 0.5"],
    "link_flap": ["times = 2", "times = 8"],
    "blackout": ["stagger_s = 0", "stagger_s = 0.4"],
    "skew": ["ms = 300", "ms = -300"],
    "drift": ["ppm = 20000", "ppm = -50000", "ppm = 200000"],
    "jump": ["ms = 500", "years = 1"],
    "broker": ['site = "east"'],
    "bridge": ['between = ["east", "west"]'],
    "uplink": ['site = "west", select = ["b4"]'],
}
SITES = 'sites = { boards = { east = ["b1", "b2"], west = ["b3", "b4"] } }'
# These are for firmware of the user's own, of which the simulator has none.
OUTAGE_KINDS = {
    *("cut_new_file", "slow_join", "web_error", "broker_off", "broker_refuse", "broker_drop"),
    *("retained_command", "silent_visitor", "uptime", "age"),
}
ALL_KINDS = [kind for kind in KINDS if kind not in OUTAGE_KINDS]


def write_fault(random, kind):
    keys = [
        f'kind = "{kind}"',
        f"at_s = {random.choice([0, 0.5, 2])}",
        *random.sample(KEYS.get(kind, []), kind in KEYS),
    ]
    if KINDS[kind].has_duration:
        keys.append(f"for_s = {random.choice([0.3, 1, 3, 3])}")
    if KINDS[kind].default_selector == "one" and kind != "uplink":
        keys.append("select = " + random.choice(['"one"', '["b4"]', '["b1", "b2"]', '"minority"', '"all"']))
    return "{ " + ", ".join(keys) + " }"


def draw_campaign(folder, random, kind, *, is_own, more_faults=()):
    """A campaign that Brownout accepts, with this kind of fault among others."""
    (folder / "count.py").write_text(PROTOCOL, encoding="utf-8")
    (folder / "check_count.py").write_text(CHECK, encoding="utf-8")
    refusal = None
    for _attempt in range(60):
        kinds = [kind, *random.sample(ALL_KINDS, random.randrange(3))]
        protocols = '["count.py"]' if is_own else random.choice(['["vote", "gossip"]', '["adversary", "byzantine"]'])
        serial = ", serial_only = 4" * ("unplug" in kinds)
        lines = [
            f'campaign = {{ name = "c", duration_s = 6, voters = 4, protocols = {protocols}{serial} }}',
            f"fault = [{', '.join([*(write_fault(random, one) for one in kinds), *more_faults])}]",
            SITES * bool({"broker", "bridge", "uplink"}.intersection(kinds)),
            'checks = { file = "check_count.py" }' * is_own,
        ]
        if is_own and random.random() < 0.5:
            requests = [f'{{ at_s = {at_s}, operation = "bump", key = "k0", boards = ["b1"] }}' for at_s in (0.2, 4, 5)]
            lines.append(f"operation = [{', '.join(requests)}]")
        else:
            lines.append("workload = { clients = 2, operations_per_s = 3 }")
        (folder / "c.toml").write_text("\n".join(lines), encoding="utf-8")
        try:
            campaign = brownout.read_campaign(folder / "c.toml")
            plan(campaign, SIM_RIG, 1)
            return campaign
        except UsageError as error:
            refusal = error
    raise AssertionError(f"no campaign with {kind} was accepted: {refusal}")


def require_acceptance(campaign, folder, seed):
    (folder / "generated.toml").write_text(format_campaign(campaign, is_compact=seed % 2 == 0), encoding="utf-8")
    plan(brownout.read_campaign(folder / "generated.toml"), SIM_RIG, seed)


@pytest.mark.parametrize("draw", [0, *(pytest.param(draw, marks=pytest.mark.long) for draw in range(1, 4))])
@pytest.mark.parametrize("kind", ALL_KINDS)
def test_no_planned_variation_is_refused(tmp_path, kind, draw):
    random = Random(f"{kind} {draw}")
    is_own = KINDS[kind].default_selector != "malicious" and random.random() < 0.6
    campaign = draw_campaign(tmp_path, random, kind, is_own=is_own)
    for seed in random.sample(range(0, 5000, THEME_PERIOD if is_own else 1), 12):
        require_acceptance(draw_seed(campaign, SIM_RIG, seed).campaign, tmp_path, seed)


OWN_KINDS = [kind for kind in ALL_KINDS if KINDS[kind].default_selector != "malicious"]
SAMPLED_KINDS = [
    pytest.param(kind, marks=pytest.mark.rest if kind == "drift" else pytest.mark.long) for kind in OWN_KINDS
]


@pytest.mark.parametrize("kind", SAMPLED_KINDS)
def test_no_record_of_an_attack_is_refused(tmp_path, kind):
    random = Random(kind)
    campaign = draw_campaign(tmp_path, random, kind, is_own=True)
    for seed in random.sample(range(1, 5000, THEME_PERIOD), 2):
        attack = Attack(campaign, SIM_RIG, seed)
        attack.run()
        require_acceptance(attack.campaign, tmp_path, seed)


@pytest.mark.parametrize("kind", SAMPLED_KINDS)
def test_no_file_of_shrink_is_refused(tmp_path, kind):
    """`shrink` writes each smaller campaign, since it may be interrupted."""
    random = Random(kind)
    restart = '{ kind = "reset", select = "all", at_s = 5.5 }'
    campaign = draw_campaign(tmp_path, random, kind, is_own=True, more_faults=[restart])
    run = brownout.run(campaign, SIM_RIG, 1, tmp_path / "runs")
    written = []
    result = shrink_run(
        read_failed_run(run.folder),
        SIM_RIG,
        on_smallest=lambda smaller, _check: written.append(smaller),
        prefers_steps=random.random() < 0.5,
    )
    for seed, smaller in enumerate([*written, result.campaign]):
        require_acceptance(smaller, tmp_path, seed)
