"""The interface of the calls to other cells. `kvraft.peers.cell_links` implements it."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol

from kvraft.internal.v1.cell_peer_pb2 import (
    DescribeResponse,
    HandOverRequest,
    HandOverResponse,
    ProposeAllRequest,
    ReadRowsRequest,
    ReadRowsResponse,
    RejoinRequest,
    RejoinResponse,
    TunnelRequest,
)
from kvraft.machine.results import Answer
from kvraft.node.cells.host import Proposed
from kvraft.node.cells.tunnel import Tunnel


class Links(Protocol):
    """Calls to other cells. Each makes one attempt, and raises RequestError."""

    async def propose(
        self, cell_id: int, command: bytes, *, grows_state: bool, traces: tuple[str, ...], timeout_ms: int = 0
    ) -> Answer: ...

    async def propose_all(self, cell_id: int, request: ProposeAllRequest) -> list[Proposed]: ...

    async def read_rows(self, cell_id: int, request: ReadRowsRequest) -> ReadRowsResponse: ...

    async def describe(self, cell_id: int) -> DescribeResponse: ...

    async def tunnel(self, cell_id: int, first: TunnelRequest) -> Tunnel: ...

    async def tunnel_to(self, cell_id: int, peer_address: str, first: TunnelRequest) -> Tunnel:
        """Calls one node, which may be of this cell, without changing where other calls go."""
        ...

    async def hand_over(self, cell_id: int, request: HandOverRequest) -> HandOverResponse: ...

    def backup(self, cell_id: int, partial_id: int = 0) -> AsyncGenerator[bytes, None]:
        """Yields the encoded parts of the backup of a cell, which must be held unless it is partial."""
        ...

    async def rejoin(
        self, cell_id: int, peer_addresses: Sequence[str], request: RejoinRequest
    ) -> RejoinResponse:
        """Calls the leader of the nodes at these addresses, without changing where other calls go."""
        ...

    async def stream_frames(self, cell_id: int) -> None:
        """Opens a stream of `frames` to a cell's leader, and returns when it has ended."""
        ...

    def note_silence(self, cell_id: int, since_s: float) -> None:
        """Records that a cell's leader has not responded to frames."""
        ...

    def addresses(self, cell_id: int) -> Sequence[str]:
        """Returns the peer addresses at which a cell is called."""
        ...

    def failing_since_s(self, cell_id: int) -> float | None:
        """Returns since when every call to a cell has failed, by the monotonic clock."""
        ...

    def introduce(self, cell_id: int, peer_addresses: Sequence[str]) -> None:
        """Uses these addresses for a cell until the map's entry for it changes."""
        ...
