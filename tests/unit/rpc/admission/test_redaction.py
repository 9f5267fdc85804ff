"""Redaction leaves an end user what they need to act on an error."""

from __future__ import annotations

import asyncio

import grpc.aio
import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.rpc.users.delivery import message_service
from kvraft.v1 import message_pb2, message_pb2_grpc
from tests.unit.rpc.auth.test_end_users import clock, signed  # noqa: F401 - an autouse fixture
from tests.unit.rpc.secured_port import secured_port

HOUR_MS = 3_600_000


def test_an_end_user_learns_when_their_write_quota_allows_a_retry() -> None:
    async def story() -> None:
        async with secured_port() as port:
            quota = {"quotas": {"user_daily_bytes": 40_000}, "update_mask": {"paths": ["user_daily_bytes"]}}
            port.node.do(update_quotas=quota)
            send = message_pb2_grpc.MessageServiceStub(port.channel).SendMessage
            headers = (("authorization", signed(dev="phone")),)
            message = {"message_id": "1", "user_id": "ann", "content_type": "CONTENT_TYPE_TEXT"}
            request = message_pb2.SendMessageRequest(message={**message, "payload": bytes(60_000)})
            await send(request, metadata=headers)  # overdraws the quota by half a day's worth
            with pytest.raises(grpc.aio.AioRpcError, match="daily write quota") as refused:
                await send(request, metadata=headers)
            assert (
                11 * HOUR_MS < int(refused.value.trailing_metadata()["grpc-retry-pushback-ms"]) < 13 * HOUR_MS
            )

    asyncio.run(story())


def test_the_errors_in_a_batch_of_sends_are_redacted(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise RequestError.of(Reason.NO_LEADER, "10.0.0.7 is down", metadata={"node_id": "7"})

    async def story() -> None:
        async with secured_port() as port:
            monkeypatch.setattr(message_service, "_batched_command", refuse)
            send = message_pb2_grpc.MessageServiceStub(port.channel).BatchSendMessages
            message = {"message_id": "1", "user_id": "ann", "content_type": "CONTENT_TYPE_TEXT"}
            request = message_pb2.BatchSendMessagesRequest(requests=[{"message": message}])
            (result,) = (await send(request, metadata=(("authorization", signed(dev="phone")),))).results
            assert (result.error.reason, dict(result.error.metadata)) == ("NO_LEADER", {})
            assert "10.0.0.7" not in result.error.message

    asyncio.run(story())
