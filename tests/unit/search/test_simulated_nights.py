"""Simulated nights of a protocol with a planted slowness: `compare` and the remarks find it, and nothing else."""

from itertools import combinations, product

import pytest
from brownout.cli.compare_gate import judge_comparison
from brownout.contracts import quiet
from brownout.measuring.comparing.compare import compare_groups
from brownout.measuring.comparing.groups import FOLDER, group_run_folders
from cli_runner import run_brownout, run_brownout_json

PROTOCOL = '''
"""One value, which every board repeats. After a restart, a board ignores peers and clients for `deaf_ms`."""

from hashlib import sha256

from . import codec, schema

SAY = 231
MESSAGES = ((SAY, "latest_say", "value:v stamp:u writer:u"),)
OPERATIONS = ((SAY, "latest_set"),)
ABOUT = {"same": True}
OPTIONS = "deaf_ms:0:0:60000 slow_board:0:0:9"


class Latest:
    kinds = operations = (SAY,)

    def __init__(self, node, stored):
        options = node.config.options_of("latest", OPTIONS)
        self.node, self.say_at_ms = node, 0
        self.deaf_ms = options["deaf_ms"] * (node.boot > 1) * (4 if options["slow_board"] == node.board else 1)
        packed = stored.get(0x30000 + SAY)
        self.kept = codec.unpack("vuu", packed) if packed else (None, 0, 0)
        node.holds("latest", self.kept[1], self.kept[2])

    def on_command(self, client, request, operation, key, value, expected):
        if self.node.now_ms < self.deaf_ms:
            return
        self.keep((value, self.node.clock.now(), self.node.board))
        self.node.send(schema.ALL, SAY, self.kept)
        self.node.reply(client, request, schema.OK, value, 0)

    def on_message(self, source, kind, fields):
        if self.node.now_ms >= self.deaf_ms and self.node.clock.observe(fields[1]) and fields[1:] > self.kept[1:]:
            self.keep(fields)

    def on_tick(self):
        if self.node.now_ms >= self.say_at_ms:
            self.say_at_ms = self.node.now_ms + 200
            self.node.send(schema.ALL, SAY, self.kept)

    def keep(self, kept):
        self.kept = kept
        self.node.persist(0x30000 + SAY, codec.pack("vuu", kept))
        self.node.holds("latest", kept[1], kept[2])

    def digest(self):
        return sha256(codec.pack("vuu", self.kept)).digest()[:8]


PROTOCOL = Latest
'''
CAMPAIGN = """
[campaign]
name = "night"
duration_s = {duration_s}
voters = 3
protocols = ["latest.py"]
[protocol.latest]
deaf_ms = 300
[timing]
tick_ms = 100
[workload]
operations_per_s = 3
"""
RANDOM_FAULTS = '[nemesis]\nkinds = ["cut", "isolate"]\nevery_s = [3.5, 4.0]\nfor_s = [1.2, 2.0]\n'
CUTS_IN_TURN = "".join(
    f'[[fault]]\nkind = "cut"\nselect = ["b{index % 3 + 1}"]\nat_s = {1 + 5 * index}\nfor_s = 1.5\n'
    for index in range(21)
)
TWICE_AS_SLOW = "protocol.latest.deaf_ms=640"


@pytest.fixture
def run_night(tmp_path):
    """Returns a night's folder, and what its command has printed."""
    (tmp_path / "latest.py").write_text(PROTOCOL)

    def run(seed, *settings):
        options = [word for setting in settings for word in ("--set", setting)]
        command = ["run", "night.toml", "--rig", "sim", "--seed", str(seed), "--out", str(seed), *options]
        printed = run_brownout(*command, folder=tmp_path, code=0).stdout
        (folder,) = (path.parent for path in (tmp_path / str(seed)).glob("*-night-*/manifest.json"))
        return folder, printed

    return run


@pytest.mark.rest
def test_command_compares_two_nights_and_the_terminal_names_a_slow_board(run_night, tmp_path):
    (tmp_path / "night.toml").write_text(CAMPAIGN.format(duration_s=106) + CUTS_IN_TURN)
    before, plain_text = run_night(1)
    after, slow_text = run_night(2, TWICE_AS_SLOW, "protocol.latest.slow_board=2")
    document = run_brownout_json(
        tmp_path, "compare", str(before), str(after), "--fail-above", "20%", allowed_codes=(1,)
    )
    assert "store_catch_up_after_cut_ms" in document["regressions"]
    assert "\nobserved" not in plain_text and "b2 is slow at exchanging data" in slow_text
    assert "b2 is slow at exchanging data" in (after / "report.html").read_text()


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(1800)
def test_unchanged_nights_pass_and_a_catch_up_that_is_twice_as_slow_does_not(run_night, tmp_path):
    """Fifteen unchanged nights make 105 pairs, and ten slower ones 150 with them."""
    (tmp_path / "night.toml").write_text(CAMPAIGN.format(duration_s=200) + RANDOM_FAULTS)
    plain = dict(run_night(seed) for seed in range(1, 16))
    slow = dict(run_night(seed, TWICE_AS_SLOW) for seed in range(16, 26))
    trials = {}
    for folders in zip([*plain, *slow], [*slow, *plain], strict=True):
        if not {str(folder) for folder in folders} <= trials.keys():
            groups = group_run_folders(dict.fromkeys(folders, ()), FOLDER, quiet)
            trials |= groups.trials

    def compare_pair(pair, above_percent):
        sides = {str(folder): trials[str(folder)] for folder in pair}
        return compare_groups(groups._replace(trials=sides), above_percent)

    def name_regressions(pair, above_percent):
        return {row["metric"] for row in compare_pair(pair, above_percent)["metrics"] if row["result"] == "worse"}

    false_count = sum(bool(name_regressions(pair, 0)) for pair in combinations(plain, 2))
    found_count = sum("store_catch_up_after_cut_ms" in name_regressions(pair, 20) for pair in product(plain, slow))
    remark_count = sum("\nobserved" in printed for printed in (plain | slow).values())
    print(f"false: {false_count} of 105; found: {found_count} of 150; with a remark: {remark_count} of 25")
    assert all(judge_comparison(compare_pair(pair, 20)).exit_code != 1 for pair in combinations(plain, 2))
    assert false_count <= 5 and found_count >= 143 and remark_count <= 1


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(1800)
def test_unchanged_hours_with_different_seeds_pass(run_night, tmp_path):
    (tmp_path / "night.toml").write_text(CAMPAIGN.format(duration_s=3600) + RANDOM_FAULTS)
    folders = [str(run_night(seed)[0]) for seed in (41, 42)]
    run_brownout("compare", *folders, "--fail-above", "20%", folder=tmp_path, code=0)
