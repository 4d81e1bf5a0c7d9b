def eventually(boards):
    assert len(boards) < 3 or all(board["number"] == 7 for board in boards.values()), "the number is lost"
