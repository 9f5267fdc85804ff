"""SettingsService: the read of a user's settings, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from kvraft.rpc.core.context import Context
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_user_id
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
