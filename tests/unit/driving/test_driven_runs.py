"""`Lab` in the simulator: what its calls do, what they refuse, and what its run leaves."""

import json
import re
import signal
from contextlib import nullcontext

import pytest
from brownout import Lab, UsageError, load_campaign, load_rig, run
from brownout.config.faults.kinds import KINDS
from brownout.contracts import Support
from brownout.util import resources
from lab_scripts import PUMPS, fail_over, read_trace, restart_sensor, run_drawn_script, write_sensor

pytestmark = pytest.mark.rest
POLL_MS = 10


def list_stages(folder):
    records = map(json.loads, (folder / "faults.jsonl").read_text().splitlines())
    return [(record["kind"], record["stage"]) for record in records]


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(1, 21))
def test_times_agree_with_the_protocol_and_the_report(seed, tmp_path):
    with Lab(PUMPS, seed=seed, out=tmp_path) as lab:
        took_s, agreed_s = fail_over(lab)
    cut, split = lab.result.document["metrics"]["faults"]
    assert 0.8 <= took_s <= 1.05  # a second after the last beat
    assert agreed_s <= 0.25  # with the next beat
    assert abs(1000 * took_s - cut["leaderless_time"]["ms"]) <= 2 * POLL_MS
    assert abs(1000 * agreed_s - split["catch_up"]["store"]["ms"]) <= 2 * POLL_MS


@pytest.mark.repeats(keep=6)
@pytest.mark.parametrize("seed", range(200))
def test_drawn_script_is_valid_and_repeats_its_trace(seed, tmp_path):
    campaign, operations = (PUMPS, ["set_schedule"]) if seed % 2 else (None, ["put", "get", "cas", "write", "read"])
    results = []
    for _ in range(2):
        with Lab(campaign, seed=seed, out=tmp_path) as lab:
            run_drawn_script(lab, seed, operations)
        results.append(lab.result)
    results.append(run(load_campaign(str(lab.result.folder / "campaign.toml")), load_rig("sim"), seed, tmp_path))
    assert [result.verdict for result in results] == ["valid"] * 3
    assert len(set(map(read_trace, results))) == 1


KEYS_BY_KIND = {
    "split": {"shape": "halves"},
    "one_way": {"from_": "b1", "to": ("b2", "b3")},
    "loss": {"percent": 50},
    "delay": {"ms": 50},
    "bandwidth": {"bytes_per_s": 500},
}
OPEN_KINDS = [
    kind
    for kind, support in load_rig("sim").support.items()
    if KINDS[kind].can_stay_open and support is not Support.ABSENT and KINDS[kind].handler != "sites"
]


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("kind", OPEN_KINDS)
def test_fault_without_duration_lasts_until_its_heal_and_is_proven(kind, tmp_path):
    with Lab(out=tmp_path) as lab, lab.fault(kind, **KEYS_BY_KIND.get(kind, {})):
        for board in lab.boards:
            lab.request(board, "write")
        lab.sleep(1)
        (folder,) = tmp_path.iterdir()
        assert (kind, "healed") not in list_stages(folder)
    assert list_stages(folder)[-2:] == [(kind, "proven"), (kind, "healed")]


@pytest.mark.parametrize("seed", [72, 73])
def test_shortest_test_is_judged(seed, tmp_path):
    with Lab(seed=seed, out=tmp_path) as lab:
        assert lab.request("b3", "read", "x").ok


def test_request_goes_to_its_board_only(tmp_path):
    with Lab(out=tmp_path) as lab:
        with lab.power.off("b1"):
            assert lab.request("b1", "put", "k", "lost").status == "timeout"
            assert lab.request("b2", "put", "k", "v").ok
        assert lab.request("b1", "get", "k").value == "v"
        assert lab.request("b1", "cas", "k", "w", expected="other").status == "mismatch"


def test_restarted_leader_does_not_lead_by_its_earlier_claim(tmp_path):
    with Lab(PUMPS, out=tmp_path) as lab:
        lab.wait_until(lambda: lab.leader == "b1")
        lab.power.cycle("b1", off_s=0)
        assert lab.leader is None


def test_agreement_is_not_taken_from_before_the_last_request(tmp_path):
    with Lab(PUMPS, out=tmp_path) as lab, lab.partition("b1", lab.boards[1:]):
        lab.request("b1", "set_schedule")
        with pytest.raises(TimeoutError, match="waited 1 s in vain for the boards to agree") as caught:
            lab.wait_until_agreed(timeout_s=1)
    assert re.search(r"b1: .*'version': \(1, 1\).*\n +b2: .*'version': \(0, 0\)", caught.value.__notes__[0])


def test_mistakes_name_what_is_allowed_and_leave_the_run_usable(tmp_path):
    mistakes = {
        "unknown board 'b6'.*allowed: b1, b2": lambda: lab.power.off("b6"),
        "unknown board None; allowed: b1": lambda: lab.request(None, "put"),
        "unknown board 'B1'.*allowed: b1": lambda: lab["B1"],
        "unknown board 'c'": lambda: lab.partition(["b1"], ["c"]),
        "unknown board 'b9'": lambda: lab.fault("isolate", select=["b9"]),
        "name at least one board": lambda: lab.power.on(),
        "'putt'.*allowed: .*put, get": lambda: lab.request("b1", "putt"),
        "vaule.*allowed: .*value": lambda: lab.request("b1", "put", vaule="v"),
        "value: .*allowed": lambda: lab.request("b1", "put", value=5),
        "'los'.*allowed: ": lambda: lab.fault("los"),
        "percent.*allowed": lambda: lab.fault("loss"),
        "at_s.*allowed: .*select": lambda: lab.fault("cut", at_s=1),
        "for_s.*missing": lambda: lab.fault("pause"),
        "seconds = -1; allowed": lambda: lab.sleep(-1),
        "timeout_s = '5'; allowed": lambda: lab.wait_until_agreed("5"),
        "allowed: a function": lambda: lab.wait_until(True),
        r"observe\(self\)": lambda: lab["b1"].observe(),
        "allowed here: observe": lambda: lab["b1"].expect("x"),
    }
    with Lab(out=tmp_path) as lab:
        for message, mistake in mistakes.items():
            with pytest.raises(UsageError, match=message):
                mistake()
        with pytest.raises(TimeoutError, match=r"0.1 s in vain for the condition; it last gave \[\]"):
            lab.wait_until(list, timeout_s=0.1)
    with pytest.raises(UsageError, match="not running"):
        lab.sleep(1)


def test_servers_are_refused(tmp_path):
    starter = next(resources.bundled_campaigns()["demo"].parents[2].glob("**/starter/etcd.toml"))
    with pytest.raises(UsageError, match="cannot drive servers"):
        Lab(starter, out=tmp_path)


@pytest.mark.parametrize("error", [ZeroDivisionError, KeyboardInterrupt])
def test_error_leaves_the_rig_healed_and_a_campaign(error, tmp_path):
    with pytest.raises(error), Lab(out=tmp_path) as lab:  # noqa: PT012
        lab.power.off("b2")
        lab.partition("b1", "b3")
        lab.sleep(1)
        raise error
    (folder,) = tmp_path.iterdir()
    assert {("cut", "healed"), ("split", "healed")} <= set(list_stages(folder))
    assert [fault.kind for fault in load_campaign(str(folder / "campaign.toml")).faults] == ["cut", "split"]
    assert ("test failed" in (folder / "report.html").read_text()) == (error is ZeroDivisionError)


def test_ctrl_c_reaches_the_users_code_at_once(tmp_path):
    with Lab(out=tmp_path), pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGINT)


def test_unchanged_firmware_is_read_from_its_last_fault_on(tmp_path):
    with Lab(write_sensor(tmp_path), out=tmp_path) as lab:
        restart_sensor(lab)
        with pytest.raises(TimeoutError, match="'starting' from b2") as caught:
            lab["b2"].expect("starting", timeout_s=1)
    assert re.search(r"b2: .*last lines \[.*'alive \d+'", caught.value.__notes__[0])
    assert load_campaign(str(lab.result.folder / "campaign.toml")).kinds == ("cut", "pause")


def test_wait_in_vain_consumes_nothing_and_names_a_skipped_line(tmp_path):
    with Lab(write_sensor(tmp_path), out=tmp_path) as lab:
        lab["b1"].expect("alive 2")
        with pytest.raises(TimeoutError, match="'panic' from b1$|'panic' from b1\n"):
            lab["b1"].expect("panic", timeout_s=2)
        assert lab["b1"].expect(r"alive (\d+)")[1] == "3"
        with pytest.raises(TimeoutError, match="'starting' matches, but an earlier expect has read on to 'alive 2'"):
            lab["b1"].expect("start", timeout_s=1)
        lab.power.cycle("b2")
        with pytest.raises(TimeoutError, match="'alive 5' matches, but the board printed it before the cut at"):
            lab["b2"].expect("alive 5", timeout_s=0)


def test_pattern_sees_prompts_and_finds_each_once(tmp_path):
    program = (
        "import time\nwhile True:\n    print('alive')\n    print('mode auto')\n    print('uart:~$ reset')\n"
        "    print('gate> ', end='')\n    time.sleep(2)\n    print('open')\n"
    )
    with Lab(write_sensor(tmp_path, program), out=tmp_path) as lab:
        lab["b1"].expect(r"^uart:~\$ reset")
        lab["b1"].expect("gate> $")
        assert lab["b1"].expect("gate|open")[0] == "open"
        lab["b1"].expect("^reset$")


RULES = {
    "grows(run, 'took_over', 'number')": None,
    "agree(run, 'took_over', by='number', on='teller')": None,
    "grows(run, 'tuck_over', 'number')": "nearest is `took_over`|no board reported tuck_over",
    "grows(run, 'took_over', 'nummer')": "no field 'nummer'",
}


@pytest.mark.parametrize(("rule", "complaint"), RULES.items())
def test_rule_on_an_unused_event_is_not_tested(rule, complaint, tmp_path):
    protocol = PUMPS.with_suffix(".py").read_text().replace("self.node.emit(TOOK_OVER, self.kept[:1])", "pass")
    (tmp_path / "pumps.py").write_text(protocol)
    (tmp_path / "check_it.py").write_text(
        "from brownout import Findings, agree, grows\n\ndef check(run):\n    findings = Findings('mine')\n"
        f"    findings.add({rule})\n    return findings.check('fine')\n"
    )
    (tmp_path / "pumps.toml").write_text(f'{PUMPS.read_text()}\n[checks]\nfile = "check_it.py"\n')
    outcome = pytest.raises((AssertionError, UsageError), match=complaint) if complaint else nullcontext()
    with outcome, Lab(tmp_path / "pumps.toml", out=tmp_path) as lab:
        assert lab.request("b1", "set_schedule").ok
    if not complaint:
        check = lab.result.document["checks"][-1]
        assert (check["name"], check["tested"], check["detail"]) == ("mine", False, "no board reported took_over")
        again = run(load_campaign(str(lab.result.folder / "campaign.toml")), load_rig("sim"), 1, tmp_path)
        assert again.verdict == "unknown", "a campaign has to exercise what its check is about"


def test_relative_paths_outlast_a_change_of_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Lab(write_sensor(tmp_path).name, out="kept") as lab:
        monkeypatch.chdir(tmp_path / "sensor")
        lab.power.cycle("b1")
    assert lab.result.folder.parent == tmp_path / "kept"


def test_unchanged_firmware_needs_no_fault_to_pass(tmp_path):
    with Lab(write_sensor(tmp_path), out=tmp_path) as lab:
        assert lab["b1"].expect("mode (.+)")[1] == "auto"


def test_unchanged_firmware_that_does_not_come_back_fails_without_an_assertion(tmp_path):
    program = (
        "import os, time\nis_first = 'ran' not in os.listdir()\nopen('ran', 'w').close()\n"
        "while True:\n    if is_first:\n        print('alive')\n        print('mode auto')\n    time.sleep(0.5)\n"
    )
    with (
        pytest.raises(AssertionError, match="comes back: b1"),
        Lab(write_sensor(tmp_path, program), out=tmp_path) as lab,
    ):
        lab.power.cycle("b1")


@pytest.mark.needs("micropython")
def test_unchanged_firmware_without_a_fault_has_no_recovery_to_test(tmp_path):
    with Lab(write_sensor(tmp_path), out=tmp_path) as lab:
        lab.sleep(3)
    checks = {check["name"]: check for check in lab.result.document["checks"]}
    assert [checks[name]["tested"] for name in ("faults", "comes back", "remembers", "works alone")] == [False] * 4
