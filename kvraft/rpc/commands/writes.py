"""Translates requests that are one log command to that command, and their results to responses.

Such an RPC needs no handler (`kvraft.rpc.registry`). Unary calls, pipelines and devices share the
translations.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from google.protobuf.message import Message

from kvraft.api.operations import carried, operations
from kvraft.machine.results import Result
from kvraft.node.serving import Serving
from kvraft.rpc.auth import logout
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.rules import Write
from kvraft.rpc.kv import (
    kv_requests,
    kv_responses,
    lease_requests,
    lease_responses,
    txn_requests,
    txn_responses,
)
from kvraft.rpc.users import user_requests
from kvraft.v1 import kv_pb2, lease_pb2, message_pb2, user_data_pb2


class Translation(NamedTuple):
    """The conversions for one request type."""

    to_command: Callable[[Any], Write]
    """Validates a request and returns its command. Raises RequestError."""
    to_response: Callable[[Any, Result], Message]
    """Returns the response, without a header, for a request and the state machine's result."""


TRANSLATIONS: dict[type[Message], Translation] = {
    kv_pb2.PutRequest: Translation(kv_requests.put_command, kv_responses.put),
    kv_pb2.DeleteRequest: Translation(kv_requests.delete_command, kv_responses.delete),
    kv_pb2.DeleteRangeRequest: Translation(kv_requests.delete_range_command, kv_responses.delete_range),
    kv_pb2.CompactRevisionsRequest: Translation(
        kv_requests.compact_command, lambda *_: kv_pb2.CompactRevisionsResponse()
    ),
    kv_pb2.CompareAndSetRequest: Translation(
        kv_requests.compare_and_set_command, kv_responses.compare_and_set
    ),
    kv_pb2.BatchWriteRequest: Translation(kv_requests.batch_write_command, kv_responses.batch_write),
    kv_pb2.TxnRequest: Translation(txn_requests.txn_command, txn_responses.txn_response),
    lease_pb2.GrantLeaseRequest: Translation(lease_requests.grant_command, lease_responses.grant_lease),
    lease_pb2.RevokeLeaseRequest: Translation(lease_requests.revoke_command, lease_responses.revoke_lease),
    **{
        request: Translation(partial(user_requests.user_data_command, kind), user_requests.response_of)
        for kind, request in carried(user_data_pb2.UserDataCommand).items()
    },
}


def needs_no_task(request: type[Message], *, has_handler: bool) -> bool:
    """Returns whether a write can be proposed and completed in callbacks. An ephemeral send cannot.

    Administrative writes are rare, and a revocation delays its response."""
    operation = operations()[request]
    is_special = operation.resource or operation.is_audited or request in logout.REQUESTS
    return request is message_pb2.SendMessageRequest or not (has_handler or is_special)


class Writes:
    """Serves the requests of one node that are one command."""

    __slots__ = ("_headers", "_node")

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers

    async def __call__(self, request: Message, _context: object = None) -> Any:
        """Validates and proposes a request, and returns its response. Raises RequestError."""
        translation = TRANSLATIONS[type(request)]
        write = translation.to_command(request)
        answer = await self._node.write(write.command, grows_state=write.grows_state, work=write.work)
        response: Any = translation.to_response(request, answer.result)
        # A deduplicated send already has the revision of the original.
        response.header.CopyFrom(self._headers.at(response.header.revision or answer.revision))
        if type(request) in logout.REQUESTS:
            await logout.wait_for_reissue(self._node, [answer])
        return response
