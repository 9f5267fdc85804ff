"""PrekeyService: what is read of prekeys. To upload and to take them are commands of the log."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from kvraft.machine.users.accounts import prekeys
from kvraft.rpc.context import Context
from kvraft.rpc.users.checks import check_user_id
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.v1 import prekey_pb2


class PrekeyServicer(UserService):
    """Tells what one node knows of prekeys."""

    async def CountPrekeys(
        self, request: prekey_pb2.CountPrekeysRequest, _context: Context
    ) -> prekey_pb2.CountPrekeysResponse:
        check_user_id("user_id", request.user_id)
        state = await self._fresh(request.consistency, request.min_revision)
        response = prekey_pb2.CountPrekeysResponse(header=self._header())
        for device in user_of(state, request.user_id).devices:
            row = prekeys.find(state, request.user_id, device.device_id)
            if row is not None:
                response.devices.add(
                    device_id=device.device_id,
                    identity_key=row.identity_key,
                    signed_key_id=row.signed_prekey.key_id,
                    counts=prekeys.counts(state, request.user_id, device.device_id),
                )
        return response
