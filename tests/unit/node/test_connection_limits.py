"""No connection takes all of anything."""

from __future__ import annotations

from kvraft.node.connection_limits import ConnectionLimit


def greed(limit: ConnectionLimit, connection: str) -> int:
    """Takes until it is refused; how much."""
    count = 0
    while limit.take(connection):
        count += 1
    return count


def test_one_connection_gets_half_and_no_more() -> None:
    limit = ConnectionLimit(256)
    assert greed(limit, "a") == 128
    assert not limit.has_room("a")
    assert limit.taken == limit.held_by("a") == 128


def test_who_comes_after_others_gets_half_of_what_they_left() -> None:
    limit = ConnectionLimit(256)
    assert [greed(limit, name) for name in "abc"] == [128, 64, 32]


def test_what_does_not_fit_is_refused_at_the_limit_plus_one() -> None:
    limit = ConnectionLimit(100)
    assert not limit.take("a", 51)
    assert limit.take("a", 50)
    assert not limit.take("b", 26)
    assert limit.take("b", 25)


def test_what_is_given_back_is_there_for_others() -> None:
    limit = ConnectionLimit(4)
    assert limit.take("a", 2)
    assert not limit.take("b", 2)
    limit.give_back("a", 2)
    assert limit.take("b", 2)
    assert (limit.held_by("a"), limit.taken) == (0, 2)


def test_a_refusal_says_who_holds_what() -> None:
    limit = ConnectionLimit(4)
    limit.add("a", 2)
    assert limit.refusal("a", "calls") == (
        "this node allows 4 calls; 2 are in use, 2 of them by this connection, which may use at most half "
        "of what other connections leave free"
    )
