"""Both ends of `Frames`, the gRPC stream that carries `kvraft.node.cells.frames`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, Callable, Coroutine
from typing import Any

from kvraft.internal.v1.cell_peer_pb2 import CellEnvelope, CellReply, Frame
from kvraft.node.cells.frames import LATE_S, Frames, Stream
from kvraft.peers.streams import ACCEPTED, FrameQueue, read_each
from kvraft.process.tasks import cancel_and_wait


async def call(
    stub: Any, envelope: CellEnvelope, frames: Frames, on_reply: Callable[[CellReply], None]
) -> None:
    """Opens the stream to a node, and returns when it has ended. `on_reply` receives the node's `CellReply`.
    Raises RequestError, TimeoutError, grpc.aio.BaseError, grpc.aio.AioRpcError."""
    queue = FrameQueue[Frame]()
    queue.put(Frame(envelope=envelope))
    opened = stub.Frames(queue)
    try:
        async with asyncio.timeout(LATE_S):
            if ACCEPTED not in tuple(await opened.initial_metadata()):
                if (reply := await _refusal(opened)) is not None:
                    on_reply(reply)
                return
        on_reply(CellReply())
        queue.bypass(opened)
        await _run(frames.open(envelope.cell_id, queue.put), opened)
    finally:
        queue.close()
        opened.cancel()


async def _refusal(opened: Any) -> CellReply | None:
    frame = await opened.read()
    return frame.reply if isinstance(frame, Frame) else None


async def serve(
    stream: Stream, queue: FrameQueue[Frame], requests: AsyncIterable[Frame], context: Any
) -> None:
    """Serves an accepted stream, which writes to `queue`, until it has ended."""

    async def write() -> None:
        await context.send_initial_metadata((ACCEPTED,))
        await queue.write_to(context)

    await _run(stream, requests, write())


async def _run(stream: Stream, incoming: AsyncIterable[Frame], *others: Coroutine[Any, Any, None]) -> None:
    tasks = [
        asyncio.create_task(each)
        for each in (read_each(incoming, stream.on_frame), stream.ended.wait(), *others)
    ]
    try:
        for task in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[0]:
            task.result()
    finally:
        stream.close()
        await cancel_and_wait(*tasks)
