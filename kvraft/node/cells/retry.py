"""The retry loop for reaching a cell that has no leader, or a shard that is moving.

    result = await Retries(cells).run(attempt)

An attempt looks up the owner in the shard map and calls it once. The loop refreshes the map between attempts,
and its errors name neither shards nor the nodes of another cell, on which clients cannot act.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason

T = TypeVar("T")

PATIENCE_S = 4.0
"""How long a call waits for its cell: longer than an election, and shorter than a client's deadline."""
STALL_S = 0.25
"""How long the other commands of a list wait for one that needs a slow cell."""
_INTERNAL = (
    Reason.SHARD_MOVED,
    Reason.SHARD_MOVING,
    Reason.NOT_LEADER,
    Reason.SHUTTING_DOWN,
    Reason.DIVERGED,
)
TRANSIENT = (*_INTERNAL, Reason.NO_LEADER, Reason.NOT_APPLIED, Reason.OUTCOME_UNKNOWN)
"""Another attempt may succeed, possibly at another node or cell."""
_DELAY_S_MIN, _DELAY_S_MAX = 0.005, 0.25


class CellDownError(RequestError):
    """A call was not made, because its cell has been failing for at least `PATIENCE_S` (`breaker`)."""

    down_s = 0.0


class RetryHost(Protocol):
    """The node that retries. `Cells` implements it."""

    @property
    def node_refusal(self) -> RequestError | None:
        """The error for every call while this node is stopping, has diverged or is unhealthy."""
        ...

    def now_s(self) -> float:
        """Returns the monotonic time."""
        ...

    async def wait(self, seconds: float) -> None:
        """Waits until the map may have changed, or for this long."""
        ...

    async def refresh_map(self) -> None:
        """Tries to get a newer map from cell 0."""
        ...


class Retries:
    """The attempts of one call. They end `patience_s` after the first failure of the call or of its cell."""

    def __init__(
        self, host: RetryHost, patience_s: float = PATIENCE_S, *, since_s: float | None = None
    ) -> None:
        """`since_s` replaces the time of the first failure."""
        self._host = host
        self._patience_s = patience_s
        self._failing_since_s = since_s

    async def run(self, attempt: Callable[[], Awaitable[T]], *, is_idempotent: bool = True) -> T:
        """Returns the result of the first attempt that succeeds. An attempt with an unknown outcome is
        retried only if it `is_idempotent`. Raises RequestError, whose `applied` covers all attempts."""
        is_in_doubt = False
        while True:
            try:
                return await attempt()
            except RequestError as error:
                failure = error
            is_in_doubt |= failure.applied == "unknown"
            if is_in_doubt and not is_idempotent:
                raise for_client(failure)
            try:
                await self.back_off(failure)
            except RequestError as error:
                raise (in_doubt(error) if is_in_doubt else error) from None

    async def back_off(self, error: RequestError) -> None:
        """One step of `run`, for a stream that cannot be restarted by a loop: waits until the next attempt is
        due. Raises RequestError if there is to be none."""
        host = self._host
        if error.reason not in TRANSIENT:
            raise error
        if (refusal := host.node_refusal) is not None:
            raise refusal
        if self._failing_since_s is None:
            self._failing_since_s = host.now_s()
        failing_s = host.now_s() - self._failing_since_s
        if max(failing_s, error.down_s if isinstance(error, CellDownError) else 0) >= self._patience_s:
            raise for_client(error)
        # NOT_LEADER concerns a node of the right cell, so the map cannot help.
        if error.reason is not Reason.NOT_LEADER:
            await host.refresh_map()
        # The delay grows with the outage: a move's short freeze costs little, and a failed cell gets few
        # calls.
        await host.wait(min(max(failing_s / 3, _DELAY_S_MIN), _DELAY_S_MAX))

    def reset(self) -> None:
        """Restores the full patience, after progress."""
        self._failing_since_s = None


def for_client(error: RequestError) -> RequestError:
    """Replaces an error that concerns shards or the nodes of another cell."""
    if error.reason not in _INTERNAL:
        return error
    replaced = errors.no_leader(int(PATIENCE_S * 1_000))
    return replaced if error.applied == "no" else replaced.in_doubt()


def in_doubt(error: RequestError) -> RequestError:
    """Returns the error of a write of which an earlier attempt may have been applied."""
    if error.applied == "unknown":
        return error
    return errors.outcome_unknown(f"a retry failed with {error.reason.name}")
