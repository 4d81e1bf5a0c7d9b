"""Sites: what a campaign may say, which way a board chooses, runs in the simulator, and histories that have to fail."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.sites import check as check_sites
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.rig.file import LabConfig, Rig, load_rig, parse_rig
from brownout.config.rig.sites import Sites, routes_config
from brownout.errors import UsageError
from brownout.history.types import BoardEvent, Check, FaultStage, History, Verdict
from brownout.labs.simulated import SimSpec
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.network import SimNetwork
from brownout.labs.simulated.runs import Simulated
from brownout.measuring.metrics.reroutes import reroute_metrics
from brownout.output.report import write_report
from brownout.output.report.formats import render_report
from brownout.search.swarm import draw_swarm_run
from brownout.util.toml_reader import TomlTable, parse_toml
from brownout.verdicts import check_history
from brownout_node.core.config import Config
from brownout_node.transport.routes import STEADY, Routes
from eventful_runs import write_run_folder
from history_builder import HistoryBuilder, booted_builder
from sim_runner import parse_campaign_text

THREE_SITES = Sites({"north": ("b1",), "middle": ("b2",), "south": ("b3", "b4")}, (10.0, 30.0), None, ("b3",))


# The place of everything.


def test_boards_have_home_site_and_routes() -> None:
    assert THREE_SITES.home_site("b3") == "south" and THREE_SITES.home_site("b9") == "north"
    assert THREE_SITES.route_names("b1") == ("north", "middle")
    assert THREE_SITES.route_names("b2") == ("middle", "north"), "10 ms are nearer than 30"
    assert THREE_SITES.route_names("b3") == ("south", "middle", "serial")
    assert replace(THREE_SITES, second=("b1",)).route_names("b4") == ("south",)


def test_bridges_connect_sites_in_line() -> None:
    assert THREE_SITES.bridges == (("north", "middle"), ("middle", "south"))
    assert THREE_SITES.broker_path("south", "north") == ("south", "middle", "north")
    assert THREE_SITES.broker_path("north", "north") == ("north",)
    assert THREE_SITES.path_latency_ms(("south", "middle", "north")) == 40.0


def test_sites_round_trip_through_json() -> None:
    assert Sites.from_json(THREE_SITES.to_json()) == THREE_SITES
    assert THREE_SITES.restrict_to_boards(["b1", "b4"]).boards == {"north": ("b1",), "middle": (), "south": ("b4",)}


def campaign_from_text(text: str) -> Any:
    header = '[campaign]\nname = "c"\nduration_s = 9.0\nvoters = 3\n'
    return parse_campaign_text(header + text, "c.toml")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[sites]\nboards = { north = ["b1"] }', "1 sites"),
        ('[sites]\nboards = { north = ["b1"], south = ["b1"] }', "listed twice"),
        ('[sites]\nboards = { north = ["b1"], serial = ["b2"] }', "route by cable"),
        ('[sites]\nboards = { north = ["b1"], south = ["b2"] }\nlatency_ms = [1, 2]', "a list of 1"),
        ('[sites]\nboards = { north = ["b1"], south = ["b2"] }\nlatency_ms = -1', "milliseconds"),
        ('[sites]\nboards = { north = ["b1"], south = ["b7"] }', "unknown board 'b7'"),
        ('[sites]\nboards = { north = ["b1"], south = ["b2"] }\nserial = ["x"]', "unknown board 'x'"),
        ('[[fault]]\nkind = "broker"\nsite = "north"\nat_s = 1\nfor_s = 1', "needs sites"),
        (
            '[sites]\nboards = { north = ["b1"], south = ["b2"] }\n'
            '[[fault]]\nkind = "broker"\nsite = "west"\nat_s = 1\nfor_s = 1',
            "north, south",
        ),
        (
            '[sites]\nboards = { north = ["b1"], south = ["b2"] }\n'
            '[[fault]]\nkind = "bridge"\nbetween = ["south", "west"]\nat_s = 1\nfor_s = 1',
            "no bridge",
        ),
    ],
)
def test_invalid_sites_are_rejected_with_reason(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        plan(campaign_from_text(text), load_rig("sim"), 1)


def test_sites_round_trip_through_text_and_plan() -> None:
    campaign = load_campaign("sites")
    text = format_campaign(campaign)
    assert replace(parse_campaign_text(text, "c.toml"), source="") == replace(campaign, source="")
    run_plan = plan(campaign, load_rig("sim"), 3)
    assert parse_plan(run_plan.to_document()).to_document() == run_plan.to_document()
    assert parse_plan(run_plan.to_document()).sites == campaign.sites
    assert "sites" not in plan(load_campaign("demo"), load_rig("sim"), 3).to_document()


def test_site_selector_picks_boards_of_site() -> None:
    sites = '[sites]\nboards = { north = ["b1"], south = ["b2", "b3"] }\n'
    fault = '[[fault]]\nkind = "blackout"\nselect = "site:%s"\nat_s = 1\nfor_s = 1'
    assert plan(campaign_from_text(sites + fault % "south"), load_rig("sim"), 1).faults[0].boards == ("b2", "b3")
    with pytest.raises(UsageError, match="site:north, site:south"):
        plan(campaign_from_text(sites + fault % "west"), load_rig("sim"), 1)
    with pytest.raises(UsageError, match="a table"):
        plan(campaign_from_text(fault % "south"), load_rig("sim"), 1)


RIG_TEXT = """
[rig]
name = "far"
rung = "sim"
[sim]
[sites]
boards = { here = ["b1", "b9"], there = ["b2"] }
latency_ms = 40
[faults]
broker = "injected"
"""


def rig_from_text(text: str) -> Rig:
    return parse_rig(TomlTable(parse_toml(text.encode(), "far.toml"), "far.toml"))


def test_rig_sites_apply_unless_campaign_overrides() -> None:
    run_plan = plan(
        campaign_from_text('[[fault]]\nkind = "broker"\nsite = "there"\nat_s = 1\nfor_s = 1'),
        rig_from_text(RIG_TEXT),
        1,
    )
    assert run_plan.sites is not None and run_plan.sites.boards == {"here": ("b1",), "there": ("b2",)}, (
        "b9 is not in the run"
    )
    campaign_sites = '[sites]\nboards = { north = ["b1"], south = ["b2"] }'
    planned_sites = plan(campaign_from_text(campaign_sites), rig_from_text(RIG_TEXT), 1).sites
    assert planned_sites is not None and planned_sites.names == ("north", "south"), "a campaign's own come first"


def test_rig_with_external_broker_rejects_sites() -> None:
    text = RIG_TEXT.replace("[sim]", '[lab]\ndirectory = "x"').replace('rung = "sim"', 'rung = "virtual"')
    with pytest.raises(UsageError, match="sites"):
        rig_from_text(text)
    with pytest.raises(UsageError, match="--rig virtual"):
        plan(load_campaign("sites"), replace(load_rig("sim"), place=LabConfig()), 1)


def test_swarm_removes_dropped_boards_from_sites() -> None:
    for seed in range(12):
        variant = draw_swarm_run(load_campaign("sites"), seed).campaign
        assert variant.sites is not None
        plan(variant, load_rig("sim"), seed)  # names nobody who is not there


# The route that a board chooses.

BOARD_CONFIG = {"cluster": 1, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1]], "mqtt": {"host": "one"}}


def test_board_config_lists_routes() -> None:
    rows = routes_config(("north", "south", "serial"), {"south": ("two", 1884)})
    assert Config({**BOARD_CONFIG, "routes": rows}).routes == [["north"], ["south", "two", 1884], ["serial"]]
    assert Config(BOARD_CONFIG).routes is None


def current_route(routes: Routes) -> str:
    return str(routes.names[routes.at])


def test_route_is_retried_before_failover() -> None:
    routes = Routes(["north", "south", "serial"])
    routes.taken(100)
    assert routes.heard(110) is None
    routes.failed(1000)
    assert current_route(routes) == "north", "most ends of a connection are short"
    routes.failed(1080)
    assert current_route(routes) == "south"
    assert routes.heard(1100) is None, "a late message of the old route"
    routes.taken(1150)
    assert routes.heard(1200) == ("north", "south", 200)
    assert routes.heard(1210) is None, "told once"


def test_brief_disconnect_keeps_route() -> None:
    routes = Routes(["north", "south"])
    routes.taken(0)
    routes.heard(1)
    routes.failed(1000)
    routes.taken(1080)
    assert routes.heard(1090) is None and current_route(routes) == "north"


def test_board_returns_home_only_after_steady_probes() -> None:
    routes = Routes(["north", "south"])
    routes.failed(0)
    routes.failed(100)
    routes.taken(200)
    assert routes.heard(210) == ("north", "south", 210)
    switches = [routes.looked(answered, 1000) for answered in (True, True, False, True, True)]
    assert not any(switches) and current_route(routes) == "south"
    assert routes.looked(True, 5000) and STEADY == 3
    assert current_route(routes) == "north"
    routes.taken(5100)
    assert routes.heard(5120) == ("south", "north", 120)


def test_routes_are_cycled_with_backoff() -> None:
    routes = Routes(["north", "south"])
    pauses_ms, tried_routes = [], []
    for attempt in range(16):
        tried_routes.append(current_route(routes))
        routes.failed(attempt * 100)
        pauses_ms.append(routes.pause_ms(lambda bound: bound - 1))
    assert tried_routes[:5] == ["north", "north", "south", "south", "north"]
    assert pauses_ms == sorted(pauses_ms) and pauses_ms[0] < 100 and pauses_ms[-1] < 2000
    routes.taken(2000)
    routes.failed(9000)
    assert routes.pause_ms(lambda bound: bound - 1) < 100, "what lasted was good"


def test_serial_fallback_probes_brokers_in_turn() -> None:
    routes = Routes(["north", "south", "serial"])
    for at_ms in range(4):
        routes.failed(at_ms)
    assert routes.by_cable
    routes.taken(10)
    assert routes.target == 0 and not routes.looked(False, 1000)
    assert routes.target == 1
    assert [routes.looked(True, at_ms) for at_ms in (2000, 3000, 4000)] == [False, False, True]
    assert current_route(routes) == "south"


# Runs.


def reroute_events(run: Simulated) -> list[BoardEvent]:
    return [event for event in run.history.events if event.kind == "rerouted"]


@pytest.mark.long
def test_sites_campaign_reroutes_boards_and_is_valid(simulated_run: Callable[..., Simulated]) -> None:
    run = simulated_run("sites")
    assert run.verdict == "valid", [check for check in run.document["checks"] if check["verdict"] != "valid"]
    sites_check = next(check for check in run.document["checks"] if check["name"] == "sites")
    assert sites_check["metrics"]["boards_judged"] >= 3, "the bound was held to somebody"
    moves = {(event.board, event.fields["from"], event.fields["to"]) for event in reroute_events(run)}
    assert {("b1", "north", "south"), ("b3", "north", "serial"), ("b4", "south", "north")} <= moves
    assert {("b1", "south", "north"), ("b3", "serial", "north"), ("b4", "north", "south")} <= moves, "and home again"
    assert not any(board == "b5" for board, _, _ in moves), "it knows no other way"
    assert all(event.fields["gap_ms"] < 2000 for event in reroute_events(run))


# Histories that must fail.


def north_outage_builder(
    for_s: float, *reconnecting_boards: str, reconnect_after_s: float = 0.4, event_kind: str = "rerouted"
) -> HistoryBuilder:
    """Everybody is at home; the broker of the north dies, and these boards say that they are back."""
    builder = booted_builder()
    for name in builder.board_names():
        builder.emit(name, "connected", transport="mqtt")
    builder.advance_time(5.0)
    builder.record_fault("f01", "broker", "planned")
    builder.record_fault("f01", "broker", "applied", site="north")
    builder.record_fault("f01", "broker", "proven", site="north")
    builder.advance_time(min(reconnect_after_s, for_s))
    for name in reconnecting_boards:
        fields: dict[str, Any] = {"from": "north", "to": "south", "gap_ms": 400}
        builder.emit(name, event_kind, **(fields if event_kind == "rerouted" else {"transport": "mqtt"}))
    builder.advance_time(max(0.0, for_s - reconnect_after_s))
    builder.record_fault("f01", "broker", "healed", site="north")
    builder.advance_time(6.0)
    builder.emit_digests()
    return builder


TWO_SITES = Sites({"north": ("b1", "b2"), "south": ("b3",)}, (5.0,))


def run_sites_check(builder: HistoryBuilder, sites: Sites = TWO_SITES) -> Check:
    return check_sites(Run(history_with_sites(builder, sites)))


def history_with_sites(builder: HistoryBuilder, sites: Sites = TWO_SITES) -> History:
    history = builder.history()
    plan_overrides = {"sites": sites.to_json(), "checks": {"reroute_within_s": 2.0}}
    return replace(history, plan={**history.plan, **plan_overrides})


@pytest.mark.parametrize(("west_boards", "is_judged"), [((), False), (("b2",), True)])
def test_boards_beyond_a_dead_broker_are_not_reachable(west_boards, is_judged) -> None:
    east_boards = tuple(board for board in ("b2", "b3") if board not in west_boards)
    sites = Sites({"west": west_boards, "north": ("b1",), "east": east_boards}, (5.0, 5.0))
    assert (run_sites_check(north_outage_builder(5.0), sites).verdict is Verdict.INVALID) == is_judged


def test_timely_reroute_is_valid() -> None:
    result = run_sites_check(north_outage_builder(5.0, "b1", "b2"))
    assert result.verdict is Verdict.VALID and result.metrics["boards_judged"] == 2


def test_missing_reroute_is_invalid() -> None:
    result = run_sites_check(north_outage_builder(5.0, "b1"))
    assert result.verdict is Verdict.INVALID and "b2 knows a second route" in result.detail


def test_late_reroute_is_invalid() -> None:
    assert run_sites_check(north_outage_builder(5.0, "b1", "b2", reconnect_after_s=2.5)).verdict is Verdict.INVALID


def test_connection_without_traffic_is_not_reroute() -> None:
    assert run_sites_check(north_outage_builder(5.0, "b1", "b2", event_kind="connected")).verdict is Verdict.INVALID


def test_reconnecting_home_suffices_after_short_outage() -> None:
    assert (
        run_sites_check(north_outage_builder(0.5, "b1", "b2", event_kind="connected", reconnect_after_s=0.4)).verdict
        is Verdict.VALID
    )
    assert run_sites_check(north_outage_builder(0.5)).verdict is Verdict.INVALID


def test_uplink_fault_checks_only_affected_boards() -> None:
    builder = north_outage_builder(5.0)
    builder.faults = [replace(record, kind="uplink", boards=("b2",)) for record in builder.faults]
    result = run_sites_check(builder)
    assert result.verdict is Verdict.INVALID and "b2" in result.detail and result.metrics["boards_judged"] == 1
    builder = north_outage_builder(5.0, "b2")
    builder.faults = [replace(record, kind="uplink", boards=("b2",)) for record in builder.faults]
    assert run_sites_check(builder).verdict is Verdict.VALID
    assert [row["fault"] for row in reroute_metrics(history_with_sites(builder))["changes"]] == ["f01"]


def test_board_without_second_route_is_exempt() -> None:
    result = run_sites_check(north_outage_builder(5.0, "b1"), replace(TWO_SITES, second=("b1", "b3")))
    assert result.verdict is Verdict.VALID and result.metrics["boards_judged"] == 1


def test_board_under_other_fault_is_exempt() -> None:
    builder = north_outage_builder(5.0, "b1")
    healed_ns = builder.faults[-1].at_ns
    for stage, stage_ns in (
        ("applied", healed_ns - 4_500_000_000),
        ("proven", healed_ns - 4_400_000_000),
        ("healed", healed_ns),
    ):
        record = builder.record_fault("f02", "isolate", stage, "b2")
        builder.faults[-1] = replace(record, at_ns=stage_ns)
    result = run_sites_check(builder)
    assert result.verdict is Verdict.VALID and result.metrics["boards_judged"] == 1


def test_overloaded_host_makes_sites_check_unknown() -> None:
    builder = north_outage_builder(5.0, "b1", "b2")
    applied_ns = next(record.at_ns for record in builder.faults if record.stage is FaultStage.APPLIED)
    builder.manifest["processor"] = {"spells": [[applied_ns, applied_ns + 1_000_000_000, 80]]}
    result = run_sites_check(builder)
    assert result.verdict is Verdict.UNKNOWN
    assert result.detail.startswith("a board's route to its broker failed 2 times, but no case can be judged")


def test_sites_check_runs_only_with_sites() -> None:
    builder = north_outage_builder(5.0, "b1")
    assert "sites" not in [check["name"] for check in check_history(builder.history())["checks"]]
    verdicts = {check["name"]: check["verdict"] for check in check_history(history_with_sites(builder))["checks"]}
    assert verdicts["sites"] == "invalid"


# Metrics.


def test_reroute_metrics_record_gap_and_fault() -> None:
    builder = north_outage_builder(5.0, "b1")
    builder.emit("b1", "rerouted", **{"from": "south", "to": "north", "gap_ms": 90})
    metrics = reroute_metrics(history_with_sites(builder))
    failover, failback = metrics["changes"]
    assert (failover["board"], failover["to"], failover["fault"], failover["gap_ms"]) == ("b1", "south", "f01", 400)
    assert failover["heard_ms"] == pytest.approx(402, abs=3), (
        "from the fault until it was heard of, by the host's clock"
    )
    assert (failback["home"], failback["fault"], failback["heard_ms"]) == (True, None, None)
    assert metrics["gap_ms"]["max"] == 400 and metrics["home_gap_ms"]["max"] == 90
    (outage,) = metrics["outages"]
    assert (outage["where"], outage["rerouted"], outage["longest_gap_ms"]) == ("north", 1, 400)
    assert outage["decision_gap_ms"] is None, "nothing was ever decided"


def test_outage_metrics_include_decision_gap() -> None:
    builder = booted_builder()
    builder.run_operation("put", "k", "before")
    builder.record_fault("f01", "bridge", "applied", between=["north", "south"])
    builder.advance_time(2.0)
    builder.record_fault("f01", "bridge", "healed", between=["north", "south"])
    builder.run_operation("put", "k", "after")
    (outage,) = reroute_metrics(history_with_sites(builder))["outages"]
    assert outage["where"] == "north - south" and outage["rerouted"] == 0
    assert 2000 < outage["decision_gap_ms"] < 2100 and 2000 < outage["answer_gap_ms"] < 2100


def test_reports_include_reroute_metrics(tmp_path: Path) -> None:
    run = write_run_folder(history_with_sites(north_outage_builder(5.0, "b1")), tmp_path)
    page = write_report(run).read_text(encoding="utf-8")
    assert "Sites and routes" in page and "402" in page
    markdown = render_report(run, "md")
    assert (
        "| Board | At | From | To | Gap reported by the board | Fault | From the fault |" in markdown
        and "| north | south | 400 ms | f01 |" in markdown
    )
    assert json.loads(render_report(run, "json"))["metrics"]["reroutes"]["gap_ms"]["count"] == 1


# The simulated network.


def message_latencies_ms(
    *steps: tuple[str, tuple[str, ...]], via: tuple[str, ...] = ("north", "middle", "south")
) -> list[float]:
    """When one message a second arrives, in ms since it was sent; -1: not. steps: what is done before each."""
    engine = SimEngine()
    spec = SimSpec(latency="constant", latency_ms=(1.0, 1.0))
    network = SimNetwork(engine, spec, ["b1", "b2"], 1, None, THREE_SITES)
    latencies_ms: list[float] = []
    for second, (method, args) in enumerate(steps):
        if method:
            getattr(network, method)(*args)
        sent_ns = second * 1_000_000_000
        arrivals_ns: list[int] = []
        network.send(
            "b1", "b2", b"x", lambda _data, arrivals_ns=arrivals_ns: arrivals_ns.append(engine.now_ns), sent_ns, via=via
        )
        engine.run_until(sent_ns + 999_999_999)
        latencies_ms.append((arrivals_ns[0] - sent_ns) / 1e6 if arrivals_ns else -1)
    return latencies_ms


def test_latency_sums_broker_hops_and_bridges() -> None:
    assert message_latencies_ms(("", ())) == [pytest.approx(4 + 40)], "four hops of 1 ms, and bridges of 10 and 30"
    assert message_latencies_ms(("", ()), via=("south",)) == [pytest.approx(2)]


def test_broker_or_bridge_outage_blocks_only_its_path() -> None:
    assert message_latencies_ms(("kill_broker", ("middle",)), ("start_broker", ("middle",)))[0] == -1
    assert message_latencies_ms(("kill_broker", ("middle",)), ("start_broker", ("middle",)))[1] == pytest.approx(44)
    assert message_latencies_ms(("kill_broker", ("middle",)), via=("north",)) == [pytest.approx(2)]
    bridge = (("south", "middle"),)
    assert [
        latency_ms > 0
        for latency_ms in message_latencies_ms(("cut_bridge", bridge), ("", ()), ("restore_bridge", bridge))
    ] == [
        False,
        False,
        True,
    ]
    assert message_latencies_ms(("cut_bridge", bridge), via=("north", "middle"))[0] > 0
