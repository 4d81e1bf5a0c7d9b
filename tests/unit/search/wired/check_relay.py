def eventually(boards):
    assert len({board["number"] for board in boards.values()}) == 1, "the numbers differ"
