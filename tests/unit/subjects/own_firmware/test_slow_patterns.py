"""Users' regular expressions match as in `re`, and none can block the host."""

from __future__ import annotations

import random
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from brownout.util.patterns import SlowPatternError, TimeLimitedPattern
from outage_script import OutageScript

NESTED_REPEAT_PATTERN = r"^state (\w+ ?)+$"
BACKTRACKING_LINE = "state waiting for the sensor to answer after a restart of the bus!"


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("pattern", "line"),
    [
        pytest.param(r"(a|aa)+$", "a" * 80 + "!", marks=pytest.mark.rest),
        pytest.param(r".*.*.*.*.*\d", "a" * 400, marks=pytest.mark.rest),
        pytest.param("a?" * 40 + "a" * 40, "a" * 40, marks=pytest.mark.rest),
        pytest.param(r"(?i)(?=(A+)+\d)", "a" * 60, marks=pytest.mark.rest),
    ],
    ids=["alternatives", "many repeats", "many options", "lookahead"],
)
def test_backtracking_times_out_in_any_thread(pattern: str, line: str) -> None:
    with ThreadPoolExecutor(1) as pool, pytest.raises(SlowPatternError, match=re.escape(pattern)):
        pool.submit(TimeLimitedPattern(pattern).search, line).result()


@pytest.mark.rest
def test_observer_drops_and_reports_slow_pattern() -> None:
    script = OutageScript(works=("line", NESTED_REPEAT_PATTERN), alone=None).print_lines(
        "b1", "state ok", BACKTRACKING_LINE, BACKTRACKING_LINE
    )
    (error,) = script.observer.slow_pattern_errors
    assert NESTED_REPEAT_PATTERN in str(error) and BACKTRACKING_LINE in str(error)
    assert [event.kind for event in script.events].count("works") == 1
    assert TimeLimitedPattern(NESTED_REPEAT_PATTERN).search("state ok again")


def test_random_patterns_match_as_in_re() -> None:
    generator = random.Random(1)
    fragments = [
        "a",
        "b ",
        "é",
        "a+",
        ".*",
        r"\w*?",
        "(a|b)",
        "(?:ab?)*",
        "(?!b)",
        "b{2}",
        "(?i:A)",
        "$",
        "^",
        "|",
        r"\b",
    ]
    for _ in range(300):
        pattern = "".join(generator.choices(fragments, k=generator.randrange(6)))
        bounded = TimeLimitedPattern(pattern)
        for _ in range(3):
            line = "".join(generator.choices("aab é\udc80", k=generator.randrange(12)))
            assert repr(bounded.search(line)) == repr(re.search(pattern, line)), (pattern, line)
