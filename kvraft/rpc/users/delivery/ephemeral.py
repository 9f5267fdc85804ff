"""Ephemeral messages, which are never stored. The leader passes them to the devices that are attached."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import HandOverRequest, HandOverResponse
from kvraft.machine.results import Failed
from kvraft.machine.users.core import channel_rows, group_rows
from kvraft.machine.users.messages import permissions
from kvraft.machine.users.messages.recipients import recipients
from kvraft.node import ephemeral
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.cells.router import Router
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.v1 import message_pb2

OTHER_CELLS_S = 1.0
"""Members in a cell that takes longer count as not online."""
_SEND = message_pb2.DESCRIPTOR.services_by_name["MessageService"].methods_by_name["SendMessage"]


async def send(
    router: Router, headers: ResponseHeaders, request: message_pb2.SendMessageRequest, context: Context
) -> message_pb2.SendMessageResponse:
    """Delivers a validated ephemeral message through the leader of the recipient's or group's cell. Raises
    RequestError."""
    shard = shard_of(request.message.group_id or request.message.user_id)
    response: message_pb2.SendMessageResponse = await router.run(
        _SEND,
        shard,
        lambda *_: _hand_over(router.node, headers, request),
        request,
        context,
        needs_leader=True,
    )
    return response


async def _hand_over(
    node: Serving, headers: ResponseHeaders, request: message_pb2.SendMessageRequest
) -> message_pb2.SendMessageResponse:
    """Checks the sender's permissions and delivers to the attached devices, including those of group members
    in other cells. Only the service view reports an outcome, because it would reveal blocks and presence."""
    if not node.knows_all_committed:
        leader_id = node.leader_id or 0
        raise RequestError.of(
            Reason.NOT_LEADER,
            "ephemeral messages must be sent to the leader, which tracks connected devices",
            metadata={"leader_id": str(leader_id), "leader_address": headers.client_address(leader_id)},
        )
    message, cells = request.message, node.cells
    if message.group_id and channel_rows.is_channel(node.state, message.group_id):
        raise request_error(group_rows.unsupported("ephemeral messages"))
    by_cell: dict[int, list[str]] = {}
    here = group_rows.member_ids(node.state, message.group_id) if message.group_id else []
    if message.group_id and cells.is_sharded:
        for member_id in here:
            cell_id = cells.cell_id if cells.serves(member_id) else cells.owner_of(member_id)
            by_cell.setdefault(cell_id, []).append(member_id)
        here = list(filter(cells.serves, by_cell.pop(cells.cell_id, ())))
    await ephemeral.cache_users(node, here)
    to = permissions.refusal(node.state, message, node.clock_ms) or recipients(node.state, message, here)
    if isinstance(to, Failed):
        raise request_error(to)
    parts = [ephemeral.to_recipients(node, message, to)]
    response = message_pb2.SendMessageResponse(header=headers.at(node.revision))
    response.accept_time.FromMilliseconds(node.clock_ms)
    if by_cell:
        parts += await asyncio.gather(*(_in_cell(node, message, *each) for each in by_cell.items()))
    if request.view == message_pb2.SEND_VIEW_SERVICE:
        if not any(part.accepting for part in parts) and any(part.blocking for part in parts):
            response.outcome = message_pb2.SEND_OUTCOME_BLOCKED
        elif any(part.reached for part in parts):
            response.outcome = message_pb2.SEND_OUTCOME_HANDED_OVER
        else:
            response.outcome = message_pb2.SEND_OUTCOME_NOT_ONLINE
    return response


async def _in_cell(
    node: Serving, message: message_pb2.Message, cell_id: int, member_ids: list[str]
) -> HandOverResponse:
    """Has another cell's leader deliver to its members. Delivery is best effort, so a failure counts as not
    online."""
    request = HandOverRequest(message=message.SerializeToString(), member_ids=member_ids)
    cells = node.cells
    attempt = partial(cells.breaker.call, cell_id, lambda: cells.links.hand_over(cell_id, request))
    with suppress(TimeoutError, RequestError):
        async with asyncio.timeout(OTHER_CELLS_S):
            try:
                return await attempt()
            except RequestError as error:
                if error.reason is not Reason.NOT_LEADER:
                    raise
            return await attempt()  # the refusal named the leader; nothing else is safe to retry
    return HandOverResponse()
