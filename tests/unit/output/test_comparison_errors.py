"""A comparison shows the error of a value that is known only roughly."""

from brownout.output.report.comparison_text import format_side


def test_large_error_is_shown_and_small_one_is_not():
    assert format_side({"typical": 3.0, "error_ms": 328.2}, "ms") == "3 ± 329 ms"
    assert format_side({"typical": 300.0, "error_ms": 12.0}, "ms") == "300 ms"
