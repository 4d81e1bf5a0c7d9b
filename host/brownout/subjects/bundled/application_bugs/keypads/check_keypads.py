"""A code that a door has replaced never opens it again, even after a restart."""

highest = {}


def always(boards):
    for name, board in boards.items():
        if board["version"] is not None:
            now = tuple(board["version"])
            assert now >= highest.get(name, now), f"{name} went back from version {highest[name]} to {now}"
            highest[name] = now
