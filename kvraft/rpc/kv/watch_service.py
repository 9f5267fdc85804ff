"""Watch: many watches on one stream, each in revision order.

Requests go to the node's `WatchHub`. Its deliveries become responses as the stream accepts them
(`kvraft.rpc.core.watch_responses`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine import keys
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.serving import Serving
from kvraft.node.watches.watching import Canceled, Created, WatchOrder, WatchStream
from kvraft.rpc.admission import policy, sending
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders, header_field
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.core.watch_responses import PROGRESS_INTERVAL_S, Page, Response, WatchResponses
from kvraft.rpc.kv.key_values import encode_event, encode_watch_head
from kvraft.rpc.kv.kv_requests import check_range
from kvraft.v1 import kv_pb2


class WatchService:
    """Serves the watches of one node."""

    def __init__(
        self, node: Serving, headers: ResponseHeaders, *, progress_interval_s: float = PROGRESS_INTERVAL_S
    ) -> None:
        self._node = node
        self._headers = headers
        self._responses = WatchResponses(encode_event, ReadTurns(node.cells.now_s), progress_interval_s)

    async def serve(self, requests: AsyncIterator[kv_pb2.WatchRequest], context: Context) -> None:
        """Serves a stream until the client leaves or the node stops, or until the client has closed its side
        and no watch is left. Raises RequestError."""
        ready, has_room = Wakeup(self._node.pacer), asyncio.Event()
        stream = self._node.watches.open_stream(ready.set)
        reader = asyncio.create_task(_read(requests, stream, has_room, self._responses.turns))
        reader.add_done_callback(lambda _: ready.set())

        def is_over() -> bool:
            if reader.done() and (reader.exception() is not None or not stream.watches):
                reader.result()
                return True
            return stream.has_ended

        try:
            async with aclosing(self._responses.of(stream, ready, is_over)) as responses:
                async for response in responses:
                    has_room.set()
                    await self._send(context, self._encoded(response), stream)
        finally:
            stream.close()
            reader.cancel()
            await asyncio.wait((reader,))

    async def _send(self, context: Context, response: bytes, stream: WatchStream) -> None:
        """Sends a response. After one timeout the watches are canceled, and the client has as long again to
        read that notice, which has the revision to resume from."""
        if sending.try_send(context, response):
            return
        slow = asyncio.get_running_loop().call_later(
            sending.READER_TIMEOUT_S,
            stream.end,
            Reason.SLOW_CONSUMER,
            f"the client did not read the stream for {sending.READER_TIMEOUT_S:.0f} s; restart "
            "the watch from `resume_revision` and read events promptly",
        )
        try:
            await sending.send(context, response, 2 * sending.READER_TIMEOUT_S)
        finally:
            slow.cancel()

    def _encoded(self, response: Response) -> bytes:
        header = header_field(self._headers.encoded(), response.revision)
        if isinstance(response, Page):
            return response.take(encode_watch_head(header, response.watch_id, response.is_fragment))
        message = kv_pb2.WatchResponse(watch_id=response.watch_id)
        match response:
            case Created():
                message.created = True
            case Canceled():
                message.canceled.reason = response.reason.name
                message.canceled.message = response.message
                message.canceled.resume_revision = response.resume_revision
                message.canceled.oldest_revision = response.oldest_revision
        return header + message.SerializeToString()


async def _read(
    requests: AsyncIterator[kv_pb2.WatchRequest],
    stream: WatchStream,
    has_room: asyncio.Event,
    turns: ReadTurns,
) -> None:
    """Executes the client's requests. It stops reading while the client does not read the responses, so that
    HTTP/2 applies backpressure."""
    async for request in requests:
        while stream.is_behind:
            has_room.clear()
            await has_room.wait()
        await turns.take()
        kind = request.WhichOneof("request")
        if kind is None:
            raise invalid("request", "is empty; set `create`, `cancel` or `progress`")
        part = getattr(request, kind)
        policy.admit_part(part)
        match kind:
            case "create":
                _create(stream, request.create)
            case "cancel":
                stream.cancel(request.cancel.watch_id)
            case "progress":
                stream.progress()


def _create(stream: WatchStream, create: kv_pb2.WatchCreate) -> None:
    """Creates a watch. An invalid one is refused alone, and the stream's other watches continue."""
    excluded = set(create.exclude)
    try:
        bounds = check_range(create.range)
        if not excluded <= {kv_pb2.EVENT_KIND_PUT, kv_pb2.EVENT_KIND_DELETE}:
            raise invalid("exclude", "contains an unknown event type")
    except RequestError as error:
        stream.refuse(create.watch_id, Reason.INVALID_ARGUMENT, str(error))
        return
    stream.create(
        WatchOrder(
            watch_id=create.watch_id,
            bounds=keys.kv_range(*bounds),
            start_revision=create.start_revision,
            previous=create.previous,
            puts=kv_pb2.EVENT_KIND_PUT not in excluded,
            deletes=kv_pb2.EVENT_KIND_DELETE not in excluded,
            progress=create.progress_notify,
        )
    )
