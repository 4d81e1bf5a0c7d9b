def always(boards, before):
    assert not any(board["stopped"] for board in boards.values()), "a board has stopped"
