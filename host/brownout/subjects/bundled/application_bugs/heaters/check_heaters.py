"""The fuse carries one heater."""


def always(boards):
    heating = [name for name, board in boards.items() if board["heating"]]
    assert len(heating) <= 1, f"the fuse blows: {' and '.join(heating)} heat at once"
