"""The limits that a board gets for its memory, and what the flasher says of them."""

import random
from contextlib import suppress
from dataclasses import replace

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.errors import RigError
from brownout.hardware.flashing import flash, worst_case
from brownout.hardware.flashing.board_heap import (
    STOCK_ESP32_HEAP,
    STOCK_ESP32_HEAP_1_30,
    BoardHeap,
    require_enough_heap,
)
from brownout.hardware.flashing.build import Firmware, build_firmware
from brownout.hardware.flashing.firmware_fit import fit_firmware
from brownout.hardware.flashing.heap_needs import required_heap_kib
from brownout.hardware.flashing.memory_limits import (
    SHARED_LIMITS,
    SMALL_BATCH_BYTES,
    choose_limits,
    describe_capacity,
    list_uncounted_protocols,
    list_unmet_needs,
)
from brownout.hardware.flashing.session import FlashResult, FlashTarget
from brownout.protocols.registry import DEFAULT_PROTOCOLS, single_board_config
from brownout_node.core import codec, schema, vote

MQTT = {"host": "192.0.2.1", "tls": None}


def make_config(board_count, **more):
    return {"roster": [[number, f"b{number}", 1] for number in range(1, board_count + 1)], "mqtt": MQTT, **more}


def fit_board(heap, config, **options):
    board_count = len(config["roster"])
    fit = require_enough_heap("b1", heap, required_heap_kib, DEFAULT_PROTOCOLS, board_count, ("", ""), MQTT, **options)
    is_esp32 = bool(heap.system_regions)
    return choose_limits(config, fit.room_bytes, word_bits=heap.word_bits, is_esp32=is_esp32, may_lower_keys=True)


def test_defaults_are_those_of_the_firmware():
    config = single_board_config({})
    assert {name: getattr(config, name) for name in worst_case.DEFAULT_LIMITS} == worst_case.DEFAULT_LIMITS
    assert (vote._MAX_EARLY_VOTES, vote._MAX_VALUES) == (worst_case.MAX_EARLY_VOTES, worst_case.MAX_PROPOSALS)


def test_longest_command_fits_the_smallest_batch():
    command = (2**63 - 1, 2**63 - 1, 255, "k" * worst_case.KEY_BYTES, *["v" * worst_case.VALUE_BYTES] * 2)
    assert len(codec.pack(schema.BATCH, ([command],))) + 1 <= SMALL_BATCH_BYTES


@pytest.mark.parametrize("board_count", [3, 5])
def test_stock_esp32_holds_full_stores(board_count):
    config = make_config(board_count)
    fit = fit_board(STOCK_ESP32_HEAP, config, has_recorder=False)
    assert fit.spare_bytes >= 0
    assert describe_capacity(config | fit.limits) == "64 keys in each store, and 4 waiting requests on each board"


@pytest.mark.parametrize(
    ("heap", "has_machine_code"),
    [(BoardHeap(221 * 1024, 64), False), (BoardHeap(190 * 1024, 32), True), (BoardHeap(227 * 1024, 32), True)],
    ids=["virtual", "pico-w", "pico"],
)
def test_boards_with_room_keep_the_limits_that_clients_see(heap, has_machine_code):
    fit = fit_board(heap, make_config(5), has_machine_code=has_machine_code)
    assert fit.spare_bytes >= 0 and set(fit.limits).isdisjoint(SHARED_LIMITS)


def test_board_with_psram_is_left_as_it_is():
    heap = BoardHeap(56_000 + 4_063_232, 32, (*STOCK_ESP32_HEAP.system_regions, (4_100_000, 4_063_232)))
    assert fit_board(heap, make_config(50)).limits == {}


@pytest.mark.parametrize("seed", range(20))
def test_limits_never_rise_and_more_room_never_lowers_them(seed):
    draw = random.Random(seed)
    protocols = draw.choice((DEFAULT_PROTOCOLS, ("gossip",), ("membership", "stake"), ("byzantine",)))
    config = make_config(draw.randint(3, 12), protocols=protocols, pool=draw.randint(8, 64))
    config["store_keys"] = draw.randint(8, 64)
    earlier = None
    for room_bytes in sorted(draw.sample(range(15_000, 120_000), 12), reverse=True):
        fit = choose_limits(config, room_bytes, word_bits=32, is_esp32=True, may_lower_keys=True)
        limited = config | fit.limits
        if fit.spare_bytes >= 0:
            assert sum(worst_case.count_worst_case(limited, word_bits=32, is_esp32=True).values()) <= room_bytes
            assert all(limited[name] <= (earlier or config)[name] for name in ("pool", "store_keys"))
            earlier = limited


def test_keys_are_lowered_only_for_a_new_cluster():
    config = make_config(3, protocols=("membership", "stake"))
    new, running = (
        choose_limits(config, 40_000, word_bits=32, is_esp32=True, may_lower_keys=is_new) for is_new in (True, False)
    )
    assert new.limits["store_keys"] < 64 and new.spare_bytes >= 0
    assert "store_keys" not in running.limits and running.spare_bytes < 0
    assert list_uncounted_protocols(config) == ["stake"]


def test_all_boards_get_the_shared_limits_of_the_smallest(monkeypatch):
    rooms, flashed_configs = {"b1": 1_000_000, "b2": 40_000, "b3": 60_000}, {}

    def run_sessions(targets, action, *_rest):
        results = []
        for target in targets:
            is_new = action.keywords["genesis"] == "always"
            fit = choose_limits(target.config, rooms[target.board], word_bits=32, is_esp32=True, may_lower_keys=is_new)
            flashed_configs[target.board] = {**target.config, **fit.limits}
            results.append(FlashResult(target.board, limits=dict(fit.limits), spare_bytes=fit.spare_bytes))
        return results

    monkeypatch.setattr(flash, "_run_sessions_in_parallel", run_sessions)
    config = make_config(3, protocols=("membership", "stake"))
    results = flash.flash_boards(
        [FlashTarget(board, "/dev/null", None, None, config) for board in rooms], genesis="always"
    )
    assert len({tuple(flashed[name] for name in SHARED_LIMITS) for flashed in flashed_configs.values()}) == 1
    assert all(config | result.limits == flashed_configs[result.board] for result in results)


def test_campaign_that_needs_more_is_told_what():
    limits = {"store_keys": 32, "pool": 8}
    assert list_unmet_needs(limits, {}, 32, 4) == []
    assert list_unmet_needs(limits, {"pool": 16}, 33, 5) == [
        "it sets `pool` to 16, and runs with 8",
        "of its 33 keys, those beyond 32 are answered with `full`",
        "if more than 4 of its 5 clients wait at one board, the others are answered with `busy`",
    ]


def fit_plain_esp32(heap, *, tls=None, flight=1):
    config = {"roster": [[number, "", 1] for number in range(5)], "mqtt": {"tls": tls}, "flight": flight}
    options = {"has_machine_code": False, "is_new_cluster": True, "is_recorder_optional": True}
    return fit_firmware("b1", heap, Firmware((), ""), config, required_heap_kib, **options).worst_case


def test_bluetooth_memory_buys_a_margin_then_the_recorder():
    """An image that leaves less and less gives up the recorder first, and the margin last."""
    small_region, (free_bytes, block_bytes) = STOCK_ESP32_HEAP_1_30.system_regions
    outcomes = []
    for lost_bytes in range(0, 36_000, 1000):
        regions = (small_region, (free_bytes - lost_bytes, block_bytes - lost_bytes))
        size_bytes = STOCK_ESP32_HEAP_1_30.size_bytes - lost_bytes
        with suppress(RigError):
            fit = fit_plain_esp32(replace(STOCK_ESP32_HEAP_1_30, size_bytes=size_bytes, system_regions=regions))
            outcomes.append((fit.spare_bytes >= 4096, fit.limits.get("flight", 1)))
    assert list(dict.fromkeys(outcomes))[:2] == [(True, 1), (True, 0)]
    assert (False, 1) not in outcomes


def test_tls_takes_the_place_of_the_recorder():
    fit = fit_plain_esp32(STOCK_ESP32_HEAP_1_30, tls={"ca": "ca.der"})
    assert fit.spare_bytes >= 4096 and fit.limits["flight"] == 0


def test_earlier_release_gets_no_recorder_and_its_tables_are_smaller():
    fit = fit_plain_esp32(STOCK_ESP32_HEAP)
    assert (fit.spare_bytes, fit.limits["flight"]) == (632, 0)
    with pytest.raises(RigError, match="288 bytes of heap too few"):
        fit_plain_esp32(replace(STOCK_ESP32_HEAP_1_30, released_regions=()))


@pytest.mark.rest
def test_only_users_modules_keep_bluetooth():
    model = load_board_model("esp32")
    assert not build_firmware(model).uses_bluetooth
    assert build_firmware(
        model, custom_protocols={"beacon.py": "import bluetooth\n"}, protocols=["beacon"]
    ).uses_bluetooth
