"""How many operations a caller may ask for."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.wire.rate_limit import Pace


def test_rate_limiter_admits_a_large_batch_and_charges_it_afterwards() -> None:
    now_s = 0.0
    pace = Pace(10, lambda: now_s)
    pace.take(9)
    pace.take(21)
    with pytest.raises(RequestError) as refused:
        pace.take(1)
    assert refused.value.reason is Reason.RATE_LIMITED
    now_s = 2.0
    with pytest.raises(RequestError):
        pace.take(1)
    now_s = 2.1
    pace.take(1)
    now_s = 100.0
    for _ in range(10):
        pace.take(1)
    with pytest.raises(RequestError):
        pace.take(1)
