"""`read-atomic` against stores that hand out snapshots, and against ones that hand out half a transaction."""

import random

import pytest
from brownout.consistency.transactions.checker import check_transactions
from brownout.consistency.transactions.recorded import APPEND, LIST_APPEND, READ, RW_REGISTER, WRITE, Transaction


@pytest.mark.parametrize("model", [LIST_APPEND, RW_REGISTER])
@pytest.mark.parametrize("seed", range(20))
def test_stale_snapshots_are_atomic_and_mixed_ones_are_not(model, seed):
    draw, is_list = random.Random(seed), model == LIST_APPEND
    snapshots, history = [dict.fromkeys("xyz", () if is_list else None)], []
    for number in range(1, 9):
        keys, state = ["x", "y"] + ["z"] * draw.randrange(2), snapshots[-1]
        steps = [(READ, key, state[key]) for key in keys] + [
            (APPEND if is_list else WRITE, key, number) for key in keys
        ]
        history.append(Transaction(number, "ok", tuple(steps)))
        snapshots.append(state | {key: (*state[key], number) if is_list else number for key in keys})
    history += [Transaction(0, "ok", tuple((READ, *item) for item in draw.choice(snapshots).items())) for _ in range(5)]
    assert check_transactions(history, "update-atomic", model).verdict == "valid"

    older, newer = (snapshots[index] for index in sorted(draw.sample(range(len(snapshots)), 2)))
    steps = [(READ, "x", newer["x"]), (READ, "y", older["y"])]
    history.append(Transaction(0, "ok", tuple(draw.sample(steps, 2))))
    assert check_transactions(history, "read-committed", model).verdict == "valid"
    for level, anomaly in (("read-atomic", "fractured-read"), ("snapshot-isolation", "G-single-item")):
        assert list(check_transactions(history, level, model).findings) == [anomaly]
