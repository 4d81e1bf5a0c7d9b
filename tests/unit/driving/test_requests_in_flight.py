"""`lab.send` and `lab.load` in the simulator."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from brownout import Lab, UsageError, load_campaign, load_rig, run
from brownout.history.folder import load_history
from lab_scripts import read_trace, send_under_load

pytestmark = pytest.mark.rest
CLAIMS = '''
"""A board owns a key once a majority has granted it. Each board grants a key only once."""

from . import schema

ASK, GRANT, OWNED, CLAIM, WON = 200, 201, 202, 200, 200
MESSAGES = ((ASK, "ask", "key:k"), (GRANT, "grant", "key:k"), (OWNED, "owned", "key:k"))
OPERATIONS = ((CLAIM, "claim"),)
EVENTS = ((WON, "won", "key:k"),)


class Claims:
    kinds = (ASK, GRANT, OWNED)
    operations = (CLAIM,)

    def __init__(self, node, stored):
        self.node, self.taken, self.claims = node, set(), {}

    def on_tick(self):
        for key, (client, request, since_ms, _grants) in list(self.claims.items()):
            if self.node.now_ms > since_ms + 300:
                del self.claims[key]
                self.node.reply(client, request, schema.MISMATCH, None, 0)

    def on_command(self, client, request, operation, key, value, expected):
        self.claims[key] = (client, request, self.node.now_ms, set())
        self.node.send(schema.ALL, ASK, (key,))

    def on_message(self, source, kind, fields):
        key = fields[0]
        if kind == OWNED:
            self.taken.add(key)
        elif kind == ASK and key not in self.taken:
            self.taken.add(key)  # the promise
            self.node.send(source, GRANT, (key,))
        elif kind == GRANT and key in self.claims:
            client, request, _since_ms, grants = self.claims[key]
            grants.add(source)
            if len(grants) == 3:
                del self.claims[key]
                self.node.send(schema.ALL, OWNED, (key,))
                self.node.emit(WON, (key,))
                self.node.reply(client, request, schema.OK, None, 0)


PROTOCOL = Claims
'''
CLAIMS_CHECK = "from brownout import agree\n\ndef check(run):\n    return agree(run, 'won', by='key', on='teller')\n"
CAMPAIGN = '[campaign]\nname = "mine"\nduration_s = 5\n'


def write_claims(folder, *, has_bug):
    protocol = CLAIMS.replace("self.taken.add(key)  # the promise", "pass") if has_bug else CLAIMS
    (folder / "claims.py").write_text(protocol)
    (folder / "check_claims.py").write_text(CLAIMS_CHECK)
    (folder / "claims.toml").write_text(f'{CAMPAIGN}protocols = ["claims.py"]\n[checks]\nfile = "check_claims.py"\n')
    return folder / "claims.toml"


def claim_at_once(lab):
    calls = [lab.send(board, "claim", key="k") for board in ("b2", "b5")]
    return [call.wait().ok for call in calls]


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(1, 21))
def test_bug_that_needs_two_proposers_is_caught_only_by_send(seed, tmp_path):
    campaign = write_claims(tmp_path, has_bug=True)
    with Lab(campaign, seed=seed, out=tmp_path) as lab:
        assert [lab.request(board, "claim", key="k").ok for board in ("b2", "b5")] == [True, False]
    with pytest.raises(AssertionError, match="reported won for key k"), Lab(campaign, seed=seed, out=tmp_path) as lab:
        assert claim_at_once(lab) == [True, True]
    with Lab(write_claims(tmp_path, has_bug=False), seed=seed, out=tmp_path) as lab:
        assert sum(claim_at_once(lab)) <= 1


def test_requests_leave_together_and_end_on_their_own(tmp_path):
    with Lab(out=tmp_path) as lab:
        lab.request("b1", "put", value="old")
        lab.power.off("b5")
        calls = [lab.send(board, "cas", expected="old", value=board) for board in ("b5", "b2", "b3")]
        sent_s = lab.now_s
        assert not any(call.done for call in calls)
        with pytest.raises(UsageError, match=r"call.wait\(\).ok"):
            assert calls[0]
        assert sorted(call.wait().status for call in calls[1:]) == ["mismatch", "ok"]
        assert lab.request("b1", "get").ok and not calls[0].done
        assert calls[0].wait().status == "timeout"
        assert lab.now_s - sent_s == pytest.approx(5, abs=0.02)
        unawaited = lab.send("b1", "put", "other")
    assert unawaited.wait().ok
    operations = [entry for entry in load_history(lab.result.folder).operations if entry.operation == "cas"]
    assert len({entry.invoked_ns for entry in operations[:3]}) == 1


def test_more_requests_than_a_campaign_has_clients(tmp_path):
    with Lab(out=tmp_path) as lab:
        calls = [lab.send(lab.boards[number % 5], "write", f"g{number % 8}") for number in range(40)]
        assert all(call.wait().ok for call in calls)


def test_load_is_on_only_in_its_block_and_while_boards_boot(tmp_path):
    (tmp_path / "mine.toml").write_text(
        f"{CAMPAIGN}[workload]\noperations_per_s = 50\nrumours_per_s = 0\nmix = {{ put = 1 }}\nkeys = 2\n"
    )
    with Lab(tmp_path / "mine.toml", out=tmp_path) as lab:
        lab.sleep(1)
        with lab.load():
            lab.power.cycle("b2", off_s=0)
            booted_s = lab.now_s
            lab.sleep(2)
            ended_s = lab.now_s
        lab.sleep(1)
    history = load_history(lab.result.folder)
    times_s = [(entry.invoked_ns - history.manifest["began_ns"]) / 1e9 for entry in history.operations]
    times_s = [at_s for at_s in times_s if at_s < ended_s + 1]
    assert 1 < min(times_s) < booted_s and max(times_s) < ended_s + 0.02
    assert len(times_s) == pytest.approx(50 * (ended_s - 1), rel=0.3)
    assert {entry.key for entry in history.operations if entry.operation == "get"} >= {"k0", "k1"}, "the final reads"


def test_calls_and_load_are_in_the_campaign(tmp_path):
    (tmp_path / "mine.toml").write_text(f"{CAMPAIGN}[workload]\nodd = 0.2\nclients = 5\nmix = {{ cas = 1, get = 2 }}\n")
    for steps in (send_under_load, lambda lab: lab.request("b1", "put")):
        with Lab(tmp_path / "mine.toml", out=tmp_path) as lab:
            steps(lab)
        again = run(load_campaign(str(lab.result.folder / "campaign.toml")), load_rig("sim"), 1, tmp_path)
        assert read_trace(again) == read_trace(lab.result)
        assert (
            json.loads((again.folder / "plan.json").read_text())["workload"]
            == load_history(lab.result.folder).plan["workload"]
        )


def test_load_needs_a_campaign_that_has_one(tmp_path):
    (tmp_path / "mine.toml").write_text(f"{CAMPAIGN}[workload]\nclients = 0\nrumours_per_s = 0\n")
    with Lab(tmp_path / "mine.toml", out=tmp_path) as lab, pytest.raises(UsageError, match="has no random load"):
        lab.load()


def test_period_of_load_needs_a_script(tmp_path):
    (tmp_path / "mine.toml").write_text(f"{CAMPAIGN}[[load]]\nat_s = 1\nfor_s = 1\n")
    with pytest.raises(UsageError, match=r"load: .*beside \[\[operation\]\]"):
        load_campaign(str(tmp_path / "mine.toml"))


def test_other_threads_are_refused_and_change_nothing(tmp_path):
    steps = (
        lambda: lab.request("b1", "put"),
        lambda: lab.fault("cut", select="one"),
        lambda: lab.sleep(1),
        lambda: lab.load(),
    )
    with Lab(out=tmp_path) as lab, ThreadPoolExecutor(1) as pool:
        for step in steps:
            with pytest.raises(UsageError, match="thread that has entered it.*lab.send"):
                pool.submit(step).result()
        assert lab.now_s == 0
