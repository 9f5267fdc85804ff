"""Which queued writes a client sends to an overloaded node."""

from __future__ import annotations

from collections import deque
from types import SimpleNamespace

from kvraft.client.wire.batch_limits import BatchLimits


def test_a_timeout_between_two_slow_responses_does_not_hide_the_first() -> None:
    limits = BatchLimits()
    limits.note(executed=1, resent=0, took_s=0.001)
    limits.note(executed=1, resent=0, took_s=2)
    limits.note_timeout(1)
    limits.note(executed=1, resent=0, took_s=2)
    queue = deque(SimpleNamespace(ends_at_s=left_s, timeout_s=10) for left_s in (1, 9, 10))
    assert limits.drop_late(queue, calls_max=1, now_s=0) == 1
    assert [call.ends_at_s for call in queue] == [9, 10]
