"""Messages that are never stored: handed to those devices that receive now, at the leader."""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.results import Failed
from kvraft.machine.users.recipients import recipients
from kvraft.node.refusals import request_error
from kvraft.node.serving import Serving
from kvraft.rpc.header import ResponseHeaders
from kvraft.v1 import message_pb2


def hand_over(
    node: Serving, headers: ResponseHeaders, request: message_pb2.SendMessageRequest
) -> message_pb2.SendMessageResponse:
    """Gives the message, which was checked, to who is connected. Raises RequestError."""
    if not node.knows_all_committed:
        leader_id = node.leader_id or 0
        raise RequestError.of(
            Reason.NOT_LEADER,
            "ephemeral messages must be sent to the leader, which tracks connected devices",
            metadata={"leader_id": str(leader_id), "leader_address": headers.client_address(leader_id)},
        )
    message = request.message
    to = recipients(node.state, message)
    if isinstance(to, Failed):
        raise request_error(to)
    devices = [
        (user_id, device_id)
        for user_id, device_ids, is_blocking in to
        if not is_blocking
        for device_id in device_ids
    ]
    count = node.deliveries.hand_over(message, devices)
    response = message_pb2.SendMessageResponse(header=headers.at(node.revision))
    response.accept_time.FromMilliseconds(node.clock_ms)
    if request.view == message_pb2.SEND_VIEW_SERVICE:
        if not devices and any(is_blocking and device_ids for _, device_ids, is_blocking in to):
            response.outcome = message_pb2.SEND_OUTCOME_BLOCKED
        elif count:
            response.outcome = message_pb2.SEND_OUTCOME_HANDED_OVER
        else:
            response.outcome = message_pb2.SEND_OUTCOME_NOT_ONLINE
    return response
