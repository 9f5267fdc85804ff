"""The interface of a tunnel, which carries one client call to another cell."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Protocol

from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest, TunnelResponse

Write = Callable[[TunnelResponse], Awaitable[None]]
Handler = Callable[[TunnelRequest, AsyncIterator[TunnelRequest], Write], Awaitable[None]]
"""Serves an authenticated tunnel, given its first frame and the others."""


class Tunnel(Protocol):
    """The calling end of a tunnel that another cell has accepted."""

    def put(self, frame: TunnelRequest) -> None:
        """Queues a frame."""
        ...

    async def flush(self) -> None:
        """Waits until the transport has taken all frames. It never returns if the tunnel breaks."""
        ...

    async def read(self) -> TunnelResponse:
        """Returns the next frame. Raises RequestError (NO_LEADER) if the tunnel breaks."""
        ...

    def close(self) -> None:
        """Cancels the call and releases the tunnel."""
        ...
