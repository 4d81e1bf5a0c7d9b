"""Inlining changes no result. That the whole firmware still works with it: tests/firmware, on MicroPython."""

from __future__ import annotations

import ast
import random

import pytest
from brownout.hardware.flashing.inlining import inline_functions

BODIES = (
    "return note(a - b)",
    "a += 1\nx = note(a)\nreturn x * b",
    "if a > b:\n    return note(1)\nx = note(2)\nif x > a:\n    return\nnote(3)",
    "if a:\n    if b:\n        return 1\n    note(4)\nreturn note(5)",
    "for x in range(3):\n    if x == a:\n        return note(x)\nnote(b)",
    "x = [note(y + a) for y in range(b)]\nreturn len(x)",
    "return len([note(a) for a in range(a + b) if a != b if note(a)]) + a",
    "try:\n    note(1 // a)\nexcept ZeroDivisionError:\n    note(b)",
    "if a == b:\n    raise ValueError(a)\nreturn SHADOWED",
)
CALLERS = (
    "{call}",
    "return {call}",
    "x = {call}",
    "y = note(x) + ({call} or 0)",
    "if not {call}:\n    x = 7",
    "if x > 1:\n    note(8)\nelif {call} == 1 and note(9):\n    y = 7",
    "while x < 3 and {call}:\n    x += 1",
    "y = [{call} for x in range(2)]",
    "y = sorted([[x * y for y in range(x)] for x in range(x + 1)])[-1], {call}",
    "note([note(x) for x in range(y)])\ny = note(2), [note(y) for y in range(x)], str({call})",
    "z = {{note(x): note(y) for x in range(x)}}\nx = 2 * len({{x % 2 for x in z}})\nnote({call})\nnote(z)",
    "SHADOWED = 1\nfor y in range(2):\n    {call}",
    "try:\n    x = {call}\nexcept ValueError:\n    note(6)",
)
ARGUMENTS = ("x", "y", "1", "note(x)", "note(y + 1)")


def define(signature, body, depth):
    lines = [f"def {signature}:", *(f"    {line}" for line in body.splitlines())]
    return "".join(f"{'    ' * depth}{line}\n" for line in lines)


def draw_module(seed):
    draw = random.Random(seed)
    is_method = draw.random() < 0.5
    call = f"{'self.' * is_method}_helper({draw.choice(ARGUMENTS)}, {draw.choice(ARGUMENTS)})"
    helper = define(f"_helper({'self, ' * is_method}a, b)", draw.choice(BODIES), is_method)
    caller = define("main(self, x, y)", draw.choice(CALLERS).format(call=call) + "\nreturn x, y", 1)
    return f"SHADOWED = 5\nclass Thing:\n{caller}{helper}".encode()


def observe(source):
    """The results and the side effects, in their order."""
    seen = []
    names = {"note": lambda value: seen.append(value) or value}
    exec(source, names)
    for x in range(3):
        for y in range(3):
            try:
                seen.append(names["Thing"]().main(x, y))
            except ValueError as error:
                seen.append(repr(error))
    return seen


def list_functions(source):
    return [node.name for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)]


def test_drawn_modules_behave_as_before():
    inlined_count = 0
    for seed in range(400):
        source = draw_module(seed)
        inlined = inline_functions({"a.py": source}, ["a.py"])["a.py"]
        assert observe(inlined) == observe(source), seed
        inlined_count += list_functions(inlined) == ["main"]
    assert inlined_count > 100


@pytest.mark.parametrize(
    "other", [b"class B(A):\n    def _step(self): pass", b"getattr(a, '_step')", b"getattr(a, '_st' + kind)"]
)
def test_function_that_another_module_may_replace_or_call_stays(other):
    source = b"class A:\n    def go(self): self._step()\n    def _step(self): pass"
    assert list_functions(inline_functions({"a.py": source}, ["a.py"])["a.py"]) == ["go"]
    modules = inline_functions({"a.py": source, "b.py": other}, ["a.py"])
    assert (list_functions(modules["a.py"]), modules["b.py"]) == (["go", "_step"], other)
