"""PushService: push tokens, and long polling of the push feed, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from google.protobuf.message import Message

from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.queues import push_feed
from kvraft.node.serving import Serving
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.feeds import feed_polling, push_completion
from kvraft.rpc.users.feeds.push_requests import check_lease
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_device_id, check_user_id
from kvraft.v1 import push_pb2


class PushServicer(UserService):
    """Serves the push feed of one node."""

    def __init__(
        self, node: Serving, headers: ResponseHeaders, write: Callable[[Message], Awaitable[Any]]
    ) -> None:
        """`write` serves requests that are one command of the log."""
        super().__init__(node, headers)
        self._write = write

    async def ListPushTokens(
        self, request: push_pb2.ListPushTokensRequest, _context: Context
    ) -> push_pb2.ListPushTokensResponse:
        check_user_id("user_id", request.user_id)
        if request.device_id:
            check_device_id("device_id", request.device_id)
        state = await self._fresh(request.consistency, request.min_revision)
        user_of(state, request.user_id)
        response = push_pb2.ListPushTokensResponse(header=self._header())
        for device_id, row in push_feed.rows_of(state, request.user_id):
            if request.device_id in ("", device_id):
                is_online = push_feed.is_reachable(state, request.user_id, device_id, row)
                _describe(response, device_id, row, is_online=is_online)
        return response

    async def LeasePushEntries(
        self, request: push_pb2.LeasePushEntriesRequest, _context: Context
    ) -> push_pb2.LeasePushEntriesResponse:
        """Waits for push entries and leases them, then completes them with data from other cells."""
        check_lease(request)
        has_request_id = request.HasField("request_id")

        async def lease() -> push_pb2.LeasePushEntriesResponse | None:
            response: push_pb2.LeasePushEntriesResponse = await self._write(request)
            await push_completion.complete(
                self._read_available, [(each, request) for each in response.entries]
            )
            # A request ID can be used once, even if another worker was faster.
            return response if response.entries or has_request_id else None

        wait_s = request.wait.ToMilliseconds() / 1_000
        leased = await feed_polling.poll(
            self._node, lambda _: push_feed.READY, lease, wait_s=wait_s, has_request_id=has_request_id
        )
        return leased or push_pb2.LeasePushEntriesResponse(header=self._header())


def _describe(
    response: push_pb2.ListPushTokensResponse, device_id: str, row: row_pb2.PushRow, *, is_online: bool
) -> None:
    """Adds a device's lost tokens, and its current tokens with the state of its push entry."""
    for kind in push_feed.KINDS:
        if (registration := push_feed.registration_of(row, kind)).lose_ms:
            lost = response.lost_tokens.add(
                device_id=device_id, kind=kind, reason=push_pb2.PUSH_TOKEN_LOSS_REJECTED
            )
            lost.lose_time.FromMilliseconds(registration.lose_ms)
            if registration.is_taken_over:
                lost.reason = push_pb2.PUSH_TOKEN_LOSS_TAKEN_OVER
    if not push_feed.has_token(row):
        return
    listed = response.tokens.add(
        device_id=device_id,
        token=row.token if row.HasField("token") else None,
        voip_token=row.voip_token if row.HasField("voip_token") else None,
        pending=bool(row.create_ms),
        state=push_pb2.PUSH_STATE_ONLINE if is_online else _offline_state(row),
        attempts=row.attempts,
        last_outcome=row.last_outcome,
        last_alerted=row.last_alerted,
        last_dropped=row.last_dropped,
    )
    for field, time_ms in (
        (listed.pending_time, row.create_ms),
        (listed.return_time, row.return_ms),
        (listed.last_attempt_time, row.last_attempt_ms),
    ):
        if time_ms:
            field.FromMilliseconds(time_ms)


def _offline_state(row: row_pb2.PushRow) -> push_pb2.PushState:
    if row.lease_revision:
        return push_pb2.PUSH_STATE_LEASED
    if row.return_ms and row.create_ms:
        return push_pb2.PUSH_STATE_DELAYED
    return push_pb2.PUSH_STATE_WAITING if row.create_ms else push_pb2.PUSH_STATE_IDLE
