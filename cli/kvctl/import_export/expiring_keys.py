"""Imports keys that have a TTL in their source.

Each needs a lease; those that end at about the same time share one, so that a million keys have some hundred.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

from kvraft.api.limits import LEASE_TTL_MS_MAX

if TYPE_CHECKING:
    from kvraft.client import SyncClient

TTL_S_MIN = 10.0
TTL_S_MAX = LEASE_TTL_MS_MAX / 1000


class Ends:
    """The leases of an import."""

    def __init__(self, client: SyncClient) -> None:
        self._client = client
        self._leases: dict[int, int] = {}
        """By the second at which they end."""

    def lease(self, ttl_s: float) -> int:
        """Returns a lease that ends after `ttl_s` seconds or up to a tenth of that later; not before the key
        is stored, so after some seconds at least. Raises KvraftError."""
        ttl_s = min(max(ttl_s, TTL_S_MIN), TTL_S_MAX)
        step = max(1, 10 ** math.floor(math.log10(max(1.0, ttl_s))) // 10)
        while step > 1 and ttl_s + step > TTL_S_MAX:
            step //= 10
        end = math.ceil((time.time() + ttl_s) / step) * step
        if end not in self._leases:
            self._leases[end] = self._client.lease.grant(min(max(1.0, end - time.time()), TTL_S_MAX)).lease_id
        return self._leases[end]
