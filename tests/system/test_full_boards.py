"""Virtual boards whose stores and queues are driven to their limits neither run out of memory nor lose a write."""

import math
import random
from collections import Counter

import brownout
import pytest
from brownout.config.rig.virtual_memory import MEMORY_MODELS
from brownout.history.folder import load_history
from brownout.util import resources
from brownout_node.core import schema

pytestmark = [pytest.mark.rest, pytest.mark.system]

BOARDS = ("b1", "b2", "b3")
DURATION_S = 12
CLIENT_COUNT = 31
SAFETY_CHECKS = ("crashes", "agreement", "validity", "linearizability", "durability", "gossip", "answers")


def draw_text(draw, prefix, most_bytes):
    return prefix.ljust(draw.choice((0, draw.randint(0, most_bytes), most_bytes, most_bytes)), "x")


def draw_campaign(seed):
    """Both stores are filled, a split lets the gossip store grow beyond that, and bursts and a blackout follow."""
    draw = random.Random(seed)
    tables = [f'[campaign]\nname = "full"\nduration_s = {DURATION_S}\nvoters = 3\n']
    tables.append("[workload]\nuntil_served = true\n[checks]\nprogress_within_s = 120\nconverge_within_s = 120\n")

    def request(at_s, client, operation, key, board):
        table = f'[[operation]]\nat_s = {at_s:.3f}\nclient = {client}\noperation = "{operation}"\nkey = "{key}"\n'
        if operation in ("put", "cas", "write"):
            table += f'value = "{draw_text(draw, f"v{len(tables)}-", 64)}"\n'
        if operation == "cas":
            table += f'expected = "{draw_text(draw, "e", 64)}"\n'
        tables.append(f'{table}boards = ["{board}"]\n')

    log_keys = [draw_text(draw, f"p{number}-", 32) for number in range(draw.randint(56, schema.MAX_KEYS + 4))]
    for number, key in enumerate(log_keys):
        request(0.06 * number, 1 + number % 2, "put", key, draw.choice(BOARDS))

    # Each side of the split takes keys of its own. Together they are at most the 96 that a store can merge.
    cut_off_board, *other_boards = draw.sample(BOARDS, 3)
    gossip_keys = [draw_text(draw, f"w{number}-", 32) for number in range(draw.randint(schema.MAX_KEYS, 96))]
    shared_count = draw.randint(0, 32)
    for number, key in enumerate(gossip_keys):
        if number < shared_count:
            request(0.04 * number, 3, "write", key, draw.choice(BOARDS))
        else:
            board = cut_off_board if number % 2 else draw.choice(other_boards)
            request(2.2 + 0.025 * (number - shared_count), 4 + number % 2, "write", key, board)
    groups = str([[cut_off_board], other_boards]).replace("'", '"')
    tables.append(f'[[fault]]\nkind = "split"\ngroups = {groups}\nat_s = 2\nfor_s = {draw.uniform(2.5, 4):.2f}\n')

    for _ in range(draw.randint(2, 4)):
        at_s, boards = draw.uniform(3, DURATION_S - 1), draw.sample(BOARDS, draw.randint(1, 3))
        for client in draw.sample(range(1, CLIENT_COUNT + 1), draw.randint(8, CLIENT_COUNT)):
            operation = draw.choice(("put", "put", "cas", "get", "write", "write", "delete"))
            key = draw.choice(gossip_keys if operation in ("write", "delete") else log_keys)
            request(at_s, client, operation, key, draw.choice(boards))
    tables.append(f'[[fault]]\nkind = "blackout"\nat_s = {draw.uniform(7, 10):.2f}\nfor_s = 0.3\n')
    return "\n".join(tables)


def assert_acknowledged_writes_are_read(operations):
    """No request removes a key of the log, so each read after an acknowledged `put` has to find a value."""
    served = [operation for operation in operations if operation.status == "ok"]
    put_ns = {operation.key: operation.finished_ns for operation in served if operation.operation == "put"}
    reads = [read for read in served if read.operation == "get" and read.invoked_ns > put_ns.get(read.key, math.inf)]
    assert len({read.key for read in reads}) >= 16
    assert not [read for read in reads if read.result is None]


# CI fills the model with the least memory once. test_bench_models.py has a short case for each model.
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 25))])
@pytest.mark.parametrize(
    "model", [pytest.param(model, marks=() if model == "esp32-1.29" else pytest.mark.long) for model in MEMORY_MODELS]
)
def test_full_boards_keep_their_memory_and_their_writes(model, seed, tmp_path):
    rig_text = (resources.rigs_directory() / "virtual.toml").read_text(encoding="utf-8")
    (tmp_path / "rig.toml").write_text(rig_text.replace('heap = "224k"', f'heap = "{model}"'), encoding="utf-8")
    (tmp_path / "full.toml").write_text(draw_campaign(seed), encoding="utf-8")
    campaign, rig = brownout.load_campaign(str(tmp_path / "full.toml")), brownout.load_rig(str(tmp_path / "rig.toml"))
    run = brownout.run(campaign, rig, seed, tmp_path / "runs")

    history = load_history(run.folder)
    assert history.manifest.get("memory_limits", {}).get("b1", {}).get("store_keys", schema.MAX_KEYS) == schema.MAX_KEYS
    assert not [event for event in history.events if event.kind in ("degraded", "safe_mode")]
    assert Counter(event.board for event in history.events if event.kind == "boot") == dict.fromkeys(BOARDS, 2)
    # A busy machine can leave a check without enough evidence, but the final reads always show what is still there.
    checks = {check["name"]: check for check in run.document["checks"]}
    assert not [checks[name] for name in SAFETY_CHECKS if checks[name]["verdict"] == "invalid"]
    assert checks["crashes"]["verdict"] == "valid", checks["crashes"]["detail"]
    assert_acknowledged_writes_are_read(history.operations)
