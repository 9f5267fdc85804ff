"""SettingsService: the reads of user and conversation settings, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from kvraft.machine.users.core import conversation_rows
from kvraft.rpc.context import Context
from kvraft.rpc.pages import Page, last_id
from kvraft.rpc.users.checks import check_user_id
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.v1 import settings_pb2


class SettingsServicer(UserService):
    """Serves the settings of one node."""

    async def GetUserSettings(
        self, request: settings_pb2.GetUserSettingsRequest, _context: Context
    ) -> settings_pb2.GetUserSettingsResponse:
        check_user_id("user_id", request.user_id)
        state = await self._fresh(request.consistency, request.min_revision)
        user = user_of(state, request.user_id)
        return settings_pb2.GetUserSettingsResponse(header=self._header(), settings=user.settings)

    async def ListConversationSettings(
        self, request: settings_pb2.ListConversationSettingsRequest, _context: Context
    ) -> settings_pb2.ListConversationSettingsResponse:
        user_id = request.user_id
        check_user_id("user_id", user_id)
        page = Page(request, "ListConversationSettings", user_id)
        after = page.after[:1] + last_id(page.after[1:]).encode()
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        user_of(state, user_id)
        response = settings_pb2.ListConversationSettingsResponse(header=self._header())
        names, response.next_page_token = page.take(
            (name for name, row in conversation_rows.scan(state, user_id, after) if row.settings.ByteSize()),
            response.header.revision,
            size_of=len,
            last_of=lambda name: name,
        )
        for name in names:
            peer_id, group_id = conversation_rows.ids_of(name)
            settings = conversation_rows.find(state, user_id, peer_id, group_id)
            response.conversations.add(peer_id=peer_id or None, group_id=group_id or None, settings=settings)
        return response
