"""The reads of PrekeyService. Uploading and taking prekeys are commands."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from functools import lru_cache

from kvraft.api.errors import RequestError
from kvraft.api.limits import DIRECTORY_USERS_BURST, DIRECTORY_USERS_PER_SECOND
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import prekeys
from kvraft.machine.users.auth import revocations
from kvraft.node.serving import Serving
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.accounts.directory_pages import DirectoryPage
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_user_id
from kvraft.rpc.validation.field_rules import check_fields
from kvraft.v1 import common_pb2, prekey_pb2
from kvraft.wire.rate_limit import Pace

_PACES_MAX = 20_000
"""End users whose rate of directory reads a node remembers."""


class PrekeyServicer(UserService):
    """Serves prekey counts and device directories on one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        super().__init__(node, headers)
        self._pace_of = lru_cache(_PACES_MAX)(
            lambda _user: Pace(DIRECTORY_USERS_PER_SECOND, burst=DIRECTORY_USERS_BURST)
        )

    async def GetDeviceDirectory(
        self, request: prekey_pb2.GetDeviceDirectoryRequest, _context: Context
    ) -> prekey_pb2.GetDeviceDirectoryResponse:
        check_fields(request)
        page = DirectoryPage(self._node, request)
        pace = self._admit(request.user_id)
        state = await self._fresh(common_pb2.CONSISTENCY_LINEARIZABLE, 0)
        if revocations.suspension_end_ms(state, request.user_id, self._node.clock_ms):
            raise RequestError.of(Reason.USER_SUSPENDED)
        response = await page.read()
        if pace is not None:
            # The page's size is known only now. `_admit` has already counted one user.
            pace.charge(max(0, page.user_count - 1))
        response.header.CopyFrom(self._header())
        return response

    def _admit(self, user_id: str) -> Pace | None:
        """Returns the rate limit of an end user, after counting the call as one user. Raises RequestError."""
        if (call := CALL.get(None)) is None or not call.is_end_user:
            return None
        pace = self._pace_of(revocations.digest(user_id))
        try:
            pace.take(1)
        except RequestError as error:
            problem = "the user has read too many device directories"
            raise RequestError(error.reason, problem, retry_after_ms=pace.wait_ms()) from None
        return pace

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
