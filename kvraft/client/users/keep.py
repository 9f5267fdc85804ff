"""Updates that leave some fields unchanged."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from enum import Enum
from typing import TypeVar

from kvraft.api.reasons import Reason
from kvraft.client.errors import NotFound

ResultT = TypeVar("ResultT")
_BACKOFFS_S = (0.0, 0.01, 0.05, 0.1, 0.2, 0.5, 1.0)


class Keep(Enum):
    """The type of `KEEP`."""

    KEEP = "keep"


KEEP = Keep.KEEP
"""The default for update fields. It leaves the field unchanged."""


async def retry_conflicts(conflict: Reason, update: Callable[[], Awaitable[ResultT]]) -> ResultT:
    """Runs `update`, which reads an object and replaces it, again if the object has changed in between."""
    for backoff_s in _BACKOFFS_S:
        try:
            return await update()
        except NotFound as error:
            if error.reason != conflict.name or error.applied != "no":
                raise
        await asyncio.sleep(backoff_s)
    return await update()
