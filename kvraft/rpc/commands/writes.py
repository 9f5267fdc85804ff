"""Requests that are one log command. Such an RPC needs no handler (`kvraft.rpc.registry`)."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from kvraft.api.operations import carried, operations, rpcs
from kvraft.node.serving import Serving
from kvraft.rpc.auth import logout
from kvraft.rpc.commands import responses
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.rules import Write
from kvraft.rpc.kv import kv_requests, lease_requests, txn_requests
from kvraft.rpc.users import user_requests
from kvraft.rpc.users.messages import message_requests
from kvraft.v1 import contact_pb2, kv_pb2, lease_pb2, message_pb2, user_data_pb2

COMMANDS: dict[type[Message], Callable[[Any], Write]] = {
    kv_pb2.PutRequest: kv_requests.put_command,
    kv_pb2.DeleteRequest: kv_requests.delete_command,
    kv_pb2.DeleteRangeRequest: kv_requests.delete_range_command,
    kv_pb2.CompactRevisionsRequest: kv_requests.compact_command,
    kv_pb2.CompareAndSetRequest: kv_requests.compare_and_set_command,
    kv_pb2.TouchRequest: kv_requests.touch_command,
    kv_pb2.IncrementRequest: kv_requests.increment_command,
    kv_pb2.BatchWriteRequest: kv_requests.batch_write_command,
    kv_pb2.TxnRequest: txn_requests.txn_command,
    lease_pb2.GrantLeaseRequest: lease_requests.grant_command,
    lease_pb2.RevokeLeaseRequest: lease_requests.revoke_command,
    message_pb2.LeaseMessagesRequest: message_requests.lease_command,
    **{
        request: partial(user_requests.user_data_command, kind)
        for kind, request in carried(user_data_pb2.UserDataCommand).items()
    },
}
"""By request type, the function that validates a request and returns its command, or raises RequestError."""
_RESPONSES = {GetMessageClass(each.input_type): GetMessageClass(each.output_type) for each in rpcs().values()}
_RESPONSES[user_data_pb2.ChangeContactsCommand] = contact_pb2.UploadContactsResponse


def needs_no_task(request: type[Message], *, has_handler: bool) -> bool:
    """Returns whether a write can be proposed and completed in callbacks. An ephemeral send cannot.

    Administrative writes are rare, and a revocation delays its response."""
    operation = operations()[request]
    is_special = operation.resource or request in logout.REQUESTS
    return request is message_pb2.SendMessageRequest or not (has_handler or is_special)


class Writes:
    """Serves the requests of one node that are one command."""

    __slots__ = ("_headers", "_node")

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers

    async def __call__(self, request: Message, _context: object = None) -> Any:
        """Validates and proposes a request, and returns its response. Raises RequestError."""
        write = COMMANDS[type(request)](request)
        answer = await self._node.write(write.command, grows_state=write.grows_state, work=write.work)
        encoded = responses.unary(request, answer, self._headers.encoded())
        if type(request) in logout.REQUESTS:
            await logout.wait_for_reissue(self._node, [answer])
        return _RESPONSES[type(request)].FromString(encoded)
