"""Presence subscriptions that fail over between nodes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from dataclasses import KW_ONLY, dataclass, field

import grpc

from kvraft.client.errors import KvraftError, Unavailable
from kvraft.client.users.session_results import Presence
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.following import ELECTION_S_MAX
from kvraft.client.wire.method import rpc
from kvraft.client.wire.stalls import on_stall
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import session_pb2

_WATCH = rpc(session_pb2.WatchPresenceResponse)
_TRY_ANOTHER_NODE = frozenset({"OVERLOADED", "SLOW_CONSUMER"})
_SILENCE_S_MAX = 15.0
"""An idle stream receives an empty response every 10 s."""


@dataclass(frozen=True, slots=True)
class PresenceBatch:
    """The presence of all watched users (first batch) or of those whose presence changed. Never empty."""

    revision: int
    events: tuple[Presence, ...]


@dataclass(frozen=True, slots=True)
class PresenceWatch:
    """Iterates indefinitely: `async for presence in client.sessions.watch_presence(...)`.

    Yields the current presence of each user, then each change. Rapid changes may be coalesced. After a
    failover, it yields only the users whose presence differs from the last one yielded. Raises KvraftError if
    no node is available for `timeout_s`.
    """

    _failover: Failover = field(repr=False)
    _: KW_ONLY
    viewer_id: str
    user_ids: tuple[str, ...]

    async def __aiter__(self) -> AsyncIterator[Presence]:
        async with aclosing(self.batches()) as batches:
            async for batch in batches:
                for presence in batch.events:
                    yield presence

    async def batches(self) -> AsyncGenerator[PresenceBatch, None]:
        """Yields the same items in batches, as received."""
        known: dict[str, Presence] = {}
        async with aclosing(self._responses()) as responses:
            async for response in responses:
                received = map(Presence.of, response.presences)
                changed = {each.user_id: each for each in received if known.get(each.user_id) != each}
                known |= changed
                if changed:
                    yield PresenceBatch(response.header.revision, tuple(changed.values()))

    async def _responses(self) -> AsyncGenerator[session_pb2.WatchPresenceResponse, None]:
        """Yields the responses of one node after another."""
        request = session_pb2.WatchPresenceRequest(viewer_id=self.viewer_id, user_ids=self.user_ids)
        attempts = self._failover.attempts()
        while True:
            endpoint = await attempts.next()
            call = endpoint.stream(_WATCH, request)
            patience_s, has_begun = attempts.time_s, False
            error: KvraftError = Unavailable(
                f"{_WATCH.name} at {endpoint.address} failed: the stream ended [CONNECTION_LOST].",
                reason="CONNECTION_LOST",
            )
            try:
                with on_stall(endpoint, self._failover.endpoints, call.cancel):
                    while isinstance(
                        response := await answer(call.read(), patience_s), session_pb2.WatchPresenceResponse
                    ):
                        has_begun = True
                        # A node without a leader may be partitioned, so its state may be stale.
                        patience_s = _SILENCE_S_MAX if response.header.leader_id else ELECTION_S_MAX
                        yield response
            except grpc.aio.AioRpcError as status:
                error = error_of_attempt(status, _WATCH, endpoint.address)
            finally:
                call.cancel()
            if has_begun:
                attempts.succeeded()
            attempts.failed(error, elsewhere=error.reason in _TRY_ANOTHER_NODE)
