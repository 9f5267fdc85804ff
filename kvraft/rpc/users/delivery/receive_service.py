"""ReceiveMessages: the deliveries and acknowledgements of many devices on one stream.

Commands go to the node's `DeliveryHub` in order. Its events become responses one at a time, as the stream
accepts them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.deliveries.delivery_stream import READER_TIMEOUT_MS, DeliveryStream
from kvraft.node.deliveries.events import (
    Closed,
    CommandRefused,
)
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.serving import Serving
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.sending import send
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.core.read_ahead import ReadAhead
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.users.delivery.receive_frames import next_response
from kvraft.rpc.users.delivery.receive_relay import Relay
from kvraft.rpc.users.messages.receive_requests import attach_order, checked_acknowledgement
from kvraft.v1 import message_pb2

STEP_WORK_MAX = 2_000
"""The work of a request's commands between two yields, in list entries of acknowledgements."""
_COMMAND_WORK = 10


class ReceiveService:
    """Serves the receivers of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, proxy: Proxy) -> None:
        self._proxy = proxy
        self._node = node
        self._headers = headers
        self._turns = ReadTurns(node.cells.now_s)

    async def serve(
        self, requests: AsyncIterator[message_pb2.ReceiveMessagesRequest], context: Context
    ) -> None:
        """Serves a stream until the client leaves or the node stops, or until the client has closed its side
        and nothing is attached. Raises RequestError."""
        ready, has_room = Wakeup(self._node.pacer), asyncio.Event()
        stream = self._node.deliveries.open_stream(ready.set)
        writing = asyncio.Lock()

        async def send_one(response: message_pb2.ReceiveMessagesResponse) -> None:
            async with writing:
                # The hub closes a stalled receiver, which has as long again to read the notice.
                await send(context, response, 2 * READER_TIMEOUT_MS / 1000)

        relay = Relay(self._node, self._proxy, stream, send_one)
        reader = asyncio.create_task(self._read(requests, stream, relay, has_room))
        reader.add_done_callback(lambda _: ready.set())
        try:
            while True:
                await self._turns.take()
                ready.clear()
                while (response := next_response(stream, self._headers)) is not None:
                    has_room.set()
                    if relay.attachments:
                        relay.follow_hub()
                    await send_one(response)
                    if stream.due or not stream.is_empty:
                        await self._turns.take()  # a write yields only when the transport is full
                if relay.failure is not None:
                    raise relay.failure
                if stream.has_ended and not stream.attachments:
                    await relay.leave()
                    return
                if reader.done() and (reader.exception() is not None or not (stream.attachments or relay)):
                    reader.result()
                    return
                await ready.wait()
        finally:
            stream.close()
            # Closing the attachments may have left acknowledgements or failed deliveries to propose.
            self._node.wake()
            reader.cancel()
            relay.close()
            await asyncio.wait((reader,))

    async def _read(
        self,
        requests: AsyncIterator[message_pb2.ReceiveMessagesRequest],
        stream: DeliveryStream,
        relay: Relay,
        has_room: asyncio.Event,
    ) -> None:
        """Executes the client's commands. It stops reading while the client does not read the events, so that
        HTTP/2 applies backpressure."""
        with closing(ReadAhead(requests)) as frames:
            while taken := await frames.take():
                await _until_room(stream, has_room)
                unready: RequestError | None = None
                if any(command.HasField("attach") for request in taken for command in request.commands):
                    # One read index serves all frames that arrived before it was requested.
                    unready = await frames.during(self._until_ready())
                for request in taken:
                    await _until_room(stream, has_room)
                    if relay.attachments:
                        await relay.until_room()
                    CALL.get().verify()
                    await self._execute_all(request, stream, relay, unready)

    async def _execute_all(
        self,
        request: message_pb2.ReceiveMessagesRequest,
        stream: DeliveryStream,
        relay: Relay,
        unready: RequestError | None,
    ) -> None:
        """Executes the commands of one request in steps, and wakes the node if they have advanced the hub's
        deadline."""
        deliveries = self._node.deliveries
        if not request.commands:
            stream.queue(CommandRefused(0, invalid("commands", "is empty; set at least one")))
        due_ms, work = deliveries.deadline_ms, 0
        for command in request.commands:
            if work >= STEP_WORK_MAX:
                self._node.wake()
                await asyncio.sleep(0)
                CALL.get().verify()
                due_ms, work = deliveries.deadline_ms, 0
            try:
                if entries := len((acknowledge := command.acknowledge).seqs) + len(acknowledge.nacks):
                    work += entries
                    request_limits.check(command)
                work += _COMMAND_WORK
                self._execute(command, stream, relay, unready)
            except RequestError as error:
                stream.queue(CommandRefused(_attachment_id(command), error))
        if deliveries.deadline_ms < due_ms:
            self._node.wake()

    async def _until_ready(self) -> RequestError | None:
        """If this node leads, waits until it has applied everything committed, so that an attach sees the
        latest session and queue. Returns the error if it has lost its leadership."""
        if self._node.leads:
            try:
                await self._node.fresh()
            except RequestError as error:
                return error
        return None

    def _execute(
        self,
        command: message_pb2.ReceiveCommand,
        stream: DeliveryStream,
        relay: Relay,
        unready: RequestError | None,
    ) -> None:
        """Executes one command, here or through the relay. `unready` is the result of `_until_ready`. Raises
        RequestError for an invalid command, which fails alone."""
        deliveries = self._node.deliveries
        kind = command.WhichOneof("command")
        if kind is None:
            raise invalid("command", "is empty; set `attach`, `acknowledge` or `detach`")
        part = getattr(command, kind)
        policy.admit_part(part)
        is_relayed = part.attachment_id in relay.attachments if relay.attachments else False
        match kind:
            case "attach" if is_relayed or not self._node.cells.serves(part.user_id):
                _attach_elsewhere(self._node, part, stream, relay)
            case "attach" if unready is not None:
                leader_id = self._node.leader_id or 0
                stream.queue(Closed(command.attach.attachment_id, Reason.NOT_LEADER, str(unready), leader_id))
            case "attach":
                try:
                    order = attach_order(self._node, command.attach)
                except RequestError as error:
                    stream.queue(Closed(command.attach.attachment_id, error.reason, str(error)))
                else:
                    deliveries.attach(stream, order)
            case "acknowledge" | "detach" if is_relayed:
                relay.forward(part.attachment_id, command)
            case "acknowledge":
                seqs, nacks = checked_acknowledgement(part)
                deliveries.acknowledge(
                    stream, part.attachment_id, through_seq=part.through_seq, seqs=seqs, refusals=nacks
                )
            case "detach":
                deliveries.detach(stream, command.detach.attachment_id, is_graceful=command.detach.graceful)


def _attach_elsewhere(
    node: Serving, attach: message_pb2.ReceiveCommand.Attach, stream: DeliveryStream, relay: Relay
) -> None:
    """Validates an attach for a user of another cell, and relays it. A forwarded call is never forwarded
    again."""
    attachment_id = attach.attachment_id
    if attachment_id in relay.attachments or attachment_id in stream.attachments:
        raise invalid("attach.attachment_id", f"is {attachment_id}, which is already in use on this stream")
    try:
        attach_order(node, attach)
        if is_tunneled():
            raise RequestError.of(Reason.SHARD_MOVED)
    except RequestError as error:
        stream.queue(Closed(attachment_id, error.reason, str(error)))
    else:
        relay.attach(attach)


async def _until_room(stream: DeliveryStream, has_room: asyncio.Event) -> None:
    while stream.is_behind:
        has_room.clear()
        await has_room.wait()


def _attachment_id(command: message_pb2.ReceiveCommand) -> int:
    """Returns the attachment ID of a command; 0 for an empty command."""
    kind = command.WhichOneof("command")
    attachment_id: int = getattr(command, kind).attachment_id if kind else 0
    return attachment_id
