"""At most one board holds the lease."""


def always(boards, before):
    assert sum(board["holds"] for board in boards.values()) <= 1, "two boards hold the lease"
