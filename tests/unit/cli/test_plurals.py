"""A count of one takes the singular."""

import pytest
from brownout.util.plurals import format_count, format_times, join_names


@pytest.mark.parametrize(
    ("count", "words"),
    [(0, "0 boards, 0 tries, 0 times"), (1, "1 board, 1 try, once"), (21, "21 boards, 21 tries, 21 times")],
)
def test_words_agree_with_the_count(count, words):
    assert f"{format_count(count, 'board')}, {format_count(count, 'try', 'tries')}, {format_times(count)}" == words


def test_any_number_of_names_is_joined():
    assert [join_names("abc"[:count]) for count in range(4)] == ["", "a", "a and b", "a, b and c"]
