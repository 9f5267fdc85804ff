"""Permissions of end users, who authenticate with a JWT from the application's login service.

An end user may access their own data and act in their own name. A token with a `dev` claim is limited to that
device.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.machine.caller import END_USER, Caller
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import group_rows
from kvraft.node.serving import Serving
from kvraft.rpc.auth.request_fields import IMPORTS, Field, Kind, fields_of
from kvraft.rpc.auth.write_quota import WriteQuota, is_charged
from kvraft.v1 import cluster_pb2, group_pb2, message_pb2, operation_pb2, session_pb2
from kvraft.wire.rate_limit import Pace

if TYPE_CHECKING:
    from kvraft.rpc.auth.jwt_verifier import TrustedKey

DEVICE_LOGGED_OUT = "the token must be refreshed: one of the user's devices was logged out or removed"

_OF_NODES = (operation_pb2.RESOURCE_NODE, operation_pb2.RESOURCE_STREAM)
_GROUP_READS = (group_pb2.GetGroupRequest, group_pb2.ListGroupMembersRequest)
"""In a sharded cluster their handlers call `check_member`, in the cell that owns the group."""
_WITH_LOGIN_TIME = (session_pb2.RegisterDeviceRequest, session_pb2.RemoveDeviceRequest)
_OWNER_RULES = {
    "group_id": "must be a group of which the token's subject is a member",
    "lease_id": "is not allowed for end users",
}


class EndUser:
    """The permissions of one end user's token."""

    __slots__ = (
        "_key",
        "_node",
        "_quota",
        "caller",
        "device_id",
        "digest",
        "expire_ms",
        "issue_ms",
        "login_ms",
        "pace",
        "user_id",
    )

    def __init__(
        self,
        node: Serving,
        user_id: str,
        device_id: str,
        *,
        issue_ms: int,
        expire_ms: int,
        pace: Pace | None,
        key: TrustedKey | None = None,
        quota: WriteQuota | None = None,
        login_ms: int = 0,
    ) -> None:
        self._key = key
        self._quota = quota
        self.digest = revocations.digest(user_id)
        self._node = node
        self.user_id = user_id
        self.device_id = device_id
        """The device to which the token is limited; empty for all of the user's devices."""
        self.issue_ms = issue_ms
        self.login_ms = login_ms
        """The login time claim, or 0. Revocations are compared with it. A restore is compared with `issue_ms`
        instead, so that refreshing the token suffices after it."""
        self.expire_ms = expire_ms
        self.pace = pace
        self.caller = Caller(END_USER + user_id)

    @property
    def allows(self) -> object:
        """The user and device, which alone determine the permissions."""
        return self.user_id, self.device_id

    @property
    def is_trusted(self) -> bool:
        """Whether the key that verified the token is still configured."""
        return self._key is not None and self._key.is_trusted

    def check(self, operation: Operation, request: Message | None) -> None:
        """Fills in omitted actor and device fields from the token, then authorizes the request. An operation
        without an `access` is only a container. Raises RequestError (FORBIDDEN)."""
        if not operation.access:
            return
        if operation.access not in (operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE):
            raise _not_for_end_users(operation)
        if operation.resource:
            # Write access to the cluster means registering a client, which any writer needs for request IDs.
            is_registration = (operation.resource, operation.access) == (
                operation_pb2.RESOURCE_CLUSTER,
                operation_pb2.ACCESS_WRITE,
            )
            is_public = operation.resource in _OF_NODES and not isinstance(
                request, cluster_pb2.HashLogRequest
            )
            if not is_registration and not is_public:
                raise _not_for_end_users(operation)
            return
        if request is None:
            return  # a stream opens, and each of its requests is checked
        if isinstance(request, message_pb2.SendMessageRequest):
            if request.view == message_pb2.SEND_VIEW_SERVICE:
                raise _forbidden("view", "must not be SEND_VIEW_SERVICE")  # it reveals who has blocked whom
            if (message := request.message).system:
                raise _forbidden("message.system", "is not allowed for end users")
            if message.sender_id == self.user_id and self.device_id in ("", message.sender_device_id):
                return  # nothing is left to fill in
        if isinstance(request, message_pb2.DeleteMessageRequest):
            self._check_deletion(request)
        elif operation.actors:
            self._check_actors(operation, request)
        else:
            self._check_owners(operation, request)
        if self.device_id:
            self._check_device(request)
        if isinstance(request, _WITH_LOGIN_TIME):
            self._set_login_time(request)

    def _set_login_time(self, request: Any) -> None:
        """Replaces a request's login time with the token's. A token without one may only have been
        refreshed, so it counts as the earliest login, unless it was issued for this very device."""
        request.ClearField("login_time")
        if self.login_ms or not self.device_id:
            request.login_time.FromMilliseconds(self.login_ms or revocations.UNKNOWN_LOGIN_MS)

    def charge(self, operation: Operation, request: Message) -> None:
        """Counts a request against the user's write quota. Raises RequestError."""
        if self._quota is not None and is_charged(operation, request):
            self._quota.charge(self.digest, request)

    def _check_deletion(self, request: message_pb2.DeleteMessageRequest) -> None:
        """Fills in and checks the sender and actor of a deletion. In a group, the state machine decides
        whether the actor may delete another member's message."""
        request.sender_id = request.sender_id or self.user_id
        if request.actor_id not in ("", self.user_id):
            raise _forbidden("actor_id", "must be the token's user ID, or omitted")
        if request.sender_id != self.user_id and not request.group_id:
            raise _forbidden("sender_id", "must be the token's user ID, or omitted")
        request.actor_id = self.user_id

    def _check_actors(self, operation: Operation, request: Message) -> None:
        """Requires each actor field to be the token's user, and fills in those that are omitted."""
        for path in operation.actors:
            parent, _, name = path.rpartition(".")
            holder = getattr(request, parent) if parent else request
            if not (actor := getattr(holder, name)):
                setattr(holder, name, self.user_id)
            elif actor != self.user_id:
                raise _forbidden(path, "must be the token's user ID, or omitted")

    def _check_owners(self, operation: Operation, request: Message) -> None:
        """Requires the request to name an owner, and every owner to be the user or one of their groups. A
        request that names none would cover all users."""
        if operation.owners == ("user_id",) and getattr(request, "user_id", None) == self.user_id:
            return
        if isinstance(request, IMPORTS):
            raise _not_for_end_users(operation)
        fields = fields_of(operation, type(request))
        # The state machine checks who owns a lease or client.
        if all(field.kind is Kind.HELD for field in fields):
            return
        if any(field.kind is Kind.KEYS for field in fields):
            raise _not_for_end_users(operation)
        named = [(field, values) for field in fields if (values := field.read(request))]
        if not named:
            raise _forbidden(fields[0].name, "is required for end users")
        if isinstance(request, _GROUP_READS) and self._node.cells.is_sharded:
            # Only the group's cell has the members, so the handler calls `check_member` there.
            return
        for field, values in named:
            if not self._belongs(field, values):
                raise _forbidden(field.name, _OWNER_RULES.get(field.name, "must be the token's user ID"))

    def check_member(self, group_id: str) -> None:
        """Raises RequestError (FORBIDDEN) unless this cell serves the group and the user is a member."""
        if not self._is_member(group_id):
            raise _forbidden("group_id", _OWNER_RULES["group_id"])

    def _is_member(self, group_id: str) -> bool:
        node = self._node
        return (
            node.cells.serves(group_id) and group_rows.member(node.state, group_id, self.user_id) is not None
        )

    def _check_device(self, request: Any) -> None:
        """Limits a request to the token's device, and fills that in where it is omitted."""
        if isinstance(request, message_pb2.SendMessageRequest):
            if (device_id := request.message.sender_device_id) == self.device_id:
                return
            if device_id:
                raise _forbidden("message.sender_device_id", "must be the token's device")
            # A request with a payload for the token's own device treats it as one of the others.
            own = self.user_id, self.device_id
            if not any((each.user_id, each.device_id) == own for each in request.device_payloads):
                request.message.sender_device_id = self.device_id
        elif getattr(request, "device_id", self.device_id) != self.device_id:
            # In a revocation an empty ID means all devices, which must not be narrowed silently.
            if request.device_id or isinstance(request, session_pb2.RevokeSessionsRequest):
                raise _forbidden("device_id", "must be the token's device")
            request.device_id = self.device_id

    def _belongs(self, field: Field, values: Sequence[Any]) -> bool:
        """Returns whether all values of an owner field are the user, or groups of which they are a member."""
        if field.name == "group_id":
            return all(map(self._is_member, values))
        return not values or (field.kind is Kind.USERS and set(values) == {self.user_id})


def _forbidden(field: str, rule: str) -> RequestError:
    return RequestError(Reason.FORBIDDEN, f"{field} {rule}; nothing was applied", field=field)


def _not_for_end_users(operation: Operation) -> RequestError:
    return RequestError(
        Reason.FORBIDDEN, f"{operation.name} is not allowed for end users; nothing was applied"
    )
