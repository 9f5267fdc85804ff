"""Groups and their members."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from functools import partial

from kvraft.client.arguments import checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.conversion import convert
from kvraft.client.listing import Listing, whole_list
from kvraft.client.results import Header
from kvraft.client.users.commands import write
from kvraft.client.users.conversation_settings import lifetime_of, set_lifetime
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.users.settings import Retention
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import group_pb2

_GET = Method("/kvraft.v1.GroupService/GetGroup", group_pb2.GetGroupResponse.FromString)
_LIST_MEMBERS = Method(
    "/kvraft.v1.GroupService/ListGroupMembers", group_pb2.ListGroupMembersResponse.FromString
)
_LIST_OF_USER = Method("/kvraft.v1.GroupService/ListUserGroups", group_pb2.ListUserGroupsResponse.FromString)


class GroupRole(StrEnum):
    """A member's role in a group. Each role includes the permissions of the lower ones."""

    MEMBER = "member"
    """Can send and receive messages."""
    ADMIN = "admin"
    """Can also change the group and its membership, and delete any of its messages."""
    OWNER = "owner"
    """Can also delete the group and assign roles."""


_ROLES = {
    GroupRole.MEMBER: group_pb2.GROUP_ROLE_MEMBER,
    GroupRole.ADMIN: group_pb2.GROUP_ROLE_ADMIN,
    GroupRole.OWNER: group_pb2.GROUP_ROLE_OWNER,
}
_ROLE_OF: dict[int, GroupRole] = {number: role for role, number in _ROLES.items()}


def role_of(number: int) -> GroupRole | None:
    """Converts from the protobuf enum; None if it is unset or unknown."""
    return _ROLE_OF.get(number)


@dataclass(frozen=True, slots=True)
class Group:
    group_id: str
    title: str
    """The display name of the group."""
    data: bytes
    """Opaque application data."""
    member_count: int
    create_time: datetime
    """When the group was created, in cluster time."""
    etag: str
    """Version of the group and its membership, for conditional updates."""
    mod_revision: int
    """The revision that last modified the group or its membership."""
    membership_events: bool = False
    """Whether each change to the members or the group is delivered to the members as an event."""
    history_retention: Retention = field(default_factory=Retention)
    """Retention of the group's history."""
    admins_only: bool = False
    """Whether only admins and owners can send and edit messages."""
    disappear_after_s: float | None = None
    """How long new messages exist, from 1 s to 366 days; None if they do not disappear."""

    @classmethod
    def of(cls, message: group_pb2.Group) -> Group:
        return convert(cls, message, disappear_after_s=lifetime_of(message.disappear_after))


@dataclass(frozen=True, slots=True)
class GroupMember:
    user_id: str
    role: GroupRole
    join_revision: int
    """The revision at which the user joined. The user receives messages sent after it."""

    @classmethod
    def of(cls, message: group_pb2.GroupMember) -> GroupMember:
        return cls(message.user_id, _ROLE_OF[message.role], message.join_revision)


@dataclass(frozen=True, slots=True)
class UserGroup:
    """A user's membership in a group."""

    group_id: str
    role: GroupRole
    join_revision: int
    """The revision at which the user joined. The user receives messages sent after it."""
    unavailable: bool = False
    """Whether the group's cell is unavailable. The role is then unknown, and reported as MEMBER."""

    @classmethod
    def of(cls, message: group_pb2.ListUserGroupsResponse.UserGroup) -> UserGroup:
        return cls(message.group_id, _ROLE_OF[message.role], message.join_revision, message.unavailable)


@dataclass(frozen=True, slots=True)
class GroupResult:
    """The result of `Groups.create`, `Groups.get` and `Groups.update`."""

    header: Header
    group: Group
    """The current state of the group."""


@dataclass(frozen=True, slots=True)
class DeleteGroupResult:
    header: Header
    deleted: bool
    """Whether the group existed."""


@dataclass(frozen=True, slots=True)
class AddMembersResult:
    header: Header
    added: int
    """Number of users added, excluding existing members."""
    group: Group
    """The current state of the group."""


@dataclass(frozen=True, slots=True)
class RemoveMembersResult:
    header: Header
    removed: int
    """Number of members removed."""


@dataclass(frozen=True, slots=True)
class SetRoleResult:
    header: Header


@dataclass(frozen=True, slots=True)
class MemberPage:
    header: Header
    members: tuple[GroupMember, ...]
    """The members, ordered by user ID."""
    next_page_token: str
    """Token of the next page; empty on the last one."""


@dataclass(frozen=True, slots=True)
class UserGroupPage:
    header: Header
    groups: tuple[UserGroup, ...]
    """The groups, ordered by ID."""
    next_page_token: str
    """Token of the next page; empty on the last one."""


@checked
class Groups:
    """`client.groups`: groups and their members.

    `actor_id` is the user whose group role is checked; without it, no role is required. Methods raise
    NotFound for an unknown group, PermissionDenied (NOT_ADMIN, NOT_MEMBER) if the actor lacks the role, or
    another KvraftError.
    """

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline

    async def create(
        self,
        group_id: str,
        owner_id: str,
        *,
        member_ids: Sequence[str] = (),
        title: str = "",
        data: bytes = b"",
        membership_events: bool = False,
        history_retention: Retention | None = None,
        admins_only: bool = False,
        disappear_after_s: float | None = None,
    ) -> GroupResult:
        """Creates a group (ID: 1 to 64 bytes) with an owner and at most 999 other members, who must all have
        registered devices. `Group` describes the other arguments. Raises AlreadyExists, NotFound
        (USER_NOT_FOUND), or ResourceExhausted above 1,000 groups per user."""
        request = group_pb2.CreateGroupRequest(
            group={"group_id": group_id, "title": title, "data": data},
            owner_id=owner_id,
            member_ids=member_ids,
        )
        request.group.membership_events = membership_events
        request.group.admins_only = admins_only
        set_lifetime(request.group.disappear_after, disappear_after_s)
        if history_retention is not None:
            request.group.history_retention.CopyFrom(history_retention.to_message())
        header, response = await write(self._pipeline, "create_group", request)
        return GroupResult(header, Group.of(response.group))

    async def get(self, group_id: str, *, consistency: Consistency = LINEARIZABLE) -> GroupResult:
        """Reads a group, without its members."""
        request = group_pb2.GetGroupRequest(group_id=group_id, **consistency_fields(consistency))
        response = await self._failover.call(_GET, request)
        return GroupResult(Header.of(response.header), Group.of(response.group))

    async def update(
        self,
        group_id: str,
        *,
        title: str | Keep = KEEP,
        data: bytes | Keep = KEEP,
        membership_events: bool | Keep = KEEP,
        history_retention: Retention | Keep = KEEP,
        admins_only: bool | Keep = KEEP,
        disappear_after_s: float | Keep | None = KEEP,
        etag: str = "",
        actor_id: str = "",
    ) -> GroupResult:
        """Updates the given fields of a group. The title has at most 256 bytes and the data at most 4,096.
        Requires the admin role. Raises Aborted on an etag mismatch, or ValueError."""
        request = group_pb2.UpdateGroupRequest(group={"group_id": group_id}, etag=etag, actor_id=actor_id)
        if title is not KEEP:
            request.group.title = title
            request.update_mask.paths.append("title")
        if data is not KEEP:
            request.group.data = data
            request.update_mask.paths.append("data")
        if membership_events is not KEEP:
            request.group.membership_events = membership_events
            request.update_mask.paths.append("membership_events")
        if history_retention is not KEEP:
            request.group.history_retention.CopyFrom(history_retention.to_message())
            request.update_mask.paths.append("history_retention")
        if admins_only is not KEEP:
            request.group.admins_only = admins_only
            request.update_mask.paths.append("admins_only")
        if disappear_after_s is not KEEP:
            set_lifetime(request.group.disappear_after, disappear_after_s)
            request.update_mask.paths.append("disappear_after")
        if not request.update_mask.paths:
            raise ValueError(f"the update of group {group_id!r} sets no fields")
        header, response = await write(self._pipeline, "update_group", request)
        return GroupResult(header, Group.of(response.group))

    async def delete(self, group_id: str, *, etag: str = "", actor_id: str = "") -> DeleteGroupResult:
        """Deletes a group if it exists, keeping messages that are already queued. Requires the owner role.
        Raises Aborted on an etag mismatch."""
        request = group_pb2.DeleteGroupRequest(group_id=group_id, etag=etag, actor_id=actor_id)
        header, response = await write(self._pipeline, "delete_group", request)
        return DeleteGroupResult(header, response.deleted)

    async def add(self, group_id: str, user_ids: Sequence[str], *, actor_id: str = "") -> AddMembersResult:
        """Atomically adds 1 to 1,000 distinct users. Existing members keep their roles. Requires the admin
        role. Raises NotFound (USER_NOT_FOUND) or ResourceExhausted (TOO_MANY_GROUPS, or GROUP_FULL above
        1,000 members)."""
        request = group_pb2.AddGroupMembersRequest(group_id=group_id, user_ids=user_ids, actor_id=actor_id)
        header, response = await write(self._pipeline, "add_group_members", request)
        return AddMembersResult(header, response.added, Group.of(response.group))

    async def remove(
        self, group_id: str, user_ids: Sequence[str], *, actor_id: str = ""
    ) -> RemoveMembersResult:
        """Atomically removes 1 to 1,000 distinct users, skipping non-members. An empty group is deleted.

        Users can remove themselves, admins can remove members, and owners can remove anyone. Raises
        FailedPrecondition (LAST_OWNER) if the remaining members would have no owner.
        """
        request = group_pb2.RemoveGroupMembersRequest(group_id=group_id, user_ids=user_ids, actor_id=actor_id)
        header, response = await write(self._pipeline, "remove_group_members", request)
        return RemoveMembersResult(header, response.removed)

    async def set_role(
        self, group_id: str, user_id: str, role: GroupRole, *, actor_id: str = ""
    ) -> SetRoleResult:
        """Changes a member's role. Requires the owner role. Raises NotFound (MEMBER_NOT_FOUND), or
        FailedPrecondition (LAST_OWNER) if no owner would remain."""
        request = group_pb2.SetGroupMemberRoleRequest(
            group_id=group_id, user_id=user_id, role=_ROLES[role], actor_id=actor_id
        )
        header, _ = await write(self._pipeline, "set_group_member_role", request)
        return SetRoleResult(header)

    async def members(
        self,
        group_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> MemberPage:
        """Lists a group's members in user ID order. Returns up to `page_size` (1 to 1,000) items; pass the
        result's `next_page_token` as `page_token` to continue."""
        request = group_pb2.ListGroupMembersRequest(
            group_id=group_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(_LIST_MEMBERS, request)
        return convert(MemberPage, response)

    def all_members(self, group_id: str, *, consistency: Consistency = LINEARIZABLE) -> Listing[GroupMember]:
        """Iterates over all members of a group in user ID order."""
        read = partial(self.members, group_id, consistency=consistency)
        return whole_list(read, lambda page: page.members)

    async def of_user(
        self,
        user_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> UserGroupPage:
        """Lists a user's groups in ID order, paginated like `members`. Raises NotFound (USER_NOT_FOUND)."""
        request = group_pb2.ListUserGroupsRequest(
            user_id=user_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(_LIST_OF_USER, request)
        return convert(UserGroupPage, response)

    def all_of_user(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> Listing[UserGroup]:
        """Iterates over all of a user's groups in ID order."""
        read = partial(self.of_user, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.groups)
