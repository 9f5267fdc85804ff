"""GroupService: reads of groups and their members, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections.abc import Iterator, Set
from typing import cast

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.machine.users.core import channel_rows, group_rows, keys, pending_effects
from kvraft.rpc.admission.callers import Member
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.pages import Page
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_group_id, check_user_id
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2

UserGroup = group_pb2.ListUserGroupsResponse.UserGroup


class GroupServicer(UserService):
    """Serves groups of one node."""

    async def GetGroup(
        self, request: group_pb2.GetGroupRequest, _context: Context
    ) -> group_pb2.GetGroupResponse:
        check_group_id("group_id", request.group_id)
        state = await self._fresh(request.consistency, request.min_revision)
        self._check_member(request.group_id)
        group = _group(state, request.group_id)
        response = group_pb2.GetGroupResponse(header=self._header(), group=group)
        if group.broadcast and not _is_subscriber(state, group):
            response.pending_posts.extend(_pending_posts(state, group.group_id))
        return response

    async def ListGroupMembers(
        self, request: group_pb2.ListGroupMembersRequest, _context: Context
    ) -> group_pb2.ListGroupMembersResponse:
        check_group_id("group_id", request.group_id)
        page = Page(request, "ListGroupMembers", request.group_id)
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        self._check_member(request.group_id)
        if _is_subscriber(state, _group(state, request.group_id)):
            # As for a user outside the group, which clients already take as an empty list.
            raise RequestError(Reason.FORBIDDEN, "only the admins of a channel can list its members")
        header = self._header()
        members, token = page.take(
            group_rows.members(state, request.group_id, page.after_id),
            header.revision,
            size_of=group_pb2.GroupMember.ByteSize,
            last_of=lambda member: member.user_id,
        )
        return group_pb2.ListGroupMembersResponse(header=header, members=members, next_page_token=token)

    async def ListUserGroups(
        self, request: group_pb2.ListUserGroupsRequest, _context: Context
    ) -> group_pb2.ListUserGroupsResponse:
        check_user_id("user_id", request.user_id)
        page = Page(request, "ListUserGroups", request.user_id)
        await self._await_few_pending(request.user_id)
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        user_of(state, request.user_id)
        header = self._header()
        found, token = await self._read_available(
            lambda rows, unavailable: page.take(
                _of_user(rows, request.user_id, page.after_id, unavailable),
                header.revision,
                size_of=UserGroup.ByteSize,
                last_of=lambda group: group.group_id,
            )
        )
        return group_pb2.ListUserGroupsResponse(header=header, groups=found, next_page_token=token)

    def _check_member(self, group_id: str) -> None:
        """Completes the authorization of an end user, for which only the group's cell has the rows."""
        if self._node.cells.is_sharded and (call := CALL.get()).is_end_user:
            cast(Member, call.permissions).check_member(group_id)


def _group(state: StateReader, group_id: str) -> group_pb2.Group:
    group = group_rows.find(state, group_id)
    if group is None:
        raise RequestError.of(Reason.GROUP_NOT_FOUND)
    return group


def _is_subscriber(state: StateReader, group: group_pb2.Group) -> bool:
    """Returns whether the group is a channel, and the caller an end user who is not one of its admins."""
    if not group.broadcast or not (call := CALL.get()).is_end_user:
        return False
    return state.get(channel_rows.admin_key(group.group_id, cast(Member, call.permissions).user_id)) is None


def _pending_posts(state: StateReader, group_id: str) -> Iterator[group_pb2.PendingPost]:
    reached = channel_rows.find(state, group_id).reached
    for _, effect in channel_rows.broadcasts(state, group_id):
        if effect.message:
            yield group_pb2.PendingPost(revision=effect.revision, reached_members=reached)
        reached = 0  # only the oldest broadcast has begun


def _of_user(
    state: StateReader, user_id: str, after: str, unavailable: Set[int]
) -> Iterator[group_pb2.ListUserGroupsResponse.UserGroup]:
    """Yields a user's groups with their roles. A group in an unavailable cell is marked, and has only what
    the user's own row records."""
    state = pending_effects.including(state, user_id)
    for group_id in group_rows.of_user(state, user_id, after):
        if unavailable and shard_of(group_id) in unavailable:
            joined = int.from_bytes(state.get(keys.user_group_key(user_id, group_id)) or b"")
            # The libraries cannot decode an unspecified role.
            yield UserGroup(group_id=group_id, role=group_rows.MEMBER, join_revision=joined, unavailable=True)
        # A removal reaches the user's shard after the group's.
        elif (member := group_rows.member(state, group_id, user_id)) is not None:
            yield UserGroup(group_id=group_id, role=member.role, join_revision=member.join_revision)
