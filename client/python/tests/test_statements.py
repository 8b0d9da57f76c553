"""The effects of statements, as their words show them."""

import time

import pytest

from scatterhoard._statements import ANY, NONE, effect_of


@pytest.mark.parametrize("piece", [";/* ", ";-- ", ";--\n/*;--*/\n", "/*;--*/\n", ";/**/ /* "])
def test_the_time_for_a_text_in_a_statement_is_linear(piece):
    def seconds(count):
        before = time.thread_time()
        assert effect_of(f"INSERT INTO posts VALUES ('\\{piece * count}!')").writes
        return time.thread_time() - before

    assert seconds(10_000) < 30 * seconds(1_000) + 0.05


def test_comments_hide_no_statement_where_the_end_of_a_text_is_uncertain():
    assert effect_of("/* a */ -- b\n (SELECT '\\' FROM posts)") is NONE
    assert "posts" in effect_of("/* a */ UPDATE posts SET title = '\\'").words
    for comment in "/* a */", "/* a; */", "/* /* a; */ */", "-- a;\n":
        assert effect_of(f"SELECT '\\' FROM posts; {comment} DROP TABLE posts") == ANY
