"""LeaseMessages: leases messages to a worker on any node of their cell, with optional long polling.

A call with results is one write and never waits, so it usually needs no task (`rpc.batching`). Any other
writes only if it can get a message.

The calls that wait for one queue form a line. Only the first watches the queue, and it proposes a lease only
for messages that the node's proposals in flight will not take. A new message therefore causes at most one
write for each node, however many workers wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, Failed, UserDataResult
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import Device, has_device
from kvraft.machine.users.messages.leasing import encoded_response
from kvraft.machine.users.queues import message_leases, queues
from kvraft.node.cells import request_ids
from kvraft.node.connection_limits import CALLER
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.core.freshness import check_served
from kvraft.rpc.core.header import ResponseHeaders, header_field
from kvraft.rpc.core.meters import idle
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.core.rules import Write
from kvraft.rpc.users.messages.message_requests import lease_command
from kvraft.v1.message_pb2 import LeaseMessagesRequest, LeaseMessagesResponse, LeaseMessagesResult

_NOTHING = UserDataResult("lease_messages", LeaseMessagesResult())
_BRIEF_WAIT_S = 0.1
"""The wait before a linearizable read looks for an earlier attempt. A busy queue gets a message sooner."""
_EARLY_S = 0.02
"""The backoff after a lease that found nothing. This node's clock may be ahead of the leader's."""


def has_results(request: LeaseMessagesRequest) -> bool:
    """Returns whether a request acknowledges or rejects messages of the previous lease."""
    return bool(request.seqs or request.nacks)


def response(node: Serving, request: LeaseMessagesRequest, answer: Answer, header: bytes) -> bytes:
    """Returns the encoded response to a lease, whose messages it reads from the node's state. `header` is
    `ResponseHeaders.encoded`. Raises RequestError."""
    result, user_id = answer.result, request.user_id
    if isinstance(result, Failed):
        raise request_error(result)
    if node.revision < answer.revision or not node.cells.serves(user_id):
        raise RequestError.of(Reason.SHARD_MOVED).in_doubt()
    assert isinstance(result, UserDataResult), answer
    leased, queue = cast(LeaseMessagesResult, result.response), keys.queue_key(user_id, request.device_id)
    body = encoded_response(node.state, queue, answer.revision, leased, node.time_ms())
    return header_field(header, answer.revision) + body


class _Line:
    """The calls that wait for one queue."""

    __slots__ = ("calls", "claimed", "retry_at_s", "waiting")

    def __init__(self) -> None:
        self.calls = 0
        """Those that wait, and those whose lease is in flight."""
        self.waiting: dict[Wakeup, None] = {}
        """In order of arrival."""
        self.claimed = 0
        """The number of messages that the leases in flight may take."""
        self.retry_at_s = 0.0
        """The end of the backoff, in loop time."""

    def is_first(self, call: Wakeup) -> bool:
        return next(iter(self.waiting), None) is call

    def wake_first(self) -> None:
        if self.waiting:
            next(iter(self.waiting)).set()


class Leasing:
    """Serves the leases of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._lines: dict[Device, _Line] = {}

    async def serve(self, request: LeaseMessagesRequest) -> LeaseMessagesResponse:
        """Applies the request's results, and leases messages. Raises RequestError."""
        node, write, clock = self._node, lease_command(request), asyncio.get_running_loop().time
        ends_at_s = clock() + request.wait.ToMilliseconds() / 1_000
        device, answer = (request.user_id, request.device_id), None
        if has_results(request) or self._is_ready(device):
            answer = await self._lease(request, write)
        if answer is None:
            answer = await self._lease_when_available(request, write, min(ends_at_s, clock() + _BRIEF_WAIT_S))
        if answer is None:
            await node.fresh()
            check_served(node)
            if self._may_be_retry(request, write) or (clock() >= ends_at_s and self._is_ready(device)):
                answer = await self._lease(request, write)
        if answer is None:
            answer = await self._lease_when_available(request, write, ends_at_s)
        if answer is None:
            check_served(node)
            answer = Answer(node.revision, _NOTHING)
        return LeaseMessagesResponse.FromString(response(node, request, answer, self._headers.encoded()))

    def _may_be_retry(self, request: LeaseMessagesRequest, write: Write) -> bool:
        """Returns whether an earlier attempt may have a stored lease. The node's state must be fresh."""
        command = Command.FromString(write.command)
        command.principal = CALLER.get().name
        return request_ids.may_have_result(self._node.state, command, shard_of(request.user_id))

    def _is_ready(self, device: Device) -> bool:
        """Returns whether a lease would now take a message, or be refused."""
        return (
            self._new_messages(device) > 0 or self._until_return_ms(device) == 0 or self._is_refused(device)
        )

    def _new_messages(self, device: Device) -> int:
        """Returns an upper bound of the number of messages that have never been leased."""
        row = queues.find(self._node.state, *device)
        return row.next_seq - 1 - max(row.leased_seq, row.ack_floor)

    def _is_refused(self, device: Device) -> bool:
        state = self._node.state
        return not has_device(state, *device) or state.get(keys.session_key(*device)) is not None

    def _until_return_ms(self, device: Device) -> int | None:
        """Returns the time until the first lease or retry delay may end, or None if there is none."""
        state, key, now_ms = self._node.state, keys.queue_key(*device), self._node.time_ms()
        due_ms = queues.find_by_key(state, key).lease_due_ms
        if 0 < due_ms <= now_ms:  # it is only a lower bound, which acknowledgements do not raise
            ending = message_leases.earliest(state, key, due_ms, 1)
            due_ms = ending[0][0] if ending else 0
        return max(0, due_ms - now_ms) if due_ms else None

    async def _lease_when_available(
        self, request: LeaseMessagesRequest, write: Write, ends_at_s: float
    ) -> Answer | None:
        """Repeats a lease whenever it can succeed. Returns None if the wait ends first."""
        device, wanted = (request.user_id, request.device_id), request.max_messages or 1
        with self._line_of(device) as line:
            while await self._wait_in_line(line, device, ends_at_s):
                line.claimed += wanted
                try:
                    answer = await self._lease(request, write)
                finally:
                    line.claimed -= wanted
                    line.wake_first()
                if answer is not None:
                    return answer
                line.retry_at_s = asyncio.get_running_loop().time() + _EARLY_S
        return None

    @contextmanager
    def _line_of(self, device: Device) -> Iterator[_Line]:
        line = self._lines.setdefault(device, _Line())
        line.calls += 1
        try:
            yield line
        finally:
            line.calls -= 1
            if not line.calls:
                del self._lines[device]

    async def _wait_in_line(self, line: _Line, device: Device, ends_at_s: float) -> bool:
        """Waits until the call is the first in line and should propose a lease. Returns False if its wait
        ends or the node stops. Raises RequestError."""
        node, clock = self._node, asyncio.get_running_loop().time
        if clock() >= ends_at_s:
            return False
        woken = Wakeup(node.pacer)

        def on_change() -> None:
            if line.is_first(woken):
                woken.set()

        node.queue_waiters.add(device, on_change)
        line.waiting[woken] = None
        try:
            while clock() < ends_at_s and not node.is_stopping:
                woken.clear()
                ready_at_s = self._ready_at_s(line, device, clock()) if line.is_first(woken) else None
                if ready_at_s is not None and ready_at_s <= clock():
                    return True
                with idle():
                    await woken.wait(ends_at_s if ready_at_s is None else min(ready_at_s, ends_at_s))
            return False
        finally:
            node.queue_waiters.remove(device, on_change)
            del line.waiting[woken]
            line.wake_first()

    def _ready_at_s(self, line: _Line, device: Device, now_s: float) -> float | None:
        """Returns the loop time at which a further lease can succeed, or None if the queue must change
        first. Raises RequestError."""
        node = self._node
        if (refusal := node.cells.node_refusal) is not None:
            raise refusal
        check_served(node)
        if self._new_messages(device) > line.claimed or self._is_refused(device):
            return now_s
        delay_ms = None if line.claimed else self._until_return_ms(device)
        return None if delay_ms is None else max(line.retry_at_s, now_s + delay_ms / 1_000)

    async def _lease(self, request: LeaseMessagesRequest, write: Write) -> Answer | None:
        """Proposes a lease, and waits until this node has applied it. Returns None if it had neither results
        nor messages: it is then not stored, and can be repeated. Raises RequestError."""
        node = self._node
        answer = await node.write(write.command, grows_state=False, work=write.work)
        if answer.result == _NOTHING and not has_results(request):
            return None
        try:
            await node.at_least(answer.revision)
        except RequestError as error:
            raise error.in_doubt() from None
        return answer
