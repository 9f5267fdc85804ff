"""Groups and their members."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from kvraft.client.arguments import checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.errors import InvalidArgument
from kvraft.client.listing import Listing, whole_list
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.users.group_results import (
    GROUP_ROLE_NUMBERS,
    AddMembersResult,
    DeleteGroupResult,
    Group,
    GroupMember,
    GroupResult,
    GroupRole,
    MemberPage,
    RemoveMembersResult,
    SetRoleResult,
    UserGroup,
    UserGroupPage,
)
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.users.retention import Retention, set_lifetime
from kvraft.client.wire.level import too_low
from kvraft.client.wire.method import rpc
from kvraft.v1 import group_pb2


@checked
class Groups(Service):
    """`client.groups`: groups and their members.

    `actor_id` is the user whose group role is checked; without it, no role is required. Methods raise
    NotFound for an unknown group, PermissionDenied (NOT_ADMIN, NOT_MEMBER) if the actor lacks the role, or
    another KvraftError.
    """

    __slots__ = ()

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
        broadcast: bool = False,
        open: bool = False,
    ) -> GroupResult:
        """Creates a group (ID: 1 to 64 bytes) with an owner and at most 999 other members (a channel: 998),
        who must have devices. `Group` describes the other arguments. Raises AlreadyExists, NotFound
        (USER_NOT_FOUND), or ResourceExhausted above 1,000 groups per user."""
        request = group_pb2.CreateGroupRequest(
            group={"group_id": group_id, "title": title, "data": data, "broadcast": broadcast, "open": open},
            owner_id=owner_id,
            member_ids=member_ids,
        )
        request.group.membership_events = membership_events
        request.group.admins_only = admins_only
        set_lifetime(request.group.disappear_after, disappear_after_s)
        if history_retention is not None:
            request.group.history_retention.CopyFrom(history_retention.to_message())
        if broadcast and owner_id not in member_ids:
            request.member_ids.append(owner_id)
        try:
            header, response = await write(self._pipeline, "create_group", request)
        except InvalidArgument as error:
            if broadcast and "must not contain the owner" in str(error):  # only 0.9.0 says so of a channel
                raise too_low("a channel") from None
            raise
        return GroupResult(header, Group.of(response.group))

    async def get(self, group_id: str, *, consistency: Consistency = LINEARIZABLE) -> GroupResult:
        """Reads a group, without its members."""
        request = group_pb2.GetGroupRequest(group_id=group_id, **consistency_fields(consistency))
        response = await self._failover.call(rpc(group_pb2.GetGroupResponse), request)
        return GroupResult.of(response)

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
        open: bool | Keep = KEEP,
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
        if open is not KEEP:
            request.group.open = open
            request.update_mask.paths.append("open")
        if not request.update_mask.paths:
            raise ValueError(f"the update of group {group_id!r} sets no fields")
        header, response = await write(self._pipeline, "update_group", request)
        return GroupResult(header, Group.of(response.group))

    async def delete(self, group_id: str, *, etag: str = "", actor_id: str = "") -> DeleteGroupResult:
        """Deletes a group if it exists, keeping messages that are already queued. Requires the owner role.
        Raises Aborted on an etag mismatch."""
        request = group_pb2.DeleteGroupRequest(group_id=group_id, etag=etag, actor_id=actor_id)
        header, response = await write(self._pipeline, "delete_group", request)
        return DeleteGroupResult.of(response, header)

    async def add(self, group_id: str, user_ids: Sequence[str], *, actor_id: str = "") -> AddMembersResult:
        """Atomically adds 1 to 1,000 distinct users. Existing members keep their roles. Requires the admin
        role, unless the actor joins an open channel. Raises NotFound (USER_NOT_FOUND) or ResourceExhausted
        (TOO_MANY_GROUPS, or GROUP_FULL above 1,000 members, 100,000 in a channel)."""
        request = group_pb2.AddGroupMembersRequest(group_id=group_id, user_ids=user_ids, actor_id=actor_id)
        header, response = await write(self._pipeline, "add_group_members", request)
        return AddMembersResult.of(response, header)

    async def remove(
        self, group_id: str, user_ids: Sequence[str], *, actor_id: str = ""
    ) -> RemoveMembersResult:
        """Atomically removes 1 to 1,000 distinct users, skipping non-members. An empty group is deleted.

        Users can remove themselves, admins can remove members, and owners can remove anyone. Raises
        FailedPrecondition (LAST_OWNER) if the remaining members would have no owner.
        """
        request = group_pb2.RemoveGroupMembersRequest(group_id=group_id, user_ids=user_ids, actor_id=actor_id)
        header, response = await write(self._pipeline, "remove_group_members", request)
        return RemoveMembersResult.of(response, header)

    async def set_role(
        self, group_id: str, user_id: str, role: GroupRole, *, actor_id: str = ""
    ) -> SetRoleResult:
        """Changes a member's role. Requires the owner role. Raises NotFound (MEMBER_NOT_FOUND), or
        FailedPrecondition (LAST_OWNER) if no owner would remain."""
        request = group_pb2.SetGroupMemberRoleRequest(
            group_id=group_id, user_id=user_id, role=GROUP_ROLE_NUMBERS[role], actor_id=actor_id
        )
        header, response = await write(self._pipeline, "set_group_member_role", request)
        return SetRoleResult.of(response, header)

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
        response = await self._failover.call(rpc(group_pb2.ListGroupMembersResponse), request)
        return MemberPage.of(response)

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
        response = await self._failover.call(rpc(group_pb2.ListUserGroupsResponse), request)
        return UserGroupPage.of(response)

    def all_of_user(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> Listing[UserGroup]:
        """Iterates over all of a user's groups in ID order."""
        read = partial(self.of_user, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.groups)
