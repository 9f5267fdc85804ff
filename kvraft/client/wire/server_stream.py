"""Calls with one request and a stream of responses."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import cast

import grpc
from google.protobuf.message import Message

from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method, ResponseT
from kvraft.client.wire.status import error_of_attempt


async def responses_of(
    failover: Failover, method: Method[ResponseT], request: Message
) -> AsyncGenerator[ResponseT, None]:
    """Yields the responses, failing over only until the first one. Raises KvraftError, or DeadlineExceeded if
    no response arrives within the client's timeout."""
    attempts = failover.attempts(repeatable=method.is_repeatable)
    while True:
        endpoint = await attempts.next()
        call = endpoint.stream(method, request)
        has_begun = False
        try:
            while True:
                # Cancels the call only when a node hangs, which ends this stream anyway.
                response = await answer(call.read(), failover.timeout_s)
                if response is grpc.aio.EOF:
                    return
                has_begun = True
                yield cast(ResponseT, response)
        except grpc.aio.AioRpcError as status:
            error = error_of_attempt(status, method, endpoint.address)
            if has_begun:
                raise error from None
            attempts.failed(error)
        finally:
            call.cancel()
