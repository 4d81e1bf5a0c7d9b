"""The circuit breaker in virtual time: what opens it, what passes while it is open, what closes it; and its check."""

from typing import Any

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_breaker as checker
from brownout.history.types import Outcome, Verdict
from brownout_node.core import breaker, schema
from brownout_node.core.errors import ConfigError
from cluster import Cluster
from history_builder import HistoryBuilder, assert_invalid, assert_valid, assert_verdict, booted_builder

# What the check says of each promise on the page, in their order, when it is broken.
SAID = (
    "took an operation while its breaker was open; was refused a; the log held a different value; was without a "
    "majority for; kept its breaker closed, although; did not keep its breaker open across a reboot"
)

TRIP, RESET = 160, 161
BOND = 176
PROTOCOLS = ["membership", "vote", "breaker"]


class BreakerCluster(Cluster):
    """Five voters behind breakers."""

    def __init__(self, seed: int = 1, log_protocol: str = "vote", **options: Any) -> None:
        protocol_options = {"breaker": {"quorum_ms": 300, "cooldown_ms": 200, "answer_ms": 800, "window": 4, **options}}
        if log_protocol == "stake":
            protocol_options["stake"] = {"epoch": 4, "unit": 10, "purse": 60}
        super().__init__(
            seed, 5, protocols=["membership", log_protocol, "breaker"], options=protocol_options, suspicion_ms=600
        )
        self.run(500)

    def breaker_states(self, board: int) -> list[tuple[int, int]]:
        event_fields = [event.fields for event in self.find_events("breaker") if event.board == board]
        return [(fields["state"], fields["cause"]) for fields in event_fields]


def test_closed_breaker_passes_all_operations() -> None:
    cluster = BreakerCluster()
    assert cluster.wait_for_reply(cluster.submit(1, schema.PUT, value="v")).status == schema.OK
    assert cluster.wait_for_reply(cluster.submit(2, schema.GET)).value == "v"
    assert cluster.breaker_states(1) == []


def test_minority_opens_fails_fast_and_recloses() -> None:
    cluster = BreakerCluster()
    assert cluster.wait_for_reply(cluster.submit(1, schema.PUT, value="old")).status == schema.OK
    assert cluster.run_until(lambda: cluster.top_protocol(1).guarded.register.values.get("k") is not None, 3000)
    cluster.split([[1, 2], [3, 4, 5]])
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.OPEN, 6000)
    assert cluster.breaker_states(1) == [(breaker.OPEN, breaker.QUORUM)]
    next_height = cluster.node(1).protocol("vote").register.next_height
    assert cluster.latest_reply(cluster.submit(1, schema.PUT, value="lost")).status == schema.REFUSED
    read = cluster.latest_reply(cluster.submit(1, schema.GET))
    assert (read.status, read.value, read.height) == (schema.STALE, "old", next_height - 1)
    assert cluster.top_protocol(3).state == breaker.CLOSED, "the majority serves"
    assert cluster.wait_for_reply(cluster.submit(3, schema.PUT, value="new")).status == schema.OK
    cluster.heal()
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.HALF_OPEN, 6000)
    probe = cluster.submit(1, schema.GET)
    assert cluster.latest_reply(cluster.submit(1, schema.PUT, value="x")).status == schema.REFUSED, (
        "one probe at a time"
    )
    assert cluster.wait_for_reply(probe).value == "new"
    assert cluster.top_protocol(1).state == breaker.CLOSED
    cluster.run(3000)
    assert cluster.wait_for_reply(cluster.submit(1, schema.GET)).value == "new", "what was refused did not happen"


def test_opening_answers_a_read_that_waits_for_its_quorum() -> None:
    cluster = BreakerCluster()
    cluster.isolate(1)
    read = cluster.submit(1, schema.GET)
    cluster.submit(1, TRIP)
    cluster.run(1000)
    assert [reply.status for reply in cluster.replies_to(read)] == [schema.STALE]
    assert not cluster.find_events("submitted")


def test_failures_open_and_failed_probe_reopens() -> None:
    cluster = BreakerCluster(quorum_ms=60000)  # so that membership does not come first
    cluster.split([[1], [2, 3, 4, 5]])
    for number in range(4):
        cluster.submit(1, schema.PUT, f"k{number}", "v")
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.OPEN, 3000)
    assert cluster.breaker_states(1) == [(breaker.OPEN, breaker.ERRORS)]
    # Its own view of the others is what lets it probe: give it back for a moment.
    cluster.heal()
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.HALF_OPEN, 5000)
    cluster.split([[1], [2, 3, 4, 5]])
    cluster.submit(1, schema.PUT, value="v")
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.OPEN, 3000)
    assert cluster.breaker_states(1)[-1] == (breaker.OPEN, breaker.ERRORS)


def test_failure_burst_opens_breaker_once() -> None:
    cluster = BreakerCluster(quorum_ms=60000)
    cluster.split([[1], [2, 3, 4, 5]])
    for number in range(7):
        cluster.submit(1, schema.PUT, f"k{number}", "v")
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.OPEN, 3000)
    assert cluster.breaker_states(1) == [(breaker.OPEN, breaker.ERRORS)]


def test_breaker_follows_stakes_and_guards_bonds() -> None:
    cluster = BreakerCluster(log_protocol="stake")
    assert cluster.wait_for_reply(cluster.submit(1, BOND, "1", "60")).status == schema.OK
    for number in range(5):  # the next epoch has begun then
        assert cluster.wait_for_reply(cluster.submit(1, schema.PUT, value=str(number))).status == schema.OK
    cluster.split([[1], [2, 3, 4, 5]])  # 70 of 110 are alone
    assert cluster.run_until(lambda: cluster.top_protocol(3).state == breaker.OPEN, 6000)
    assert cluster.latest_reply(cluster.submit(3, BOND, "3", "1")).status == schema.REFUSED
    cluster.run(1000)
    assert cluster.top_protocol(1).state == breaker.CLOSED
    assert cluster.wait_for_reply(cluster.submit(1, schema.GET)).value == "4"


def test_operator_trip_survives_reboot_until_reset() -> None:
    cluster = BreakerCluster()
    assert cluster.latest_reply(cluster.submit(1, TRIP)).status == schema.OK
    cluster.run(2000)
    assert cluster.top_protocol(1).state == breaker.OPEN, "no cooldown ends it"
    cluster.reboot(1)
    assert cluster.breaker_states(1)[-1] == (breaker.OPEN, breaker.OPERATOR)
    boot_events = [event for event in cluster.events if event.board == 1 and event.boot == 2]
    assert [(event.sequence, event.name) for event in boot_events[:2]] == [(1, "boot"), (2, "breaker")]
    assert cluster.latest_reply(cluster.submit(1, schema.PUT, value="v")).status == schema.REFUSED
    cluster.submit(1, RESET)
    assert cluster.wait_for_reply(cluster.submit(1, schema.PUT, value="v")).status == schema.OK
    cluster.reboot(1)
    assert cluster.top_protocol(1).state == breaker.CLOSED


def test_out_of_range_register_opens_until_reset() -> None:
    cluster = BreakerCluster(least=0, most=100)
    for value in ("0", "100", None):
        assert cluster.wait_for_reply(cluster.submit(1, schema.PUT, value=value)).status == schema.OK
    cluster.run(500)
    assert cluster.breaker_states(2) == []
    cluster.submit(1, schema.PUT, value="101")
    assert cluster.run_until(
        lambda: all(cluster.top_protocol(board).state == breaker.OPEN for board in range(1, 6)), 3000
    )
    assert cluster.breaker_states(2) == [(breaker.OPEN, breaker.RANGE)]
    assert cluster.latest_reply(cluster.submit(2, schema.PUT, value="5")).status == schema.REFUSED
    cluster.reboot(2)
    assert cluster.breaker_states(2)[-1] == (breaker.OPEN, breaker.RANGE)
    cluster.submit(2, RESET)
    assert cluster.wait_for_reply(cluster.submit(2, schema.GET)).value == "101", (
        "it may be looked at without being flagged again"
    )
    assert cluster.wait_for_reply(cluster.submit(2, schema.PUT, value="7")).status == schema.OK
    assert cluster.top_protocol(2).state == breaker.CLOSED


@pytest.mark.parametrize(
    ("value", "is_in_range"),
    [("0", True), ("-5", True), ("10", True), ("11", False), ("-6", False), ("", False), ("-", False), ("1e1", False)]
    + [("99999999999", False), ("x", False), (None, True), ("--1", False), ("²", False)],
)
def test_non_numeric_values_are_out_of_range(value: str | None, is_in_range: bool) -> None:
    assert BreakerCluster(least=-5, most=10).top_protocol(1)._is_in_range(value) == is_in_range


def test_diverged_voter_opens_its_breaker() -> None:
    cluster = BreakerCluster()
    cluster.wait_for_reply(cluster.submit(1, schema.PUT, value="v"))
    assert cluster.run_until(lambda: "k" in cluster.top_protocol(4).guarded.register.values, 3000)
    slot, _ = cluster.top_protocol(4).guarded.register.values["k"]
    cluster.top_protocol(4).guarded.register.values["k"] = (slot, "V")  # a bit of its memory turned over
    for number in range(20):
        cluster.wait_for_reply(cluster.submit(1, schema.PUT, "other", str(number)))
        if cluster.top_protocol(4).state == breaker.OPEN:
            break
    assert cluster.breaker_states(4) == [(breaker.OPEN, breaker.DIVERGENCE)]


def test_breaker_must_be_listed_after_vote() -> None:
    with pytest.raises(ConfigError, match="breaker must be listed after vote"):
        Cluster(protocols=["breaker", "vote"])


# The check.


def run_checker(world: HistoryBuilder) -> Any:
    return checker.check(Run(world.history(protocols=PROTOCOLS)))


def add_outage(world: HistoryBuilder, duration_s: float, breaker_opens: bool, kind: str = "isolate") -> None:
    proof: dict[str, Any] = {"b1 -> b2": {}, "b2 -> b1": {}, "b1 -> b3": {}, "b3 -> b1": {}}
    proof = proof if kind == "isolate" else {"b1": {"link_gone": True}}
    world.record_fault("f01", kind, "planned", "b1")
    world.record_fault("f01", kind, "applied", "b1")
    world.record_fault("f01", kind, "proven", "b1", **proof)
    if breaker_opens:
        world.advance_time(1.0)
        world.emit("b1", "breaker", state=breaker.OPEN, cause=breaker.QUORUM, height=1)
    world.advance_time(duration_s)
    world.record_fault("f01", kind, "healed", "b1")
    world.emit(
        "b1",
        "breaker" if breaker_opens else "round",
        **({"state": 2, "cause": 1, "height": 1} if breaker_opens else {}),
    )


def test_timely_opening_is_valid_and_counted() -> None:
    world = booted_builder()
    add_outage(world, 12.0, breaker_opens=True)
    result = assert_valid(run_checker(world))
    assert result.metrics["breaker_openings"] == {"loss of quorum": 1}
    assert result.metrics["outages_to_notice"] == 1


@pytest.mark.parametrize("kind", ["isolate", "roaming"])
def test_never_opening_without_majority_is_invalid(kind: str) -> None:
    world = booted_builder()
    add_outage(world, 12.0, breaker_opens=False, kind=kind)
    result = assert_invalid(run_checker(world))
    assert "b1 was without a majority for" in result.detail and result.evidence[0]["fault"] == "f01"


def test_short_outage_requires_no_opening() -> None:
    world = booted_builder()
    add_outage(world, 0.3, breaker_opens=False)
    result = run_checker(world)
    assert (result.verdict, result.metrics["outages_to_notice"]) == (Verdict.VALID, 0)


@pytest.mark.parametrize(("state", "verdict"), [(breaker.OPEN, Verdict.INVALID), (breaker.HALF_OPEN, Verdict.VALID)])
def test_submission_while_open_is_invalid(state: int, verdict: Verdict) -> None:
    world = booted_builder()
    world.emit("b2", "breaker", state=state, cause=breaker.ERRORS, height=1)
    world.emit("b2", "submitted", client=1000, request=1, operation=schema.PUT)
    steps = ["breaker", "submitted"] if verdict is Verdict.INVALID else []
    assert [entry["step"] for entry in assert_verdict(run_checker(world), verdict).evidence] == steps


@pytest.mark.parametrize(("value", "verdict"), [("first", Verdict.VALID), ("second", Verdict.INVALID)])
def test_stale_read_must_match_log_height(value: str, verdict: Verdict) -> None:
    world = booted_builder()
    world.run_operation("put", "k", "first")
    world.run_operation("put", "k", "second")
    world.emit_digests()
    world.complete_operation(world.invoke_operation("get", "k"), "stale", value, 1)
    result = run_checker(world)
    assert result.verdict is verdict, result
    assert result.metrics["stale_reads_compared"] == 1


@pytest.mark.parametrize(("status", "verdict"), [("ok", Verdict.VALID), ("refused", Verdict.INVALID)])
def test_refused_write_must_not_be_applied(status: str, verdict: Verdict) -> None:
    world = booted_builder()
    operation = world.run_operation("put", "k", "v")
    operation.status, operation.outcome = status, Outcome.OK if status == "ok" else Outcome.FAIL
    assert run_checker(world).verdict is verdict


def test_opening_without_cause_is_invalid() -> None:
    world = booted_builder()
    world.emit("b2", "breaker", state=breaker.OPEN, cause=0, height=1)
    assert run_checker(world).verdict is Verdict.INVALID


def test_concurrent_probes_are_invalid() -> None:
    world = booted_builder()
    world.emit("b2", "breaker", state=breaker.HALF_OPEN, cause=breaker.ERRORS, height=1)
    world.emit("b2", "submitted", client=1000, request=1, operation=schema.PUT)
    world.emit("b2", "submitted", client=1001, request=1, operation=schema.PUT)
    assert_invalid(run_checker(world), "two operations at once")


@pytest.mark.parametrize(("stays_open", "verdict"), [(True, Verdict.VALID), (False, Verdict.INVALID)])
def test_trip_must_survive_reboot(stays_open: bool, verdict: Verdict) -> None:
    world = booted_builder()
    world.emit("b2", "breaker", state=breaker.OPEN, cause=breaker.OPERATOR, height=1)
    world.boot("b2")
    if stays_open:
        world.emit("b2", "breaker", state=breaker.OPEN, cause=breaker.OPERATOR, height=1)
    world.emit("b2", "round", height=1, round=1, proposer=1)
    world.emit("b2", "round", height=1, round=2, proposer=1)
    result = run_checker(world)
    assert result.verdict is verdict, result.detail


@pytest.mark.parametrize(("stays_open", "verdict"), [(True, Verdict.VALID), (False, Verdict.INVALID)])
def test_stake_events_may_precede_breaker_event(stays_open: bool, verdict: Verdict) -> None:
    world = booted_builder()
    world.emit("b2", "breaker", state=breaker.OPEN, cause=breaker.OPERATOR, height=1)
    world.boot("b2")
    world.emit("b2", "purse", height=1, free=40, leaving=0)
    for board in (1, 2, 3):
        world.emit("b2", "staked", height=1, board=board, stake=10, coming=10, priority=0)
    world.emit("b2", "turn", height=1, board=1)
    world.emit("b2", "breaker", state=breaker.OPEN if stays_open else breaker.CLOSED, cause=breaker.OPERATOR, height=1)
    assert checker.check(Run(world.history(protocols=["membership", "stake", "breaker"]))).verdict is verdict


def test_reset_before_reboot_permits_closed_breaker() -> None:
    world = booted_builder()
    world.emit("b2", "breaker", state=breaker.OPEN, cause=breaker.OPERATOR, height=1)
    operation = world.invoke_operation("reset", "k", board="b2")
    world.complete_operation(operation, "ok", None, 0)
    world.boot("b2")
    world.emit("b2", "round", height=1, round=1, proposer=1)
    assert run_checker(world).verdict is Verdict.VALID


# Who is told `refused` may take it that nothing happened, however often it asked.


@pytest.mark.bug("breaker-known-request")
def test_retry_of_accepted_write_is_not_refused() -> None:
    cluster = BreakerCluster()
    cluster.split([[1], [2, 3, 4, 5]])
    request = cluster.submit(1, schema.PUT, value="v")  # taken: the breaker is closed
    assert cluster.run_until(lambda: cluster.top_protocol(1).state == breaker.OPEN, 6000)
    assert cluster.deliver_command(1, *request, schema.PUT, "k", "v")  # the same again, or the network repeats it
    refused = [reply for reply in cluster.replies_to(request) if reply.status == schema.REFUSED]
    cluster.heal()
    cluster.run(5000)
    value = cluster.wait_for_reply(cluster.submit(3, schema.GET)).value
    assert not (refused and value == "v"), "it was refused, and happened"
