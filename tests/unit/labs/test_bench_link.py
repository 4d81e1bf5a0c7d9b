"""Several link faults at a time on a bench: gateways that hang, and rules that name the same board."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from brownout.config.faults.planned import PlannedFault, link_rules
from brownout.contracts import CommandResult
from brownout.errors import RigError
from brownout.hardware.gateway.leases import GatewayLeases
from brownout.labs.bench.access_points import AccessPointControl, Station
from brownout.labs.bench.links import BenchLink, LinkMechanism, NftablesIsolation
from brownout.labs.bench.manual_rules import keep_manual_rules
from brownout.labs.bench.traffic_shaping import TrafficShaper
from brownout.on_gateway.links.rule import LinkRule

TIMEOUT_S = 30.0
LEASE_S = 600.0  # nothing is renewed meanwhile


class HangingGateway:
    """Takes every command, and answers none while it hangs."""

    transport = "local"
    stdout = "[]"

    def __init__(self, name: str) -> None:
        self.name = name
        self.commands: list[CommandResult] = []
        self.command_received = threading.Event()
        self.may_reply = threading.Event()
        self.may_reply.set()

    @contextmanager
    def hang(self) -> Iterator[None]:
        self.command_received.clear()
        self.may_reply.clear()
        try:
            yield
        finally:
            self.may_reply.set()

    def run(self, argv: Sequence[str], *, timeout_s: float = 10.0, check: bool = True) -> CommandResult:
        self.commands.append(CommandResult(tuple(argv), 0, self.stdout, "", 0.0))
        self.command_received.set()
        assert self.may_reply.wait(TIMEOUT_S)
        return self.commands[-1]

    def close(self) -> None:
        self.may_reply.set()

    def command_lines(self) -> list[str]:
        return [" ".join(command.argv) for command in self.commands]

    def count_commands(self, fragment: str) -> int:
        """How many of its commands contain this fragment."""
        return sum(fragment in line for line in self.command_lines())


class TwoGatewayBench:
    """b1 is at the gateway `east`, b2 at `west`; the mechanism works beside the proxy."""

    def __init__(self, mechanism: str) -> None:
        self.east, self.west, self.proxy = HangingGateway("east"), HangingGateway("west"), HangingGateway("proxy")
        gateways = {"east": self.east, "west": self.west}
        leases = GatewayLeases(gateways, dict.fromkeys(gateways, "brownout-lease"), LEASE_S)
        gateway_by_board = {"b1": "east", "b2": "west"}
        stations = {
            board: Station(gateway_by_board[board], "wlan0", f"02:00:00:00:00:0{board[1]}")
            for board in gateway_by_board
        }
        mechanisms: dict[str, LinkMechanism] = {
            "nftables": NftablesIsolation(
                {"b1": "10.0.0.1", "b2": "10.0.0.2"}, {"b1": self.east, "b2": self.west}, LEASE_S
            ),
            "hostapd": AccessPointControl(stations, leases, isolates=True),
            "tc": TrafficShaper({"b1": "lan1", "b2": "lan2"}, gateway_by_board, leases, ["loss"]),
        }
        self.link = BenchLink(self.proxy, "linkctl", LEASE_S, [mechanisms[mechanism]])


def isolation_rule(rule_id: str, board: str) -> LinkRule:
    return LinkRule(rule_id, "drop", (board,), ("*",))


FOR_EACH_ISOLATION_MECHANISM = pytest.mark.parametrize(
    ("mechanism", "apply_fragment", "clear_fragment"),
    [("nftables", "add element inet brownout up { 10.0.0.1 ", "delete element"), ("hostapd", " set ", " clear ")],
)


@FOR_EACH_ISOLATION_MECHANISM
def test_hung_gateway_does_not_block_others(mechanism: str, apply_fragment: str, clear_fragment: str) -> None:
    bench = TwoGatewayBench(mechanism)
    with ThreadPoolExecutor(1) as pool, bench.west.hang():
        blocked_future = pool.submit(bench.link.apply, [isolation_rule("w", "b2")])
        assert bench.west.command_received.wait(TIMEOUT_S)
        bench.link.apply([isolation_rule("e", "b1")])
        assert bench.east.count_commands(apply_fragment) == 1
        bench.link.clear(["e"])
        assert bench.east.count_commands(clear_fragment) == 1
        assert not blocked_future.done()
    bench.link.close()


def test_each_step_of_an_isolation_takes_one_nft_and_no_memory_of_the_table() -> None:
    bench = TwoGatewayBench("nftables")
    element = {"elem": {"val": "10.0.0.1", "counter": {"packets": 3}}}
    bench.east.stdout = json.dumps(
        {"nftables": [{"set": {"name": name, "elem": [element]}} for name in ("up", "down")]}
    )
    for isolation_count in (1, 2):  # the gateway may have rebooted in between
        bench.link.apply([isolation_rule("up", "b1"), LinkRule("down", "drop", ("*",), ("b1",))])
        assert [count.matched for count in bench.link.counts(["up", "down"])] == [3, 3]
        bench.link.clear(["up", "down"])
        assert bench.east.count_commands("nft") == 3 * isolation_count
        assert bench.east.count_commands("add table") == isolation_count
    bench.link.close()


@FOR_EACH_ISOLATION_MECHANISM
def test_isolated_board_is_expected_to_be_silent(mechanism: str, apply_fragment: str, clear_fragment: str) -> None:
    """What turned its packets away does not see those that an access point bridges; the broker does."""
    bench = TwoGatewayBench(mechanism)
    assert bench.link.silences([isolation_rule("alone", "b1"), LinkRule("back", "drop", ("*",), ("b1",))])
    assert not bench.link.silences([LinkRule("split", "drop", ("b1",), ("b2",))]), "it talks to others"
    bench.link.close()


@FOR_EACH_ISOLATION_MECHANISM
def test_doubly_isolated_board_returns_after_both_clear(
    mechanism: str, apply_fragment: str, clear_fragment: str
) -> None:
    bench = TwoGatewayBench(mechanism)
    bench.link.apply([isolation_rule("first", "b1")])
    bench.link.apply([isolation_rule("second", "b1")])
    assert bench.east.count_commands(apply_fragment) == 2
    bench.link.clear(["first"])
    assert bench.east.count_commands(clear_fragment) == 0
    bench.link.clear(["second"])
    assert bench.east.count_commands(clear_fragment) == 1
    bench.link.close()


@FOR_EACH_ISOLATION_MECHANISM
def test_isolation_applied_during_clear_stays_active(mechanism: str, apply_fragment: str, clear_fragment: str) -> None:
    bench = TwoGatewayBench(mechanism)
    bench.link.apply([isolation_rule("first", "b1")])
    with ThreadPoolExecutor(2) as pool:
        with bench.east.hang():
            clear_future = pool.submit(bench.link.clear, ["first"])
            assert bench.east.command_received.wait(TIMEOUT_S)
            apply_future = pool.submit(bench.link.apply, [isolation_rule("second", "b1")])
        clear_future.result(TIMEOUT_S)
        apply_future.result(TIMEOUT_S)
    assert clear_fragment in bench.east.command_lines()[-2]
    assert apply_fragment in bench.east.command_lines()[-1]
    bench.link.close()


def test_shaped_device_being_cleared_accepts_no_rule() -> None:
    """It would end with the first one; the proxy does it."""
    bench = TwoGatewayBench("tc")
    loss_rules = [LinkRule(rule_id, "loss", ("b2",), ("b1",), amount=5.0) for rule_id in ("first", "second", "third")]
    bench.link.apply(loss_rules[:1])
    with ThreadPoolExecutor(1) as pool:
        with bench.east.hang():
            clear_future = pool.submit(bench.link.clear, ["first"])
            assert bench.east.command_received.wait(TIMEOUT_S)
            with pytest.raises(RigError, match="the rules second are not in effect"):  # as this proxy says of all
                bench.link.apply(loss_rules[1:2])
        clear_future.result(TIMEOUT_S)
    assert bench.proxy.count_commands("second") == 1
    bench.link.apply(loss_rules[2:])
    assert bench.east.count_commands(" set ") == 2
    bench.link.close()


def test_access_point_counts_use_one_query() -> None:
    bench = TwoGatewayBench("hostapd")
    bench.link.apply([isolation_rule("first", "b1"), isolation_rule("second", "b1")])
    bench.east.stdout = '{"air,wlan0,02:00:00:00:00:01": {"stations": []}}'
    assert [count.matched for count in bench.link.counts(["first", "second"])] == [1, 1]
    assert bench.east.count_commands(" counts ") == 1
    bench.link.close()


def test_invalid_proxy_reply_names_gateway() -> None:
    bench = TwoGatewayBench("tc")
    bench.proxy.stdout = "no"
    with pytest.raises(RigError, match="gateway proxy: linkctl link answered 'no'"):
        bench.link.counts()
    bench.link.close()


@pytest.mark.parametrize("boards", [("b1",), ("b1", "b2")])
def test_tc_and_proxy_never_meet_the_same_message(boards: tuple[str, ...]) -> None:
    bench, all_boards = TwoGatewayBench("tc"), ("b1", "b2", "b3")
    fault = PlannedFault("f1", "loss", 0.0, 1.0, boards, parameters={"percent": 10})
    bench.proxy.stdout = json.dumps([{"rule": "f1.1", "source": "b1", "target": "b3", "matched": 0, "passed": 0}])
    bench.link.apply(link_rules(fault, boards, all_boards))
    (command,) = bench.proxy.commands
    (proxy_rule,) = json.loads(command.argv[3])
    assert bench.east.count_commands("loss=10") + bench.west.count_commands("loss=10") == len(boards)
    assert (proxy_rule["sources"], proxy_rule["targets"]) == (list(boards), sorted(set(all_boards) - set(boards)))
    bench.link.close()


@pytest.mark.parametrize("has_expired", [False, True])
def test_later_command_counts_and_clears_a_rule_of_tc(has_expired: bool, tmp_path: Path) -> None:
    first, later, rig_file = TwoGatewayBench("tc"), TwoGatewayBench("tc"), str(tmp_path / "rig.toml")
    with keep_manual_rules(first.link, rig_file):
        first.link.apply([LinkRule("lossy", "loss", ("b2",), ("b1",), amount=5)])
    first.link.close()
    later.east.stdout = json.dumps({} if has_expired else {"line,lan1": {"drops": 3}})
    with keep_manual_rules(later.link, rig_file) as warnings:
        assert warnings == []
        assert [(count.rule, count.matched) for count in later.link.counts()] == [("lossy", 3)] * (not has_expired)
        later.link.clear(["lossy"])
    assert later.east.count_commands("clear line,lan1") == (not has_expired)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("mechanism", "rule", "answer_in_effect", "answer_expired"),
    [
        (
            "nftables",
            isolation_rule("old", "b1"),
            {"nftables": [{"set": {"name": "up", "elem": [{"elem": {"val": "10.0.0.1", "counter": {"packets": 3}}}]}}]},
            {"nftables": [{"set": {"name": "up"}}]},
        ),
        ("hostapd", isolation_rule("old", "b1"), {"air,wlan0,02:00:00:00:00:01": {"stations": []}}, {}),
        ("tc", LinkRule("old", "loss", ("b2",), ("b1",), amount=5), {"line,lan1": {"drops": 3}}, {}),
    ],
)
def test_rule_of_earlier_command_may_expire_during_a_later_one(mechanism, rule, answer_in_effect, answer_expired):
    bench = TwoGatewayBench(mechanism)
    bench.east.stdout = json.dumps(answer_in_effect)
    bench.link.adopt([rule])
    assert [count.rule for count in bench.link.counts()] == ["old"]

    bench.east.stdout = "no"
    with pytest.raises(RigError, match="answered 'no'"):
        bench.link.counts()

    bench.east.stdout = json.dumps(answer_expired)
    assert bench.link.counts() == []
    assert bench.link.rules_beside_proxy == []

    bench.link.apply([rule])  # its own rule now, which it renews
    with pytest.raises(RigError, match="ended early"):
        bench.link.counts()
    bench.link.close()


@pytest.mark.parametrize("mechanism", ["nftables", "hostapd", "tc"])
def test_earlier_rule_on_a_failing_gateway_draws_a_warning(mechanism: str, tmp_path: Path) -> None:
    first, later, rig_file = TwoGatewayBench(mechanism), TwoGatewayBench(mechanism), str(tmp_path / "rig.toml")
    rule = LinkRule("old", "loss", ("b2",), ("b1",), amount=5) if mechanism == "tc" else isolation_rule("old", "b1")
    with keep_manual_rules(first.link, rig_file):
        first.link.apply([rule])
    first.link.close()
    later.east.stdout = "no"
    with keep_manual_rules(later.link, rig_file) as (warning,):
        assert "rule old may be in effect" in warning and "answered 'no'" in warning
        assert later.link.counts() == []  # the other gateways can still be used


def test_counting_keeps_a_rule_that_another_command_adds_meanwhile(tmp_path: Path) -> None:
    counting, adding, rig_file = TwoGatewayBench("tc"), TwoGatewayBench("tc"), str(tmp_path / "rig.toml")
    with keep_manual_rules(counting.link, rig_file, read_only=True), keep_manual_rules(adding.link, rig_file):
        adding.link.apply([LinkRule("lossy", "loss", ("b2",), ("b1",), amount=5)])
    adding.link.close()
    (rules_file,) = tmp_path.iterdir()
    assert "lossy" in rules_file.read_text()
