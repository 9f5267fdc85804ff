"""Admits one operation: its permissions, rate limit, write quota and feature level.

Every route calls `admit` once for each operation, including each part of a batch.
"""

from __future__ import annotations

from typing import Any

import structlog
from google.protobuf.message import Message

from kvraft.api.authorization import LEADER_PROBE_KEY, PROBE_LEASE_ID
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation, operations
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.node.protocols import levels
from kvraft.rpc.admission.callers import Refused
from kvraft.rpc.admission.calls import CALL, Call
from kvraft.v1 import kv_pb2, lease_pb2, operation_pb2

_EXPECTED_BY_PROBES = (Reason.CREDENTIALS_MISSING, Reason.AUTH_DISABLED)
"""Gateways learn the auth state from these refusals, so they are not logged."""
GRPC_OPERATION = Operation(
    name="gRPC",
    owners=(),
    resource=operation_pb2.RESOURCE_NODE,
    access=operation_pb2.ACCESS_READ,
    grows=False,
    changes_state=False,
    is_repeatable=True,
)
"""The operation of gRPC's own services: health and reflection."""
_UPGRADE_OPERATIONS = frozenset(
    {
        "FinalizeUpgrade",
        *("AddMember", "PromoteMember", "RemoveMember", "ReseedMember", "TransferLeadership", "UpdateMember"),
        *("AddCell", "GetCellRestore", "ListCells", "RejoinCell"),
    }
)
"""Served at every feature level, because a finalization needs all members and cells."""

_log = structlog.get_logger(__name__)
_OPERATIONS = operations()


def admit(operation: Operation, request: Message, call: Call, count: int = 1) -> None:
    """Checks the permissions, rate limits and feature level of an operation. Every operation passes here
    once; the puts or deletes of a batch pass together, with their `count`. Raises RequestError."""
    call.meters.operations[operation.name] += count
    authorize(operation, request, call)
    permissions: Any = call.permissions
    if permissions is not None and permissions.pace is not None and operation.is_limited:
        (permissions.pace.probes if is_lease_probe(request) else permissions.pace).take(count)
    if call.is_end_user and operation.stores:
        permissions.charge(operation, request)
    if operation.access == operation_pb2.ACCESS_NODE:
        raise RequestError(
            Reason.INVALID_ARGUMENT, "is an internal command that clients cannot send", field=""
        )


def admit_part(part: Message) -> None:
    """Admits a part of the current call: a command, a transaction's operation or a stream's message. Raises
    RequestError."""
    admit(_OPERATIONS[type(part)], part, CALL.get())


def authorize(operation: Operation, request: Message | None, call: Call) -> None:
    """Checks an operation's permissions, the node's state and the feature level, without counting it. Raises
    RequestError."""
    if call.permissions is not None and operation is not GRPC_OPERATION:
        try:
            call.permissions.check(operation, request)
        except RequestError as refusal:
            if not (_is_probe(request) and refusal.reason in _EXPECTED_BY_PROBES):
                _log_refusal(call, operation, refusal)
            raise
    # Operations about the node itself are always served, so that an operator can diagnose a refusing node.
    if operation.resource != operation_pb2.RESOURCE_NODE:
        refused = call.node_refusal()
        if refused is not None and operation.name != "RejoinCell":  # every cell may be waiting to rejoin
            raise refused
        level = call.level()
        if level < features.SERVED and operation.name not in _UPGRADE_OPERATIONS:
            raise levels.not_served(level)
    if operation.since and operation.since > call.level():
        raise levels.too_low(operation.since, call.level())


def _log_refusal(call: Call, operation: Operation, refusal: RequestError) -> None:
    """Logs a denied operation, without the ID of an end user."""
    if isinstance(call.permissions, Refused) and call.permissions.cause:
        # The cause is part of the event, so that the log's rate limit applies to each cause separately.
        event = f"refused: {call.permissions.cause}"
    else:
        event = "refused"
    principal = "an end user" if call.is_end_user else call.caller.name
    _log.warning(event, principal=principal, method=operation.name, reason=refusal.reason.name)


def is_lease_probe(request: Message) -> bool:
    """Returns whether a request is the read with which clients detect a stalled node."""
    return (
        type(request) is lease_pb2.GetLeaseRequest and request.lease_id == PROBE_LEASE_ID and not request.keys
    )


def _is_probe(request: Message | None) -> bool:
    return type(request) is kv_pb2.GetRequest and request.key == LEADER_PROBE_KEY and not request.owner


def is_unprivileged_probe(operation: Operation, request: Message, call: Call) -> bool:
    """Returns whether an authenticated caller reads `LEADER_PROBE_KEY` without permission to see it. Clients
    read it to wait for an election, so the read is allowed and its value withheld."""
    if call.permissions is None or not _is_probe(request):
        return False
    try:
        call.permissions.check(operation, request)
    except RequestError as refusal:
        is_serving = call.node_refusal() is None and levels.is_served(call.level())
        return is_serving and refusal.reason is Reason.FORBIDDEN
    return False
