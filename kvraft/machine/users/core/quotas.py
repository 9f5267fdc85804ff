"""The cluster's `Quotas`. Without the row, as after an upgrade, none applies."""

from __future__ import annotations

from functools import lru_cache

from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1.admin_pb2 import Quotas


def of(state: StateReader) -> Quotas:
    """Returns the quotas. The caller must not modify them."""
    return _decode(state.get(keys.QUOTAS) or b"")


@lru_cache(maxsize=4)  # every send with history reads them
def _decode(row: bytes) -> Quotas:
    return Quotas.FromString(row)
