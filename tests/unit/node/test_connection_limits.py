"""No connection takes all of anything."""

from __future__ import annotations

from kvraft.node.connection_limits import ConnectionLimit


def greed(limit: ConnectionLimit, connection: str) -> int:
    """Takes until it is refused; how much."""
    count = 0
    while limit.take(connection):
        count += 1
    return count


def test_one_connection_gets_at_most_half_of_the_limit() -> None:
    limit = ConnectionLimit(256)
    assert greed(limit, "a") == 128
    assert not limit.has_room("a")
    assert limit.taken == limit.held_by("a") == 128


def test_later_connection_gets_half_of_the_remainder() -> None:
    limit = ConnectionLimit(256)
    assert [greed(limit, name) for name in "abc"] == [128, 64, 32]


def test_request_one_over_the_limit_is_refused() -> None:
    limit = ConnectionLimit(100)
    assert not limit.take("a", 51)
    assert limit.take("a", 50)
    assert not limit.take("b", 26)
    assert limit.take("b", 25)


def test_released_capacity_is_available_to_other_connections() -> None:
    limit = ConnectionLimit(4)
    assert limit.take("a", 2)
    assert not limit.take("b", 2)
    limit.give_back("a", 2)
    assert limit.take("b", 2)
    assert (limit.held_by("a"), limit.taken) == (0, 2)


def test_limit_refusal_reports_the_current_usage() -> None:
    limit = ConnectionLimit(4)
    limit.add("a", 2)
    assert limit.refusal("a", "calls") == (
        "this node allows 4 calls; 2 are in use, 2 of them by this connection, which may use at most half "
        "of what other connections leave free"
    )
