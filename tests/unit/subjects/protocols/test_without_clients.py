"""Protocols and programs that serve no clients; what a check is given; and the simulator's true times."""

import shutil
import sys
from dataclasses import replace

import pytest
from brownout import Run, plan, read_campaign, run
from brownout.history.folder import load_history
from brownout.measuring.metrics.figures import measure_run
from brownout.search.calibrate import calibrate
from brownout.util import resources
from outage_script import OutageScript
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim, verdicts_by_check

EXAMPLES = resources.example_protocols()
# Every board adopts the lowest name that it hears.
PROGRAM = """
import json, sys
for line in sys.stdin:
    message, effects = json.loads(line), []
    if message["input"] == "boot":
        lowest = message["board"]
    elif message["input"] == "message" and "deaf" not in sys.argv:
        lowest = min(lowest, message["body"])
    if message["input"] in ("boot", "wake"):
        effects = [{"send": "all", "body": lowest}, {"digest": lowest}, {"wake_ms": 200}]
    print(*map(json.dumps, [*effects, "done"]), sep="\\n", flush=True)
"""


@pytest.mark.parametrize(("argument", "failures"), [("sound", {}), ("deaf", {"digests": "invalid"})])
def test_program_is_not_examined_for_operations_that_it_lacks(tmp_path, argument, failures):
    (tmp_path / "lowest.py").write_text(PROGRAM)
    text = f"""
        campaign = {{ name = "c", duration_s = 1, boards = 3 }}
        program = {{ run = ["{sys.executable}", "lowest.py", "{argument}"], same = true }}
        workload = {{ clients = 0 }}
        checks = {{ converge_within_s = 1 }}
    """
    result = run_on_sim(parse_campaign_text(text, str(tmp_path / "c.toml")))
    assert {name: verdict for name, verdict in verdicts_by_check(result).items() if verdict != "valid"} == failures
    assert result.history.operations == []


def test_run_does_not_wait_for_clients_that_it_lacks():
    history = run_on_sim(small_averaging()).history
    assert history.manifest["ended_ns"] - history.manifest["healed_ns"] < 4e9


def small_averaging():
    return replace(read_campaign(EXAMPLES["averaging"] / "averaging.toml"), learners=0)


@pytest.mark.rest
def test_run_without_clients_calibrates_the_simulator(tmp_path):
    slow_rig = replace(SIM_RIG, place=replace(SIM_RIG.place, latency="uniform", latency_ms=(6.0, 10.0)))
    folder = run(small_averaging(), slow_rig, 1, tmp_path).folder
    result = calibrate(load_history(folder), plan(small_averaging(), SIM_RIG, 1), SIM_RIG, folder=folder)
    (times,) = result.comparisons
    assert times.median_before_ms < 4 and times.median_after_ms == pytest.approx(16, rel=0.15)


def test_events_can_be_read_twice_counted_and_indexed():
    index = Run(run_on_sim(small_averaging()).history)
    events = index.of("boot", "brownout_started")
    assert list(events) == list(events) and len(events) > 5 and events[0].kind == "boot" and not index.of("nothing")
    assert [next(events), *events] == events[:] and next(index.of("nothing"), None) is None


def test_messages_take_wildcards():
    script = OutageScript().print_lines("b1", "sent 1")
    for topic in ("b1/degrees", "b1/door/open"):
        script.observer.on_mqtt_message(topic, topic.encode())
    index = Run(script.history())
    found = [[text for _, text in index.messages(topic)] for topic in ("b1/degrees", "+/degrees", "b1/#", "b1")]
    assert found == [["b1/degrees"], ["b1/degrees"], ["b1/degrees", "b1/door/open"], []]


def test_equal_hops_give_equal_spreads(tmp_path):
    shutil.copy(EXAMPLES["broadcast"] / "broadcast.py", tmp_path)
    text = """
        campaign = { name = "hops", duration_s = 30, boards = 3, protocols = ["broadcast.py"] }
        sim = { latency = "constant", latency_ms = 4 }
        workload = { operations_per_s = 0.5 }
    """
    history = run_on_sim(parse_campaign_text(text, str(tmp_path / "c.toml"))).history
    spreads_ms = [spread.all.ms for spread in measure_run(history).spreads]
    assert len(spreads_ms) > 8 and all(abs(spread_ms - 8) < 1.2 for spread_ms in spreads_ms)
