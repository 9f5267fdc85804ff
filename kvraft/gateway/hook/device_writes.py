"""Authorizes the writes of one device's connection.

Decisions run concurrently, but all writes start in the order of their calls, so that a deletion cannot
overtake its message either. If a call gets no decision, the calls for its conversation that have arrived by
then fail with it. Otherwise they would overtake its retry.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Hashable
from contextlib import suppress

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.client.errors import KvraftError
from kvraft.gateway.hook.actions import action_of, parts_of
from kvraft.gateway.hook.authorizer import Authorizer, timed_out
from kvraft.gateway.multiplexing.handle import PendingCall
from kvraft.proxy.backend import Backend


class DeviceWrites:
    """The writes that wait for a decision, or behind one."""

    __slots__ = ("_backend", "_failed", "_hook", "_last", "_last_call_id", "_start")

    def __init__(
        self,
        hook: Authorizer,
        backend: Backend,
        start: Callable[[PendingCall], None],
        last_call_id: Callable[[], int],
    ) -> None:
        self._hook, self._backend = hook, backend
        self._start = start
        self._last_call_id = last_call_id
        self._last: asyncio.Task[None] | None = None
        """The task of the last waiting write. Each waits for its predecessor."""
        self._failed: dict[Hashable, tuple[int, Exception]] = {}
        """By conversation: the ID of the last call that must fail, and the error."""

    def submit(self, call: PendingCall, request: Message | None) -> None:
        """Starts or fails a write in its turn. `request` is None if its method is exempt."""
        is_next = self._last is None and not self._failed
        if is_next and (request is None or self._hook.is_approved(call.connection.user_id, request)):
            self._start(call)
        else:
            call.is_held = True
            self._last = asyncio.create_task(self._run(call, request, self._last))

    async def _run(
        self, call: PendingCall, request: Message | None, previous: asyncio.Task[None] | None
    ) -> None:
        error = None if request is None else await self._decide_in_time(call, request)
        if previous is not None:
            await previous
        if self._last is asyncio.current_task():
            self._last = None
        if request is not None and (error is not None or self._failed):
            error = self._share_failure(call, request, error)
        if error is None:
            self._start(call)
        else:
            call.fail(error)

    async def _decide_in_time(self, call: PendingCall, request: Message) -> Exception | None:
        """Returns the error of a call. A decision that outlasts it continues, so that the hook's own timeout
        can still detect an outage."""
        decision = asyncio.create_task(self._decide(call, request))
        await asyncio.wait((decision,), timeout=call.deadline_s - time.monotonic())
        if decision.done() and time.monotonic() < call.deadline_s:
            return decision.result()
        return timed_out()

    async def _decide(self, call: PendingCall, request: Message) -> Exception | None:
        token = call.connection.token
        try:
            with suppress(KvraftError, RequestError, TimeoutError):  # the last known rate limit stays
                async with asyncio.timeout(1):
                    await self._hook.user_of(await self._backend.caller(token), token)
            call.refusals = await self._hook.authorize(call.connection.user_id, request)
        except Exception as error:  # noqa: BLE001 - becomes the result of the call
            return error
        if call.refusals:
            call.request = request.SerializeToString()
        return None

    def _share_failure(self, call: PendingCall, request: Message, own: Exception | None) -> Exception | None:
        """Returns the error of a call, which may be that of an earlier one, and records a retryable one."""
        self._failed = {
            key: (last, error) for key, (last, error) in self._failed.items() if last >= call.call_id
        }
        actions = filter(None, (action_of(call.connection.user_id, part) for part in parts_of(request)))
        conversations = {action.group_id or action.recipient_ids for action in actions}
        result = next((error for key, (_, error) in self._failed.items() if key in conversations), own)
        if isinstance(result, RequestError) and result.retry_after_ms:
            for key in conversations:
                self._failed.setdefault(key, (self._last_call_id(), result))
        return result
