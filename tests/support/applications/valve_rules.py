def always(boards):
    open_valves = [name for name, board in boards.items() if board["open"]]
    assert len(open_valves) <= 1, f"two valves are open: {' and '.join(open_valves)}"
    for name in open_valves:
        assert boards[name]["holder"] == name, f"{name} waters without the lease"


def eventually(boards, all_names):
    if 2 * len(boards) > len(all_names):
        assert any(board["zone"] for board in boards.values()), "no zone was watered"
