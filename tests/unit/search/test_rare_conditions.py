"""What searches draw beyond a usual run: small bounds, odd clients, lasting losses; and that sound boards stand it."""

import re
from random import Random

import pytest
from brownout.config.campaign.board_settings import BOUND_KEYS
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.execution import edge_cases
from brownout.labs.simulated.network import NetworkNoise
from brownout.labs.simulated.runs import simulate
from brownout.on_gateway.links.rules import message_content
from brownout.protocols.operations import OperationContext
from brownout.protocols.registry import check_options, operation_definition
from brownout.search.swarm import draw_swarm_run
from brownout.shrinking.explicit import FailedRun, make_explicit_campaign
from brownout.verdicts import check_history
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.errors import MessageError
from sim_runner import SIM_RIG, find_check, parse_campaign_text, run_on_sim

pytestmark = pytest.mark.rest

SMALL_BOUNDS_CAMPAIGN = """
[campaign]
name = "small"
duration_s = 6.0
voters = 3
[bounds]
log_entries = 4
store_keys = 8
sessions = 9
pool = 8
journal_blocks = 8
fetch_bytes = 1
[workload]
clients = 12
operations_per_s = 60.0
keys = 8
odd = 0.5
[[fault]]
kind = "cut"
select = ["b3"]
at_s = 1.0
for_s = 1.0
[checks]
progress_within_s = 5.0
converge_within_s = 5.0
"""


def test_run_with_small_bounds_is_valid() -> None:
    campaign = parse_campaign_text(SMALL_BOUNDS_CAMPAIGN)
    board_configs = []

    def capture_config(config):
        board_configs.append(config)
        return

    simulated = run_on_sim(campaign, 3, parts=capture_config)
    assert simulated.verdict == "valid", simulated.document
    assert all({name: config[name] for name in BOUND_KEYS} == campaign.timing for config in board_configs)
    events = simulated.history.events
    # b3 was away for more decisions than a log holds, so it copied a state: nobody told it of single ones.
    jumps = [event.fields["next"] - event.fields["first"] for event in events if event.kind == "caught_up"]
    assert max(jumps) > campaign.timing["log_entries"]
    assert any(operation.status == "expired" for operation in simulated.history.operations)


@pytest.mark.parametrize(("name", "value"), [("log_entries", 1), ("sessions", 8), ("journal_blocks", 33)])
def test_unsupported_bound_is_rejected(name: str, value: int) -> None:
    with pytest.raises(UsageError, match=name):
        parse_campaign_text(re.sub(rf"^{name} = .*$", f"{name} = {value}", SMALL_BOUNDS_CAMPAIGN, flags=re.MULTILINE))


def test_default_bounds_match_schema() -> None:
    """The journal's keys are spaced by the schema's bounds; a larger default would let two of them meet."""
    config = Config({"cluster": 0, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1]]})
    assert (config.log_entries, config.store_keys) == (schema.LOG_ENTRIES, schema.MAX_KEYS)
    assert config.sessions == schema.MAX_SESSIONS


def encode_prevote(sequence: int, round: int) -> bytes:
    return codec.encode_message(7, 1, 1, sequence, schema.PREVOTE, (3, round, b"12345678"))


def test_resent_message_has_same_content() -> None:
    assert (
        message_content(encode_prevote(1, 0))
        == message_content(encode_prevote(2**40, 0))
        != message_content(encode_prevote(1, 1))
    )
    assert message_content(b"") == message_content(b"\xff\x00") == b""


def test_burst_loss_drops_all_retransmissions() -> None:
    """Votes of a board get through to another one always or never, as long as a burst lasts."""
    campaign = parse_campaign_text(SMALL_BOUNDS_CAMPAIGN.replace("odd = 0.5", ""))
    noise = NetworkNoise(lasting={"prevote": 50.0}, spell_ms=10_000.0, until_s=4.0)
    simulated = run_on_sim(campaign, weather=noise)
    assert simulated.verdict == "valid", simulated.document
    lost = [message for message in simulated.struck if message.kind == "prevote"]
    assert lost
    assert {message.kind for message in simulated.struck} == {"prevote"}
    assert max(message.nth for message in lost) > 2  # sent again, and lost again
    assert max(message.at_s for message in lost) < 4.0


def test_samples_cover_rare_conditions_and_validate() -> None:
    for name in ("split-brain", "byzantine", "stake", "commit-non-blocking", "mirror"):
        campaign = load_campaign(name)
        samples = [draw_swarm_run(campaign, seed) for seed in range(60)]
        for sample in samples:
            check_options(sample.campaign.protocols, sample.campaign.options)
            parse_campaign_text(format_campaign(sample.campaign))  # which holds every number to its limits
        assert {bool(sample.noise.lasting) for sample in samples} == {True, False}
        assert {sample.campaign.workload.odd for sample in samples} >= {0.0, 0.2, 0.5}
        assert len({sample.campaign.timing.get("log_entries") for sample in samples}) > 3
        assert any("victim" in {fault.place for fault in sample.campaign.faults} for sample in samples)


def test_oversized_value_exceeds_limit_by_one_byte() -> None:
    encoded = edge_cases.build_oversized_request(7, 1000, 1, schema.PUT, "k0")
    with pytest.raises(MessageError, match="65 bytes"):
        codec.decode_message(encoded)


def test_edge_values_fit_their_operation() -> None:
    context = OperationContext(Random(1), 1000, 1, 4, {})
    put_values = {edge_cases.choose_edge_value(operation_definition("put"), context, "k0") for _ in range(50)}
    assert put_values == {None, "", "c1000-1".ljust(64, ".")}
    assert {edge_cases.choose_edge_value(operation_definition("unbond"), context, "1") for _ in range(50)} == {
        "5",
        "10",
        "20",
    }


def test_explicit_campaign_still_violates_availability() -> None:
    campaign = parse_campaign_text(
        '[campaign]\nname = "available"\nduration_s = 5\nvoters = 3\n[workload]\navailability = 0.999\n'
        '[[fault]]\nkind = "cut"\nselect = ["b1"]\nat_s = 1\nfor_s = 3\n'
    )
    run_plan = plan(campaign, SIM_RIG, 1)
    run = FailedRun(run_plan.to_document(), NetworkNoise(), simulate(run_plan, SIM_RIG).history, ("availability",))
    listed_campaign = parse_campaign_text(format_campaign(make_explicit_campaign(run, run_plan)))
    assert find_check(run_on_sim(listed_campaign, 1), "availability")["verdict"] == "invalid"


def test_explicit_campaign_preserves_edge_values() -> None:
    campaign = parse_campaign_text(SMALL_BOUNDS_CAMPAIGN)
    run_plan = plan(campaign, SIM_RIG, 6)
    simulated = simulate(run_plan, SIM_RIG)
    run = FailedRun(run_plan.to_document(), NetworkNoise(), simulated.history, ("agreement",))
    listed_campaign = parse_campaign_text(format_campaign(make_explicit_campaign(run, run_plan)))
    operations = listed_campaign.workload.operations
    assert any(operation.null for operation in operations)
    assert {len(operation.value) for operation in operations if operation.value is not None} == {0, 64}
    assert listed_campaign.timing == campaign.timing
    rerun_history = run_on_sim(listed_campaign, 6).history
    put_values = {operation.value for operation in rerun_history.operations if operation.operation == "put"}
    assert None in put_values
    assert put_values & {operation.value for operation in operations if operation.value is not None}
    assert check_history(rerun_history)["verdict"] == "valid"
