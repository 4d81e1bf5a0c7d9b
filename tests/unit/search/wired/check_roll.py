def always(boards, before):
    retired = [tuple(life) for board in boards.values() for life in board["retired"]]
    assert all(tuple(board["me"]) not in retired for board in boards.values()), "a retired board runs"
