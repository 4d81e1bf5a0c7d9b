"""A comparison shows the error of a value that is known only roughly."""

from brownout.output.report.comparison_text import format_side


def format_time_with_error(typical_ms, error_ms):
    row = {"metric": "recovery_ms", "unit": "ms", "before": {"typical": typical_ms, "error_ms": error_ms}}
    return format_side(row, "before")


def test_large_error_is_shown_and_small_one_is_not():
    assert format_time_with_error(3.0, 328.2) == "≤ 332 ms"
    assert format_time_with_error(300.0, 100.0) == "300 ± 100 ms"
    assert format_time_with_error(300.0, 12.0) == "300 ms"
