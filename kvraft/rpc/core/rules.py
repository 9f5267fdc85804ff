"""Validation that all services share: field errors, page sizes, consistency levels and request IDs."""

from __future__ import annotations

from collections.abc import Sized
from typing import Any, NamedTuple

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.limits import IDEMPOTENCY_KEY_BYTES, PAGE_SIZE_MAX
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.v1 import common_pb2

PAGE_SIZE_DEFAULT = 100
STEP_BYTES_MAX = 32 << 10
"""The size of a request's parts that are validated without a yield: about 20 ms of comparisons."""


class Write(NamedTuple):
    """A command for the log."""

    command: bytes
    grows_state: bool
    work: int = 0
    """The estimated work of applying it; 0: the node estimates it."""


def invalid(field: str, problem: str) -> RequestError:
    """Returns an INVALID_ARGUMENT error for one field."""
    return RequestError(Reason.INVALID_ARGUMENT, f"{field} {problem}", field=field)


def cell_error(cause: str) -> RequestError:
    """Returns the error for an operation on cells that the cluster's state does not allow."""
    return RequestError.of(Reason.CELL_CHANGE_REFUSED, cause)


def within(prefix: str, error: RequestError) -> RequestError:
    """Returns the error of a request's part with `prefix` prepended to its field path. An empty field means
    the part itself. An error without a field is returned unchanged."""
    if error.field is None:
        return error
    field = f"{prefix}.{error.field}" if error.field else prefix
    problem = str(error).removeprefix(error.field).lstrip()
    return RequestError(error.reason, f"{field} {problem}", field=field)


def encoded_request_id(request: Any) -> bytes:
    """Returns the fields that `set_request_id` sets for a request. They follow the command's own field."""
    if not request.HasField("request_id"):
        return b""
    command = command_pb2.Command()
    set_request_id(command, request.request_id)
    return command.SerializeToString()


def set_request_id(command: command_pb2.Command, request_id: common_pb2.RequestId) -> None:
    """Validates a request ID and copies it to the command, for deduplication. It is an idempotency key, a
    client ID with a sequence number, or empty. Raises RequestError."""
    if key := request_id.idempotency_key:
        if request_id.client_id:
            raise invalid("request_id.idempotency_key", "must not be set together with `client_id`")
        if len(key) not in IDEMPOTENCY_KEY_BYTES:
            raise invalid("request_id.idempotency_key", f"has {len(key)} bytes; 16 to 64 are allowed")
        command.idempotency_key = key
        return
    if not request_id.client_id:
        if request_id.sequence or request_id.first_unacknowledged:
            raise invalid("request_id.client_id", "is required when another field of `request_id` is set")
        return
    if not request_id.sequence:
        raise invalid("request_id.sequence", "is 0; sequence numbers start at 1")
    if request_id.first_unacknowledged > request_id.sequence:
        raise invalid("request_id.first_unacknowledged", "is greater than `sequence`")
    command.client_id = request_id.client_id
    command.sequence = request_id.sequence
    command.first_unacknowledged = request_id.first_unacknowledged


def check_no_request_id(request: Any) -> None:
    """Raises RequestError if a request within a batch has a request ID of its own."""
    if request.HasField("request_id"):
        raise invalid("request_id", "must not be set inside a batch; set it on the batch")


def to_write(
    command: command_pb2.Command, request: Message, request_id: common_pb2.RequestId, work: int = 0
) -> Write:
    """Adds the request ID to a command, and returns it encoded. Raises RequestError."""
    set_request_id(command, request_id)
    return Write(command.SerializeToString(), operations()[type(request)].grows, work)


def check_not_empty(field: str, entries: Sized) -> None:
    """Raises RequestError if a list is empty. `kvraft.api.request_limits` has checked its maximum."""
    if not entries:
        raise invalid(field, "has 0 entries; at least 1 is required")


def check_most(field: str, value: int, most: int) -> None:
    """Raises RequestError if a number is too large."""
    if value > most:
        raise invalid(field, f"is {value:,}; the maximum is {most:,}")


def check_page_size(page_size: int, default: int = PAGE_SIZE_DEFAULT) -> int:
    """Returns the page size, or `default` for 0. Raises RequestError."""
    check_most("page_size", page_size, PAGE_SIZE_MAX)
    return page_size or default


def check_consistency(consistency: int, min_revision: int) -> None:
    """Raises RequestError for an unknown consistency level, or a `min_revision` that does not go with it."""
    if consistency not in common_pb2.Consistency.values():
        raise invalid("consistency", f"has unknown value {consistency}")
    if min_revision and consistency != common_pb2.CONSISTENCY_AT_LEAST:
        raise invalid("min_revision", "requires CONSISTENCY_AT_LEAST")
