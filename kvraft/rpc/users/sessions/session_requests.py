"""Requests of SessionService, checked against their proto. Each check raises RequestError."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvraft.api.limits import DEVICE_ID_BYTES_MAX
from kvraft.machine.users.core import keys
from kvraft.node.watches.watched_keys import RowRange
from kvraft.rpc.cells.lists import Span
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.pages import Page, last_id
from kvraft.rpc.core.rules import check_not_empty, invalid
from kvraft.rpc.kv.lease_requests import check_lease_id
from kvraft.rpc.validation.checks import check_user_id
from kvraft.rpc.validation.edit_checks import check_timestamp
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import session_pb2


@validator(session_pb2.RegisterDeviceRequest, session_pb2.RemoveDeviceRequest)
def check_device_change(request: session_pb2.RegisterDeviceRequest | session_pb2.RemoveDeviceRequest) -> None:
    """Checks a RegisterDevice or a RemoveDevice."""
    check_fields(request)
    check_timestamp("login_time", request.login_time)


def check_presence(request: session_pb2.GetPresenceRequest) -> None:
    """Checks a GetPresence."""
    check_user_id("viewer_id", request.viewer_id)
    _check_users(request.user_ids)


def watched_users(request: session_pb2.WatchPresenceRequest) -> list[str]:
    """Checks a WatchPresence and returns its distinct users."""
    check_user_id("viewer_id", request.viewer_id)
    _check_users(request.user_ids)
    return list(dict.fromkeys(request.user_ids))


def _check_users(user_ids: Sequence[str]) -> None:
    check_not_empty("user_ids", user_ids)
    for position, user_id in enumerate(user_ids):
        check_user_id(f"user_ids[{position}]", user_id)


def watched_rows(request: session_pb2.WatchSessionsRequest) -> list[RowRange]:
    """Validates a WatchSessions, and returns the ranges of the watch history that it covers: one for a lease,
    or one for each user."""
    if bool(request.user_ids) == bool(request.lease_id):
        raise invalid("user_ids", "or `lease_id` must be set, but not both")
    if request.lease_id:
        return [keys.lease_history_range(request.lease_id)]
    _check_users(request.user_ids)
    return [keys.of_user_range(user_id, b"s") for user_id in dict.fromkeys(request.user_ids)]


@dataclass(frozen=True, slots=True)
class SessionPage:
    """A validated ListSessions: a page of the sessions of a user or, if `lease_id` is not 0, of a lease."""

    user_id: str
    lease_id: int
    page: Page
    after: tuple[str, str] | None
    """The user and device of the previous page's last session; None at the start of the list or of a
    shard."""
    span: Span

    @classmethod
    def of(cls, request: session_pb2.ListSessionsRequest) -> SessionPage:
        """Validates a request and its page token. Raises RequestError."""
        match request.WhichOneof("owner"):
            case "user_id":
                check_user_id("user_id", request.user_id)
            case "lease_id":
                check_lease_id("lease_id", request.lease_id)
            case _:
                raise invalid("owner", "is not set; set `user_id` or `lease_id`")
        page = Page(request, "ListSessions", request.user_id, str(request.lease_id))
        span = Span(page, request.user_id)
        return cls(
            user_id=request.user_id,
            lease_id=request.lease_id,
            page=page,
            after=_device_of_token(page.after) if span.after else None,
            span=span,
        )


def _device_of_token(after: bytes) -> tuple[str, str]:
    user_id, separator, device_id = after.partition(b"\0")
    if not separator or len(device_id) > DEVICE_ID_BYTES_MAX:
        raise unknown_token()
    return last_id(user_id), last_id(device_id)
