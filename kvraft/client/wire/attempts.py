"""The retry policy of one call: which endpoint is tried next, for how long, and which failure is final.

The class of the error decides. After `Unavailable` and `DeadlineExceeded` nothing was applied, so the call is
retried at the next endpoint until its deadline. After `OutcomeUnknown`, only an idempotent call is retried
(`method`). Any other error goes to the caller. One attempt with an unknown outcome makes that of the call
unknown, however the later ones fail.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import grpc
from google.protobuf.message import Message

from kvraft.api.reasons import Reason
from kvraft.client.errors import DeadlineExceeded, KvraftError, OutcomeUnknown, Unavailable
from kvraft.client.wire.endpoint import CONNECT_WAIT_S, Endpoint
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.pacing import Pacing
from kvraft.client.wire.status import ANSWER_GONE, doubt_results, error_of_attempt, in_doubt

_RETRIED = (Unavailable, DeadlineExceeded, OutcomeUnknown)
_FINAL = (Reason.ANSWER_ERASED.name, Reason.NODE_BEHIND.name)
"""An erased answer stays erased, and every further attempt at a leadership transfer would block writes."""


def is_retried(error: KvraftError) -> bool:
    """Returns whether another attempt may succeed after this error."""
    return isinstance(error, _RETRIED) and error.reason not in _FINAL


class Route(Protocol):
    """Leads to the endpoints that can serve a call."""

    async def find(self) -> Endpoint:
        """Returns the endpoint for the next attempt. Raises KvraftError if there is none."""
        ...

    def leave(self, endpoint: Endpoint) -> None:
        """Notes that the endpoint has failed."""
        ...


class Sender(Protocol):
    """Makes an attempt: an `Endpoint`, or something that batches its calls."""

    async def unary(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT: ...


class Attempts:
    """The attempts of a call, or of a stream that fails over:

    while True:
        endpoint = await attempts.next()
        try:
            return await endpoint.unary(method, request, attempts.time_s)
        except grpc.aio.AioRpcError as status:
            attempts.failed(error_of_attempt(status, method, endpoint.address))
    """

    __slots__ = (
        "_endpoint",
        "_error",
        "_is_repeatable",
        "_may_retry",
        "_maybe_applied",
        "_new_pacing",
        "_pacing",
        "_route",
    )

    def __init__(self, route: Route, new_pacing: Callable[[], Pacing], *, repeatable: bool = True) -> None:
        self._route = route
        self._new_pacing = new_pacing
        self._pacing = new_pacing()
        self._is_repeatable = repeatable
        self._endpoint: Endpoint | None = None
        self._error: KvraftError | None = None
        """Of the last attempt."""
        self._may_retry = False
        """Whether another attempt may succeed where this one failed."""
        self._maybe_applied = False

    @property
    def time_s(self) -> float:
        """The timeout of the next attempt, or of the next response of a stream."""
        return self._pacing.attempt_s(repeatable=self._is_repeatable)

    async def next(self) -> Endpoint:
        """Returns the endpoint to try, after a backoff if all have failed. Raises KvraftError if another
        attempt is not safe, would not help, or comes too late."""
        while True:
            if self._error is not None:
                try:
                    await self._prepare_retry(self._error)
                except KvraftError as final:
                    raise in_doubt(final, maybe_applied=self._maybe_applied) from None
            self._endpoint = None
            try:
                self._endpoint = await self._route.find()
                await self._endpoint.settle(min(CONNECT_WAIT_S, self.time_s))
            except KvraftError as error:
                self.failed(error)
            else:
                return self._endpoint

    def failed(self, error: KvraftError, *, elsewhere: bool = False) -> None:
        """Records a failed attempt. `elsewhere`: another endpoint may succeed, whatever the error is."""
        if error.reason == "NOT_LEADER":
            error = Unavailable(str(error), reason=error.reason)
        self._error = error
        # A retry recovers a response that a node has dropped, but not one that was too large to store.
        is_final = self._maybe_applied and error.reason in ANSWER_GONE
        self._may_retry = elsewhere or (is_retried(error) and not is_final)
        self._maybe_applied = self._maybe_applied or error.applied == "unknown"

    def succeeded(self) -> None:
        """Restarts the deadline, because a stream has delivered a response."""
        self._pacing = self._new_pacing()
        self._maybe_applied = False

    async def call(
        self,
        method: Method[ResponseT],
        request: Message,
        sender_to: Callable[[Endpoint], Sender] = lambda endpoint: endpoint,
    ) -> ResponseT:
        """Sends a request until it is answered. Raises KvraftError."""
        while True:
            endpoint = await self.next()
            try:
                response = await sender_to(endpoint).unary(method, request, self.time_s)
            except grpc.aio.AioRpcError as status:
                self.failed(error_of_attempt(status, method, endpoint.address))
            else:
                if self._maybe_applied:
                    doubt_results(response)
                return response

    async def _prepare_retry(self, error: KvraftError) -> None:
        """Leaves the failed endpoint, and backs off if all were tried. Raises the final error."""
        self._error = None
        if not self._may_retry:
            raise error
        if self._endpoint is not None:
            self._route.leave(self._endpoint)
        if isinstance(error, OutcomeUnknown) and not self._is_repeatable:
            raise error
        await self._pacing.pause(error)
