def always(boards, before):
    assert sum(board["drives"] for board in boards.values()) <= 1, "two boards drive the pump"
