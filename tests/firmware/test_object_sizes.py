"""The sizes with which the flasher counts the worst case are those that MicroPython's objects really have."""

import ast

from brownout.hardware.flashing.worst_case import ObjectSizes

MEASURE_SCRIPT = """
import gc, struct
def measure(make):
    held = [None] * 50
    gc.collect()
    before = gc.mem_alloc()
    for number in range(50):
        held[number] = make(number)
    gc.collect()
    return round((gc.mem_alloc() - before) / 50)
def fill(length):
    table = {}
    for key in range(length):
        table[key] = None
    return table
def update(number):
    return ("%032d" % number).encode().decode(), ("%064d" % number).encode().decode(), 1, 2, number
print((
    struct.calcsize("P"),
    [measure(lambda number: bytes(length)) for length in LENGTHS],
    [measure(lambda number: tuple(range(length))) for length in LENGTHS],
    [measure(lambda number: fill(length)) for length in LENGTHS],
    measure(update),
))
"""
LENGTHS = (5, 32, 64, 100)


def test_counted_sizes_are_the_measured_ones(run_micropython):
    output = run_micropython(f"LENGTHS = {LENGTHS}\n{MEASURE_SCRIPT}")
    word, texts, tuples, dictionaries, update = ast.literal_eval(output)
    sizes = ObjectSizes(word)
    counted = [size(length) for size in (sizes.of_text, sizes.of_tuple, sizes.of_dictionary) for length in LENGTHS]
    for counted_bytes, true_bytes in zip(
        [*counted, sizes.update], [*texts, *tuples, *dictionaries, update], strict=True
    ):
        assert abs(counted_bytes - true_bytes) < word * 2
