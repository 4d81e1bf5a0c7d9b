"""Ends the run when all boards have the same opinion. The time until then is the metric `until_s`."""

from brownout import metric


def until(boards):
    return len({board["opinion"] for board in boards.values()}) == 1


def always(boards, before):
    for name, board in boards.items():
        assert 1 <= board["opinion"] <= len(before), f"{name} has an opinion that no board began with"


@metric(unit="s")
def consensus(boards):
    """The same time, by the boards' own clocks. Unlike `until_s`, it is empty if they never agree."""
    return max(board["since_ms"] for board in boards.values()) / 1000 if until(boards) else None
