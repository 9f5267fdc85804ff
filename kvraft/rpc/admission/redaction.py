"""Removal of cluster internals (addresses, load, operator advice) from responses to end users."""

from __future__ import annotations

from google.protobuf.message import Message

from kvraft.api.authorization import FIND_LEADER_HEADER
from kvraft.api.errors import RequestError, without_operator_advice
from kvraft.api.reasons import Reason
from kvraft.rpc.admission.calls import Call
from kvraft.rpc.core.context import UnaryContext
from kvraft.v1 import cell_pb2, cluster_pb2, message_pb2

_PRIVATE_METADATA = ("leader_address", "node_id")
_GENERIC_MESSAGES = {
    **dict.fromkeys(
        (Reason.NO_LEADER, Reason.DIVERGED, Reason.SHUTTING_DOWN), "the service is unavailable; retry later"
    ),
    Reason.OVERLOADED: "the service is overloaded; retry later",
    Reason.NO_SPACE: "the service is out of storage; retry later",
    Reason.ANSWER_TOO_LARGE: "the response was dropped; the write may have been applied",
    Reason.INTERNAL: "internal error",
}


def visible_error(error: RequestError, call: Call | None) -> RequestError:
    """Returns an error as the caller may see it. An end user gets no addresses or operator advice."""
    if call is None or not call.is_end_user:
        return error
    metadata = {name: value for name, value in error.metadata.items() if name not in _PRIVATE_METADATA}
    message = _GENERIC_MESSAGES.get(error.reason) or without_operator_advice(str(error))
    visible = RequestError(error.reason, message, field=error.field, metadata=metadata, applied=error.applied)
    visible.retry_after_ms = error.retry_after_ms
    return visible


def is_leader_lookup(context: UnaryContext) -> bool:
    """Returns whether a client has marked its call as a search for the leader."""
    return any(name == FIND_LEADER_HEADER for name, _ in context.invocation_metadata() or ())


def redact(response: Message, context: UnaryContext) -> None:
    """Removes cluster internals from a response to an end user, in place. A leader lookup keeps the client
    addresses that it needs."""
    if isinstance(response, message_pb2.ReceiveMessagesResponse):
        for event in response.events:
            if event.HasField("closed") and event.closed.reason == Reason.NOT_LEADER.name:
                event.closed.leader_address = ""
                event.closed.message = Reason.NOT_LEADER.what
    elif isinstance(response, cell_pb2.GetShardMapResponse):
        del response.shard_map.moves[:]
        for node in (node for cell in response.shard_map.cells for node in cell.members):
            node.peer_address = ""
        if not is_leader_lookup(context):
            response.ClearField("shard_map")
    elif isinstance(response, cluster_pb2.StatusResponse):
        public = cluster_pb2.StatusResponse(
            header=response.header, role=response.role, feature_level=response.feature_level
        )
        if is_leader_lookup(context):
            for member in response.members:
                if member.id == response.header.leader_id:
                    public.members.add(id=member.id, client_address=member.client_address)
        response.CopyFrom(public)
