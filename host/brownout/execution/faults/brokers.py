"""Faults of brokers and sites: a broker itself, a bridge between two brokers, or a board's link to one broker.

Like all faults, they are applied, proven and healed, and the healing is confirmed. A broker is proven down when it
refuses connections; whether the other sites' brokers accept them is recorded too. A bridge is probed in both
directions, by publishing at one broker and listening at the other. A board's link is proven down when it refuses
connections; whether the broker itself accepts them is recorded too. Must not judge.
"""

from __future__ import annotations

from typing import cast

from ...config.rig.sites import Sites
from ...history.types import FaultStage
from .lifecycle import PROOF_TIMEOUT_S, ActiveFault
from .monitor import BROKER_KEY_PREFIX, is_broker_serving
from .testbed import DeviceBroker, SiteBrokers

BROKER_TIMEOUT_S = 5.0  # how long a broker may take to stop or resume answering
PROBE_TIMEOUT_S = 1.0  # how long a probe message may take, on top of the bridges' own latency
RECONNECT_TIMEOUT_S = 10.0  # mosquitto's bridges retry every second or two
MAX_BRIDGE_LATENCY_MS = 5000.0


def run_broker_fault(active: ActiveFault) -> None:
    site_handlers = {"broker": _kill_site_broker, "uplink": _cut_site_uplinks, "bridge": _cut_site_bridge}
    site_handlers.get(active.fault.kind, _kill_or_stall_broker)(active)


def _site_brokers(active: ActiveFault) -> SiteBrokers:
    return cast("SiteBrokers", active.testbed.broker)  # only rigs with sites support these kinds


def _testbed_sites(active: ActiveFault) -> Sites:
    assert active.testbed.sites is not None
    return active.testbed.sites


def _kill_site_broker(active: ActiveFault) -> None:
    testbed, brokers = active.testbed, _site_brokers(active)
    site = str(active.fault.parameters["site"])
    other_sites = [name for name in _testbed_sites(active).names if name != site]
    brokers.kill(site)
    active.record_stage(FaultStage.APPLIED, {"site": site})
    is_down = testbed.wait_for_site_broker(site, answers=False, timeout_s=BROKER_TIMEOUT_S)
    state = brokers.state(site)
    others_answer = {name: testbed.wait_for_site_broker(name, answers=True, timeout_s=0.5) for name in other_sites}
    # Other faults may have killed the other brokers, so the proof uses only this one's refusal and its own state.
    evidence = {"site": site, "state": state, "answers_a_connection": not is_down, "others_answer": others_answer}
    active.record_proof(is_down and not state["running"], evidence)
    removed = {f"{BROKER_KEY_PREFIX}{site}/": f"the broker of {site}"}
    active.hold_resources_removed(removed, lambda: removed if is_broker_serving(state, brokers.state(site)) else ())
    brokers.start(site)
    has_recovered = testbed.wait_for_site_broker(site, answers=True, timeout_s=BROKER_TIMEOUT_S)
    active.record_stage(
        FaultStage.HEALED, {"site": site, "state": brokers.state(site), "answers_a_connection": has_recovered}
    )


def _cut_site_bridge(active: ActiveFault) -> None:
    testbed, brokers = active.testbed, _site_brokers(active)
    first_site, second_site = (str(site) for site in active.fault.parameters["between"])
    timeout_s = (
        PROBE_TIMEOUT_S
        + min(MAX_BRIDGE_LATENCY_MS, _testbed_sites(active).path_latency_ms((first_site, second_site))) / 1e3
    )
    crossed_before = testbed.probe_bridge(first_site, second_site, timeout_s)
    brokers.cut_bridge((first_site, second_site))
    active.record_stage(FaultStage.APPLIED, {"between": [first_site, second_site], "crossed_before": crossed_before})
    crossed = {
        f"{source} -> {target}": testbed.probe_bridge(source, target, timeout_s)
        for source, target in ((first_site, second_site), (second_site, first_site))
    }
    active.record_proof(not any(crossed.values()), {"between": [first_site, second_site], "crossed": crossed})
    removed = {
        f"{BROKER_KEY_PREFIX}{min(first_site, second_site)}"
        f" {max(first_site, second_site)}/": f"the bridge between {first_site} and {second_site}"
    }
    active.hold_resources_removed(removed, lambda: removed if brokers.is_bridge_up((first_site, second_site)) else ())
    brokers.restore_bridge((first_site, second_site))
    deadline_ns = testbed.now_ns() + int(RECONNECT_TIMEOUT_S * 1e9)
    is_reconnected = False
    while not is_reconnected and testbed.now_ns() < deadline_ns and not active.shared.stop.is_set():
        is_reconnected = testbed.probe_bridge(first_site, second_site, timeout_s) and testbed.probe_bridge(
            second_site, first_site, timeout_s
        )
    active.record_stage(FaultStage.HEALED, {"between": [first_site, second_site], "crosses_again": is_reconnected})


def _cut_site_uplinks(active: ActiveFault) -> None:
    testbed, brokers = active.testbed, _site_brokers(active)
    site = str(active.fault.parameters["site"])
    brokers.cut_uplinks(site, active.boards)
    active.record_stage(FaultStage.APPLIED, {"site": site})
    link_down = {board: not testbed.is_uplink_answering(board, site) for board in active.boards}
    broker_answers = testbed.wait_for_site_broker(site, answers=True, timeout_s=0.5)
    active.record_proof(
        all(link_down.values()), {"site": site, "takes_no_connection": link_down, "broker_answers": broker_answers}
    )
    removed = {f"{BROKER_KEY_PREFIX}{site} {board}/": f"the link of {board} to {site}" for board in active.boards}
    active.hold_resources_removed(
        removed,
        lambda: [f"{BROKER_KEY_PREFIX}{site} {board}/" for board in brokers.connected_boards(site, active.boards)],
    )
    brokers.restore_uplinks(site, active.boards)
    link_up = {board: testbed.is_uplink_answering(board, site) for board in active.boards}
    active.record_stage(FaultStage.HEALED, {"site": site, "takes_a_connection": link_up})


def _kill_or_stall_broker(active: ActiveFault) -> None:
    broker = active.testbed.broker
    if active.fault.kind == "broker_kill":
        broker.kill()
    elif active.fault.kind == "broker_off":
        cast("DeviceBroker", broker).switch_off()
    else:
        broker.stall()
    active.record_stage(FaultStage.APPLIED, {})
    is_unreachable = active.testbed.wait_for_broker(answers=False, within_s=PROOF_TIMEOUT_S)
    state = broker.state()
    is_port_open = active.fault.kind != "broker_stall" and "accepts" in state.get("boards_find", ())
    active.record_proof(
        is_unreachable and not is_port_open, {"state": state, "answers_a_connection": not is_unreachable}
    )
    removed = {BROKER_KEY_PREFIX: "the broker"}
    active.hold_resources_removed(removed, lambda: removed if is_broker_serving(state, broker.state()) else ())
    broker.start()
    has_recovered = active.testbed.wait_for_broker(answers=True, within_s=PROOF_TIMEOUT_S)
    active.record_stage(FaultStage.HEALED, {"state": broker.state(), "answers_a_connection": has_recovered})
