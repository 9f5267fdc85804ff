"""PullMessages: returns the oldest messages of a queue on any node, with optional long polling."""

from __future__ import annotations

import asyncio

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.machine.users.history import conversations
from kvraft.machine.users.queues import queues
from kvraft.node.serving import Serving
from kvraft.rpc.core.freshness import check_served
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.meters import idle
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.users.messages.receive_requests import PULL_WAIT_S_MAX, pull_size, seconds
from kvraft.v1 import message_pb2

RESPONSE_BYTES_MAX = 3 << 20


async def pull(
    node: Serving, headers: ResponseHeaders, request: message_pb2.PullMessagesRequest
) -> message_pb2.PullMessagesResponse:
    """Returns the queued messages, and waits up to `request.wait` if there are none. Raises RequestError."""
    size = pull_size(request)
    clock = asyncio.get_running_loop().time
    ends_at_s = clock() + seconds("wait", request.wait, PULL_WAIT_S_MAX)
    await node.fresh()
    # Reads take turns, so that a burst of them cannot stall the event loop.
    await node.cells.read_turns.take()
    response = _read_queue(node, request, size)
    if not response.deliveries and request.HasField("wait"):
        device = request.user_id, request.device_id
        changed = Wakeup(node.pacer)
        waiters = node.queue_waiters
        on_change = changed.set
        waiters.add(device, on_change)
        try:
            while not response.deliveries:
                changed.clear()
                with idle():
                    await changed.wait(ends_at_s)
                if clock() >= ends_at_s:
                    break
                await node.cells.read_turns.take()
                if node.is_stopping:
                    raise errors.shutting_down()
                if (refusal := node.cells.node_refusal) is not None:
                    raise refusal
                response = _read_queue(node, request, size)
        finally:
            waiters.remove(device, on_change)
    response.header.CopyFrom(headers.at(node.revision))
    return response


def _read_queue(
    node: Serving, request: message_pb2.PullMessagesRequest, size: int
) -> message_pb2.PullMessagesResponse:
    """Reads the next messages of the queue. Nothing is awaited, so they are of one revision. The first is
    included whatever its size."""
    check_served(node)
    state, clock_ms = node.state, node.clock_ms
    user_id, device_id = request.user_id, request.device_id
    found = find_user(state, user_id)
    if found is None or find_device(found[0], device_id) is None:
        raise RequestError.of(Reason.DEVICE_NOT_FOUND)
    row = queues.find(state, user_id, device_id)
    response = message_pb2.PullMessagesResponse()
    bytes_left = RESPONSE_BYTES_MAX
    for queued in queues.live_after(state, user_id, device_id, request.after_seq, clock_ms):
        bytes_left -= queued.entry.size_bytes
        if len(response.deliveries) >= size or (response.deliveries and bytes_left < 0):
            response.more = True
            break
        delivery, message = queues.delivery(row, queued), queues.encoded_message(state, queued.entry)
        delivery.MergeFromString(conversations.encoded_unread(state, user_id, message))
        response.deliveries.append(delivery)
    return response
