"""A property test gets the same examples, whatever ran before it."""

import importlib
import sys

from hypothesis import given, settings
from hypothesis import strategies as st


def draw_examples():
    examples = []

    @settings(max_examples=300)
    @given(st.text(), st.integers())
    def collect_example(text, number):
        examples.append((text, number))

    collect_example()
    return examples


def test_examples_do_not_depend_on_imported_modules(tmp_path, monkeypatch):
    examples = draw_examples()
    constants = [(f"word {number}", 70_000 + number) for number in range(500)]
    (tmp_path / "many_constants.py").write_text(f"CONSTANTS = {constants}")
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("many_constants")
    try:
        assert draw_examples() == examples
    finally:
        del sys.modules["many_constants"]
