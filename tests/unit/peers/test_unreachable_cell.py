"""Streams to a node of another cell that is down. Only the compiled `FrameQueue` can cause the warning."""

from __future__ import annotations

import asyncio
import gc
import socket
from collections.abc import Awaitable, Callable
from typing import Any

import grpc.aio
import pytest

from kvraft.internal.v1.cell_peer_pb2 import CellEnvelope
from kvraft.internal.v1.cell_peer_pb2_grpc import CellPeerServiceStub
from kvraft.peers import cell_frames, cell_stream, channels
from tests.support.fakes.servers import TRANSPORTS


async def open_frames(stub: Any) -> None:
    with pytest.raises(grpc.aio.AioRpcError):
        await cell_frames.call(stub, CellEnvelope(), None, pytest.fail)


async def open_exchange(stub: Any) -> None:
    stream = cell_stream._Stream(stub)
    await stream.task
    assert not stream.takes_calls


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("open_stream", [open_frames, open_exchange])
def test_a_stream_that_cannot_connect_causes_no_python_warning(
    open_stream: Callable[[Any], Awaitable[None]], transport: str, recwarn: pytest.WarningsRecorder
) -> None:
    async def story(address: str) -> None:
        channel = channels.channel(address, None, transport)
        await open_stream(CellPeerServiceStub(channel))
        await channel.close()

    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        asyncio.run(story(f"127.0.0.1:{not_listening.getsockname()[1]}"))
    gc.collect()
    assert [str(each.message) for each in recwarn if each.category is RuntimeWarning] == []
